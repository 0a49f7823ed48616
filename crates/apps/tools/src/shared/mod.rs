//! The code that several commands use: flag parsers, output, connections, requests and file readers. Nothing here uses
//! a command, and `cargo xtask arrows` checks that these modules have no cycles.

pub(crate) mod api_versions;
pub(crate) mod config_resources;
pub(crate) mod connect;
pub(crate) mod consuming;
pub(crate) mod delete_records;
pub(crate) mod exceptions;
pub(crate) mod failed_records;
pub(crate) mod feature_levels;
pub(crate) mod filter;
pub(crate) mod flat;
pub(crate) mod formatter;
pub(crate) mod groups;
pub(crate) mod listeners;
pub(crate) mod metadata_files;
pub(crate) mod offsets;
pub(crate) mod old_flags;
pub(crate) mod options;
pub(crate) mod output;
pub(crate) mod ownership;
pub(crate) mod pretty;
pub(crate) mod progress;
pub(crate) mod reset_offsets;
pub(crate) mod running_nodes;
pub(crate) mod schemas;
pub(crate) mod separators;
pub mod settings;
pub(crate) mod signals;
pub(crate) mod streams_topics;
pub(crate) mod subcommands;
pub(crate) mod table;
pub(crate) mod topics;
pub(crate) mod transactions;
