//! Measures a read without performing it.
//!
//! A fetch that waits for `min_bytes` needs to know after each append how much it could read. That is the distance between
//! two positions in a segment: that of its first batch, and that of its upper bound, such as the high watermark. Finding a
//! position reads the file unless the batch is one of the last, so the caller keeps both in a [`ReadExtent`].

use std::sync::{Arc, Weak};

use milena_base::Offset;

use crate::error::ReadError;
use crate::reader::{LogReader, end_below, floor, has_later_segment};
use crate::segment::{FoundBatch, Segment};

/// The part of a segment that a read would return. The default is empty.
#[derive(Clone, Debug, Default)]
pub struct ReadExtent {
    bytes: u32,
    positions: Option<Positions>,
}

impl ReadExtent {
    pub fn bytes(&self) -> u32 {
        self.bytes
    }
}

#[derive(Clone, Debug)]
struct Positions {
    /// A cleaning replaces the segment, and a truncation changes the generation. Either invalidates the positions.
    segment: Weak<Segment>,
    generation: u64,
    offset: Offset,
    first_batch: FoundBatch,
    upper_bound: Offset,
    end: u32,
}

impl LogReader {
    /// Measures what [`LogReader::read`] would return, and reuses the positions of `previous` that are still valid.
    ///
    /// Returns `None` if only a read can decide: if the offset is outside of the local log or in a gap between segments,
    /// if a later segment begins below `upper_bound`, or if the first batch exceeds `bytes_max`.
    pub fn measure(
        &self,
        offset: Offset,
        bytes_max: u32,
        upper_bound: Offset,
        previous: &ReadExtent,
    ) -> Result<Option<ReadExtent>, ReadError> {
        let generation = self.shared.generation.current();
        let log_end = self.log_end();
        let upper_bound = upper_bound.min(log_end);
        if offset < self.log_start() || offset > log_end {
            return Ok(None);
        }
        if offset >= upper_bound {
            return Ok(Some(ReadExtent::default()));
        }

        self.checked(self.shared.generation.check_readable())?;
        let segments = self.shared.segments.load();
        let index = floor(&segments, offset);
        if offset < self.local_start() || has_later_segment(&segments, index, upper_bound) {
            return Ok(None);
        }

        let segment = &segments[index];
        let known = previous.positions.as_ref().filter(|known| {
            known.generation == generation && known.segment.as_ptr() == Arc::as_ptr(segment)
        });

        let end = match known {
            Some(known) if known.upper_bound == upper_bound => known.end,
            _ => self.checked(end_below(segment, upper_bound))?,
        };
        let first_batch = match known {
            Some(known) if known.offset == offset => Some(known.first_batch),
            _ => self.checked(segment.find(offset, end))?,
        };
        let Some(first_batch) = first_batch.filter(|batch| batch.size <= bytes_max) else {
            return Ok(None);
        };

        Ok(Some(ReadExtent {
            bytes: end.saturating_sub(first_batch.position).min(bytes_max),
            positions: Some(Positions {
                segment: Arc::downgrade(segment),
                generation,
                offset,
                first_batch,
                upper_bound,
                end,
            }),
        }))
    }
}
