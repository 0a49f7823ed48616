//! Builds and reads the batches of the metadata log.
//!
//! The log has the same batch format as any topic, and holds two kinds of records. The controller's records describe
//! topics, brokers and configs, and are opaque bytes here. *Control records* belong to the quorum itself: they mark a
//! new leader, list the voters, or frame a snapshot. A batch has only one kind, which a flag in its header shows, so a
//! replica can find the voters without understanding the metadata.

use std::ops::Range;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Offset, Timestamp};
use milena_protocol::{
    KRaftVersionRecord, LeaderChangeMessage, Message, SnapshotFooterRecord, SnapshotHeaderRecord,
    VotersRecord, leader_change_message,
};
use milena_records::{
    Batch, BatchBuilder, Compression, ControlType, Limits, NewRecord, ValidBatch, batches,
    control_record_key,
};

use crate::log::Fault;
use crate::voters::VoterSet;

/// The largest size of one batch, as in Kafka (`KafkaRaftClient.MAX_BATCH_SIZE_BYTES`).
pub const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A control record of the metadata log or of a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub enum ControlRecord {
    LeaderChange(LeaderChangeMessage),
    SnapshotHeader {
        /// Append time of the last record in the snapshot.
        last_contained_log_timestamp: Timestamp,
    },
    SnapshotFooter,
    /// The `kraft.version`: 0 if the voters come from the configuration, and 1 if they are stored in the log.
    KRaftVersion(i16),
    Voters(VotersRecord),
    /// A control record that the quorum does not use, or that a later release added.
    Other,
}

impl ControlRecord {
    /// The record that begins a leader's epoch: the leader, and the voters that voted for it.
    pub(crate) fn leader_change(
        leader: BrokerId,
        voters: &VoterSet,
        granting: &[BrokerId],
    ) -> ControlRecord {
        let voter = |id: BrokerId| leader_change_message::Voter {
            voter_id: id.0,
            ..Default::default()
        };
        ControlRecord::LeaderChange(LeaderChangeMessage {
            version: 0,
            leader_id: leader.0,
            voters: voters.ids().map(voter).collect(),
            granting_voters: granting.iter().copied().map(voter).collect(),
        })
    }

    fn encode(&self) -> (ControlType, Bytes) {
        let body =
            |encoded: Result<Bytes, _>| encoded.expect("control records have no other version");
        match self {
            ControlRecord::LeaderChange(message) => {
                (ControlType::LeaderChange, body(message.to_bytes(0)))
            }
            ControlRecord::SnapshotHeader {
                last_contained_log_timestamp,
            } => {
                let record = SnapshotHeaderRecord {
                    version: 0,
                    last_contained_log_timestamp: last_contained_log_timestamp.0,
                };
                (ControlType::SnapshotHeader, body(record.to_bytes(0)))
            }
            ControlRecord::SnapshotFooter => {
                let record = SnapshotFooterRecord { version: 0 };
                (ControlType::SnapshotFooter, body(record.to_bytes(0)))
            }
            ControlRecord::KRaftVersion(kraft_version) => {
                let record = KRaftVersionRecord {
                    version: 0,
                    kraft_version: *kraft_version,
                };
                (ControlType::KRaftVersion, body(record.to_bytes(0)))
            }
            ControlRecord::Voters(record) => (ControlType::KRaftVoters, body(record.to_bytes(0))),
            ControlRecord::Other => panic!("a record that was not understood is never written"),
        }
    }

    fn decode(key: &[u8], value: Bytes) -> Result<ControlRecord, Fault> {
        let corrupt = |error| Fault::corrupt(format!("a control record can't be read: {error}"));
        Ok(match ControlType::of_key(key) {
            Some(ControlType::LeaderChange) => {
                // The first two bytes of each body are its version. The fields that version 1 adds are not needed here.
                let version = value
                    .first_chunk::<2>()
                    .map_or(0, |v| i16::from_be_bytes(*v));
                let version = version.clamp(0, LeaderChangeMessage::MAX_VERSION);
                let message = LeaderChangeMessage::from_bytes(value, version).map_err(corrupt)?;
                ControlRecord::LeaderChange(message)
            }
            Some(ControlType::SnapshotHeader) => {
                let record = SnapshotHeaderRecord::from_bytes(value, 0).map_err(corrupt)?;
                ControlRecord::SnapshotHeader {
                    last_contained_log_timestamp: Timestamp(record.last_contained_log_timestamp),
                }
            }
            Some(ControlType::SnapshotFooter) => ControlRecord::SnapshotFooter,
            Some(ControlType::KRaftVersion) => {
                let record = KRaftVersionRecord::from_bytes(value, 0).map_err(corrupt)?;
                ControlRecord::KRaftVersion(record.kraft_version)
            }
            Some(ControlType::KRaftVoters) => {
                ControlRecord::Voters(VotersRecord::from_bytes(value, 0).map_err(corrupt)?)
            }
            // These two end a producer's transaction, which the metadata log does not have.
            Some(ControlType::Abort | ControlType::Commit) | None => ControlRecord::Other,
        })
    }
}

/// A batch of control records. Its offsets and leader epoch are set later.
pub(crate) fn control_batch(records: &[ControlRecord], now: Timestamp) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None).control(true);
    for record in records {
        let (kind, value) = record.encode();
        let record = NewRecord {
            timestamp: now,
            key: Some(&control_record_key(kind)),
            value: Some(&value),
            headers: &[],
        };
        builder.append(record).expect("control records are small");
    }
    builder
}

/// An upper bound on the overhead of a batch, and of each record beyond its value.
const OVERHEAD_BYTES_MAX: usize = 64;

/// Splits values into batches that are not larger than [`BATCH_BYTES_MAX`]. `None` if one value is too large by itself.
pub fn batches_of(values: &[Bytes]) -> Option<Vec<Range<usize>>> {
    let mut batches = Vec::new();
    let mut start = 0;
    let mut bytes = OVERHEAD_BYTES_MAX;
    for (at, value) in values.iter().enumerate() {
        let more = value.len() + OVERHEAD_BYTES_MAX;
        if more + OVERHEAD_BYTES_MAX > BATCH_BYTES_MAX {
            return None;
        }
        if bytes + more > BATCH_BYTES_MAX {
            batches.push(start..at);
            start = at;
            bytes = OVERHEAD_BYTES_MAX;
        }
        bytes += more;
    }
    batches.push(start..values.len());
    Some(batches)
}

/// A batch of the controller's records; `None` if it would be larger than [`BATCH_BYTES_MAX`].
pub(crate) fn data_batch(values: &[Bytes], now: Timestamp) -> Option<BatchBuilder> {
    let mut builder = BatchBuilder::new(Compression::None);
    for value in values {
        builder.append(value_record(value, now)).ok()?;
        if builder.written_bytes() > BATCH_BYTES_MAX {
            return None;
        }
    }
    Some(builder)
}

pub(crate) fn value_record(value: &Bytes, now: Timestamp) -> NewRecord<'_> {
    NewRecord {
        timestamp: now,
        value: Some(value),
        ..NewRecord::default()
    }
}

/// A batch of the metadata log or of a snapshot, after its checksum was verified.
#[derive(Clone, Debug)]
pub struct MetadataBatch {
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub epoch: Epoch,
    /// The time when the leader appended the batch.
    pub append_timestamp: Timestamp,
    /// The batch as it is stored.
    pub bytes: Bytes,
    /// Control records; empty in a batch of the controller's records.
    pub control: Vec<ControlRecord>,
    /// Values of the controller's records. The first one has the offset `base_offset`. Empty in a control batch.
    pub values: Vec<Bytes>,
}

/// Iterates over all batches and verifies their checksums. It stops after the first error and ignores a trailing
/// partial batch.
pub fn walk(bytes: Bytes) -> impl Iterator<Item = Result<MetadataBatch, Fault>> {
    let mut failed = false;
    batches(bytes).map_while(move |batch| {
        if failed {
            return None;
        }
        let read = batch
            .map_err(|error| {
                Fault::corrupt(format!("the metadata log holds a broken batch: {error}"))
            })
            .and_then(read_batch);
        failed = read.is_err();
        Some(read)
    })
}

fn read_batch(batch: Batch) -> Result<MetadataBatch, Fault> {
    let header = *batch.header();
    let corrupt = |error: String| {
        Fault::corrupt(format!(
            "the batch at offset {} of the metadata log is broken: {error}",
            header.base_offset()
        ))
    };
    batch
        .check_crc()
        .map_err(|error| corrupt(error.to_string()))?;

    let mut read = MetadataBatch {
        base_offset: header.base_offset(),
        last_offset: header.last_offset(),
        epoch: header.leader_epoch(),
        append_timestamp: header.max_timestamp(),
        bytes: batch.bytes().clone(),
        control: Vec::new(),
        values: Vec::new(),
    };

    for record in batch.records(Limits::default()) {
        let record = record.map_err(|error| corrupt(error.to_string()))?;
        let value = record.value.unwrap_or_default();
        if header.is_control() {
            let key = record.key.unwrap_or_default();
            read.control.push(ControlRecord::decode(&key, value)?);
        } else {
            read.values.push(value);
        }
    }
    Ok(read)
}

/// Sets the offsets and the leader epoch of a batch.
pub(crate) fn build_stamped(builder: BatchBuilder, base: Offset, epoch: Epoch) -> ValidBatch {
    let mut batch = builder.build();
    batch.stamp(base, epoch, None);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_split_into_batches_by_size() {
        let value = |bytes: usize| Bytes::from(vec![7; bytes]);
        let values: Vec<Bytes> = [3, 3, 3, 1, 8].map(|mib| value((mib << 20) - 200)).into();
        let batches = batches_of(&values).unwrap();
        assert_eq!(batches, [0..2, 2..4, 4..5]);
        for batch in batches {
            assert!(data_batch(&values[batch], Timestamp(1)).is_some());
        }
        let small = vec![value(0); 100_000];
        for batch in batches_of(&small).unwrap() {
            assert!(data_batch(&small[batch], Timestamp(1)).is_some());
        }
        assert_eq!(batches_of(&[value(8 << 20)]), None);
    }
}
