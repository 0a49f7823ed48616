//! The producer snapshot files of a log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_base::{Offset, reached};
use milena_disk::{OpenMode, read_all};

use crate::names::FileKind;
use crate::producers::{
    ProducerEntry, ProducerState, SNAPSHOT_BYTES_MAX, format_snapshot, parse_snapshot,
};
use crate::reader::floor;
use crate::segment::{Env, Segment, rename_file_to_deleted};

/// The offset from which snapshots and batches count for the producer states. A producer can retry a batch that was
/// already deleted, so this includes the whole segment with the log start offset. Earlier segments may be incomplete,
/// because a deletion does not flush them.
pub(crate) fn producers_start(segments: &[Arc<Segment>], log_start: Offset) -> Offset {
    let first = segments.get(floor(segments, log_start));
    first.map_or(log_start, |first| first.base().min(log_start))
}

/// Snapshot files that are not synced yet, by offset. Each has a number, since a file may be written again while a
/// flush is still syncing the old one.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnsyncedSnapshots(Arc<Mutex<BTreeMap<Offset, u64>>>);

impl UnsyncedSnapshots {
    fn files(&self) -> MutexGuard<'_, BTreeMap<Offset, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, offset: Offset, number: u64) {
        self.files().insert(offset, number);
    }

    fn remove(&self, offset: Offset) {
        self.files().remove(&offset);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files().is_empty()
    }

    /// Makes the snapshots up to `upto` durable.
    pub(crate) fn sync(&self, env: &Env, upto: Offset) -> io::Result<()> {
        let due: Vec<(Offset, u64)> = self.files().range(..=upto).map(|(o, n)| (*o, *n)).collect();
        for (offset, number) in due {
            let kind = FileKind::ProducerSnapshot;
            let file =
                env.with_dir_locked(|dir| env.disk.open(&kind.path(dir, offset), OpenMode::Read));
            let synced = file.and_then(|file| file.sync_data());
            let is_same = self.files().get(&offset) == Some(&number);
            if is_same {
                synced?; // the error counts only if the file was not deleted meanwhile
                self.remove(offset);
            }
        }
        Ok(())
    }
}

/// The producers in the snapshot at `offset`; `None` if it is missing or damaged.
pub(crate) fn read_snapshot(env: &Env, offset: Offset) -> io::Result<Option<Vec<ProducerEntry>>> {
    let path = |dir: &Path| FileKind::ProducerSnapshot.path(dir, offset);
    let bytes =
        match env.with_dir_locked(|dir| read_all(&*env.disk, &path(dir), SNAPSHOT_BYTES_MAX)) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            Err(error) if milena_disk::is_unreadable(&error) => None,
            other => other?,
        };
    Ok(bytes.and_then(|bytes| parse_snapshot(&bytes).ok()))
}

/// The snapshot files of a log.
#[derive(Debug, Default)]
pub(crate) struct ProducerSnapshots {
    offsets: BTreeSet<Offset>,
    unsynced: UnsyncedSnapshots,
    /// Number of snapshots that were written.
    written: u64,
    /// A snapshot is written only if the producer states are beyond this offset.
    last: Offset,
}

impl ProducerSnapshots {
    pub(crate) fn new(offsets: BTreeSet<Offset>) -> ProducerSnapshots {
        ProducerSnapshots {
            offsets,
            unsynced: UnsyncedSnapshots::default(),
            written: 0,
            last: Offset::ZERO,
        }
    }

    /// Removes the snapshots that belong to no segment. The newest one stays if it is not older than the newest
    /// segment, because a clean stop has written it.
    pub(crate) fn remove_strays(&mut self, env: &Env, bases: &BTreeSet<Offset>) -> io::Result<()> {
        let mut strays: Vec<Offset> = self.offsets.difference(bases).copied().collect();
        if let (Some(latest), Some(newest)) = (strays.last(), bases.last())
            && latest >= newest
        {
            strays.pop();
        }
        strays
            .into_iter()
            .try_for_each(|offset| self.remove(env, offset))
    }

    /// Removes the snapshots below `start` ([`producers_start`]), and those above `end`.
    pub(crate) fn remove_outside(
        &mut self,
        env: &Env,
        start: Offset,
        end: Offset,
    ) -> io::Result<()> {
        let outside: Vec<Offset> = self
            .offsets
            .iter()
            .copied()
            .filter(|offset| *offset > end || *offset < start)
            .collect();
        outside
            .into_iter()
            .try_for_each(|offset| self.remove(env, offset))
    }

    fn remove(&mut self, env: &Env, offset: Offset) -> io::Result<()> {
        self.offsets.remove(&offset);
        self.unsynced.remove(offset);
        match env
            .disk
            .remove_file(&FileKind::ProducerSnapshot.path(&env.dir(), offset))
        {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Renames the snapshot at `offset` to `.deleted`, if there is one. Returns the new name.
    pub(crate) fn rename_to_deleted(
        &mut self,
        env: &Env,
        offset: Offset,
    ) -> io::Result<Option<PathBuf>> {
        if !self.offsets.remove(&offset) {
            return Ok(None);
        }
        self.unsynced.remove(offset);
        let path = FileKind::ProducerSnapshot.path(&env.dir(), offset);
        rename_file_to_deleted(&*env.disk, &path)
    }

    /// Offset of the newest snapshot up to `end`.
    pub(crate) fn newest(&self, end: Offset) -> Option<Offset> {
        self.offsets.range(..=end).next_back().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Loads the newest snapshot up to `end`. A damaged one is removed, and the one before it is tried. Without any
    /// snapshot, the producer states are empty and begin at `start`.
    pub(crate) fn load_latest(
        &mut self,
        env: &Env,
        start: Offset,
        end: Offset,
    ) -> io::Result<ProducerState> {
        while let Some(offset) = self.newest(end) {
            if let Some(entries) = read_snapshot(env, offset)? {
                self.last = offset;
                return Ok(ProducerState::from_snapshot(entries, offset));
            }
            reached("a damaged producer snapshot is ignored");
            self.remove(env, offset)?;
        }
        self.last = start;
        Ok(ProducerState::starting_at(start))
    }

    /// Writes a snapshot if the producer states have changed since the last one. A later flush syncs it. Returns
    /// whether it was written.
    pub(crate) fn take(&mut self, env: &Env, state: &ProducerState) -> io::Result<bool> {
        if state.end() <= self.last {
            return Ok(false);
        }
        self.write(env, state)?;
        Ok(true)
    }

    /// Writes a snapshot, which may be older than the newest one. A later flush syncs it.
    pub(crate) fn write(&mut self, env: &Env, state: &ProducerState) -> io::Result<()> {
        let path = FileKind::ProducerSnapshot.path(&env.dir(), state.end());
        let file = env.disk.open(&path, OpenMode::Create)?;
        let bytes = format_snapshot(state.entries());
        // A file from before a crash may be longer than the new one.
        let written = file
            .set_len(0)
            .and_then(|()| file.write_all_at(&[&bytes], 0));
        if let Err(error) = written {
            env.disk.remove_file(&path)?;
            return Err(error);
        }
        self.offsets.insert(state.end());
        self.written += 1;
        self.unsynced.add(state.end(), self.written);
        self.last = self.last.max(state.end());
        Ok(())
    }

    /// Whether there is a durable snapshot for the producer states at `end`.
    pub(crate) fn are_durable_at(&self, end: Offset) -> bool {
        end <= self.last && self.unsynced.is_empty()
    }

    /// The snapshots that a flush has to sync.
    pub(crate) fn unsynced(&self) -> UnsyncedSnapshots {
        self.unsynced.clone()
    }

    /// The log start offset has moved, and there are no producers that would need a snapshot there.
    pub(crate) fn set_start(&mut self, log_start: Offset) {
        self.last = self.offsets.last().copied().unwrap_or(log_start);
    }

    /// Removes all snapshots.
    pub(crate) fn clear(&mut self, env: &Env) -> io::Result<()> {
        for offset in std::mem::take(&mut self.offsets) {
            self.remove(env, offset)?;
        }
        self.last = Offset::ZERO;
        Ok(())
    }
}
