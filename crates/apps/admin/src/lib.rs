//! `admin` holds the cluster administration that the tools, the doctor and the console share. It uses only Kafka's own
//! APIs, so it also works on Apache Kafka and on mixed clusters. It prints nothing and parses no command line.
//!
//! Start at [`Snapshot::take`]. [`balance`] moves replicas according to the planner in crate `balancer`.
#![forbid(unsafe_code)]

pub mod balance;
pub mod clients;
pub mod configs;
pub mod controller;
pub mod damage;
pub mod demotion;
pub mod doctor;
mod fetch;
pub mod fixtures;
mod group_offsets;
pub mod late_groups;
pub mod quorum;
mod racks;
pub mod reassignments;
pub mod snapshot;
pub mod throttles;
mod topic_configs;
pub mod topic_policy;
pub mod unread_deletions;
mod wording;

use milena_base::BrokerId;

pub use snapshot::{Fetched, Snapshot};

/// Broker, topic and partition: the order in which Kafka lists replicas.
pub type Replica = (BrokerId, String, i32);
