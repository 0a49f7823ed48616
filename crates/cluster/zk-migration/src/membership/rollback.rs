//! Rolls a migrated cluster back. The current metadata is written to the tree, and the fence is removed once all nodes
//! have rolled back their directories.

use std::collections::BTreeSet;

use milena_base::BrokerId;
use milena_metadata::Image;
use milena_zookeeper::{Code, Tree, nodes};

use super::entry::{MembershipError, read_cluster, unfinished_migration};
use super::mirror::{Mirror, put, remove};
use super::takeover::{check_cluster, remove_fence};
use crate::convert::rollback::{FOLDERS, nodes_of};

/// Has one child per rolled-back node, named by node id. Its own data identifies the metadata in the tree.
const RETURNED: &str = "/milena/returned";

/// Identifies the metadata that was written to the tree.
struct TreeMetadata {
    /// Its epoch and offset.
    position: (i32, i64),
    /// The brokers that must be rolled back.
    brokers: BTreeSet<BrokerId>,
}

impl TreeMetadata {
    fn from_image(image: &Image) -> TreeMetadata {
        let mut brokers: BTreeSet<BrokerId> = image.cluster.brokers.keys().copied().collect();
        if brokers.is_empty() {
            // This node has never served, so it does not know which of the old brokers were taken over.
            let partitions = image
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.values());
            brokers.extend(partitions.flat_map(|partition| partition.replicas.iter()));
        }
        let position = (image.provenance.epoch.0, image.provenance.offset.0);
        TreeMetadata { position, brokers }
    }

    fn text(&self) -> String {
        let brokers: String = self.brokers.iter().map(|id| format!(" {id}")).collect();
        let (epoch, offset) = self.position;
        format!("{epoch} {offset}{brokers}")
    }

    fn read(tree: &mut dyn Tree) -> Result<Option<TreeMetadata>, Code> {
        Ok(tree.get(RETURNED)?.and_then(|(data, _)| {
            let mut words = std::str::from_utf8(&data).ok()?.split(' ');
            let position = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            let brokers = words.map(|id| id.parse().ok()).collect::<Option<_>>()?;
            Some(TreeMetadata { position, brokers })
        }))
    }
}

fn no_metadata_error() -> MembershipError {
    MembershipError::Rejected(
        "this node has no metadata to write back to ZooKeeper: start the rollback on a node that has run in the \
         cluster".into(),
    )
}

/// Writes a stopped node's metadata to the tree, unless another node wrote newer metadata. `image` is `None` if the
/// node never served or has already rolled back its directories.
///
/// # Errors The tree belongs to another cluster, a Milena node is still running, or ZooKeeper does not respond.
pub fn write_final_metadata(
    tree: &mut dyn Tree,
    cluster_id: &str,
    image: Option<&Image>,
) -> Result<(), MembershipError> {
    check_cluster(tree, cluster_id)?;
    let Some((cluster, _)) = read_cluster(tree)? else {
        return Err(MembershipError::Rejected(
            "it has no record of this cluster's migration to Milena".into(),
        ));
    };
    let running = tree.children(nodes::RUNNING, false)?;
    if !running.is_empty() {
        return Err(MembershipError::Retriable(format!(
            "Milena nodes are still running: {}. Stop them all first. A killed node is unregistered when its \
             session expires",
            running.join(", ")
        )));
    }
    let stored = TreeMetadata::read(tree)?;
    let Some(image) = image else {
        if stored.is_none() && cluster.state == nodes::State::Migrating {
            return Err(MembershipError::Rejected(unfinished_migration(&cluster)));
        }
        return stored.map(drop).ok_or_else(no_metadata_error);
    };
    let local = TreeMetadata::from_image(image);
    if stored.is_some_and(|stored| stored.position >= local.position) {
        return Ok(());
    }
    let mut mirror = Mirror::default();
    // There are no other writers now, so one scan for foreign znodes is enough.
    while mirror.step(tree, image, false)? {}
    let znodes = nodes_of(image);
    let is_needed = |path: &str| {
        let prefix = format!("{path}/");
        let next = znodes.range(prefix.clone()..).next();
        znodes.contains_key(path) || next.is_some_and(|(local, _)| local.starts_with(&prefix))
    };
    for folder in FOLDERS {
        remove_others(tree, folder, &is_needed, &|path| znodes.contains_key(path))?;
    }
    for (path, data) in &znodes {
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if !parent.is_empty() {
            tree.ensure_path(parent)?;
        }
        put(tree, path, &Some(data.clone()))?;
    }
    raise_epoch(tree, image.provenance.epoch.0)?;
    tree.ensure_path(RETURNED)?;
    put(tree, RETURNED, &Some(local.text().into_bytes()))?;
    Ok(())
}

/// Raises the controller epoch to at least `epoch`. An old controller takes the next epoch, which must exceed that of
/// every partition state, or it refuses to manage the partition.
pub(super) fn raise_epoch(tree: &mut dyn Tree, epoch: i32) -> Result<(), Code> {
    let stored = tree.get(nodes::CONTROLLER_EPOCH)?;
    let stored = stored.map_or(0, |(data, _)| nodes::controller_epoch(&data));
    let epoch = epoch.max(stored).to_string().into_bytes();
    put(tree, nodes::CONTROLLER_EPOCH, &Some(epoch))
}

/// Deletes obsolete znodes. The per-resource-type znodes under the ACL paths are kept.
fn remove_others(
    tree: &mut dyn Tree,
    folder: &str,
    is_needed: &dyn Fn(&str) -> bool,
    has_data: &dyn Fn(&str) -> bool,
) -> Result<(), Code> {
    for name in tree.children(folder, false)? {
        let path = format!("{folder}/{name}");
        if is_needed(&path) {
            if !has_data(&path) {
                // The data is obsolete, for example a deleted user's password, but the children must be kept.
                put(tree, &path, &None)?;
            }
            remove_others(tree, &path, is_needed, has_data)?;
        } else {
            remove(tree, &path)?
        }
    }
    Ok(())
}

/// Records that a node was rolled back, and returns the ids of the remaining brokers. If none remain or `is_last` is
/// set, the fence is removed.
pub fn record_rollback(
    tree: &mut dyn Tree,
    node: BrokerId,
    is_last: bool,
) -> Result<Vec<BrokerId>, MembershipError> {
    let written = TreeMetadata::read(tree)?.ok_or_else(no_metadata_error)?;
    tree.ensure_path(&format!("{RETURNED}/{node}"))?;
    let rolled_back = tree.children(RETURNED, false)?;
    let rolled_back: BTreeSet<BrokerId> = rolled_back
        .iter()
        .filter_map(|id| id.parse().ok())
        .collect();
    let remaining: Vec<BrokerId> = written.brokers.difference(&rolled_back).copied().collect();
    if !is_last && !remaining.is_empty() {
        return Ok(remaining);
    }
    remove_fence(tree)?;
    Ok(Vec::new())
}
