//! Guards against unmounted disks. An empty log directory may be a bare mount point, and using it would recreate the
//! disk's replicas without their records.
//!
//! Apache Kafka refuses to start with any empty directory. Milena accepts a newly added one, but rejects one that may
//! have held this node's partitions until an operator formats it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use milena_base::{Now, TopicPartition, Uuid, reached};
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::LogDir;
use milena_log::names::DirectoryKind;
use milena_metadata::{Image, Loader, Provenance};
use milena_node_dirs::metadata_log::{replay_batch, replay_snapshot};
use milena_raft::{Fault, ReplicatedLog, walk};

use super::{StartError, damaged_log, fail};

/// The read size for the metadata log.
const READ_BYTES: usize = 8 << 20;

/// Checks the empty directories among the locked ones, before anything is written to them.
pub(super) fn check_empty_dirs(
    config: &NodeConfig,
    disk: &Arc<dyn Disk>,
    locked: &[LogDir],
    now: Now,
) -> Result<(), StartError> {
    let is_empty = |dir: &LogDir| !dir.is_failed() && dir.meta().is_none();
    let Some(empty) = locked.iter().find(|dir| is_empty(dir)) else {
        return Ok(());
    };
    let image = load_local_image(config, disk, now)
        .map_err(|fault| StartError::Other(format!("the metadata log can't be read: {fault}")))?;
    let formatted = locked.iter().filter(|dir| dir.meta().is_some());
    let formatted: Vec<&LogDir> = formatted.collect();
    let reason = match image.cluster.broker(config.node_id()) {
        Some(_) => {
            MissingPartitions::find(&image, config, &**disk, &formatted).rejection_reason(locked)
        }
        None if formatted.iter().any(|dir| has_partitions(dir)) => {
            reached("an empty log directory, and no metadata that tells of this node");
            Some("this node's metadata log does not show which partitions it held".to_owned())
        }
        None => None,
    };
    match reason {
        None => Ok(()),
        Some(reason) => fail(format!(
            "{} is not formatted, and {reason}: is its disk mounted? If the disk is new, run `{}` and start again",
            empty.path().display(),
            format_command(config, locked)
        )),
    }
}

/// Rejects a wildcard listener without an advertised address if the cluster has other brokers.
pub(super) fn check_single_broker(
    config: &NodeConfig,
    disk: &Arc<dyn Disk>,
    now: Now,
) -> Result<(), StartError> {
    let image = load_local_image(config, disk, now)
        .map_err(|fault| StartError::Other(format!("the metadata log can't be read: {fault}")))?;
    require_single_broker(config, &image)
}

pub(super) fn require_single_broker(config: &NodeConfig, image: &Image) -> Result<(), StartError> {
    let node_id = config.node_id();
    match image.cluster.brokers.keys().find(|id| **id != node_id) {
        None => Ok(()),
        Some(other) => fail(format!(
            "listeners contains 0.0.0.0, and broker {other} is also in the cluster: set advertised.listeners to an \
             address at which clients and other brokers can reach this node"
        )),
    }
}

/// This node's partitions whose directory is missing.
#[derive(Default)]
struct MissingPartitions {
    count: usize,
    example: Option<TopicPartition>,
    /// The ids of the missing directories. That of a move's source may be unknown.
    directory_ids: BTreeSet<Uuid>,
}

impl MissingPartitions {
    fn find(
        image: &Image,
        config: &NodeConfig,
        disk: &dyn Disk,
        formatted: &[&LogDir],
    ) -> MissingPartitions {
        let node = config.node_id();
        let ids = formatted.iter().filter_map(|dir| dir.meta()?.directory_id);
        let ids: BTreeSet<Uuid> = ids.collect();
        let folders = formatted.iter().flat_map(|dir| dir.partitions()).flatten();
        let copies = folders.filter(|folder| folder.kind == DirectoryKind::Future);
        let moving = BTreeSet::from_iter(copies.map(|folder| folder.partition));
        let mut missing = MissingPartitions::default();
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                let Some(id) = partition.directory(node) else {
                    continue;
                };
                // A partition without an assigned directory is new and may never have been created.
                let is_elsewhere = id != Uuid::DIRECTORY_UNASSIGNED && !ids.contains(&id);
                let name = TopicPartition::new(topic.name.as_str(), *index);
                // The metadata names the target of a move before its copy is complete.
                if !is_elsewhere && !moving.contains(&name) {
                    continue;
                }
                let has_partition = |dir: &&LogDir| is_dir(disk, &dir.partition_path(&name));
                if !formatted.iter().any(has_partition) {
                    missing.count += 1;
                    missing.directory_ids.extend(is_elsewhere.then_some(id));
                    missing.example.get_or_insert(name);
                }
            }
        }
        missing
    }

    /// The reason to reject an empty directory, if any. A failed directory may hold the missing partitions.
    fn rejection_reason(self, locked: &[LogDir]) -> Option<String> {
        let failed = locked.iter().filter(|dir| dir.is_failed()).count();
        let missing_dirs = self.directory_ids.len().max(1);
        let example = self.example.filter(|_| missing_dirs > failed)?;
        reached("an empty log directory where partitions lay");
        Some(format!(
            "{} partitions of this node are in no directory that is available (for example {example})",
            self.count
        ))
    }
}

fn is_dir(disk: &dyn Disk, path: &Path) -> bool {
    matches!(disk.stat(path), Ok(Some(stat)) if stat.is_dir)
}

fn has_partitions(dir: &LogDir) -> bool {
    dir.partitions().is_ok_and(|found| !found.is_empty())
}

pub(super) fn format_command(config: &NodeConfig, locked: &[LogDir]) -> String {
    let cluster = locked.iter().find_map(|dir| dir.meta()?.cluster_id.clone());
    let voters = if config.is_controller() && config.voters().is_empty() {
        " --no-initial-controllers"
    } else {
        ""
    };
    format!(
        "kafka-storage.sh format --ignore-formatted{voters} -t {} -c CONFIG",
        cluster.unwrap_or_default()
    )
}

/// Loads the metadata from the local disk. Uncommitted records are included, as the best information available.
fn load_local_image(config: &NodeConfig, disk: &Arc<dyn Disk>, now: Now) -> Result<Image, Fault> {
    let (log, _) = damaged_log::open(config, disk, now)?;
    let mut loader = Loader::default();
    let mut next = log.start_offset();
    if let Some(id) = log.latest_snapshot() {
        let last = Provenance {
            offset: id.offset - 1,
            epoch: id.epoch,
            ..Provenance::default()
        };
        replay_snapshot(&mut loader, log.read_whole_snapshot(id)?, last)?;
        next = next.max(id.offset);
    }
    while next < log.end_offset() {
        let bytes = log.read(next, READ_BYTES)?;
        if bytes.is_empty() {
            return Err(Fault::corrupt("the metadata log ends early"));
        }
        for batch in walk(bytes) {
            let batch = batch?;
            next = batch.last_offset + 1;
            replay_batch(&mut loader, &batch)?;
        }
    }
    Ok(loader.image().clone())
}
