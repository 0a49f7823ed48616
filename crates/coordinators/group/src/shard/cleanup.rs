//! The jobs that visit many offsets: expiration, and the deletion of topics. Each step visits a bounded number.

use std::time::Duration;

use milena_base::{ErrorCode, reached};
use milena_protocol::Str;

use crate::context::{ShardContext, Timer};
use crate::offsets::STEP_OFFSETS_MAX;
use crate::record::GroupRecord;
use crate::shard::{GroupShard, PostWriteAction, Write};

impl GroupShard {
    /// The next tombstones for the offsets of deleted topics.
    pub(crate) fn delete_next_offsets(
        &mut self,
        context: &mut ShardContext<'_>,
    ) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        if self.offsets.continue_topic_deletions(&mut records) {
            context.continue_later(Timer::DeleteOffsets);
        }
        records
    }

    pub(super) fn schedule_expiry(&self, context: &mut ShardContext<'_>) {
        let interval = Duration::from_millis(self.config.offsets_retention_check_interval_ms);
        context.schedule(Timer::ExpireOffsets, context.now.mono + interval);
    }

    /// Writes tombstones for the expired offsets of the next groups, and deletes the empty ones that have none left.
    pub(super) fn expire_next_offsets(&mut self, context: &mut ShardContext<'_>) -> Write {
        let first = self.next_group_to_expire.take().unwrap_or_default();
        let mut records = Vec::new();
        let mut expired = Vec::new();
        let mut visited = 0;
        let retention_ms = self.config.offsets_retention_ms;
        let wall_ms = context.now.wall.0;
        for (id, group) in self.groups.range::<Str, _>(first..) {
            if visited >= STEP_OFFSETS_MAX {
                self.next_group_to_expire = Some(id.clone());
                context.continue_later(Timer::ExpireOffsets);
                return expiry_write(records, expired);
            }
            let offsets = &self.offsets;
            let group = group.kind();
            visited += 1 + offsets.table.group_offsets(id).count();
            let before = records.len();
            let all_expired = offsets.expire(id, group, retention_ms, wall_ms, &mut records);
            if records.len() > before {
                expired.push((id.clone(), records.len() - before));
            }
            if all_expired && group.may_expire() {
                reached("a group without members and offsets is forgotten");
                group.tombstones(id, &mut records);
            } else {
                records.extend(group.retention_start_record(wall_ms));
            }
        }
        self.schedule_expiry(context);
        self.drop_unused_caches();
        expiry_write(records, expired)
    }

    fn drop_unused_caches(&mut self) {
        let exists = |id: &Str| self.groups.contains_key(id);
        self.consumer_manager.retain_cached(exists);
        self.share_manager.retain_cached(exists);
        self.streams_manager.retain_cached(exists);
        self.consumer_manager
            .drop_unused_matches(&self.consumer_groups);
    }
}

fn expiry_write(records: Vec<GroupRecord>, expired: Vec<(Str, usize)>) -> Write {
    let write = Write::new(records).non_atomic();
    if expired.is_empty() {
        return write;
    }
    write.with_post_write_action(PostWriteAction::OffsetsExpired(expired))
}

/// Logs the result of writing the tombstones of expired offsets.
pub(super) fn log_expiry(expired: &[(Str, usize)], result: Result<(), ErrorCode>) {
    for (id, partitions) in expired {
        let group = id.as_str();
        match result {
            Ok(()) => tracing::info!(group, partitions, "committed offsets have expired"),
            Err(error) => tracing::warn!(
                group,
                partitions,
                error = error.name(),
                "the deletion of expired offsets was not committed; the next check deletes those that remain"
            ),
        }
    }
}
