//! Records of `__consumer_offsets`, at the versions that Kafka 4.4 writes.

/// Extracts a record's value if its type matches the key.
macro_rules! take {
    ($value:ident, $kind:ident) => {
        $value.take().and_then(|value| match value {
            milena_protocol::GroupCoordinatorValue::$kind(value) => Some(value),
            _ => None,
        })
    };
}

mod consumer;
mod legacy_versions;
mod share;
mod streams;
mod tasks;
mod topology;

use bytes::Bytes;
use milena_base::Uuid;
use milena_coordinator::KeyValue;
use milena_protocol::group_metadata_value::MemberMetadata;
use milena_protocol::{
    DecodeError, EncodeError, GroupCoordinatorKey, GroupCoordinatorValue, GroupMetadataKey,
    GroupMetadataValue, LegacyOffsetCommitValue, Message, OffsetCommitKey, OffsetCommitValue, Str,
    encode_versioned,
};

use crate::assignor::Partitions;

pub use consumer::{ConsumerRecord, ResolvedRegex};
pub(crate) use legacy_versions::{SeenVersions, ValueVersions};
pub use share::{PartitionsWithTopicNames, ShareAssignment, ShareGroupRecord, ShareTopics};
pub use streams::{CurrentTasks, StreamsRecord};
pub(crate) use tasks::group_by_subtopology;
pub use tasks::{MemberTasks, TargetTasks, Task, Tasks};
pub use topology::RecordedTopology;
pub(crate) use topology::copy_subtopology;

/// Version of `GroupMetadataValue` that is written.
const GROUP_METADATA_VERSION: i16 = 3;
/// Version of `OffsetCommitValue` that is written.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The only version of `OffsetCommitValue` that has an expiry timestamp.
const OFFSET_COMMIT_VERSION_WITH_EXPIRY: i16 = 1;

/// The key of a committed offset. Ordered by group, then topic, then partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetKey {
    pub group: Str,
    pub topic: Str,
    pub partition: i32,
}

impl OffsetKey {
    /// A key with owned strings.
    pub fn new(group: &str, topic: &str, partition: i32) -> OffsetKey {
        OffsetKey {
            group: Str::copy(group),
            topic: Str::copy(topic),
            partition,
        }
    }

    /// A lower bound for all keys of the group.
    pub(crate) fn lower_bound(group: &Str) -> OffsetKey {
        OffsetKey {
            group: group.clone(),
            topic: Str::EMPTY,
            partition: i32::MIN,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum GroupRecord {
    /// A committed offset or its tombstone.
    Offset {
        key: OffsetKey,
        value: Option<OffsetCommitValue>,
    },
    /// A classic group or its tombstone.
    Classic {
        group: Str,
        value: Option<GroupMetadataValue>,
    },
    /// A consumer group record (KIP-848) or its tombstone.
    Consumer { group: Str, record: ConsumerRecord },
    /// A share group record (KIP-932) or its tombstone.
    Share {
        group: Str,
        record: ShareGroupRecord,
    },
    /// A streams group record (KIP-1071) or its tombstone.
    Streams { group: Str, record: StreamsRecord },
}

impl GroupRecord {
    pub fn classic_tombstone(group: &Str) -> GroupRecord {
        GroupRecord::Classic {
            group: group.clone(),
            value: None,
        }
    }

    pub fn offset_tombstone(key: OffsetKey) -> GroupRecord {
        GroupRecord::Offset { key, value: None }
    }

    /// Encodes in the current versions. Fails if a string is too long for a record.
    pub(crate) fn encode(&self) -> Result<KeyValue, EncodeError> {
        self.encode_with_versions(ValueVersions::CURRENT)
    }

    pub(crate) fn encode_with_versions(
        &self,
        versions: ValueVersions,
    ) -> Result<KeyValue, EncodeError> {
        let (key, value) = match self {
            GroupRecord::Offset { key, value } => {
                let expiry_version = OFFSET_COMMIT_VERSION_WITH_EXPIRY;
                let encode = |value: &OffsetCommitValue| match value.expire_timestamp {
                    -1 if versions.offset_version > expiry_version => {
                        encode_versioned(value, versions.offset_version)
                    }
                    _ => {
                        let mut value = value.clone();
                        value.expire_timestamp = versions.expire_timestamp(&value);
                        encode_versioned(&value, expiry_version)
                    }
                };
                let key = GroupCoordinatorKey::OffsetCommit(OffsetCommitKey {
                    group: key.group.clone(),
                    topic: key.topic.clone(),
                    partition: key.partition,
                });
                (key.encode()?, value.as_ref().map(encode).transpose()?)
            }
            GroupRecord::Classic { group, value } => {
                let encode = |value| encode_versioned(value, versions.group_version);
                let group = group.clone();
                let key = GroupCoordinatorKey::GroupMetadata(GroupMetadataKey { group });
                (key.encode()?, value.as_ref().map(encode).transpose()?)
            }
            GroupRecord::Consumer { group, record } => return record.encode(group),
            GroupRecord::Share { group, record } => return record.encode(group),
            GroupRecord::Streams { group, record } => return record.encode(group),
        };
        Ok(KeyValue { key, value })
    }

    /// Copies all data out of the input, so that no read buffer is kept alive. Returns `Ok(None)` for an unknown record
    /// type.
    pub(crate) fn decode(record: KeyValue) -> Result<Option<GroupRecord>, DecodeError> {
        let key = match GroupCoordinatorKey::decode(&record.key) {
            Ok(key) => key,
            Err(DecodeError::UnknownRecord { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let value = record.value.as_ref();
        let parse = |type_id| {
            value
                .map(|v| GroupCoordinatorValue::decode(type_id, v))
                .transpose()
        };
        let parsed = match key {
            GroupCoordinatorKey::LegacyOffsetCommit(key) => GroupRecord::Offset {
                key: OffsetKey::new(&key.group, &key.topic, key.partition),
                value: parse(0)?.and_then(offset_value),
            },
            GroupCoordinatorKey::OffsetCommit(key) => GroupRecord::Offset {
                key: OffsetKey::new(&key.group, &key.topic, key.partition),
                value: parse(1)?.and_then(offset_value),
            },
            GroupCoordinatorKey::GroupMetadata(key) => GroupRecord::Classic {
                group: key.group.detached(),
                value: parse(2)?.and_then(classic_value),
            },
            other => {
                let parsed = parse(other.type_id())?;
                let mut parsed = parsed.map(|(value, _)| value);
                return Ok(parse_non_classic_record(&other, &mut parsed, value));
            }
        };
        Ok(Some(parsed))
    }
}

/// The only value version of consumer, share and streams group records.
const GROUP_RECORD_VERSION: i16 = 0;

fn encode_value<M: Message>(value: Option<&M>) -> Option<Result<Bytes, EncodeError>> {
    value.map(|value| encode_versioned(value, GROUP_RECORD_VERSION))
}

/// Partitions in the form that records and responses use.
pub(crate) fn to_topic_list<T>(
    assignment: &Partitions,
    topic: impl Fn(Uuid, Vec<i32>) -> T,
) -> Vec<T> {
    let topics = assignment.iter();
    let topics = topics.map(|(id, partitions)| topic(*id, partitions.iter().copied().collect()));
    topics.collect()
}

fn from_topic_list<T>(topics: Vec<T>, split: impl Fn(T) -> (Uuid, Vec<i32>)) -> Partitions {
    let mut assignment = Partitions::new();
    for (id, partitions) in topics.into_iter().map(split) {
        if !partitions.is_empty() {
            assignment.entry(id).or_default().extend(partitions);
        }
    }
    assignment
}

/// Parses a consumer, share or streams group record. Each type consumes the value only if the key is one of its own.
/// `raw` is the encoded value.
fn parse_non_classic_record(
    key: &GroupCoordinatorKey,
    value: &mut Option<GroupCoordinatorValue>,
    raw: Option<&Bytes>,
) -> Option<GroupRecord> {
    if let Some((group, record)) = ConsumerRecord::parse(key, value) {
        return Some(GroupRecord::Consumer { group, record });
    }
    if let Some((group, record)) = ShareGroupRecord::parse(key, value) {
        return Some(GroupRecord::Share { group, record });
    }
    let (group, record) = StreamsRecord::parse(key, value, raw)?;
    Some(GroupRecord::Streams { group, record })
}

fn offset_value((value, _): (GroupCoordinatorValue, i16)) -> Option<OffsetCommitValue> {
    match value {
        GroupCoordinatorValue::OffsetCommit(value) => Some(OffsetCommitValue {
            metadata: value.metadata.detached(),
            ..value
        }),
        GroupCoordinatorValue::LegacyOffsetCommit(value) => Some(from_legacy_offset(value)),
        _ => None,
    }
}

fn from_legacy_offset(value: LegacyOffsetCommitValue) -> OffsetCommitValue {
    OffsetCommitValue {
        offset: value.offset,
        metadata: value.metadata.detached(),
        commit_timestamp: value.commit_timestamp,
        ..Default::default()
    }
}

fn classic_value((value, _): (GroupCoordinatorValue, i16)) -> Option<GroupMetadataValue> {
    let GroupCoordinatorValue::GroupMetadata(value) = value else {
        return None;
    };
    let copy_text = |text: Option<Str>| text.map(|t| t.detached());
    Some(GroupMetadataValue {
        protocol_type: value.protocol_type.detached(),
        protocol: copy_text(value.protocol),
        leader: copy_text(value.leader),
        members: value.members.into_iter().map(copy_member).collect(),
        ..value
    })
}

fn copy_member(member: MemberMetadata) -> MemberMetadata {
    MemberMetadata {
        member_id: member.member_id.detached(),
        group_instance_id: member.group_instance_id.map(|id| id.detached()),
        client_id: member.client_id.detached(),
        client_host: member.client_host.detached(),
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
        ..member
    }
}
