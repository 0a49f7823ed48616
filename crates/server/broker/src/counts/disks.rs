//! How the free space of log directories changes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;

/// The rate is that of the last day.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// By the place of a log directory: its free bytes, the oldest look first.
#[derive(Debug, Default)]
pub(crate) struct DiskCounts(Mutex<BTreeMap<usize, VecDeque<(Instant, u64)>>>);

impl DiskCounts {
    pub fn saw(&self, dir: usize, free_bytes: u64, now: Instant) {
        let mut all = self.0.lock().expect("no panic while held");
        let looks = all.entry(dir).or_default();
        while looks.front().is_some_and(|(at, _)| now.since(*at) > DAY) {
            looks.pop_front();
        }
        looks.push_back((now, free_bytes));
    }

    /// Days until the directory is full at the rate of the last day; infinite where it does not fill. `None`: nobody has looked twice.
    pub fn days_left(&self, dir: usize) -> Option<f64> {
        let all = self.0.lock().expect("no panic while held");
        let looks = all.get(&dir)?;
        let ((then, before), (now, free)) = (looks.front()?, looks.back()?);
        let days = now.since(*then).as_secs_f64() / DAY.as_secs_f64();
        if days <= 0.0 {
            return None;
        }
        match before.saturating_sub(*free) {
            0 => Some(f64::INFINITY),
            filled => Some(*free as f64 * days / filled as f64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_when_the_last_days_rate_says_so() {
        let hour = |hours: u64| Instant::from_millis(hours * 3_600_000);
        let disks = DiskCounts::default();
        disks.saw(0, 1_000, hour(0));
        assert_eq!(disks.days_left(0), None);
        disks.saw(0, 900, hour(12));
        assert_eq!(disks.days_left(0), Some(4.5));
        assert_eq!(disks.days_left(1), None, "another directory");
        // The first half of a day is over and counts no more.
        disks.saw(0, 900, hour(36));
        assert_eq!(disks.days_left(0), Some(f64::INFINITY));
    }
}
