//! What a broker keeps so that `milena undo` can return a deleted topic.

use std::time::Duration;

use milena_backup::deletions::BACKUP_GRACE_MS;
use milena_config::{NodeConfig, keys};

/// The deletion delay, if `milena undo` can return a topic.
pub(crate) fn period(config: &NodeConfig) -> Option<Duration> {
    let has_backups = config.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS) >= 0
        && !config.get(keys::REMOTE_STORAGE_READ_ONLY);
    let delay = config.millis(keys::REMOTE_STORAGE_DELETION_DELAY_MS);
    (config.has_remote_storage() && has_backups && !delay.is_zero()).then_some(delay)
}

/// The age below which a coordinator's records are neither compacted nor pruned. The tombstones of a deleted topic
/// would otherwise remove the last offsets of its groups before a backup has them.
pub(crate) fn coordinator_lag_ms(config: &NodeConfig) -> Option<i64> {
    let interval_ms = config.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS);
    period(config).map(|_| interval_ms.saturating_add(BACKUP_GRACE_MS))
}
