//! Tracks the free space of log directories over time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;

use crate::dir_index::DirIndex;

/// The window over which the fill rate is computed.
const DAY: Duration = Duration::from_hours(24);
/// A shorter observation would extrapolate a single burst, or the time before retention first deletes a segment.
const OBSERVATION_PERIOD_MIN: Duration = Duration::from_hours(6);

/// Samples of free bytes by log directory index, oldest first.
#[derive(Debug, Default)]
pub(crate) struct DiskCounts(Mutex<BTreeMap<DirIndex, VecDeque<(Instant, u64)>>>);

impl DiskCounts {
    pub fn record(&self, dir: DirIndex, free_bytes: u64, now: Instant) {
        let mut by_dir = self.0.lock().expect("no panic while held");
        let samples = by_dir.entry(dir).or_default();
        while samples.front().is_some_and(|(at, _)| now.since(*at) > DAY) {
            samples.pop_front();
        }
        samples.push_back((now, free_bytes));
    }

    /// Days until the directory is full at the rate of the last day; infinite if it is not filling. Returns `None` until
    /// the directory has been observed for six hours.
    pub fn days_until_full(&self, dir: DirIndex) -> Option<f64> {
        let by_dir = self.0.lock().expect("no panic while held");
        let samples = by_dir.get(&dir)?;
        let (first_at, first_free) = samples.front()?;
        let (now, free) = samples.back()?;
        let days = now.since(*first_at).as_secs_f64() / DAY.as_secs_f64();
        if now.since(*first_at) < OBSERVATION_PERIOD_MIN {
            return None;
        }
        match first_free.saturating_sub(*free) {
            0 => Some(f64::INFINITY),
            filled_bytes => Some(*free as f64 * days / filled_bytes as f64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_until_full_follow_the_fill_rate_of_the_last_day() {
        let hour = |hours: u64| Instant::from_millis(hours * 3_600_000);
        let disks = DiskCounts::default();
        let dir = DirIndex::FIRST;
        disks.record(dir, 1_000, hour(0));
        assert_eq!(disks.days_until_full(dir), None);
        disks.record(dir, 950, hour(1));
        assert_eq!(disks.days_until_full(dir), None, "an hour is too short");
        disks.record(dir, 900, hour(12));
        assert_eq!(disks.days_until_full(dir), Some(4.5));
        assert_eq!(
            disks.days_until_full(DirIndex(1)),
            None,
            "another directory"
        );
        // The first twelve hours have left the window.
        disks.record(dir, 900, hour(36));
        assert_eq!(disks.days_until_full(dir), Some(f64::INFINITY));
    }
}
