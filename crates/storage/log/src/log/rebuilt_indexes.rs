//! Replaces the damaged indexes of a closed segment.
//!
//! A new file is written and synced without the partition's lock, and renamed with it, so a crash leaves the old or the
//! new index. The log then gets a new [`Segment`], because the old one has cached the index's length and last entries.
//! That also ends a cleaning that has used the damaged index.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::Offset;
use milena_disk::{open_empty, retryable_if_full};
use tracing::info;

use super::{Log, Segments};
use crate::damage::DamageKind;
use crate::error::Fault;
use crate::names::FileKind;
use crate::segment::{Env, FileLens, Segment, set_abort_flag, staged_name};
use crate::verify::RebuiltIndex;

/// A durable index under a temporary name, which is removed with this value.
pub(super) struct StagedIndex {
    env: Arc<Env>,
    base: Offset,
    kind: DamageKind,
    length: u64,
}

impl StagedIndex {
    pub(super) fn write(
        env: &Arc<Env>,
        segment: &Segment,
        index: RebuiltIndex,
    ) -> io::Result<StagedIndex> {
        // The new segment does not know the unsynced writes of this one.
        segment.sync()?;

        let kind = index.damage.kind;
        let staged = StagedIndex {
            env: Arc::clone(env),
            base: segment.base(),
            kind,
            length: index.bytes.len() as u64,
        };
        let file = env.change_files(|dir| open_empty(&*env.disk, &staged.path_in(dir)))?;
        file.write_all_at(&[&index.bytes], 0)?;
        file.sync_all().map_err(retryable_if_full)?;
        Ok(staged)
    }

    fn path_in(&self, dir: &Path) -> PathBuf {
        staged_name(&self.kind.file().path(dir, self.base))
    }
}

impl Drop for StagedIndex {
    fn drop(&mut self) {
        // The file was usually renamed. If it cannot be removed, the next start does that.
        let env = &self.env;
        let _ = env.change_files(|dir| env.disk.remove_file(&self.path_in(dir)));
    }
}

impl Log {
    /// Replaces indexes of the segment at this place in the log.
    pub(super) fn replace_indexes(
        &mut self,
        at: usize,
        staged: &[StagedIndex],
    ) -> Result<(), Fault> {
        if !staged.is_empty() {
            self.complete_swap()?;
        }
        let damaged = Arc::clone(&self.shared.segments.load()[at]);
        for index in staged {
            let path = damaged.report_index(index.kind).file;
            let env = &self.shared.env;
            env.disk
                .rename(&index.path_in(&env.dir()), &path)
                .map_err(|error| env.fault(error))?;
            self.shared.unflushed.dir.mark_changed();

            self.reopen_segment(at, index);
            info!("Rebuilt {} from its segment.", path.display());
        }
        Ok(())
    }

    fn reopen_segment(&mut self, at: usize, index: &StagedIndex) {
        let mut segments = Segments::clone(&self.shared.segments.load());
        let old = &segments[at];
        let length_of = |kind: FileKind| {
            if kind == index.kind.file() {
                index.length
            } else {
                old.index_len(kind)
            }
        };
        let lens = FileLens {
            log: old.size().into(),
            offset_index: Some(length_of(FileKind::OffsetIndex)),
            time_index: Some(length_of(FileKind::TimeIndex)),
            txn_index: length_of(FileKind::TxnIndex),
        };
        let new = Segment::from_files(&self.shared.env, old.base(), lens, old.next_offset());
        if new.has_aborts() != old.has_aborts() {
            set_abort_flag(&self.shared.env, new.base(), new.has_aborts());
        }
        // The replacement of its next index may fail.
        new.suspect();

        self.shared.unflushed.remove(std::slice::from_ref(old));
        segments[at] = Arc::new(new);
        self.shared.segments.store(Arc::new(segments));
    }
}
