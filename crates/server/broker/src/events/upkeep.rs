//! What the mailboxes of `upkeep/` are told.

use std::path::PathBuf;

use milena_base::{Instant, TopicIdPartition, TopicPartition};
use milena_log::Flush;
use milena_metadata::Image;
use milena_protocol::AlterReplicaLogDirsRequest;
use milena_raft::SnapshotBuilder;

use super::caller::Caller;

/// What housekeeping is told.
#[derive(Debug)]
pub enum Chore {
    /// A segment was closed.
    Flush {
        partition: TopicIdPartition,
        flush: Flush,
    },
    /// A deleted partition's directory, which was renamed, is to be removed at this time.
    RemoveDir {
        dir: usize,
        path: PathBuf,
        due: Instant,
    },
    /// A replica moved to another directory, or a copy was deleted: the checkpoints have to be written anew.
    Checkpoint,
    /// A metadata snapshot is to be written.
    Snapshot {
        builder: Box<SnapshotBuilder>,
        image: Box<Image>,
    },
    /// Logs were made that have no `partition.metadata` yet.
    NewLogs(Vec<TopicIdPartition>),
    /// The logs that were there at the start are open, or will be when they are asked for.
    LogsLoaded,
    Stop,
}

/// What the log cleaner is told.
#[derive(Debug)]
pub enum CleanerEvent {
    /// The broker's configuration changed: the next look may be due earlier.
    Reconfigured,
    Stop,
}

/// What the mailbox that moves replicas between log directories is told.
#[derive(Debug)]
pub enum MovesEvent {
    Request(Box<(Caller, AlterReplicaLogDirsRequest)>),
    /// The node found the directory of a copy when it started.
    Found {
        name: TopicPartition,
        dir: usize,
        path: PathBuf,
    },
    /// The metadata may not say in which directory this replica lies: the controller is told until it does.
    TellDirectory(TopicIdPartition),
    /// Metadata or a directory changed under a replica that moves.
    Look,
    Stop,
}
