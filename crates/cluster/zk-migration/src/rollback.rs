//! Rolls migrated log directories back to ZooKeeper mode.

use std::io;
use std::path::Path;

use milena_disk::{Disk, read_all, replace};
use milena_log::meta_properties;
use milena_log::names::{DirectoryKind, PARTITION_METADATA};
use milena_node_dirs::format::{BYTES_MAX, Ensemble, OLD_META, Unfinished};
use milena_node_dirs::metadata_log::{BOOTSTRAP_FILE, metadata_partition_dir};
use milena_raft::Fault;

/// The files that ZooKeeper-mode brokers do not support, besides the metadata log.
const KRAFT_FILES: [&str; 3] = [BOOTSTRAP_FILE, "zookeeper.properties", OLD_META];

/// Restores each directory's old `meta.properties`; a directory that was added later gets a copy. Then deletes the
/// metadata log, which an old broker would mistake for a topic. After an interruption, the node does not start until
/// this has been repeated.
///
/// The partitions' topic ids are removed. Kafka 2.8 and later write them again. Older brokers drop them from ZooKeeper
/// but not from disk, so the next migration would find partitions with unknown topic ids.
///
/// # Errors
/// The directories do not belong to any node, or the disk fails.
pub fn roll_back_dirs(
    disk: &dyn Disk,
    ensemble: &Ensemble,
    metadata_dir: &Path,
) -> Result<(), Fault> {
    let partitions = ensemble.partitions(disk, DirectoryKind::Current)?;
    let undo = || -> io::Result<()> {
        let old = old_meta(disk, ensemble)?;
        for (dir, _) in &ensemble.formatted {
            Unfinished::Rollback.mark(disk, dir, "")?;
        }

        for partition in &partitions {
            remove_files(disk, &partition.path, &[PARTITION_METADATA])?;
        }
        for (dir, _) in &ensemble.formatted {
            replace(disk, &dir.join(meta_properties::FILE), &old)?;
        }
        let metadata = metadata_partition_dir(metadata_dir);
        if disk.stat(&metadata)?.is_some() {
            disk.remove_dir_all(&metadata)?;
        }
        // An interrupted migration may not have formatted its new metadata directory.
        if disk.stat(metadata_dir)?.is_some() {
            remove_files(disk, metadata_dir, &KRAFT_FILES)?;
        }
        for (dir, _) in &ensemble.formatted {
            remove_files(disk, dir, &KRAFT_FILES)?;
        }

        let mut dirs = ensemble.formatted.iter();
        dirs.try_for_each(|(dir, _)| Unfinished::Rollback.unmark(disk, dir))
    };
    undo().map_err(|error| Fault::io(metadata_dir.display().to_string(), error))
}

fn remove_files(disk: &dyn Disk, dir: &Path, names: &[&str]) -> io::Result<()> {
    for path in names.iter().map(|name| dir.join(name)) {
        if disk.stat(&path)?.is_some() {
            disk.remove_file(&path)?;
        }
    }
    disk.sync_dir(dir)
}

/// The old broker's file. For a node that was added after the migration, one is generated in the old format.
fn old_meta(disk: &dyn Disk, ensemble: &Ensemble) -> io::Result<Vec<u8>> {
    for (dir, meta) in &ensemble.formatted {
        let name = if meta.version == 0 {
            meta_properties::FILE
        } else {
            OLD_META
        };
        if let Some(bytes) = read_all(disk, &dir.join(name), BYTES_MAX)? {
            return Ok(bytes);
        }
    }
    let node = ensemble.formatted.iter().find_map(|(_, meta)| meta.node_id);
    let ids = node.zip(ensemble.cluster_id());
    let (node, cluster) =
        ids.ok_or_else(|| io::Error::other("the log directories do not belong to any node"))?;
    Ok(format!("version=0\nbroker.id={node}\ncluster.id={cluster}\n").into_bytes())
}
