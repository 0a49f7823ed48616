//! Finds the bytes that must be cut out of a damaged segment to make the rest of it readable.
//!
//! Recovery truncates a segment at its first invalid batch. If a coordinator's log has no other replica, that would
//! discard all later commits for one flipped bit. A segment without its invalid batches looks as if compaction had
//! removed them. The length of such a batch may be wrong too, so the next valid one is searched byte by byte.
//!
//! The verifier decides whether a segment is damaged, and reports it. This module only locates the bytes.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use milena_base::Offset;

use crate::names::FileKind;
use crate::reader::LogReader;
use crate::segment::Segment;
use crate::segment::scan::{BatchView, Scan, Step};

/// If a segment has more invalid ranges, the last one extends to its end.
const RANGES_MAX: usize = 32;

/// The parts of a segment's log file that are not valid batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBytes {
    pub file: PathBuf,
    /// In ascending order, and never empty.
    pub ranges: Vec<Range<u32>>,
    /// Whether they include the last batch, whose removal leaves a gap before the next segment.
    pub is_at_end: bool,
}

impl LogReader {
    /// Reads the whole log up to the end of its first damaged segment. This waits for the disk.
    pub fn find_invalid_bytes(&self) -> io::Result<Option<InvalidBytes>> {
        for segment in self.shared.segments.load_full().iter() {
            if self.verify_batches(segment.base()).is_ok() {
                continue;
            }
            let ranges = invalid_ranges(segment)?;
            if let Some(last) = ranges.last() {
                let is_at_end = last.end == segment.size();
                let file = segment.path(FileKind::Log);
                return Ok(Some(InvalidBytes {
                    file,
                    ranges,
                    is_at_end,
                }));
            }
        }
        Ok(None)
    }

    /// Whether a segment that ends within these offsets has an incomplete batch, after which a read skips the rest of it.
    pub fn has_incomplete_batch(&self, offsets: Range<Offset>) -> io::Result<bool> {
        for segment in self.shared.segments.load_full().iter() {
            let (end, size) = segment.end();
            if size == 0 || end <= offsets.start || end > offsets.end {
                continue;
            }
            let mut scan = segment.bulk_scan_from(offsets.start, size)?;
            while scan.next()?.is_some() {}
            if scan.position() < size {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn invalid_ranges(segment: &Segment) -> io::Result<Vec<Range<u32>>> {
    let (end, size) = segment.end();
    let mut scan = Scan::large(segment.log_file()?, 0, size);
    let mut ranges: Vec<Range<u32>> = Vec::new();
    let mut next = segment.base();
    let mut position = 0;
    while position < size {
        if let Some(batch) = valid_batch_at(&mut scan, position, next..end)? {
            next = batch.last_offset + 1;
            position = batch.end();
            continue;
        }

        let is_at_limit = ranges.len() == RANGES_MAX;
        match ranges.last_mut() {
            Some(last) if last.end == position => last.end += 1,
            Some(last) if is_at_limit => {
                last.end = size;
                break;
            }
            _ => ranges.push(position..position + 1),
        }
        position += 1;
    }
    Ok(ranges)
}

fn valid_batch_at(
    scan: &mut Scan<Vec<u8>>,
    position: u32,
    offsets: Range<Offset>,
) -> io::Result<Option<BatchView>> {
    let Some(batch) = intact_batch_at(scan, position, &offsets)? else {
        return Ok(None);
    };
    if batch.base_offset == offsets.start {
        return Ok(Some(batch));
    }

    // The checksum does not cover the base offset. If it is too large, the batch overlaps the next one.
    let following = intact_batch_at(scan, batch.end(), &offsets)?;
    let overlaps = following.is_some_and(|following| following.base_offset <= batch.last_offset);
    Ok((!overlaps).then_some(batch))
}

fn intact_batch_at(
    scan: &mut Scan<Vec<u8>>,
    position: u32,
    offsets: &Range<Offset>,
) -> io::Result<Option<BatchView>> {
    scan.seek(position);
    let Step::Batch(batch) = scan.step()? else {
        return Ok(None);
    };
    let is_in_range = offsets.contains(&batch.base_offset) && offsets.contains(&batch.last_offset);
    Ok((is_in_range && scan.is_intact(&batch)?).then_some(batch))
}
