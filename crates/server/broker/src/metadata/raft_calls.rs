//! The quorum's requests to its peers, over the channel of [`crate::events::peers`].

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Instant;
use milena_protocol::{
    AddRaftVoterRequest, ApiKey, ApiVersionsRequest, BeginQuorumEpochRequest,
    EndQuorumEpochRequest, FetchRequest, FetchSnapshotRequest, RemoveRaftVoterRequest,
    UpdateRaftVoterRequest, VoteRequest,
};
use milena_raft::{CallError as RaftCallError, Event, Peer, RaftRequest, RaftResponse};

use crate::events::controller_call::QuorumRequest;
use crate::events::peers::{
    CallError, PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester,
};
use crate::events::reply::Outbox;
use crate::view::addresses::ControllerAddresses;

/// The in-flight requests, by raft's correlation id.
#[derive(Debug, Default)]
pub(crate) struct RaftCalls {
    in_flight: BTreeMap<u64, InFlightCall>,
    /// Peers that were unreachable at their address from ZooKeeper on the last attempt.
    unreachable_via_zk: BTreeSet<i32>,
}

#[derive(Debug)]
struct InFlightCall {
    api: ApiKey,
    peer: i32,
    /// Whether the address came from ZooKeeper.
    is_zk_address: bool,
}

/// A peer's address according to ZooKeeper. Ids below −1 denote bootstrap peers, which may know the leader.
fn zk_address(peer: i32, controllers: &ControllerAddresses) -> Option<&(String, u16)> {
    match usize::try_from(-2 - i64::from(peer)) {
        Ok(index) => controllers.values().nth(index % controllers.len().max(1)),
        Err(_) => controllers.get(&peer),
    }
}

impl RaftCalls {
    pub fn send(
        &mut self,
        to: Peer,
        correlation_id: u64,
        request: RaftRequest,
        deadline: Instant,
        controllers: &ControllerAddresses,
        out: &mut Outbox,
    ) {
        // Either address may be stale, so switch to the other one after a failure.
        let peer = to.id.0;
        // ApiVersions verifies the endpoint that the voter set will store, so no other address can replace it.
        let skips_zk_address = matches!(request, RaftRequest::ApiVersions(_))
            || self.unreachable_via_zk.contains(&peer);
        let address = zk_address(peer, controllers).filter(|_| !skips_zk_address);
        let is_zk_address = address.is_some();
        let (host, port) = address.cloned().unwrap_or((to.host, to.port));
        let call = PeerCall {
            to: PeerAddress::Endpoint { host, port },
            channel: PeerChannel::Quorum,
            request: Box::new(QuorumRequest::Quorum(request)),
            version_max: i16::MAX,
            deadline,
            requester: Requester::QUORUM,
            call_id: correlation_id,
        };
        let sent = InFlightCall {
            api: call.request.api(),
            peer,
            is_zk_address,
        };
        self.in_flight.insert(correlation_id, sent);
        out.call(call);
    }

    /// Converts a response to a raft event. Returns `None` if the request is no longer pending.
    pub fn on_response(&mut self, response: PeerResponse) -> Option<Event> {
        let correlation_id = response.call_id;
        let InFlightCall {
            api,
            peer,
            is_zk_address,
        } = self.in_flight.remove(&correlation_id)?;
        let result = decode(api, response).map_err(|error| match error {
            CallError::UnsupportedVersion => RaftCallError::UnsupportedVersion,
            CallError::Refused => RaftCallError::Refused,
            _ => RaftCallError::Unreachable,
        });
        if matches!(
            result,
            Err(RaftCallError::Refused | RaftCallError::Unreachable)
        ) {
            if is_zk_address {
                self.unreachable_via_zk.insert(peer)
            } else {
                self.unreachable_via_zk.remove(&peer)
            };
        }
        Some(Event::Response {
            correlation: correlation_id,
            result,
        })
    }
}

fn decode(api: ApiKey, response: PeerResponse) -> Result<RaftResponse, CallError> {
    Ok(match api {
        ApiKey::Vote => RaftResponse::Vote(response.decode::<VoteRequest>()?),
        ApiKey::BeginQuorumEpoch => {
            RaftResponse::BeginQuorumEpoch(response.decode::<BeginQuorumEpochRequest>()?)
        }
        ApiKey::EndQuorumEpoch => {
            RaftResponse::EndQuorumEpoch(response.decode::<EndQuorumEpochRequest>()?)
        }
        ApiKey::Fetch => RaftResponse::Fetch(response.decode::<FetchRequest>()?),
        ApiKey::AddRaftVoter => {
            RaftResponse::AddRaftVoter(response.decode::<AddRaftVoterRequest>()?)
        }
        ApiKey::RemoveRaftVoter => {
            RaftResponse::RemoveRaftVoter(response.decode::<RemoveRaftVoterRequest>()?)
        }
        ApiKey::UpdateRaftVoter => {
            RaftResponse::UpdateRaftVoter(response.decode::<UpdateRaftVoterRequest>()?)
        }
        ApiKey::ApiVersions => RaftResponse::ApiVersions(response.decode::<ApiVersionsRequest>()?),
        _ => RaftResponse::FetchSnapshot(response.decode::<FetchSnapshotRequest>()?),
    })
}
