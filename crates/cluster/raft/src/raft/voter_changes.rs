//! Voter set changes on the leader: AddRaftVoter and RemoveRaftVoter (KIP-853).
//!
//! # One change at a time
//!
//! Suppose that nodes 1, 2 and 3 are voters. If nodes 4 and 5 were added together, 3, 4 and 5 would be a majority of
//! the new set, and 1 and 2 a majority of the old one. Each could elect a leader in the same epoch. With one change at
//! a time, any two majorities overlap. The leader therefore rejects a change until the previous one is committed.
//!
//! # Adding node 4 as a voter
//! 1. AddRaftVoter contains node 4's id, directory id and address. The leader validates them ([`Raft::on_add_voter`])
//!    and sends ApiVersions to node 4.
//! 2. If node 4 supports the `kraft.version` and has caught up, the leader appends a record with the voters 1, 2, 3 and
//!    4, for example at offset 500 ([`Raft::on_api_versions`]). This set takes effect immediately, so a majority is now
//!    three voters.
//! 3. The high watermark reaches 501, which commits the change. The leader responds to AddRaftVoter and accepts the
//!    next change. From version 1 on, a request can ask for the response right after step 2.
//!
//! RemoveRaftVoter starts at step 2. A leader that removes itself continues to lead until step 3, without counting
//! towards the majority, and then resigns.

use milena_base::{BrokerId, ErrorCode, Now, Offset, reached};
use milena_protocol::{
    AddRaftVoterRequest, ApiVersionsRequest, ApiVersionsResponse, RemoveRaftVoterRequest,
};

use super::Raft;
use crate::batch::{ControlRecord, control_batch};
use crate::change::{ChangeKind, VoterChange, add_voter_response, remove_voter_response};
use crate::log::Fault;
use crate::message::{Effect, Peer, RaftRequest, RaftResponse};
use crate::role::Role;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterSet};

/// The feature that has to be at level 1 before voters can change. At level 0, they are fixed by the configuration.
const KRAFT_VERSION: &str = "kraft.version";

/// The error code and Kafka's message for a rejected request.
type VoterError = (ErrorCode, Option<String>);

fn voter_error(code: ErrorCode, reason: impl Into<String>) -> VoterError {
    (code, Some(reason.into()))
}

impl Raft {
    pub(super) fn on_add_voter(
        &mut self,
        token: u64,
        request: AddRaftVoterRequest,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        let checked = self.voter_to_add(&request).and_then(|(voter, peer)| {
            self.check_stays_odd(&request, voter.key, now)?;
            Ok((voter, peer))
        });
        let (voter, peer) = match checked {
            Ok(checked) => checked,
            Err((code, reason)) => {
                let response = RaftResponse::AddRaftVoter(add_voter_response(code, reason));
                return out.push(Effect::Respond { token, response });
            }
        };

        if !self.peers.is_ready(peer.id, now.mono) {
            let reason = format!(
                "New voter {} is not ready to receive requests",
                voter.key.text()
            );
            let response = RaftResponse::AddRaftVoter(add_voter_response(
                ErrorCode::RequestTimedOut,
                Some(reason),
            ));
            return out.push(Effect::Respond { token, response });
        }

        self.send(peer, |_| api_versions_request(), now, out);
        let deadline = now.mono + self.config.request_timeout;
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(VoterChange {
                kind: ChangeKind::Add(voter),
                token: Some(token),
                ack_when_committed: request.ack_when_committed,
                deadline,
                written: None,
            });
        }
    }

    fn voter_to_add(&self, request: &AddRaftVoterRequest) -> Result<(Voter, Peer), VoterError> {
        self.check_cluster_and_leader(request.cluster_id.as_deref())?;
        let key = ReplicaKey::new(BrokerId(request.voter_id), request.voter_directory_id);
        if request.voter_id < 0 || key.directory.is_none() {
            let reason = "Add voter request didn't include a valid voter";
            return Err(voter_error(ErrorCode::InvalidRequest, reason));
        }

        let listeners = request.listeners.iter();
        let endpoints = listeners.map(|l| endpoint(l.name.as_str(), l.host.as_str(), l.port));
        // The supported versions are a placeholder until the ApiVersions response arrives.
        let voter = Voter {
            key,
            endpoints: endpoints.collect(),
            kraft_versions: (0, 0),
        };
        let Some(peer) = self.peer_of(&voter) else {
            let reason = format!(
                "Add voter request didn't include the endpoint ({}) for the default listener ListenerName({})",
                endpoints_text(&voter.endpoints),
                self.config.listener
            );
            return Err(voter_error(ErrorCode::InvalidRequest, reason));
        };

        let voters = self.changeable_voters("adding")?;
        if voters.get(key.id).is_some() {
            let reason = format!(
                "The voter id for {} is already part of the set of voters {}.",
                key.text(),
                voters.keys_text()
            );
            return Err(voter_error(ErrorCode::DuplicateVoter, reason));
        }
        Ok((voter, peer))
    }

    /// Two voters stop if either one fails, so they are less available than one. With `auto_join_voters_odd`, a node
    /// that adds itself to an odd number of voters therefore waits for a second one. An operator's request, which
    /// waits for the commit, is not restricted.
    fn check_stays_odd(
        &mut self,
        request: &AddRaftVoterRequest,
        key: ReplicaKey,
        now: Now,
    ) -> Result<(), VoterError> {
        let is_odd = self.control.voters().len() % 2 == 1;
        // A candidate repeats its request once in each fetch timeout.
        let window = 2 * self.config.fetch_timeout;
        if self.config.auto_join_voters_odd
            && is_odd
            && !request.ack_when_committed
            && let Role::Leader(leader) = &mut self.role
            && !leader.pair_candidate(key, window, now.mono)
        {
            let reason =
                "The number of voters stays odd until a second controller requests to join";
            return Err(voter_error(ErrorCode::RequestTimedOut, reason));
        }
        Ok(())
    }

    /// Checks that the request is for this cluster, and that this node leads.
    fn check_cluster_and_leader(&self, cluster: Option<&str>) -> Result<(), VoterError> {
        if let Err(code) = self.check_cluster(cluster) {
            let reason = format!(
                "The given id \"{}\" doesn't match the cluster id \"{}\"",
                cluster.unwrap_or_default(),
                self.config.cluster_id
            );
            return Err(voter_error(code, reason));
        }
        match &self.role {
            Role::Leader(_) => Ok(()),
            _ => Err((ErrorCode::NotLeaderOrFollower, None)),
        }
    }

    /// The voter set, if it can change now.
    ///
    /// As in Kafka, a temporary obstacle is reported at once as REQUEST_TIMED_OUT, which clients may retry.
    pub(super) fn changeable_voters(&self, action: &str) -> Result<&VoterSet, VoterError> {
        let timed_out = |reason: String| voter_error(ErrorCode::RequestTimedOut, reason);
        let Role::Leader(leader) = &self.role else {
            return Err((ErrorCode::NotLeaderOrFollower, None));
        };
        if leader.change.is_some() {
            let reason =
                "Request timed out waiting for leader to handle previous voter change request";
            return Err(timed_out(reason.to_owned()));
        }
        // A new leader must first commit a record of its epoch. Until then, another replica could still be elected with
        // an earlier leader's uncommitted change, and the two sets could differ by two voters.
        let Some(high_watermark) = leader.high_watermark else {
            let reason = "Request timed out waiting for leader to establish HWM and fence previous voter changes";
            return Err(timed_out(reason.to_owned()));
        };

        let version = self.control.kraft_version();
        if version == 0 {
            let reason = format!(
                "Cluster doesn't support {action} voter because the {KRAFT_VERSION} feature is {version}"
            );
            return Err(voter_error(ErrorCode::UnsupportedVersion, reason));
        }

        match self.control.voters_offset() {
            Some(offset) if offset < high_watermark => Ok(self.control.voters()),
            offset => {
                // This imitates Java's formatting in Kafka's message.
                let offset = match offset {
                    Some(offset) => format!("Optional[{offset}]"),
                    None => "Optional.empty".to_owned(),
                };
                Err(timed_out(format!(
                    "Request timed out waiting for voters to commit the latest voter change at {offset} with HWM {high_watermark}"
                )))
            }
        }
    }

    /// Handles the ApiVersions response of the prospective voter. Returns `false` if the response is invalid.
    pub(super) fn on_api_versions(
        &mut self,
        from: BrokerId,
        response: &ApiVersionsResponse,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<bool, Fault> {
        let Role::Leader(leader) = &mut self.role else {
            return Ok(true);
        };
        let Some(mut change) = leader.change.take_if(|change| {
            change.written.is_none()
                && matches!(&change.kind, ChangeKind::Add(voter) if voter.key.id == from)
        }) else {
            // The only other use of ApiVersions is to check a voter's new address (`update_voter.rs`).
            self.on_endpoint_checked(from, response.error_code == 0, now, out)?;
            return Ok(true);
        };

        match self.voters_with(&change, response, now) {
            Ok(voters) => {
                change.written = Some(self.write_voters(&voters, now, out)?);
                if !change.ack_when_committed {
                    change.respond(ErrorCode::None, None, out);
                }
                if let Role::Leader(leader) = &mut self.role {
                    leader.change = Some(change);
                }
                Ok(true)
            }
            Err((code, reason)) => {
                change.respond(code, reason, out);
                Ok(response.error_code == 0)
            }
        }
    }

    /// The voter set with the new voter, if the replica meets all conditions.
    fn voters_with(
        &self,
        change: &VoterChange,
        response: &ApiVersionsResponse,
        now: Now,
    ) -> Result<VoterSet, VoterError> {
        let (Role::Leader(leader), ChangeKind::Add(voter)) = (&self.role, &change.kind) else {
            return Err((ErrorCode::UnknownServerError, None));
        };
        let key = voter.key.text();
        if response.error_code != 0 {
            let reason = format!(
                "Aborted add voter operation for {key} since API_VERSIONS returned the error code {}",
                response.error_code
            );
            return Err(voter_error(ErrorCode::RequestTimedOut, reason));
        }

        let mut features = response.supported_features.iter();
        let feature = features.find(|feature| &*feature.name == KRAFT_VERSION);
        let (min, max) = feature.map_or((0, 0), |f| (f.min_version, f.max_version));
        let version = self.control.kraft_version();
        if version < min || version > max {
            let reason = format!(
                "Aborted add voter operation for {key} since the {KRAFT_VERSION} range (min: {min}, max: {max}) doesn't support the finalized version {version}"
            );
            return Err(voter_error(ErrorCode::InvalidRequest, reason));
        }

        // The new voter counts immediately, so commits could stall until it has copied the log.
        if !leader.is_caught_up(voter.key, now.mono) {
            let reason =
                format!("Aborted add voter operation for {key} since it is lagging behind");
            return Err(voter_error(ErrorCode::RequestTimedOut, reason));
        }

        let mut voter = voter.clone();
        voter.kraft_versions = (min, max);
        let added = self.control.voters().with_added(voter);
        added.ok_or((ErrorCode::DuplicateVoter, None))
    }

    /// Fails the addition of a voter that did not respond to ApiVersions.
    pub(super) fn on_new_voter_unreachable(&mut self, from: BrokerId, out: &mut Vec<Effect>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let change = leader.change.take_if(|change| {
            change.written.is_none()
                && matches!(&change.kind, ChangeKind::Add(voter) if voter.key.id == from)
        });
        if let Some(mut change) = change {
            let reason = format!("Aborted add voter operation since voter {from} can't be reached");
            change.respond(ErrorCode::RequestTimedOut, Some(reason), out);
        }
    }

    pub(super) fn on_remove_voter(
        &mut self,
        token: u64,
        request: &RemoveRaftVoterRequest,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let voters = match self.voters_without(request) {
            Ok(voters) => voters,
            Err((code, reason)) => {
                let response = RaftResponse::RemoveRaftVoter(remove_voter_response(code, reason));
                out.push(Effect::Respond { token, response });
                return Ok(());
            }
        };

        let written = self.write_voters(&voters, now, out)?;
        let deadline = now.mono + self.config.request_timeout;
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(VoterChange {
                kind: ChangeKind::Remove,
                token: Some(token),
                ack_when_committed: true,
                deadline,
                written: Some(written),
            });
        }
        Ok(())
    }

    fn voters_without(&self, request: &RemoveRaftVoterRequest) -> Result<VoterSet, VoterError> {
        self.check_cluster_and_leader(request.cluster_id.as_deref())?;
        let key = ReplicaKey::new(BrokerId(request.voter_id), request.voter_directory_id);
        if request.voter_id < 0 || key.directory.is_none() {
            let reason = "Remove voter request didn't include a valid voter";
            return Err(voter_error(ErrorCode::InvalidRequest, reason));
        }
        let voters = self.changeable_voters("removing")?;
        voters.with_removed(key).ok_or_else(|| {
            let reason = format!(
                "Cannot remove voter {} from the set of voters {}",
                key.text(),
                voters.keys_text()
            );
            voter_error(ErrorCode::VoterNotFound, reason)
        })
    }

    /// The voter set for `kraft.version` 1, which makes this quorum a dynamic one. An error if a voter has not reported
    /// its directory id yet.
    pub fn dynamic_voters(&self) -> Result<VoterSet, String> {
        let Role::Leader(leader) = &self.role else {
            return Err("This controller does not lead the quorum.".to_owned());
        };

        let local_voter = self.config.voter();
        let mut voters = Vec::new();
        for id in self.control.voters().ids() {
            let reported = if id == local_voter.key.id {
                Some(&local_voter)
            } else {
                leader.reported.get(&id)
            };
            let Some(voter) = reported else {
                return Err(format!(
                    "The directory id of voter {id} is not known yet: its node is not running, or has not reported it."
                ));
            };
            let (_, version_max) = voter.kraft_versions;
            if version_max < 1 {
                return Err(format!("Voter {id} does not support {KRAFT_VERSION} 1."));
            }
            voters.push(voter.clone());
        }
        Ok(VoterSet::new(voters))
    }

    /// Raises `kraft.version` from 0 to 1, with the same voters (KIP-853). The records are committed like any other.
    /// Returns `false` if nothing was appended.
    pub fn become_dynamic(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<bool, Fault> {
        let Ok(voters) = self.dynamic_voters() else {
            return Ok(false);
        };
        if self.control.kraft_version() > 0 {
            return Ok(false);
        }

        let records = [
            ControlRecord::KRaftVersion(1),
            ControlRecord::Voters(voters.to_record()),
        ];
        let batch = control_batch(&records, now.wall).build();
        self.log.append_as_leader(batch, self.epoch, now)?;
        self.after_append(now, out)?;
        Ok(true)
    }

    /// Appends a voter set record and returns its offset. The set takes effect immediately, before it is committed.
    pub(super) fn write_voters(
        &mut self,
        voters: &VoterSet,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<Offset, Fault> {
        let records = [ControlRecord::Voters(voters.to_record())];
        let batch = control_batch(&records, now.wall).build();
        let (_, last) = self.log.append_as_leader(batch, self.epoch, now)?;
        self.after_append(now, out)?;
        Ok(last)
    }

    /// Responds to a voter change once it is committed.
    pub(super) fn complete_change(&mut self, out: &mut Vec<Effect>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let committed = leader.high_watermark;
        let done = leader.change.take_if(|change| {
            change
                .written
                .is_some_and(|at| committed.is_some_and(|hw| at < hw))
        });
        if let Some(mut change) = done {
            change.respond(ErrorCode::None, None, out);
        }
    }

    /// Fails a voter change that has timed out. Its record may still be committed later.
    pub(super) fn expire_change(&mut self, now: Now, out: &mut Vec<Effect>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let expired = leader.change.take_if(|change| change.deadline <= now.mono);
        if let Some(mut change) = expired {
            reached("a voter change times out");
            change.respond(ErrorCode::RequestTimedOut, None, out);
        }
    }

    /// Whether this leader's removal from the voters is committed.
    pub(super) fn is_removed(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let voters = self.control.voters_offset();
        let committed = voters.is_some_and(|at| leader.high_watermark.is_some_and(|hw| at < hw));
        committed && !self.is_voter()
    }

    pub(super) fn peer_of(&self, voter: &Voter) -> Option<Peer> {
        let mut endpoints = voter.endpoints.iter();
        let endpoint = endpoints.find(|endpoint| endpoint.name == self.config.listener)?;
        Some(Peer {
            id: voter.key.id,
            host: endpoint.host.clone(),
            port: endpoint.port,
        })
    }
}

pub(super) fn endpoint(name: &str, host: &str, port: u16) -> Endpoint {
    Endpoint {
        name: name.to_owned(),
        host: host.to_owned(),
        port,
    }
}

fn endpoints_text(endpoints: &[Endpoint]) -> String {
    let endpoints = endpoints
        .iter()
        .map(|e| format!("{}://{}:{}", e.name, e.host, e.port));
    let endpoints: Vec<String> = endpoints.collect();
    endpoints.join(", ")
}

pub(super) fn api_versions_request() -> RaftRequest {
    RaftRequest::ApiVersions(ApiVersionsRequest {
        client_software_name: "milena".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    })
}
