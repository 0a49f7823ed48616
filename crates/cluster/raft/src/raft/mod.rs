//! One replica of the quorum: its state, the entry point for events, and role transitions.
//!
//! [`Raft::step`] applies an event and then calls `poll`, which does whatever is due in the resulting role, such as
//! sending a fetch or starting an election. Neither sends anything itself. They add effects to `out`, which the
//! *owner*, the quorum mailbox in `broker`, performs in order. A role change adds its [`Effect::Persist`] before any
//! message of the new role, so a crash cannot make a replica forget a vote or an epoch that others have seen.
//!
//! Unlike in the Raft paper, followers fetch from the leader. A fetch that finds nothing new is *parked*: the leader
//! responds when there is something to send, or when the fetch times out. Continue with `election.rs`, `leading.rs` and
//! `following.rs`.
//!
//! Only *voters* elect the leader, and *observers* merely fetch. `role.rs` defines the roles.

mod backoff;
mod blank;
mod damaged;
mod describe;
mod divergence;
mod election;
mod epochs;
mod following;
mod joining;
mod leading;
mod listeners;
mod lost_votes;
mod responses;
mod rules;
mod searching;
mod superseded;
mod timers;
mod update_voter;
mod voter_changes;

use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset, Prng, Timestamp, reached};

use crate::batch::data_batch;
use crate::history::ControlHistory;
use crate::log::{Fault, OffsetAndEpoch, ReplicatedLog, SnapshotId};
use crate::message::{
    Effect, Event, KRAFT_VERSIONS, LeaderAndEpoch, Peer, RaftConfig, RaftRequest, RaftResponse,
};
use crate::peers::Peers;
use crate::quorum_state::QuorumState;
use crate::role::{Resigned, Role, Unattached};
use crate::snapshot::SnapshotBuilder;
use crate::voters::{ReplicaKey, VoterSet};

use backoff::TimeoutBackoff;
use blank::Blankness;
use leading::ParkedFetch;
pub use superseded::{RECOVERY_EPOCH_STEP, RECOVERY_OFFSET_STEP};

/// The offsets of the first and the last appended record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedRecords {
    pub first: Offset,
    pub last: Offset,
}

/// Why no records were appended.
#[derive(Debug)]
pub enum AppendError {
    /// This node does not lead that epoch, or [`Effect::Active`] has not been emitted yet.
    NotLeader,
    /// The records do not fit into one batch ([`crate::BATCH_BYTES_MAX`]). Append them in parts.
    TooLarge,
    /// The disk is full. The log is unchanged, and the append can be tried again.
    Full(Fault),
    /// The log cannot be written, so the node has to stop.
    Fault(Fault),
}

impl From<Fault> for AppendError {
    fn from(fault: Fault) -> AppendError {
        if fault.is_full() {
            AppendError::Full(fault)
        } else {
            AppendError::Fault(fault)
        }
    }
}

/// Why no snapshot is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// There is such a snapshot, or the log begins after it.
    NotNeeded,
    /// The snapshot would have records that are not committed, or its epoch is not that of the log.
    Invalid(String),
}

/// One replica of the quorum.
///
/// Invariants: `high_watermark <= log.end_offset()`. The last [`Effect::Persist`] has the state of the current role,
/// unless earlier votes are unknown or the voter is blank. A fetch waits only while this replica leads.
#[derive(Debug)]
pub struct Raft {
    config: RaftConfig,
    log: Box<dyn ReplicatedLog>,
    /// The voter sets and the `kraft.version`, from the log's control records. At version 0, the voters come from the
    /// configuration instead.
    control: ControlHistory,
    epoch: Epoch,
    role: Role,
    high_watermark: Option<Offset>,
    /// The epoch, leader and vote that were last read from the `quorum-state` file or emitted for it.
    persisted: Option<QuorumState>,
    /// Whether this replica may have voted without knowing it; see `lost_votes`.
    has_lost_votes: bool,
    /// Whether this voter has started without any state; see `blank`.
    blankness: Blankness,
    /// The leader and epoch of the last [`Effect::Leader`].
    announced: Option<LeaderAndEpoch>,
    /// The leader's address at that time.
    announced_address: Option<Peer>,
    /// Whether this role has lost contact with the quorum; see `searching`.
    is_searching: bool,
    peers: Peers,
    backoff: TimeoutBackoff,
    parked: Vec<ParkedFetch>,
    last_read: Option<leading::SharedRead>,
    prng: Prng,
    flush_requested: bool,
    /// The log end offset at the last flush.
    flushed: Offset,
    /// The time until which the leader delays its flush, so that more appends can share it. `None` if it is not
    /// waiting.
    linger_until: Option<Instant>,
    stopping: bool,
    stopped: bool,
    /// Whether it has been a voter since it started. Its removal is then deliberate, so it does not rejoin
    /// automatically.
    was_voter: bool,
}

impl Raft {
    /// Opens the replica with its log. `stored` is the content of the `quorum-state` file, if any. A single voter
    /// elects itself immediately. The owner must perform the effects before anything else.
    pub fn open(
        config: RaftConfig,
        mut log: Box<dyn ReplicatedLog>,
        stored: Option<QuorumState>,
        seed: Prng,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<Raft, Fault> {
        assert!(
            !config.directory.is_zero(),
            "a formatted directory has an id"
        );

        // The node may have crashed after it downloaded a snapshot, and before that replaced the log.
        log.truncate_to_latest_snapshot(now)?;
        let control = ControlHistory::load(config.static_voters.clone(), log.as_ref())?;
        check_kraft_version(&control)?;
        let peers = Peers::new(
            &config.bootstrap,
            config.request_timeout,
            config.retry_backoff,
        );

        let mut raft = Raft {
            epoch: Epoch::ZERO,
            role: Role::Unattached(Unattached {
                leader: None,
                voted: None,
                election_at: Instant::NEVER,
            }),
            high_watermark: None,
            persisted: stored.clone(),
            has_lost_votes: false,
            blankness: Blankness::Ended,
            announced: None,
            announced_address: None,
            is_searching: false,
            peers,
            backoff: TimeoutBackoff::default(),
            parked: Vec::new(),
            last_read: None,
            prng: seed,
            // After a process crash, the log may be only in the page cache, so it must be flushed first.
            flush_requested: log.end_offset() > log.start_offset(),
            flushed: Offset::NONE,
            linger_until: None,
            stopping: false,
            was_voter: false,
            stopped: false,
            control,
            log,
            config,
        };

        if raft.flush_requested {
            out.push(Effect::Flush);
        }
        raft.start(stored, now, out)?;
        raft.poll(now, out)?;
        Ok(raft)
    }

    /// Chooses the role after a start. A replica never starts as leader, and never leads an epoch again that it led
    /// before.
    fn start(
        &mut self,
        stored: Option<QuorumState>,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        if stored.is_none() && self.starts_blank() {
            self.blankness = Blankness::Blank;
        }
        let state = stored.unwrap_or(QuorumState {
            epoch: Epoch::ZERO,
            leader: None,
            voted: None,
        });
        let election_at = self.election_time(now.mono);
        let unattached = |leader, voted| {
            Role::Unattached(Unattached {
                leader,
                voted,
                election_at,
            })
        };

        let last_epoch = self.log.last_epoch();
        // An epoch is persisted before its records are appended. If the log has a later epoch than the file, the file
        // was lost or is an old copy, and it may also lack a vote.
        if state.epoch < last_epoch {
            reached("quorum-state is older than the metadata log");
            self.epoch = last_epoch;
            self.assume_lost_votes();
            return self.become_role(unattached(None, None), out);
        }

        self.epoch = state.epoch;
        let leader = state.leader.filter(|&leader| leader != self.config.node);
        // A former leader may have lost unflushed records that its followers have. If it continued in its epoch, it
        // would write other records at the same offsets.
        let role = if state.leader == Some(self.config.node) {
            self.resigned_role(Vec::new(), now.mono)
        } else if let Some(peer) = leader.and_then(|leader| self.voter_peer(leader)) {
            self.follower_role(peer, state.voted, now.mono)
        } else {
            unattached(leader, state.voted)
        };
        self.become_role(role, out)
    }

    /// Handles an event. After an error, the replica is unusable and the node must stop.
    pub fn step(&mut self, event: Event, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        self.resign_if_overdue(now, out)?;
        match event {
            Event::Tick => {}
            Event::Request {
                token,
                version,
                request,
            } => self.on_request(token, version, request, now, out)?,
            Event::Response {
                correlation,
                result,
            } => self.on_response(correlation, result, now, out)?,
            Event::SnapshotFrozen(id) => self.log.snapshot_frozen(id),
            Event::Resign(epoch) => self.resign(epoch, now, out)?,
            Event::Stop => self.stopping = true,
        }
        self.poll(now, out)?;
        self.check_state();
        Ok(())
    }

    /// Makes a leader resign before it handles an event, if a majority has not fetched in time. After a pause of the
    /// process, queued fetches would otherwise look recent, although the others may have elected a new leader.
    fn resign_if_overdue(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        match &self.role {
            Role::Leader(role) if role.lost_quorum(now.mono) => self.poll(now, out),
            _ => Ok(()),
        }
    }

    /// Appends the controller's records in one batch. They are committed when the high watermark is above `last`.
    pub fn append(
        &mut self,
        epoch: Epoch,
        values: &[Bytes],
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<AppendedRecords, AppendError> {
        assert!(!values.is_empty(), "an empty batch has no offsets");
        let resigned = self.resign_if_overdue(now, out);
        resigned.map_err(AppendError::Fault)?;
        match &self.role {
            Role::Leader(leader) if leader.epoch == epoch && leader.active => {}
            _ => return Err(AppendError::NotLeader),
        }

        let batch = data_batch(values, now.wall).ok_or(AppendError::TooLarge)?;
        let (first, last) = self.log.append_as_leader(batch.build(), epoch, now)?;
        match self.config.append_linger {
            Duration::ZERO => self.after_append(now, out)?,
            linger => drop(self.linger_until.get_or_insert(now.mono + linger)),
        }
        Ok(AppendedRecords { first, last })
    }

    /// Makes the log durable, so that its records can be committed. Call this after [`Effect::Flush`]. It blocks on the
    /// disk.
    pub fn flush(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        self.flush_requested = false;
        // Parked fetches may be waiting for records that must not be sent before this flush (`leading.rs`).
        let withheld = self.is_withheld(self.flushed);
        self.linger_until = None;
        let end = self.log.end_offset();
        if self.flushed != end {
            self.log.flush(now)?;
            self.flushed = end;
        }

        let advanced = match &mut self.role {
            Role::Leader(leader) => leader.on_flushed(end, self.control.voters()),
            Role::Follower(follower) => {
                follower.unflushed = false;
                false
            }
            _ => false,
        };
        if advanced {
            self.on_high_watermark(now, out)?;
        } else if withheld {
            self.complete_parked(now, out)?;
        }
        self.poll(now, out)
    }

    /// Begins a snapshot of everything below `id.offset`. The caller writes the file and renames it, and then reports
    /// [`Event::SnapshotFrozen`].
    pub fn begin_snapshot(
        &self,
        id: SnapshotId,
        last_contained_log_timestamp: Timestamp,
        now: Timestamp,
    ) -> Result<SnapshotBuilder, SnapshotError> {
        if id.offset < self.log.start_offset() || self.log.snapshots().contains(&id) {
            return Err(SnapshotError::NotNeeded);
        }
        if self
            .high_watermark
            .is_none_or(|committed| id.offset > committed)
        {
            return Err(SnapshotError::Invalid(format!(
                "snapshot {id} would hold what is not committed"
            )));
        }

        // The snapshot's epoch has to be that of its last record.
        let before = self.log.end_offset_for_epoch(Epoch(id.epoch.0 - 1));
        if self.check_position(id.offset, id.epoch) != Position::Valid || before.offset >= id.offset
        {
            return Err(SnapshotError::Invalid(format!(
                "snapshot {id} has an epoch that the log does not have there"
            )));
        }

        Ok(SnapshotBuilder::new(
            id,
            last_contained_log_timestamp,
            self.control.before(id.offset),
            now,
        ))
    }

    /// The log, for reading.
    pub fn log(&self) -> &dyn ReplicatedLog {
        self.log.as_ref()
    }

    /// The log, for retention ([`crate::Retention::clean`]).
    pub fn log_mut(&mut self) -> &mut dyn ReplicatedLog {
        self.log.as_mut()
    }

    /// The high watermark; `None` until this replica has learned it from a leader.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// The leader and the epoch, as far as this replica knows.
    ///
    /// A leader that has resigned reports no leader, so that the owner deactivates its controller.
    pub fn leader_and_epoch(&self) -> LeaderAndEpoch {
        let leader = match self.role {
            Role::Resigned(_) => None,
            _ => self.role.leader(self.config.node),
        };
        LeaderAndEpoch {
            leader,
            epoch: self.epoch,
        }
    }

    /// The current voter set, committed or not. Followers learn of a commit late, so waiting for it could leave them
    /// with a set whose majorities no longer overlap with the leader's (`history.rs`).
    pub fn voters(&self) -> &VoterSet {
        self.control.voters()
    }

    /// The candidate that this replica voted for in its epoch.
    pub fn vote(&self) -> Option<BrokerId> {
        match self.role {
            Role::Leader(_) | Role::Resigned(_) => Some(self.config.node),
            _ => self.role.voted().map(|key| key.id),
        }
    }

    /// Whether the newest voter set may not be committed yet.
    pub fn has_uncommitted_voters(&self) -> bool {
        let set = self.control.voters_offset();
        set.is_some_and(|offset| {
            self.high_watermark
                .is_none_or(|committed| offset >= committed)
        })
    }

    /// The number of observers that fetch from this leader; none if this replica is not the leader.
    pub fn observers(&mut self, now: Now) -> usize {
        match &mut self.role {
            Role::Leader(leader) => leader.observer_states(now.mono).count(),
            _ => 0,
        }
    }

    /// Whether this node leads, and other voters or observers read its log.
    pub fn has_followers(&mut self, now: Now) -> bool {
        match &mut self.role {
            Role::Leader(leader) => leader.has_followers(now.mono),
            _ => false,
        }
    }

    /// The finalized `kraft.version`.
    pub fn kraft_version(&self) -> i16 {
        self.control.kraft_version()
    }

    /// Kafka's name of the role, as in the metric `current-state`.
    pub fn role_name(&self) -> &'static str {
        match &self.role {
            Role::Unattached(role) if role.voted.is_some() => "unattached-voted",
            Role::Unattached(_) => "unattached",
            Role::Prospective(role) if role.voted.is_some() => "prospective-voted",
            Role::Prospective(_) => "prospective",
            Role::Candidate(_) => "candidate",
            Role::Follower(_) if self.is_voter() => "follower",
            Role::Follower(_) => "observer",
            Role::Leader(_) => "leader",
            Role::Resigned(_) => "resigned",
        }
    }

    fn is_voter(&self) -> bool {
        self.control.voters().contains(self.config.key())
    }

    /// Whether this replica can become candidate. A voter whose removal may not be committed can, too: the other voters
    /// may not have the record of the removal, and could not win against this longer log (Ongaro's dissertation,
    /// 4.2.2). Its own vote does not count.
    ///
    /// A replica *abstains* if its log has lost records or is from before a quorum recovery (`damaged.rs`).
    fn may_become_candidate(&self) -> bool {
        let before = self.control.voters_before();
        let may_be_voter = self.has_uncommitted_voters()
            && before.is_some_and(|set| set.contains(self.config.key()));
        if may_be_voter && !self.is_voter() {
            reached("a voter whose removal may not be committed can become candidate");
        }
        (self.is_voter() || may_be_voter) && !self.abstains()
    }

    fn end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch {
            offset: self.log.end_offset(),
            epoch: self.log.last_epoch(),
        }
    }

    /// The controller address of a voter.
    fn voter_peer(&self, id: BrokerId) -> Option<Peer> {
        let voter = self.control.voters().get(id)?;
        let endpoint = voter
            .endpoints
            .iter()
            .find(|endpoint| endpoint.name == self.config.listener)?;
        Some(Peer {
            id,
            host: endpoint.host.clone(),
            port: endpoint.port,
        })
    }

    /// Changes the role. The new state is durable before any later message is sent.
    fn become_role(&mut self, role: Role, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let was_leader = matches!(self.role, Role::Leader(_));
        if let Role::Leader(leader) = &mut self.role
            && let Some(mut change) = leader.change.take()
        {
            change.respond(ErrorCode::NotLeaderOrFollower, None, out);
        }
        self.fail_updates(|_| true, ErrorCode::NotLeaderOrFollower, out);

        self.role = role;
        self.is_searching = false;
        self.peers.reset();
        self.end_blank_by_role()?;
        self.persist(out);
        if was_leader {
            // The responses name the leader, so parked fetches are rejected after the role transition.
            self.reject_parked(ErrorCode::NotLeaderOrFollower, out);
        }
        Ok(())
    }

    /// Requests that the state of the current role is made durable, if it has changed.
    fn persist(&mut self, out: &mut Vec<Effect>) {
        // While earlier votes are unknown, no file is written, because the next start would trust it (`lost_votes.rs`).
        // A blank voter must stay one after a restart (`blank.rs`).
        if !self.settle_lost_votes() || self.is_blank() {
            return;
        }

        let state = self.role.quorum_state(self.epoch, self.config.node);
        milena_base::invariant!(
            self.persisted
                .as_ref()
                .is_none_or(|before| state.may_follow(before)),
            "the quorum state changes from {:?} to {state:?}",
            self.persisted
        );

        if self.persisted.as_ref() != Some(&state) {
            let version = self.control.kraft_version();
            let bytes = state.to_file(version, self.control.voters().ids());
            // No message was sent since the previous state, so only the new state must be persisted.
            if matches!(out.last(), Some(Effect::Persist(_))) {
                out.pop();
            }
            out.push(Effect::Persist(bytes));
            self.persisted = Some(state);
        }
    }

    /// Notifies the owner if the leader or the epoch has changed.
    fn announce(&mut self, out: &mut Vec<Effect>) {
        let leader = self.leader_and_epoch();
        if self.announced != Some(leader) {
            self.announced = Some(leader);
            self.announced_address = self.leader_peer();
            out.push(Effect::Leader(leader));
            self.report_if_superseded(out);
        }
    }

    /// Applies any control records that were appended, requests a flush, and responds to parked fetches.
    fn after_append(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let voters_before = self.control.voters_offset();
        self.control.catch_up(self.log.as_ref())?;
        if let Role::Leader(leader) = &mut self.role
            && self.control.voters_offset() != voters_before
        {
            leader.update_voters(self.control.voters());
            self.check_voter_change(voters_before);
        }
        self.request_flush(out);
        self.complete_parked(now, out)
    }

    fn request_flush(&mut self, out: &mut Vec<Effect>) {
        if !self.flush_requested {
            self.flush_requested = true;
            out.push(Effect::Flush);
        }
    }

    fn resigned_role(&mut self, successors: Vec<ReplicaKey>, now: Instant) -> Role {
        let others = self.control.voters().ids();
        Role::Resigned(Resigned {
            unacknowledged: others.filter(|&id| id != self.config.node).collect(),
            successors,
            election_at: self.election_time(now),
        })
    }

    fn resign(&mut self, epoch: Epoch, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let successors = match &self.role {
            Role::Leader(leader) if leader.epoch == epoch => leader.successors(),
            _ => return Ok(()),
        };
        let role = self.resigned_role(successors, now.mono);
        self.become_role(role, out)
    }

    fn on_request(
        &mut self,
        token: u64,
        version: i16,
        request: RaftRequest,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let mut response = match request {
            RaftRequest::Vote(request) => RaftResponse::Vote(self.on_vote(request, now, out)?),
            RaftRequest::BeginQuorumEpoch(request) => {
                RaftResponse::BeginQuorumEpoch(self.on_begin_quorum(request, now, out)?)
            }
            RaftRequest::EndQuorumEpoch(request) => {
                RaftResponse::EndQuorumEpoch(self.on_end_quorum(request, now, out)?)
            }
            RaftRequest::Fetch(request) => {
                return self.on_fetch(token, version, request, now, out);
            }
            RaftRequest::FetchSnapshot(request) => {
                RaftResponse::FetchSnapshot(self.on_fetch_snapshot(request, now)?)
            }
            RaftRequest::DescribeQuorum(request) => {
                RaftResponse::DescribeQuorum(self.describe_quorum(version, &request, now))
            }
            RaftRequest::AddRaftVoter(request) => {
                self.on_add_voter(token, request, now, out);
                return Ok(());
            }
            RaftRequest::RemoveRaftVoter(request) => {
                return self.on_remove_voter(token, &request, now, out);
            }
            RaftRequest::UpdateRaftVoter(request) => {
                return self.on_update_voter(token, &request, now, out);
            }
            // ApiVersions is handled by the node's listener.
            RaftRequest::ApiVersions(_) => return Ok(()),
        };

        // Version 0 of these responses has no field for the leader's address.
        if version == 0 {
            response.clear_endpoints();
        }
        out.push(Effect::Respond { token, response });
        Ok(())
    }
}

/// How a replica's log compares with this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Valid,
    /// The logs diverge. This is the end of the other log's last epoch in this log.
    Diverging(OffsetAndEpoch),
    /// The records at the replica's offset are deleted. It needs this snapshot first.
    Snapshot(SnapshotId),
}

impl Raft {
    /// Compares this log with one that ends at `offset` in `epoch`. Source: Kafka's
    /// `ReplicatedLog.validateOffsetAndEpoch`.
    fn check_position(&self, offset: Offset, epoch: Epoch) -> Position {
        let start = self.log.start_offset();
        if start == Offset::ZERO && offset == Offset::ZERO {
            return Position::Valid;
        }

        if let (Some(earliest), Some(latest)) =
            (self.log.earliest_snapshot(), self.log.latest_snapshot())
        {
            // At the log start, the replica's last record must have the epoch with which the snapshot ends. Otherwise
            // the logs diverge among the deleted records.
            let is_deleted = offset < start
                || (offset == start && epoch != earliest.epoch)
                || epoch < earliest.epoch;
            if is_deleted {
                return Position::Snapshot(latest);
            }
        }

        let end = self.log.end_offset_for_epoch(epoch);
        if end.epoch != epoch || end.offset < offset {
            Position::Diverging(end)
        } else {
            Position::Valid
        }
    }
}

fn check_kraft_version(control: &ControlHistory) -> Result<(), Fault> {
    let version = control.kraft_version();
    let (min, max) = KRAFT_VERSIONS;
    if (min..=max).contains(&version) {
        return Ok(());
    }
    Err(Fault::corrupt(format!(
        "the metadata log is at kraft.version {version}, but only {min} to {max} are supported"
    )))
}
