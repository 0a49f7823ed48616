//! Keeps known damage from clients.
//!
//! A fetch sends a range of a file without reading it, and many clients verify no checksum. So a read from a segment with
//! a finding first verifies its batches, and ends before the first bad one. The sound batches of that segment stay
//! readable, because no other replica may have them.

use std::io;

use milena_base::Offset;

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
            // No checksum covers an offset, so no batch of such a segment can be shown to have the right one.
            Ok(_) if has_wrong_offsets(requested) && offset < upper_bound.min(self.log_end()) => {
                return Err(damaged(requested, DamageKind::OffsetOrder));
            }
            Err(ReadError::Corrupt(_)) if requested.has_damaged_batches() => {
                return Err(damaged(requested, DamageKind::InvalidHeader));
            }
            read => read?,
        };

        // A repair may have replaced the slice's segment since the read.
        let segment = slice.segment().filter(|it| it.has_damaged_batches());
        let is_complete = !slice.is_first_batch_cut();
        if let Some((segment, file)) = segment.zip(slice.file.as_mut()).filter(|_| is_complete) {
            let mut scan = Scan::large(
                file.file.clone(),
                slice.position,
                slice.position + file.length,
            );
            file.length = self.checked(sound_end(&mut scan, &segment))? - slice.position;
            if file.length == 0 || has_wrong_offsets(&segment) {
                return Err(damaged(&segment, DamageKind::Checksum));
            }
        }
        Ok(slice)
    }
}

fn has_wrong_offsets(segment: &Segment) -> bool {
    segment
        .condition()
        .findings
        .contains_key(&DamageKind::OffsetOrder)
}

/// The position after the intact batches at the beginning of a scan.
fn sound_end(scan: &mut Scan<Vec<u8>>, segment: &Segment) -> io::Result<u32> {
    let mut end = scan.position();
    let mut next = segment.base();
    while let Step::Batch(batch) = scan.step()?
        && batch.base_offset >= next
        && batch.last_offset < segment.next_offset()
        && scan.is_intact(&batch)?
    {
        end = batch.end();
        next = batch.last_offset + 1;
    }
    Ok(end)
}
