//! Builds the batches of a log from the records of shards.

use milena_base::Timestamp;
use milena_records::{
    BatchBuilder, BuildError, Codec, ControlType, NewRecord, ValidBatch, marker_batch,
};

use crate::{KeyValue, Marker, Producer};

/// The sequence number of batches that are not idempotent.
const NO_SEQUENCE: i32 = -1;

/// Builds one batch with this timestamp. The log assigns offsets and the leader epoch. Fails if the batch would exceed
/// 2 GiB.
pub fn build_batch(
    records: &[KeyValue],
    codec: Codec,
    now: Timestamp,
) -> Result<ValidBatch, BuildError> {
    append_and_build(BatchBuilder::new(codec), records, now)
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
    append_and_build(builder, records, now)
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

fn append_and_build(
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
