//! The records of a share group, at the version that Kafka 4.4 writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::Uuid;
use milena_coordinator::KeyValue;
use milena_protocol::{
    EncodeError, GroupCoordinatorKey, GroupCoordinatorValue, ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataKey,
    ShareGroupMemberMetadataValue, ShareGroupMetadataKey, ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberKey, ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue, Str,
    share_group_current_member_assignment_value as current,
    share_group_state_partition_metadata_value as states,
    share_group_target_assignment_member_value as target,
};

use super::{encode_value, from_topic_list, to_topic_list};
use crate::assignor::Partitions;

/// Partitions of topics, by id, each with the topic's name.
pub type PartitionsWithTopicNames = BTreeMap<Uuid, (Str, BTreeSet<i32>)>;

/// The partitions for which the share coordinator stores, or is about to store, this group's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareTopics {
    /// The partitions whose states are being initialized.
    pub initializing: PartitionsWithTopicNames,
    pub initialized: PartitionsWithTopicNames,
    /// The topics whose states are being deleted.
    pub deleting: BTreeMap<Uuid, Str>,
}

/// A share group member's assignment and epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareAssignment {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub partitions: Arc<Partitions>,
}

/// A record or its tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareGroupRecord {
    Metadata(Option<ShareGroupMetadataValue>),
    Member(Str, Option<Box<ShareGroupMemberMetadataValue>>),
    TargetMetadata(Option<ShareGroupTargetAssignmentMetadataValue>),
    TargetAssignment(Str, Option<Partitions>),
    CurrentAssignment(Str, Option<ShareAssignment>),
    Topics(Option<Box<ShareTopics>>),
}

impl ShareGroupRecord {
    pub(crate) fn encode(&self, group: &Str) -> Result<KeyValue, EncodeError> {
        let value = match self {
            ShareGroupRecord::Metadata(value) => encode_value(value.as_ref()),
            ShareGroupRecord::Member(_, value) => encode_value(value.as_deref()),
            ShareGroupRecord::TargetMetadata(value) => encode_value(value.as_ref()),
            ShareGroupRecord::TargetAssignment(_, value) => {
                let topic = |topic_id, partitions| target::TopicPartition {
                    topic_id,
                    partitions,
                };
                let value =
                    value
                        .as_ref()
                        .map(|assignment| ShareGroupTargetAssignmentMemberValue {
                            topic_partitions: to_topic_list(assignment, topic),
                        });
                encode_value(value.as_ref())
            }
            ShareGroupRecord::CurrentAssignment(_, value) => {
                encode_value(value.as_ref().map(to_assignment_value).as_ref())
            }
            ShareGroupRecord::Topics(value) => {
                encode_value(value.as_deref().map(to_state_partition_metadata).as_ref())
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
            ShareGroupRecord::Metadata(_) => ShareGroupMetadataKey { group_id }.into(),
            ShareGroupRecord::Member(id, _) => ShareGroupMemberMetadataKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            ShareGroupRecord::TargetMetadata(_) => {
                ShareGroupTargetAssignmentMetadataKey { group_id }.into()
            }
            ShareGroupRecord::TargetAssignment(id, _) => ShareGroupTargetAssignmentMemberKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            ShareGroupRecord::CurrentAssignment(id, _) => ShareGroupCurrentMemberAssignmentKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            ShareGroupRecord::Topics(_) => ShareGroupStatePartitionMetadataKey { group_id }.into(),
        }
    }

    /// Returns `None` if this is not a share group record. All data is copied out of the read buffer.
    pub(crate) fn parse(
        key: &GroupCoordinatorKey,
        value: &mut Option<GroupCoordinatorValue>,
    ) -> Option<(Str, ShareGroupRecord)> {
        use GroupCoordinatorKey as Key;
        let (group, record) = match key {
            Key::ShareGroupMetadata(key) => {
                let record = ShareGroupRecord::Metadata(take!(value, ShareGroupMetadata));
                (&key.group_id, record)
            }
            Key::ShareGroupMemberMetadata(key) => {
                let value = take!(value, ShareGroupMemberMetadata)
                    .map(|v| Box::new(copy_member_metadata(v)));
                let record = ShareGroupRecord::Member(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            Key::ShareGroupTargetAssignmentMetadata(key) => {
                let value = take!(value, ShareGroupTargetAssignmentMetadata);
                (&key.group_id, ShareGroupRecord::TargetMetadata(value))
            }
            Key::ShareGroupTargetAssignmentMember(key) => {
                let topics = take!(value, ShareGroupTargetAssignmentMember);
                let topics = topics.map(|v| v.topic_partitions);
                let topics =
                    topics.map(|topics| from_topic_list(topics, |t| (t.topic_id, t.partitions)));
                let record = ShareGroupRecord::TargetAssignment(key.member_id.detached(), topics);
                (&key.group_id, record)
            }
            Key::ShareGroupCurrentMemberAssignment(key) => {
                let value =
                    take!(value, ShareGroupCurrentMemberAssignment).map(from_assignment_value);
                let record = ShareGroupRecord::CurrentAssignment(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            Key::ShareGroupStatePartitionMetadata(key) => {
                let value = take!(value, ShareGroupStatePartitionMetadata);
                let value = value.map(|value| Box::new(from_state_partition_metadata(value)));
                (&key.group_id, ShareGroupRecord::Topics(value))
            }
            _ => return None,
        };
        Some((group.detached(), record))
    }

    /// Whether this is a tombstone. A tombstone never creates a group.
    pub(crate) fn is_tombstone(&self) -> bool {
        match self {
            ShareGroupRecord::Metadata(value) => value.is_none(),
            ShareGroupRecord::Member(_, value) => value.is_none(),
            ShareGroupRecord::TargetMetadata(value) => value.is_none(),
            ShareGroupRecord::TargetAssignment(_, value) => value.is_none(),
            ShareGroupRecord::CurrentAssignment(_, value) => value.is_none(),
            ShareGroupRecord::Topics(value) => value.is_none(),
        }
    }
}

fn copy_member_metadata(value: ShareGroupMemberMetadataValue) -> ShareGroupMemberMetadataValue {
    let topics = value.subscribed_topic_names.iter().map(Str::detached);
    ShareGroupMemberMetadataValue {
        rack_id: value.rack_id.map(|rack| rack.detached()),
        client_id: value.client_id.detached(),
        client_host: value.client_host.detached(),
        subscribed_topic_names: topics.collect(),
    }
}

fn to_assignment_value(assignment: &ShareAssignment) -> ShareGroupCurrentMemberAssignmentValue {
    let topic = |topic_id, partitions| current::TopicPartitions {
        topic_id,
        partitions,
    };
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        // Always stable: share group members never revoke partitions first.
        state: 0,
        assigned_partitions: to_topic_list(&assignment.partitions, topic),
    }
}

fn from_assignment_value(value: ShareGroupCurrentMemberAssignmentValue) -> ShareAssignment {
    let topics = value.assigned_partitions;
    ShareAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        partitions: Arc::new(from_topic_list(topics, |t| (t.topic_id, t.partitions))),
    }
}

fn to_state_partition_metadata(
    share_topics: &ShareTopics,
) -> ShareGroupStatePartitionMetadataValue {
    let to_infos = |topics: &PartitionsWithTopicNames| {
        let topics = topics.iter();
        let topics = topics.map(|(id, (name, partitions))| states::TopicPartitionsInfo {
            topic_id: *id,
            topic_name: name.clone(),
            partitions: partitions.iter().copied().collect(),
        });
        topics.collect()
    };
    let deleting = share_topics
        .deleting
        .iter()
        .map(|(id, name)| states::TopicInfo {
            topic_id: *id,
            topic_name: name.clone(),
        });
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: to_infos(&share_topics.initializing),
        initialized_topics: to_infos(&share_topics.initialized),
        deleting_topics: deleting.collect(),
    }
}

fn from_state_partition_metadata(value: ShareGroupStatePartitionMetadataValue) -> ShareTopics {
    let from_infos = |topics: Vec<states::TopicPartitionsInfo>| {
        let topics = topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().collect();
            (topic.topic_id, (topic.topic_name.detached(), partitions))
        });
        topics.collect()
    };
    let deleting = value.deleting_topics.iter();
    ShareTopics {
        initializing: from_infos(value.initializing_topics),
        initialized: from_infos(value.initialized_topics),
        deleting: deleting
            .map(|topic| (topic.topic_id, topic.topic_name.detached()))
            .collect(),
    }
}
