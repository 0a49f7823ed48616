//! Keeps known damage from clients.
//!
//! A fetch sends a range of a file without reading it, and many clients verify no checksum. So a read from a segment with
//! a finding first verifies its batches, and ends before the first bad one. The sound batches of that segment stay
//! readable, because no other replica may have them.

use std::io;
use std::io::ErrorKind::{InvalidData, UnexpectedEof};
use std::ops::Range;
use std::sync::Arc;

use milena_base::Offset;
use milena_disk::{File, is_unreadable};

use crate::damage::DamageKind;
use crate::error::ReadError;
use crate::reader::{LogReader, Slice, floor};
use crate::segment::Segment;
use crate::segment::scan::{Scan, Step};

impl LogReader {
    /// Like [`LogReader::read`], but without a batch that is known to be damaged. If the first one is, the error is
    /// [`ReadError::Damaged`].
    pub fn read_sound(
        &self,
        offset: Offset,
        bytes_max: u32,
        upper_bound: Offset,
        at_least_one: bool,
    ) -> Result<Slice, ReadError> {
        let read = self.read(offset, bytes_max, upper_bound, at_least_one);
        if !self.was_suspected() {
            return read;
        }

        let segments = self.shared.segments.load_full();
        let requested = &segments[floor(&segments, offset)];
        let damaged =
            |segment: &Segment, kind| ReadError::Damaged(segment.damage(kind, offset..offset + 1));
        let mut slice = match read {
            Err(ReadError::Corrupt(_)) if requested.has_damaged_batches() => {
                return Err(damaged(requested, DamageKind::InvalidHeader));
            }
            // The error would take the whole directory offline.
            Err(ReadError::Fault(_)) if has_finding(requested, DamageKind::Unreadable) => {
                return Err(damaged(requested, DamageKind::Unreadable));
            }
            read => read?,
        };

        // A wrong base offset can hide the requested batch, so that the read finds none or a later one.
        let has_wrong_offsets = has_finding(requested, DamageKind::OffsetOrder);
        let is_elsewhere =
            slice.segment_base != requested.base() || slice.file.is_none() && at_least_one;
        if has_wrong_offsets && is_elsewhere && offset < upper_bound.min(self.log_end()) {
            return Err(damaged(requested, DamageKind::OffsetOrder));
        }

        // A repair may have replaced the slice's segment since the read.
        let segment = slice.segment().filter(|it| it.has_damaged_batches());
        let is_complete = !slice.is_first_batch_cut();
        if let Some((segment, file)) = segment.zip(slice.file.as_mut()).filter(|_| is_complete) {
            let check = SliceCheck {
                segment: &segment,
                file: &file.file,
                positions: slice.position..slice.position + file.length,
                offset,
            };
            file.length = self.checked(check.sound_end())? - slice.position;
            if file.length == 0 {
                return Err(damaged(&segment, DamageKind::Checksum));
            }
        }
        Ok(slice)
    }
}

fn has_finding(segment: &Segment, kind: DamageKind) -> bool {
    segment.condition().findings.contains_key(&kind)
}

struct SliceCheck<'a> {
    segment: &'a Segment,
    file: &'a Arc<dyn File>,
    positions: Range<u32>,
    /// The offset that the reader has requested.
    offset: Offset,
}

impl SliceCheck<'_> {
    /// The position after the intact batches at the beginning of the slice.
    fn sound_end(&self) -> io::Result<u32> {
        let Range { start, end } = self.positions;
        if has_finding(self.segment, DamageKind::OffsetOrder)
            && !unless_damaged(self.is_first_in_place())?.unwrap_or(false)
        {
            return Ok(start);
        }

        let mut sound = start;
        let large = Scan::large(self.file.clone(), start, end);
        // A large read can reach beyond the end of the file, or include a bad sector after sound batches.
        if unless_damaged(self.advance(large, &mut sound))?.is_none() && sound == start {
            unless_damaged(self.advance(Scan::small(self.file.clone(), start, end), &mut sound))?;
        }
        Ok(sound)
    }

    /// No checksum covers an offset, so only its neighbors show that a batch has the right one.
    fn is_first_in_place(&self) -> io::Result<bool> {
        let (next_offset, size) = self.segment.end();
        let mut scan = Scan::small(self.file.clone(), self.positions.start, size);
        let Step::Batch(first) = scan.step()? else {
            return Ok(false);
        };
        let following = match scan.step()? {
            Step::Batch(next) => next.base_offset,
            Step::End | Step::Corrupt => next_offset,
        };
        Ok(first.base_offset <= self.offset && following == first.last_offset + 1)
    }

    fn advance<W: AsMut<[u8]> + AsRef<[u8]>>(
        &self,
        mut scan: Scan<W>,
        sound: &mut u32,
    ) -> io::Result<()> {
        let needs_adjacent = has_finding(self.segment, DamageKind::OffsetOrder);
        let mut next = None;
        while let Step::Batch(batch) = scan.step()?
            && batch.base_offset >= next.unwrap_or(self.segment.base())
            && !(needs_adjacent && next.is_some_and(|it| batch.base_offset > it))
            && batch.last_offset < self.segment.next_offset()
            && scan.is_intact(&batch)?
        {
            *sound = batch.end();
            next = Some(batch.last_offset + 1);
        }
        Ok(())
    }
}

/// `None` if the file is too short or cannot be read there.
fn unless_damaged<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error)
            if is_unreadable(&error) || matches!(error.kind(), UnexpectedEof | InvalidData) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
