//! Reads committed offsets for OffsetFetch.
//!
//! An offset of an earlier topic with the same name is not returned. Kafka checks that only if the request has topic
//! ids, and otherwise relies on the deletion of the topic. A topic that a quorum recovery has lost was never deleted.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::Str;
use milena_protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use milena_protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use crate::offsets::{CommittedOffset, OffsetTable};
use crate::record::OffsetKey;
use crate::topics::Topics;

/// A snapshot for fetching one group's offsets. It does not borrow the shard.
pub(crate) struct VisibleOffsets {
    /// `None`: there is no such group.
    pub(crate) table: Option<OffsetTable>,
    /// The offsets pending in open transactions, if stable offsets are required.
    pub(crate) unstable_keys: BTreeSet<OffsetKey>,
}

impl VisibleOffsets {
    pub(crate) fn fetch(
        &self,
        request: OffsetFetchRequestGroup,
        metadata: &dyn Topics,
    ) -> OffsetFetchResponseGroup {
        let topics = match &request.topics {
            Some(topics) => {
                let fetched = topics
                    .iter()
                    .map(|topic| self.fetch_topic(&request.group_id, topic, metadata));
                fetched.collect()
            }
            None => self.fetch_all_topics(&request.group_id, metadata),
        };
        OffsetFetchResponseGroup {
            group_id: request.group_id,
            topics,
            error_code: 0,
        }
    }

    fn fetch_topic(
        &self,
        group: &Str,
        topic: &OffsetFetchRequestTopics,
        metadata: &dyn Topics,
    ) -> OffsetFetchResponseTopics {
        let topic_id = match topic.topic_id {
            Uuid::ZERO => metadata.id(&topic.name).unwrap_or(Uuid::ZERO),
            requested => requested,
        };
        let mut key = OffsetKey {
            group: group.clone(),
            topic: topic.name.clone(),
            partition: 0,
        };
        let partitions = topic.partition_indexes.iter().map(|&partition| {
            key.partition = partition;
            self.fetch_partition(&key, topic_id)
        });
        OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    }

    fn fetch_all_topics(
        &self,
        group: &Str,
        metadata: &dyn Topics,
    ) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        let table = self.table.iter();
        for (key, offset) in table.flat_map(|table| table.group_offsets(group)) {
            if !matches_topic_id(offset, metadata.id(&key.topic).unwrap_or(Uuid::ZERO)) {
                continue;
            }
            let partition = self.fetch_partition(key, Uuid::ZERO);
            match topics.last_mut().filter(|topic| topic.name == key.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(OffsetFetchResponseTopics {
                    name: key.topic.clone(),
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        topics
    }

    fn fetch_partition(&self, key: &OffsetKey, topic_id: Uuid) -> OffsetFetchResponsePartitions {
        let no_offset = OffsetFetchResponsePartitions {
            partition_index: key.partition,
            committed_offset: -1,
            committed_leader_epoch: -1,
            metadata: Some(Str::EMPTY),
            error_code: 0,
        };
        if self.unstable_keys.contains(key) {
            return OffsetFetchResponsePartitions {
                error_code: ErrorCode::UnstableOffsetCommit.code(),
                ..no_offset
            };
        }
        match self.table.as_ref().and_then(|table| table.get(key)) {
            Some(offset) if matches_topic_id(offset, topic_id) => OffsetFetchResponsePartitions {
                committed_offset: offset.offset,
                committed_leader_epoch: offset.leader_epoch,
                metadata: Some(offset.metadata.clone()),
                ..no_offset
            },
            _ => no_offset,
        }
    }
}

/// If both sides know the topic id, ignore an offset of a deleted topic with the same name.
fn matches_topic_id(offset: &CommittedOffset, topic_id: Uuid) -> bool {
    offset.topic_id == topic_id || offset.topic_id.is_zero() || topic_id.is_zero()
}
