//! A three-node cluster whose nodes can be stopped and restarted, and a client for it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use milena_protocol::describe_quorum_request::{PartitionData, TopicData};
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::metadata_response::{MetadataResponseBroker, MetadataResponsePartition};
use milena_protocol::{
    CreateTopicsRequest, DescribeQuorumRequest, InitProducerIdRequest, InitProducerIdResponse,
    MetadataRequest, MetadataResponse, Request, Str,
};

use crate::cluster::{node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::wire::Wire;

/// The client timeout for a node that may be paused.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Partitions in their order, and the addresses of nodes.
pub type View = (Vec<MetadataResponsePartition>, BTreeMap<i32, String>);

/// Three nodes, each both broker and controller. Clients bootstrap from any running node.
pub struct Cluster {
    pub node_dirs: Vec<NodeDir>,
    nodes: Vec<Option<Node>>,
    addresses: Arc<Mutex<Vec<Option<String>>>>,
    _slot: MutexGuard<'static, ()>,
}

/// At most six nodes run at a time. They are mostly idle, so a small machine can handle them.
static SLOTS: [Mutex<()>; 2] = [Mutex::new(()), Mutex::new(())];
static NEXT_SLOT: AtomicUsize = AtomicUsize::new(0);

impl Cluster {
    pub fn start() -> Cluster {
        Cluster::start_with(&[])
    }

    /// Starts a cluster with these keys in addition to the common ones.
    pub fn start_with(keys: &[(&str, &str)]) -> Cluster {
        Cluster::start_each(|node_dir| {
            let set = |node_dir: NodeDir, (key, value): &(&str, &str)| node_dir.with(key, value);
            keys.iter().fold(node_dir, set)
        })
    }

    /// Starts a cluster in which `customize` customizes each node.
    pub fn start_each(customize: impl Fn(NodeDir) -> NodeDir) -> Cluster {
        let slot = NEXT_SLOT.fetch_add(1, Ordering::Relaxed) % SLOTS.len();
        let slot = SLOTS[slot].lock().unwrap_or_else(PoisonError::into_inner);
        let ports = milena_testkit::free_ports::<3>();
        let voters = static_voters(&ports);
        let node_dirs = (1..=3).map(|id| {
            let node_dir = node_dir(id, "broker,controller", &ports)
                .with("controller.quorum.voters", &voters)
                .with("offsets.topic.replication.factor", "3")
                .with("broker.session.timeout.ms", "3000")
                .with("broker.heartbeat.interval.ms", "500")
                .with("replica.lag.time.max.ms", "5000");
            let node_dir = customize(node_dir);
            format(&node_dir);
            node_dir
        });
        let node_dirs: Vec<NodeDir> = node_dirs.collect();
        let starting: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
        let nodes: Vec<Node> = starting.into_iter().map(|s| s.wait_ready()).collect();
        let addresses = nodes.iter().map(|node| Some(node.address.clone()));
        let addresses = Arc::new(Mutex::new(addresses.collect()));
        Cluster {
            node_dirs,
            nodes: nodes.into_iter().map(Some).collect(),
            addresses,
            _slot: slot,
        }
    }

    pub fn node(&self, id: i32) -> &Node {
        self.nodes[id as usize - 1].as_ref().expect("it runs")
    }

    pub fn kill(&mut self, id: i32) {
        self.take(id).kill();
    }

    /// Takes a node and removes it from the clients' address list.
    pub fn take(&mut self, id: i32) -> Node {
        let at = id as usize - 1;
        self.addresses.lock().unwrap()[at] = None;
        self.nodes[at].take().expect("it runs")
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(&mut self, id: i32) {
        let at = id as usize - 1;
        self.addresses.lock().unwrap()[at] = None;
        self.nodes[at].take().expect("it runs").stop();
    }

    pub fn restart(&mut self, id: i32) {
        let at = id as usize - 1;
        let node = self.node_dirs[at].start();
        self.addresses.lock().unwrap()[at] = Some(node.address.clone());
        self.nodes[at] = Some(node);
    }

    /// Replaces the node's directory with a new one that has a different id.
    pub fn lose_disk(&self, id: i32) {
        let node_dir = &self.node_dirs[id as usize - 1];
        std::fs::remove_dir_all(node_dir.data()).expect("it is removed");
        std::fs::create_dir(node_dir.data()).expect("it is made");
        format(node_dir);
    }

    /// Formats one new log directory of the node.
    pub fn format_new_disk(&self, id: i32) {
        format(&self.node_dirs[id as usize - 1]);
    }

    pub fn client(&self) -> Client {
        Client(self.addresses.clone())
    }

    /// Kills all nodes. Written data survives in the page cache.
    pub fn kill_all(&mut self) {
        self.nodes
            .iter_mut()
            .filter_map(Option::take)
            .for_each(Node::kill);
    }

    /// The bytes of one partition's log at a node.
    pub fn log(&self, id: i32, topic: &str, partition: i32) -> Vec<u8> {
        let node_dir = &self.node_dirs[id as usize - 1];
        let dir = node_dir.data().join(format!("{topic}-{partition}"));
        let files = std::fs::read_dir(&dir).expect("it is there");
        let mut files: Vec<PathBuf> = files.map(|f| f.unwrap().path()).collect();
        files.retain(|f| f.extension().is_some_and(|e| e == "log"));
        files.sort();
        let bytes = files.iter().map(|f| std::fs::read(f).expect("it is there"));
        bytes.flatten().collect()
    }
}

fn format(node_dir: &NodeDir) {
    node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
}

/// A client that uses any node that responds.
#[derive(Clone)]
pub struct Client(Arc<Mutex<Vec<Option<String>>>>);

impl Client {
    /// Creates a client for the running nodes among these addresses.
    pub fn new(addresses: Arc<Mutex<Vec<Option<String>>>>) -> Client {
        Client(addresses)
    }

    pub fn any(&self) -> Option<Wire> {
        let known: Vec<String> = self.0.lock().unwrap().iter().flatten().cloned().collect();
        known.iter().find_map(|address| Wire::try_connect(address))
    }

    /// A connection to each node that runs.
    pub fn all(&self) -> impl Iterator<Item = Wire> {
        let known: Vec<String> = self.0.lock().unwrap().iter().flatten().cloned().collect();
        known
            .into_iter()
            .filter_map(|address| Wire::try_connect(&address))
    }

    fn responses<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> impl Iterator<Item = R::Response> {
        let known: Vec<String> = self.0.lock().unwrap().iter().flatten().cloned().collect();
        known.into_iter().filter_map(move |address| {
            let wire = Wire::try_connect(&address)?;
            wire.with_timeout(CLIENT_TIMEOUT).try_call(request, version)
        })
    }

    /// Returns the first response that arrives in time.
    pub fn call<R: Request>(&self, request: &R, version: i16) -> Option<R::Response> {
        self.responses(request, version).next()
    }

    /// Each responding node's view of the topic, or `None` if the node lacks the topic.
    fn views(&self, name: &str) -> Vec<Option<View>> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(Str::copy(name)),
                ..MetadataRequestTopic::default()
            }]),
            ..MetadataRequest::default()
        };
        let view = |mut response: MetadataResponse| {
            let at = |b: &MetadataResponseBroker| (b.node_id, format!("{}:{}", b.host, b.port));
            let nodes = response.brokers.iter().map(at).collect();
            let topic = response.topics.pop().filter(|t| t.error_code == 0)?;
            let mut partitions = topic.partitions;
            partitions.sort_by_key(|p| p.partition_index);
            Some((partitions, nodes))
        };
        self.responses(&request, 12).map(view).collect()
    }

    /// The topic's partitions and the node addresses, from the node with the newest leaders. A partitioned node may be
    /// stale.
    pub fn topic(&self, name: &str) -> Option<View> {
        let latest = |(partitions, _): &View| -> i64 {
            let epochs = partitions.iter().map(|p| i64::from(p.leader_epoch));
            epochs.sum()
        };
        self.views(name).into_iter().flatten().max_by_key(latest)
    }

    pub fn leader(&self, topic: &str, partition: i32) -> Option<(i32, String)> {
        let (partitions, nodes) = self.topic(topic)?;
        let partition = partitions.get(partition as usize)?;
        let leader = partition.leader_id;
        nodes.get(&leader).map(|at| (leader, at.clone()))
    }

    /// The leader, once it serves offset lookups. Other nodes may name it before it has applied its election.
    pub fn serving_leader(&self, topic: &str, partition: i32) -> Option<(i32, String)> {
        const LATEST: i64 = -1;
        let (leader, address) = self.leader(topic, partition)?;
        let (error_code, ..) = Wire::try_connect(&address)?.list_offset(topic, partition, LATEST);
        (error_code == 0).then_some((leader, address))
    }

    /// Returns `Some` if all nodes report every replica of every partition as in sync.
    pub fn all_in_sync(&self, topic: &str) -> Option<()> {
        let is_in_sync = |p: &MetadataResponsePartition| {
            p.isr_nodes.len() == p.replica_nodes.len() && p.leader_id >= 0
        };
        let views = self.views(topic);
        let seen = |view: &Option<View>| {
            let partitions = view.as_ref().map(|(partitions, _)| partitions);
            partitions.is_some_and(|all| !all.is_empty() && all.iter().all(is_in_sync))
        };
        (!views.is_empty() && views.iter().all(seen)).then_some(())
    }

    /// Creates a topic with the given replica assignment, and waits until the replicas are in sync.
    pub fn create_topic(&self, name: &str, replicas: &[&[i32]], min_insync: i32) {
        let assignment = |(at, brokers): (usize, &&[i32])| CreatableReplicaAssignment {
            partition_index: at as i32,
            broker_ids: brokers.to_vec(),
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: Str::copy(name),
                num_partitions: -1,
                replication_factor: -1,
                assignments: replicas.iter().enumerate().map(assignment).collect(),
                configs: vec![CreatableTopicConfig {
                    name: "min.insync.replicas".into(),
                    value: Some(min_insync.to_string().into()),
                }],
                is_mirror: false,
            }],
            timeout_ms: 20_000,
            ..CreateTopicsRequest::default()
        };
        let response = self.call(&request, 7).expect("a node responds");
        let topic = &response.topics[0];
        assert_eq!(topic.error_code, 0, "{:?}", topic.error_message);
        until("all replicas in sync", || self.all_in_sync(name));
    }

    /// The node whose controller is active.
    pub fn active_controller(&self) -> Option<i32> {
        let request = DescribeQuorumRequest {
            topics: vec![TopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![PartitionData::default()],
            }],
        };
        let responses = self.responses(&request, 2);
        let partitions =
            responses.filter_map(|mut response| response.topics.pop()?.partitions.pop());
        let with_leader = partitions.filter(|p| p.error_code == 0 && p.leader_id > 0);
        let latest = with_leader.max_by_key(|p| p.leader_epoch);
        latest.map(|partition| partition.leader_id)
    }

    pub fn producer_id(&self) -> InitProducerIdResponse {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..InitProducerIdRequest::default()
        };
        until("a producer id", || {
            self.call(&request, 4)
                .filter(|response| response.error_code == 0)
        })
    }
}
