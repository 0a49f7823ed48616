//! Rolls a cluster back to its ZooKeeper-based brokers. The current metadata is written to the tree, and the fence is
//! removed once all nodes have returned their directories.

use std::collections::BTreeSet;

use milena_metadata::Image;
use milena_node_dirs::takeover::way_back::{FOLDERS, nodes_of};
use milena_zookeeper::{Code, Tree, nodes};

use super::entry::{Trouble, read_cluster};
use super::mirror::{Mirror, put, remove};
use super::takeover::{check_cluster, give_back};

/// Has one child per node that has returned its directories, named by node id. Its data identifies the metadata in the
/// tree.
const RETURNED: &str = "/milena/returned";

/// The metadata that the tree has.
struct TreeMetadata {
    /// Its epoch and offset.
    at: (i32, i64),
    /// The brokers that must be rolled back.
    brokers: BTreeSet<i32>,
}

impl TreeMetadata {
    fn of(image: &Image) -> TreeMetadata {
        let mut brokers: BTreeSet<i32> = image.cluster.brokers.keys().copied().collect();
        if brokers.is_empty() {
            // This node has never served, so it does not know which of the old brokers were taken over.
            let partitions = image
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.values());
            brokers.extend(partitions.flat_map(|partition| partition.replicas.iter()));
        }
        let at = (image.provenance.epoch.0, image.provenance.offset.0);
        TreeMetadata { at, brokers }
    }

    fn text(&self) -> String {
        let brokers: String = self.brokers.iter().map(|id| format!(" {id}")).collect();
        format!("{} {}{brokers}", self.at.0, self.at.1)
    }

    fn read(tree: &mut dyn Tree) -> Result<Option<TreeMetadata>, Code> {
        Ok(tree.get(RETURNED)?.and_then(|(data, _)| {
            let mut words = std::str::from_utf8(&data).ok()?.split(' ');
            let at = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            let brokers = words.map(|id| id.parse().ok()).collect::<Option<_>>()?;
            Some(TreeMetadata { at, brokers })
        }))
    }
}

fn not_told() -> Trouble {
    Trouble::Refused(
        "this node has no metadata to give back: begin with a node that has served".into(),
    )
}

/// Writes a stopped node's metadata to the tree, unless another node has written newer metadata. A node has no `image`
/// if it never served or has already returned its directories.
///
/// # Errors
///
/// Fails if the tree belongs to another cluster, a Milena node is still running, or ZooKeeper does not respond.
pub fn tell_last(
    tree: &mut dyn Tree,
    cluster_id: &str,
    image: Option<&Image>,
) -> Result<(), Trouble> {
    check_cluster(tree, cluster_id)?;
    if read_cluster(tree)?.is_none() {
        return Err(Trouble::Refused(
            "it does not know that Milena has this cluster".into(),
        ));
    }
    let running = tree.children(nodes::RUNNING, false)?;
    if !running.is_empty() {
        return Err(Trouble::Waits(format!(
            "nodes of Milena still run: {}. Stop them all first. A killed node is unregistered when its session \
             expires",
            running.join(", ")
        )));
    }
    let known = TreeMetadata::read(tree)?;
    let Some(image) = image else {
        return known.map(drop).ok_or_else(not_told);
    };
    let own = TreeMetadata::of(image);
    if known.is_some_and(|known| known.at >= own.at) {
        return Ok(());
    }
    let mut mirror = Mirror::default();
    // There are no other writers now, so one scan for unknown entries is enough.
    while mirror.step(tree, image, false)? {}
    let told = nodes_of(image);
    let is_told = |path: &str| {
        let below = format!("{path}/");
        let next = told.range(below.clone()..).next();
        told.contains_key(path) || next.is_some_and(|(own, _)| own.starts_with(&below))
    };
    for folder in FOLDERS {
        remove_others(tree, folder, &is_told, &|path| told.contains_key(path))?;
    }
    for (path, data) in &told {
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if !parent.is_empty() {
            tree.make(parent)?;
        }
        put(tree, path, &Some(data.clone()))?;
    }
    raise_epoch(tree, image.provenance.epoch.0)?;
    tree.make(RETURNED)?;
    put(tree, RETURNED, &Some(own.text().into_bytes()))?;
    Ok(())
}

/// An old controller does not manage partitions changed by a later one, so its epoch must exceed that of all partition
/// states. It will use the epoch after this one.
pub(super) fn raise_epoch(tree: &mut dyn Tree, epoch: i32) -> Result<(), Code> {
    let known = tree.get(nodes::CONTROLLER_EPOCH)?;
    let known = known.map_or(0, |(data, _)| nodes::controller_epoch(&data));
    let epoch = epoch.max(known).to_string().into_bytes();
    put(tree, nodes::CONTROLLER_EPOCH, &Some(epoch))
}

/// The ACL folders have one child per resource type, which is kept.
fn remove_others(
    tree: &mut dyn Tree,
    folder: &str,
    is_told: &dyn Fn(&str) -> bool,
    has_data: &dyn Fn(&str) -> bool,
) -> Result<(), Code> {
    for name in tree.children(folder, false)? {
        let path = format!("{folder}/{name}");
        match is_told(&path) {
            true => {
                if !has_data(&path) {
                    // Its data is obsolete, such as a deleted user's password. Only its children are kept.
                    put(tree, &path, &None)?;
                }
                remove_others(tree, &path, is_told, has_data)?;
            }
            false => remove(tree, &path)?,
        }
    }
    Ok(())
}

/// Records that a node has returned its directories, and returns the ids of the brokers that have not. If none remain,
/// or if `is_last` is set, the old brokers may lead again.
pub fn note_returned(tree: &mut dyn Tree, node: i32, is_last: bool) -> Result<Vec<i32>, Trouble> {
    let told = TreeMetadata::read(tree)?.ok_or_else(not_told)?;
    tree.make(&format!("{RETURNED}/{node}"))?;
    let gone = tree.children(RETURNED, false)?;
    let gone: BTreeSet<i32> = gone.iter().filter_map(|id| id.parse().ok()).collect();
    let left: Vec<i32> = told.brokers.difference(&gone).copied().collect();
    if !is_last && !left.is_empty() {
        return Ok(left);
    }
    give_back(tree)?;
    Ok(Vec::new())
}
