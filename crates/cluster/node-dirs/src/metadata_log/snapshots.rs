//! Snapshot files: `<end offset, 20 digits>-<epoch, 10 digits>.checkpoint`. The name ends in `.part` while the file is
//! being written, and in `.deleted` before it is removed. Kafka classes: `MetadataSnapshots`, `FileRawSnapshotWriter`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_base::{Instant, Now, Offset};
use milena_disk::{Disk, File, OpenMode, open_empty};
use milena_raft::{BOOTSTRAP_SNAPSHOT, Fault, OffsetAndEpoch, SnapshotId};

use super::io_fault;
use super::snapshot_damage::find_defect;

const SUFFIX: &str = ".checkpoint";
const PART: &str = ".checkpoint.part";
const DELETED: &str = ".checkpoint.deleted";
const OFFSET_DIGITS: usize = 20;
const EPOCH_DIGITS: usize = 10;
/// Removed snapshots are deleted after this time, since they may still be read.
const DELETE_DELAY: Duration = Duration::from_mins(1);

/// The file name of a complete snapshot.
pub fn snapshot_file_name(id: SnapshotId) -> String {
    format!("{:020}-{:010}{SUFFIX}", id.offset.0, id.epoch.0)
}

/// The snapshot id in a file name with any suffix, and whether the snapshot is complete.
fn parse(name: &str) -> Option<(SnapshotId, bool)> {
    let complete = name.ends_with(SUFFIX);
    if !complete && !name.ends_with(PART) && !name.ends_with(DELETED) {
        return None;
    }
    let offset = name.get(..OFFSET_DIGITS)?.parse().ok()?;
    let epoch = name.get(OFFSET_DIGITS + 1..OFFSET_DIGITS + 1 + EPOCH_DIGITS)?;
    Some((OffsetAndEpoch::new(offset, epoch.parse().ok()?), complete))
}

/// The id of the complete snapshot that has this file name.
pub(crate) fn complete_snapshot(name: &str) -> Option<SnapshotId> {
    parse(name).and_then(|(id, is_complete)| is_complete.then_some(id))
}

/// The snapshots in one directory.
#[derive(Debug)]
pub(super) struct MetadataSnapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    ids: BTreeSet<SnapshotId>,
    downloads: BTreeMap<SnapshotId, Arc<dyn File>>,
    deleted: Vec<(Instant, PathBuf)>,
}

impl MetadataSnapshots {
    /// Finds the complete snapshots. Removes incomplete and deleted ones, and those before the log start offset. Fails
    /// if the log starts above 0 and there is no snapshot, since the earlier metadata is lost.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        log_start: Offset,
    ) -> Result<MetadataSnapshots, Fault> {
        let mut ids = BTreeSet::new();
        let mut obsolete = Vec::new();
        for entry in disk.list(dir).map_err(|error| io_fault(dir, error))? {
            match parse(&entry.name) {
                Some((id, true)) if id.offset >= log_start => {
                    ids.insert(id);
                }
                Some(_) => obsolete.push(dir.join(&entry.name)),
                None => {}
            }
        }
        if log_start > Offset::ZERO && ids.is_empty() {
            return Err(Fault::corrupt(format!(
                "{}: the metadata log starts at offset {log_start}, but there is no snapshot of the earlier records",
                dir.display()
            )));
        }
        for path in obsolete {
            remove_if_exists(&*disk, &path)?;
        }
        Ok(MetadataSnapshots {
            disk,
            dir: dir.to_path_buf(),
            ids,
            downloads: BTreeMap::new(),
            deleted: Vec::new(),
        })
    }

    pub fn ids(&self) -> Vec<SnapshotId> {
        self.ids.iter().copied().collect()
    }

    fn path(&self, id: SnapshotId) -> PathBuf {
        self.dir.join(snapshot_file_name(id))
    }

    pub fn add_frozen(&mut self, id: SnapshotId) {
        self.ids.insert(id);
    }

    pub fn size(&self, id: SnapshotId) -> Result<Option<u64>, Fault> {
        if !self.ids.contains(&id) {
            return Ok(None);
        }
        let path = self.path(id);
        let stat = self
            .disk
            .stat(&path)
            .map_err(|error| io_fault(&path, error))?;
        Ok(stat.map(|stat| stat.len))
    }

    pub fn read(&self, id: SnapshotId, position: u64, max_bytes: usize) -> Result<Bytes, Fault> {
        let path = self.path(id);
        let read = || -> io::Result<Bytes> {
            let file = self.disk.open(&path, OpenMode::Read)?;
            let remaining = file.len()?.saturating_sub(position);
            let length = remaining.min(max_bytes as u64) as usize;
            let mut bytes = BytesMut::zeroed(length);
            file.read_exact_at(&mut bytes, position)?;
            Ok(bytes.freeze())
        };
        read().map_err(|error| io_fault(&path, error))
    }

    /// Removes the snapshots before `id`. They are renamed now and deleted later.
    pub fn remove_before(&mut self, id: SnapshotId, now: Now) -> Result<(), Fault> {
        let retained = self.ids.split_off(&id);
        let old = std::mem::replace(&mut self.ids, retained);
        self.schedule_deletion(old, now)
    }

    /// Removes all snapshots except the bootstrap snapshot.
    pub fn remove_all(&mut self, now: Now) -> Result<(), Fault> {
        let mut all = std::mem::take(&mut self.ids);
        self.ids.extend(all.take(&BOOTSTRAP_SNAPSHOT));
        self.schedule_deletion(all, now)
    }

    fn schedule_deletion(&mut self, ids: BTreeSet<SnapshotId>, now: Now) -> Result<(), Fault> {
        for old in ids {
            let path = self.path(old);
            let name = format!("{:020}-{:010}{DELETED}", old.offset.0, old.epoch.0);
            let renamed = self.dir.join(name);
            match self.disk.rename(&path, &renamed) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(io_fault(&path, error)),
                Ok(()) => self.deleted.push((now.mono + DELETE_DELAY, renamed)),
            }
        }
        Ok(())
    }

    pub fn remove_deleted(&mut self, now: Now) -> Result<(), Fault> {
        let (due, pending) = std::mem::take(&mut self.deleted)
            .into_iter()
            .partition(|(due_at, _)| *due_at <= now.mono);
        self.deleted = pending;
        for (_, path) in Vec::<(Instant, PathBuf)>::into_iter(due) {
            remove_if_exists(&*self.disk, &path)?;
        }
        Ok(())
    }

    pub fn write_downloaded(
        &mut self,
        id: SnapshotId,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), Fault> {
        let path = part_path(&self.dir, id);
        if position == 0 {
            self.abort_downloads()?;
        }
        let mut write = || -> io::Result<()> {
            if position == 0 {
                self.downloads.insert(id, open_empty(&*self.disk, &path)?);
            }
            match self.downloads.get(&id) {
                Some(file) => file.write_all_at(&[bytes], position),
                None => Err(io::Error::from(io::ErrorKind::NotFound)),
            }
        };
        write().map_err(|error| io_fault(&path, error))
    }

    /// Removes incomplete downloads. The leader has deleted the snapshot meanwhile, or there is another leader.
    fn abort_downloads(&mut self) -> Result<(), Fault> {
        for id in std::mem::take(&mut self.downloads).into_keys() {
            remove_if_exists(&*self.disk, &part_path(&self.dir, id))?;
        }
        Ok(())
    }

    pub fn freeze_downloaded(&mut self, id: SnapshotId) -> Result<(), Fault> {
        let path = part_path(&self.dir, id);
        let Some(file) = self.downloads.remove(&id) else {
            let missing = io::Error::from(io::ErrorKind::NotFound);
            return Err(io_fault(&path, missing));
        };
        if let Some(defect) = find_defect(&*file).map_err(|error| io_fault(&path, error))? {
            return Err(Fault::corrupt(format!(
                "the snapshot {} from the active controller {defect}. Restart that controller, which then checks its \
                 copy, and start this node again",
                snapshot_file_name(id)
            )));
        }
        freeze(&*self.disk, &self.dir, id, &*file).map_err(|error| io_fault(&path, error))
    }
}

/// Removes a snapshot that could not be written completely.
pub fn remove_part(disk: &dyn Disk, dir: &Path, id: SnapshotId) {
    // If this fails, the next start removes the file.
    let _ = disk.remove_file(&part_path(dir, id));
}

fn part_path(dir: &Path, id: SnapshotId) -> PathBuf {
    dir.join(format!("{:020}-{:010}{PART}", id.offset.0, id.epoch.0))
}

pub(super) fn remove_if_exists(disk: &dyn Disk, path: &Path) -> Result<(), Fault> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_fault(path, error)),
        _ => Ok(()),
    }
}

/// Syncs the content before the file gets its final name. So a file with this name is complete.
fn freeze(disk: &dyn Disk, dir: &Path, id: SnapshotId, file: &dyn File) -> io::Result<()> {
    let part = part_path(dir, id);
    file.sync_all()?;
    disk.set_read_only(&part)?;
    disk.rename(&part, &dir.join(snapshot_file_name(id)))?;
    disk.sync_dir(dir)
}

/// Writes the bytes of a snapshot (from [`milena_raft::SnapshotBuilder`]) to its file. Without
/// [`SnapshotWriter::freeze`], an incomplete file stays, and the next start removes it.
#[derive(Debug)]
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    id: SnapshotId,
    file: Arc<dyn File>,
    position: u64,
}

impl SnapshotWriter {
    /// Creates the file of a snapshot in the metadata partition's directory.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        id: SnapshotId,
    ) -> Result<SnapshotWriter, Fault> {
        let path = part_path(dir, id);
        let create = || -> io::Result<Arc<dyn File>> {
            // An earlier attempt may have left a file, which may be read-only.
            match disk.remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            disk.open(&path, OpenMode::CreateNew)
        };
        let file = create().map_err(|error| io_fault(&path, error))?;
        Ok(SnapshotWriter {
            disk,
            dir: dir.to_path_buf(),
            id,
            file,
            position: 0,
        })
    }

    pub fn append(&mut self, batches: &[Bytes]) -> Result<(), Fault> {
        let parts: Vec<&[u8]> = batches.iter().map(|batch| &batch[..]).collect();
        self.file
            .write_all_at(&parts, self.position)
            .map_err(|error| io_fault(&part_path(&self.dir, self.id), error))?;
        self.position += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        Ok(())
    }

    /// Makes the snapshot durable and complete. The caller then reports [`milena_raft::Event::SnapshotFrozen`].
    pub fn freeze(self) -> Result<SnapshotId, Fault> {
        freeze(&*self.disk, &self.dir, self.id, &*self.file)
            .map_err(|error| io_fault(&part_path(&self.dir, self.id), error))?;
        Ok(self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_file_names_are_kafkas() {
        let id = OffsetAndEpoch::new(0, 0);
        let name = "00000000000000000000-0000000000.checkpoint";
        assert_eq!(snapshot_file_name(id), name);
        assert_eq!(parse(name), Some((id, true)));
        // The name of an incomplete file of Apache Kafka.
        let part = "00000000000000000042-0000000007-5182763.checkpoint.part";
        assert_eq!(parse(part), Some((OffsetAndEpoch::new(42, 7), false)));
        let deleted = "00000000000000000042-0000000007.checkpoint.deleted";
        assert_eq!(parse(deleted), Some((OffsetAndEpoch::new(42, 7), false)));
        for other in [
            "leader-epoch-checkpoint",
            "x.checkpoint",
            "00000000000000000000.log",
        ] {
            assert_eq!(parse(other), None);
        }
    }
}
