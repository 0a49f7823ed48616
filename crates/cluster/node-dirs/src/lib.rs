//! `node-dirs` formats a node's directories and stores the metadata log and its snapshots. It does not handle requests
//! or communicate with other nodes.
//!
//! Start at [`format::format`] for new directories, and at [`metadata_log::MetadataLog`] for the metadata log.
#![forbid(unsafe_code)]

pub mod format;
pub mod metadata_log;
pub mod recovery;
