//! What is known about the damage in one segment.
//!
//! A reader holds no lock, so its error can also come from a concurrent truncation or deletion. It therefore only makes
//! the segment *suspect*. A [`SegmentCheck`](crate::SegmentCheck) then confirms the damage or clears the segment. The
//! findings are part of the segment, so they end when retention, compaction or a truncation removes it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};

use milena_base::Offset;

use super::Segment;
use crate::damage::{Damage, DamageKind, MANUAL_PAGE};
use crate::names::FileKind;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    #[default]
    Trusted,
    Suspect,
    /// A check has found damage that cannot be repaired from the log's own files.
    Damaged,
}

#[derive(Debug, Default)]
pub(crate) struct SegmentCondition {
    pub status: Status,
    /// The offsets of the first finding of each kind.
    pub findings: BTreeMap<DamageKind, Range<Offset>>,
    /// Whether the last check has ended with a failed read.
    has_failed_read: bool,
    /// The offset after a batch whose successors have lower leader epochs. That is no damage.
    pub epoch_fall: Option<Offset>,
}

impl Segment {
    pub(crate) fn condition(&self) -> MutexGuard<'_, SegmentCondition> {
        self.condition
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn damage(&self, kind: DamageKind, offsets: Range<Offset>) -> Damage {
        Damage::new(&self.env.dir(), self.base, kind, offsets)
    }

    /// The first offset that was found to be missing before `next_base`. If the batches still end at or below it, the
    /// gap is a hole, even below the gap marker.
    pub(crate) fn known_hole_before(&self, next_base: Offset) -> Option<Offset> {
        let condition = self.condition();
        let hole = condition.findings.get(&DamageKind::MissingRecords)?;
        (hole.end <= next_base).then_some(hole.start)
    }

    /// Whether a finding concerns the log file, even an unconfirmed one.
    pub(crate) fn has_damaged_batches(&self) -> bool {
        self.condition()
            .findings
            .keys()
            .any(|kind| kind.file() == FileKind::Log)
    }

    /// Requests a check.
    pub(crate) fn suspect(&self) {
        let mut condition = self.condition();
        condition.status = condition.status.max(Status::Suspect);
        self.env.was_suspected.store(true, Ordering::Release);
    }

    /// Requests a check if a read has failed because a file is invalid, too short or missing.
    pub(crate) fn suspect_after(&self, error: &io::Error) {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        if matches!(error.kind(), InvalidData | UnexpectedEof | NotFound) {
            self.suspect();
        }
    }

    /// Keeps and logs the first finding of each kind. All damage that is found in a segment is reported here.
    pub(crate) fn report(&self, damage: &Damage) {
        self.condition()
            .findings
            .entry(damage.kind)
            .or_insert_with(|| {
                tracing::warn!("Found damage in {damage}. See {MANUAL_PAGE}.");
                damage.offsets.clone()
            });
        self.suspect();
    }

    pub(crate) fn report_index(&self, kind: DamageKind) -> Damage {
        let damage = self.damage(kind, self.base..self.next_offset());
        self.report(&damage);
        damage
    }

    /// Notes that a check could not read a file, and requests another one. Returns whether this has happened before,
    /// which a finding of this `kind` shows too.
    pub(crate) fn note_failed_read(&self, kind: DamageKind) -> bool {
        self.suspect();
        let mut condition = self.condition();
        std::mem::replace(&mut condition.has_failed_read, true)
            || condition.findings.contains_key(&kind)
    }

    /// Replaces the findings by that of a check. If the segment `may_end_early`, a known hole after it stays, because
    /// no later check could tell it from compaction.
    pub(crate) fn confirm_damage(&self, damage: &Damage, may_end_early: bool) {
        self.report(damage);
        let mut condition = self.condition();
        let hole = condition.findings.remove_entry(&DamageKind::MissingRecords);
        let mut findings = BTreeMap::from_iter(hole.filter(|_| may_end_early));
        findings.insert(damage.kind, damage.offsets.clone());
        *condition = SegmentCondition {
            status: Status::Damaged,
            findings,
            ..SegmentCondition::default()
        };
    }

    pub(crate) fn clear_findings(&self) {
        let mut condition = self.condition();
        *condition = SegmentCondition {
            epoch_fall: condition.epoch_fall,
            ..SegmentCondition::default()
        };
    }

    pub(crate) fn note_epoch_fall(&self, offset: Offset) {
        self.condition().epoch_fall = Some(offset);
        self.env.was_suspected.store(true, Ordering::Release);
    }

    /// A truncation may remove the damage even if a finding begins earlier, so the rest needs another check.
    pub(super) fn truncate_findings(&self, end: Offset) {
        let mut condition = self.condition();
        condition.findings.retain(|_, offsets| offsets.start < end);
        condition.epoch_fall.take_if(|offset| *offset > end);
        condition.status = condition.status.min(Status::Suspect);
    }
}
