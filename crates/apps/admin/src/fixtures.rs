//! Healthy clusters for tests, also for those of the crates that use this one.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Uuid};
use milena_client::Address;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;

use crate::configs::Configs;
use crate::snapshot::{Broker, Partition, Quorum, ReplicaState, Snapshot, Topic};

pub const NOW_MS: i64 = 1_700_000_000_000;

/// The nodes 1 to `nodes`, which are both brokers and voters, without topics and log directories.
pub fn cluster(nodes: i32) -> Snapshot {
    Snapshot {
        cluster_id: "c".into(),
        taken_ms: NOW_MS,
        brokers: (1..=nodes).map(|id| (BrokerId(id), broker(id))).collect(),
        lists_fenced_brokers: true,
        unreachable_bypassed: BTreeMap::new(),
        topics: BTreeMap::new(),
        default_configs: Ok(Configs::default()),
        reassignments: Ok(BTreeMap::new()),
        quorum: Ok(quorum(&Vec::from_iter(1..=nodes))),
        features: BTreeMap::new(),
    }
}

pub fn broker(id: i32) -> Broker {
    Broker {
        id: BrokerId(id),
        address: Address::new(format!("kafka{id}"), 9092),
        rack: None,
        is_fenced: false,
        connectivity: Ok(()),
        configs: Ok(Configs::default()),
        log_dirs: Ok(Vec::new()),
        remote_failure: None,
        stuck_threads: None,
        audit_log_error: None,
        demotion: None,
        awaits_peers: false,
        refusing_brokers: Vec::new(),
        remote_segments: 0,
        client_problems: Vec::new(),
        memory_wait_ms: 0,
        refusing_pools: Vec::new(),
        memory: Default::default(),
        exporter_problems: Vec::new(),
        ignored_configs: Vec::new(),
        backup: Default::default(),
        damage: Default::default(),
    }
}

/// All voters have caught up, and the first one leads.
pub fn quorum(voters: &[i32]) -> Quorum {
    let voter = |id: &i32| ReplicaState {
        replica_id: *id,
        replica_directory_id: Uuid([1; 16]),
        last_fetch_timestamp: NOW_MS,
        last_caught_up_timestamp: NOW_MS,
        ..Default::default()
    };
    Quorum {
        leader: voters.first().map_or(BrokerId::NONE, |id| BrokerId(*id)),
        voters: voters.iter().map(voter).collect(),
        ..Quorum::default()
    }
}

/// The first in-sync replica leads.
pub fn partition(replicas: &[i32], isr: &[i32]) -> Partition {
    Partition {
        leader: isr.first().copied().map(BrokerId),
        replicas: BrokerId::from_wire(replicas),
        isr: BrokerId::from_wire(isr),
        offline_replicas: Vec::new(),
    }
}

pub fn topic(partitions: Vec<Partition>, min_isr: &'static str) -> Topic {
    Topic {
        is_internal: false,
        error: None,
        partitions: (0..).zip(partitions).collect(),
        configs: Ok(config("min.insync.replicas", min_isr)),
    }
}

pub fn config(key: &str, value: &'static str) -> Configs {
    let entry = DescribeConfigsResourceResult {
        value: Some(value.into()),
        ..Default::default()
    };
    Configs(BTreeMap::from([(key.to_owned(), entry)]).into())
}
