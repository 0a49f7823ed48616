//! Keeps the directories of a deleted topic until the backup writer has uploaded the rest of their records.

use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_backup::writer::DeletedLog;
use milena_base::Instant;
use milena_config::keys;

use super::Partitions;

impl Partitions {
    /// The deletion delay, if `milena undo` can return a topic.
    pub(crate) fn undo_period(&self) -> Option<Duration> {
        let layers = self.view.layers();
        let config = layers.current();
        let has_backups = config.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS) >= 0
            && !config.get(keys::REMOTE_STORAGE_READ_ONLY);
        let delay = Duration::from_millis(config.deletion_delay_ms() as u64);
        (config.has_remote_storage() && has_backups && !delay.is_zero()).then_some(delay)
    }

    /// Returns when its directory is removed at the latest. `due_at` is the time for any other directory.
    pub(crate) fn keep_deleted_log(
        &self,
        log: DeletedLog,
        due_at: Instant,
        now: Instant,
    ) -> Instant {
        let period = self.undo_period().filter(|_| log.is_retained());
        self.deleted_logs
            .lock()
            .expect("no panic while held")
            .push(log);
        due_at.max(now + period.unwrap_or_default())
    }

    /// Lets the backup writer notice deletions, also of topics without a replica on this broker.
    pub(crate) fn add_deleted_topics(&self, count: usize) {
        if count > 0 && self.undo_period().is_some() {
            self.deleted_topic_count
                .fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn deleted_topic_count(&self) -> u64 {
        self.deleted_topic_count.load(Ordering::Relaxed)
    }

    pub(crate) fn take_deleted_logs(&self) -> Vec<DeletedLog> {
        std::mem::take(&mut self.deleted_logs.lock().expect("no panic while held"))
    }
}
