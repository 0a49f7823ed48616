//! What the lag history of a group in one topic shows.

use milena_client::groups::{Lag, LagHistory};

use super::LATE_SECONDS;

/// A coordinator skips a sample if an end offset is unknown. An older sample does not describe the present.
const SAMPLE_AGE_MINUTES_MAX: i16 = 2;
/// The newest sample is compared with one that is at least this much older.
const WINDOW_MINUTES: i16 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trend {
    /// The history is too short.
    Unknown,
    /// The age of the oldest unread record has grown almost as fast as the clock, so the group hardly advances.
    Stalled { minutes: i16 },
    /// The group advances, but slower than the producers.
    FallingBehind {
        minutes: i16,
        records_before: i64,
        records: i64,
    },
    /// The lag is constant or shrinks.
    NotGrowing,
    /// The group has recovered from at least half of such a delay within the hour, as a job that commits rarely does.
    Periodic,
}

impl Trend {
    /// The history has the lag of the whole topic. If `is_mostly_on_time`, that of the other partitions fluctuates in it.
    pub fn of(history: &LagHistory, is_mostly_on_time: bool) -> Trend {
        let Some((newest_age, newest)) = history.first_key_value() else {
            return Trend::Unknown;
        };
        let Some((earlier_age, earlier)) = history
            .range(newest_age.saturating_add(WINDOW_MINUTES)..)
            .next()
        else {
            return Trend::Unknown;
        };
        let minutes = earlier_age - newest_age;
        let growth_seconds = newest.seconds.saturating_sub(earlier.seconds);
        let is_recovery = |(later, earlier): (&Lag, &Lag)| {
            earlier.seconds > newest.seconds / 2
                && earlier.seconds > LATE_SECONDS
                && later.seconds <= LATE_SECONDS / 2
        };
        let window = history.range(..=earlier_age);
        let has_never_risen = window.map(|(_, lag)| lag.records).is_sorted();
        let shrinks = newest.records < earlier.records && (has_never_risen || !is_mostly_on_time);

        // The records of a burst have one age, so it grows with the clock even while the group works through them.
        if shrinks || growth_seconds <= 0 {
            Trend::NotGrowing
        } else if history
            .values()
            .zip(history.values().skip(1))
            .any(is_recovery)
        {
            Trend::Periodic
        } else if growth_seconds >= i32::from(minutes) * 60 * 4 / 5 {
            Trend::Stalled { minutes }
        } else if newest.records > earlier.records {
            Trend::FallingBehind {
                minutes,
                records_before: earlier.records,
                records: newest.records,
            }
        } else {
            Trend::NotGrowing
        }
    }

    pub fn is_growing(self) -> bool {
        matches!(self, Trend::Stalled { .. } | Trend::FallingBehind { .. })
    }
}

/// The newest sample, if it is recent.
pub(super) fn newest(history: &LagHistory) -> Option<&Lag> {
    history
        .range(..=SAMPLE_AGE_MINUTES_MAX)
        .next()
        .map(|(_, lag)| lag)
}

pub(super) fn is_on_time(history: &LagHistory) -> bool {
    newest(history).is_some_and(|lag| lag.seconds <= LATE_SECONDS)
}
