//! Migrates a ZooKeeper-mode Apache Kafka cluster.
//!
//! 1. The tree is read and validated. Obstacles are reported before anything changes.
//! 2. The old brokers are fenced: the controller epoch is bumped, and a persistent znode occupies the controller's
//!    path. An old broker that starts now cannot lead. The migration waits for any that are still running.
//! 3. The tree is read again and written to this node's disk as the bootstrap snapshot.
//! 4. The cluster is marked as running, and the other nodes join. Until then no node serves, and the old data is
//!    unchanged.

use milena_config::KAFKA_MIGRATION_ERROR;
use milena_disk::Disk;
use milena_node_dirs::format::Ensemble;
use milena_zookeeper::nodes::{self, Cluster, MIGRATION, State};
use milena_zookeeper::{Code, Request, Tree};

use super::disk_contents::unknown_topics;
use super::entry::{
    JoinResult, MembershipError, NewNode, TRIES_MAX, await_controller, contention_error, join,
    may_replace, read_cluster, read_cluster_id, read_running, resume_founding,
};
use super::rollback::has_rollback_begun;
use crate::convert::{MigratedMetadata, OldTree, Options, TreeReadError, metadata};

impl From<TreeReadError> for MembershipError {
    fn from(error: TreeReadError) -> MembershipError {
        if error.code.is_retriable() {
            MembershipError::ZooKeeper(error.code)
        } else {
            MembershipError::Rejected(error.to_string())
        }
    }
}

/// Previews the migration without changing anything. `cluster_id` is the id stored in the directories.
pub fn preview(
    tree: &mut dyn Tree,
    cluster_id: &str,
    options: &Options,
) -> Result<MigratedMetadata, MembershipError> {
    check_cluster(tree, cluster_id)?;
    check_migration(tree)?;
    let old = OldTree::read(tree)?;
    metadata(&old, options).map_err(|errors| MembershipError::Rejected(errors.join("; ")))
}

/// The id of the cluster that these directories belong to. Before Kafka 2.4 it was stored only in ZooKeeper. In that
/// case the tree must contain at least half of the topics on disk, because the others would be treated as stray. A few
/// may be left over from deletions.
pub(super) fn cluster_id_of(
    tree: &mut dyn Tree,
    disk: &dyn Disk,
    ensemble: &Ensemble,
) -> Result<String, MembershipError> {
    if let Some(id) = ensemble.cluster_id() {
        return Ok(id.to_owned());
    }
    let id = read_cluster_id(tree)?;
    let id = id.ok_or_else(|| MembershipError::Rejected("it knows of no cluster".into()))?;
    let Some(unknown) = unknown_topics(tree, disk, ensemble, 50)? else {
        return Ok(id);
    };
    Err(MembershipError::Rejected(format!(
        "its cluster {id} lacks {unknown}. Nothing was changed. Set zookeeper.connect to the old broker's ZooKeeper \
         and path; if these topics were deleted, add the line cluster.id={id} to meta.properties"
    )))
}

/// Rejects a ZooKeeper that belongs to another cluster, has lost its state, or is addressed with the wrong chroot.
pub(super) fn check_cluster(tree: &mut dyn Tree, cluster_id: &str) -> Result<(), MembershipError> {
    let reason = match read_cluster_id(tree)? {
        Some(known) if known == cluster_id => return Ok(()),
        Some(other) => format!("it belongs to cluster {other}"),
        None => "it knows of no cluster".to_owned(),
    };
    Err(MembershipError::Rejected(format!(
        "{reason}, and the data here belongs to cluster {cluster_id}. Nothing was changed. Set zookeeper.connect to \
         the ZooKeeper and path that its brokers used; if ZooKeeper has lost its data, restore that first"
    )))
}

/// Checks for Apache Kafka's own ZooKeeper-to-KRaft migration.
fn check_migration(tree: &mut dyn Tree) -> Result<(), MembershipError> {
    let has_started = tree
        .get(MIGRATION)?
        .is_some_and(|(data, _)| !data.is_empty());
    let has_kraft_controller = tree.get(nodes::CONTROLLER)?;
    let has_kraft_controller =
        has_kraft_controller.is_some_and(|(data, _)| nodes::is_kraft_controller(&data));
    if has_started || has_kraft_controller {
        Err(MembershipError::Rejected(KAFKA_MIGRATION_ERROR.to_owned()))
    } else {
        Ok(())
    }
}

/// The ids and addresses of the old brokers that are running.
pub fn running_brokers(tree: &mut dyn Tree) -> Result<Vec<(String, String)>, Code> {
    let mut running = Vec::new();
    for id in tree.children(nodes::BROKER_IDS, false)? {
        if let Some((data, _)) = tree.get(&format!("{}/{id}", nodes::BROKER_IDS))? {
            let address = nodes::address(&data).unwrap_or_default();
            running.push((id, address));
        }
    }
    Ok(running)
}

/// What a tool needs to find a broker.
pub struct BrokerEndpoints {
    /// The id that the broker must confirm, because its address may lead to another cluster.
    pub cluster_id: Option<String>,
    /// The security protocol and the address of each listener.
    pub endpoints: Vec<(String, String)>,
}

/// The listeners of the running brokers, whether old ones or Milena nodes.
pub fn broker_endpoints(tree: &mut dyn Tree) -> Result<BrokerEndpoints, Code> {
    let mut endpoints = Vec::new();
    for id in tree.children(nodes::BROKER_IDS, false)? {
        if let Some((data, _)) = tree.get(&format!("{}/{id}", nodes::BROKER_IDS))? {
            endpoints.extend(nodes::endpoints(&data));
        }
    }
    Ok(BrokerEndpoints {
        cluster_id: read_cluster_id(tree)?,
        endpoints,
    })
}

/// Checks that all old brokers have stopped, which the migration requires.
pub(super) fn check_stopped(tree: &mut dyn Tree) -> Result<(), MembershipError> {
    let running = running_brokers(tree)?;
    let brokers = running.iter();
    let brokers = brokers.map(|(id, address)| format!("broker {id} at {address}"));
    let brokers: Vec<String> = brokers.collect();
    let (verb, pronoun) = match brokers.len() {
        0 => return Ok(()),
        1 => ("runs", "it"),
        _ => ("run", "them"),
    };
    Err(MembershipError::Retriable(format!(
        "{} still {verb} Apache Kafka: stop {pronoun}. A killed broker is unregistered when its session expires",
        brokers.join(", ")
    )))
}

/// Fences the old brokers, or joins the cluster if another node has migrated it.
pub(super) fn enter(
    tree: &mut dyn Tree,
    new_node: &mut NewNode,
    now_ms: i64,
) -> Result<JoinResult, MembershipError> {
    for _ in 0..TRIES_MAX {
        let known = read_cluster(tree)?;
        if let Some((cluster, _)) = &known {
            let is_founder = cluster.founder == new_node.running.identity;
            if is_founder && cluster.state.awaits_founder() {
                return resume_founding(tree, new_node, cluster);
            }
            let may_migrate = match cluster.state {
                State::Migrating => tree.children(nodes::RUNNING, false)?.is_empty(),
                // A stopped single node holds the only copy of the migrated metadata.
                State::Left => false,
                _ => may_replace(tree, new_node, cluster)?,
            };
            if !may_migrate {
                check_no_pending_rollback(tree, new_node, cluster)?;
                return join(tree, new_node, cluster);
            }
        }
        check_stopped(tree)?;
        let node = new_node.node.expect("the old directories name it");
        let member = new_node.member(node, &new_node.cluster_id);
        let version = known.map(|(_, version)| version);
        if member.establish(tree, State::Migrating, version, now_ms)? {
            return Ok(JoinResult {
                member,
                is_founder: true,
                controllers: Default::default(),
            });
        }
    }
    Err(contention_error())
}

/// If no controller responds after a rollback has begun, the disks are not lost, but the voters may be rolled back.
fn check_no_pending_rollback(
    tree: &mut dyn Tree,
    new_node: &NewNode,
    cluster: &Cluster,
) -> Result<(), MembershipError> {
    if cluster.state != State::Running
        || !has_rollback_begun(tree)?
        || await_controller(new_node, cluster, &read_running(tree)?).is_ok()
    {
        return Ok(());
    }
    Err(MembershipError::Retriable(format!(
        "the rollback of cluster {} is unfinished, and none of its controllers responds. If a majority of the voters \
         is not rolled back, start them. Otherwise run `kafka-storage.sh back-to-zookeeper` on every node, after which \
         Milena can migrate the cluster again",
        cluster.id
    )))
}

/// Removes the fence, so that the old brokers can run again.
pub fn remove_fence(tree: &mut dyn Tree) -> Result<(), Code> {
    let mut paths = Vec::new();
    for folder in tree.children(nodes::CLUSTER, false)? {
        let folder = format!("{}/{folder}", nodes::CLUSTER);
        let children = tree.children(&folder, false)?;
        paths.extend(children.iter().map(|name| format!("{folder}/{name}")));
        paths.push(folder);
    }
    paths.extend([nodes::CLUSTER, nodes::CONTROLLER].map(str::to_owned));
    let delete = paths.into_iter().map(|path| Request::Delete {
        path,
        version: milena_zookeeper::ANY_VERSION,
    });
    tree.call(Request::Multi(delete.collect())).map(drop)
}
