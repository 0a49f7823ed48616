//! Backs up a cluster to the bucket of its tiered storage, and restores a cluster or a deleted topic from there.
//!
//! Tiered storage uploads closed segments, but those alone cannot rebuild a cluster. A backup adds the metadata, the
//! records of all other topics (which include the groups' offsets), and each partition's offsets. This crate reaches
//! the bucket, the disk and the clock only through the ports of `tiered` and `disk`, so the simulator can run it.
//!
//! All modules use these terms:
//!
//! - A **generation** holds the backups of one history of a cluster. A restored, reformatted or copied cluster can have
//!   the id of another, so it begins its own generation. Only [`restore::remove`] deletes the objects of another one.
//! - A **position** is a partition's log start offset and high watermark.
//! - A **part** is one broker's share of one backup: the logs that it leads, and then one object with their positions.
//!   It is *partial* if a log could not be backed up.
//! - A **piece** is an object with a range of one log's batches. A **chain** is a piece with a copy of the whole log,
//!   followed by pieces with what was appended since. Compacted logs have chains.
//! - A **stream** is the pieces of an *ordinary* log, one that is neither compacted nor tiered. Generations share them.
//! - A **note** is the object in which the last leader of a deleted partition records where its log ended.
//! - The **deletion delay** is `remote.storage.deletion.delay.ms`, for which outdated objects stay in the bucket.
//!
//! Start at [`writer::run`] and [`restore::Plan`]. `layout.rs` and `blobs.rs` define the format, and `proof.rs` what
//! may be deleted. [`continuation`] decides how a log continues after it has lost records.
#![forbid(unsafe_code)]

mod blobs;
pub mod continuation;
mod dating;
pub mod deletions;
pub mod end_offsets;
mod layout;
mod positions;
mod proof;
mod recent;
pub mod restore;
mod streams;
#[cfg(test)]
mod testing;
pub mod topic_configs;
mod topic_description;
pub mod writer;

pub use layout::copy_id;

use milena_tiered::{RemoteError, StoreError};

/// Why a backup or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The operator has to change something first.
    #[error("{0}")]
    Refused(String),
    /// An object is encrypted with a key pair that is not configured.
    #[error("{0}")]
    MissingKey(String),
    /// A local file cannot be read or written.
    #[error("{0}")]
    Local(String),
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Error {
        Error::Remote(error.into())
    }
}

impl Error {
    fn local(error: impl std::fmt::Display) -> Error {
        Error::Local(error.to_string())
    }

    fn corrupt(key: &str, reason: impl std::fmt::Display) -> Error {
        Error::Remote(RemoteError::Corrupt {
            key: key.to_owned(),
            reason: reason.to_string(),
        })
    }

    /// Whether a retry cannot make an object readable.
    fn is_unreadable(&self) -> bool {
        self.is_damage() || matches!(self, Error::MissingKey(_))
    }

    /// Whether the writer has to replace an object that it has just listed. The store refuses an archived one.
    fn needs_new_copy(&self) -> bool {
        let is_refused = matches!(
            self,
            Error::Remote(RemoteError::Store(StoreError::Refused(_)))
        );
        is_refused || self.is_unreadable()
    }

    fn is_not_found(&self) -> bool {
        matches!(
            self,
            Error::Remote(RemoteError::Store(StoreError::NotFound(_)))
        )
    }

    /// Whether an object is damaged or missing, as opposed to the store being unavailable.
    fn is_damage(&self) -> bool {
        matches!(
            self,
            Error::Remote(
                RemoteError::Corrupt { .. } | RemoteError::Store(StoreError::NotFound(_))
            )
        )
    }
}

/// How often a reader lists again because a running cluster has replaced the objects that it was about to read.
const RELISTINGS_MAX: usize = 10;
const GROUP_OFFSETS_TOPIC: &str = "__consumer_offsets";
const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// This is not backed up. A restore aborts open transactions, so their coordinators must not complete them.
const TRANSACTIONS_TOPIC: &str = "__transaction_state";
