//! What the mailboxes of `metadata/` are told.

use milena_base::{BrokerId, Offset, TopicIdPartition, Uuid};
use milena_connection::Reply;
use milena_metadata::{Image, Provenance};
use milena_protocol::{BrokerHeartbeatResponse, BrokerRegistrationResponse, MetadataRecord};
use milena_raft::SnapshotId;

use super::ask::Ask;
use super::peers::PeerAnswer;
use super::reply::{ConnectionId, ReplyTo};

/// What the quorum's mailbox is told.
#[derive(Debug)]
pub enum QuorumEvent {
    /// For the active controller, or for this node's replica of the quorum.
    Ask(Box<Ask>),
    /// The answer to a request to another voter, or why there is none.
    Answered(PeerAnswer),
    /// A connection of a controller's listener has ended.
    HungUp(ConnectionId),
    /// The publisher's view at an offset, for a snapshot.
    SnapshotImage(Box<Image>),
    /// Whether the snapshot is complete on the disk.
    SnapshotWritten(SnapshotId, bool),
    Stop,
}

/// What the publisher of committed metadata is told.
#[derive(Debug)]
pub enum MetadataEvent {
    /// A committed batch; `last` names its last record.
    Batch {
        records: Vec<MetadataRecord>,
        last: Provenance,
    },
    /// A snapshot in place of all that was before.
    Snapshot {
        records: Vec<MetadataRecord>,
        last: Provenance,
    },
    /// All that was committed when the node started has been handed over: from now on a directory that belongs to no topic is stray.
    CaughtUp,
    /// Answers of requests whose records were handed over before. They are sent when those records are published.
    Answers(Vec<(ReplyTo, Reply)>),
    /// A log did not open by itself when its partition was first asked for.
    NotOpened(TopicIdPartition),
    /// A snapshot is due: the publisher hands over its image.
    WantSnapshot,
    Stop,
}

/// What the mailbox of this broker's registration is told.
#[derive(Debug)]
pub enum LifecycleEvent {
    /// A controller answers to requests: at start, and again when the leader changes.
    ControllerReady,
    Registered(Box<BrokerRegistrationResponse>),
    HeartbeatAnswered(Box<BrokerHeartbeatResponse>),
    /// What the registration of this node's controller was answered with.
    ControllerRegistered(i16),
    /// The broker's view has reached this metadata offset.
    Published {
        offset: Offset,
        /// Whether it shows this broker as one that serves.
        is_unfenced: bool,
        /// Directories that get no new replicas; `None` where the cluster does not know of them.
        cordoned: Option<Vec<Uuid>>,
    },
    /// The node was stopped cleanly, and its disk has lost records since. What it registered with says that it has all: it
    /// registers once more, as another process that has no such claim. Comes before the next one.
    LogsLackRecords(Uuid),
    /// Every log is open or can be, and every coordinator can be elected.
    LogsLoaded,
    /// A log directory failed: its replicas here are lost until the next start (KIP-858).
    DirectoryFailed(Uuid),
    /// No log directory answers: others are to lead until one does (false).
    GivesWay(bool),
    /// Leave: hand over leadership, then stop.
    Stop,
    /// The node is stopping: nothing more is said.
    Ended,
}

/// The node whose controller is active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveController {
    pub node: BrokerId,
    pub host: String,
    pub port: u16,
}

/// What the channel to the active controller is told.
#[derive(Debug)]
pub enum ToControllerEvent {
    Ask(Box<Ask>),
    /// The active controller, as far as this node's quorum knows; this node itself, once its controller is active.
    Active(Option<ActiveController>),
    Answered(PeerAnswer),
    Stop,
}
