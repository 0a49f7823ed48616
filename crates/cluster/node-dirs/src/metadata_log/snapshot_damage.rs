//! Finds a damaged snapshot before it is loaded, and sets it aside.
//!
//! A snapshot that has lost its end still consists of valid batches. A node that loaded it would run without some
//! topics, configs or ACLs. So a snapshot is intact only if all its checksums match and it ends with a footer.
//!
//! If an earlier snapshot and the log still have its records, the node loads those instead. Otherwise it has lost flushed
//! records, with the same consequences as in `damage`. The log after the snapshot is then useless, and is set aside too.

use std::io;
use std::path::{Path, PathBuf};

use milena_base::{Offset, Timestamp};
use milena_disk::{Disk, File, OpenMode};
use milena_log::names::FileKind;
use milena_raft::{BOOTSTRAP_SNAPSHOT, ControlRecord, Fault, OffsetAndEpoch, SnapshotId, walk};
use milena_records::batches;

use super::damage::{read_batches, record_loss, valid_log_end};
use super::flushed::FlushedOffset;
use super::snapshots::{complete_snapshot, snapshot_file_name};
use super::{io_fault, segment_bases};

/// The latest snapshot of a metadata log, if it is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotDamage {
    /// Names the file and what is wrong with it.
    pub description: String,
    /// Whether the log still has its records, so that none is lost.
    pub is_in_log: bool,
    /// The new names of the files that were set aside.
    pub copies: Vec<PathBuf>,
    /// All snapshots after the last intact one, the latest first.
    snapshots: Vec<PathBuf>,
}

impl SnapshotDamage {
    /// Checks the snapshots from the latest back to the first intact one. It changes nothing.
    pub(super) fn find(
        disk: &dyn Disk,
        dir: &Path,
        flushed: OffsetAndEpoch,
    ) -> io::Result<Option<SnapshotDamage>> {
        let mut latest = None;
        let mut snapshots = Vec::new();
        let mut intact_end = Offset::ZERO;
        for id in snapshot_ids(disk, dir)?.into_iter().rev() {
            let path = dir.join(snapshot_file_name(id));
            let Some(defect) = find_defect(&*disk.open(&path, OpenMode::Read)?)? else {
                intact_end = id.offset;
                break;
            };
            latest.get_or_insert_with(|| (id, describe(&path, &defect)));
            snapshots.push(path);
        }
        let Some((id, description)) = latest else {
            return Ok(None);
        };

        let log_end = valid_log_end(disk, dir, intact_end, flushed)?;
        Ok(Some(SnapshotDamage {
            description,
            is_in_log: log_end.is_some_and(|end| end.offset >= id.offset && end.epoch >= id.epoch),
            copies: Vec::new(),
            snapshots,
        }))
    }

    /// Renames the unusable files. The latest snapshot is the last of them, so the next start completes this after a crash.
    pub(super) fn set_aside(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        flushed: &mut FlushedOffset,
        now: Timestamp,
    ) -> io::Result<()> {
        let mut paths = self.snapshots.clone();
        if !self.is_in_log {
            record_loss(disk, dir)?;
            flushed.limit_to(Offset::ZERO)?;
            let bases = segment_bases(disk, dir)?.into_iter();
            paths.extend(bases.map(|base| FileKind::Log.path(dir, base)));
        }

        for path in paths.iter().rev() {
            let mut target = path.clone();
            target
                .as_mut_os_string()
                .push(format!(".removed-{}", now.0));
            disk.rename(path, &target)?;
            disk.sync_dir(dir)?;
            self.copies.push(target);
        }
        Ok(())
    }

    /// The error of a node that may have the only copy. The voters of a dynamic quorum were in the snapshot.
    pub(super) fn only_copy_fault(&self) -> Fault {
        Fault::corrupt(format!(
            "{}, and no other controller is known to fetch it from. The log was not changed. If there are others, list \
             all controllers in controller.quorum.bootstrap.servers, and start again. Otherwise replace the directory \
             by a stopped broker's copy or a backup; then run milena recover-quorum. See \"A damaged metadata log\" \
             in docs/durability.md",
            self.description
        ))
    }
}

/// Fails unless the file is an intact snapshot.
pub fn check_snapshot(disk: &dyn Disk, path: &Path) -> Result<(), Fault> {
    let defect = disk
        .open(path, OpenMode::Read)
        .and_then(|file| find_defect(&*file));
    match defect.map_err(|error| io_fault(path, error))? {
        Some(defect) => Err(Fault::corrupt(describe(path, &defect))),
        None => Ok(()),
    }
}

/// Returns what is wrong with a snapshot, as the predicate of a sentence.
pub(super) fn find_defect(file: &dyn File) -> io::Result<Option<String>> {
    let len = file.len()?;
    let mut position = 0;
    let mut last_batch = None;
    while position < len {
        let start = position;
        let parsed = batches(read_batches(file, start, len)?.into()).map_while(Result::ok);
        for batch in parsed.take_while(|batch| batch.check_crc().is_ok()) {
            position += batch.bytes().len() as u64;
            last_batch = Some(batch);
        }
        if position == start {
            return Ok(Some(format!(
                "has an incomplete or invalid batch at byte {position} of {len}"
            )));
        }
    }

    let last_batch = last_batch.and_then(|batch| walk(batch.into_bytes()).next()?.ok());
    let has_footer =
        last_batch.is_some_and(|batch| batch.control.contains(&ControlRecord::SnapshotFooter));
    Ok((!has_footer).then(|| format!("ends at byte {len} without a footer")))
}

fn describe(path: &Path, defect: &str) -> String {
    format!("the snapshot {} {defect}", path.display())
}

/// The ids in ascending order, without the bootstrap snapshot, which replaces no part of the log.
fn snapshot_ids(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<SnapshotId>> {
    let entries = disk.list(dir)?;
    let mut ids = Vec::from_iter(
        entries
            .iter()
            .filter_map(|entry| complete_snapshot(&entry.name)),
    );
    ids.retain(|id| *id != BOOTSTRAP_SNAPSHOT);
    ids.sort();
    Ok(ids)
}
