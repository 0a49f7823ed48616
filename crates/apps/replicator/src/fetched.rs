//! Reads one partition of a Fetch response as a `read_committed` consumer does, but batch by batch.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use milena_base::{Offset, Plant, Timestamp, planted};
use milena_protocol::Records;
use milena_protocol::fetch_response::PartitionData;
use milena_records::{
    Batch, BatchError, BatchHeader, ControlType, Limits, TimestampType, batches, closing_marker,
    write_mirrored,
};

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

/// The timestamp of a batch's first record, or of its newest one if the header does not have the first.
pub(super) fn first_timestamp(header: &BatchHeader) -> Option<Timestamp> {
    let has_first =
        header.delete_horizon().is_none() && header.timestamp_type() == TimestampType::CreateTime;
    let timestamp = if has_first {
        header.base_timestamp()
    } else {
        header.max_timestamp()
    };
    (timestamp.0 >= 0).then_some(timestamp)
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
    let mut aborted = AbortedTransactions::new(data, offset);
    let (mut end, mut written_end) = (offset, log_end);
    let (mut oldest, mut newest) = (None, None);
    for batch in batches(records) {
        let batch = batch?;
        let header = *batch.header();
        batch.check_crc()?;
        let is_dropped = aborted.drops(&batch);
        if header.next_offset().0 <= end {
            continue;
        }
        if (0..=header.base_offset().0).contains(&data.last_stable_offset) {
            break;
        }
        end = header.next_offset().0;
        newest = Some(header.max_timestamp()).filter(|timestamp| timestamp.0 >= 0);
        if !is_dropped && let Some(next) = write_mirrored(&batch, Offset(written_end), &mut out)? {
            written_end = next.0;
            oldest = oldest.or(first_timestamp(&header));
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
    }))
}

/// An aborted transaction has its producer's batches from its first offset to its abort marker.
struct AbortedTransactions {
    /// First offsets and producer ids of those that have not begun yet.
    upcoming: BTreeSet<(i64, i64)>,
    producers: BTreeSet<i64>,
}

impl AbortedTransactions {
    fn new(data: &PartitionData, offset: i64) -> AbortedTransactions {
        let all = data.aborted_transactions.iter().flatten();
        let all =
            all.filter(|txn| txn.first_offset >= offset || !planted(Plant::MirrorCopiesAborted));
        AbortedTransactions {
            upcoming: all.map(|txn| (txn.first_offset, txn.producer_id)).collect(),
            producers: BTreeSet::new(),
        }
    }

    /// Whether the batch is a marker or aborted. It must be called for each batch in order.
    fn drops(&mut self, batch: &Batch) -> bool {
        let header = batch.header();
        while let Some(&(first_offset, producer)) = self.upcoming.first()
            && first_offset <= header.last_offset().0
        {
            self.upcoming.pop_first();
            self.producers.insert(producer);
        }
        if !header.is_control() {
            return header.is_transactional() && self.producers.contains(&header.producer_id());
        }
        let marker = batch.records(Limits::default()).next().and_then(Result::ok);
        if marker.and_then(|marker| ControlType::of_key(&marker.key?)) == Some(ControlType::Abort) {
            self.producers.remove(&header.producer_id());
        }
        true
    }
}
