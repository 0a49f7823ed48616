//! Requests between nodes in the versions of older peers.
//!
//! A mailbox builds each request in its newest form. The version is known only later, when the link has negotiated it
//! or `metadata.version` limits it, and the encoder rejects a field that this version lacks. The functions here move
//! such a value to the field that the older version has, or drop it if the peer could not use it. Apache Kafka's
//! request builders do the same.
//!
//! If an older version would change a request's meaning, the request names its lowest version instead
//! ([`PeerRequest::version_min`]), and its sender handles `CallError::UnsupportedVersion`. The link reports any other
//! request that it cannot encode as a bug.

use std::borrow::Cow;

use bytes::Bytes;
use milena_connection::PeerRequest;
use milena_controller::ControllerRequest;
use milena_protocol::fetch_request::ReplicaState;
use milena_protocol::{
    AddPartitionsToTxnRequest, AddRaftVoterRequest, AlterPartitionRequest, ApiKey,
    BrokerHeartbeatRequest, EncodeError, FetchRequest, Str,
};
use milena_raft::RaftRequest;

/// The first version of Fetch with the follower's broker epoch (KIP-903).
const REPLICA_STATE_VERSION: i16 = 15;
/// The first version of AlterPartition with broker epochs (KIP-903).
const ISR_EPOCHS_VERSION: i16 = 3;
/// The first version of BrokerHeartbeat with failed log directories (KIP-858).
const OFFLINE_DIRS_VERSION: i16 = 1;
/// The first version of AddRaftVoter whose response can precede the commit.
const EARLY_ACK_VERSION: i16 = 1;
/// The first version of Vote with pre-votes (KIP-996).
const PRE_VOTE_VERSION: i16 = 2;
/// The first version of AddPartitionsToTxn that brokers send (KIP-890).
const VERIFICATION_VERSION: i16 = 4;

/// A follower's Fetch, which names the follower in `replica_state`.
#[derive(Debug)]
pub(crate) struct ReplicaFetch(pub FetchRequest);

impl PeerRequest for ReplicaFetch {
    fn api(&self) -> ApiKey {
        ApiKey::Fetch
    }

    fn encode_frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<Str>,
    ) -> Result<Bytes, EncodeError> {
        if version < REPLICA_STATE_VERSION {
            return without_replica_state(&self.0).encode_frame(version, correlation_id, client_id);
        }
        self.0.encode_frame(version, correlation_id, client_id)
    }
}

/// A leader's request to verify transactions. Older versions of this API can only add partitions.
#[derive(Debug)]
pub(crate) struct VerifyTransactions(pub AddPartitionsToTxnRequest);

impl PeerRequest for VerifyTransactions {
    fn api(&self) -> ApiKey {
        ApiKey::AddPartitionsToTxn
    }

    fn version_min(&self) -> i16 {
        VERIFICATION_VERSION
    }

    fn encode_frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<Str>,
    ) -> Result<Bytes, EncodeError> {
        self.0.encode_frame(version, correlation_id, client_id)
    }
}

/// The form that a request to the controller has in this version.
pub(super) fn controller_request(
    request: &ControllerRequest,
    version: i16,
) -> Cow<'_, ControllerRequest> {
    match request {
        ControllerRequest::AlterPartition(request) if version < ISR_EPOCHS_VERSION => {
            Cow::Owned(without_broker_epochs(request).into())
        }
        ControllerRequest::BrokerHeartbeat(request) if version < OFFLINE_DIRS_VERSION => {
            let heartbeat = BrokerHeartbeatRequest {
                offline_log_dirs: Vec::new(),
                ..request.clone()
            };
            Cow::Owned(heartbeat.into())
        }
        _ => Cow::Borrowed(request),
    }
}

/// The form that a request of the quorum has in this version.
pub(super) fn raft_request(request: &RaftRequest, version: i16) -> Cow<'_, RaftRequest> {
    match request {
        RaftRequest::Fetch(request) if version < REPLICA_STATE_VERSION => {
            Cow::Owned(RaftRequest::Fetch(without_replica_state(request)))
        }
        // If the commit needs the new voter, that voter resumes fetching when this request has timed out.
        RaftRequest::AddRaftVoter(request) if version < EARLY_ACK_VERSION => {
            Cow::Owned(RaftRequest::AddRaftVoter(AddRaftVoterRequest {
                ack_when_committed: true,
                ..request.clone()
            }))
        }
        _ => Cow::Borrowed(request),
    }
}

/// The lowest version of a request of the quorum. An older voter would treat a pre-vote as a vote.
pub(super) fn raft_version_min(request: &RaftRequest) -> i16 {
    let RaftRequest::Vote(vote) = request else {
        return 0;
    };
    let mut partitions = vote.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|partition| partition.pre_vote) {
        PRE_VOTE_VERSION
    } else {
        0
    }
}

fn without_replica_state(request: &FetchRequest) -> FetchRequest {
    FetchRequest {
        replica_id: request.replica_state.replica_id,
        replica_state: ReplicaState::default(),
        ..request.clone()
    }
}

fn without_broker_epochs(request: &AlterPartitionRequest) -> AlterPartitionRequest {
    let mut request = request.clone();
    for partition in request
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        let members = partition.new_isr_with_epochs.drain(..);
        partition
            .new_isr
            .extend(members.map(|member| member.broker_id));
    }
    request
}
