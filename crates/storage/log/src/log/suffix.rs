//! Presents the end of a closed segment as a segment of its own. Replicas roll at different offsets, so a new leader
//! would otherwise upload again what its predecessor has uploaded.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use milena_base::Offset;

use super::{ClosedSegment, Log};
use crate::error::Fault;
use crate::segment::{Segment, TXN_ENTRY_BYTES, parse_txn_index};
use crate::verify::Indexes;

impl Log {
    /// Like [`Log::closed_segment`], but without the records below `from` if the segment can be split there. Also
    /// returns the offset that the files begin at, which is `from` or `base`.
    pub fn closed_segment_from(
        &mut self,
        base: Offset,
        from: Offset,
    ) -> Result<Option<(Offset, ClosedSegment)>, Fault> {
        let segments = self.shared.segments.load_full();
        let segment = segments.iter().find(|it| it.base() == base);
        let Some((segment, mut files)) = segment.zip(self.closed_segment(base)?) else {
            return Ok(None);
        };
        // The upload of the whole segment reports a file that cannot be read.
        let position = split_position(segment, from).ok().flatten();
        let Some((position, offsets)) = position.zip(u32::try_from(from - base).ok()) else {
            return Ok(Some((base, files)));
        };
        files.records.position += u64::from(position);
        files.records.length -= position;
        files.offset_index = shift_offset_index(&files.offset_index, offsets, position);
        files.time_index = shift_time_index(&files.time_index, offsets);
        files.txn_index = files.txn_index.and_then(|it| trim_txn_index(&it, from));

        files.context.offsets.start = from;
        files.context.open_transactions.clear();
        files.context.indexes = Some(Indexes {
            offsets: files.offset_index.clone(),
            times: files.time_index.clone(),
            transactions: files.txn_index.clone().unwrap_or_default(),
        });
        Ok(Some((from, files)))
    }
}

/// The position of the batch that begins at `from`. The time index has only timestamps that exceed all earlier ones, so
/// it describes the rest of the segment only if that has the largest.
fn split_position(segment: &Segment, from: Offset) -> io::Result<Option<u32>> {
    if from <= segment.base()
        || segment
            .largest_timestamp()?
            .is_some_and(|(_, at)| at < from)
    {
        return Ok(None);
    }
    let mut scan = segment.scan_from(from)?;
    while let Some(batch) = scan.next()? {
        if batch.last_offset >= from {
            let is_boundary = batch.base_offset == from && !batch.is_old_wrapper();
            return Ok(is_boundary.then_some(batch.position));
        }
    }
    Ok(None)
}

/// As in any segment, the first batch has no entry.
fn shift_offset_index(mut index: &[u8], offsets: u32, bytes: u32) -> Bytes {
    let mut shifted = Vec::new();
    while let Ok(offset) = index.try_get_u32()
        && let Ok(position) = index.try_get_u32()
    {
        if offset > offsets && position > bytes {
            shifted.put_u32(offset - offsets);
            shifted.put_u32(position - bytes);
        }
    }
    shifted.into()
}

fn shift_time_index(mut index: &[u8], offsets: u32) -> Bytes {
    let mut shifted = Vec::new();
    while let Ok(timestamp) = index.try_get_i64()
        && let Ok(offset) = index.try_get_u32()
    {
        if offset >= offsets {
            shifted.put_i64(timestamp);
            shifted.put_u32(offset - offsets);
        }
    }
    shifted.into()
}

/// Apache Kafka cannot read a remote segment whose index has a marker before its start (`TransactionIndex.sanityCheck`).
/// A malformed index stays whole, so that readers report it.
fn trim_txn_index(index: &Bytes, from: Offset) -> Option<Bytes> {
    let aborted = parse_txn_index(index).unwrap_or_default();
    let earlier = aborted.partition_point(|it| it.last_offset < from);
    let rest = index.slice(earlier * TXN_ENTRY_BYTES..);
    (!rest.is_empty()).then_some(rest)
}
