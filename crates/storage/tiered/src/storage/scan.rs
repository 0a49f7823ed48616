//! Walks the batches of a remote segment, and returns or skips only those whose checksums are verified.
//!
//! A batch's checksum does not cover its base offset, so offsets are checked against the segment and the neighbouring
//! batches. A gap is possible in a topic that was once compacted; it is accepted only if the next batch confirms it.

use std::ops::Range;

use milena_base::Offset;
use milena_log::OFFSET_ENTRY_BYTES;
use milena_records::{BatchError, BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, split_first};

use super::RecordRange;
use super::extent::Span;
use crate::SegmentMetadata;
use crate::objects::{Invalid, invalid};

/// The place of the next batch in a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchLocation {
    pub position: u32,
    /// No batch from here on starts below this offset.
    expected: Offset,
    /// The offset of the index entry that led here, until the batch here has confirmed it.
    hint: Option<Offset>,
}

pub(super) enum Step {
    Done(Selected),
    /// This many bytes from the place on are needed.
    Need(usize),
}

#[derive(Default)]
pub(super) struct Selected {
    /// The bytes of the segment to return.
    pub bytes: Range<u32>,
    pub next_offset: Option<Offset>,
    pub is_transactional: bool,
}

impl BatchLocation {
    pub fn at(position: u32, expected: Offset) -> BatchLocation {
        BatchLocation {
            position,
            expected,
            hint: None,
        }
    }

    pub fn start(segment: &SegmentMetadata) -> BatchLocation {
        BatchLocation::at(0, segment.start_offset)
    }

    /// The place of an indexed batch that ends below `offset`. That batch is never returned, because nothing before it
    /// confirms its base offset.
    pub fn from_index(segment: &SegmentMetadata, index: &[u8], offset: Offset) -> BatchLocation {
        let entry = |bytes: &[u8; OFFSET_ENTRY_BYTES]| {
            let word = u64::from_be_bytes(*bytes);
            let offset = segment.start_offset.0.saturating_add((word >> 32) as i64);
            (Offset(offset), word as u32)
        };
        let (entries, _) = index.as_chunks();
        let below = entries.partition_point(|bytes| entry(bytes).0 < offset);
        match entries[..below].last().map(entry) {
            Some((hint, position)) if hint < offset && 0 < position && position < segment.size => {
                BatchLocation {
                    position,
                    expected: segment.start_offset,
                    hint: Some(hint),
                }
            }
            _ => BatchLocation::start(segment),
        }
    }

    pub fn is_hint(&self) -> bool {
        self.hint.is_some()
    }
}

pub(super) struct Scan<'a> {
    pub segment: &'a SegmentMetadata,
    pub range: RecordRange,
    pub batch_bytes_max: usize,
    /// Whether this thread may compute checksums. If not, a batch that is not verified yet is treated as invalid.
    pub may_verify: bool,
}

enum Next {
    Batch(BatchHeader, u32),
    Need(usize),
}

impl Scan<'_> {
    /// Selects batches from `span`, which starts at `location`. The place moves past the batches that are skipped.
    pub fn select(&self, location: &mut BatchLocation, span: &Span) -> Result<Step, Invalid> {
        let mut at = *location;
        let mut next_offset = None;
        let mut is_transactional = false;
        while at.position < self.segment.size {
            let selected = (at.position - location.position) as usize;
            let size = span.batch_prefix(at.position).map(|(_, size)| size);
            let exceeds = size.is_some_and(|size| selected + size > self.range.bytes_max as usize);
            if next_offset.is_some() && exceeds {
                break;
            }
            let (header, size) = match self.next(&at, size.unwrap_or(LOG_OVERHEAD_BYTES), span) {
                Ok(Next::Batch(header, size)) => (header, size),
                // The next read meets the problem first.
                _ if next_offset.is_some() => break,
                Ok(Next::Need(bytes)) => return Ok(Step::Need(bytes)),
                Err(reason) => return Err(reason),
            };
            let after = BatchLocation::at(at.position + size, header.next_offset());
            if header.last_offset() < self.range.offset {
                *location = after;
            } else if header.base_offset() >= self.range.bound
                || (!self.range.at_least_one && exceeds)
            {
                break;
            } else {
                next_offset = Some(after.expected);
                is_transactional |= header.is_transactional();
            }
            at = after;
        }
        let bytes = location.position..at.position;
        Ok(Step::Done(Selected {
            bytes,
            next_offset,
            is_transactional,
        }))
    }

    fn next(&self, at: &BatchLocation, size: usize, span: &Span) -> Result<Next, Invalid> {
        let position = at.position;
        let remaining = (self.segment.size - at.position) as usize;
        let invalid_batch =
            |reason: &str| invalid(format!("the batch at position {position} {reason}"));
        if size > remaining.min(self.batch_bytes_max) {
            return invalid_batch("has an impossible size");
        }
        let batch = position..position + size as u32;
        if span.end() < batch.end {
            return Ok(Next::Need(size));
        }
        let header = match self.verified_header(span, batch.clone()) {
            Ok(header) => header,
            Err(reason) => return invalid_batch(reason),
        };
        let first = header.base_offset();
        let last = header.last_offset();
        let latest_epoch = self.segment.epochs.last().map(|entry| entry.epoch);
        if first < at.expected
            || last < first
            || last > at.hint.unwrap_or(Offset::MAX).min(self.segment.end_offset)
            || latest_epoch.is_some_and(|latest| header.leader_epoch() > latest)
        {
            return invalid_batch("has offsets or an epoch that do not fit the segment");
        }
        if first > at.expected && !at.is_hint() && size + LOG_OVERHEAD_BYTES <= remaining {
            match span.batch_prefix(batch.end) {
                None => return Ok(Next::Need(size + LOG_OVERHEAD_BYTES)),
                Some((next, _)) if next <= last => return invalid_batch("overlaps the next one"),
                Some(_) => {}
            }
        }
        Ok(Next::Batch(header, size as u32))
    }

    /// The error completes "the batch".
    fn verified_header(&self, span: &Span, batch: Range<u32>) -> Result<BatchHeader, &'static str> {
        if !span.is_verified(batch.clone()) {
            match self.may_verify.then(|| span.verify(batch.clone())) {
                Some(Ok(())) => {}
                Some(Err(BatchError::Crc { .. })) => return Err("has a wrong checksum"),
                Some(Err(_)) => return Err("is malformed"),
                None => return Err("is not verified yet"),
            }
        }
        // A wrong index can lead into the middle of verified bytes.
        let mut buffer = [0; HEADER_BYTES];
        let head = span.peek(batch.start, &mut buffer[..HEADER_BYTES.min(batch.len())]);
        let header = split_first(head).ok().and(BatchHeader::parse(head));
        header.ok_or("is malformed")
    }
}
