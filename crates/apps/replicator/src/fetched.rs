//! Reads one partition of a Fetch response as a `read_committed` consumer does, but batch by batch.

use bytes::{Bytes, BytesMut};
use milena_base::{Offset, Plant, Timestamp, planted};
use milena_protocol::Records;
use milena_protocol::fetch_response::PartitionData;
use milena_records::{AbortedFilter, BatchError, batches, closing_marker, write_mirrored};

/// Batches that are ready to be appended.
#[derive(Clone, Debug)]
pub(super) struct Chunk {
    pub bytes: Bytes,
    /// The offset up to which the log was read.
    pub end: i64,
    /// The log end offset after the append. It is below `end` if markers or aborted records follow the last batch.
    pub log_end: i64,
    /// The timestamps of the first and the last batch, if those have any.
    pub oldest: Option<Timestamp>,
    pub newest: Option<Timestamp>,
    /// The offsets of closing markers. A leader writes those in place of records that it has lost.
    pub closing_markers: Vec<i64>,
}

impl Chunk {
    /// A range without records that ends at `end`.
    pub fn gap(end: i64) -> Chunk {
        Chunk {
            bytes: Bytes::new(),
            end,
            log_end: end,
            oldest: None,
            newest: None,
            closing_markers: Vec::new(),
        }
    }

    /// Makes the target's log end at `end`.
    pub fn closing(end: i64) -> Chunk {
        Chunk {
            bytes: closing_marker(Offset(end - 1)).to_bytes(),
            ..Chunk::gap(end)
        }
    }
}

pub(super) fn records_of(data: &PartitionData) -> Bytes {
    match &data.records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    }
}

/// The committed records of a fetch from `offset`, for a target whose log ends at `log_end`. Returns `None` if the
/// response has no complete batch that reaches `offset`.
pub(super) fn committed_chunk(
    data: &PartitionData,
    offset: i64,
    log_end: i64,
) -> Result<Option<Chunk>, BatchError> {
    let records = records_of(data);
    let mut out = BytesMut::with_capacity(records.len());
    let mut aborted = aborted_filter(data, offset);
    let mut end = offset;
    let mut written_end = log_end;
    let mut oldest = None;
    let mut newest = None;
    let mut closing_markers = Vec::new();
    for batch in batches(records) {
        let batch = batch?;
        let header = *batch.header();
        batch.check_crc()?;
        let is_dropped = aborted.skips(&batch);
        if header.next_offset().0 <= end {
            continue;
        }
        if (0..=header.base_offset().0).contains(&data.last_stable_offset) {
            break;
        }
        end = header.next_offset().0;
        if header.is_closing_marker() {
            closing_markers.push(header.base_offset().0);
        }
        newest = Some(header.max_timestamp()).filter(|timestamp| timestamp.0 >= 0);
        if !is_dropped && let Some(next) = write_mirrored(&batch, Offset(written_end), &mut out)? {
            written_end = next.0;
            oldest = oldest.or(header.first_timestamp());
        }
    }
    if end == offset {
        return Ok(None);
    }
    // The budget counts the length, so a buffer that is mostly unused must not be kept.
    let is_sparse = out.len() < out.capacity() / 2;
    let bytes = if is_sparse {
        Bytes::copy_from_slice(&out)
    } else {
        out.freeze()
    };
    Ok(Some(Chunk {
        bytes,
        end,
        log_end: written_end,
        oldest,
        newest,
        closing_markers,
    }))
}

fn aborted_filter(data: &PartitionData, offset: i64) -> AbortedFilter {
    let all = data.aborted_transactions.iter().flatten();
    let all = all.filter(|txn| txn.first_offset >= offset || !planted(Plant::MirrorCopiesAborted));
    let all = all.map(|txn| (txn.producer_id, Offset(txn.first_offset)));
    AbortedFilter::new(all.collect())
}
