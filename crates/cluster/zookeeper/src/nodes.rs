//! The formats of the znodes that Apache Kafka's brokers and tools use, and of Milena's three znode types under
//! [`CLUSTER`].

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Uuid};
use serde_json::{Value, json};

/// Identifies the cluster that this tree belongs to. The node that creates this znode founds the cluster.
pub const CLUSTER: &str = "/milena";
/// Each running node has a child here, named by its id.
pub const RUNNING: &str = "/milena/nodes";
/// The broker ids that the cluster has used. It has no data while a tree that was lost is being restored.
pub const USED_IDS: &str = "/milena/ids";
pub const CLUSTER_ID: &str = "/cluster/id";
pub const CONTROLLER: &str = "/controller";
pub const CONTROLLER_EPOCH: &str = "/controller_epoch";
pub const BROKER_IDS: &str = "/brokers/ids";
pub const BROKER_TOPICS: &str = "/brokers/topics";
/// Its version is the last generated broker id minus `reserved.broker.max.id`.
pub const BROKER_SEQUENCE: &str = "/brokers/seqid";
pub const TOPIC_CONFIGS: &str = "/config/topics";
pub const BROKER_CONFIGS: &str = "/config/brokers";
pub const USERS: &str = "/config/users";
pub const CLIENTS: &str = "/config/clients";
pub const ADDRESSES: &str = "/config/ips";
/// The entity name for defaults.
pub const DEFAULT: &str = "<default>";
pub const LITERAL_ACLS: &str = "/kafka-acl";
pub const PREFIXED_ACLS: &str = "/kafka-acl-extended/prefixed";
pub const TOKENS: &str = "/delegation_token/tokens";
pub const PRODUCER_IDS: &str = "/latest_producer_id_block";
/// Offsets of clients from before Kafka 0.9.
pub const CONSUMERS: &str = "/consumers";
/// The state of Apache Kafka's own migration to KRaft.
pub const MIGRATION: &str = "/migration";
/// Topic deletions and reassignments requested by old tools.
pub const DELETIONS: &str = "/admin/delete_topics";
pub const REASSIGNMENTS: &str = "/admin/reassign_partitions";

/// Paths without data that brokers expect.
pub const FOLDERS: &[&str] = &[
    BROKER_IDS,
    BROKER_TOPICS,
    BROKER_SEQUENCE,
    TOPIC_CONFIGS,
    BROKER_CONFIGS,
];

/// The content of [`CLUSTER`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    pub id: String,
    /// The identity of the founding node, which exists before it has a node id.
    pub founder: Uuid,
    pub founder_id: BrokerId,
    pub state: State,
    /// Set while the cluster has only one node, so that it can be replaced even if it was killed.
    pub only_node: Option<OnlyNode>,
}

/// The only node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnlyNode {
    pub id: BrokerId,
    /// The addresses that it advertises to clients.
    pub advertised: String,
    /// The address of its controller.
    pub host: String,
    pub port: u16,
}

impl OnlyNode {
    fn read(value: &Value) -> Option<OnlyNode> {
        Some(OnlyNode {
            id: broker_id(&value["id"])?,
            advertised: value["advertised"].as_str()?.to_owned(),
            host: value["host"].as_str()?.to_owned(),
            port: value["port"].as_u64()?.try_into().ok()?,
        })
    }
}

/// The lifecycle state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No node is serving yet, and none may join: the founder's disk may still be empty.
    Founding,
    Running,
    /// Its only node has shut down cleanly.
    Left,
    /// `kafka-storage format` has migrated the cluster. Its nodes start from their own properties files, without
    /// ZooKeeper.
    Formatted,
}

impl State {
    const ALL: [(State, &str); 4] = [
        (State::Founding, "founding"),
        (State::Running, "running"),
        (State::Left, "left"),
        (State::Formatted, "formatted"),
    ];

    fn name(self) -> &'static str {
        let entry = State::ALL.iter().find(|(state, _)| *state == self);
        entry.map_or("", |(_, name)| name)
    }

    fn from_name(name: &str) -> Option<State> {
        let entry = State::ALL
            .iter()
            .find(|(_, state_name)| *state_name == name);
        entry.map(|(state, _)| *state)
    }
}

/// The content of a node below [`RUNNING`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    pub identity: Uuid,
    /// The address of the node's controller.
    pub host: String,
    pub port: u16,
}

impl Cluster {
    pub fn write(&self) -> Vec<u8> {
        let mut text = json!({
            "version": 1,
            "cluster": self.id,
            "founder": self.founder.to_string(),
            "founderid": self.founder_id.0,
            "state": self.state.name(),
        });
        if let Some(node) = &self.only_node {
            text["onlynode"] = json!({
                "id": node.id.0,
                "advertised": node.advertised,
                "host": node.host,
                "port": node.port,
            });
        }
        text.to_string().into_bytes()
    }

    pub fn read(data: &[u8]) -> Option<Cluster> {
        let value: Value = serde_json::from_slice(data).ok()?;
        Some(Cluster {
            id: value["cluster"].as_str()?.to_owned(),
            founder: value["founder"].as_str()?.parse().ok()?,
            founder_id: broker_id(&value["founderid"])?,
            state: State::from_name(value["state"].as_str()?)?,
            only_node: OnlyNode::read(&value["onlynode"]),
        })
    }
}

impl Running {
    pub fn write(&self) -> Vec<u8> {
        let text = json!({
            "version": 1,
            "identity": self.identity.to_string(),
            "host": self.host,
            "port": self.port,
        });
        text.to_string().into_bytes()
    }

    pub fn read(data: &[u8]) -> Option<Running> {
        let value: Value = serde_json::from_slice(data).ok()?;
        Some(Running {
            identity: value["identity"].as_str()?.parse().ok()?,
            host: value["host"].as_str()?.to_owned(),
            port: value["port"].as_u64()?.try_into().ok()?,
        })
    }
}

/// The content of [`USED_IDS`].
pub fn used_ids(ids: &BTreeSet<BrokerId>) -> Vec<u8> {
    let ids: Vec<i32> = ids.iter().map(|id| id.0).collect();
    json!({ "version": 1, "ids": ids }).to_string().into_bytes()
}

pub fn read_used_ids(data: &[u8]) -> Option<BTreeSet<BrokerId>> {
    let value: Value = serde_json::from_slice(data).ok()?;
    let ids = value["ids"].as_array()?.iter();
    ids.map(broker_id).collect()
}

fn broker_id(value: &Value) -> Option<BrokerId> {
    value.as_i64()?.try_into().ok().map(BrokerId)
}

/// The content of [`CLUSTER_ID`].
pub fn cluster_id(id: &str) -> Vec<u8> {
    json!({ "version": "1", "id": id }).to_string().into_bytes()
}

pub fn read_cluster_id(data: &[u8]) -> Option<String> {
    let value: Value = serde_json::from_slice(data).ok()?;
    Some(value["id"].as_str()?.to_owned())
}

/// Parses [`CONTROLLER_EPOCH`]. Returns 0 if it is not a number.
pub fn controller_epoch(data: &[u8]) -> i32 {
    let text = std::str::from_utf8(data).unwrap_or_default();
    text.trim().parse().unwrap_or(0)
}

/// The content of [`CONTROLLER`]. Apache Kafka brokers ignore the field that marks it as Milena's.
pub fn controller(broker: BrokerId, now_ms: i64) -> Vec<u8> {
    let time = now_ms.to_string();
    let text = json!({ "version": 1, "brokerid": broker.0, "timestamp": time, "milena": true });
    text.to_string().into_bytes()
}

/// Whether Milena wrote this controller znode.
pub fn is_own_controller(data: &[u8]) -> bool {
    let value: Option<Value> = serde_json::from_slice(data).ok();
    value.is_some_and(|value| value["milena"] == true)
}

/// Whether [`CONTROLLER`] was written during Apache Kafka's own migration, in which a KRaft controller manages the old
/// brokers.
pub fn is_kraft_controller(data: &[u8]) -> bool {
    let value: Option<Value> = serde_json::from_slice(data).ok();
    let epoch = value.and_then(|value| value["kraftControllerEpoch"].as_i64());
    epoch.is_some_and(|epoch| epoch >= 0)
}

/// The human-readable address of a broker under [`BROKER_IDS`].
pub fn address(data: &[u8]) -> Option<String> {
    let value: Value = serde_json::from_slice(data).ok()?;
    match (value["host"].as_str(), value["port"].as_u64()) {
        (Some(host), Some(port)) => Some(format!("{host}:{port}")),
        _ => {
            let endpoint = value["endpoints"][0].as_str()?;
            endpoint
                .split_once("://")
                .map(|(_, address)| address.to_owned())
        }
    }
}

/// The security protocol and the address of each listener of a broker under [`BROKER_IDS`].
pub fn endpoints(data: &[u8]) -> Vec<(String, String)> {
    let value: Value = serde_json::from_slice(data).unwrap_or_default();
    let endpoint = |endpoint: &Value| {
        let (name, address) = endpoint.as_str()?.split_once("://")?;
        let protocol = value["listener_security_protocol_map"][name].as_str();
        Some((protocol.unwrap_or(name).to_owned(), address.to_owned()))
    };
    let all = value["endpoints"].as_array().into_iter().flatten();
    all.filter_map(endpoint).collect()
}

/// A broker's listener, as published to tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    pub protocol: &'static str,
    pub host: String,
    pub port: u16,
}

/// The content of a znode under [`BROKER_IDS`]. Old tools read `host` and `port`, which are those of the first
/// PLAINTEXT listener.
pub fn broker(listeners: &[Listener], rack: Option<&str>, now_ms: i64) -> Vec<u8> {
    let plain = listeners.iter().find(|l| l.protocol == "PLAINTEXT");
    let endpoints = listeners
        .iter()
        .map(|l| format!("{}://{}:{}", l.name, l.host, l.port));
    let protocols = listeners.iter().map(|l| (l.name.as_str(), l.protocol));
    let mut text = json!({
        "version": 4,
        "host": plain.map(|l| l.host.as_str()),
        "port": plain.map_or(-1, |l| i32::from(l.port)),
        "endpoints": endpoints.collect::<Vec<_>>(),
        "listener_security_protocol_map": protocols.collect::<BTreeMap<_, _>>(),
        "jmx_port": -1,
        "timestamp": now_ms.to_string(),
    });
    if let Some(rack) = rack {
        text["rack"] = rack.into();
    }
    text.to_string().into_bytes()
}

/// The replica assignment of a topic, by partition.
pub type Replicas = BTreeMap<String, Vec<i32>>;

/// A node below [`BROKER_TOPICS`].
pub fn topic(id: Uuid, replicas: &Replicas, adding: &Replicas, removing: &Replicas) -> Vec<u8> {
    let text = json!({
        "version": 3,
        "topic_id": id.to_string(),
        "partitions": replicas,
        "adding_replicas": adding,
        "removing_replicas": removing,
    });
    text.to_string().into_bytes()
}

/// The node `partitions/N/state` of a topic.
pub fn partition(
    leader: BrokerId,
    leader_epoch: i32,
    isr: &[BrokerId],
    controller_epoch: i32,
) -> Vec<u8> {
    let text = json!({
        "version": 1,
        "controller_epoch": controller_epoch,
        "leader": leader.0,
        "leader_epoch": leader_epoch,
        "isr": BrokerId::to_wire(isr),
    });
    text.to_string().into_bytes()
}

/// A node below [`TOPIC_CONFIGS`] or [`BROKER_CONFIGS`].
pub fn config<'a>(values: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let values: BTreeMap<&str, &str> = values.collect();
    let text = json!({ "version": 1, "config": values });
    text.to_string().into_bytes()
}

/// Parses the values of a config znode. Numbers may be unquoted.
pub fn config_values(data: &[u8]) -> Option<BTreeMap<String, String>> {
    let value: Value = serde_json::from_slice(data).ok()?;
    let values = value["config"].as_object()?.iter();
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    Some(values.map(|(k, v)| (k.clone(), text(v))).collect())
}
