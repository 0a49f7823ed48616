//! Renames the files of deleted segments, without holding the partition's lock during a sync.
//!
//! A power cut must not bring a segment back without its successor, because readers would skip that one. Nor must it
//! bring a log file back without its transaction index, because aborted records would look committed. So each log file
//! is renamed durably before the next one, and the other files follow last. An index without its log file does no harm,
//! since the next start removes it.
//!
//! That takes a sync for each segment. The writer therefore only drops the segments from its list, and leaves the log
//! files to a [`SegmentRemoval`]. Until that has run, a crash brings the records back. Whatever relies on their absence
//! first completes the removal: a truncation, the swap of a cleaned segment, and a clean stop.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use milena_base::{Instant, Offset};

use super::flush::DueEpochs;
use super::{Deletion, Log, Segments, Shared};
use crate::error::{Fault, unless_full};
use crate::names::FileKind;
use crate::segment::{Segment, deleted_name, rename_file_to_deleted, rename_to_deleted};

/// How a removal depends on the leader epoch checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EpochsNeed {
    None,
    /// It is written first, unless the disk is full.
    Preferred,
    Required,
}

/// The disk's part of a deletion. Any thread can run it, and several can do so at once.
#[derive(Debug)]
pub struct SegmentRemoval {
    shared: Arc<Shared>,
    segments: Segments,
    /// The base offset of the first segment that stays.
    start: Offset,
    epochs_need: EpochsNeed,
    epochs: Option<DueEpochs>,
    /// The first step prepares the removal, and each further one renames a log file.
    steps_done: AtomicUsize,
    step_lock: Mutex<()>,
}

impl SegmentRemoval {
    pub fn is_done(&self) -> bool {
        self.steps_done.load(Ordering::Acquire) > self.segments.len()
    }

    /// Whether the first step has run. It flushes any number of segments, and each later one takes a single sync.
    pub fn is_prepared(&self) -> bool {
        self.steps_done.load(Ordering::Acquire) > 0
    }

    /// Runs the next step, if there is one, and waits for the disk. A failed step can be repeated. After the last one,
    /// call [`Log::end_removal`].
    pub fn step(&self) -> Result<(), Fault> {
        self.try_step()
            .map_err(|error| self.shared.env.fault(error))
    }

    /// Runs the remaining steps.
    pub(super) fn run(&self) -> io::Result<()> {
        while !self.is_done() {
            self.try_step()?;
        }
        Ok(())
    }

    fn try_step(&self) -> io::Result<()> {
        let _step_guard = self
            .step_lock
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match self.steps_done.load(Ordering::Acquire) {
            0 => self.prepare()?,
            step if step <= self.segments.len() => {
                rename_log(&self.shared, &self.segments[step - 1])?
            }
            _ => return Ok(()),
        }
        self.steps_done.fetch_add(1, Ordering::Release);
        Ok(())
    }

    fn prepare(&self) -> io::Result<()> {
        let env = &self.shared.env;
        let unflushed = &self.shared.unflushed;
        // A concurrent flush can raise the recovery point above these segments, so they must not return torn. This also
        // syncs the producer snapshot at the start, which replaces the local records of a tiered log.
        unflushed.sync(env, self.start)?;
        // Otherwise a power cut could take the remaining segments' names, and leave no trace of the log end offset.
        env.with_dir_locked(|dir| unflushed.dir.sync_if_changed(|| env.sync_dir(dir)))?;

        let Some(epochs) = &self.epochs else {
            return Ok(());
        };
        let written = epochs.write(env);
        match self.epochs_need {
            EpochsNeed::Required => written,
            _ => unless_full(written).map(drop),
        }
    }
}

/// Renames a segment's log file durably.
fn rename_log(shared: &Shared, segment: &Arc<Segment>) -> io::Result<()> {
    shared.unflushed.remove(std::slice::from_ref(segment));
    segment.close_files();
    let disk = &*shared.env.disk;
    shared.env.change_files(|dir| {
        let path = FileKind::Log.path(dir, segment.base());
        let renamed = rename_file_to_deleted(disk, &path)?;
        // An empty segment may never have got its files.
        if renamed.is_none() && segment.is_planned() {
            return Ok(());
        }
        disk.sync_dir(dir)
    })
}

impl Log {
    /// The base offset of the first segment that a crash can bring back.
    pub fn first_stored_base(&self) -> Offset {
        let dropped = self.removal.as_ref().and_then(|it| it.segments.first());
        dropped.map_or(self.first_segment_base(), |segment| segment.base())
    }

    /// Adds segments that were just dropped from the list. An earlier removal must not have been handed out.
    pub(super) fn plan_removal(&mut self, dropped: Segments, epochs_need: EpochsNeed) {
        let (mut segments, earlier_need) = match self.removal.take() {
            Some(earlier) => (earlier.segments.clone(), earlier.epochs_need),
            None => (Segments::new(), EpochsNeed::None),
        };
        segments.extend(dropped);
        let epochs_need = epochs_need.max(earlier_need);
        self.removal = Some(Arc::new(SegmentRemoval {
            shared: Arc::clone(&self.shared),
            segments,
            start: self.first_segment_base(),
            epochs_need,
            epochs: self
                .due_epochs()
                .filter(|_| epochs_need != EpochsNeed::None),
            steps_done: AtomicUsize::new(0),
            step_lock: Mutex::default(),
        }));
    }

    /// Runs the remaining steps of a swap and of a removal, and ends them. This waits for the disk.
    pub(crate) fn complete_removal(&mut self, now: Instant) -> Result<(), Fault> {
        self.complete_swap()?;
        if let Some(removal) = self.removal.clone() {
            self.guard(removal.run())?;
        }
        self.end_removal(now)
    }

    /// Renames the other files of a removal whose steps have all run. This takes no sync.
    pub fn end_removal(&mut self, now: Instant) -> Result<(), Fault> {
        let Some(removal) = self.removal.take_if(|it| it.is_done()) else {
            return Ok(());
        };
        if self.options.tiering.is_none() && removal.start >= self.log_start() {
            self.on_start_stored(removal.start);
        }
        self.rename_other_files(&removal.segments, now)?;
        if removal.segments.len() > 1 {
            // If a disk ignores syncs and brings one of these segments back, a recovery must not end the log there. Until
            // they are deleted, however, a gap among them means that unflushed records were lost.
            self.allow_gaps(removal.start)?;
        }
        Ok(())
    }

    /// Renames all files of a segment that a truncation removes. This waits for the disk.
    pub(super) fn delete_files(
        &mut self,
        segment: &Arc<Segment>,
        now: Instant,
    ) -> Result<(), Fault> {
        self.complete_removal(now)?;
        let renamed = rename_log(&self.shared, segment);
        self.guard(renamed)?;
        self.rename_other_files(std::slice::from_ref(segment), now)
    }

    /// Also schedules the deletion of all renamed files.
    fn rename_other_files(&mut self, segments: &[Arc<Segment>], now: Instant) -> Result<(), Fault> {
        let env = Arc::clone(&self.shared.env);
        let mut paths = Vec::new();
        for segment in segments {
            if !segment.is_planned() {
                paths.push(deleted_name(
                    &FileKind::Log.path(&env.dir(), segment.base()),
                ));
            }
            segment.remove_abort_flag();
            let renamed = rename_to_deleted(&env, segment.base(), &FileKind::INDEXES);
            paths.extend(self.guard(renamed)?);
            let snapshot = self.snapshots.rename_to_deleted(&env, segment.base());
            paths.extend(self.guard(snapshot)?);
        }
        if !paths.is_empty() {
            self.shared.unflushed.dir.mark_changed();
            let due = now + self.options.file_delete_delay;
            self.deletions.push(Deletion { due, paths });
        }
        Ok(())
    }
}
