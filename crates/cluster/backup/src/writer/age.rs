//! Measures the age of the last complete backup, on which operators alert.
//!
//! A backup is as old as its oldest component: the metadata, or the share of one broker. Their keys have the wall-clock
//! times of several brokers, and a step of any clock could hide an outdated backup or raise a false alarm. So each time
//! is converted to this process's monotonic clock once, when its object is first listed.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Now, Timestamp};

use crate::layout::Component;

/// Milliseconds of the monotonic clock. A time before the process began is negative.
pub(super) type MonoMs = i64;

pub(super) fn mono_ms(now: Now) -> MonoMs {
    now.mono.as_millis() as i64
}

#[derive(Debug, Default)]
pub(super) struct Age {
    latest: BTreeMap<Component, (Timestamp, MonoMs)>,
    listed_at: Option<MonoMs>,
    /// The beginning of the generation.
    pub started_at: Option<MonoMs>,
    pub complete_at: Option<MonoMs>,
}

impl Age {
    /// Takes the latest time of each component in a new listing.
    pub fn update(
        &mut self,
        times: BTreeMap<Component, Timestamp>,
        required: &BTreeSet<Component>,
        started: Timestamp,
        now: Now,
    ) {
        let convert = |time: Timestamp| mono_ms(now) - now.wall.0.saturating_sub(time.0);
        // An object that is new in this listing was completed after the previous one.
        let listed_at = self.listed_at.replace(mono_ms(now)).unwrap_or(0);
        let started_at = *self
            .started_at
            .get_or_insert(convert(started).min(mono_ms(now)));

        for (component, time) in times {
            let previous = self.latest.get(&component).copied();
            if previous.is_none_or(|(previous, _)| previous != time) {
                let plausible = previous.map_or(MonoMs::MIN, |(_, at)| at)..=mono_ms(now);
                let at = Some(convert(time)).filter(|at| plausible.contains(at));
                self.latest
                    .insert(component, (time, at.unwrap_or(listed_at)));
            }
        }

        let times = required
            .iter()
            .map(|it| self.latest.get(it).map(|(_, at)| *at));
        let found = times.min().flatten().unwrap_or(started_at);
        self.complete_at = self.complete_at.max(Some(found));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_of_the_clock_neither_hides_nor_invents_an_old_backup() {
        const HOUR: i64 = 3_600_000;
        for step in [-HOUR, 0, HOUR] {
            let mut age = Age::default();
            let mut age_at = |mono: i64, step: i64, time: i64| {
                let times = [(Component::Metadata, Timestamp(time))].into();
                let now = Now::from_millis(mono as u64, 10 * HOUR + mono + step);
                age.update(times, &[Component::Metadata].into(), Timestamp(0), now);
                mono - age.complete_at.unwrap()
            };
            assert_eq!(age_at(1_000, 0, 10 * HOUR), 1_000);
            // The backups have stopped.
            assert_eq!(age_at(90_000, step, 10 * HOUR), 90_000);
            // They continue with the new time.
            assert_eq!(age_at(95_000, step, 10 * HOUR + 94_000 + step), 1_000);
            // Only the clock of the broker that writes is stepped once more.
            assert!(age_at(99_000, step, 10 * HOUR + 98_000 + 2 * step) <= 4_000);
        }
    }
}
