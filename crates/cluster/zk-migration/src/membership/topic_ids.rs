//! Keeps the topic ids of a rolled-back node in the tree, in case the rollback is abandoned.
//!
//! A rollback removes the ids from the logs, and a broker assigns a log without one to the current topic of that name.
//! If the other nodes have deleted and recreated a topic meanwhile, the returning node would serve the deleted records.
//! With its id, such a log becomes a stray instead. A completed rollback removes these znodes with the fence.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Uuid};
use milena_disk::{Disk, read_all, replace};
use milena_log::names::{DirectoryKind, PARTITION_METADATA};
use milena_log::partition_metadata;
use milena_node_dirs::format::{BYTES_MAX, Ensemble};
use milena_zookeeper::{Code, Tree};

use super::entry::MembershipError;
use super::mirror::{put, remove};
use crate::error::StorageError;

/// Its children are named `NODE-N`, and have a line `TOPIC-PARTITION ID` for each log.
const TOPIC_IDS: &str = "/milena/topic-ids";
const TOPIC_IDS_DATA: &[u8] = br#"{"version":1}"#;
/// This many of the longest lines fit into ZooKeeper's limit of 1 MB for a znode.
const LINES_PER_ZNODE_MAX: usize = 2000;

/// Saves the topic ids of a node's logs, and replaces those of an earlier rollback.
///
/// # Errors
/// The disk fails, or ZooKeeper does not respond.
pub fn save_topic_ids(
    tree: &mut dyn Tree,
    disk: &dyn Disk,
    ensemble: &Ensemble,
    node: BrokerId,
) -> Result<(), MembershipError> {
    let lines = read_from_logs(disk, ensemble)?;
    put(tree, TOPIC_IDS, &Some(TOPIC_IDS_DATA.to_vec()))?;
    for path in znodes_of(tree, node)? {
        remove(tree, &path)?;
    }
    for (index, lines) in lines.chunks(LINES_PER_ZNODE_MAX).enumerate() {
        let path = format!("{TOPIC_IDS}/{node}-{index}");
        put(tree, &path, &Some(lines.concat().into_bytes()))?;
    }
    Ok(())
}

/// Writes the saved topic ids to the node's logs that have none.
pub(super) fn restore_topic_ids(
    tree: &mut dyn Tree,
    disk: &dyn Disk,
    ensemble: &Ensemble,
    node: BrokerId,
) -> Result<(), MembershipError> {
    let mut ids = BTreeMap::new();
    for path in znodes_of(tree, node)? {
        let data = tree.get(&path)?.map(|(data, _)| data).unwrap_or_default();
        for line in String::from_utf8_lossy(&data).lines() {
            let invalid = || MembershipError::Rejected(format!("{path} has an invalid line"));
            let (partition, id) = line.split_once(' ').ok_or_else(invalid)?;
            ids.insert(partition.to_owned(), id.parse().map_err(|_| invalid())?);
        }
    }
    // An ordinary migration must also succeed with a directory that cannot be listed.
    if ids.is_empty() {
        return Ok(());
    }
    Ok(write_to_logs(disk, ensemble, &ids)?)
}

pub(super) fn forget_topic_ids(tree: &mut dyn Tree) -> Result<(), Code> {
    remove(tree, TOPIC_IDS)
}

fn znodes_of(tree: &mut dyn Tree, node: BrokerId) -> Result<Vec<String>, Code> {
    let prefix = format!("{node}-");
    let names = tree.children(TOPIC_IDS, false)?;
    let own = names.iter().filter(|name| name.starts_with(&prefix));
    Ok(own.map(|name| format!("{TOPIC_IDS}/{name}")).collect())
}

fn read_from_logs(disk: &dyn Disk, ensemble: &Ensemble) -> Result<Vec<String>, StorageError> {
    let mut lines = Vec::new();
    for log in ensemble.partitions(disk, DirectoryKind::Current)? {
        let bytes = read_all(disk, &log.path.join(PARTITION_METADATA), BYTES_MAX)?;
        if let Some(id) = bytes.and_then(|bytes| partition_metadata::parse(&bytes).ok()) {
            lines.push(format!("{} {id}\n", log.partition));
        }
    }
    Ok(lines)
}

fn write_to_logs(
    disk: &dyn Disk,
    ensemble: &Ensemble,
    ids: &BTreeMap<String, Uuid>,
) -> Result<(), StorageError> {
    for log in ensemble.partitions(disk, DirectoryKind::Current)? {
        let path = log.path.join(PARTITION_METADATA);
        if let Some(id) = ids.get(&log.partition.to_string())
            && disk.stat(&path)?.is_none()
        {
            replace(disk, &path, partition_metadata::format(*id).as_bytes())?;
        }
    }
    Ok(())
}
