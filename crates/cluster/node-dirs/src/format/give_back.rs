//! Directories that were taken over from a broker with ZooKeeper become the old broker's again.

use std::io;
use std::path::Path;

use milena_disk::{Disk, read_all, replace};
use milena_log::meta_properties;
use milena_log::names::{DirectoryKind, PARTITION_METADATA};
use milena_raft::Fault;

use super::OLD_META;
use super::directories::{BYTES_MAX, Ensemble};
use crate::metadata_log::{BOOTSTRAP_FILE, metadata_partition_dir};

/// What old brokers do not know, beside the metadata log.
const NEWER: [&str; 3] = [BOOTSTRAP_FILE, "zookeeper.properties", OLD_META];

/// Gives each directory its old `meta.properties`, and one that came later a copy. Then the metadata log goes: an old broker would take
/// it for a topic. After an interruption it can be done again.
///
/// The partitions lose their topics' ids. A broker from Kafka 2.8 on writes them again. An older one drops them in ZooKeeper and not on
/// the disk, and the next take-over would find the partitions under ids that no topic has.
///
/// # Errors
/// The directories belong to no node, or the disk fails.
pub fn give_back(disk: &dyn Disk, ensemble: &Ensemble, metadata_dir: &Path) -> Result<(), Fault> {
    let partitions = ensemble.partitions(disk, DirectoryKind::Current)?;
    let undo = || -> io::Result<()> {
        let old = old_meta(disk, ensemble)?;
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
        let mut dirs = ensemble.formatted.iter();
        dirs.try_for_each(|(dir, _)| remove_files(disk, dir, &NEWER))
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

/// The file that the old broker has left. A node that was added after the take-over gets one as an old broker would have written it.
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
        ids.ok_or_else(|| io::Error::other("the directories belong to no node"))?;
    Ok(format!("version=0\nbroker.id={node}\ncluster.id={cluster}\n").into_bytes())
}
