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
#![forbid(unsafe_code)]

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
mod partition_change;
mod placement;
mod policy_check;
mod producer_ids;
mod quotas;
mod reassignment;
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
pub use log_comparison::{LogEnd, LogEndQuery, QueriedPartition};
pub use log_lines::{LogLine, list_items};
pub use policy_check::PolicyCheck;
pub use request::{ControllerRequest, ControllerResponse, RequestContext};
