//! Files that a flush has to sync, except for the batches of the active segment. The writer adds them under the
//! partition's lock. Flushes read the list when they run, without that lock, and maybe at the same time. So each file
//! is synced once, even if many flushes wait for the disk.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_base::Offset;

use crate::log::snapshots::UnsyncedSnapshots;
use crate::segment::{Env, Segment};

/// Changes of the names in a directory.
#[derive(Debug, Default)]
pub(crate) struct DirChanges {
    count: AtomicU64,
    durable: AtomicU64,
    /// The error of a failed sync, which a later one would not report again. It is locked during a sync.
    failure: Mutex<Option<String>>,
}

impl DirChanges {
    /// Counts a change. The caller makes the change first: a sync that is running meanwhile may not include it.
    pub(crate) fn mark_changed(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn are_durable(&self) -> bool {
        self.durable.load(Ordering::Acquire) >= self.count.load(Ordering::Acquire)
    }

    /// Syncs the directory with `sync`, if it has changed.
    pub(crate) fn sync_if_changed(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let count = self.count.load(Ordering::Acquire);
        if count <= self.durable.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(reason) = &*failure {
            return Err(io::Error::other(format!(
                "an earlier sync failed: {reason}"
            )));
        }
        // The sync that this one has waited for may have covered its changes.
        if count <= self.durable.load(Ordering::Acquire) {
            return Ok(());
        }
        sync().inspect_err(|error| *failure = is_permanent(error).then(|| error.to_string()))?;
        self.durable.fetch_max(count, Ordering::AcqRel);
        Ok(())
    }
}

/// Whether the sync itself failed, rather than opening the directory.
fn is_permanent(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::NotFound && !milena_disk::is_exhausted(error)
}

#[derive(Debug, Default)]
pub(crate) struct Unflushed {
    /// Changes in the partition's directory.
    pub dir: DirChanges,
    /// Changes in the log directory that concern this partition.
    pub parent: DirChanges,
    pub snapshots: UnsyncedSnapshots,
    /// Closed segments that are not synced yet.
    segments: Mutex<Vec<Arc<Segment>>>,
}

impl Unflushed {
    /// The files to sync after a start: snapshots, recovered segments, and the directory if it is new.
    pub(crate) fn at_start(
        snapshots: UnsyncedSnapshots,
        segments: Vec<Arc<Segment>>,
        is_dir_unsynced: bool,
    ) -> Unflushed {
        let unflushed = Unflushed {
            snapshots,
            segments: Mutex::new(segments),
            ..Unflushed::default()
        };
        if is_dir_unsynced {
            unflushed.dir.mark_changed();
            unflushed.parent.mark_changed();
        }
        unflushed
    }

    fn segments(&self) -> MutexGuard<'_, Vec<Arc<Segment>>> {
        self.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a closed segment, unless a roll that failed has added it before.
    pub(crate) fn add(&self, segment: &Arc<Segment>) {
        let mut segments = self.segments();
        if !segments
            .last()
            .is_some_and(|last| Arc::ptr_eq(last, segment))
        {
            segments.push(Arc::clone(segment));
        }
    }

    /// The segments with index entries that are only in memory.
    pub(crate) fn with_unwritten_indexes(&self) -> Vec<Arc<Segment>> {
        let segments = self.segments();
        let unwritten = segments.iter().filter(|s| s.has_unwritten_indexes());
        unwritten.cloned().collect()
    }

    /// Removes segments that will be deleted. They need no sync.
    pub(crate) fn remove(&self, removed: &[Arc<Segment>]) {
        let is_removed =
            |segment: &Arc<Segment>| removed.iter().any(|removed| Arc::ptr_eq(removed, segment));
        self.segments().retain(|segment| !is_removed(segment));
    }

    /// The number of closed segments that a flush has to sync.
    pub(crate) fn len(&self) -> usize {
        self.segments().len()
    }

    /// Whether all closed segments and all snapshots are durable.
    pub(crate) fn is_empty(&self) -> bool {
        self.segments().is_empty() && self.snapshots.is_empty()
    }

    /// Fails if a sync of a closed segment has failed.
    pub(crate) fn check_syncs(&self) -> io::Result<()> {
        self.segments().iter().try_for_each(|it| it.check_syncs())
    }

    /// Syncs the closed segments that begin below `upto`, with their indexes, and the snapshots up to there. Waits for
    /// the disk.
    pub(crate) fn sync(&self, env: &Env, upto: Offset) -> io::Result<()> {
        let is_due = |segment: &Arc<Segment>| segment.base() < upto;
        let due: Vec<_> = self
            .segments()
            .iter()
            .filter(|s| is_due(s))
            .cloned()
            .collect();
        for segment in &due {
            let synced = segment.sync();
            let is_listed = |listed: &Arc<Segment>| Arc::ptr_eq(listed, segment);
            // The sync of a deleted file fails, which does not matter.
            if synced.is_err() && self.segments().iter().any(is_listed) {
                return synced;
            }
            segment.close_synced_files();
        }
        self.snapshots.sync(env, upto)?;
        // A truncation may have made one of these segments the active one again, with new records.
        let is_pending = |segment: &Arc<Segment>| {
            !is_due(segment) || segment.has_unwritten_indexes() || !segment.is_synced()
        };
        self.segments().retain(is_pending);
        Ok(())
    }
}
