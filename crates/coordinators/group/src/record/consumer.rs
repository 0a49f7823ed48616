//! The records of a consumer group, at the version that Kafka 4.4 writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use milena_coordinator::KeyValue;
use milena_protocol::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use milena_protocol::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue, EncodeError, GroupCoordinatorKey,
    GroupCoordinatorValue, Str, consumer_group_target_assignment_member_value as target,
};

use super::{encode_value, from_topic_list, to_topic_list};
use crate::assignor::Partitions;

/// The topics that a regular expression matched when it was last resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedRegex {
    pub topics: Arc<BTreeSet<Str>>,
    /// The offset of the metadata image that was used.
    pub version: i64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
}

impl ResolvedRegex {
    pub(crate) fn from_record(value: ConsumerGroupRegularExpressionValue) -> ResolvedRegex {
        ResolvedRegex {
            topics: Arc::new(value.topics.iter().map(Str::detached).collect()),
            version: value.version,
            timestamp: value.timestamp,
        }
    }

    pub(crate) fn to_record(&self) -> ConsumerGroupRegularExpressionValue {
        ConsumerGroupRegularExpressionValue {
            topics: self.topics.iter().cloned().collect(),
            version: self.version,
            timestamp: self.timestamp,
        }
    }
}

/// A record or its tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum ConsumerRecord {
    Metadata(Option<ConsumerGroupMetadataValue>),
    /// Written before 4.1 only.
    PartitionMetadata(Option<ConsumerGroupPartitionMetadataValue>),
    Member(Str, Option<Box<ConsumerGroupMemberMetadataValue>>),
    TargetMetadata(Option<ConsumerGroupTargetAssignmentMetadataValue>),
    TargetAssignment(Str, Option<Partitions>),
    CurrentAssignment(Str, Option<Box<ConsumerGroupCurrentMemberAssignmentValue>>),
    Regex(Str, Option<ResolvedRegex>),
}

impl ConsumerRecord {
    pub(crate) fn epoch(epoch: i32, metadata_hash: i64) -> ConsumerRecord {
        ConsumerRecord::Metadata(Some(ConsumerGroupMetadataValue {
            epoch,
            metadata_hash,
        }))
    }

    pub(crate) fn encode(&self, group: &Str) -> Result<KeyValue, EncodeError> {
        let value = match self {
            ConsumerRecord::Metadata(value) => encode_value(value.as_ref()),
            ConsumerRecord::PartitionMetadata(value) => encode_value(value.as_ref()),
            ConsumerRecord::Member(_, value) => encode_value(value.as_deref()),
            ConsumerRecord::TargetMetadata(value) => encode_value(value.as_ref()),
            ConsumerRecord::TargetAssignment(_, value) => {
                let value = value.as_ref().map(|partitions| {
                    let topic = |topic_id, partitions| target::TopicPartition {
                        topic_id,
                        partitions,
                    };
                    let topic_partitions = to_topic_list(partitions, topic);
                    ConsumerGroupTargetAssignmentMemberValue { topic_partitions }
                });
                encode_value(value.as_ref())
            }
            ConsumerRecord::CurrentAssignment(_, value) => encode_value(value.as_deref()),
            ConsumerRecord::Regex(_, value) => {
                encode_value(value.as_ref().map(ResolvedRegex::to_record).as_ref())
            }
        };
        Ok(KeyValue {
            key: self.key(group).encode()?,
            value: value.transpose()?,
        })
    }

    fn key(&self, group: &Str) -> GroupCoordinatorKey {
        let group_id = group.clone();
        match self {
            ConsumerRecord::Metadata(_) => ConsumerGroupMetadataKey { group_id }.into(),
            ConsumerRecord::PartitionMetadata(_) => {
                ConsumerGroupPartitionMetadataKey { group_id }.into()
            }
            ConsumerRecord::Member(id, _) => ConsumerGroupMemberMetadataKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            ConsumerRecord::TargetMetadata(_) => {
                ConsumerGroupTargetAssignmentMetadataKey { group_id }.into()
            }
            ConsumerRecord::TargetAssignment(id, _) => ConsumerGroupTargetAssignmentMemberKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            ConsumerRecord::CurrentAssignment(id, _) => ConsumerGroupCurrentMemberAssignmentKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            ConsumerRecord::Regex(regex, _) => ConsumerGroupRegularExpressionKey {
                group_id,
                regular_expression: regex.clone(),
            }
            .into(),
        }
    }

    /// Returns `None` if this is not a consumer group record. All data is copied out of the read buffer.
    pub(crate) fn parse(
        key: &GroupCoordinatorKey,
        value: &mut Option<GroupCoordinatorValue>,
    ) -> Option<(Str, ConsumerRecord)> {
        use GroupCoordinatorKey as Key;
        let (group, record) = match key {
            Key::ConsumerGroupMetadata(key) => {
                let record = ConsumerRecord::Metadata(take!(value, ConsumerGroupMetadata));
                (&key.group_id, record)
            }
            Key::ConsumerGroupPartitionMetadata(key) => {
                // Only its presence matters: a tombstone is written at the next opportunity.
                let value = take!(value, ConsumerGroupPartitionMetadata);
                let value = value.map(|_| ConsumerGroupPartitionMetadataValue::default());
                (&key.group_id, ConsumerRecord::PartitionMetadata(value))
            }
            Key::ConsumerGroupMemberMetadata(key) => {
                let value = take!(value, ConsumerGroupMemberMetadata);
                let value = value.map(|v| Box::new(copy_member_metadata(v)));
                let record = ConsumerRecord::Member(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            Key::ConsumerGroupTargetAssignmentMetadata(key) => {
                let value = take!(value, ConsumerGroupTargetAssignmentMetadata);
                (&key.group_id, ConsumerRecord::TargetMetadata(value))
            }
            Key::ConsumerGroupTargetAssignmentMember(key) => {
                let value = take!(value, ConsumerGroupTargetAssignmentMember);
                let value = value.map(|value| {
                    from_topic_list(value.topic_partitions, |t| (t.topic_id, t.partitions))
                });
                let record = ConsumerRecord::TargetAssignment(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            Key::ConsumerGroupCurrentMemberAssignment(key) => {
                let value = take!(value, ConsumerGroupCurrentMemberAssignment).map(Box::new);
                let record = ConsumerRecord::CurrentAssignment(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            Key::ConsumerGroupRegularExpression(key) => {
                let value =
                    take!(value, ConsumerGroupRegularExpression).map(ResolvedRegex::from_record);
                let regex = key.regular_expression.detached();
                (&key.group_id, ConsumerRecord::Regex(regex, value))
            }
            _ => return None,
        };
        Some((group.detached(), record))
    }

    /// Whether this is a tombstone. A tombstone never creates a group.
    pub(crate) fn is_tombstone(&self) -> bool {
        match self {
            ConsumerRecord::Metadata(value) => value.is_none(),
            ConsumerRecord::PartitionMetadata(value) => value.is_none(),
            ConsumerRecord::Member(_, value) => value.is_none(),
            ConsumerRecord::TargetMetadata(value) => value.is_none(),
            ConsumerRecord::TargetAssignment(_, value) => value.is_none(),
            ConsumerRecord::CurrentAssignment(_, value) => value.is_none(),
            ConsumerRecord::Regex(_, value) => value.is_none(),
        }
    }
}

fn copy_member_metadata(
    value: ConsumerGroupMemberMetadataValue,
) -> ConsumerGroupMemberMetadataValue {
    let copy_text = |text: Option<Str>| text.map(|text| text.detached());
    let topics = value.subscribed_topic_names.iter().map(Str::detached);
    ConsumerGroupMemberMetadataValue {
        instance_id: copy_text(value.instance_id),
        rack_id: copy_text(value.rack_id),
        client_id: value.client_id.detached(),
        client_host: value.client_host.detached(),
        subscribed_topic_names: topics.collect(),
        subscribed_topic_regex: copy_text(value.subscribed_topic_regex),
        server_assignor: copy_text(value.server_assignor),
        classic_member_metadata: value.classic_member_metadata.map(copy_classic_metadata),
        ..value
    }
}

fn copy_classic_metadata(classic: ClassicMemberMetadata) -> ClassicMemberMetadata {
    let protocols = classic.supported_protocols.iter();
    let protocols = protocols.map(|protocol| ClassicProtocol {
        name: protocol.name.detached(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    ClassicMemberMetadata {
        supported_protocols: protocols.collect(),
        ..classic
    }
}
