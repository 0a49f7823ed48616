//! Replaces old segments by a cleaned one. The names of the files show how far this has come, as in Kafka:
//!
//! 1. `.cleaned` becomes `.swap` when the new segment is complete.
//! 2. The old segments become `.deleted`.
//! 3. `.swap` loses its suffix.
//!
//! After a crash in step 1, the old segments are still there. After that, the next start finds a complete `.swap` file
//! and finishes the replacement.

use std::io;
use std::sync::Arc;

use milena_base::Now;

use super::{Cleaning, Phase};
use crate::error::Fault;
use crate::log::{Deletion, Log, Segments};
use crate::names::{CLEANED, FileKind, SWAP};
use crate::segment::{Env, Segment, rename_to_deleted, suffixed};

impl Log {
    /// Replaces the old segments by the one that the last step has completed. Returns `false` if the log has lost some
    /// of the old segments or records meanwhile, or if a file of the new one is missing. The caller then abandons the
    /// cleaning. This waits until the new names are durable.
    pub fn replace_segments(&mut self, cleaning: &mut Cleaning, now: Now) -> Result<bool, Fault> {
        self.check_writable()?;
        if cleaning.is_outdated() {
            return Ok(false);
        }
        let Phase::Copying { current, .. } = &mut cleaning.phase else {
            return Ok(true);
        };
        let Some(copying) = current.take_if(|copying| copying.is_ready) else {
            return Ok(true);
        };
        let old = &cleaning.view[copying.group.clone()];
        let view = self.shared.segments.load_full();
        let is_complete = self.guard(has_all_files(&copying.target))?;
        let Some(at) = position_of(&view, old).filter(|_| is_complete) else {
            *current = Some(copying);
            return Ok(false);
        };
        let next = view[at + old.len()].base();
        // All records that the cleaning has read are durable, which a gap requires.
        self.allow_gaps(next)?;
        for segment in old {
            let pinned = segment.pin_files();
            self.guard(pinned)?;
        }
        let swapped = self.swap(old, &copying.target, now);
        if swapped.is_err() {
            // The files may have changed halfway, so the log accepts no more records.
            self.broken
                .get_or_insert_with(|| "putting a cleaned segment in place failed".into());
        }
        swapped?;
        let furthest = copying.target.base() + (i64::from(i32::MAX) + 1);
        copying.target.set_next_offset(next.min(furthest));
        let mut segments = Segments::clone(&view);
        segments.splice(at..at + old.len(), [Arc::clone(&copying.target)]);
        self.shared.segments.store(Arc::new(segments));
        Ok(true)
    }

    fn swap(&mut self, old: &[Arc<Segment>], target: &Segment, now: Now) -> Result<(), Fault> {
        let env = Arc::clone(&self.shared.env);
        self.shared.unflushed.remove(old);
        let base = target.base();
        let renamed = rename(&env, target, CLEANED, SWAP);
        self.guard(renamed)?;
        let synced = env.disk.sync_dir(&env.dir());
        self.guard(synced)?;
        let mut paths = Vec::new();
        for segment in old {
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
