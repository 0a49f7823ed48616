//! Takes over a ZooKeeper-based Apache Kafka cluster.
//!
//! 1. The tree is read and validated. Any obstacle is reported before anything changes.
//! 2. The cluster is fenced: the controller epoch is bumped and a persistent controller znode is written. An old broker
//!    that starts now cannot lead, and the takeover waits for those that are still running.
//! 3. The tree is read again and becomes the first snapshot on this node's disk.
//! 4. The cluster is marked as running and the other nodes join. Until then no node serves, and the old directories are
//!    unchanged.

use std::collections::BTreeSet;

use milena_config::OWN_MIGRATION;
use milena_disk::Disk;
use milena_log::names::DirectoryKind;
use milena_node_dirs::format::Ensemble;
use milena_node_dirs::takeover::{OldTree, Options, TakenOver, Unread, metadata};
use milena_zookeeper::nodes::{self, MIGRATION, State};
use milena_zookeeper::{Code, Request, Tree};

use super::entry::{
    Entered, Newcomer, TRIES_MAX, Trouble, busy, go_on, join, may_replace, read_cluster,
    read_cluster_id,
};

impl From<Unread> for Trouble {
    fn from(unread: Unread) -> Trouble {
        match unread.code.is_unheard() {
            true => Trouble::Unheard(unread.code),
            false => Trouble::Refused(unread.to_string()),
        }
    }
}

/// Reads the old cluster as it would be taken over, without changing anything. `cluster_id` comes from the directories.
pub fn look(
    tree: &mut dyn Tree,
    cluster_id: &str,
    options: &Options,
) -> Result<TakenOver, Trouble> {
    check_cluster(tree, cluster_id)?;
    check_migration(tree)?;
    let old = OldTree::read(tree)?;
    metadata(&old, options).map_err(|stops| Trouble::Refused(stops.join("; ")))
}

/// The id of the cluster that these directories belong to. Before Kafka 2.4 it was stored only in ZooKeeper. In that
/// case the tree must contain at least half of the topics on disk, because the rest would be set aside. A few may be
/// leftovers of deletions.
pub(super) fn cluster_of(
    tree: &mut dyn Tree,
    disk: &dyn Disk,
    ensemble: &Ensemble,
) -> Result<String, Trouble> {
    if let Some(id) = ensemble.cluster_id() {
        return Ok(id.to_owned());
    }
    let id = read_cluster_id(tree)?;
    let id = id.ok_or_else(|| Trouble::Refused("it knows of no cluster".into()))?;
    let here = ensemble.partitions(disk, DirectoryKind::Current);
    let here = here.map_err(|fault| Trouble::Refused(fault.to_string()))?;
    let here = here.into_iter().map(|dir| dir.partition.topic);
    // Every cluster has the internal topics.
    let here: BTreeSet<String> = here.filter(|topic| !topic.starts_with("__")).collect();
    let known = BTreeSet::from_iter(tree.children(nodes::BROKER_TOPICS, false)?);
    let unknown: Vec<&String> = here.difference(&known).collect();
    if unknown.len() * 2 <= here.len() {
        return Ok(id);
    }
    Err(Trouble::Refused(format!(
        "its cluster {id} lacks {} of the {} topics on this disk, for example {}. Nothing was changed. Name the old broker's \
         ZooKeeper and path in zookeeper.connect; if these topics were deleted, add the line cluster.id={id} to meta.properties",
        unknown.len(),
        here.len(),
        unknown[0]
    )))
}

/// Detects a ZooKeeper that belongs to another cluster or lost its state, or a wrong path.
pub(super) fn check_cluster(tree: &mut dyn Tree, cluster_id: &str) -> Result<(), Trouble> {
    let why = match read_cluster_id(tree)? {
        Some(known) if known == cluster_id => return Ok(()),
        Some(other) => format!("it belongs to cluster {other}"),
        None => "it knows of no cluster".to_owned(),
    };
    Err(Trouble::Refused(format!(
        "{why}, and the data here belongs to cluster {cluster_id}. Nothing was changed. Set zookeeper.connect to \
         the ZooKeeper and path that its brokers used; if ZooKeeper has lost its data, restore that first"
    )))
}

/// Checks for Apache Kafka's own ZooKeeper to KRaft migration.
fn check_migration(tree: &mut dyn Tree) -> Result<(), Trouble> {
    let begun = tree
        .get(MIGRATION)?
        .is_some_and(|(data, _)| !data.is_empty());
    let leads = tree.get(nodes::CONTROLLER)?;
    let leads = leads.is_some_and(|(data, _)| nodes::is_kraft_controller(&data));
    match begun || leads {
        true => Err(Trouble::Refused(OWN_MIGRATION.to_owned())),
        false => Ok(()),
    }
}

/// The ids and addresses of the running old brokers.
pub fn running(tree: &mut dyn Tree) -> Result<Vec<(String, String)>, Code> {
    let mut running = Vec::new();
    for id in tree.children(nodes::BROKER_IDS, false)? {
        if let Some((data, _)) = tree.get(&format!("{}/{id}", nodes::BROKER_IDS))? {
            let address = nodes::address(&data).unwrap_or_default();
            running.push((id, address));
        }
    }
    Ok(running)
}

/// Checks that all old brokers have stopped, which must precede the takeover.
pub(super) fn check_stopped(tree: &mut dyn Tree) -> Result<(), Trouble> {
    let running = running(tree)?;
    let named = running.iter();
    let named = named.map(|(id, address)| format!("broker {id} at {address}"));
    let named: Vec<String> = named.collect();
    let (verb, them) = match named.len() {
        0 => return Ok(()),
        1 => ("runs", "it"),
        _ => ("run", "them"),
    };
    Err(Trouble::Waits(format!(
        "{} still {verb} Apache Kafka: stop {them}. A killed broker is unregistered when its session expires",
        named.join(", ")
    )))
}

/// Sets the fence, or joins the node that has taken over the cluster.
pub(super) fn enter(
    tree: &mut dyn Tree,
    newcomer: &mut Newcomer,
    now_ms: i64,
) -> Result<Entered, Trouble> {
    for _ in 0..TRIES_MAX {
        let known = read_cluster(tree)?;
        if let Some((cluster, _)) = &known {
            let is_own = cluster.founder == newcomer.running.identity;
            if is_own && cluster.state == State::Founding {
                return go_on(tree, newcomer, cluster);
            }
            // A stopped single node still holds the cluster's data.
            if cluster.state == State::Left || !may_replace(tree, newcomer, cluster)? {
                return join(tree, newcomer, cluster);
            }
        }
        check_stopped(tree)?;
        let node = newcomer.node.expect("the old directories name it");
        let member = newcomer.member(node, &newcomer.cluster_id);
        let version = known.map(|(_, version)| version);
        if member.establish(tree, State::Founding, version, now_ms)? {
            return Ok(Entered {
                member,
                is_founder: true,
                controllers: Default::default(),
            });
        }
    }
    Err(busy())
}

/// Removes the fence, so that the old brokers can resume.
pub fn give_back(tree: &mut dyn Tree) -> Result<(), Code> {
    let mut paths = Vec::new();
    for folder in tree.children(nodes::CLUSTER, false)? {
        let folder = format!("{}/{folder}", nodes::CLUSTER);
        let below = tree.children(&folder, false)?;
        paths.extend(below.iter().map(|name| format!("{folder}/{name}")));
        paths.push(folder);
    }
    paths.extend([nodes::CLUSTER, nodes::CONTROLLER].map(str::to_owned));
    let delete = paths.into_iter().map(|path| Request::Delete {
        path,
        version: milena_zookeeper::ANY_VERSION,
    });
    tree.ask(Request::Multi(delete.collect())).map(drop)
}
