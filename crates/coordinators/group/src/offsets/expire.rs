//! Expires offsets after their retention period (KIP-211).

use milena_base::{Plant, planted, reached};
use milena_protocol::Str;

use crate::kind::{GroupKind, RetentionStart};
use crate::offsets::{CommittedOffset, Offsets};
use crate::record::GroupRecord;

impl Offsets {
    /// Writes tombstones for a group's expired offsets. Returns whether none remains.
    pub(crate) fn expire(
        &self,
        id: &Str,
        group: &dyn GroupKind,
        retention_ms: i64,
        wall_ms: i64,
        records: &mut Vec<GroupRecord>,
    ) -> bool {
        let since = group.retention_start();
        let mut any_remaining = self.open_transactions.has_group(id);
        for (key, offset) in self.table.group_offsets(id) {
            let is_expired = |since| offset.is_expired(since, retention_ms, wall_ms);
            let expired = since.is_some_and(is_expired)
                && !group.is_subscribed_to(&key.topic)
                && !self.open_transactions.contains(key);
            if expired {
                reached("a committed offset expires");
                records.push(GroupRecord::offset_tombstone(key.clone()));
            } else {
                any_remaining = true;
            }
        }
        !any_remaining
    }
}

impl CommittedOffset {
    fn is_expired(&self, since: RetentionStart, retention_ms: i64, wall_ms: i64) -> bool {
        if self.expire_timestamp != -1 || planted(Plant::Kafka8069) {
            return wall_ms >= self.expire_timestamp;
        }
        let start_ms = match since {
            RetentionStart::Commit => self.commit_timestamp,
            RetentionStart::Empty(since) => since.max(self.commit_timestamp),
        };
        wall_ms.saturating_sub(start_ms) >= retention_ms
    }
}
