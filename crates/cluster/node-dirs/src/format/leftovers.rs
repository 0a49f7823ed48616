//! Refuses to format a new node over existing data.
//!
//! A missing `meta.properties` does not prove that a directory is new: the file may be lost, or a restore may not have
//! reached it. Containers and packages format without an operator, and would then serve an empty cluster without ACLs.

use std::io;
use std::path::{Path, PathBuf};

use milena_disk::Disk;
use milena_log::names::parse_directory;
use milena_raft::{BOOTSTRAP_SNAPSHOT, Fault};

use super::{Ensemble, FormatError, check_finished};
use crate::metadata_log::{metadata_partition_dir, snapshot_file_name};

/// Fails if a command is unfinished in `dirs`, or if an unformatted one has partitions. The latter is accepted if
/// `metadata_dir`, which is one of them, is formatted, because the node then keeps its cluster and its metadata.
pub fn check_no_leftovers(
    disk: &dyn Disk,
    dirs: &[PathBuf],
    metadata_dir: &Path,
) -> Result<(), FormatError> {
    check_finished(disk, dirs)?;
    let unformatted = Ensemble::load(disk, dirs)?.empty;
    if !unformatted.iter().any(|dir| dir == metadata_dir) {
        return Ok(());
    }

    for dir in &unformatted {
        let found = find_partition(disk, dir);
        if let Some(name) = found.map_err(|error| Fault::io(dir.display().to_string(), error))? {
            return FormatError::reject(format!(
                "{} has no meta.properties, but contains the partition {name}: put that file back, or move the \
                 partitions elsewhere to format the directory",
                dir.display()
            ));
        }
    }
    Ok(())
}

fn find_partition(disk: &dyn Disk, dir: &Path) -> io::Result<Option<String>> {
    if disk.stat(dir)?.is_none() {
        return Ok(None);
    }
    for entry in disk.list(dir)? {
        let path = dir.join(&entry.name);
        if !entry.is_dir || parse_directory(&entry.name).is_none() {
            continue;
        }
        if path != metadata_partition_dir(dir) || !has_only_bootstrap_snapshot(disk, &path)? {
            return Ok(Some(entry.name));
        }
    }
    Ok(None)
}

/// An interrupted format leaves this snapshot, or a part of it with another suffix.
fn has_only_bootstrap_snapshot(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let name = snapshot_file_name(BOOTSTRAP_SNAPSHOT);
    let stem = name.trim_end_matches(".checkpoint");
    Ok(disk
        .list(dir)?
        .iter()
        .all(|file| file.name.starts_with(stem)))
}
