//! Deletes committed offsets, on OffsetDelete (KIP-496) or when a group is deleted.

use milena_base::ErrorCode;
use milena_protocol::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use milena_protocol::{OffsetDeleteRequest, Str};

use crate::kind::GroupKind;
use crate::offsets::Offsets;
use crate::record::{GroupRecord, OffsetKey};

impl Offsets {
    /// Deletes the offsets of topics that no member subscribes to.
    pub(crate) fn delete(
        &self,
        request: &OffsetDeleteRequest,
        group: &dyn GroupKind,
        records: &mut Vec<GroupRecord>,
    ) -> Vec<OffsetDeleteResponseTopic> {
        let group_id = request.group_id.detached();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let name = topic.name.detached();
            let error = if group.is_subscribed_to(&topic.name) {
                ErrorCode::GroupSubscribedToTopic
            } else {
                ErrorCode::None
            };
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let key = OffsetKey {
                    group: group_id.clone(),
                    topic: name.clone(),
                    partition: partition.partition_index,
                };
                if error.is_none() && self.contains(&key) {
                    records.push(GroupRecord::offset_tombstone(key));
                }
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.code(),
                });
            }
            topics.push(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions,
            });
        }
        topics
    }

    fn contains(&self, key: &OffsetKey) -> bool {
        self.table.get(key).is_some() || self.open_transactions.contains(key)
    }

    /// Writes tombstones for all offsets of a group, including those pending in transactions.
    pub(crate) fn delete_group(&self, group: &Str, records: &mut Vec<GroupRecord>) {
        let committed = self.table.group_offsets(group).map(|(key, _)| key);
        let pending = self.open_transactions.keys_of(group);
        let pending = pending.filter(|key| self.table.get(key).is_none());
        let keys = committed.chain(pending).cloned();
        records.extend(keys.map(GroupRecord::offset_tombstone));
    }
}
