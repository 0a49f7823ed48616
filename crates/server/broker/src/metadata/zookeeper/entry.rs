//! Founding or joining a cluster through ZooKeeper.
//!
//! 1. A new node has an identity on its disk. It tries to create the znode `/milena` with it, and exactly one node
//!    succeeds: the founder.
//! 2. The founder formats its disk and then marks the cluster as running. Until then no node serves or joins, so a
//!    crashed founder can resume, and one that never returns is replaced.
//! 3. The other nodes join the running controllers. A node with metadata on its disk skips these steps and registers in
//!    ZooKeeper when it can.
//!
//! Neither the number of nodes nor their start order has to be configured.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use milena_zookeeper::nodes::{self, Cluster, Running, State};
use milena_zookeeper::{ANY_VERSION, Answer, Code, Mode, Request, Tree};

use super::used_ids;

/// The maximum number of attempts when racing with other nodes.
pub(super) const TRIES_MAX: u32 = 10;

/// Controller addresses by node id.
pub type Addresses = BTreeMap<i32, (String, u16)>;

/// A node without metadata.
#[derive(Clone, Debug)]
pub struct Newcomer {
    /// Already stored on its disk.
    pub running: Running,
    /// The id of the cluster that it would found.
    pub cluster_id: String,
    /// `broker.id`. If it is `None`, ZooKeeper assigns one.
    pub node: Option<i32>,
    /// `reserved.broker.max.id`.
    pub reserved_id_max: i32,
    /// A cluster whose disks are lost.
    pub forget: Option<String>,
    /// Whether the wait for a stopped single-node cluster has expired.
    pub replaces_left: bool,
}

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub cluster_id: String,
    pub node: i32,
    pub running: Running,
}

/// A new node that has founded or joined a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entered {
    pub member: Member,
    /// Whether it is the cluster's first node, which must call [`Member::appear`] before serving.
    pub is_founder: bool,
    pub controllers: Addresses,
}

/// Why a node is in no cluster yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// ZooKeeper did not respond, or returned an unexpected error.
    Unheard(Code),
    /// A temporary condition. The caller should retry.
    Waits(String),
    /// The cluster's only node shut down cleanly and may return.
    Left(String),
    Refused(String),
}

impl From<Code> for Trouble {
    fn from(code: Code) -> Trouble {
        Trouble::Unheard(code)
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Unheard(code) => code.fmt(f),
            Trouble::Waits(why) | Trouble::Left(why) | Trouble::Refused(why) => f.write_str(why),
        }
    }
}

pub(super) fn busy() -> Trouble {
    Trouble::Waits("its tree keeps being modified concurrently".into())
}

/// Founds a cluster or joins the existing one. A new node keeps its assigned id for the next attempt.
pub fn enter(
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
            if !may_replace(tree, newcomer, cluster)? {
                return join(tree, newcomer, cluster);
            }
        } else if let Some(id) = old_cluster(tree)? {
            return Err(Trouble::Waits(format!(
                "it belongs to a cluster of Apache Kafka{id}, and there is no data of that cluster here. Start \
                 Milena on the directories of its brokers first. To create a new cluster alongside it, use a \
                 separate path, as in zookeeper.connect=HOST:2181/milena"
            )));
        }
        let node = match newcomer.node {
            Some(node) => node,
            None => generate_id(tree, newcomer, &BTreeSet::new())?,
        };
        let member = newcomer.member(node, &newcomer.cluster_id);
        let version = known.map(|(_, version)| version);
        if member.establish(tree, State::Founding, version, now_ms)? {
            return Ok(Entered {
                member,
                is_founder: true,
                controllers: Addresses::new(),
            });
        }
    }
    Err(busy())
}

/// The cluster that this tree belongs to, and the version of its znode.
pub(super) fn read_cluster(tree: &mut dyn Tree) -> Result<Option<(Cluster, i32)>, Trouble> {
    let Some((data, stat)) = tree.get(nodes::CLUSTER)? else {
        return Ok(None);
    };
    let cluster = Cluster::read(&data);
    let unread = || Trouble::Refused(format!("{} there can't be read", nodes::CLUSTER));
    Ok(Some((cluster.ok_or_else(unread)?, stat.version)))
}

/// Whether the tree belongs to this cluster.
pub(super) fn is_of(tree: &mut dyn Tree, cluster_id: &str) -> Result<bool, Trouble> {
    let known = read_cluster(tree)?;
    Ok(known.is_some_and(|(cluster, _)| cluster.id == cluster_id))
}

/// Reads the cluster id, which Apache Kafka and Milena store in the same znode.
pub(super) fn read_cluster_id(tree: &mut dyn Tree) -> Result<Option<String>, Code> {
    let known = tree.get(nodes::CLUSTER_ID)?;
    Ok(known.and_then(|(data, _)| nodes::read_cluster_id(&data)))
}

/// The parenthesized id of an Apache Kafka cluster in this tree, if any. Znodes that Milena mirrored for old tools do
/// not count.
fn old_cluster(tree: &mut dyn Tree) -> Result<Option<String>, Trouble> {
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
    // Another new node may have arrived between these reads.
    let is_old = is_used && tree.get(nodes::CLUSTER)?.is_none();
    let id = id.and_then(|(data, _)| nodes::read_cluster_id(&data));
    Ok(is_old.then(|| id.map_or(String::new(), |id| format!(" ({id})"))))
}

/// Resumes founding after a restart. The founder's disk may not be formatted yet.
pub(super) fn go_on(
    tree: &mut dyn Tree,
    newcomer: &Newcomer,
    cluster: &Cluster,
) -> Result<Entered, Trouble> {
    let member = newcomer.member(cluster.founder_id, &cluster.id);
    member.claim(tree)?;
    Ok(Entered {
        member,
        is_founder: true,
        controllers: Addresses::new(),
    })
}

/// Whether a new cluster may replace this one. None of its nodes may be running, and it must have never served, been
/// abandoned by its only node, or been declared lost by the operator.
pub(super) fn may_replace(
    tree: &mut dyn Tree,
    newcomer: &Newcomer,
    cluster: &Cluster,
) -> Result<bool, Trouble> {
    let is_over = match cluster.state {
        State::Founding => true,
        State::Running | State::Formatted => false,
        State::Left => newcomer.replaces_left,
    };
    let is_forgotten = newcomer.forget.as_ref() == Some(&cluster.id);
    Ok((is_over || is_forgotten) && tree.children(nodes::RUNNING, false)?.is_empty())
}

pub(super) fn join(
    tree: &mut dyn Tree,
    newcomer: &mut Newcomer,
    cluster: &Cluster,
) -> Result<Entered, Trouble> {
    let id = &cluster.id;
    if cluster.state == State::Founding {
        let founder = cluster.founder_id;
        return Err(Trouble::Waits(format!(
            "broker {founder} is creating cluster {id} there and is not ready"
        )));
    }
    if cluster.state == State::Formatted {
        return Err(Trouble::Refused(format!(
            "cluster {id} was taken over by kafka-storage.sh format --from-zookeeper, so its nodes start without ZooKeeper. \
             Format this one in the same way"
        )));
    }
    let controllers = read_running(tree)?;
    if controllers.is_empty() {
        let why = format!("it belongs to cluster {id}, and none of that cluster's nodes runs");
        return Err(match cluster.state {
            State::Left => Trouble::Left(why),
            _ => Trouble::Waits(format!(
                "{why}. If their disks are lost, zookeeper.forget.cluster={id} founds a new one"
            )),
        });
    }
    let node = match newcomer.node {
        Some(node) => node,
        None => {
            let used = used_ids::read(tree)?;
            generate_id(tree, newcomer, &used)?
        }
    };
    let member = newcomer.member(node, id);
    member.claim(tree)?;
    Ok(Entered {
        member,
        is_founder: false,
        controllers,
    })
}

/// Takes the next id above `reserved.broker.max.id` from the counter that Apache Kafka's brokers use, and skips the
/// ids in `used`.
fn generate_id(
    tree: &mut dyn Tree,
    newcomer: &mut Newcomer,
    used: &BTreeSet<i32>,
) -> Result<i32, Trouble> {
    tree.make(nodes::BROKER_SEQUENCE)?;
    for _ in 0..=used.len() {
        let next = Request::Set {
            path: nodes::BROKER_SEQUENCE.to_owned(),
            data: None,
            version: ANY_VERSION,
        };
        let Answer::Stat(stat) = tree.ask(next)? else {
            return Err(Trouble::Unheard(Code::NoNode));
        };
        let node = newcomer.reserved_id_max.saturating_add(stat.version);
        if !used.contains(&node) {
            newcomer.node = Some(node);
            return Ok(node);
        }
    }
    Err(Trouble::Refused(
        "there is no unused broker id above reserved.broker.max.id: set broker.id".into(),
    ))
}

fn running_path(node: i32) -> String {
    format!("{}/{node}", nodes::RUNNING)
}

/// Reads the controller addresses of the running nodes, and watches the list.
pub(super) fn read_running(tree: &mut dyn Tree) -> Result<Addresses, Trouble> {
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

/// Whether a conditional update succeeded. Returns false if another node won the race.
pub(super) fn decided(asked: Result<Answer, Code>) -> Result<bool, Trouble> {
    match asked {
        Ok(_) => Ok(true),
        Err(Code::NodeExists | Code::BadVersion | Code::NoNode) => Ok(false),
        Err(code) => Err(code.into()),
    }
}

impl Newcomer {
    pub(super) fn member(&self, node: i32, cluster_id: &str) -> Member {
        Member {
            cluster_id: cluster_id.to_owned(),
            node,
            running: self.running.clone(),
        }
    }
}

impl Member {
    /// Registers this node as running and returns the addresses of the others. Restores the cluster's znodes if
    /// ZooKeeper lacks them.
    ///
    /// # Errors
    ///
    /// Fails if the tree belongs to another cluster, in which case this node must not serve.
    pub fn appear(&self, tree: &mut dyn Tree, now_ms: i64) -> Result<Addresses, Trouble> {
        for _ in 0..TRIES_MAX {
            let told = match read_cluster(tree)? {
                None => {
                    if let Some(id) = old_cluster(tree)? {
                        return Err(self.is_elsewhere(&format!("a cluster of Apache Kafka{id}")));
                    }
                    self.establish(tree, State::Running, None, now_ms)?
                }
                Some((cluster, _)) if cluster.id != self.cluster_id => {
                    return Err(self.is_elsewhere(&format!("cluster {}", cluster.id)));
                }
                Some((cluster, _)) if cluster.state == State::Running => true,
                // An old cluster keeps its id, whichever node takes it over.
                Some((cluster, _))
                    if cluster.state == State::Founding
                        && cluster.founder != self.running.identity =>
                {
                    let founder = cluster.founder_id;
                    return Err(Trouble::Waits(format!("broker {founder} takes it over")));
                }
                Some((cluster, version)) => mark(tree, cluster, version, State::Running)?,
            };
            if told {
                self.claim(tree)?;
                return read_running(tree);
            }
        }
        Err(busy())
    }

    fn is_elsewhere(&self, other: &str) -> Trouble {
        Trouble::Refused(format!(
            "it belongs to {other}, and this node's disk to cluster {}. Set zookeeper.connect to that cluster's \
             ZooKeeper and path. An unused path also works, as in HOST:2181/again, because the disk has all \
             required metadata",
            self.cluster_id
        ))
    }

    /// Claims the tree atomically, so that neither a new node nor an Apache Kafka broker can interleave. Returns false
    /// if one got there first. `version` is the znode version of the cluster being replaced.
    pub(super) fn establish(
        &self,
        tree: &mut dyn Tree,
        state: State,
        version: Option<i32>,
        now_ms: i64,
    ) -> Result<bool, Trouble> {
        for folder in nodes::FOLDERS.iter().chain(&["/cluster"]) {
            tree.make(folder)?;
        }
        let cluster = Cluster {
            id: self.cluster_id.clone(),
            founder: self.running.identity,
            founder_id: self.node,
            state,
        };
        let mut requests = vec![match version {
            Some(version) => set(nodes::CLUSTER, cluster.write(), version),
            None => create(nodes::CLUSTER, Some(cluster.write()), Mode::Persistent),
        }];
        // The second znode is persistent, so that an Apache Kafka broker that starts here cannot become a leader.
        for (path, data) in [
            (nodes::CLUSTER_ID, nodes::cluster_id(&self.cluster_id)),
            (nodes::CONTROLLER, nodes::controller(self.node, now_ms)),
        ] {
            requests.push(match tree.get(path)? {
                Some((_, stat)) if stat.owner != 0 => {
                    return Err(Trouble::Waits(
                        "it still has a controller of Apache Kafka".into(),
                    ));
                }
                Some((_, stat)) => set(path, data, stat.version),
                None => create(path, Some(data), Mode::Persistent),
            });
        }
        // Bumping the epoch fences any pending writes of an old controller.
        if let Some((data, stat)) = tree.get(nodes::CONTROLLER_EPOCH)? {
            let next = nodes::controller_epoch(&data).saturating_add(1);
            let next = next.to_string().into_bytes();
            requests.push(set(nodes::CONTROLLER_EPOCH, next, stat.version));
        }
        if tree.get(nodes::RUNNING)?.is_none() {
            requests.push(create(nodes::RUNNING, None, Mode::Persistent));
        }
        if state == State::Running {
            // The cluster is older than this tree. New nodes wait until its ids are restored (`used_ids`).
            requests.push(create(nodes::USED_IDS, None, Mode::Persistent));
        }
        requests.extend(self.claims(tree)?);
        decided(tree.ask(Request::Multi(requests)))
    }

    /// The requests that register this node as running, replacing the znode of its own earlier session if necessary.
    fn claims(&self, tree: &mut dyn Tree) -> Result<Vec<Request>, Trouble> {
        let path = running_path(self.node);
        let data = Some(self.running.write());
        let own = create(&path, data, Mode::Ephemeral);
        let Some((earlier, stat)) = tree.get(&path)? else {
            return Ok(vec![own]);
        };
        let earlier = Running::read(&earlier);
        if earlier.as_ref() == Some(&self.running) && stat.owner == tree.session() {
            return Ok(Vec::new());
        }
        if let Some(other) = earlier.filter(|other| other.identity != self.running.identity) {
            let (node, host, port) = (self.node, other.host, other.port);
            return Err(Trouble::Waits(format!(
                "another node, at {host}:{port}, runs as broker {node}: each node needs a unique broker.id"
            )));
        }
        let version = stat.version;
        Ok(vec![Request::Delete { path, version }, own])
    }

    fn claim(&self, tree: &mut dyn Tree) -> Result<(), Trouble> {
        for _ in 0..TRIES_MAX {
            let claims = self.claims(tree)?;
            if claims.is_empty() || decided(tree.ask(Request::Multi(claims)))? {
                return Ok(());
            }
        }
        Err(busy())
    }

    /// Records the clean shutdown of the cluster's only node.
    pub(super) fn leave(&self, tree: &mut dyn Tree) -> Result<(), Trouble> {
        if let Some((cluster, version)) = read_cluster(tree)?
            && cluster.id == self.cluster_id
        {
            mark(tree, cluster, version, State::Left)?;
        }
        Ok(())
    }
}

fn mark(
    tree: &mut dyn Tree,
    cluster: Cluster,
    version: i32,
    state: State,
) -> Result<bool, Trouble> {
    let cluster = Cluster { state, ..cluster };
    decided(tree.ask(set(nodes::CLUSTER, cluster.write(), version)))
}
