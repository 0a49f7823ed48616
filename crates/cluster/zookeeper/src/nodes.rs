//! The formats of the znodes that Apache Kafka's brokers and tools use, and of Milena's three znode types under
//! [`CLUSTER`].

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Uuid};
use milena_stored_json::{OrDefault, parse, to_bytes};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::{
    BrokerJson, ClusterIdJson, ClusterJson, ConfigJson, ControllerJson, OnlyNodeJson,
    PartitionStateJson, RunningJson, TopicJson, UsedIdsJson,
};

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

/// The lifecycle state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// No node is serving yet, and none may join: the founder's disk may still be empty.
    Founding,
    /// As `Founding`, but the tree has the only copy of an old cluster's metadata. Before 0.6.0, a migration also had the
    /// state `Founding`.
    Migrating,
    Running,
    /// Its only node has shut down cleanly.
    Left,
    /// `kafka-storage format` has migrated the cluster. Its nodes start from their own properties files, without
    /// ZooKeeper.
    Formatted,
}

impl State {
    /// Whether the founder has not finished formatting its disk.
    pub fn awaits_founder(self) -> bool {
        matches!(self, State::Founding | State::Migrating)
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
        let only_node = self.only_node.clone().map(|node| OnlyNodeJson {
            id: node.id.0,
            advertised: node.advertised,
            host: node.host,
            port: node.port,
        });
        to_bytes(&ClusterJson {
            version: 1,
            cluster: self.id.clone(),
            founder: self.founder.to_string(),
            founderid: self.founder_id.0,
            state: self.state,
            onlynode: only_node,
        })
    }

    pub fn read(data: &[u8]) -> Option<Cluster> {
        let stored: ClusterJson = parse(data).ok()?;
        let only_node = stored.onlynode.map(|node| OnlyNode {
            id: BrokerId(node.id),
            advertised: node.advertised,
            host: node.host,
            port: node.port,
        });
        Some(Cluster {
            id: stored.cluster,
            founder: stored.founder.parse().ok()?,
            founder_id: BrokerId(stored.founderid),
            state: stored.state,
            only_node,
        })
    }
}

impl Running {
    pub fn write(&self) -> Vec<u8> {
        to_bytes(&RunningJson {
            version: 1,
            identity: self.identity.to_string(),
            host: self.host.clone(),
            port: self.port,
        })
    }

    pub fn read(data: &[u8]) -> Option<Running> {
        let stored: RunningJson = parse(data).ok()?;
        Some(Running {
            identity: stored.identity.parse().ok()?,
            host: stored.host,
            port: stored.port,
        })
    }
}

/// The content of [`USED_IDS`].
pub fn used_ids(ids: &BTreeSet<BrokerId>) -> Vec<u8> {
    let ids = ids.iter().map(|id| id.0).collect();
    to_bytes(&UsedIdsJson { version: 1, ids })
}

pub fn read_used_ids(data: &[u8]) -> Option<BTreeSet<BrokerId>> {
    let stored: UsedIdsJson = parse(data).ok()?;
    Some(stored.ids.into_iter().map(BrokerId).collect())
}

/// The content of [`CLUSTER_ID`].
pub fn cluster_id(id: &str) -> Vec<u8> {
    to_bytes(&ClusterIdJson {
        version: "1".into(),
        id: id.into(),
    })
}

pub fn read_cluster_id(data: &[u8]) -> Option<String> {
    let stored: ClusterIdJson = parse(data).ok()?;
    Some(stored.id)
}

/// Parses [`CONTROLLER_EPOCH`]. Returns 0 if it is not a number.
pub fn controller_epoch(data: &[u8]) -> i32 {
    let text = std::str::from_utf8(data).unwrap_or_default();
    text.trim().parse().unwrap_or(0)
}

/// The content of [`CONTROLLER`]. Apache Kafka brokers ignore the field that marks it as Milena's.
pub fn controller(broker: BrokerId, now_ms: i64) -> Vec<u8> {
    to_bytes(&ControllerJson {
        version: 1,
        brokerid: broker.0,
        timestamp: now_ms.to_string(),
        milena: true,
        kraft_controller_epoch: None,
    })
}

/// Whether Milena wrote this controller znode.
pub fn is_own_controller(data: &[u8]) -> bool {
    parse::<ControllerJson>(data).is_ok_and(|controller| controller.milena)
}

/// Whether [`CONTROLLER`] was written during Apache Kafka's own migration, in which a KRaft controller manages the old
/// brokers.
pub fn is_kraft_controller(data: &[u8]) -> bool {
    let stored: Option<ControllerJson> = parse(data).ok();
    let epoch = stored.and_then(|controller| controller.kraft_controller_epoch);
    epoch.is_some_and(|epoch| epoch >= 0)
}

/// The human-readable address of a broker under [`BROKER_IDS`].
pub fn address(data: &[u8]) -> Option<String> {
    let stored: BrokerJson = parse(data).ok()?;
    if let (Some(host), Some(port @ 0..)) = (&stored.host, stored.port) {
        return Some(format!("{host}:{port}"));
    }

    let OrDefault(endpoint) = stored.endpoints.first()?;
    let (_, address) = endpoint.split_once("://")?;
    Some(address.to_owned())
}

/// The security protocol and the address of each listener of a broker under [`BROKER_IDS`].
pub fn endpoints(data: &[u8]) -> Vec<(String, String)> {
    let stored: BrokerJson = parse(data).unwrap_or_default();
    let endpoints = stored.endpoints.iter().filter_map(|OrDefault(endpoint)| {
        let (name, address) = endpoint.split_once("://")?;
        let protocol = stored.listener_security_protocol_map.get(name);
        let protocol = protocol.and_then(|OrDefault(protocol)| protocol.as_deref());
        Some((protocol.unwrap_or(name).to_owned(), address.to_owned()))
    });
    endpoints.collect()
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
    let mut stored = BrokerJson {
        version: 4,
        port: Some(-1),
        jmx_port: -1,
        rack: rack.map(String::from),
        timestamp: now_ms.to_string(),
        ..BrokerJson::default()
    };

    for listener in listeners {
        let Listener {
            name, host, port, ..
        } = listener;
        let protocol = OrDefault(Some(listener.protocol.to_owned()));
        stored
            .endpoints
            .push(OrDefault(format!("{name}://{host}:{port}")));
        stored
            .listener_security_protocol_map
            .insert(name.clone(), protocol);

        if listener.protocol == "PLAINTEXT" && stored.host.is_none() {
            stored.host = Some(host.clone());
            stored.port = Some(i64::from(*port));
        }
    }
    to_bytes(&stored)
}

/// The replica assignment of a topic, by partition.
pub type Replicas = BTreeMap<String, Vec<i32>>;

/// A node below [`BROKER_TOPICS`].
pub fn topic(id: Uuid, replicas: &Replicas, adding: &Replicas, removing: &Replicas) -> Vec<u8> {
    to_bytes(&TopicJson {
        version: 3,
        topic_id: Some(id.to_string()),
        partitions: replicas.clone(),
        adding_replicas: Some(adding.clone()),
        removing_replicas: Some(removing.clone()),
    })
}

/// The node `partitions/N/state` of a topic.
pub fn partition(
    leader: BrokerId,
    leader_epoch: i32,
    isr: &[BrokerId],
    controller_epoch: i32,
) -> Vec<u8> {
    to_bytes(&PartitionStateJson {
        version: 1,
        controller_epoch,
        leader: leader.0,
        leader_epoch,
        isr: BrokerId::to_wire(isr),
        leader_recovery_state: 0,
    })
}

/// A node below [`TOPIC_CONFIGS`] or [`BROKER_CONFIGS`].
pub fn config<'a>(values: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let values = values.map(|(key, value)| (key.to_owned(), Value::from(value)));
    to_bytes(&ConfigJson {
        version: 1,
        config: values.collect(),
    })
}

/// Parses the values of a config znode. Numbers may be unquoted.
pub fn config_values(data: &[u8]) -> Option<BTreeMap<String, String>> {
    let stored: ConfigJson = parse(data).ok()?;
    let values = stored.config.into_iter().map(|(key, value)| match value {
        Value::String(text) => (key, text),
        other => (key, other.to_string()),
    });
    Some(values.collect())
}
