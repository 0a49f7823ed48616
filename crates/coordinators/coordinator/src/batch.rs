//! Converts between batches of a log and the records of shards.

use bytes::Bytes;
use milena_base::Timestamp;
use milena_records::{
    Batch, BatchBuilder, BuildError, Codec, ControlType, Limits, NewRecord, ValidBatch, batches,
    marker_batch,
};

use crate::{KeyValue, LoadedRecord, Marker, Payload, Producer};

/// The sequence number of batches that are not idempotent.
const NO_SEQUENCE: i32 = -1;

/// Builds one batch with this timestamp. The log assigns offsets and the leader epoch. Fails if the batch would exceed
/// 2 GiB.
pub fn build_batch(
    records: &[KeyValue],
    codec: Codec,
    now: Timestamp,
) -> Result<ValidBatch, BuildError> {
    fill(BatchBuilder::new(codec), records, now)
}

/// Like [`build_batch`], but the batch belongs to a producer's open transaction and has no sequence number.
pub fn build_transactional_batch(
    records: &[KeyValue],
    producer: Producer,
    codec: Codec,
    now: Timestamp,
) -> Result<ValidBatch, BuildError> {
    let builder = BatchBuilder::new(codec)
        .producer(producer.id, producer.epoch, NO_SEQUENCE)
        .transactional(true);
    fill(builder, records, now)
}

/// The control batch with a transaction marker.
pub fn build_marker(marker: &Marker, now: Timestamp) -> ValidBatch {
    let kind = if marker.committed {
        ControlType::Commit
    } else {
        ControlType::Abort
    };
    let Producer { id, epoch } = marker.producer;
    marker_batch(kind, id, epoch, marker.coordinator_epoch, now)
        .expect("a marker is small and of this century")
}

fn fill(
    mut builder: BatchBuilder,
    records: &[KeyValue],
    now: Timestamp,
) -> Result<ValidBatch, BuildError> {
    for record in records {
        builder.append(NewRecord {
            timestamp: now,
            key: Some(&record.key),
            value: record.value.as_deref(),
            headers: &[],
        })?;
    }
    Ok(builder.build())
}

/// Reads the records of complete batches for [`crate::Event::Records`]. The error describes the corruption. The result
/// shares the input's memory.
pub fn read_batches(bytes: Bytes, limits: Limits) -> Result<Vec<LoadedRecord>, String> {
    let mut loaded = Vec::new();
    for batch in batches(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        read_batch(&batch, limits, &mut loaded)?;
    }
    Ok(loaded)
}

fn read_batch(batch: &Batch, limits: Limits, loaded: &mut Vec<LoadedRecord>) -> Result<(), String> {
    let header = batch.header();
    for record in batch.records(limits) {
        let record = record.map_err(|error| error.to_string())?;
        let payload = if header.is_control() {
            match record.key.as_deref().and_then(ControlType::of_key) {
                Some(ControlType::Commit) => Payload::EndTransaction { committed: true },
                Some(ControlType::Abort) => Payload::EndTransaction { committed: false },
                _ => continue,
            }
        } else {
            Payload::Data(KeyValue {
                key: record.key.unwrap_or_default(),
                value: record.value,
            })
        };
        loaded.push(LoadedRecord {
            offset: record.offset,
            producer_id: header.producer_id(),
            payload,
        });
    }
    Ok(())
}
