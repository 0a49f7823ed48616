//! Estimates how long the validation of a Produce request takes.
//!
//! Validation runs on a thread that other connections share, so a long one must be announced beforehand. The request's
//! size alone does not predict it, because compressed batches have to be decompressed. Each batch's size is therefore
//! weighted by its codec.

use milena_protocol::{ProduceRequest, Records};
use milena_records::{BatchHeader, Compression};

/// An uncompressed batch of this size takes about twenty times as long as waking a thread.
const EXPENSIVE_BYTES_MIN: usize = 512 * 1024;

/// Whether other connections would notice if they had to wait for the request.
pub(super) fn is_expensive(request: &ProduceRequest) -> bool {
    let partitions = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data);
    let batches =
        partitions.filter_map(|partition| partition.records.as_ref().and_then(Records::as_bytes));
    batches.map(|batch| weighted_bytes(batch)).sum::<usize>() >= EXPENSIVE_BYTES_MIN
}

/// The size of an uncompressed batch whose validation takes about as long as that of `batch`.
fn weighted_bytes(batch: &[u8]) -> usize {
    let compression = BatchHeader::parse(batch).and_then(|header| header.compression().ok());
    let weight = match compression {
        Some(Compression::Gzip) => 128,
        Some(Compression::Zstd) => 32,
        Some(Compression::Lz4 | Compression::Snappy) => 8,
        Some(Compression::None) | None => 1,
    };
    batch.len() * weight
}
