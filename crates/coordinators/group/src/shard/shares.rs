//! Share groups within a shard: lookup, member timeouts and deletion.

use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, TopicIdPartition};
use milena_coordinator::ReplyHandle;
use milena_protocol::Str;
use milena_protocol::delete_groups_response::DeletableGroupResult;

use crate::context::{ShardContext, StateOperation, record_rebalance};
use crate::kind::{GroupKind, reject};
use crate::rebalances::Cause;
use crate::record::{GroupRecord, ShareTopics};
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::share::{ShareGroup, ShareMember, StateCallback, partition_ids};
use crate::topics::DeletedTopic;

impl GroupShard {
    /// The latest state of a share group.
    pub(crate) fn share_group(&self, id: &Str) -> Option<Arc<ShareGroup>> {
        self.share_groups.get(id).cloned()
    }

    /// Returns the request's group, creating it if `create` is set. A group of another type is not converted.
    pub(crate) fn get_or_create_share_group(
        &self,
        id: &Str,
        create: bool,
    ) -> Result<Arc<ShareGroup>, ApiError> {
        match self.share_groups.get(id) {
            Some(group) => Ok(group.clone()),
            None if self.groups.contains_key(id) => {
                let reason = format!("Group {id} is not a share group.");
                reject(ErrorCode::GroupIdNotFound, reason)
            }
            None if create => Ok(Arc::new(ShareGroup::new(id.detached()))),
            None => reject(
                ErrorCode::GroupIdNotFound,
                format!("Share group {id} not found."),
            ),
        }
    }

    pub(super) fn on_share_session_timeout(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.share_group(group_id)?;
        let member = group.members.get(member_id)?;
        let timeout_ms = self.share_manager.settings_of(group_id).session_timeout_ms;
        let cause = Cause::SessionTimeout("share.session.timeout.ms", timeout_ms);
        Some(self.remove_share_member(&group, member, cause, context))
    }

    pub(crate) fn remove_share_member(
        &mut self,
        group: &Arc<ShareGroup>,
        member: &ShareMember,
        cause: Cause,
        context: &mut ShardContext<'_>,
    ) -> Write {
        record_rebalance(
            &group.id,
            group.epoch + 1,
            member.participant(),
            cause,
            context,
        );
        let write = self.share_manager.remove_member(group, member, context);
        let write = write.map_post_write_action(PostWriteAction::Share);
        write.with_post_write_action(PostWriteAction::MembersRemoved(group.id.clone()))
    }

    /// A share group is deleted after its states in the share coordinator. Returns `None` if it has none or is not a
    /// share group.
    pub(crate) fn delete_share_group(
        &mut self,
        id: &Str,
        reply_handle: ReplyHandle<DeletableGroupResult>,
    ) -> Option<Write> {
        let group = self.share_group(id)?;
        group.validate_delete().ok()?;
        let topics = &group.topics;
        let mut partitions: Vec<TopicIdPartition> = partition_ids(&topics.initialized).collect();
        partitions.extend(partition_ids(&topics.initializing));
        let mut deleting = topics.deleting.clone();
        for (id, name) in &topics.deleting {
            let count = self.topics.partitions(name).unwrap_or(0);
            partitions.extend((0..count).map(|p| TopicIdPartition::new(*id, p)));
        }
        for (id, (name, _)) in topics.initialized.iter().chain(&topics.initializing) {
            deleting.insert(*id, name.clone());
        }
        partitions.sort();
        partitions.dedup();
        if partitions.is_empty() {
            return None;
        }
        let records = vec![group.topics_record(ShareTopics {
            deleting,
            ..ShareTopics::default()
        })];
        let operations = partitions
            .into_iter()
            .map(|partition| (partition, StateOperation::Delete));
        let callback = StateCallback::GroupDeleted(reply_handle, id.clone());
        let write =
            self.share_manager
                .request_after_commit(id, records, operations.collect(), callback);
        Some(write.map_post_write_action(PostWriteAction::Share))
    }

    /// The share coordinator removes the states of deleted topics itself.
    pub(crate) fn on_share_topics_deleted(&self, deleted: &[DeletedTopic]) -> Vec<GroupRecord> {
        let changed = self.share_groups.values().filter_map(|group| {
            let mut topics = ShareTopics::clone(&group.topics);
            for topic in deleted {
                topics.initializing.remove(&topic.id);
                topics.initialized.remove(&topic.id);
                topics.deleting.remove(&topic.id);
            }
            (topics != *group.topics).then(|| group.topics_record(topics))
        });
        changed.collect()
    }
}
