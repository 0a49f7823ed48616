//! The events of the mailboxes in `maintenance/` and `damage/`.

use std::path::PathBuf;

use milena_base::{Epoch, Instant, Offset, TopicIdPartition, TopicPartition};
use milena_log::Flush;
use milena_metadata::Image;
use milena_protocol::AlterReplicaLogDirsRequest;
use milena_raft::SnapshotBuilder;

use super::caller::Caller;
use super::peers::PeerResponse;
use crate::dir_index::DirIndex;

#[derive(Debug)]
pub enum HousekeepingTask {
    /// A segment was closed.
    Flush {
        partition: TopicIdPartition,
        flush: Flush,
    },
    /// Snapshots in a coordinator's log replace its records below this offset.
    Prune {
        partition: TopicIdPartition,
        before: Offset,
    },
    /// The controller elects this replica once it has deleted the records below this offset, as the others have.
    ApplyMissedDeletion {
        partition: TopicIdPartition,
        leader_epoch: Epoch,
        before: Offset,
    },
    /// A log in the directory with this index has raised its log start offset, which has to be stored.
    LogStartRaised(DirIndex),
    /// A deleted partition's directory, which was renamed, is to be removed at this time.
    RemoveDir {
        dir: DirIndex,
        path: PathBuf,
        due_at: Instant,
    },
    /// A replica moved to another directory or a future replica was deleted, so the checkpoints must be rewritten.
    Checkpoint,
    /// A metadata snapshot is to be written.
    Snapshot {
        builder: Box<SnapshotBuilder>,
        image: Box<Image>,
    },
    /// Newly created logs that have no `partition.metadata` yet.
    NewLogs(Vec<TopicIdPartition>),
    /// The logs found at startup are open, or will be opened on first access.
    LogsLoaded,
    /// The next part of a job in the log directory with this index. Its shard posts this to itself.
    Run(DirJob, DirIndex),
    Stop,
}

/// The background work in a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DirJob {
    /// Opens the logs that no client has requested since the start.
    OpenLogs,
    Retention,
    /// Finds the logs whose `flush.ms` has passed, and removes the files of deleted segments.
    FlushCheck,
    Flush,
    Checkpoint(CheckpointKind),
    ExpireProducers,
    WriteTopicIds,
    SyncRenames,
    RemoveDirs,
    SampleFreeSpace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckpointKind {
    HighWatermarks,
    RecoveryPoints,
    LogStarts,
    CleanerOffsets,
}

impl CheckpointKind {
    pub(crate) const ALL: [CheckpointKind; 4] = [
        CheckpointKind::HighWatermarks,
        CheckpointKind::RecoveryPoints,
        CheckpointKind::LogStarts,
        CheckpointKind::CleanerOffsets,
    ];
}

#[derive(Clone, Copy, Debug)]
pub enum CleanerEvent {
    /// The broker configuration changed, so the next scan may be due earlier.
    Reconfigured,
    /// A cleaning in another log directory has ended, and this shard has waited for that.
    Scan {
        shard: usize,
    },
    Stop,
}

#[derive(Clone, Debug)]
pub enum ScannerEvent {
    /// The shard of this log directory posts this to itself after a read, to learn how long that took.
    ReadEnded {
        dir: DirIndex,
    },
    /// The batches for the repair of a segment.
    Response(PeerResponse),
    Stop,
}

/// An event for the mailbox that moves replicas between log directories.
#[derive(Debug)]
pub enum MovesEvent {
    Request(Box<(Caller, AlterReplicaLogDirsRequest)>),
    /// The directory of a future replica was found at startup.
    FutureReplicaFound {
        name: TopicPartition,
        dir: DirIndex,
        path: PathBuf,
    },
    /// The metadata may have the wrong directory for this replica. The assignment is sent to the controller until it
    /// matches.
    ReportDirectory(TopicIdPartition),
    /// The metadata or a directory of a moving replica changed.
    RecheckMoves,
    Stop,
}
