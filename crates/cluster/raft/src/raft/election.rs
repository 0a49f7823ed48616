//! Elects the leader of the quorum (KIP-595, KIP-996).
//!
//! A new leader must have every committed record, and an epoch must not have two leaders. So a candidate needs the
//! votes of a majority, and each voter grants one vote per epoch, only to a candidate whose log is at least as recent
//! as its own. Logs are compared by their last epoch, and then by their end offset.
//!
//! An election has two rounds:
//! 1. A voter that has lost its leader becomes *prospective*, and requests *pre-votes*. These begin no new epoch and
//!    bind no voter. Voters that still reach the leader reject them, so one badly connected node cannot depose it.
//! 2. With a majority of pre-votes, it becomes a *candidate*: it raises the epoch and requests the real votes.
//!
//! If the votes are split, each candidate waits for a random time and returns to the first round.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset, reached};
use milena_protocol::vote_request::{self, VoteRequest};
use milena_protocol::vote_response::{self, VoteResponse};

use super::Raft;
use super::superseded::spans_recovery;
use crate::batch::{ControlRecord, control_batch};
use crate::leader::Leader;
use crate::log::{Fault, OffsetAndEpoch};
use crate::message::{CallError, Effect, METADATA_TOPIC, Peer, RaftRequest};
use crate::role::{Election, Role, Unattached};
use crate::voters::ReplicaKey;

/// The unit of the random backoff before another election.
const BACKOFF_BASE: Duration = Duration::from_millis(100);

impl Raft {
    /// Transitions to Prospective and requests pre-votes from the other voters.
    ///
    /// `leader` is the lost leader, which this replica follows again if the pre-vote fails. A refused connection starts
    /// a pre-vote before the fetch timeout ends, so that end (`leader_lost_until`) is kept too.
    pub(super) fn become_prospective(
        &mut self,
        leader: Option<Peer>,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let attempt = match &self.role {
            Role::Candidate(role) => role.attempt,
            _ => 0,
        };
        let fetch_until = match &self.role {
            Role::Follower(role) => role.leader_lost_until,
            _ => None,
        };
        let voted = self.role.voted();
        let mut new_election = self.new_election(leader, voted, attempt, now.mono);
        new_election.fetch_until = fetch_until;
        self.become_role(Role::Prospective(new_election), out)
    }

    /// Transitions to Candidate: starts a new epoch, votes for itself, and requests votes.
    pub(super) fn become_candidate(
        &mut self,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let attempt = match &self.role {
            Role::Prospective(role) => role.attempt + 1,
            _ => 1,
        };
        // If the `quorum-state` file was lost, this replica may have voted in the next epoch already, and skips ahead
        // (`lost_votes.rs`).
        self.epoch = self.skip_lost_votes().unwrap_or(self.epoch.next());
        let new_election = self.new_election(None, Some(self.config.key()), attempt, now.mono);
        self.become_role(Role::Candidate(new_election), out)
    }

    /// Begins a round with this replica's own vote. A replica whose removal from the voters may not be committed can
    /// still be a candidate, but has no vote.
    fn new_election(
        &mut self,
        leader: Option<Peer>,
        voted: Option<ReplicaKey>,
        attempt: u32,
        now: Instant,
    ) -> Election {
        Election {
            leader,
            fetch_until: None,
            voted,
            granted: self
                .is_voter()
                .then_some(self.config.node)
                .into_iter()
                .collect(),
            rejected: BTreeSet::new(),
            election_at: self.election_time(now),
            back_off_until: None,
            attempt,
        }
    }

    /// Transitions to Unattached in a later epoch whose leader is unknown.
    pub(super) fn become_unattached(
        &mut self,
        epoch: Epoch,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        // Keep the running election timer. Otherwise a stream of candidates could prevent this replica's election.
        let election_at = match &self.role {
            Role::Unattached(role) => role.election_at,
            Role::Prospective(role) | Role::Candidate(role) => role.election_at,
            _ => self.election_time(now.mono),
        };
        self.epoch = epoch;
        self.become_role(
            Role::Unattached(Unattached {
                leader: None,
                voted: None,
                election_at,
            }),
            out,
        )
    }

    /// Advances an election according to the votes so far and its timeout. Returns whether the role has changed.
    pub(super) fn poll_election(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<bool, Fault> {
        let (role, pre_vote) = match &self.role {
            Role::Prospective(role) => (role, true),
            Role::Candidate(role) => (role, false),
            _ => return Ok(false),
        };

        let voters = self.control.voters();
        let expired = role.election_at <= now.mono;
        if role.is_won(voters) {
            if pre_vote {
                self.become_candidate(now, out)?;
            } else {
                self.become_leader(now, out)?;
            }
            return Ok(true);
        }

        if self.stopping {
            return Ok(false);
        }
        if !pre_vote && expired && role.back_off_until.is_none() {
            self.on_timeout(now.mono);
            self.back_off(now.mono);
            return Ok(false);
        }
        if pre_vote && (role.is_lost(voters) || expired) {
            self.give_up_pre_vote(now, out)?;
            self.is_searching = expired;
            return Ok(true);
        }

        match role.back_off_until {
            Some(until) if until <= now.mono => {
                self.become_prospective(None, now, out)?;
                return Ok(true);
            }
            Some(_) => return Ok(false),
            None if !pre_vote && role.is_lost(voters) => self.back_off(now.mono),
            None => self.send_votes(pre_vote, now, out),
        }
        Ok(false)
    }

    /// Returns to the role before the pre-vote. A follower keeps a fetch timeout that is still running. The other
    /// voters reject pre-votes until their own fetch timeout expires, so a replica that restarted its timeout would
    /// always be the last to retry.
    fn give_up_pre_vote(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let Role::Prospective(role) = &self.role else {
            return Ok(());
        };
        let leader = role.leader.clone();
        let voted = role.voted;
        let fetch_until = role.fetch_until.filter(|until| *until > now.mono);
        let mut role = match leader {
            Some(leader) => self.follower_role(leader, voted, now.mono),
            None => Role::Unattached(Unattached {
                leader: None,
                voted,
                election_at: self.election_time(now.mono),
            }),
        };

        if let Role::Follower(follower) = &mut role {
            if let Some(until) = fetch_until {
                reached("a lost pre-vote goes back to the fetch timeout that still runs");
                follower.fetch_at = until;
            }
            follower.leader_lost_until = Some(follower.fetch_at);
        }
        self.become_role(role, out)
    }

    /// Delays a candidate's next attempt by a random time, so that rivals do not split the votes again. The range
    /// doubles with each attempt.
    fn back_off(&mut self, now: Instant) {
        let Role::Candidate(role) = &self.role else {
            return;
        };
        reached("an election ends without a winner");
        // The exponent is limited, so that the number of steps cannot overflow.
        let steps = self.prng.below(2 << role.attempt.saturating_sub(1).min(20));
        let pause = (BACKOFF_BASE * steps as u32).min(self.config.election_backoff_max);
        if let Role::Candidate(role) = &mut self.role {
            role.back_off_until = Some(now + pause);
        }
    }

    /// Voters that have neither granted nor rejected the vote.
    pub(super) fn pending_voters(&self, role: &Election) -> Vec<BrokerId> {
        let ids = self.control.voters().ids();
        ids.filter(|&id| role.is_pending(id)).collect()
    }

    fn send_votes(&mut self, pre_vote: bool, now: Now, out: &mut Vec<Effect>) {
        let pending = match &self.role {
            Role::Prospective(role) | Role::Candidate(role) => self.pending_voters(role),
            _ => return,
        };
        let peers: Vec<Peer> = pending
            .into_iter()
            .filter_map(|id| self.voter_peer(id))
            .collect();
        for peer in peers {
            let id = peer.id;
            self.send(peer, |raft| raft.vote_request(id, pre_vote), now, out);
        }
    }

    fn vote_request(&self, voter: BrokerId, pre_vote: bool) -> RaftRequest {
        let end = self.end();
        let voter_directory = self.control.voters().get(voter);
        let partition = vote_request::PartitionData {
            partition_index: 0,
            replica_epoch: self.epoch.0,
            replica_id: self.config.node.0,
            replica_directory_id: self.config.directory,
            voter_directory_id: voter_directory
                .map_or_else(Default::default, |voter| voter.key.directory_or_zero()),
            last_offset_epoch: end.epoch.0,
            last_offset: end.offset.0,
            pre_vote,
        };
        RaftRequest::Vote(VoteRequest {
            cluster_id: Some(self.config.cluster_id.clone().into()),
            voter_id: voter.0,
            topics: vec![vote_request::TopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![partition],
            }],
        })
    }

    /// Transitions to Leader and starts the epoch with a control batch. Records of earlier epochs are committed only
    /// together with it.
    fn become_leader(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let Role::Candidate(role) = &self.role else {
            return Ok(());
        };
        self.check_victory(role);
        let granting: Vec<BrokerId> = role.granted.iter().copied().collect();
        let voters = self.control.voters();
        let mut records = vec![ControlRecord::leader_change(
            self.config.node,
            voters,
            &granting,
        )];
        records.extend(self.voters_to_write());

        let leader = Leader::new(
            self.config.key(),
            self.epoch,
            self.log.end_offset(),
            voters,
            self.scaled(self.config.fetch_timeout),
            now.mono,
        );
        // A new leader has no high watermark until a majority has the first record of its epoch.
        self.high_watermark = None;
        self.become_role(Role::Leader(Box::new(leader)), out)?;

        self.log.start_epoch(self.epoch)?;
        let batch = control_batch(&records, now.wall).build();
        self.log.append_as_leader(batch, self.epoch, now)?;
        self.after_append(now, out)
    }

    /// The voter records that a new leader appends. The first leader of a dynamic quorum appends the voters of the
    /// bootstrap snapshot. Another leader appends the voter set if its own entry is out of date.
    ///
    /// A quorum is *dynamic* from `kraft.version` 1 on, which stores the voters in the log. Formatting writes the first
    /// ones to the local *bootstrap snapshot*, where they have the offset −1 and are not replicated.
    fn voters_to_write(&self) -> Vec<ControlRecord> {
        let version = self.control.kraft_version();
        let Some(offset) = self.control.voters_offset().filter(|_| version > 0) else {
            return Vec::new();
        };
        let voters = self.control.voters();
        let local_voter = self.config.voter();
        if offset >= Offset::ZERO && voters.get(self.config.node) == Some(&local_voter) {
            return Vec::new();
        }
        let Some(updated) = voters.with_updated(local_voter) else {
            return Vec::new();
        };
        vec![
            ControlRecord::KRaftVersion(version),
            ControlRecord::Voters(updated.to_record()),
        ]
    }

    /// Handles another replica's request for a vote or a pre-vote.
    pub(super) fn on_vote(
        &mut self,
        request: VoteRequest,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<VoteResponse, Fault> {
        let requested = match self.vote_partition(&request) {
            Ok(partition) => partition.clone(),
            Err(error) => return Ok(self.vote_error(error)),
        };
        let epoch = Epoch(requested.replica_epoch);
        let last = OffsetAndEpoch::new(requested.last_offset, requested.last_offset_epoch);

        // A candidate has just begun its epoch, so it cannot have a record of it. A pre-vote is still in the old epoch.
        let impossible = last.offset.0 < 0
            || last.epoch.0 < 0
            || (requested.pre_vote && last.epoch > epoch)
            || (!requested.pre_vote && last.epoch >= epoch);
        if impossible || requested.replica_id < 0 || self.rejects_epoch(epoch, Some(last)) {
            return Ok(self.vote_response(ErrorCode::InvalidRequest, false));
        }

        // A voter with a new disk cannot tell whether this candidate has all committed records (`blank.rs`).
        if self.is_blank() && last.offset > Offset::ZERO {
            self.end_blank_by_candidate(now, out)?;
        }
        if epoch < self.epoch {
            return Ok(self.vote_response(ErrorCode::FencedLeaderEpoch, false));
        }
        if epoch > self.epoch {
            self.become_unattached(epoch, now, out)?;
        }
        if !self.is_addressed_to_self(request.voter_id, requested.voter_directory_id) {
            return Ok(self.vote_response(ErrorCode::InvalidVoterKey, false));
        }

        let candidate = ReplicaKey::new(
            BrokerId(requested.replica_id),
            requested.replica_directory_id,
        );
        let wins = requested.pre_vote && self.wins_by_request_of(candidate.id, last, now, out)?;
        // A log from before `milena recover-quorum` is never elected, or it could replace the recovered one
        // (`superseded.rs`).
        let up_to_date = last >= self.end() && !spans_recovery(last.epoch, epoch);
        let granted = !wins && self.would_vote(candidate, up_to_date, requested.pre_vote);
        if granted && !requested.pre_vote {
            if let Some(unvoted) = self.skip_lost_votes() {
                // The response has the new epoch, so the next election is one in which this replica can vote.
                self.become_unattached(unvoted, now, out)?;
                return Ok(self.vote_response(ErrorCode::None, false));
            }
            self.vote_for(candidate, now, out)?;
        }
        Ok(self.vote_response(ErrorCode::None, granted))
    }

    fn vote_partition<'a>(
        &self,
        request: &'a VoteRequest,
    ) -> Result<&'a vote_request::PartitionData, ErrorCode> {
        self.check_cluster(request.cluster_id.as_deref())?;
        match request.topics.as_slice() {
            [topic] if &*topic.topic_name == METADATA_TOPIC => match topic.partitions.as_slice() {
                [partition] if partition.partition_index == 0 => Ok(partition),
                _ => Err(ErrorCode::InvalidRequest),
            },
            _ => Err(ErrorCode::InvalidRequest),
        }
    }

    /// Treats a pre-vote request as a granted pre-vote. For example, nodes 1 and 2 have lost the leader and have equal
    /// logs. Node 2 rejected node 1's request earlier because its fetch timeout was still running. Node 2's own request
    /// shows that it would now vote for node 1. Returns whether this replica now has a majority.
    fn wins_by_request_of(
        &mut self,
        requester: BrokerId,
        last: OffsetAndEpoch,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<bool, Fault> {
        let end = self.end();
        let is_first = last < end || (last == end && self.has_precedence_over(requester));
        if !is_first || self.stopping || !self.may_become_candidate() {
            return Ok(false);
        }

        // A follower that has already lost its leader resumes its pre-vote.
        if let Role::Follower(role) = &self.role
            && role.leader_lost_until.is_some()
        {
            self.become_prospective(Some(role.leader.clone()), now, out)?;
        }
        let Role::Prospective(role) = &mut self.role else {
            return Ok(false);
        };

        role.granted.insert(requester);
        let wins = role.is_won(self.control.voters());
        if wins {
            reached("another replica's pre-vote request completes a majority for a pre-vote");
        }
        Ok(wins)
    }

    /// Breaks the tie between two prospective replicas with equal logs. The order rotates with the epoch, so that no
    /// voter is always preferred.
    fn has_precedence_over(&self, other: BrokerId) -> bool {
        let voters = self.control.voters();
        let position = |id| {
            let position = voters.ids().position(|voter| voter == id)?;
            Some((position + self.epoch.0.unsigned_abs() as usize) % voters.len())
        };
        match (position(self.config.node), position(other)) {
            (Some(local), Some(remote)) => local < remote,
            _ => false,
        }
    }

    /// Whether this replica would grant its vote to the candidate.
    fn would_vote(&self, candidate: ReplicaKey, up_to_date: bool, pre_vote: bool) -> bool {
        match &self.role {
            // A shortened log cannot show whether the candidate has all committed records (`damaged.rs`).
            _ if self.log.has_lost_records() => false,
            Role::Leader(_) => false,
            // A follower with a responsive leader rejects pre-votes.
            Role::Follower(role) => pre_vote && up_to_date && !role.has_fetched,
            _ if pre_vote => up_to_date,
            Role::Unattached(_) | Role::Prospective(_) => {
                // A candidate may repeat its request, and gets the same vote. No new vote is cast in an epoch that
                // already has a leader.
                match (self.role.voted(), self.role.leader(self.config.node)) {
                    (Some(voted), _) => same_vote(voted, candidate),
                    (None, Some(_)) => false,
                    (None, None) => up_to_date,
                }
            }
            // These have voted for themselves in this epoch.
            Role::Candidate(_) | Role::Resigned(_) => false,
        }
    }

    /// Grants the vote. It is persisted before the response is sent.
    fn vote_for(
        &mut self,
        candidate: ReplicaKey,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        if self.role.voted().is_some() {
            return Ok(());
        }
        let election_at = self.election_time(now.mono);
        let role = Role::Unattached(Unattached {
            leader: None,
            voted: Some(candidate),
            election_at,
        });
        self.become_role(role, out)
    }

    fn vote_error(&self, error: ErrorCode) -> VoteResponse {
        VoteResponse {
            error_code: error.code(),
            ..VoteResponse::default()
        }
    }

    fn vote_response(&self, error: ErrorCode, granted: bool) -> VoteResponse {
        let (leader_id, leader_epoch) = self.leader_fields();
        VoteResponse {
            error_code: ErrorCode::None.code(),
            topics: vec![vote_response::TopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![vote_response::PartitionData {
                    partition_index: 0,
                    error_code: error.code(),
                    leader_id,
                    leader_epoch,
                    vote_granted: granted,
                }],
            }],
            node_endpoints: self
                .leader_peer()
                .map(|peer| vote_response::NodeEndpoint {
                    node_id: peer.id.0,
                    host: peer.host.into(),
                    port: peer.port,
                })
                .into_iter()
                .collect(),
        }
    }

    pub(super) fn record_vote(&mut self, from: BrokerId, granted: bool) {
        if let Role::Prospective(role) | Role::Candidate(role) = &mut self.role {
            if granted {
                role.granted.insert(from)
            } else {
                role.rejected.insert(from)
            };
        }
    }

    /// A voter without KIP-996 does not support pre-votes, so its pre-vote is treated as granted.
    pub(super) fn on_vote_failed(&mut self, from: BrokerId, reason: CallError) {
        if let (Role::Prospective(role), CallError::UnsupportedVersion) = (&mut self.role, reason) {
            role.granted.insert(from);
        }
    }
}

/// Whether the stored vote is for this candidate. Version 0 of the `quorum-state` file has no directory id.
fn same_vote(voted: ReplicaKey, candidate: ReplicaKey) -> bool {
    voted.id == candidate.id
        && (voted.directory.is_none() || voted.directory == candidate.directory)
}
