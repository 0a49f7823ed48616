//! The errors of a node that uses ZooKeeper. Each message is complete: it includes the message of its source.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use milena_base::BrokerId;
use milena_config::ConfigError;
use milena_node_dirs::format::{FormatError, OLD_META};
use milena_raft::Fault;
use milena_zookeeper::Address;

use crate::membership::MembershipError;

/// Why a node's directories cannot be read or prepared for its cluster.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A directory or its `meta.properties` cannot be read.
    #[error(transparent)]
    Unreadable(#[from] Fault),
    /// The `meta.properties` files contradict each other or the configuration.
    #[error("{0}")]
    Inconsistent(String),
    #[error("{} has no broker id", file.display())]
    MissingBrokerId { file: PathBuf },
    #[error(
        "broker.id={configured}, but the data belongs to broker {stored}: remove broker.id, or configure the correct \
         directories"
    )]
    WrongBrokerId {
        configured: BrokerId,
        stored: BrokerId,
    },
    #[error("{} has data that does not belong to broker {node} of cluster {cluster_id}", dir.display())]
    ForeignData {
        dir: PathBuf,
        node: BrokerId,
        cluster_id: String,
    },
    #[error(
        "the metadata directory was changed or emptied during an unfinished migration. To begin it again, rename \
         {OLD_META} to meta.properties in each log directory that has it"
    )]
    MetadataDirChanged,
    #[error(
        "{} is left from an interrupted migration, which this broker has since completed with another metadata \
         directory: set metadata.log.dir to that one",
        dir.display()
    )]
    AbandonedMetadataDir { dir: PathBuf },
    #[error(
        "{} is not formatted, and {missing}: is its disk mounted? If the disk is new, leave it out of log.dirs until \
         this node has migrated, and then add it at the end",
        dir.display()
    )]
    Unmounted { dir: PathBuf, missing: String },
    #[error("{}: {source}", dir.display())]
    Lock { dir: PathBuf, source: io::Error },
    #[error("{0}")]
    Format(FormatError),
}

/// Why no ZooKeeper session was established.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The TLS or SASL settings are invalid, so no connection was attempted.
    #[error("{0}")]
    InvalidSecurity(String),
    /// `reason` describes the last attempt.
    #[error("{address}: {reason}")]
    Failed { address: Address, reason: String },
}

/// Why a starting node or a tool could not access its cluster through ZooKeeper.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("zookeeper.connect={connect}: {reason}")]
    InvalidAddress { connect: String, reason: String },
    #[error("cannot generate random bytes: {0}")]
    Random(#[source] io::Error),
    #[error("cannot start threads: {0}")]
    Threads(#[source] io::Error),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A tool could not connect.
    #[error("no ZooKeeper: {0}")]
    Unreachable(#[source] ConnectError),
    /// A node without metadata could not connect. A node with metadata starts without ZooKeeper instead.
    #[error(
        "cannot reach ZooKeeper: {source}. A new node requires it; timed out after {} s \
         (zookeeper.connection.timeout.ms)",
        timeout.as_secs()
    )]
    NewNodeCannotConnect {
        timeout: Duration,
        source: ConnectError,
    },
    #[error("ZooKeeper at {address}: {source}")]
    Membership {
        address: Address,
        source: Box<MembershipError>,
    },
}

/// Lets callers that only report errors use `?`.
impl From<AccessError> for String {
    fn from(error: AccessError) -> String {
        error.to_string()
    }
}
