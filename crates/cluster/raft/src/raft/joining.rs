//! Keeps a follower's own entry in the voter set up to date.
//!
//! Only the leader can change the voter set, but only the follower knows that its address has changed or that it should
//! vote. So the follower checks its entry once per fetch timeout, and sends a request, its *report*, if necessary:
//! - A voter sends its addresses and supported versions with UpdateRaftVoter (KIP-853).
//! - An observer with `controller.quorum.auto.join.enable` requests to become a voter (KIP-1186).
//!
//! Unlike in Apache Kafka, a voter that is removed while running does not rejoin until it is restarted. Otherwise it
//! would undo the operator's removal.

use milena_base::{BrokerId, Epoch, ErrorCode, Now};
use milena_protocol::{
    AddRaftVoterRequest, RemoveRaftVoterRequest, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
    add_raft_voter_request, update_raft_voter_request,
};

use super::Raft;
use crate::log::Fault;
use crate::message::{Effect, KRAFT_VERSIONS, Peer, RaftRequest};
use crate::role::Role;
use crate::voters::ReplicaKey;

impl Raft {
    /// Sends the report to the leader if it is due.
    pub(super) fn report_to_leader(&mut self, leader: &Peer, now: Now, out: &mut Vec<Effect>) {
        let Role::Follower(role) = &self.role else {
            return;
        };
        let busy = role.unflushed || role.download.is_some();
        if busy || now.mono < role.update_at || !self.peers.is_ready(leader.id, now.mono) {
            return;
        }

        self.was_voter |= self.is_voter() && self.are_voters_committed();
        let Some(request) = self.due_report() else {
            return self.set_next_report(now);
        };
        self.send(leader.clone(), |_| request, now, out);
        self.set_next_report(now);
    }

    fn set_next_report(&mut self, now: Now) {
        let next = now.mono + self.config.fetch_timeout;
        if let Role::Follower(role) = &mut self.role {
            role.update_at = next;
        }
    }

    /// Whether the latest voter set is committed, so that no truncation can revert it.
    fn are_voters_committed(&self) -> bool {
        let written = self.control.voters_offset();
        written.is_some_and(|at| self.high_watermark.is_some_and(|committed| at < committed))
    }

    fn due_report(&self) -> Option<RaftRequest> {
        let Role::Follower(role) = &self.role else {
            return None;
        };
        // At `kraft.version` 0, the log has no entry to compare with, so a voter reports once to each leader.
        let dynamic = self.control.kraft_version() > 0;
        let known = self.control.voters().get(self.config.node);
        if self.is_voter() {
            let needs_update = if dynamic {
                known != Some(&self.config.voter())
            } else {
                !role.has_updated
            };
            return needs_update.then(|| self.update_request());
        }

        if !dynamic || !self.config.auto_join || self.was_voter {
            return None;
        }
        // A node id can be a voter with only one directory. After a disk replacement, the voter with the old directory
        // id is removed first.
        match known {
            Some(voter) => Some(self.remove_request(voter.key)),
            None => {
                let count = self.control.voters().ids().count();
                (count < self.config.auto_join_voters_max).then(|| self.add_request())
            }
        }
    }

    fn update_request(&self) -> RaftRequest {
        let endpoints = self.config.endpoints.iter();
        let listeners = endpoints.map(|endpoint| update_raft_voter_request::Listener {
            name: endpoint.name.clone().into(),
            host: endpoint.host.clone().into(),
            port: endpoint.port,
        });
        RaftRequest::UpdateRaftVoter(UpdateRaftVoterRequest {
            cluster_id: Some(self.config.cluster_id.clone().into()),
            current_leader_epoch: self.epoch.0,
            voter_id: self.config.node.0,
            voter_directory_id: self.config.directory,
            listeners: listeners.collect(),
            kraft_version_feature: update_raft_voter_request::KRaftVersionFeature {
                min_supported_version: KRAFT_VERSIONS.0,
                max_supported_version: KRAFT_VERSIONS.1,
            },
        })
    }

    /// The request does not wait for the commit. This replica cannot fetch while it is in flight, and the commit may
    /// need that fetch.
    fn add_request(&self) -> RaftRequest {
        let endpoints = self.config.endpoints.iter();
        let listeners = endpoints.map(|endpoint| add_raft_voter_request::Listener {
            name: endpoint.name.clone().into(),
            host: endpoint.host.clone().into(),
            port: endpoint.port,
        });
        RaftRequest::AddRaftVoter(AddRaftVoterRequest {
            cluster_id: Some(self.config.cluster_id.clone().into()),
            timeout_ms: self.config.request_timeout.as_millis() as i32,
            voter_id: self.config.node.0,
            voter_directory_id: self.config.directory,
            listeners: listeners.collect(),
            ack_when_committed: false,
        })
    }

    fn remove_request(&self, key: ReplicaKey) -> RaftRequest {
        RaftRequest::RemoveRaftVoter(RemoveRaftVoterRequest {
            cluster_id: Some(self.config.cluster_id.clone().into()),
            voter_id: key.id.0,
            voter_directory_id: key.directory_or_zero(),
        })
    }

    /// Handles the response to AddRaftVoter or RemoveRaftVoter. `expected` is the error which means that the change was
    /// already made. Returns `false` for any other error except a timeout.
    ///
    /// The leader also returns REQUEST_TIMED_OUT if it cannot make the change yet. The next report repeats the request.
    pub(super) fn on_change_response(&mut self, error: i16, expected: ErrorCode, now: Now) -> bool {
        let accepted = [ErrorCode::None, ErrorCode::RequestTimedOut, expected];
        let accepted = accepted.iter().any(|code| code.code() == error);
        if accepted {
            self.set_next_report(now);
        }
        accepted
    }

    pub(super) fn on_update_response(
        &mut self,
        response: &UpdateRaftVoterResponse,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<bool, Fault> {
        let leader = &response.current_leader;
        let id = (leader.leader_id >= 0).then_some(BrokerId(leader.leader_id));
        let endpoint = id.filter(|_| !leader.host.is_empty()).and_then(|id| {
            let port = u16::try_from(leader.port).ok()?;
            let host = leader.host.to_string();
            Some(Peer { id, host, port })
        });

        let epoch = Epoch(leader.leader_epoch);
        if epoch > self.epoch {
            self.update_leader_and_epoch(epoch, id, endpoint, now, out)?;
            return Ok(true);
        }

        // If the leader does not support the update, repeating it would not help.
        let is_done = [ErrorCode::None, ErrorCode::UnsupportedVersion];
        let is_done = is_done
            .iter()
            .any(|code| code.code() == response.error_code);
        if is_done && let Role::Follower(role) = &mut self.role {
            role.has_updated = true;
            self.on_leader_response(now);
        }
        Ok(is_done)
    }
}
