//! Holes: records that are missing in the middle of a log, because a closed segment was cut or removed.
//!
//! A read that finds no batch in a segment continues in the next one, because compaction leaves such gaps. At a hole, a
//! consumer would thus skip records that other replicas have, and a new replica would join the ISR without them.
//!
//! A hole is a partial batch in a closed segment, or a gap between segments that the gap marker
//! ([`gaps`](crate::log::gaps)) forbids. Every other gap is valid. `cleanup.policy` proves nothing: it can change, and a
//! mirror or a restore leaves gaps in any topic. The one exception is a gap where a stored finding names lost records.
//!
//! Only a read that has found no batch looks for a hole, and the background scan does after a start. So other reads and
//! the opening of a log cost nothing more. A hole is always reported. Reads fail there only while another replica is in
//! sync, because they would otherwise wait forever.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use milena_base::Offset;
use tracing::error;

use super::Log;
use crate::damage::{Damage, DamageKind, MANUAL_PAGE};
use crate::error::ReadError;
use crate::reader::{LogReader, floor};
use crate::segment::Segment;

/// What readers need in order to recognize a hole, and to decide whether to pass it.
#[derive(Debug)]
pub(crate) struct HoleRules {
    /// The offset of the gap marker, or the largest offset if there is none.
    gaps_allowed_to: AtomicI64,
    is_other_replica_in_sync: AtomicBool,
    is_failed_read_logged: AtomicBool,
}

impl HoleRules {
    pub(super) fn new(gaps_allowed_to: Option<Offset>) -> HoleRules {
        HoleRules {
            gaps_allowed_to: AtomicI64::new(gaps_allowed_to.unwrap_or(Offset::MAX).0),
            is_other_replica_in_sync: AtomicBool::new(false),
            is_failed_read_logged: AtomicBool::new(false),
        }
    }

    /// Gaps between segments are allowed up to this offset; `None` if all are.
    pub(super) fn gaps_allowed_to(&self) -> Option<Offset> {
        let offset = Offset(self.gaps_allowed_to.load(Ordering::Acquire));
        (offset != Offset::MAX).then_some(offset)
    }

    /// The writer calls this before it publishes the segments around a new gap.
    pub(super) fn set_gaps_allowed_to(&self, offset: Offset) {
        self.gaps_allowed_to.store(offset.0, Ordering::Release);
    }

    pub(crate) fn is_gap_allowed_before(&self, base: Offset) -> bool {
        self.gaps_allowed_to().is_none_or(|upto| base <= upto)
    }

    pub(super) fn is_other_replica_in_sync(&self) -> bool {
        self.is_other_replica_in_sync.load(Ordering::Acquire)
    }
}

impl Log {
    /// Sets whether reads fail at a hole. The owner calls this whenever the role or the ISR changes.
    pub fn set_other_replica_in_sync(&mut self, is_in_sync: bool) {
        let rules = &self.shared.holes;
        rules
            .is_other_replica_in_sync
            .store(is_in_sync, Ordering::Release);
        rules.is_failed_read_logged.store(false, Ordering::Relaxed);
    }

    /// The hole at the end of a segment that is about to be deleted. One that cannot be read is deleted all the same.
    pub(super) fn hole_before(&self, segment: &Arc<Segment>, next_base: Offset) -> Option<Damage> {
        self.reader()
            .find_hole(segment, next_base - 1, next_base)
            .ok()?
    }
}

impl LogReader {
    /// The holes at the ends of all closed segments, in ascending order. This reads the last headers of each.
    pub fn find_holes(&self) -> Result<Vec<Damage>, ReadError> {
        let segments = self.shared.segments.load_full();
        let mut holes = Vec::new();
        for pair in segments.windows(2) {
            let next_base = pair[1].base();
            holes.extend(self.checked(self.find_hole(&pair[0], next_base - 1, next_base))?);
        }
        Ok(holes)
    }

    /// Reports the hole at the end of the closed segment with `offset`, if there is one. This reads its last headers.
    pub fn probe_segment_end(&self, offset: Offset) {
        let segments = self.shared.segments.load_full();
        let [segment, next, ..] = &segments[floor(&segments, offset)..] else {
            return;
        };
        if !segment.is_planned()
            && self
                .find_hole(segment, next.base() - 1, next.base())
                .is_err()
        {
            segment.suspect();
        }
        segment.close_synced_files();
    }

    /// Decides whether a read from `offset` may continue at `next_base`, after it has found no batch in `segment`.
    pub(crate) fn check_gap(
        &self,
        segment: &Arc<Segment>,
        offset: Offset,
        next_base: Offset,
    ) -> Result<(), ReadError> {
        let rules = &self.shared.holes;
        let hole = self.checked(self.find_hole(segment, offset, next_base))?;
        let Some(hole) = hole.filter(|_| rules.is_other_replica_in_sync()) else {
            return Ok(());
        };

        if !rules.is_failed_read_logged.swap(true, Ordering::Relaxed) {
            error!(
                "Reads of {} fail at the offsets {} to {}, which this replica has lost and another one may have. If this \
                 broker is the leader, move the leadership with `milena demote --bootstrap-server HOST:PORT --broker ID`. \
                 See {MANUAL_PAGE}.",
                self.partition(),
                hole.offsets.start,
                hole.offsets.end - 1
            );
        }
        Err(ReadError::Damaged(hole))
    }

    /// Logs and returns the hole between `offset` and `next_base`, if `segment` has no batch there.
    pub(crate) fn find_hole(
        &self,
        segment: &Arc<Segment>,
        offset: Offset,
        next_base: Offset,
    ) -> io::Result<Option<Damage>> {
        let mut scan = segment.scan_from(offset)?;
        let mut end = segment.base();
        while let Some(batch) = scan.next()? {
            if batch.last_offset >= offset {
                return Ok(None);
            }
            end = batch.last_offset + 1;
        }

        let is_known = segment
            .known_hole_before(next_base)
            .is_some_and(|start| end <= start);
        let kind = if scan.position() < segment.size() {
            DamageKind::PartialBatch
        } else if !is_known && self.shared.holes.is_gap_allowed_before(next_base) {
            return Ok(None);
        } else {
            DamageKind::MissingRecords
        };
        let missing = end.max(self.log_start())..next_base;
        if missing.is_empty() || !self.is_closed_at(segment, next_base) {
            return Ok(None);
        }

        let hole = segment.damage(kind, missing);
        segment.report(&hole);
        Ok(Some(hole))
    }

    /// False if a truncation has cut the segment since the caller loaded it. The log end offset falls first.
    fn is_closed_at(&self, segment: &Arc<Segment>, next_base: Offset) -> bool {
        let is_same =
            |pair: &[Arc<Segment>]| Arc::ptr_eq(&pair[0], segment) && pair[1].base() == next_base;
        next_base <= self.log_end() && self.shared.segments.load().windows(2).any(is_same)
    }
}
