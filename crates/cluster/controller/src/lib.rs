//! `controller` is the active controller, which decides about changes of the metadata. A decision has a list of records
//! and an answer. It changes nothing by itself: the metadata changes when the records are replayed. There is one file
//! for each subject: topics, partitions, leaders, brokers, log directories, configurations, features, ACLs, tokens.
//!
//! The crate opens no socket, reads no clock, appends nothing and publishes no image. Its owner appends the records of
//! a [`Decision`], gives each one to [`Controller::replay`], calls [`Controller::batch_end`], and answers when the
//! records are committed. The sessions of brokers are in memory only, and begin again after each election.
//!
//! Start at [`Controller::handle`]. Error codes and their texts are those of Kafka 4.4.0.
#![forbid(unsafe_code)]

mod acls;
mod activation;
mod alter_partition;
mod brokers;
mod comparing;
mod configs;
mod controller;
mod controllers;
mod create_partitions;
mod create_topics;
mod decision;
mod delete_topics;
mod directories;
mod elections;
mod features;
mod heartbeats;
mod index;
mod log_lines;
mod migrated;
mod partition_change;
mod placement;
mod producer_ids;
mod quotas;
mod reassignment;
mod refusal;
mod refuse;
mod request;
mod scram;
mod state;
mod timers;
mod tokens;

pub use comparing::{LogEnd, LogEndQuery, QueriedPartition};
pub use controller::{Controller, Options};
pub use decision::{Decision, RECORDS_PER_BATCH_MAX};
pub use log_lines::{LogLine, named_of};
pub use refusal::Refusal;
pub use request::{ControllerAnswer, ControllerRequest, RequestContext};
