//! The configuration, the inputs and the outputs of a replica.
//!
//! A replica never uses the network or a clock, so that tests can run a whole quorum in any order of events. Its
//! *owner*, the quorum mailbox in `broker`, passes everything that happens as an [`Event`], and performs the resulting
//! [`Effect`]s.
//!
//! A response can come many events after its request, so numbers connect the two. The owner chooses a `token` for each
//! incoming request, and the replica chooses a `correlation` for each outgoing one.

use std::time::Duration;

use milena_base::{BrokerId, Epoch, Offset, Uuid};
use milena_protocol::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiVersionsRequest, ApiVersionsResponse,
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, EndQuorumEpochRequest, EndQuorumEpochResponse, FetchRequest,
    FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse, UpdateRaftVoterRequest, UpdateRaftVoterResponse, VoteRequest,
    VoteResponse,
};

use crate::batch::BATCH_BYTES_MAX;
use crate::log::SnapshotId;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterSet};

/// Topic name of the metadata log. It has one partition, 0.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// The configuration of a replica of the quorum.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// `node.id`.
    pub node: BrokerId,
    /// `directory.id` of the metadata log's directory. It is never the zero id.
    pub directory: Uuid,
    pub cluster_id: String,
    /// The controller listeners of this node, in the order of `controller.listener.names`. Empty on a broker.
    pub endpoints: Vec<Endpoint>,
    /// The listener on which controllers reach each other: the first in `controller.listener.names`.
    pub listener: String,
    /// `controller.quorum.voters`; empty in a dynamic quorum.
    pub static_voters: VoterSet,
    /// `controller.quorum.bootstrap.servers`, which are queried if no leader is known.
    pub bootstrap: Vec<(String, u16)>,
    /// Whether an observer requests to become a voter (`controller.quorum.auto.join.enable`).
    pub auto_join: bool,
    /// An observer joins only while there are fewer voters than this (`controller.quorum.auto.join.voters.max`).
    pub auto_join_voters_max: usize,
    /// Whether the leader accepts such observers only in pairs while the number of voters is odd
    /// (`controller.quorum.auto.join.voters.odd`).
    pub auto_join_voters_odd: bool,
    /// Whether the node is a broker, whose logs depend on the metadata that it has applied. It therefore stops if a
    /// quorum recovery may have reverted that metadata (`raft/superseded.rs`).
    pub is_broker: bool,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`.
    pub election_backoff_max: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff: Duration,
    /// How long the leader collects the controller's records before it flushes and sends them
    /// (`controller.quorum.append.linger.ms`).
    pub append_linger: Duration,
    /// `controller.quorum.fetch.max.bytes`: size of one Fetch.
    pub fetch_bytes_max: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`: size of one FetchSnapshot.
    pub snapshot_bytes_max: i32,
}

impl RaftConfig {
    /// A configuration with Kafka's default timeouts.
    pub fn new(node: BrokerId, directory: Uuid, cluster_id: impl Into<String>) -> RaftConfig {
        RaftConfig {
            node,
            directory,
            cluster_id: cluster_id.into(),
            endpoints: Vec::new(),
            listener: "CONTROLLER".to_owned(),
            static_voters: VoterSet::default(),
            bootstrap: Vec::new(),
            auto_join: false,
            auto_join_voters_max: usize::MAX,
            auto_join_voters_odd: false,
            is_broker: false,
            election_timeout: Duration::from_millis(1000),
            fetch_timeout: Duration::from_millis(2000),
            election_backoff_max: Duration::from_millis(1000),
            request_timeout: Duration::from_millis(2000),
            retry_backoff: Duration::from_millis(20),
            append_linger: Duration::ZERO,
            fetch_bytes_max: BATCH_BYTES_MAX as i32,
            snapshot_bytes_max: BATCH_BYTES_MAX as i32,
        }
    }

    pub(crate) fn key(&self) -> ReplicaKey {
        ReplicaKey::new(self.node, self.directory)
    }

    /// This node as a member of a voter set.
    pub(crate) fn voter(&self) -> Voter {
        Voter {
            key: self.key(),
            endpoints: self.endpoints.clone(),
            kraft_versions: KRAFT_VERSIONS,
        }
    }
}

/// The lowest and highest `kraft.version` that this release supports. At 0, the voters come from the configuration. At
/// 1, they are stored in the log and can change (*dynamic quorum*).
pub const KRAFT_VERSIONS: (i16, i16) = (0, 1);

/// A decoded request between replicas of the quorum.
#[derive(Clone, Debug, PartialEq)]
pub enum RaftRequest {
    Vote(VoteRequest),
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    EndQuorumEpoch(EndQuorumEpochRequest),
    Fetch(FetchRequest),
    FetchSnapshot(FetchSnapshotRequest),
    DescribeQuorum(DescribeQuorumRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    UpdateRaftVoter(UpdateRaftVoterRequest),
    /// Sent by the leader to a prospective voter. The node's listener responds, not this state machine.
    ApiVersions(ApiVersionsRequest),
}

/// The response to the [`RaftRequest`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum RaftResponse {
    Vote(VoteResponse),
    BeginQuorumEpoch(BeginQuorumEpochResponse),
    EndQuorumEpoch(EndQuorumEpochResponse),
    Fetch(FetchResponse),
    FetchSnapshot(FetchSnapshotResponse),
    DescribeQuorum(DescribeQuorumResponse),
    AddRaftVoter(AddRaftVoterResponse),
    RemoveRaftVoter(RemoveRaftVoterResponse),
    UpdateRaftVoter(UpdateRaftVoterResponse),
    ApiVersions(ApiVersionsResponse),
}

impl RaftResponse {
    /// Removes the leader's address, for which version 0 of these responses has no field (KIP-853).
    pub(crate) fn clear_endpoints(&mut self) {
        match self {
            RaftResponse::Vote(response) => response.node_endpoints.clear(),
            RaftResponse::BeginQuorumEpoch(response) => response.node_endpoints.clear(),
            RaftResponse::EndQuorumEpoch(response) => response.node_endpoints.clear(),
            RaftResponse::FetchSnapshot(response) => response.node_endpoints.clear(),
            _ => {}
        }
    }
}

/// The reason why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError {
    /// There was no connection, or it was closed.
    Unreachable,
    /// The connection was refused: no process listens on the peer's port. If that is the leader, a follower starts an
    /// election without waiting for its fetch timeout.
    Refused,
    /// The peer does not support the request in the needed version.
    UnsupportedVersion,
}

/// The target of a request. A negative id denotes a bootstrap server, whose node id is unknown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub id: BrokerId,
    pub host: String,
    pub port: u16,
}

/// An event for a replica. Two other calls also change a replica: [`crate::Raft::append`], because the controller needs
/// the offsets immediately, and [`crate::Raft::flush`].
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// [`crate::Raft::deadline`] was reached. An early tick is harmless.
    Tick,
    /// A peer sent a request; for DescribeQuorum, also a client. [`Effect::Respond`] has the same `token`.
    Request {
        token: u64,
        version: i16,
        request: RaftRequest,
    },
    /// The response to an [`Effect::Send`], or the reason why there is none.
    Response {
        correlation: u64,
        result: Result<RaftResponse, CallError>,
    },
    /// A snapshot was written, synced and renamed to its final name.
    SnapshotFrozen(SnapshotId),
    /// The controller of this epoch has failed, so the leader resigns. Ignored in any other epoch.
    Resign(Epoch),
    /// The node is stopping, so the leader resigns. [`Effect::Stopped`] signals when the node is no longer needed.
    Stop,
}

/// The leader, as far as this replica knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderAndEpoch {
    pub leader: Option<BrokerId>,
    pub epoch: Epoch,
}

/// The actions that the owner must perform, **in this order**. An effect may begin only when all earlier effects are
/// done, so a vote is durable before it is sent.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Replace the file `quorum-state` by these bytes, durably. A failure stops the node.
    Persist(Vec<u8>),
    /// Records were appended, so call [`crate::Raft::flush`] soon. They cannot be committed before that. Queued events
    /// may be handled first, so that one fsync covers them all.
    Flush,
    /// Send a request, and report its result as an [`Event::Response`] with the same `correlation`.
    Send {
        to: Peer,
        correlation: u64,
        request: RaftRequest,
    },
    /// Respond to the [`Event::Request`] with this `token`.
    Respond { token: u64, response: RaftResponse },
    /// The leader or the epoch has changed.
    Leader(LeaderAndEpoch),
    /// The high watermark has moved. The owner can apply the records below it.
    Committed { high_watermark: Offset },
    /// This node leads `epoch`, and all records of earlier leaders are committed. The controller reads everything below
    /// `next_offset`, and then can call [`crate::Raft::append`].
    Active { epoch: Epoch, next_offset: Offset },
    /// A snapshot has replaced the log. The owner must load it before it applies further records.
    SnapshotLoaded(SnapshotId),
    /// The leader has lost committed records, because its disk is an older copy. This log held them from `from` to
    /// `end`. Any state that the owner has built from them is invalid.
    Lost { from: Offset, end: Offset },
    /// A message for the operator, for example about a node of another cluster. It may be repeated.
    Notice(String),
    /// The quorum no longer needs this node, after [`Event::Stop`].
    Stopped,
}
