//! The events of the mailboxes in `metadata/`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Offset, TopicIdPartition, Uuid};
use milena_connection::Reply;
use milena_metadata::{Image, MetadataVersion, Provenance};
use milena_protocol::{BrokerHeartbeatResponse, BrokerRegistrationResponse};
use milena_raft::SnapshotId;

use super::controller_call::ControllerCall;
use super::peers::PeerResponse;
use super::reply::{ConnectionId, ReplyTo};
use crate::dir_index::DirIndex;

#[derive(Debug)]
pub enum QuorumEvent {
    /// For the active controller, or for this node's replica of the quorum.
    Call(Box<ControllerCall>),
    /// The result of a request to another voter.
    Response(PeerResponse),
    /// A connection on a controller listener was closed.
    Disconnected(ConnectionId),
    /// The publisher's view at an offset, for a snapshot.
    SnapshotImage(Box<Image>),
    /// Whether the snapshot is complete on the disk.
    SnapshotWritten(SnapshotId, bool),
    Stop,
}

#[derive(Debug)]
pub enum MetadataEvent {
    /// A committed batch. It is still encoded, because a whole log is queued at startup.
    Batch(Bytes),
    /// A snapshot that replaces all earlier state.
    Snapshot {
        bytes: Bytes,
        last_record: Provenance,
    },
    /// All metadata that was committed at startup has been delivered. From now on, a directory that belongs to no topic
    /// is stray.
    CaughtUp,
    /// Responses to requests whose records were delivered earlier. They are sent once those records are published.
    Responses(Vec<(ReplyTo, Reply)>),
    /// A lazily opened log failed to open in the log directory with this index.
    OpenFailed(TopicIdPartition, DirIndex),
    /// A replica has moved to another log directory.
    ReplicaMoved(TopicIdPartition),
    /// An empty log has been compared with remote storage, so this broker may lead it in this epoch.
    EmptyLogResumed(TopicIdPartition, Epoch),
    /// A snapshot is due: the publisher hands over its image.
    SnapshotDue,
    Stop,
}

#[derive(Debug)]
pub enum LifecycleEvent {
    /// A controller is available, either at startup or after a leader change.
    ControllerReady,
    Registered(Box<BrokerRegistrationResponse>),
    HeartbeatResponse(Box<BrokerHeartbeatResponse>),
    Health(HealthEvent),
    /// The error code of this node's controller registration.
    ControllerRegistered(i16),
    /// The node's view has new metadata.
    Published(PublishedMetadata),
    /// The disk lost records after a clean shutdown. The broker's registration claims that its logs are complete, so it
    /// registers again as a new incarnation without that claim. Precedes `LogsLoaded`.
    RecordsLost(Uuid),
    /// Every log is open or can be, and every coordinator can be elected.
    LogsLoaded,
    /// A log directory failed. Its replicas are offline until the next restart (KIP-858).
    DirectoryFailed(Uuid),
    /// True if all log directories are unresponsive, so that other brokers should lead. False once one responds again.
    DisksStalled(bool),
    /// Starts a controlled shutdown: hand over leadership, then stop.
    Stop,
    /// The node is stopping, and no more requests are sent.
    Terminate,
}

/// What the lifecycle needs of the metadata in the node's view.
#[derive(Debug)]
pub struct PublishedMetadata {
    pub offset: Offset,
    pub version: MetadataVersion,
    /// Whether the view shows this broker as unfenced.
    pub is_unfenced: bool,
    /// Whether this broker is registered without log directories.
    pub lacks_directories: bool,
    /// The cordoned log directories, or `None` if the cluster does not support cordoning.
    pub cordoned_dirs: Option<Vec<Uuid>>,
}

#[derive(Debug)]
pub enum HealthEvent {
    /// The result of a probe.
    Response(PeerResponse),
    /// A disk hangs, and these followers could take over if theirs do not.
    CheckDisks(BTreeSet<BrokerId>),
    /// The followers that hold back a high watermark, each with the longest time for which it has done so.
    ReplicationStalls(BTreeMap<BrokerId, Duration>),
}

/// The node whose controller is active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveController {
    pub node: BrokerId,
    pub host: String,
    pub port: u16,
}

#[derive(Debug)]
pub enum ToControllerEvent {
    Call(Box<ControllerCall>),
    /// The active controller according to the local quorum replica. It names this node only once its controller is
    /// active.
    ActiveControllerChanged(Option<ActiveController>),
    Response(PeerResponse),
    Stop,
}
