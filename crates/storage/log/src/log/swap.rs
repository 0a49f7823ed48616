//! Replaces old segments by a cleaned or repaired one. The names of the files show how far this has come, as in Kafka:
//!
//! 1. `.cleaned` becomes `.swap` when the new segment is complete.
//! 2. The old segments become `.deleted`. A repair keeps the damaged log file under another name instead.
//! 3. `.swap` loses its suffix.
//!
//! After a crash in step 1, the old segments are still there. After that, the next start finds a complete `.swap` file
//! and finishes the replacement.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use milena_base::{Now, Offset};

use super::kept_tails::KeptTail;
use super::{Deletion, Log, Segments, Shared};
use crate::error::Fault;
use crate::names::{CLEANED, FileKind, SWAP};
use crate::segment::{Env, Segment, rename_to_deleted, set_abort_mark, suffixed};

/// A swap that is possible for as long as its caller holds the partition's lock.
pub(crate) struct Swap {
    /// The places of the old segments in the log.
    old: Range<usize>,
    target: Arc<Segment>,
    /// The base offset of the segment after them.
    pub next_base: Offset,
}

impl Shared {
    /// Whether a cleaning or a repair exists. They exclude each other, because both write `.cleaned` files, and those of
    /// one would make the `.swap` files of the other look incomplete after a crash.
    pub(super) fn is_rewriting(&self) -> bool {
        Arc::strong_count(&self.cleanings) > 1 || self.is_repairing()
    }

    pub(crate) fn is_repairing(&self) -> bool {
        Arc::strong_count(&self.repairs) > 1
    }
}

impl Log {
    /// Returns `None` if the log has lost one of the old segments, or if a file of the new one is missing.
    pub(crate) fn prepare_swap(
        &mut self,
        old: &[Arc<Segment>],
        target: Arc<Segment>,
    ) -> Result<Option<Swap>, Fault> {
        let view = self.shared.segments.load_full();
        let is_complete = self.guard(has_all_files(&target))?;
        let at = position_of(&view, old).filter(|_| is_complete);
        Ok(at.map(|at| Swap {
            old: at..at + old.len(),
            target,
            next_base: view[at + old.len()].base(),
        }))
    }

    /// `kept` is the new name of the first old log file, if that is not to be deleted.
    pub(crate) fn swap_segments(
        &mut self,
        swap: Swap,
        kept: Option<KeptTail>,
        now: Now,
    ) -> Result<(), Fault> {
        // The new segment may lack the tombstones of records that a crash could still bring back.
        self.complete_removal(now.mono)?;
        let mut segments = Segments::clone(&self.shared.segments.load());
        let target = swap.target;
        let swapped = self.swap_files(&segments[swap.old.clone()], &target, kept, now);
        if swapped.is_err() {
            // The files may have changed halfway, so the log accepts no more records.
            self.broken
                .get_or_insert_with(|| "putting a new segment in place failed".into());
        }
        swapped?;

        let furthest = target.base() + (i64::from(i32::MAX) + 1);
        target.set_next_offset(swap.next_base.min(furthest));
        segments.splice(swap.old, [target]);
        self.shared.segments.store(Arc::new(segments));
        Ok(())
    }

    fn swap_files(
        &mut self,
        old: &[Arc<Segment>],
        target: &Segment,
        kept: Option<KeptTail>,
        now: Now,
    ) -> Result<(), Fault> {
        let env = Arc::clone(&self.shared.env);
        self.shared.unflushed.remove(old);
        let base = target.base();
        let renamed = rename(&env, target, CLEANED, SWAP);
        self.guard(renamed)?;
        let synced = env.disk.sync_dir(&env.dir());
        self.guard(synced)?;

        if let Some(kept) = kept {
            self.keep_damaged_file(kept);
        }
        let mut paths = Vec::new();
        for segment in old {
            segment.remove_abort_mark();
            let renamed = rename_to_deleted(&env, segment.base(), &FileKind::OF_SEGMENT);
            paths.extend(self.guard(renamed)?);
            if segment.base() != base {
                let snapshot = self.snapshots.rename_to_deleted(&env, segment.base());
                paths.extend(self.guard(snapshot)?);
            }
        }

        // The deletions are durable before `.swap` loses its suffix. Otherwise a power cut could bring an old segment
        // back beside the new one, and both would hold the same offsets.
        let synced = env.disk.sync_dir(&env.dir());
        self.guard(synced)?;
        let renamed = rename(&env, target, SWAP, "");
        self.guard(renamed)?;
        target.mark_swapped();
        if target.has_aborts() {
            set_abort_mark(&env, base, true);
        }
        self.shared.unflushed.dir.mark_changed();
        let due = now.mono + self.options.file_delete_delay;
        self.deletions.push(Deletion { due, paths });
        Ok(())
    }
}

/// The position of the segments `old` in the view, if they are all there and not the last ones.
fn position_of(view: &Segments, old: &[Arc<Segment>]) -> Option<usize> {
    let first = old.first()?;
    let at = view
        .iter()
        .position(|segment| Arc::ptr_eq(segment, first))?;
    let current = view.get(at..at + old.len())?;
    let same = current.iter().zip(old).all(|(a, b)| Arc::ptr_eq(a, b));
    (same && at + old.len() < view.len()).then_some(at)
}

fn has_all_files(segment: &Segment) -> io::Result<bool> {
    for kind in segment.file_kinds() {
        if segment.stat(kind)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Changes the suffix of a segment's files. A missing file is an error, because the old segments are deleted next.
fn rename(env: &Env, segment: &Segment, from: &str, to: &str) -> io::Result<()> {
    for kind in segment.file_kinds() {
        let plain = kind.path(&env.dir(), segment.base());
        env.disk
            .rename(&suffixed(&plain, from), &suffixed(&plain, to))?;
    }
    Ok(())
}
