//! Repairs one closed segment with batches from another replica, which is the *source*.
//!
//! The repair writes a new segment beside the damaged one, verifies it, and then swaps the two. Until the swap, the log
//! is unchanged, so a repair can be dropped at any time. It needs the partition's lock only to begin and for the swap.
//!
//! The new segment must have the bytes that the damaged one had. Other correct records would not do: replicas compact at
//! different times, so a batch of the source could revive a deleted key or an aborted record. `copy.rs` has the proof.
//!
//! This crate sends no request. The owner calls [`SegmentRepair::step`], and fetches when that asks for it.

mod copy;
mod stored;
mod verification;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Now, Offset};

use super::kept_tails::KeptTail;
use super::{Log, Shared};
use crate::damage::DamageKind;
use crate::error::Fault;
use crate::names::FileKind;
use crate::reader::floor;
use crate::segment::{Segment, Status};
use crate::verify::OpenTransactions;
use copy::SegmentCopy;
use verification::Verification;

/// Why a repair cannot begin, or has ended without a result.
#[derive(Debug)]
pub enum RepairError {
    /// The segment was truncated, replaced or deleted, or has no confirmed damage any more.
    LogChanged,
    /// A cleaning of the log uses the same temporary file names.
    Cleaning,
    ActiveSegment,
    /// The damage is not in the batches of a segment.
    OtherDamage,
    /// There is no producer snapshot at the segment's base offset, so its transaction index cannot be verified.
    UnknownTransactions,
    /// The batch at this offset is damaged, and the source has not returned an intact one.
    DamagedSource(Offset),
    /// Nothing shows that the source's batch at this offset is the one that was stored here.
    Unproven(Offset),
    /// The new segment has another length than the old one, exceeds the largest size, or fails its verification.
    InvalidCopy,
    /// A temporary file could not be read or written. The log is not affected.
    Io(io::Error),
    Fault(Fault),
}

impl From<io::Error> for RepairError {
    fn from(error: io::Error) -> RepairError {
        RepairError::Io(error)
    }
}

impl From<Fault> for RepairError {
    fn from(fault: Fault) -> RepairError {
        RepairError::Fault(fault)
    }
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStep {
    /// The step has read this many bytes. There is more to do.
    Worked { bytes: u64 },
    /// Fetch committed batches from this offset on, and pass them to [`SegmentRepair::add_fetched`].
    Fetch(Offset),
    /// The new segment is verified and durable. Call [`Log::finish_repair`].
    Ready,
}

/// The repair of one segment from one source. Dropping it removes its files.
pub struct SegmentRepair {
    subject: Subject,
    phase: Phase,
    /// The new segment, while its files have their temporary names.
    target: Option<Arc<Segment>>,
    /// Keeps cleanings from beginning.
    _registration: Arc<()>,
}

/// The damaged segment, as of the beginning of its repair.
struct Subject {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    generation: u64,
    /// The base offset of the next segment.
    end: Offset,
    /// Whether compaction has never changed the segment, and does not apply to its topic.
    is_uncompacted: bool,
    /// Whether the finding shows that the end of the segment, or the next segment, may be gone.
    may_be_cut: bool,
    index_interval_bytes: u32,
}

enum Phase {
    New,
    Copying(Box<SegmentCopy>, OpenTransactions),
    Verifying(Box<Verification>),
    Ready,
}

impl Log {
    /// Begins to repair the segment with this base offset, whose damage a check has confirmed.
    pub fn begin_repair(&mut self, base: Offset) -> Result<SegmentRepair, RepairError> {
        self.check_writable()?;
        let segments = self.shared.segments.load_full();
        let at = floor(&segments, base);
        let segment = Arc::clone(&segments[at]);
        let kind = confirmed_kind(&segment).filter(|_| segment.base() == base);
        let kind = kind.ok_or(RepairError::LogChanged)?;
        if kind.file() != FileKind::Log {
            return Err(RepairError::OtherDamage);
        }
        let next = segments.get(at + 1).ok_or(RepairError::ActiveSegment)?;
        if self.shared.is_rewriting() {
            return Err(RepairError::Cleaning);
        }

        // As for a cleaning, no `.swap` file of an earlier one may return beside the new `.cleaned` files.
        self.complete_swap()?;
        self.sync_file_names()?;
        let is_above_marker = !self.shared.holes.is_gap_allowed_before(base + 1);
        let subject = Subject {
            shared: Arc::clone(&self.shared),
            generation: self.shared.generation.current(),
            end: next.base(),
            is_uncompacted: is_above_marker && !self.options.cleanup.compact,
            may_be_cut: matches!(
                kind,
                DamageKind::PartialBatch | DamageKind::MissingRecords | DamageKind::MissingFile
            ),
            index_interval_bytes: self.options.index_interval_bytes,
            segment,
        };
        Ok(SegmentRepair {
            subject,
            phase: Phase::New,
            target: None,
            _registration: Arc::clone(&self.shared.repairs),
        })
    }

    /// Replaces the damaged segment after [`RepairStep::Ready`], and keeps its log file. This waits until the new names
    /// are durable.
    pub fn finish_repair(
        &mut self,
        mut repair: SegmentRepair,
        now: Now,
    ) -> Result<(), RepairError> {
        self.check_writable()?;
        let subject = &repair.subject;
        let is_valid = matches!(repair.phase, Phase::Ready)
            && Arc::ptr_eq(&subject.shared, &self.shared)
            && subject.is_current();
        let target = repair.target.clone().filter(|_| is_valid);
        let target = target.ok_or(RepairError::LogChanged)?;
        let swap = self.prepare_swap(std::slice::from_ref(&subject.segment), target)?;
        let swap = swap.ok_or(RepairError::LogChanged)?;

        // A reader that opened a file by its name during the swap would find none, and take its records for deleted.
        subject.segment.pin_existing_files()?;
        // The swap must not be left to a later call, which would not keep the damaged file.
        self.complete_removal(now.mono)?;
        self.sync_file_names()?;
        repair.target = None;
        let kept = KeptTail::damaged(subject.segment.base()..subject.end, now.wall);
        let files = self.begin_swap(swap, now);
        let swapped = files.run_with(|| self.keep_damaged_file(kept));
        self.guard(swapped)?;
        self.complete_swap()?;
        Ok(self.sync_file_names()?)
    }
}

fn confirmed_kind(segment: &Segment) -> Option<DamageKind> {
    let condition = segment.condition();
    let kind = condition.findings.keys().next().copied();
    kind.filter(|_| condition.status == Status::Damaged)
}

impl Subject {
    /// Whether the log still has this segment, and was not truncated. Below the log start offset, no record counts as
    /// missing, so an unchanged copy would pass for a repair.
    fn is_current(&self) -> bool {
        let segments = self.shared.segments.load();
        let current = &segments[floor(&segments, self.segment.base())];
        Arc::ptr_eq(current, &self.segment)
            && self.shared.log_start() < self.end
            && self.shared.generation.current() == self.generation
            && !self.shared.env.is_discarded()
    }

    /// A concurrent truncation or deletion can cause any error, which then says nothing about the source or the disk.
    fn checked<T>(&self, result: Result<T, RepairError>) -> Result<T, RepairError> {
        if self.is_current() {
            result
        } else {
            Err(RepairError::LogChanged)
        }
    }
}

impl SegmentRepair {
    /// The size of the new segment so far, and the least size that it will have.
    pub fn sizes(&self) -> (u64, u64) {
        let written = self.target.as_ref().map_or(0, |target| target.size());
        let expected = self.subject.segment.size().max(written);
        (written.into(), expected.into())
    }

    /// Copies or verifies about `bytes_max` bytes. This waits for the disk, and needs no lock. Drop the repair after an
    /// error.
    pub fn step(&mut self, bytes_max: u32) -> Result<RepairStep, RepairError> {
        self.subject.checked(Ok(()))?;
        let result = self.try_step(bytes_max.max(1));
        self.subject.checked(result)
    }

    /// Continues with the source's response to [`RepairStep::Fetch`], which is empty if the source cannot read that
    /// offset. Returns how many bytes that has added.
    pub fn add_fetched(&mut self, records: Bytes) -> Result<u64, RepairError> {
        let Phase::Copying(copy, _) = &mut self.phase else {
            return Ok(0);
        };
        let result = copy.add_fetched(&self.subject, records);
        self.subject.checked(result)
    }

    fn try_step(&mut self, bytes_max: u32) -> Result<RepairStep, RepairError> {
        let subject = &self.subject;
        let mut bytes = 0;
        match &mut self.phase {
            Phase::New => self.phase = self.begin_copy()?,
            Phase::Copying(copy, open) if copy.is_complete(subject) => {
                let target = copy.finish(subject)?;
                let verification = Verification::begin(subject, target, std::mem::take(open))?;
                self.phase = Phase::Verifying(Box::new(verification));
            }
            Phase::Copying(copy, _) => return copy.step(subject, bytes_max),
            Phase::Verifying(verification) if !verification.is_complete() => {
                bytes = verification.step(bytes_max)?;
            }
            Phase::Verifying(_) => {
                if let Phase::Verifying(complete) = std::mem::replace(&mut self.phase, Phase::New) {
                    complete.finish()?;
                    self.phase = Phase::Ready;
                }
            }
            Phase::Ready => return Ok(RepairStep::Ready),
        }
        Ok(RepairStep::Worked { bytes })
    }

    fn begin_copy(&mut self) -> Result<Phase, RepairError> {
        let subject = &self.subject;
        let base = subject.segment.base();
        let open = subject.shared.transactions_open_at(base)?;
        let open = open.ok_or(RepairError::UnknownTransactions)?;

        let target = Arc::new(Segment::create_cleaned(&subject.shared.env, base)?);
        self.target = Some(Arc::clone(&target));
        let copy = SegmentCopy::new(subject, target)?;
        Ok(Phase::Copying(Box::new(copy), open))
    }
}

impl Drop for SegmentRepair {
    fn drop(&mut self) {
        // If the files cannot be removed, the next start does that.
        if let Some(target) = &self.target {
            let _ = target.remove_cleaned();
        }
    }
}
