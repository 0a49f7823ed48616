//! Splits a *wide* segment: one with offsets that are 2³¹ or more above its base offset, which its indexes cannot hold.
//! Apache Kafka wrote such segments before 2.0 (KAFKA-6264).
//!
//! No checksum covers a base offset, so a flipped bit can make a segment look wide. A split would then move the log end
//! offset far ahead. It therefore needs a second witness for the high offset, and anything else is left to the
//! recovery.
//!
//! The two parts are written like the output of a cleaning, and the files are then normalized again. That completes the
//! replacement, as it does after a crash, and the recovery builds the indexes.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use milena_base::Offset;
use milena_disk::{File, open_empty, retryable_if_full};
use milena_records::{Batch, Limits};
use tracing::warn;

use crate::log::gaps::allow_gaps_before_load;
use crate::names::{CLEANED, FileKind, SWAP};
use crate::segment::scan::{BatchView, Scan, Step, invalid, read_batch};
use crate::segment::{Env, Segment, remove_files, suffixed};

const COPY_BYTES: u32 = 1 << 20;

/// A segment, and what the rest of its log shows about its offsets.
pub(super) struct Splitter<'a> {
    env: &'a Env,
    segment: &'a Segment,
    next_base: Option<Offset>,
    recovery_point: Offset,
}

impl<'a> Splitter<'a> {
    /// The splitter for the first of these segments.
    pub(super) fn new(
        env: &'a Env,
        segments: &'a [Arc<Segment>],
        recovery_point: Offset,
    ) -> Splitter<'a> {
        Splitter {
            env,
            segment: &segments[0],
            next_base: segments.get(1).map(|next| next.base()),
            recovery_point,
        }
    }

    /// Searches a closed segment that may be wide, and calls [`Splitter::split_before`]. Its indexes can look valid, in
    /// which case no recovery reads it.
    pub(super) fn split_if_wide(&self) -> io::Result<bool> {
        if self.next_base.is_none_or(|next| !self.is_too_far(next - 1)) {
            return Ok(false);
        }
        match self.first_too_far() {
            Ok(Some(batch)) => self.split_before(&batch),
            Err(error) if !milena_disk::is_unreadable(&error) => Err(error),
            _ => Ok(false),
        }
    }

    fn is_too_far(&self, offset: Offset) -> bool {
        offset - self.segment.base() > i64::from(i32::MAX)
    }

    fn first_too_far(&self) -> io::Result<Option<BatchView>> {
        let mut scan = Scan::small(self.segment.log_file()?, 0, self.segment.size());
        while let Step::Batch(batch) = scan.step()? {
            if self.is_too_far(batch.last_offset) {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Splits the segment before its first batch that is too far from the base offset. Returns false instead if that
    /// batch is damage. After an error, no record is lost.
    pub(super) fn split_before(&self, batch: &BatchView) -> io::Result<bool> {
        if !self.is_genuine(batch)? {
            return Ok(false);
        }
        let file = self.segment.log_file()?;
        let base = first_offset(&*file, batch)?;
        let head = self.segment.path(FileKind::Log);
        if base <= self.segment.base() || base > batch.last_offset {
            return Err(invalid(format!(
                "{}: the batch at position {} fits into no segment",
                head.display(),
                batch.position
            )));
        }

        let dir = self.env.dir();
        let disk = &*self.env.disk;
        let tail = FileKind::Log.path(&dir, base);
        let parts = [
            (&head, 0..batch.position),
            (&tail, batch.position..self.segment.size()),
        ];
        for (path, positions) in parts {
            if let Err(error) = self.copy(&*file, positions, &suffixed(path, CLEANED)) {
                remove_files(disk, &[&head, &tail].map(|path| suffixed(path, CLEANED)))?;
                return Err(error);
            }
        }

        allow_gaps_before_load(self.env, base)?;
        // A start discards both parts as long as the first one has the suffix `.cleaned`.
        disk.sync_dir(&dir)?;
        for path in [&tail, &head] {
            disk.rename(&suffixed(path, CLEANED), &suffixed(path, SWAP))?;
            disk.sync_dir(&dir)?;
        }
        warn!(
            "{} spans too many offsets, and is split at offset {base}.",
            head.display()
        );
        Ok(true)
    }

    /// Whether the next batch, the next segment or the recovery point confirms the offset of this batch.
    fn is_genuine(&self, batch: &BatchView) -> io::Result<bool> {
        let mut scan = Scan::small(self.segment.log_file()?, batch.end(), self.segment.size());
        let overlaps = self.next_base.is_some_and(|next| batch.last_offset >= next);
        if overlaps || !scan.is_intact(batch)? {
            return Ok(false);
        }
        Ok(match scan.step()? {
            Step::Batch(next) if scan.is_intact(&next)? => next.base_offset > batch.last_offset,
            _ => self.next_base.is_some() || self.recovery_point > batch.last_offset,
        })
    }

    fn copy(&self, from: &dyn File, positions: Range<u32>, path: &Path) -> io::Result<()> {
        let to = open_empty(&*self.env.disk, path)?;
        for at in positions.clone().step_by(COPY_BYTES as usize) {
            let mut bytes = vec![0; (positions.end - at).min(COPY_BYTES) as usize];
            from.read_exact_at(&mut bytes, at.into())?;
            to.write_all_at(&[&bytes], (at - positions.start).into())?;
        }
        // Records without timestamps expire by this time. Some file systems do not let it be set.
        let _ = self.env.disk.set_modified(path, self.segment.written_at()?);
        to.sync_all().map_err(retryable_if_full)
    }
}

/// The header of a compressed message of format 0 or 1 has only its last offset.
fn first_offset(file: &dyn File, batch: &BatchView) -> io::Result<Offset> {
    if !batch.is_old_wrapper() {
        return Ok(batch.base_offset);
    }
    let wrapper = Batch::parse(read_batch(file, batch)?.into()).map_err(invalid)?;
    let first = wrapper
        .scan(Limits::default())
        .next()
        .transpose()
        .map_err(invalid)?;
    Ok(first.map_or(batch.base_offset, |record| record.offset))
}
