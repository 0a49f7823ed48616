//! Replaces old segments by a cleaned or repaired one. The names of the files show how far this has come, as in Kafka:
//!
//! 1. `.cleaned` becomes `.swap` when the new segment is complete.
//! 2. The old segments become `.deleted`. A repair keeps the damaged log file under another name instead.
//! 3. `.swap` loses its suffix.
//!
//! After a crash in step 1, the old segments are still there. After that, the next start finds a complete `.swap` file
//! and finishes the replacement.
//!
//! These steps take up to three syncs, for which no append should wait. The writer therefore only changes its list of
//! segments, and leaves the files to a [`FileSwap`]. Until that has run, a crash brings the old segments back. Whatever
//! changes the files of closed segments first completes the swap under the lock.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_base::{Instant, Now, Offset, reached};

use super::{Deletion, Log, SegmentRemoval, Segments, Shared};
use crate::error::Fault;
use crate::names::{FileKind, SWAP};
use crate::segment::{Segment, rename_file_to_deleted, set_abort_flag};

/// A swap that is possible for as long as its caller holds the partition's lock.
pub(crate) struct Swap {
    /// The places of the old segments in the log.
    old: Range<usize>,
    target: Arc<Segment>,
    /// The base offset of the segment after them.
    pub next_base: Offset,
}

/// The disk's part of a swap. Any thread can run it, and several can do so at once.
#[derive(Debug)]
pub struct FileSwap {
    shared: Arc<Shared>,
    old: Segments,
    target: Arc<Segment>,
    /// It comes first, because the new segment may lack the tombstones of records that a crash could still bring back.
    removal: Option<Arc<SegmentRemoval>>,
    /// When the old files are deleted.
    due: Instant,
    /// The new paths of the old files, or `None` if the swap has not run.
    outcome: Mutex<Option<io::Result<Vec<PathBuf>>>>,
}

impl FileSwap {
    /// Renames the files, unless that has happened, and waits for the disk. [`Log::complete_swap`] reports a failure.
    pub fn run(&self) {
        drop(self.run_with(|| {}));
    }

    /// Calls `before_deletion` once the new segment is durable. An error precedes all renames, so the call can be
    /// repeated.
    pub(super) fn run_with(&self, before_deletion: impl FnOnce()) -> io::Result<()> {
        let mut outcome = self.outcome();
        if outcome.is_none() {
            self.prepare()?;
            *outcome = Some(self.commit().and_then(|()| {
                before_deletion();
                self.replace_old_files()
            }));
        }
        Ok(())
    }

    fn outcome(&self) -> MutexGuard<'_, Option<io::Result<Vec<PathBuf>>>> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn prepare(&self) -> io::Result<()> {
        if let Some(removal) = &self.removal {
            removal.run()?;
        }
        // The gap marker may have a new name.
        self.shared.env.change_files(|dir| self.sync_names(dir))
    }

    fn commit(&self) -> io::Result<()> {
        self.shared.env.change_files(|dir| {
            self.target.set_suffix(dir, SWAP)?;
            self.shared.unflushed.dir.mark_changed();
            self.sync_names(dir)
        })
    }

    /// A failure also fails concurrent flushes, to which the kernel would not report it again.
    fn sync_names(&self, dir: &Path) -> io::Result<()> {
        let names = &self.shared.unflushed.dir;
        names.sync_if_changed(|| self.shared.env.disk.sync_dir(dir))
    }

    fn replace_old_files(&self) -> io::Result<Vec<PathBuf>> {
        let env = &self.shared.env;
        env.change_files(|dir| {
            let mut paths = Vec::new();
            for segment in &self.old {
                for kind in FileKind::OF_SEGMENT {
                    let path = kind.path(dir, segment.base());
                    paths.extend(rename_file_to_deleted(&*env.disk, &path)?);
                }
            }
            // The deletions are durable before `.swap` loses its suffix. Otherwise a power cut could bring an old segment
            // back beside the new one, and both would hold the same offsets.
            self.shared.unflushed.dir.mark_changed();
            self.sync_names(dir)?;
            self.target.set_suffix(dir, "")?;
            self.shared.unflushed.dir.mark_changed();
            Ok(paths)
        })
    }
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

    /// Puts the new segment into the list. The files of the old ones must be pinned, because their readers would
    /// otherwise open the new one's.
    pub(crate) fn begin_swap(&mut self, swap: Swap, now: Now) -> Arc<FileSwap> {
        let target = swap.target;
        let furthest = target.base() + (i64::from(i32::MAX) + 1);
        target.set_next_offset(swap.next_base.min(furthest));

        let mut segments = Segments::clone(&self.shared.segments.load());
        let old = Segments::from_iter(segments.splice(swap.old, [Arc::clone(&target)]));
        self.shared.unflushed.remove(&old);
        self.shared.segments.store(Arc::new(segments));
        let files = Arc::new(FileSwap {
            shared: Arc::clone(&self.shared),
            old,
            target,
            removal: self.removal.clone(),
            due: now.mono + self.options.file_delete_delay,
            outcome: Mutex::default(),
        });
        self.swap = Some(Arc::clone(&files));
        files
    }

    /// The swap that the next change of closed segments would have to wait for.
    pub fn pending_swap(&self) -> Option<Arc<FileSwap>> {
        self.swap.clone()
    }

    /// Ends the swap of a cleaning, if there is one. This waits for the disk, unless the cleaning has renamed the files.
    pub fn complete_swap(&mut self) -> Result<(), Fault> {
        let Some(swap) = self.swap.clone() else {
            return Ok(());
        };
        let under_lock =
            || reached("the files of a cleaned segment are swapped under the partition's lock");
        self.guard(swap.run_with(under_lock))?;
        self.swap = None;
        let outcome = swap.outcome().replace(Ok(Vec::new()));
        let renamed = outcome.expect("the swap has run").map_err(|error| {
            // The files may have changed halfway, so the log accepts no more records.
            self.broken
                .get_or_insert_with(|| "putting a new segment in place failed".into());
            self.shared.env.fault(error)
        })?;

        // The directory may have been renamed meanwhile.
        let env = Arc::clone(&self.shared.env);
        let names = renamed.iter().filter_map(|path| path.file_name());
        let mut paths = Vec::from_iter(names.map(|name| env.dir().join(name)));
        let base = swap.target.base();
        for segment in &swap.old {
            segment.remove_abort_flag();
            if segment.base() != base {
                let snapshot = self.snapshots.rename_to_deleted(&env, segment.base());
                paths.extend(self.guard(snapshot)?);
            }
        }
        if swap.target.has_aborts() {
            set_abort_flag(&env, base, true);
        }
        self.shared.unflushed.dir.mark_changed();
        self.deletions.push(Deletion {
            due: swap.due,
            paths,
        });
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
