//! Finds where a piece of a stream ends, and copies its batches.
//!
//! The key of a piece has its end, its size and the checksum of its last header, and an upload needs its key first. The
//! log's offset index supplies these, so that only the copy reads the batches.

use std::ops::Range;

use milena_base::Offset;
use milena_log::{LogReader, ReadError, Slice};
use milena_records::{BatchHeader, crc32c};
use milena_tiered::storage::BlobWriter;

use super::logs::{READ_BYTES, read_failure};
use super::throttle::Throttle;
use crate::Error;
use crate::streams::{FILLER_TAG, NO_LINK};

pub(super) const PIECE_BYTES_MAX: u64 = 128 << 20;

/// The next piece, before it is written.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut {
    pub to: Offset,
    pub tag: u32,
    pub bytes: u64,
}

/// The first batches of these offsets, up to `bytes_max` or a single larger one. `None` if they have no batch.
///
/// The batches are not verified, and a hole among them is noticed only by [`copy`].
pub(super) fn cut(
    reader: &LogReader,
    mut offsets: Range<Offset>,
    bytes_max: u64,
) -> Result<Option<Cut>, Error> {
    let failed = |error| read_failure(reader, error);
    let mut found = None::<Cut>;
    while !offsets.is_empty() {
        let first = reader.read(offsets.start, 0, offsets.end, true);
        let first = first.map_err(failed)?;
        let earlier_bytes = found.as_ref().map_or(0, |it| it.bytes);
        let room = bytes_max.saturating_sub(earlier_bytes);
        if first.is_empty() || found.is_some() && u64::from(first.len()) > room {
            break;
        }

        let (to, last) = last_batch(reader, &offsets, &first, room);
        found = Some(Cut {
            to,
            tag: tag_of(&last, to).map_err(failed)?,
            bytes: earlier_bytes + span(&first, &last),
        });
        offsets.start = to;
    }
    Ok(found)
}

/// The size of the batches from `first` to `last`, which are in one segment.
fn span(first: &Slice, last: &Slice) -> u64 {
    (u64::from(last.position) + u64::from(last.len())).saturating_sub(first.position.into())
}

/// Bisects the offsets of the segment with `first` for the last batch that fits into `room`. Returns its end too.
fn last_batch(
    reader: &LogReader,
    offsets: &Range<Offset>,
    first: &Slice,
    room: u64,
) -> (Offset, Slice) {
    let room = room.max(first.len().into());
    // A read fails at a hole, which then ends the piece.
    let fitting = |offset: Offset| {
        let batch = reader.read(offset, 0, offsets.end, true).ok()?;
        let is_in_segment = !batch.is_empty() && batch.segment_base == first.segment_base;
        (is_in_segment && span(first, &batch) <= room).then_some(batch)
    };

    let next_base = reader.next_segment_base(first.segment_base);
    let mut beyond = next_base.map_or(offsets.end, |it| it.min(offsets.end));
    let mut last = (offsets.start, first.clone());
    // Most pieces have the whole rest of a segment, so its last offset is tried first.
    let mut probe = beyond - 1;
    while last.0 < probe {
        match fitting(probe) {
            Some(batch) => last = (probe, batch),
            None => beyond = probe,
        }
        probe = last.0 + (beyond - last.0) / 2;
    }
    (last.0 + 1, last.1)
}

fn tag_of(batch: &Slice, end: Offset) -> Result<u32, ReadError> {
    let bytes = batch.file.as_ref().map(|file| file.read()).transpose();
    let bytes = bytes.map_err(|error| ReadError::Corrupt(error.to_string()))?;
    let header = bytes.and_then(|bytes| BatchHeader::parse_stored(&bytes));
    let header = header.filter(|it| it.next_offset() == end);
    let missing = || ReadError::Corrupt(format!("no batch ends at offset {}", end - 1));
    let header = header.ok_or_else(missing)?;
    Ok(crc32c(header.as_bytes()).clamp(NO_LINK + 1, FILLER_TAG - 1))
}

/// Verifies the batches of these offsets and the rest of their last segment, and returns the size of the former.
pub(super) fn verify(reader: &LogReader, mut offsets: Range<Offset>) -> Result<u64, Error> {
    let failed = |error| read_failure(reader, error);
    let mut size = 0;
    while !offsets.is_empty() {
        let mut scan = reader.scan_batches(offsets.clone()).map_err(failed)?;
        while let Some(bytes) = scan.step(READ_BYTES).map_err(failed)? {
            size += bytes.len() as u64;
        }
        offsets.start = scan.end_offset();
        scan.finish().map_err(failed)?;
    }
    Ok(size)
}

/// The cut of a filler (see `streams.rs`). It fails if damage is the reason why the log lacks batches.
pub(super) fn filler(reader: &LogReader, offsets: Range<Offset>) -> Result<Cut, Error> {
    Ok(Cut {
        to: offsets.end,
        tag: FILLER_TAG,
        bytes: verify(reader, offsets)?,
    })
}

/// Verifies and writes the batches of a cut.
pub(super) async fn copy(
    reader: &LogReader,
    mut from: Offset,
    cut: &Cut,
    blob: &mut BlobWriter,
    throttle: &Throttle,
) -> Result<(), Error> {
    let failed = |error| read_failure(reader, error);
    let mut written = 0;
    while from < cut.to {
        let mut scan = reader.scan_batches(from..cut.to).map_err(failed)?;
        while let Some(bytes) = scan.step(READ_BYTES).map_err(failed)? {
            // A scan continues to the end of its segment, which can hold many more pieces. One step beyond this piece
            // is enough to show a wrong offset in its last batch.
            if bytes.is_empty() && written == cut.bytes {
                return Ok(());
            }
            throttle.pace(bytes.len()).await;
            blob.write(&bytes).await?;
            written += bytes.len() as u64;
        }
        from = scan.end_offset();
        scan.finish().map_err(failed)?;
    }
    if written != cut.bytes {
        let reason = format!("it has {written} instead of {} bytes", cut.bytes);
        return Err(failed(ReadError::Corrupt(reason)));
    }
    Ok(())
}
