//! The records of `__remote_log_metadata`, and the partition to which each belongs. Kafka classes:
//! `RemoteLogMetadataSerde` and `RemoteLogMetadataTopicPartitioner`.

use std::sync::Arc;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Offset, Timestamp, TopicIdPartition, murmur2};
use milena_log::EpochEntry;
use milena_protocol::{
    DecodeError, RemoteLogMetadataRecord as Wire, Str, remote_log_segment_metadata_record as add,
    remote_log_segment_metadata_update_record as update,
    remote_partition_delete_metadata_record as delete,
};

use crate::{SegmentId, SegmentMetadata, SegmentState};

/// The name of the metadata topic.
pub const TOPIC: &str = "__remote_log_metadata";
/// Kafka's `DELETE_PARTITION_MARKED`. The final state is never written, because Apache Kafka's reader stops if a record
/// of the partition follows it.
const PARTITION_MARKED: i8 = 0;

/// The value of a record. Keys are null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRecord {
    /// Adds a segment, which must be in the state `CopyStarted`.
    Add(SegmentMetadata),
    Update(SegmentUpdate),
    /// The partition's topic was deleted, so its segments may be deleted too.
    PartitionDeleted {
        topic: Arc<str>,
        partition: TopicIdPartition,
        broker: BrokerId,
        event_timestamp: Timestamp,
    },
}

/// Moves a segment to another state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentUpdate {
    pub id: SegmentId,
    pub broker: BrokerId,
    pub event_timestamp: Timestamp,
    /// Replaces the segment's custom metadata.
    pub custom_metadata: Option<Bytes>,
    pub state: SegmentState,
}

/// Why a record cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("{0}")]
    Undecodable(String),
    #[error("{0}")]
    Invalid(&'static str),
}

impl From<DecodeError> for RecordError {
    fn from(error: DecodeError) -> RecordError {
        RecordError::Undecodable(error.to_string())
    }
}

impl MetadataRecord {
    /// The record that moves `segment` to `state`.
    pub fn transition(
        segment: &SegmentMetadata,
        state: SegmentState,
        broker: BrokerId,
        event_timestamp: Timestamp,
    ) -> MetadataRecord {
        if state == SegmentState::CopyStarted {
            return MetadataRecord::Add(SegmentMetadata {
                state,
                broker,
                event_timestamp,
                ..segment.clone()
            });
        }
        MetadataRecord::Update(SegmentUpdate {
            id: segment.id.clone(),
            broker,
            event_timestamp,
            custom_metadata: segment.custom_metadata.clone(),
            state,
        })
    }

    pub fn partition(&self) -> TopicIdPartition {
        match self {
            MetadataRecord::Add(segment) => segment.id.partition,
            MetadataRecord::Update(update) => update.id.partition,
            MetadataRecord::PartitionDeleted { partition, .. } => *partition,
        }
    }

    /// The record's value. Fails for a record that would stop Apache Kafka's reader.
    pub fn encode(&self) -> Result<Bytes, RecordError> {
        self.validate()?;
        let record = match self {
            MetadataRecord::Add(segment) => Wire::RemoteLogSegmentMetadata(encode_add(segment)),
            MetadataRecord::Update(update) => {
                Wire::RemoteLogSegmentMetadataUpdate(encode_update(update))
            }
            MetadataRecord::PartitionDeleted {
                topic,
                partition,
                broker,
                event_timestamp,
            } => Wire::RemotePartitionDeleteMetadata(delete::RemotePartitionDeleteMetadataRecord {
                topic_id_partition: delete::TopicIdPartitionEntry {
                    name: Str::copy(topic),
                    id: partition.topic_id,
                    partition: partition.partition,
                },
                broker_id: broker.0,
                event_timestamp_ms: event_timestamp.0,
                remote_partition_delete_state: PARTITION_MARKED,
            }),
        };
        let too_long = |_| RecordError::Invalid("a field is too long");
        record.encode(0).map_err(too_long)
    }

    /// Parses a record's value. The result does not refer to `value`.
    pub fn decode(value: &Bytes) -> Result<MetadataRecord, RecordError> {
        let record = match Wire::decode(value)? {
            Wire::RemoteLogSegmentMetadata(record) => MetadataRecord::Add(decode_add(&record)?),
            Wire::RemoteLogSegmentMetadataUpdate(record) => {
                MetadataRecord::Update(decode_update(&record)?)
            }
            Wire::RemotePartitionDeleteMetadata(record) => {
                let entry_id = &record.topic_id_partition;
                MetadataRecord::PartitionDeleted {
                    topic: entry_id.name.as_str().into(),
                    partition: TopicIdPartition::new(entry_id.id, entry_id.partition),
                    broker: BrokerId(record.broker_id),
                    event_timestamp: Timestamp(record.event_timestamp_ms),
                }
            }
            Wire::RemoteLogSegmentMetadataSnapshot(_) => {
                return Err(RecordError::Invalid("a snapshot record has no partition"));
            }
        };
        record.validate()?;
        Ok(record)
    }

    fn validate(&self) -> Result<(), RecordError> {
        let reason = match self {
            MetadataRecord::Add(segment) if segment.state != SegmentState::CopyStarted => {
                "a new segment is not in the state COPY_SEGMENT_STARTED"
            }
            MetadataRecord::Add(segment) if segment.epochs.is_empty() => {
                "a segment has no leader epoch"
            }
            MetadataRecord::Add(segment) if !has_valid_range(segment) => {
                "a segment has invalid offsets or an invalid size"
            }
            MetadataRecord::Update(update) if update.state == SegmentState::CopyStarted => {
                "an update has the state COPY_SEGMENT_STARTED"
            }
            _ => return Ok(()),
        };
        Err(RecordError::Invalid(reason))
    }
}

fn has_valid_range(segment: &SegmentMetadata) -> bool {
    (Offset::ZERO..=segment.end_offset).contains(&segment.start_offset)
        && segment.end_offset < Offset::MAX
        && segment.epochs.iter().all(|e| e.start_offset.0 >= 0)
        && i32::try_from(segment.size).is_ok()
}

pub(super) fn state_of(number: i8) -> Result<SegmentState, RecordError> {
    match number {
        0 => Ok(SegmentState::CopyStarted),
        1 => Ok(SegmentState::CopyFinished),
        2 => Ok(SegmentState::DeleteStarted),
        3 => Ok(SegmentState::DeleteFinished),
        _ => Err(RecordError::Invalid("the segment state is unknown")),
    }
}

fn encode_add(segment: &SegmentMetadata) -> add::RemoteLogSegmentMetadataRecord {
    let epoch = |entry: &EpochEntry| add::SegmentLeaderEpochEntry {
        leader_epoch: entry.epoch.0,
        offset: entry.start_offset.0,
    };
    add::RemoteLogSegmentMetadataRecord {
        remote_log_segment_id: add::RemoteLogSegmentIdEntry {
            topic_id_partition: add::TopicIdPartitionEntry {
                name: Str::copy(&segment.id.topic),
                id: segment.id.partition.topic_id,
                partition: segment.id.partition.partition,
            },
            id: segment.id.id,
        },
        start_offset: segment.start_offset.0,
        end_offset: segment.end_offset.0,
        broker_id: segment.broker.0,
        max_timestamp_ms: segment.max_timestamp.0,
        event_timestamp_ms: segment.event_timestamp.0,
        segment_leader_epochs: segment.epochs.iter().map(epoch).collect(),
        segment_size_in_bytes: segment.size as i32,
        custom_metadata: segment.custom_metadata.clone(),
        remote_log_segment_state: segment.state as i8,
        txn_index_empty: segment.is_txn_index_empty,
    }
}

fn decode_add(
    record: &add::RemoteLogSegmentMetadataRecord,
) -> Result<SegmentMetadata, RecordError> {
    let entry_id = &record.remote_log_segment_id.topic_id_partition;
    let epochs = record.segment_leader_epochs.iter().map(|entry| EpochEntry {
        epoch: Epoch(entry.leader_epoch),
        start_offset: Offset(entry.offset),
    });
    let mut epochs: Vec<EpochEntry> = epochs.collect();
    epochs.sort_by_key(|entry| entry.epoch);
    Ok(SegmentMetadata {
        id: SegmentId {
            topic: entry_id.name.as_str().into(),
            partition: TopicIdPartition::new(entry_id.id, entry_id.partition),
            id: record.remote_log_segment_id.id,
        },
        start_offset: Offset(record.start_offset),
        end_offset: Offset(record.end_offset),
        broker: BrokerId(record.broker_id),
        max_timestamp: Timestamp(record.max_timestamp_ms),
        event_timestamp: Timestamp(record.event_timestamp_ms),
        epochs,
        size: record.segment_size_in_bytes as u32,
        custom_metadata: record
            .custom_metadata
            .as_deref()
            .map(Bytes::copy_from_slice),
        state: state_of(record.remote_log_segment_state)?,
        is_txn_index_empty: record.txn_index_empty,
    })
}

fn encode_update(change: &SegmentUpdate) -> update::RemoteLogSegmentMetadataUpdateRecord {
    update::RemoteLogSegmentMetadataUpdateRecord {
        remote_log_segment_id: update::RemoteLogSegmentIdEntry {
            topic_id_partition: update::TopicIdPartitionEntry {
                name: Str::copy(&change.id.topic),
                id: change.id.partition.topic_id,
                partition: change.id.partition.partition,
            },
            id: change.id.id,
        },
        broker_id: change.broker.0,
        event_timestamp_ms: change.event_timestamp.0,
        custom_metadata: change.custom_metadata.clone(),
        remote_log_segment_state: change.state as i8,
    }
}

fn decode_update(
    record: &update::RemoteLogSegmentMetadataUpdateRecord,
) -> Result<SegmentUpdate, RecordError> {
    let entry_id = &record.remote_log_segment_id.topic_id_partition;
    Ok(SegmentUpdate {
        id: SegmentId {
            topic: entry_id.name.as_str().into(),
            partition: TopicIdPartition::new(entry_id.id, entry_id.partition),
            id: record.remote_log_segment_id.id,
        },
        broker: BrokerId(record.broker_id),
        event_timestamp: Timestamp(record.event_timestamp_ms),
        custom_metadata: record
            .custom_metadata
            .as_deref()
            .map(Bytes::copy_from_slice),
        state: state_of(record.remote_log_segment_state)?,
    })
}

/// The partition of the metadata topic that holds a user partition's records. `count` is the number of partitions of
/// the metadata topic, and must be positive.
pub fn partition_for(partition: TopicIdPartition, count: usize) -> usize {
    let id = u128::from_be_bytes(partition.topic_id.0);
    let fold = |half: u64| (half ^ (half >> 32)) as u32;
    let parts = [
        fold(id as u64),
        fold((id >> 64) as u64),
        partition.partition as u32,
    ];
    let step = |hash: u32, part: u32| hash.wrapping_mul(31).wrapping_add(part);
    let hash = parts.into_iter().fold(1, step);
    (murmur2(&hash.to_be_bytes()) & 0x7fff_ffff) as usize % count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::segment;

    /// Two records that Apache Kafka 4.4.0 wrote.
    const ADD: &str = "010000 06706c61696e f59f13c6365d4448a0c460465c393786 00000000 00 \
        f2005200d08149a6ad4f68fc08583d3c 00 0000000000000000 00000000000003ff 00000001 000001a2af29ef96 \
        000001a2af61bd2d 02 00000000 0000000000000000 00 000fe7d0 00 00 01000101";
    const UPDATE: &str = "010100 06706c61696e f59f13c6365d4448a0c460465c393786 00000000 00 \
        f2005200d08149a6ad4f68fc08583d3c 00 00000001 000001a2af61c817 0e 020003aab07f0105057072652f 01 00";

    fn bytes(hex: &str) -> Bytes {
        let hex = hex.replace(' ', "");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn records_have_kafkas_bytes_and_partition() {
        for hex in [ADD, UPDATE] {
            let record = MetadataRecord::decode(&bytes(hex)).unwrap();
            assert_eq!(record.encode().unwrap(), bytes(hex));
            assert_eq!(partition_for(record.partition(), 50), 43);
        }
        let Ok(MetadataRecord::Add(added)) = MetadataRecord::decode(&bytes(ADD)) else {
            panic!("the record adds a segment");
        };
        assert_eq!((added.end_offset, added.size), (Offset(1023), 1_042_384));
        assert!(added.is_txn_index_empty);
    }

    #[test]
    fn a_record_that_would_stop_kafkas_reader_is_not_encoded() {
        let valid = segment(1, 0, 9, &[(0, 0)]);
        let finished = SegmentMetadata {
            state: SegmentState::CopyFinished,
            ..valid.clone()
        };
        assert!(MetadataRecord::Add(valid).encode().is_ok());
        for invalid in [segment(1, 0, 9, &[]), segment(1, 9, 8, &[(0, 9)]), finished] {
            assert!(MetadataRecord::Add(invalid).encode().is_err());
        }
    }
}
