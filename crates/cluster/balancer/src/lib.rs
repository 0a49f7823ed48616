//! Plans which replicas to move so that a cluster is balanced. It does no I/O: the caller describes the cluster and
//! carries out the moves. Start at [`plan`].
//!
//! The goals have an order, and no goal undoes an earlier one:
//!
//! 1. Every partition has its replication factor, without the brokers that are drained (`required`).
//! 2. A partition's replicas are spread over the racks (`required`).
//! 3. No broker holds more than its capacity (`bytes`), and each new replica fits into a log directory (`dir_choice`).
//! 4. Each topic's replicas, and then all replicas, are spread evenly (`counts`).
//! 5. Each broker's bytes are within 10 % of the mean (`bytes`).
//! 6. Preferred leaders are spread evenly (`leaders`). This copies no data.
//!
//! The planner is a local search that repeats these steps until none of them finds an improvement. That is why a second
//! run moves nothing. Each step first tries the replicas that the plan moves anyway, because changing their
//! destination costs nothing.
//!
//! [`plan_log_dirs`] empties the cordoned log directories of one broker, and evens out the others.
#![forbid(unsafe_code)]

mod bytes;
mod cluster;
mod counts;
mod dir_choice;
mod leaders;
mod log_dirs;
mod placement;
mod replica_set;
mod required;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, TopicPartition};

pub use cluster::{Broker, BrokerState, Cluster, Partition, Topic};
pub use dir_choice::DirLoad;
pub use log_dirs::{DirMove, LogDir, plan_log_dirs};
use placement::Placement;

/// What a plan must achieve.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Brokers that must end up without replicas. They may be offline.
    pub drain: BTreeSet<BrokerId>,
    /// New replication factors, by topic name.
    pub replication_factors: BTreeMap<String, usize>,
    /// Whether to move other replicas too. If false, only the two fields above cause moves.
    pub rebalance: bool,
    /// Whether a partition that cannot be moved goes into [`Plan::skipped`]. If false, it makes the request impossible.
    pub allows_skipping: bool,
}

/// The result of [`plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub moves: Vec<Move>,
    /// One entry for each broker, in the order of [`Cluster::brokers`].
    pub brokers: Vec<BrokerChange>,
    /// Partitions that the request must move but that are being reassigned. Plan again when that has finished.
    pub deferred: Vec<TopicPartition>,
    /// Partitions that the request must move but cannot, with the reason.
    pub skipped: BTreeMap<TopicPartition, PlanError>,
}

impl Plan {
    /// The bytes that all moves copy.
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(Move::bytes_copied).sum()
    }
}

/// A new replica list for one partition. If only the order differs, the move changes the preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
    /// The size of one replica.
    pub bytes: u64,
    /// The directory of each new replica on a broker that has [`Broker::log_dirs`].
    pub log_dirs: BTreeMap<BrokerId, String>,
}

impl Move {
    /// The brokers that get a new replica.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    pub fn bytes_copied(&self) -> u64 {
        self.bytes * self.added().count() as u64
    }
}

/// A broker's load before and after a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerChange {
    pub id: BrokerId,
    pub before: Load,
    pub after: Load,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub replicas: u32,
    /// The partitions whose first replica is on this broker.
    pub leaders: u32,
    pub bytes: u64,
}

/// Why a request cannot be carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("broker {0} is not part of the cluster")]
    UnknownBroker(BrokerId),
    #[error("topic {0} does not exist")]
    UnknownTopic(String),
    #[error("topic {topic} needs {needed} replicas, but only {available} brokers can hold them")]
    TooFewBrokers {
        topic: String,
        needed: usize,
        available: usize,
    },
    #[error("replication factor {factor} is below min.insync.replicas={minimum} of topic {topic}")]
    BelowMinInsyncReplicas {
        topic: String,
        factor: usize,
        minimum: usize,
    },
    #[error("no broker has room for the {bytes} bytes of partition {topic}-{partition}")]
    NoCapacity {
        topic: String,
        partition: i32,
        bytes: u64,
    },
    #[error("partition {topic}-{partition} has no leader to copy its records from")]
    NoLeader { topic: String, partition: i32 },
}

/// Plans the moves for a request. The same input always gives the same plan.
pub fn plan(cluster: &Cluster, request: &Request) -> Result<Plan, PlanError> {
    let mut placement = Placement::new(cluster, request)?;
    let before = placement.loads();
    let unmoved = required::apply_request(&mut placement, cluster, request)?;
    // Each step lowers its own measure and raises no earlier one, so this loop ends.
    let steps = [
        required::spread_over_racks,
        bytes::relieve_full_brokers,
        counts::even_out_topics,
        counts::even_out_totals,
        bytes::even_out,
    ];
    loop {
        let changes = placement.changes;
        steps.iter().for_each(|step| step(&mut placement));
        if placement.changes == changes {
            break;
        }
    }
    leaders::even_out(&mut placement);
    let loads = before.into_iter().zip(placement.loads());
    let brokers = cluster.brokers.iter().zip(loads);
    Ok(Plan {
        moves: placement.moves(cluster),
        brokers: brokers
            .map(|(broker, (before, after))| BrokerChange {
                id: broker.id,
                before,
                after,
            })
            .collect(),
        deferred: unmoved.deferred,
        skipped: unmoved.skipped,
    })
}
