//! Founding or joining a cluster through ZooKeeper.
//!
//! 1. A new node stores an identity on its disk and tries to create the znode `/milena` with it. Exactly one node
//!    succeeds: the founder.
//! 2. The founder formats its disk and then marks the cluster as running. Until then no node serves or joins, so a
//!    founder that crashes can resume, and one that does not return is replaced.
//! 3. The other nodes join once a running controller has responded. A node that already has metadata skips these steps
//!    and registers when ZooKeeper is available.
//!
//! Neither the number of nodes nor their start order has to be known.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use milena_base::BrokerId;
use milena_zookeeper::nodes::{self, Cluster, OnlyNode, Running, State};
use milena_zookeeper::{ANY_VERSION, Code, Mode, Request, Response, Tree};

use super::{only_node, used_ids};
use crate::error::StorageError;

/// The maximum number of attempts if another node wins a race.
pub(super) const TRIES_MAX: u32 = 10;

/// Controller addresses by node id.
pub type Addresses = BTreeMap<BrokerId, (String, u16)>;

/// Sends a request to a controller, given its cluster id, node id, host and port. An error says why that node did not
/// respond. ZooKeeper lists a killed node until its session expires.
pub type ControllerProbe = Rc<dyn Fn(&str, BrokerId, &str, u16) -> Result<(), String>>;

/// A node without metadata.
pub struct NewNode {
    /// The node's identity and address. The identity is already stored on disk.
    pub running: Running,
    /// The cluster id to use if this node becomes the founder.
    pub cluster_id: String,
    /// `broker.id`. If `None`, an id is generated through ZooKeeper.
    pub node: Option<BrokerId>,
    /// `reserved.broker.max.id`.
    pub reserved_id_max: i32,
    /// The id of a cluster whose disks are lost and that may be replaced.
    pub lost_cluster_id: Option<String>,
    /// Whether the wait for a stopped single-node cluster has timed out, so that it may be replaced.
    pub replaces_stopped: bool,
    /// The addresses that the node will advertise to clients, if they are known.
    pub advertised: Option<String>,
    pub probe: ControllerProbe,
}

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub cluster_id: String,
    pub node: BrokerId,
    pub running: Running,
}

/// The result of founding or joining a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResult {
    pub member: Member,
    /// Whether this is the cluster's first node. It must call [`Member::register`] before it serves.
    pub is_founder: bool,
    pub controllers: Addresses,
}

/// The reason why a node could not enter a cluster.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// ZooKeeper did not respond, or returned an unexpected error.
    #[error("{0}")]
    ZooKeeper(Code),
    /// A temporary condition. The caller should retry.
    #[error("{0}")]
    Retriable(String),
    /// The cluster's only node has stopped and may restart.
    #[error("{0}")]
    OnlyNodeStopped(String),
    /// The contents of ZooKeeper do not permit the operation.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl MembershipError {
    /// Whether a retry cannot succeed until the operator intervenes.
    pub fn is_fatal(&self) -> bool {
        matches!(
            self,
            MembershipError::Rejected(_) | MembershipError::Storage(_)
        )
    }
}

impl From<Code> for MembershipError {
    fn from(code: Code) -> MembershipError {
        MembershipError::ZooKeeper(code)
    }
}

pub(super) fn contention_error() -> MembershipError {
    MembershipError::Retriable("its tree keeps being modified concurrently".into())
}

/// Founds a cluster or joins the existing one. A generated node id is kept for the next attempt.
pub fn enter(
    tree: &mut dyn Tree,
    new_node: &mut NewNode,
    now_ms: i64,
) -> Result<JoinResult, MembershipError> {
    for _ in 0..TRIES_MAX {
        let known = read_cluster(tree)?;
        if let Some((cluster, _)) = &known {
            let is_founder = cluster.founder == new_node.running.identity;
            if is_founder && cluster.state == State::Founding {
                return resume_founding(tree, new_node, cluster);
            }
            if !may_replace(tree, new_node, cluster)? {
                return join(tree, new_node, cluster);
            }
        } else if let Some(id) = old_cluster(tree)? {
            return Err(MembershipError::Retriable(format!(
                "it belongs to a cluster of Apache Kafka{id}, and this node has no data of that cluster. Start \
                 Milena on the directories of its brokers first. To create a new cluster alongside it, use a \
                 separate path, as in zookeeper.connect=HOST:2181/milena"
            )));
        }
        let node = match new_node.node {
            Some(node) => node,
            None => generate_id(tree, new_node, &BTreeSet::new())?,
        };
        let member = new_node.member(node, &new_node.cluster_id);
        let version = known.map(|(_, version)| version);
        if member.establish(tree, State::Founding, version, now_ms)? {
            return Ok(JoinResult {
                member,
                is_founder: true,
                controllers: Addresses::new(),
            });
        }
    }
    Err(contention_error())
}

/// Reads the cluster that owns this tree, and the version of its znode.
pub(super) fn read_cluster(tree: &mut dyn Tree) -> Result<Option<(Cluster, i32)>, MembershipError> {
    let Some((data, stat)) = tree.get(nodes::CLUSTER)? else {
        return Ok(None);
    };
    let unreadable =
        || MembershipError::Rejected(format!("{} there can't be read", nodes::CLUSTER));
    let mut cluster = Cluster::read(&data).ok_or_else(unreadable)?;
    // Release 0.5.0 stores this state during a migration too. If it was replacing a cluster instead, the tree looks the
    // same, so the operator has to decide.
    if cluster.state == State::Founding
        && let Some((epoch, _)) = tree.get(nodes::CONTROLLER_EPOCH)?
        && nodes::controller_epoch(&epoch) > 0
    {
        cluster.state = State::Migrating;
    }
    Ok(Some((cluster, stat.version)))
}

/// Whether the tree belongs to this cluster.
pub(super) fn belongs_to(tree: &mut dyn Tree, cluster_id: &str) -> Result<bool, MembershipError> {
    let known = read_cluster(tree)?;
    Ok(known.is_some_and(|(cluster, _)| cluster.id == cluster_id))
}

/// Reads the cluster id, which Apache Kafka and Milena store in the same znode.
pub(super) fn read_cluster_id(tree: &mut dyn Tree) -> Result<Option<String>, Code> {
    let known = tree.get(nodes::CLUSTER_ID)?;
    Ok(known.and_then(|(data, _)| nodes::read_cluster_id(&data)))
}

/// The id, in brackets, of an Apache Kafka cluster that uses this tree. Znodes mirrored by Milena are not such a
/// cluster.
fn old_cluster(tree: &mut dyn Tree) -> Result<Option<String>, MembershipError> {
    let controller = tree.get(nodes::CONTROLLER)?;
    if let Some((data, _)) = &controller
        && nodes::is_own_controller(data)
    {
        return Ok(None);
    }
    let id = tree.get(nodes::CLUSTER_ID)?;
    let is_used = controller.is_some()
        || id.is_some()
        || !tree.children(nodes::BROKER_IDS, false)?.is_empty()
        || !tree.children(nodes::BROKER_TOPICS, false)?.is_empty();
    // Another new node may have founded a cluster between these requests.
    let is_old = is_used && tree.get(nodes::CLUSTER)?.is_none();
    let id = id.and_then(|(data, _)| nodes::read_cluster_id(&data));
    Ok(is_old.then(|| id.map_or(String::new(), |id| format!(" ({id})"))))
}

/// Resumes founding after a restart. The founder may not have formatted its disk yet.
pub(super) fn resume_founding(
    tree: &mut dyn Tree,
    new_node: &NewNode,
    cluster: &Cluster,
) -> Result<JoinResult, MembershipError> {
    let member = new_node.member(cluster.founder_id, &cluster.id);
    member.claim(tree)?;
    Ok(JoinResult {
        member,
        is_founder: true,
        controllers: Addresses::new(),
    })
}

/// Whether a new cluster may replace this one. None of its nodes may be running, and one of these must hold: it never
/// served, its only node stopped and did not return, or the operator declared its disks lost. A node that was killed is
/// replaced only by one with its addresses, and not if it has merely lost its connection to ZooKeeper.
pub(super) fn may_replace(
    tree: &mut dyn Tree,
    new_node: &NewNode,
    cluster: &Cluster,
) -> Result<bool, MembershipError> {
    if !tree.children(nodes::RUNNING, false)?.is_empty() {
        return Ok(false);
    }
    let is_unresponsive =
        |node: &OnlyNode| (new_node.probe)(&cluster.id, node.id, &node.host, node.port).is_err();
    let has_ended = match cluster.state {
        State::Founding => true,
        State::Migrating | State::Formatted => false,
        State::Running => {
            new_node.replaces_stopped
                && only_node::predecessor(cluster, new_node).is_some_and(is_unresponsive)
        }
        State::Left => new_node.replaces_stopped,
    };
    Ok(has_ended || new_node.lost_cluster_id.as_ref() == Some(&cluster.id))
}

/// The reason and the remedy for a cluster in the state [`State::Migrating`].
pub(super) fn unfinished_migration(cluster: &Cluster) -> String {
    format!(
        "broker {} has not finished migrating cluster {}. If it has stopped, start Milena on the directories of one \
         of the old brokers, with all of its disks mounted. To return to them instead, run \
         `kafka-storage.sh back-to-zookeeper`",
        cluster.founder_id, cluster.id
    )
}

pub(super) fn join(
    tree: &mut dyn Tree,
    new_node: &mut NewNode,
    cluster: &Cluster,
) -> Result<JoinResult, MembershipError> {
    let id = &cluster.id;
    if cluster.state == State::Migrating {
        return Err(MembershipError::Retriable(unfinished_migration(cluster)));
    }
    if cluster.state == State::Founding {
        let founder = cluster.founder_id;
        return Err(MembershipError::Retriable(format!(
            "broker {founder} is creating cluster {id} there and is not ready"
        )));
    }
    if cluster.state == State::Formatted {
        return Err(MembershipError::Rejected(format!(
            "cluster {id} was taken over by kafka-storage.sh format --from-zookeeper, so its nodes start without ZooKeeper. \
             Format this one in the same way"
        )));
    }
    let controllers = read_running(tree)?;
    await_controller(new_node, cluster, &controllers)?;
    let node = match new_node.node {
        Some(node) => node,
        None => {
            let used = used_ids::read(tree)?;
            generate_id(tree, new_node, &used)?
        }
    };
    let member = new_node.member(node, id);
    member.claim(tree)?;
    Ok(JoinResult {
        member,
        is_founder: false,
        controllers,
    })
}

/// Succeeds if a controller of the cluster responds. A disk that is bound to a cluster without one could never start.
pub(super) fn await_controller(
    new_node: &NewNode,
    cluster: &Cluster,
    controllers: &Addresses,
) -> Result<(), MembershipError> {
    let id = &cluster.id;
    let mut state = "none of that cluster's nodes is running".to_owned();
    for (node, (host, port)) in controllers {
        match (new_node.probe)(id, *node, host, *port) {
            Ok(()) => return Ok(()),
            Err(cause) => {
                state = format!(
                    "none of its controllers responds (node {node} at {host}:{port}: {cause})"
                );
            }
        }
    }
    let reason = format!("it belongs to cluster {id}, and {state}");
    if cluster.state == State::Left || only_node::predecessor(cluster, new_node).is_some() {
        return Err(MembershipError::OnlyNodeStopped(format!(
            "{reason}. Start its only node. Otherwise a node without data creates a new cluster after zookeeper.session.timeout.ms"
        )));
    }
    Err(MembershipError::Retriable(format!(
        "{reason}. Start its nodes, and check that this node reaches their controller ports. If their disks are lost, \
         set zookeeper.forget.cluster={id} to create a new cluster, which removes the old topics from ZooKeeper"
    )))
}

/// Takes the next id above `reserved.broker.max.id` from the counter that Apache Kafka's brokers use, and skips the
/// ids in `used`.
fn generate_id(
    tree: &mut dyn Tree,
    new_node: &mut NewNode,
    used: &BTreeSet<BrokerId>,
) -> Result<BrokerId, MembershipError> {
    tree.ensure_path(nodes::BROKER_SEQUENCE)?;
    for _ in 0..=used.len() {
        let next = Request::Set {
            path: nodes::BROKER_SEQUENCE.to_owned(),
            data: None,
            version: ANY_VERSION,
        };
        let Response::Stat(stat) = tree.call(next)? else {
            return Err(MembershipError::ZooKeeper(Code::NoNode));
        };
        let node = BrokerId(new_node.reserved_id_max.saturating_add(stat.version));
        if !used.contains(&node) {
            new_node.node = Some(node);
            return Ok(node);
        }
    }
    Err(MembershipError::Rejected(
        "there is no unused broker id above reserved.broker.max.id: set broker.id".into(),
    ))
}

fn running_path(node: BrokerId) -> String {
    format!("{}/{node}", nodes::RUNNING)
}

/// Reads the controller addresses of the running nodes and sets a watch on the list.
pub(super) fn read_running(tree: &mut dyn Tree) -> Result<Addresses, MembershipError> {
    let mut running = Addresses::new();
    for name in tree.children(nodes::RUNNING, true)? {
        let data = tree.get(&format!("{}/{name}", nodes::RUNNING))?;
        let node = data.and_then(|(data, _)| Running::read(&data));
        if let (Ok(id), Some(node)) = (name.parse(), node) {
            running.insert(id, (node.host, node.port));
        }
    }
    Ok(running)
}

pub(super) fn create(path: &str, data: Option<Vec<u8>>, mode: Mode) -> Request {
    Request::Create {
        path: path.to_owned(),
        data,
        mode,
    }
}

pub(super) fn set(path: &str, data: Vec<u8>, version: i32) -> Request {
    Request::Set {
        path: path.to_owned(),
        data: Some(data),
        version,
    }
}

/// Whether a conditional write succeeded. Returns `false` if another client changed the znodes first.
pub(super) fn was_applied(result: Result<Response, Code>) -> Result<bool, MembershipError> {
    match result {
        Ok(_) => Ok(true),
        Err(Code::NodeExists | Code::BadVersion | Code::NoNode) => Ok(false),
        Err(code) => Err(code.into()),
    }
}

impl NewNode {
    pub(super) fn member(&self, node: BrokerId, cluster_id: &str) -> Member {
        Member {
            cluster_id: cluster_id.to_owned(),
            node,
            running: self.running.clone(),
        }
    }
}

impl Member {
    /// Registers this node as running and returns the addresses of the others. Restores the cluster's znodes if
    /// ZooKeeper has lost them.
    ///
    /// # Errors The tree belongs to another cluster, so this node must not serve.
    pub fn register(&self, tree: &mut dyn Tree, now_ms: i64) -> Result<Addresses, MembershipError> {
        for _ in 0..TRIES_MAX {
            let is_established = match read_cluster(tree)? {
                None => {
                    if let Some(id) = old_cluster(tree)? {
                        return Err(
                            self.foreign_tree_error(&format!("a cluster of Apache Kafka{id}"))
                        );
                    }
                    self.establish(tree, State::Running, None, now_ms)?
                }
                Some((cluster, _)) if cluster.id != self.cluster_id => {
                    return Err(self.foreign_tree_error(&format!("cluster {}", cluster.id)));
                }
                Some((cluster, _)) if cluster.state == State::Running => true,
                // A migrated cluster keeps its id regardless of which node migrates it.
                Some((cluster, _))
                    if cluster.state.awaits_founder()
                        && cluster.founder != self.running.identity =>
                {
                    return Err(self.other_founder_error(&cluster));
                }
                Some((cluster, version)) => set_state(tree, cluster, version, State::Running)?,
            };
            if is_established {
                self.claim(tree)?;
                self.revoke_only_node(tree)?;
                return read_running(tree);
            }
        }
        Err(contention_error())
    }

    /// A founder's identity is stored in its metadata directory, so it changes with that directory.
    fn other_founder_error(&self, cluster: &Cluster) -> MembershipError {
        let founder = cluster.founder_id;
        if cluster.state == State::Migrating && founder == self.node {
            return StorageError::MetadataDirChanged.into();
        }
        MembershipError::Retriable(format!("broker {founder} is migrating the cluster"))
    }

    fn foreign_tree_error(&self, other: &str) -> MembershipError {
        MembershipError::Rejected(format!(
            "it belongs to {other}, and this node's disk to cluster {}. Set zookeeper.connect to that cluster's \
             ZooKeeper and path. An unused path also works, as in HOST:2181/again, because the disk has all \
             required metadata",
            self.cluster_id
        ))
    }

    /// Claims the tree for this cluster in one transaction, so that no new node or Apache Kafka broker can interleave.
    /// Returns `false` on a conflict. `version` is the znode version of the cluster being replaced.
    pub(super) fn establish(
        &self,
        tree: &mut dyn Tree,
        state: State,
        version: Option<i32>,
        now_ms: i64,
    ) -> Result<bool, MembershipError> {
        for folder in nodes::FOLDERS.iter().chain(&["/cluster"]) {
            tree.ensure_path(folder)?;
        }
        let cluster = Cluster {
            id: self.cluster_id.clone(),
            founder: self.running.identity,
            founder_id: self.node,
            state,
            only_node: None,
        };
        let mut requests = vec![match version {
            Some(version) => set(nodes::CLUSTER, cluster.write(), version),
            None => create(nodes::CLUSTER, Some(cluster.write()), Mode::Persistent),
        }];
        // The second znode is persistent, so that an Apache Kafka broker that starts here cannot become the controller.
        for (path, data) in [
            (nodes::CLUSTER_ID, nodes::cluster_id(&self.cluster_id)),
            (nodes::CONTROLLER, nodes::controller(self.node, now_ms)),
        ] {
            requests.push(match tree.get(path)? {
                Some((_, stat)) if stat.owner != 0 => {
                    return Err(MembershipError::Retriable(
                        "an Apache Kafka controller is still registered".into(),
                    ));
                }
                Some((_, stat)) => set(path, data, stat.version),
                None => create(path, Some(data), Mode::Persistent),
            });
        }
        requests.extend(controller_epoch_request(tree, state)?);
        if tree.get(nodes::RUNNING)?.is_none() {
            requests.push(create(nodes::RUNNING, None, Mode::Persistent));
        }
        if state == State::Running {
            // The cluster is older than this tree. New nodes wait until its ids are restored (`used_ids`).
            requests.push(create(nodes::USED_IDS, None, Mode::Persistent));
        }
        requests.extend(self.claim_requests(tree)?);
        was_applied(tree.call(Request::Multi(requests)))
    }

    /// The requests that register this node as running, replacing any znode left by its previous session.
    fn claim_requests(&self, tree: &mut dyn Tree) -> Result<Vec<Request>, MembershipError> {
        let path = running_path(self.node);
        let data = Some(self.running.write());
        let create_request = create(&path, data, Mode::Ephemeral);
        let Some((earlier, stat)) = tree.get(&path)? else {
            return Ok(vec![create_request]);
        };
        let earlier = Running::read(&earlier);
        if earlier.as_ref() == Some(&self.running) && stat.owner == tree.session() {
            return Ok(Vec::new());
        }
        if let Some(other) = earlier.filter(|other| other.identity != self.running.identity) {
            let node = self.node;
            let host = other.host;
            let port = other.port;
            return Err(MembershipError::Retriable(format!(
                "another node, at {host}:{port}, runs as broker {node}: each node needs a unique broker.id"
            )));
        }
        let version = stat.version;
        Ok(vec![Request::Delete { path, version }, create_request])
    }

    fn claim(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        for _ in 0..TRIES_MAX {
            let claims = self.claim_requests(tree)?;
            if claims.is_empty() || was_applied(tree.call(Request::Multi(claims)))? {
                return Ok(());
            }
        }
        Err(contention_error())
    }

    /// Records the clean shutdown of the cluster's only node.
    pub(super) fn leave(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        if let Some((cluster, version)) = read_cluster(tree)?
            && cluster.id == self.cluster_id
        {
            set_state(tree, cluster, version, State::Left)?;
        }
        Ok(())
    }
}

/// The request that fences any pending writes of an old controller, if there was one. A new cluster resets the epoch,
/// by which [`read_cluster`] recognizes a migration.
fn controller_epoch_request(tree: &mut dyn Tree, state: State) -> Result<Option<Request>, Code> {
    let Some((data, stat)) = tree.get(nodes::CONTROLLER_EPOCH)? else {
        return Ok(None);
    };
    let next = match state {
        State::Founding => 0,
        _ => nodes::controller_epoch(&data).saturating_add(1),
    };
    let next = next.to_string().into_bytes();
    Ok(Some(set(nodes::CONTROLLER_EPOCH, next, stat.version)))
}

fn set_state(
    tree: &mut dyn Tree,
    cluster: Cluster,
    version: i32,
    state: State,
) -> Result<bool, MembershipError> {
    let cluster = Cluster { state, ..cluster };
    was_applied(tree.call(set(nodes::CLUSTER, cluster.write(), version)))
}
