//! Metrics of the log cleaner's latest run.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;
use milena_metrics::Gauge;

use crate::dir_index::DirIndex;

#[derive(Debug, Default)]
pub(crate) struct CleanerCounts {
    /// The percentage of uncleaned bytes in the dirtiest log.
    pub dirtiest_percent: Gauge,
    pub last_clean_seconds: Gauge,
    /// The percentage of bytes that the last cleaning retained.
    pub last_retained_percent: Gauge,
    /// The memory that the running cleanings may use for their key maps.
    pub dedupe_bytes: Gauge,
    report: Mutex<CleanerReport>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CleanerReport {
    /// The time of the last scan, or the startup time before the first one.
    pub scanned_at: Instant,
    /// Partitions that can't be cleaned, by log directory.
    pub uncleanable: BTreeMap<DirIndex, usize>,
}

impl CleanerCounts {
    pub fn record_scan(&self, now: Instant, uncleanable: impl Iterator<Item = DirIndex>) {
        let mut by_dir = BTreeMap::new();
        uncleanable.for_each(|dir| *by_dir.entry(dir).or_default() += 1);
        *self.report.lock().expect("no panic while held") = CleanerReport {
            scanned_at: now,
            uncleanable: by_dir,
        };
    }

    pub fn record_cleaning(&self, elapsed: Duration, bytes_read: u64, bytes_retained: u64) {
        self.last_clean_seconds.set(elapsed.as_secs() as i64);
        let percent = 100 * bytes_retained / bytes_read.max(1);
        self.last_retained_percent.set(percent as i64);
    }

    pub fn report(&self) -> CleanerReport {
        self.report.lock().expect("no panic while held").clone()
    }
}
