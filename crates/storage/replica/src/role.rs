//! The role of a replica: leader, follower or offline. Committed metadata replaces one role by the next.
//!
//! Most of this file is the leader's record of its followers. Followers send no acknowledgements: a fetch from offset N
//! shows that the follower has everything below N. From the offsets and times of these fetches, the leader derives how
//! far the high watermark may rise, which followers lag, and which may join the ISR. `insync.rs` acts on the results.
//!
//! Three epochs identify stale messages. The leader epoch grows with each election, the partition epoch with each
//! change of the partition's metadata, and a broker epoch each time that broker restarts and registers.

mod catching_up;
mod continuous_copies;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset, Plant, planted, reached};

use crate::IsrProposal;
use crate::marker_attempts::MarkerAttempts;
use catching_up::Wait;
use continuous_copies::CopyProgress;
pub(crate) use continuous_copies::Standing;

/// The state of a partition in committed metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub leader: BrokerId,
    pub leader_epoch: Epoch,
    pub partition_epoch: i32,
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    /// Whether the leader comes from an unclean election and has not reported yet that it recovered.
    pub recovering: bool,
}

/// A replica has exactly one role at any time.
#[derive(Debug)]
pub enum Role {
    /// The replica has no assignment yet, or its log directory failed.
    Offline,
    Follower(Follower),
    Leader(Leader),
}

impl Role {
    /// Whether this role comes from later metadata than `assignment`.
    pub(crate) fn is_newer_than(&self, assignment: &Assignment) -> bool {
        let (leader_epoch, partition_epoch) = match self {
            Role::Offline => return false,
            Role::Follower(follower) => (follower.epoch, follower.partition_epoch),
            Role::Leader(leader) => (leader.epoch, leader.partition_epoch),
        };
        leader_epoch > assignment.leader_epoch || partition_epoch > assignment.partition_epoch
    }
}

/// A follower copies from the leader.
#[derive(Debug)]
pub struct Follower {
    pub leader: BrokerId,
    pub epoch: Epoch,
    pub partition_epoch: i32,
}

/// The follower state reported in a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    pub follower: BrokerId,
    /// The fetch offset, which is the follower's log end offset.
    pub offset: Offset,
    /// Milena's followers report the offset that they have stored.
    pub log_start: Offset,
    /// −1 if the request does not name it.
    pub broker_epoch: i64,
}

/// The leader's state for another replica.
#[derive(Clone, Copy, Debug)]
struct ReplicaProgress {
    log_end: Offset,
    log_start: Offset,
    /// The log start offset that the replica must report before it joins the ISR, or deleted records could return with
    /// it. That is the leader's at the replica's first fetch, or a later one that was acknowledged. The current one
    /// could rise faster than the replica stores it.
    required_start: Offset,
    /// When the replica last had all records up to the leader's log end offset of that moment.
    caught_up_at: Instant,
    /// The leader's log end offset at the replica's last fetch.
    last_fetch_leader_end: Offset,
    last_fetch_at: Instant,
    /// The time between the replica's last two fetches.
    fetch_interval: Duration,
    /// Whether the replica's last fetch had all records that the leader had at the fetch before it.
    keeps_up: bool,
    /// The end of the backoff after the high watermark has waited for this replica in vain (`catching_up.rs`).
    wait_not_before: Instant,
    broker_epoch: i64,
    /// Whether the replica has fetched since it last left the ISR. As in Kafka, it may join only then. Its log end
    /// offset does not show whether it is alive, so a replica of an idle partition would otherwise rejoin at once.
    fetched: bool,
    copy: CopyProgress,
}

impl ReplicaProgress {
    /// The state of a replica that has not fetched from this leader yet. If it is in the ISR, it counts as caught up
    /// now, which gives it `replica.lag.time.max.ms` for its first fetch.
    fn unseen(in_sync: bool, now: Now) -> ReplicaProgress {
        let since = if in_sync { now.mono } else { Instant::ZERO };
        ReplicaProgress {
            log_end: Offset::NONE,
            log_start: Offset::NONE,
            required_start: Offset::ZERO,
            caught_up_at: since,
            last_fetch_leader_end: Offset::MAX,
            last_fetch_at: since,
            fetch_interval: Duration::ZERO,
            keeps_up: false,
            wait_not_before: Instant::ZERO,
            broker_epoch: -1,
            fetched: false,
            copy: CopyProgress::UNSEEN,
        }
    }

    fn has_stored_deletions(&self) -> bool {
        self.log_start.max(Offset::ZERO) >= self.required_start || planted(Plant::UnstoredDeletion)
    }
}

/// The state of a replica while it leads in one leader epoch.
///
/// Invariants:
/// - `isr` holds this replica and only replicas of the partition.
/// - The high watermark rises at most to the smallest log end offset of the replicas in `isr`, `pending` and
///   `follower_wait`.
/// - The high watermark moves only while `isr` has at least `min.insync.replicas` members.
#[derive(Debug)]
pub struct Leader {
    local_id: BrokerId,
    pub epoch: Epoch,
    /// See [`RoleView::first_epoch`](crate::RoleView::first_epoch).
    pub(crate) first_epoch: Epoch,
    pub partition_epoch: i32,
    /// The log end offset when this leader epoch began. A replica joins the ISR only when it has reached it
    /// (KAFKA-7128).
    pub epoch_start: Offset,
    /// When this leader epoch began.
    pub(crate) elected_at: Instant,
    /// The in-sync replicas that the controller committed.
    pub isr: BTreeSet<BrokerId>,
    /// The in-sync replicas of a proposal that is not committed yet. The high watermark waits for them, too.
    pub pending: Option<BTreeSet<BrokerId>>,
    /// The follower that has nearly caught up, for which the high watermark waits.
    pub(crate) follower_wait: Option<Wait>,
    pub recovering: bool,
    pub(crate) marker_attempts: MarkerAttempts,
    /// All other replicas, whether or not they are in sync.
    peers: BTreeMap<BrokerId, ReplicaProgress>,
    /// The number of replicas, including this one.
    replicas: usize,
}

impl Leader {
    pub fn new(local_id: BrokerId, assignment: &Assignment, log_end: Offset, now: Now) -> Leader {
        let others = assignment.replicas.iter().filter(|id| **id != local_id);
        let unseen = |id: &BrokerId| {
            (
                *id,
                ReplicaProgress::unseen(assignment.isr.contains(id), now),
            )
        };

        Leader {
            local_id,
            epoch: assignment.leader_epoch,
            first_epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
            epoch_start: log_end,
            elected_at: now.mono,
            isr: assignment.isr.iter().copied().collect(),
            pending: None,
            follower_wait: None,
            recovering: assignment.recovering,
            marker_attempts: MarkerAttempts::default(),
            peers: others.map(unseen).collect(),
            replicas: assignment.replicas.len(),
        }
    }

    /// Continues this replica's leadership of the directly preceding epoch, with the positions of its followers. Each
    /// in-sync replica must still fetch again.
    pub(crate) fn continue_from(&mut self, before: &Leader) {
        self.first_epoch = before.first_epoch;
        for (id, peer) in &mut self.peers {
            if let Some(previous) = before.peers.get(id) {
                peer.log_end = previous.log_end;
                peer.log_start = previous.log_start;
                peer.broker_epoch = previous.broker_epoch;
                peer.copy = previous.copy;
                peer.last_fetch_leader_end = self.epoch_start;
            }
        }
    }

    /// Applies committed metadata of the same leader epoch.
    pub fn update(&mut self, assignment: &Assignment, now: Now) {
        let fresh = Leader::new(self.local_id, assignment, self.epoch_start, now);
        let previous = std::mem::replace(&mut self.peers, fresh.peers);
        for (id, peer) in previous {
            if let Some(slot) = self.peers.get_mut(&id) {
                *slot = peer;
            }
        }

        self.partition_epoch = assignment.partition_epoch;
        self.set_isr(fresh.isr);
        self.pending = None;
        self.follower_wait = None;
        self.recovering = assignment.recovering;
        self.replicas = fresh.replicas;
    }

    /// Adopts the ISR that the controller has committed in response to this leader's proposal.
    pub(crate) fn commit(&mut self, partition_epoch: i32, isr: &[BrokerId]) {
        self.partition_epoch = partition_epoch;
        self.set_isr(isr.iter().copied().collect());
        self.pending = None;
        self.recovering = false;
    }

    /// A follower that this removes must fetch again before it can rejoin, or hold back the high watermark.
    fn set_isr(&mut self, isr: BTreeSet<BrokerId>) {
        for removed in self.isr.difference(&isr) {
            if let Some(peer) = self.peers.get_mut(removed) {
                peer.fetched = false;
                peer.keeps_up = false;
            }
        }
        self.isr = isr;
    }

    pub fn has_followers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// `min.insync.replicas`, limited to the number of replicas.
    pub fn min_isr(&self, configured: i32) -> usize {
        (configured.max(1) as usize).min(self.replicas)
    }

    pub fn has_enough_in_sync(&self, configured: i32) -> bool {
        self.isr.len() >= self.min_isr(configured)
    }

    /// The replicas that the controller may have in the ISR. One can appear twice.
    fn members(&self) -> impl Iterator<Item = &BrokerId> {
        self.isr.iter().chain(self.pending.iter().flatten())
    }

    fn is_member(&self, replica: BrokerId) -> bool {
        self.members().any(|id| *id == replica)
    }

    /// The offset up to which all replicas in `isr`, `pending` and `follower_wait` have the log. `log_end` is the
    /// leader's own limit. The result is −1 while the log end offset of one of them is unknown.
    pub fn replicated(&self, log_end: Offset) -> Offset {
        let members = self
            .members()
            .chain(self.follower_wait.iter().map(|wait| &wait.follower));
        let end_offsets = members.map(|id| {
            if *id == self.local_id {
                log_end
            } else {
                self.peers.get(id).map_or(Offset::NONE, |peer| peer.log_end)
            }
        });
        end_offsets.min().unwrap_or(log_end).min(log_end)
    }

    /// The smallest log start offset of the other replicas in `alive`; `None` if there is none.
    pub(crate) fn low_watermark(&self, alive: impl Fn(BrokerId) -> bool) -> Option<Offset> {
        let alive = self.peers.iter().filter(|(id, _)| alive(**id));
        alive.map(|(_, peer)| peer.log_start).min()
    }

    /// See [`Partition::commit_deletion`](crate::Partition::commit_deletion). While the ISR is below its minimum, the
    /// replicas that have left it are still eligible.
    pub(crate) fn commit_deletion(&mut self, offset: Offset, min_insync: i32) -> bool {
        let is_stored = self
            .low_watermark(|id| self.is_member(id))
            .is_none_or(|low| low >= offset);
        if !(is_stored && self.has_enough_in_sync(min_insync) || planted(Plant::UnstoredDeletion)) {
            return false;
        }
        for peer in self.peers.values_mut() {
            peer.required_start = peer.required_start.max(offset);
        }
        true
    }

    /// Records a follower's fetch; see [`Partition::on_fetch`](crate::Partition::on_fetch). `log` has the start that
    /// followers are sent, and the log end offset.
    pub fn on_fetch(
        &mut self,
        fetch: &FollowerFetch,
        log: Range<Offset>,
        now: Now,
    ) -> Result<(), ErrorCode> {
        let log_end = log.end;
        let Some(peer) = self.peers.get_mut(&fetch.follower) else {
            return Err(ErrorCode::UnknownLeaderEpoch);
        };
        if fetch.broker_epoch != -1 && fetch.broker_epoch < peer.broker_epoch {
            reached("an earlier process of a follower fetches");
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        if !peer.fetched || fetch.broker_epoch > peer.broker_epoch {
            peer.required_start = peer.required_start.max(log.start);
        }

        // Under continuous load, a follower rarely reaches the current log end offset. If it has reached the one of its
        // previous fetch, it was caught up as of that time.
        if fetch.offset >= log_end {
            peer.caught_up_at = peer.caught_up_at.max(now.mono);
        } else if fetch.offset >= peer.last_fetch_leader_end {
            peer.caught_up_at = peer.caught_up_at.max(peer.last_fetch_at);
        }

        peer.keeps_up = peer.fetched && fetch.offset >= peer.last_fetch_leader_end;
        peer.fetch_interval = now.mono.since(peer.last_fetch_at);
        peer.last_fetch_leader_end = log_end;
        peer.last_fetch_at = now.mono;
        peer.log_end = fetch.offset;
        peer.log_start = fetch.log_start;
        peer.broker_epoch = if planted(Plant::Kafka14617) {
            -1
        } else {
            fetch.broker_epoch
        };
        peer.fetched = true;
        Ok(())
    }

    /// Whether the leader can propose a follower for the ISR.
    pub fn may_join(&self, follower: BrokerId, high_watermark: Offset) -> bool {
        let peer = self.peers.get(&follower);
        let required = if planted(Plant::Kafka7128) {
            high_watermark
        } else {
            high_watermark.max(self.epoch_start)
        };
        !self.isr.contains(&follower)
            && self.pending.is_none()
            && peer.is_some_and(|peer| peer.log_end >= required && peer.has_stored_deletions())
    }

    /// The in-sync followers from which a consumer can fetch at `offset`, with their log end offsets.
    pub(crate) fn readable_at(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        let peers = self.peers.iter();
        let readable = peers.filter(|(id, peer)| {
            self.isr.contains(id) && peer.log_end >= offset && peer.log_start <= offset
        });
        readable.map(|(id, peer)| (*id, peer.log_end)).collect()
    }

    /// The followers whose last fetch was below `log_end`, with its offset.
    pub(crate) fn followers_behind(&self, log_end: Offset) -> Vec<(BrokerId, Offset)> {
        let positions = self.peers.iter().map(|(id, peer)| (*id, peer.log_end));
        positions
            .filter(|(_, offset)| (Offset::ZERO..log_end).contains(offset))
            .collect()
    }

    /// The in-sync followers whose last fetch in this leader epoch was not beyond `offset`.
    pub(crate) fn followers_at(&self, offset: Offset) -> Vec<BrokerId> {
        let peers = self.peers.iter();
        let found = peers
            .filter(|(id, peer)| self.isr.contains(id) && peer.fetched && peer.log_end <= offset);
        found.map(|(id, _)| *id).collect()
    }

    /// The first follower that can join the ISR and that is `eligible`, given its broker epoch.
    pub(crate) fn joining(
        &self,
        high_watermark: Offset,
        eligible: impl Fn(BrokerId, i64) -> bool,
    ) -> Option<BrokerId> {
        let candidates = self.peers.iter();
        let mut joinable = candidates.filter(|(id, peer)| {
            peer.fetched && self.may_join(**id, high_watermark) && eligible(**id, peer.broker_epoch)
        });
        joinable.next().map(|(id, _)| *id)
    }

    /// Records a proposed ISR as pending.
    pub(crate) fn propose(&mut self, isr: BTreeSet<BrokerId>) -> IsrProposal {
        let proposal = self.proposal(&isr);
        self.pending = Some(isr);
        self.follower_wait = None;
        proposal
    }

    /// Proposes the ISR without the selected followers, if it has any of them and no proposal is pending.
    pub(crate) fn propose_without(
        &mut self,
        must_leave: impl Fn(BrokerId) -> bool,
    ) -> Option<IsrProposal> {
        let stays = |id: &BrokerId| *id == self.local_id || !must_leave(*id);
        if self.pending.is_some() || self.isr.iter().all(stays) {
            return None;
        }
        let isr = self.isr.iter().copied().filter(stays).collect();
        Some(self.propose(isr))
    }

    /// Describes `isr` for the controller, with the epochs by which the controller detects a stale proposal.
    fn proposal(&self, isr: &BTreeSet<BrokerId>) -> IsrProposal {
        let epoch = |id: &BrokerId| self.peers.get(id).map_or(-1, |peer| peer.broker_epoch);
        IsrProposal {
            leader_epoch: self.epoch,
            partition_epoch: self.partition_epoch,
            isr: isr.iter().map(|id| (*id, epoch(id))).collect(),
            isr_size_before: self.isr.len(),
        }
    }

    /// In-sync replicas that have not been caught up for longer than `lag_max`.
    pub fn lagging(&self, lag_max: Duration, log_end: Offset, now: Now) -> Vec<BrokerId> {
        let is_lagging = |id: &BrokerId| self.is_lagging(*id, lag_max, log_end, now);
        self.isr.iter().copied().filter(is_lagging).collect()
    }

    /// Whether a follower has not been caught up for longer than `lag_max`. A follower that has the whole log never
    /// lags, however old its last fetch is.
    pub(crate) fn is_lagging(
        &self,
        follower: BrokerId,
        lag_max: Duration,
        log_end: Offset,
        now: Now,
    ) -> bool {
        self.peers.get(&follower).is_some_and(|peer| {
            peer.log_end != log_end && now.mono.since(peer.caught_up_at) > lag_max
        })
    }
}
