//! `controller` implements the active controller, which decides on metadata changes. There is one file per subject:
//! topics, partitions, leaders, brokers, log directories, configs, features, ACLs and tokens.
//!
//! Every node must arrive at the same metadata by reading the metadata log, so a request never changes the metadata
//! directly. It yields a [`Decision`], which consists of records and a response. Only *replaying* the records applies
//! them to the *image*, the metadata in memory.
//!
//! The crate does no I/O, reads no clock and publishes no image. Its *owner*, the quorum mailbox in `broker`, appends
//! the records of a decision, passes each one to [`Controller::replay`], calls [`Controller::batch_end`], and responds
//! once the records are committed. Broker sessions are in memory only and restart after each election.
//!
//! Start at [`Controller::handle`]. Error codes and messages match Kafka 4.4.0.
//!
//! # Terms
//!
//! - A *fenced* broker is registered, but may not lead, for example because its heartbeats have stopped. An *active*
//!   broker is neither fenced nor shutting down (`brokers.rs`).
//! - The *ISR* of a partition are its in-sync replicas. The *ELR*, or eligible leader replicas, have left the ISR but
//!   still have all committed records. Electing any other replica is *unclean* (`partition_change.rs`).
//! - A *sick* broker is running, but impaired. It is *demoted*, so that other replicas lead (`demotions.rs`).
//! - A *broker epoch* identifies one registration of a broker, and changes at each restart.
//! - `layers` is this node's configuration. `fixed()` has the values from its start, and `current()` adds dynamic ones.
//! - The number in `records.push(record, 0)` is the version of the record's schema.
//!
//! # Hooks of the simulator
//!
//! `reached("...")` marks a rare branch, so that the simulator can show that its runs cover it. `planted(...)` is true
//! only if a test has enabled that known bug, to show that the simulator finds it. Read it as `false`.
#![forbid(unsafe_code)]

mod acl_search;
mod acls;
mod activation;
mod alter_partition;
mod backup_generations;
mod brokers;
mod config_links;
mod configs;
mod controller;
mod controllers;
mod create_partitions;
mod create_topics;
mod decision;
mod delete_topics;
mod demotions;
mod directories;
mod elections;
mod error_responses;
mod error_text;
mod features;
mod fixed_partitions;
mod heartbeats;
mod index;
mod log_comparison;
mod log_lines;
mod migrated;
mod min_isr;
mod partition_change;
mod placement;
mod policy_check;
mod producer_ids;
mod quotas;
mod reassignment;
mod registry_topic;
mod remote_metadata;
mod request;
mod scram;
mod state;
mod timers;
mod tokens;

pub use config_links::ConfigLinks;
pub use controller::{Controller, Options, QuorumFacts, Voters};
pub use decision::{Decision, RECORDS_PER_BATCH_MAX};
pub use demotions::demotion_delay;
pub use fixed_partitions::check_fixed_partitions;
pub use log_comparison::{EpochEnd, LogEnd, LogEndQuery, QueriedPartition, UNCOMMITTED_ENDS_MAX};
pub use log_lines::{LogLine, list_items};
pub use policy_check::PolicyCheck;
pub use registry_topic::is_registry_topic;
pub use request::{ControllerRequest, ControllerResponse, RequestContext};
