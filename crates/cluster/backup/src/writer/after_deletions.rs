//! Schedules an additional backup soon after a topic is deleted.
//!
//! `milena undo` needs the last offsets of the topic's groups, which were committed after the previous backup. A backup
//! for each deletion would be too costly if a script deletes thousands of topics. So the backup waits briefly for
//! further deletions, and such backups keep a minimum distance. One always follows the last deletion.

use std::time::Duration;

use milena_base::Instant;

use crate::deletions::BACKUP_DELAY;

/// Further deletions postpone the backup by at most this long.
const POSTPONEMENT_MAX: Duration = Duration::from_secs(10);
/// Deletions cause at most one backup in this time.
const INTERVAL_MIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct RecentDeletions {
    count: u64,
    /// When the first and the last deletion were noticed that no backup has followed.
    pending: Option<(Instant, Instant)>,
    last_backup: Option<Instant>,
}

impl RecentDeletions {
    /// `count` is the number of topics that were deleted since the broker has started.
    pub fn observe(&mut self, count: u64, now: Instant) {
        if std::mem::replace(&mut self.count, count) != count {
            let first = self.pending.map_or(now, |(first, _)| first);
            self.pending = Some((first, now));
        }
    }

    pub fn is_backup_due(&self, now: Instant) -> bool {
        let has_waited =
            |(first, last)| now.since(last) >= BACKUP_DELAY || now.since(first) >= POSTPONEMENT_MAX;
        let is_allowed = |last| now.since(last) >= INTERVAL_MIN;
        self.pending.is_some_and(has_waited) && self.last_backup.is_none_or(is_allowed)
    }

    /// Records a backup that began at `now`, for any reason.
    pub fn on_backup(&mut self, now: Instant) {
        if self.is_backup_due(now) {
            self.last_backup = Some(now);
        }
        self.pending
            .take_if(|(_, last)| now.since(*last) >= BACKUP_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which backups begin, if ten topics are deleted each second.
    fn backups_after(topics: u64) -> Vec<u64> {
        let mut deletions = RecentDeletions::default();
        let mut backups = Vec::new();
        for tick in 0..3000 {
            let now = Instant::ZERO + Duration::from_millis(100 * tick);
            deletions.observe(topics.min(tick + 1), now);
            if deletions.is_backup_due(now) {
                deletions.on_backup(now);
                backups.push(tick / 10);
            }
        }
        backups
    }

    #[test]
    fn deletions_share_backups_and_one_follows_the_last_deletion() {
        assert!(backups_after(0).is_empty());
        assert_eq!(backups_after(1), [2]);
        assert_eq!(backups_after(1000), [10, 40, 70, 100, 130]);
    }
}
