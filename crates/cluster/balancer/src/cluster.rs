//! The planner's input: the brokers and the present assignment of replicas.

use std::collections::BTreeMap;

use milena_base::BrokerId;

use crate::DirLoad;

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Must include every broker that a partition names, also those that are offline or no longer registered.
    pub brokers: Vec<Broker>,
    pub topics: Vec<Topic>,
}

#[derive(Clone, Debug)]
pub struct Broker {
    pub id: BrokerId,
    /// All brokers without a rack count as one rack, as in Kafka's replica placement.
    pub rack: Option<String>,
    pub state: BrokerState,
    /// The bytes that this broker's replicas may take in all, or `None` if that is unknown. The caller leaves a margin
    /// for growth, and for replicas that exist twice during a move.
    pub capacity_bytes: Option<u64>,
    /// The directories that accept replicas, by path. If this is empty, the broker chooses the directory.
    pub log_dirs: BTreeMap<String, DirLoad>,
}

/// Only an available broker gets new replicas. A partition with a replica on any other broker is moved only if the
/// request requires it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    Available,
    /// All log directories are cordoned (KIP-1066). The controller rejects a reassignment that names this broker, so
    /// a partition that moves also leaves this broker.
    Cordoned,
    Offline,
}

#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub min_insync_replicas: usize,
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub index: i32,
    /// The preferred leader is first. During a reassignment this is the target list.
    pub replicas: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    /// The replicas that are not in sync.
    pub lagging: Vec<BrokerId>,
    /// The size of one replica on local disk.
    pub bytes: u64,
    /// The planner never changes a partition that is being reassigned.
    pub is_reassigning: bool,
}
