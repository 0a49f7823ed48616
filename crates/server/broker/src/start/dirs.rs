//! Locks, validates and loads the node's directories at startup.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{BrokerId, Now, Prng, Uuid};
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::meta_properties::{self, MetaProperties};
use milena_log::names::FileKind;
use milena_log::{Fault, LogDir};
use tracing::{error, info};

use super::{StartError, fail, unmounted};
use milena_node_dirs::format::{OLD_META, check_finished};
use milena_node_dirs::metadata_log::metadata_partition_dir;

pub(super) struct LockedDirs {
    /// The directories of `log.dirs`, in order. A failed one has no real id.
    pub dirs: Vec<(Uuid, LogDir)>,
    /// The metadata log directory, if it is not one of `log.dirs`.
    pub separate_metadata_dir: Option<LogDir>,
    pub cluster_id: String,
    pub metadata_directory_id: Uuid,
    /// −1 after an unclean stop of any directory.
    pub clean_shutdown_epoch: i64,
}

/// Locks every log directory, checks that all belong to this node and to one cluster, and loads them. Nothing is
/// written until all checks pass. `device` is `disk` without its reserves and limits.
pub(super) fn lock_dirs(
    config: &NodeConfig,
    disk: &Arc<dyn Disk>,
    device: &dyn Disk,
    prng: &mut Prng,
    now: Now,
) -> Result<LockedDirs, StartError> {
    let mut paths: Vec<PathBuf> = config.log_dirs().to_vec();
    let metadata = config.metadata_log_dir().to_path_buf();
    let is_metadata_separate = !paths.contains(&metadata);
    if is_metadata_separate {
        paths.push(metadata.clone());
    }
    check_finished(&**disk, &paths).map_err(|error| StartError::Other(error.to_string()))?;
    let lock = |path: &PathBuf| lock_dir(disk, path, path == &metadata);
    let locked = paths.iter().map(lock).collect::<Result<Vec<_>, _>>()?;
    let cluster_id = check_dir_identities(config, &**disk, &locked)?;
    unmounted::check_empty_dirs(config, disk, &locked, now)?;
    let mut result = LockedDirs {
        dirs: Vec::new(),
        separate_metadata_dir: None,
        cluster_id,
        metadata_directory_id: Uuid::ZERO,
        clean_shutdown_epoch: -1,
    };
    let mut clean_shutdown_epoch = None;
    let ids = locked.iter().filter_map(|dir| dir.meta()?.directory_id);
    let mut ids: BTreeSet<Uuid> = ids.collect();
    for (path, mut dir) in paths.iter().zip(locked) {
        if dir.is_failed() {
            result.dirs.push((Uuid::DIRECTORY_LOST, dir));
            continue;
        }
        let id = match dir.meta().and_then(|meta| meta.directory_id) {
            Some(id) => id,
            None => {
                let id = unused_directory_id(&mut ids, prng);
                assign_directory_id(config.node_id(), &mut dir, &result.cluster_id, id, now)?;
                id
            }
        };
        if path == &metadata {
            result.metadata_directory_id = id;
            if is_metadata_separate {
                let repaired = dir.repair_after_failed_sync(device);
                repaired.map_err(|fault| StartError::Other(format!("log directory {fault}")))?;
                result.separate_metadata_dir = Some(dir);
                continue;
            }
        }
        let loaded = dir.load();
        if let Err(fault) = loaded.and_then(|()| dir.repair_after_failed_sync(device)) {
            if path == &metadata || !is_disk_failure(&fault) {
                return fail(format!("a log directory can't be read: {fault}"));
            }
            drop(dir);
            let failed = offline_dir(disk, path, &fault);
            result.dirs.push((Uuid::DIRECTORY_LOST, failed));
            continue;
        }
        for warning in dir.warnings() {
            tracing::warn!("{warning}");
        }
        let epoch = clean_shutdown_epoch_of(&**disk, path, &dir);
        clean_shutdown_epoch = Some(clean_shutdown_epoch.map_or(epoch, |min: i64| min.min(epoch)));
        result.dirs.push((id, dir));
    }
    result.clean_shutdown_epoch = clean_shutdown_epoch.unwrap_or(-1);
    Ok(result)
}

/// A disk failure takes the directory offline, unless it holds the metadata log, which the node needs to start.
fn lock_dir(disk: &Arc<dyn Disk>, path: &Path, has_metadata: bool) -> Result<LogDir, StartError> {
    match LogDir::lock(disk.clone(), path) {
        Err(fault) if !has_metadata && is_disk_failure(&fault) => {
            Ok(offline_dir(disk, path, &fault))
        }
        locked => locked.map_err(|fault| lock_error(path, &fault)),
    }
}

/// Generates a directory id that is not in `ids`, and adds it.
fn unused_directory_id(ids: &mut BTreeSet<Uuid>, prng: &mut Prng) -> Uuid {
    let mut random_ids = std::iter::repeat_with(|| Uuid::random(prng));
    random_ids
        .find(|id| ids.insert(*id))
        .expect("there is no end")
}

/// The broker epoch from the directory's clean shutdown marker, or −1 after an unclean shutdown.
fn clean_shutdown_epoch_of(disk: &dyn Disk, path: &Path, dir: &LogDir) -> i64 {
    // The marker of a ZooKeeper-based broker has either −1 or an epoch that does not belong to this cluster.
    let epoch = dir.clean_broker_epoch().filter(|epoch| *epoch >= 0);
    let old_meta = disk.stat(&path.join(OLD_META));
    let is_zookeeper_dir = old_meta.is_ok_and(|stat| stat.is_some());
    epoch.unwrap_or(if is_zookeeper_dir && dir.was_clean() {
        0
    } else {
        -1
    })
}

/// Checks that the disks belong to this node and are neither duplicated nor swapped. Returns the cluster id.
fn check_dir_identities(
    config: &NodeConfig,
    disk: &dyn Disk,
    locked: &[LogDir],
) -> Result<String, StartError> {
    let cluster_id_of = |dir: &LogDir| dir.meta().and_then(|m| m.cluster_id.clone());
    let Some(cluster_id) = locked.iter().find_map(cluster_id_of) else {
        return fail(format!(
            "{} is not formatted. If it has had data, mount its disk. {}",
            locked[0].path().display(),
            first_format_advice(config)
        ));
    };
    let mut ids: BTreeMap<Uuid, &Path> = BTreeMap::new();
    for dir in locked {
        let Some(meta) = dir.meta() else {
            if dir.path() == config.metadata_log_dir() {
                return fail(format!(
                    "{} holds the metadata log and is not formatted, but other log directories are: is its disk mounted? If the disk \
                     is new, run `{}` and start again",
                    dir.path().display(),
                    unmounted::format_command(config, locked)
                ));
            }
            continue;
        };
        check_owner(config.node_id(), dir.path(), meta, &cluster_id)?;
        let is_zookeeper_dir = meta.version == 0 && meta.directory_id.is_none();
        if is_zookeeper_dir && !has_metadata_log(disk, config.metadata_log_dir()) {
            return fail(format!(
                "{} belongs to a ZooKeeper-based broker. Start with that broker's properties file, or migrate its \
                 cluster with kafka-storage.sh format --from-zookeeper",
                dir.path().display()
            ));
        }
        let other = meta.directory_id.and_then(|id| ids.insert(id, dir.path()));
        if let Some(other) = other {
            return fail(format!(
                "{} and {} have the same directory.id: one is a copy of the other; remove the copy from log.dirs",
                other.display(),
                dir.path().display()
            ));
        }
    }
    check_metadata_location(config, disk)?;
    Ok(cluster_id)
}

/// How to format a node that has no formatted directory. The caller replaces `CONFIG` with the properties file.
fn first_format_advice(config: &NodeConfig) -> String {
    let has_dynamic_quorum = config.is_controller() && config.voters().is_empty();
    let format = |quorum_flag: &str, cluster_id: &str| {
        let flag = if has_dynamic_quorum { quorum_flag } else { "" };
        format!("`kafka-storage.sh format{flag} -t {cluster_id} -c CONFIG`")
    };
    let join = format!(
        "To add the node to a cluster, run {} with the cluster.id in another node's meta.properties",
        format(" --no-initial-controllers", "CLUSTER_ID")
    );
    if !config.is_controller() {
        return join;
    }
    let create = format(" --standalone", "$(kafka-storage.sh random-uuid)");
    format!("For the first node of a new cluster, run {create}. {join}")
}

fn check_owner(
    node: BrokerId,
    path: &Path,
    meta: &MetaProperties,
    cluster_id: &str,
) -> Result<(), StartError> {
    let file = path.join(meta_properties::FILE);
    let file = file.display();
    if meta.cluster_id.as_deref() != Some(cluster_id) {
        let other = meta.cluster_id.as_deref().unwrap_or_default();
        return fail(format!(
            "{file} belongs to cluster {other}, the other directories to {cluster_id}"
        ));
    }
    if meta.node_id != Some(node) {
        let other = meta.node_id;
        let other = other.map_or("no node".to_owned(), |id| format!("node {id}"));
        return fail(format!("{file} belongs to {other}, but node.id is {node}"));
    }
    Ok(())
}

fn has_metadata_log(disk: &dyn Disk, path: &Path) -> bool {
    let files = disk.list(&metadata_partition_dir(path)).unwrap_or_default();
    let mut kinds = files.iter().filter_map(|file| FileKind::parse(&file.name));
    kinds.any(|(kind, _)| kind == FileKind::Log)
}

/// Detects swapped disks. Otherwise the node would not find its metadata log and would start a new one.
pub(super) fn check_metadata_location(
    config: &NodeConfig,
    disk: &dyn Disk,
) -> Result<(), StartError> {
    let expected = config.metadata_log_dir();
    if has_metadata_log(disk, expected) {
        return Ok(());
    }
    match config
        .log_dirs()
        .iter()
        .find(|dir| has_metadata_log(disk, dir))
    {
        None => Ok(()),
        Some(dir) => fail(format!(
            "the metadata log is in {}, but is expected in {}: have two disks changed places? If not, set \
             metadata.log.dir={0}",
            dir.display(),
            expected.display()
        )),
    }
}

/// Whether the fault is in the disk itself, as opposed to its contents or a lock held by another process.
fn is_disk_failure(fault: &Fault) -> bool {
    !matches!(
        fault.source.kind(),
        ErrorKind::WouldBlock | ErrorKind::InvalidData
    )
}

/// As in Kafka, the node starts with the remaining directories.
fn offline_dir(disk: &Arc<dyn Disk>, path: &Path, fault: &Fault) -> LogDir {
    error!("log directory {} is offline: {fault}", path.display());
    LogDir::failed(disk.clone(), path)
}

fn lock_error(path: &Path, fault: &Fault) -> StartError {
    if fault.source.kind() == ErrorKind::WouldBlock {
        return StartError::DirInUse(path.display().to_string());
    }
    StartError::Other(format!("log directory {fault}"))
}

/// Assigns an id to a directory that is empty (and now belongs to this node) or was formatted before Kafka 3.7
/// introduced ids.
fn assign_directory_id(
    node: BrokerId,
    dir: &mut LogDir,
    cluster_id: &str,
    id: Uuid,
    now: Now,
) -> Result<(), StartError> {
    let meta = MetaProperties {
        version: 1,
        cluster_id: Some(cluster_id.to_owned()),
        node_id: Some(node),
        directory_id: Some(id),
    };
    info!("assigned {} the directory.id {id}", dir.path().display());
    let written = dir.write_meta(meta, now.wall);
    written.map_err(|fault| StartError::Other(format!("meta.properties can't be written: {fault}")))
}
