//! The state of the cluster's backups, as this broker sees it.

use std::sync::Mutex;
use std::time::Duration;

use milena_base::Timestamp;

#[derive(Clone, Debug)]
pub(crate) struct BackupState {
    pub interval: Duration,
    /// The time of the last complete backup. Without one, the time since which one is expected.
    pub last_completed_at: Timestamp,
    pub second_writer: Option<String>,
}

impl BackupState {
    pub fn age_ms(&self, now: Timestamp) -> i64 {
        now.0.saturating_sub(self.last_completed_at.0).max(0)
    }
}

/// Empty while this broker writes no backups.
#[derive(Debug, Default)]
pub(crate) struct BackupCounts(Mutex<Option<BackupState>>);

impl BackupCounts {
    pub fn get(&self) -> Option<BackupState> {
        self.0.lock().expect("no panic while held").clone()
    }

    pub fn set(&self, state: Option<BackupState>) {
        *self.0.lock().expect("no panic while held") = state;
    }
}
