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
        let indexes = &topic.partition_indexes;
        let first = OffsetKey {
            group: group.clone(),
            topic: topic.name.clone(),
            partition: indexes.iter().copied().min().unwrap_or(0),
        };

        // Most requests name adjacent partitions, so one search of the table finds all their offsets.
        let stored = self
            .table
            .iter()
            .flat_map(|table| table.topic_offsets(&first));
        let adjacent: Vec<_> = stored.take(indexes.len()).collect();
        let find = |key: &OffsetKey| {
            match adjacent.binary_search_by_key(&key.partition, |(stored, _)| stored.partition) {
                Ok(position) => Some(adjacent[position].1),
                // The partition is beyond the offsets that were taken, and the table may have more.
                Err(position) if position == indexes.len() => self.table.as_ref()?.get(key),
                Err(_) => None,
            }
        };

        let mut key = first.clone();
        let partitions = indexes.iter().map(|&partition| {
            key.partition = partition;
            let offset = find(&key).filter(|offset| matches_topic_id(offset, topic_id));
            self.partition_response(&key, offset)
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
        let stored = self
            .table
            .iter()
            .flat_map(|table| table.group_offsets(group));
        let stored: Vec<_> = stored.collect();

        let mut topics = Vec::new();
        for offsets in stored.chunk_by(|(left, _), (right, _)| left.topic == right.topic) {
            let (first, _) = offsets[0];
            let topic_id = metadata.id(&first.topic).unwrap_or(Uuid::ZERO);
            let partitions: Vec<_> = offsets
                .iter()
                .filter(|(_, offset)| matches_topic_id(offset, topic_id))
                .map(|&(key, offset)| self.partition_response(key, Some(offset)))
                .collect();
            if !partitions.is_empty() {
                topics.push(OffsetFetchResponseTopics {
                    name: first.topic.clone(),
                    partitions,
                    ..Default::default()
                });
            }
        }
        topics
    }

    fn partition_response(
        &self,
        key: &OffsetKey,
        offset: Option<&CommittedOffset>,
    ) -> OffsetFetchResponsePartitions {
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
        match offset {
            Some(offset) => OffsetFetchResponsePartitions {
                committed_offset: offset.offset,
                committed_leader_epoch: offset.leader_epoch,
                metadata: Some(offset.metadata.clone()),
                ..no_offset
            },
            None => no_offset,
        }
    }
}

/// If both sides know the topic id, ignore an offset of a deleted topic with the same name.
fn matches_topic_id(offset: &CommittedOffset, topic_id: Uuid) -> bool {
    offset.topic_id == topic_id || offset.topic_id.is_zero() || topic_id.is_zero()
}
