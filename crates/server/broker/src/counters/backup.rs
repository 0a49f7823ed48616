//! The state of the cluster's backups, as this broker sees it.

use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;

#[derive(Clone, Debug)]
pub(crate) struct BackupState {
    pub interval: Duration,
    /// The age of the last complete backup. Without one, how long one has been expected.
    pub age: Duration,
    pub measured_at: Instant,
    /// The offsets that this broker has yet to copy for its last backup.
    pub backlog: i64,
    pub second_writer: Option<String>,
}

impl BackupState {
    pub fn age_ms(&self, now: Instant) -> i64 {
        (self.age + now.since(self.measured_at)).as_millis() as i64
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
