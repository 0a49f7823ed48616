//! Chooses the leader's address for a response, if controllers have several listeners.
//!
//! Responses name the leader, so that a client that asked another replica can find it. They are built with the address
//! on the first controller listener. However, the client will use the same security protocol for the leader as for this
//! replica, so it needs the address on the listener on which its request arrived.

use milena_base::BrokerId;

use super::Raft;
use crate::message::RaftResponse;
use crate::voters::Endpoint;

impl Raft {
    /// Replaces the leader's address in a response by its address on `listener`. If that is unknown, the response gets
    /// no address, and the client uses its own voter set.
    pub fn address_response(&self, response: &mut RaftResponse, listener: &str) {
        if listener == self.config.listener {
            return;
        }
        // Each response has an endpoint type of its own.
        macro_rules! replace {
            ($endpoints:expr, $port:path) => {
                $endpoints.retain_mut(|entry| {
                    let Some(endpoint) = self.endpoint_on(BrokerId(entry.node_id), listener) else {
                        return false;
                    };
                    entry.host = endpoint.host.clone().into();
                    entry.port = $port(endpoint.port);
                    true
                })
            };
        }
        match response {
            RaftResponse::Vote(r) => replace!(r.node_endpoints, std::convert::identity),
            RaftResponse::BeginQuorumEpoch(r) => replace!(r.node_endpoints, std::convert::identity),
            RaftResponse::EndQuorumEpoch(r) => replace!(r.node_endpoints, std::convert::identity),
            RaftResponse::FetchSnapshot(r) => replace!(r.node_endpoints, std::convert::identity),
            RaftResponse::Fetch(r) => replace!(r.node_endpoints, i32::from),
            RaftResponse::UpdateRaftVoter(r) => {
                let leader = &mut r.current_leader;
                let endpoint = self.endpoint_on(BrokerId(leader.leader_id), listener);
                leader.host = endpoint.map(|e| e.host.clone()).unwrap_or_default().into();
                leader.port = endpoint.map_or(0, |e| i32::from(e.port));
            }
            _ => {}
        }
    }

    fn endpoint_on(&self, node: BrokerId, listener: &str) -> Option<&Endpoint> {
        let endpoints = if node == self.config.node {
            &self.config.endpoints
        } else {
            &self.control.voters().get(node)?.endpoints
        };
        endpoints.iter().find(|endpoint| endpoint.name == listener)
    }
}
