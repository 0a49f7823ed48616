//! The quorum's requests to its peers, over the channel of [`crate::events::peers`].
//!
//! Raft names a peer and a correlation id for each request. This module remembers the API under that id, so that it can
//! decode the response and return it to raft as an event.
//!
//! In *ZooKeeper mode*, in which a node runs with the configuration of a ZooKeeper-based broker, nodes also register
//! their addresses in ZooKeeper. Those may be newer than the addresses that raft knows, so they are tried first.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Instant};
use milena_protocol::{
    AddRaftVoterRequest, ApiKey, ApiVersionsRequest, BeginQuorumEpochRequest,
    EndQuorumEpochRequest, FetchRequest, FetchSnapshotRequest, RemoveRaftVoterRequest,
    UpdateRaftVoterRequest, VoteRequest,
};
use milena_raft::{CallError as RaftCallError, Event, Peer, RaftRequest, RaftResponse, VoterSet};

use crate::events::controller_call::QuorumRequest;
use crate::events::peers::{
    CallError, PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester,
};
use crate::events::reply::Outbox;
use crate::peers::ControllerAddresses;

/// The in-flight requests, by raft's correlation id.
#[derive(Debug, Default)]
pub(crate) struct RaftCalls {
    in_flight: BTreeMap<u64, InFlightCall>,
    /// Peers that were unreachable at their address from ZooKeeper on the last attempt.
    unreachable_via_zk: BTreeSet<BrokerId>,
    /// The number of requests to bootstrap servers in ZooKeeper mode. It selects the next server.
    bootstrap_attempts: usize,
}

#[derive(Debug)]
struct InFlightCall {
    api: ApiKey,
    peer: BrokerId,
    /// Whether the address came from ZooKeeper.
    is_zk_address: bool,
}

/// The addresses that a node in ZooKeeper mode knows.
pub(crate) struct Discovery<'a> {
    pub node: BrokerId,
    /// The nodes that are registered in ZooKeeper.
    pub running: &'a ControllerAddresses,
    /// The voters in the local log. They are the only source while ZooKeeper is down.
    pub voters: &'a VoterSet,
}

impl Discovery<'_> {
    /// The other nodes that may know the leader. The configured bootstrap servers are only those that were running when
    /// this node started.
    fn other_addresses(&self) -> Vec<(String, u16)> {
        let running = self.running.iter().filter(|(id, _)| **id != self.node);
        let mut addresses: BTreeSet<_> = running.map(|(_, address)| address.clone()).collect();
        let voters = self.voters.iter().filter(|it| it.key.id != self.node);
        let endpoints = voters.filter_map(|voter| voter.endpoints.first());
        addresses.extend(endpoints.map(|endpoint| (endpoint.host.clone(), endpoint.port)));
        let own = self.running.get(&self.node);
        let others = addresses.into_iter();
        others.filter(|address| Some(address) != own).collect()
    }
}

impl RaftCalls {
    /// The address that replaces raft's own for this request, if any. Bootstrap servers have negative ids.
    fn discovered_address(
        &mut self,
        peer: BrokerId,
        request: &RaftRequest,
        discovery: &Discovery<'_>,
    ) -> Option<(String, u16)> {
        if peer.0 < 0 {
            let addresses = discovery.other_addresses();
            self.bootstrap_attempts = self.bootstrap_attempts.wrapping_add(1);
            let index = self.bootstrap_attempts.checked_rem(addresses.len())?;
            return addresses.into_iter().nth(index);
        }
        // ApiVersions verifies the endpoint that the voter set will store, so no other address can replace it.
        // Otherwise either address may be stale, so switch to the other one after a failure.
        let is_skipped = matches!(request, RaftRequest::ApiVersions(_))
            || self.unreachable_via_zk.contains(&peer);
        let address = discovery.running.get(&peer);
        address.filter(|_| !is_skipped).cloned()
    }

    /// Returns the address that replaced raft's own, if any.
    pub fn send(
        &mut self,
        to: Peer,
        correlation_id: u64,
        request: RaftRequest,
        deadline: Instant,
        discovery: Option<Discovery<'_>>,
        out: &mut Outbox,
    ) -> Option<(String, u16)> {
        let peer = to.id;
        let address = discovery.and_then(|it| self.discovered_address(peer, &request, &it));
        let is_zk_address = address.is_some();
        let (host, port) = address.clone().unwrap_or((to.host, to.port));
        let node = (peer.0 >= 0).then_some(peer);
        let call = PeerCall {
            to: PeerAddress::Endpoint { host, port, node },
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
        address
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
        // This is the only other request that raft sends. DescribeQuorum comes only from clients.
        _ => RaftResponse::FetchSnapshot(response.decode::<FetchSnapshotRequest>()?),
    })
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;
    use milena_raft::{Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter};

    use super::*;

    #[test]
    fn a_node_that_started_first_tries_every_address_except_its_own() {
        let running = [1, 2, 3]
            .map(|id| (BrokerId(id), (format!("n{id}"), 1)))
            .into();
        let voters = VoterSet::new([3, 4].map(|id| Voter {
            key: ReplicaKey::new(BrokerId(id), Uuid::ONE),
            endpoints: vec![Endpoint {
                name: "CONTROLLER".into(),
                host: format!("n{id}"),
                port: 1,
            }],
            kraft_versions: KRAFT_VERSIONS,
        }));
        let discovery = Discovery {
            node: BrokerId(1),
            running: &running,
            voters: &voters,
        };
        let mut calls = RaftCalls::default();
        let request = RaftRequest::Fetch(FetchRequest::default());
        let tried = [(); 3].map(|()| calls.discovered_address(BrokerId(-2), &request, &discovery));
        let mut hosts = tried.map(|address| address.unwrap().0);
        hosts.sort();
        assert_eq!(hosts, ["n2", "n3", "n4"]);
    }
}
