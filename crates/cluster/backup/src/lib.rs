//! `backup` writes to remote storage what a cluster needs besides its remote segments: the metadata, the contents of
//! compacted topics (which include group offsets), and each partition's offsets. It also restores a cluster from them.
//!
//! It reaches the bucket, the disk and the clock only through the ports of `tiered` and `disk`.
//!
//! A backup belongs to a generation, which is one history of a cluster. Nothing deletes the objects of another
//! generation, except [`restore::remove`].
//!
//! Start at [`writer::run`] and [`restore::Plan`]. `layout.rs` and `blobs.rs` define the format, and `proof.rs` what
//! may be deleted. [`losses`] decides how a log continues that has lost records, and [`end_offsets`] finds how far the
//! backups know it.
#![forbid(unsafe_code)]

mod blobs;
mod dating;
pub mod deletions;
pub mod end_offsets;
mod layout;
pub mod losses;
mod positions;
mod proof;
mod recent;
pub mod restore;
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
