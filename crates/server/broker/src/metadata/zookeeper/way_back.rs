//! A cluster that was taken over goes back to its old brokers: the tree says again what they have to know, and when all nodes have given
//! their directories back, the fence goes.

use std::collections::BTreeSet;

use milena_metadata::Image;
use milena_node_dirs::takeover::way_back::{FOLDERS, nodes_of};
use milena_zookeeper::{Code, Tree, nodes};

use super::entry::{Trouble, read_cluster};
use super::mirror::{Mirror, put, remove};
use super::takeover::{check_cluster, give_back};

/// Below it each node that has given its directories back has one, under its id. Its data says which metadata the tree has.
const RETURNED: &str = "/milena/returned";

/// The metadata that the tree has.
struct TreeMetadata {
    /// Its epoch and offset.
    at: (i32, i64),
    /// The brokers that have to go back.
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

/// Makes the tree say what the metadata of a stopped node does, unless that of another node was newer. A node has no `image` if it
/// never served, or has given its directories back already.
///
/// # Errors
/// The tree is another cluster's, a node of Milena still runs, or ZooKeeper does not answer.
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
            "nodes of Milena still run: {}. Stop them all first. One that was killed is forgotten when its session ends",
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
    // Nobody else writes there now: what is strange is looked for once, and not again for each piece.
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

/// An old controller leads no partition that a later one has changed: its epoch has to be above that of all states. It takes the next one.
pub(super) fn raise_epoch(tree: &mut dyn Tree, epoch: i32) -> Result<(), Code> {
    let known = tree.get(nodes::CONTROLLER_EPOCH)?;
    let known = known.map_or(0, |(data, _)| nodes::controller_epoch(&data));
    let epoch = epoch.max(known).to_string().into_bytes();
    put(tree, nodes::CONTROLLER_EPOCH, &Some(epoch))
}

/// The folders of ACLs hold one for each kind of resource, which stays.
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
                    // What it said is over, as a deleted user's password: only what is below it stays.
                    put(tree, &path, &None)?;
                }
                remove_others(tree, &path, is_told, has_data)?;
            }
            false => remove(tree, &path)?,
        }
    }
    Ok(())
}

/// Notes that a node's directories are the old broker's. Gives the ids of brokers that have not gone so far; when there are none, or with
/// `is_last`, the old brokers may lead again.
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
