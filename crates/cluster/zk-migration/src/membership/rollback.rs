//! Rolls a migrated cluster back. The current metadata is written to the tree, and the fence is removed once all nodes
//! have rolled back their directories.
//!
//! The metadata lists only the brokers that have registered. A node that fails to start has converted its directories
//! too, so each node also records in the tree that it is about to do that.

use std::collections::BTreeSet;

use milena_base::BrokerId;
use milena_metadata::Image;
use milena_zookeeper::nodes::{self, State};
use milena_zookeeper::{Code, Tree};

use super::entry::{MembershipError, read_cluster};
use super::mirror::{Mirror, put, remove};
use super::takeover::{check_cluster, remove_fence};
use crate::convert::rollback::{FOLDERS, nodes_of};

/// Has one child per rolled-back node, named by node id. Its own data identifies the metadata in the tree.
const RETURNED: &str = "/milena/returned";
/// Has one child for each node that has begun to convert an old broker's directories, named by node id.
const CONVERTED: &str = "/milena/converted";
const CONVERTED_DATA: &[u8] = br#"{"version":1}"#;

/// What a node's directories show when the rollback command starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirState {
    /// The logs are as an old broker needs them: the node has never served, or it is rolled back already.
    Unused,
    /// The node may have served clients.
    Used,
    /// An earlier run has written the metadata, and was interrupted while it restored the directories.
    PartlyRestored,
}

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
         cluster. If `format --from-zookeeper` was interrupted, repeat it first".into(),
    )
}

/// Records that a rollback must include this node, even if an abandoned one has already done so.
pub(super) fn record_conversion(tree: &mut dyn Tree, node: BrokerId) -> Result<(), Code> {
    put(tree, CONVERTED, &Some(CONVERTED_DATA.to_vec()))?;
    put(tree, &format!("{CONVERTED}/{node}"), &None)?;
    remove(tree, &format!("{RETURNED}/{node}"))
}

/// Whether a node has written its metadata for a rollback.
pub(super) fn has_rollback_begun(tree: &mut dyn Tree) -> Result<bool, Code> {
    Ok(TreeMetadata::read(tree)?.is_some())
}

/// A repeated migration begins a new metadata log, whose positions cannot be compared with that of an earlier rollback.
pub(super) fn forget_written_metadata(tree: &mut dyn Tree) -> Result<(), Code> {
    if has_rollback_begun(tree)? {
        put(tree, RETURNED, &None)?;
    }
    Ok(())
}

/// Writes a stopped node's metadata to the tree, unless another node wrote newer metadata. `image` is `None` if the
/// node has none. Returns `false` if the tree already belongs to the old brokers, and is therefore left unchanged.
///
/// # Errors The tree belongs to another cluster, a Milena node is still running, or ZooKeeper does not respond.
pub fn write_final_metadata(
    tree: &mut dyn Tree,
    cluster_id: &str,
    image: Option<&Image>,
    dirs: DirState,
) -> Result<bool, MembershipError> {
    check_cluster(tree, cluster_id)?;
    let Some((cluster, _)) = read_cluster(tree)? else {
        if dirs == DirState::Used {
            return Err(MembershipError::Rejected(
                "it has no record of this cluster's migration to Milena, and may lack the metadata of this node's \
                 logs. If the rollback was completed with --last, move the directories aside, and start this broker \
                 with empty ones".into(),
            ));
        }
        return Ok(false);
    };
    // If the rollback was abandoned, the other nodes are running again, and this one has to finish before it can join.
    if dirs == DirState::PartlyRestored {
        return Ok(true);
    }

    check_no_node_runs(tree)?;
    match image {
        // Until the first node has migrated, the old metadata is unchanged.
        _ if cluster.state == State::Migrating && dirs == DirState::Unused => {}
        Some(image) => write_image(tree, image)?,
        None if has_rollback_begun(tree)? => {}
        None => return Err(no_metadata_error()),
    }
    Ok(true)
}

fn check_no_node_runs(tree: &mut dyn Tree) -> Result<(), MembershipError> {
    let running = tree.children(nodes::RUNNING, false)?;
    if running.is_empty() {
        return Ok(());
    }
    Err(MembershipError::Retriable(format!(
        "Milena nodes are still running: {}. Stop them all first. A killed node is unregistered when its session \
         expires",
        running.join(", ")
    )))
}

fn write_image(tree: &mut dyn Tree, image: &Image) -> Result<(), MembershipError> {
    let stored = TreeMetadata::read(tree)?;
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
    let Some((cluster, _)) = read_cluster(tree)? else {
        return Ok(Vec::new());
    };
    let mut required = match TreeMetadata::read(tree)? {
        Some(written) => written.brokers,
        None if cluster.state == State::Migrating => BTreeSet::from([cluster.founder_id]),
        None => return Err(no_metadata_error()),
    };
    required.extend(child_ids(tree, CONVERTED)?);

    tree.ensure_path(&format!("{RETURNED}/{node}"))?;
    let remaining = &required - &child_ids(tree, RETURNED)?;
    if !is_last && !remaining.is_empty() {
        return Ok(Vec::from_iter(remaining));
    }
    check_no_node_runs(tree)?;
    remove_fence(tree)?;
    Ok(Vec::new())
}

fn child_ids(tree: &mut dyn Tree, path: &str) -> Result<BTreeSet<BrokerId>, Code> {
    let names = tree.children(path, false)?;
    Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
}
