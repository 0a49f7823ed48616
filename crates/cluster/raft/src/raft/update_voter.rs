//! UpdateRaftVoter on the leader: a voter reports its endpoints and supported `kraft.version`s (KIP-853).
//!
//! A new endpoint is stored only after it has responded to ApiVersions (KAFKA-20661). A voter with a wrong endpoint
//! would still follow this leader, but would receive no vote request in the next election.
//!
//! The check does not block other voter changes, so the operator can remove a misconfigured voter.
//!
//! At `kraft.version` 0, the quorum is *static*: its voters are configured. The leader then keeps the reports only in
//! memory, for an upgrade to version 1, which stores the voters in the log and makes the quorum *dynamic*.

use milena_base::{BrokerId, Epoch, ErrorCode, Now};
use milena_protocol::{
    UpdateRaftVoterRequest, UpdateRaftVoterResponse, update_raft_voter_response,
};

use super::Raft;
use super::voter_changes::{api_versions_request, endpoint};
use crate::change::EndpointCheck;
use crate::log::Fault;
use crate::message::{Effect, Peer, RaftResponse};
use crate::role::Role;
use crate::voters::{ReplicaKey, Voter, VoterSet};

/// The response waits for at most the fetch timeout divided by this number, because the voter does not fetch meanwhile.
const FETCH_TIMEOUT_DIVISOR: u32 = 4;

impl Raft {
    pub(super) fn on_update_voter(
        &mut self,
        token: u64,
        request: &UpdateRaftVoterRequest,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let (mut voter, peer) = match self.voter_to_update(request) {
            Ok(checked) => checked,
            Err(code) => {
                self.respond_to_update(Some(token), code, out);
                return Ok(());
            }
        };
        // The voter sends this request in place of a fetch, so it counts as contact with the leader.
        if let Role::Leader(leader) = &mut self.role {
            leader.on_contact(voter.key, now.mono);
        }

        let known = self.voter_peer(peer.id);
        if known.as_ref() != Some(&peer) {
            if self.control.kraft_version() > 0 {
                self.check_endpoint(token, voter, peer, now, out);
                return Ok(());
            }
            // A static quorum keeps its configured endpoints. The voter reports again once the quorum is dynamic.
            let mut endpoints = voter.endpoints.iter_mut();
            if let Some((endpoint, known)) = endpoints
                .find(|e| e.name == self.config.listener)
                .zip(known)
            {
                endpoint.host = known.host;
                endpoint.port = known.port;
            }
        }

        let code = self.store_voter(voter, now, out)?;
        self.respond_to_update(Some(token), code, out);
        Ok(())
    }

    /// Validates the request, and returns the voter with its endpoint on the default listener.
    fn voter_to_update(
        &self,
        request: &UpdateRaftVoterRequest,
    ) -> Result<(Voter, Peer), ErrorCode> {
        self.check_cluster(request.cluster_id.as_deref())?;
        if let Some(error) = self.follower_request_error(Epoch(request.current_leader_epoch)) {
            return Err(error);
        }

        let voter = updated_voter(request);
        let (min, max) = voter.kraft_versions;
        let supports = 0 <= min && (min..=max).contains(&self.control.kraft_version());
        if request.voter_id < 0 || voter.key.directory.is_none() || !supports {
            return Err(ErrorCode::InvalidRequest);
        }

        let peer = self.peer_of(&voter).ok_or(ErrorCode::InvalidRequest)?;
        self.voters_updated(&voter)?;
        Ok((voter, peer))
    }

    /// The voter set with this voter's new entry, or the reason why it cannot be stored now.
    fn voters_updated(&self, voter: &Voter) -> Result<VoterSet, ErrorCode> {
        if self.control.kraft_version() == 0 {
            // In `kraft.version` 0 there is no record with the voters.
            let known = self.control.voters().contains(voter.key);
            let voters = known.then(|| self.control.voters().clone());
            return voters.ok_or(ErrorCode::VoterNotFound);
        }
        let voters = self
            .changeable_voters("updating")
            .map_err(|(code, _)| code)?;
        voters
            .with_updated(voter.clone())
            .ok_or(ErrorCode::VoterNotFound)
    }

    /// Stores a voter's new entry, and returns the error code for the response. It validates the entry again, because
    /// the voter set may have changed during the check of the endpoint.
    fn store_voter(
        &mut self,
        voter: Voter,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<ErrorCode, Fault> {
        let voters = match self.voters_updated(&voter) {
            Ok(voters) => voters,
            Err(code) => return Ok(code),
        };
        if voters != *self.control.voters() {
            self.write_voters(&voters, now, out)?;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.reported.insert(voter.key.id, voter);
        }
        Ok(ErrorCode::None)
    }

    /// Sends ApiVersions to a voter's new endpoint. This replaces an earlier check of the same voter.
    fn check_endpoint(
        &mut self,
        token: u64,
        voter: Voter,
        peer: Peer,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let check = EndpointCheck {
            voter,
            token: Some(token),
            respond_at: now.mono + self.config.fetch_timeout / FETCH_TIMEOUT_DIVISOR,
        };
        let earlier = leader.endpoint_checks.insert(peer.id, check);
        self.respond_to_update(
            earlier.and_then(|check| check.token),
            ErrorCode::RequestTimedOut,
            out,
        );

        // A request to the previous endpoint may never get a response.
        self.peers.cancel(peer.id);
        self.send(peer, |_| api_versions_request(), now, out);
    }

    /// Completes the check of a voter's new endpoint, if there is one.
    pub(super) fn on_endpoint_checked(
        &mut self,
        from: BrokerId,
        has_responded: bool,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let Role::Leader(leader) = &mut self.role else {
            return Ok(());
        };
        let Some(check) = leader.endpoint_checks.remove(&from) else {
            return Ok(());
        };

        let code = if has_responded {
            self.store_voter(check.voter, now, out)?
        } else {
            out.extend(self.peer_of(&check.voter).map(|Peer { host, port, .. }| {
                Effect::Notice(format!(
                    "voter {from} keeps its previous endpoint, because it does not respond at {host}:{port}: check \
                     its advertised.listeners"
                ))
            }));
            ErrorCode::RequestTimedOut
        };
        self.respond_to_update(check.token, code, out);
        Ok(())
    }

    /// Responds to the updates that have waited too long. Their checks continue.
    pub(super) fn expire_updates(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.fail_updates(
            |check| check.respond_at <= now.mono,
            ErrorCode::RequestTimedOut,
            out,
        );
    }

    pub(super) fn fail_updates(
        &mut self,
        is_due: impl Fn(&EndpointCheck) -> bool,
        code: ErrorCode,
        out: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let due = leader
            .endpoint_checks
            .values_mut()
            .filter(|check| is_due(check));
        let tokens: Vec<_> = due.filter_map(|check| check.token.take()).collect();
        for token in tokens {
            self.respond_to_update(Some(token), code, out);
        }
    }

    /// Responds to UpdateRaftVoter, unless `token` is `None` because the response was already sent.
    fn respond_to_update(&self, token: Option<u64>, code: ErrorCode, out: &mut Vec<Effect>) {
        let Some(token) = token else {
            return;
        };
        let (leader_id, leader_epoch) = self.leader_fields();
        let mut leader = update_raft_voter_response::CurrentLeader {
            leader_id,
            leader_epoch,
            ..Default::default()
        };
        if let Some(peer) = self.leader_peer() {
            leader.host = peer.host.into();
            leader.port = peer.port.into();
        }

        let response = RaftResponse::UpdateRaftVoter(UpdateRaftVoterResponse {
            error_code: code.code(),
            current_leader: leader,
            ..UpdateRaftVoterResponse::default()
        });
        out.push(Effect::Respond { token, response });
    }
}

fn updated_voter(request: &UpdateRaftVoterRequest) -> Voter {
    let listeners = request.listeners.iter();
    let endpoints = listeners.map(|l| endpoint(l.name.as_str(), l.host.as_str(), l.port));
    let supported = &request.kraft_version_feature;
    Voter {
        key: ReplicaKey::new(BrokerId(request.voter_id), request.voter_directory_id),
        endpoints: endpoints.collect(),
        kraft_versions: (
            supported.min_supported_version,
            supported.max_supported_version,
        ),
    }
}
