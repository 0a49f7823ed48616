//! The recent waits for a peer or a disk, and the measures that are reported about them.

use std::collections::VecDeque;
use std::time::Duration;

use crate::HEALTH_WINDOW;
use milena_base::Instant;

/// A wait is delayed if it exceeds twice the shortest one by this much. Linux retransmits after at least 200 ms.
const DELAY_MIN: Duration = Duration::from_millis(150);
/// Packet loss makes delayed waits alternate with normal ones at least this often. A link that has become slower for
/// good does not.
const SEPARATE_DELAYS_MIN: usize = 3;

#[derive(Clone, Copy, Debug)]
struct Wait {
    start: Instant,
    end: Instant,
    is_complete: bool,
}

impl Wait {
    fn length(&self) -> Duration {
        self.end.since(self.start)
    }

    /// The part of it that lies within the window.
    fn recent_length(&self, now: Instant) -> Duration {
        let remaining = HEALTH_WINDOW.saturating_sub(now.since(self.end));
        self.length().min(remaining)
    }
}

/// Consecutive waits that ended within the last [`HEALTH_WINDOW`].
#[derive(Debug, Default)]
pub(super) struct Waits(VecDeque<Wait>);

impl Waits {
    /// Adds a wait, or extends the last one if it has the same start.
    pub fn record(&mut self, start: Instant, now: Instant, is_complete: bool) {
        self.0.pop_back_if(|last| last.start == start);
        self.0.push_back(Wait {
            start,
            end: now,
            is_complete,
        });
    }

    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|wait| now.since(wait.end) < HEALTH_WINDOW);
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The time spent in waits of at least `length_min`.
    pub fn stalled(&self, length_min: Duration, now: Instant) -> Duration {
        let long = self.0.iter().filter(|wait| wait.length() >= length_min);
        long.map(|wait| wait.recent_length(now)).sum()
    }

    /// The time spent in delayed waits.
    pub fn delayed(&self, now: Instant) -> Duration {
        self.stalled(self.delay_limit(), now)
    }

    /// Whether delayed waits have alternated with normal ones, as they do on a link that loses packets.
    pub fn has_separate_delays(&self) -> bool {
        let limit = self.delay_limit();
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        let recoveries =
            pairs.filter(|(a, b)| a.length() >= limit && b.is_complete && b.length() < limit);
        recoveries.count() >= SEPARATE_DELAYS_MIN
    }

    /// Whether a delayed wait has completed within the last half of the window.
    pub fn has_recent_delay(&self, now: Instant) -> bool {
        let limit = self.delay_limit();
        let mut recent = self
            .0
            .iter()
            .filter(|it| now.since(it.end) < HEALTH_WINDOW / 2);
        recent.any(|wait| wait.is_complete && wait.length() >= limit)
    }

    fn delay_limit(&self) -> Duration {
        let complete = self.0.iter().filter(|wait| wait.is_complete);
        let shortest = complete.map(Wait::length).min();
        shortest.map_or(Duration::MAX, |shortest| shortest * 2 + DELAY_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most milliseconds of stalls, and of separate delays, during probes with these round trips, 50 ms apart.
    fn worst(round_trips_ms: impl IntoIterator<Item = u64>) -> (u128, u128) {
        let mut waits = Waits::default();
        let mut now = Instant::ZERO;
        let mut worst = (0, 0);
        for round_trip_ms in round_trips_ms {
            let start = now + Duration::from_millis(50);
            now = start + Duration::from_millis(round_trip_ms);
            waits.record(start, start, false);
            waits.record(start, now, true);
            waits.expire(now);
            let stalled = waits.stalled(Duration::from_millis(600), now);
            worst.0 = stalled.as_millis().max(worst.0);
            if waits.has_separate_delays() {
                worst.1 = waits.delayed(now).as_millis().max(worst.1);
            }
        }
        worst
    }

    #[test]
    fn a_steady_latency_has_no_separate_delays_even_when_it_begins_and_ends() {
        assert_eq!(worst([[1; 100], [200; 100], [1; 100]].concat()), (0, 0));
        assert_eq!(worst([100, 300].repeat(50)), (0, 0));
    }

    #[test]
    fn retransmissions_are_delays() {
        let (stalled_ms, delayed_ms) = worst([1, 1, 1, 1, 201].repeat(20));
        assert!(stalled_ms == 0 && delayed_ms > 1600, "{delayed_ms}");
    }

    #[test]
    fn only_the_recent_part_of_a_stall_counts() {
        assert_eq!(worst([1, 60_000, 1]), (4000, 0));
        assert_eq!(
            worst([&[1, 2000][..], &[1; 100], &[2000]].concat()),
            (2000, 0)
        );
    }
}
