//! One module for each command. A command does not use another: code that two of them need belongs in `shared`.
//!
//! Milena's own commands are public. Kafka's are run by name, through [`run`](crate::run).

pub(crate) mod acls;
pub mod adopt_store;
pub(crate) mod api_versions;
pub mod balance;
pub mod certs;
pub(crate) mod client_metrics;
pub mod clients;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod consumer_groups;
pub(crate) mod delegation_tokens;
pub(crate) mod delete_records;
pub mod demote;
pub mod doctor;
pub(crate) mod features;
pub(crate) mod get_offsets;
pub(crate) mod groups;
pub(crate) mod jmx;
pub mod jmx_rules;
pub(crate) mod leader_election;
pub(crate) mod log_dirs;
pub(crate) mod metadata_quorum;
pub(crate) mod metadata_shell;
pub mod mirror;
pub(crate) mod reassign;
pub mod recover_quorum;
pub mod restore;
pub mod secure;
pub(crate) mod share_groups;
pub(crate) mod storage;
pub(crate) mod streams_groups;
pub(crate) mod streams_reset;
pub(crate) mod topics;
pub(crate) mod transactions;
pub mod undo;

pub use milena_record_tools::commands::records;
pub use milena_record_tools::commands::replay;
