//! The code that several commands use: requests, tables and file readers. Nothing here uses a command, and
//! `cargo xtask arrows` checks that these modules have no cycles.

pub(crate) mod amounts;
pub(crate) mod api_versions;
pub(crate) mod config_resources;
pub(crate) mod delete_records;
pub(crate) mod feature_levels;
pub(crate) mod groups;
pub(crate) mod hints;
pub(crate) mod issuers;
pub(crate) mod jaas;
pub(crate) mod listeners;
pub(crate) mod metadata_files;
pub(crate) mod old_flags;
pub(crate) mod ownership;
pub(crate) mod pretty;
pub(crate) mod reset_offsets;
pub mod restoring;
pub(crate) mod running_nodes;
pub(crate) mod streams_topics;
pub(crate) mod table;
pub(crate) mod topics;
pub(crate) mod zookeeper;
