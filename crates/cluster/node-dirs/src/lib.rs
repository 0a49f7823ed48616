//! `storage` formats a node's directories, and keeps the metadata log and its snapshots. It knows no requests and no
//! other nodes.
//!
//! Start at [`format::format`] for new directories, and at [`metadata_log::MetadataLog`] for the metadata log.
#![forbid(unsafe_code)]

pub mod format;
pub mod metadata_log;
pub mod old_cluster;
pub mod recovery;
pub mod takeover;
