//! The leader's view of the quorum: how much of the log each replica has, and when it last fetched.
//!
//! Followers send no acknowledgements. They flush before they fetch again, so the offset of a fetch shows what is on
//! their disks. The *high watermark*, below which records are committed, is the offset that a majority of the voters
//! has reached. For example, it is 11 if three voters are at 12, 11 and 7. *Observers*, such as brokers, fetch too, but
//! do not count.
//!
//! The fetches also show that the leader is still connected. If no majority fetches for one and a half fetch timeouts,
//! it resigns (*check quorum*), because the others may have elected a new leader. Kafka class: `LeaderState`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Epoch, Instant, Now, Offset, Plant, Timestamp, planted};

use crate::change::{EndpointCheck, VoterChange};
use crate::voters::{ReplicaKey, Voter, VoterSet};

/// An observer is removed if it has not fetched for this long.
const OBSERVER_SESSION: Duration = Duration::from_mins(5);

/// A replica can only become a voter if it has fetched within this time.
const CAUGHT_UP_SESSION: Duration = Duration::from_hours(1);

/// The maximum number of tracked observers. A fetch may name any replica id, so only the most recent ones are kept.
const OBSERVERS_MAX: usize = 10_000;

/// The leader's state for one replica.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaState {
    pub key: ReplicaKey,
    /// The replica has everything below this offset on its disk.
    pub end: Option<Offset>,
    pub last_fetch: Timestamp,
    /// The latest time at which the leader had no more records than the replica has now.
    pub last_caught_up: Timestamp,
    /// The leader's log end offset at the replica's last fetch.
    leader_end_at_fetch: Option<Offset>,
    last_fetch_mono: Instant,
    /// When this observer last requested to become a voter.
    join_requested_at: Option<Instant>,
}

impl ReplicaState {
    fn new(key: ReplicaKey) -> ReplicaState {
        ReplicaState {
            key,
            end: None,
            last_fetch: Timestamp::NONE,
            last_caught_up: Timestamp::NONE,
            leader_end_at_fetch: None,
            last_fetch_mono: Instant::ZERO,
            join_requested_at: None,
        }
    }

    /// Whether this is the state of `replica`. A voter from `controller.quorum.voters` has no directory id, and matches
    /// any directory.
    fn is(&self, replica: ReplicaKey) -> bool {
        self.key.id == replica.id
            && (self.key.directory.is_none() || self.key.directory == replica.directory)
    }
}

/// The leader of one epoch.
///
/// Invariants: the high watermark never decreases. It moves only when a majority has a record of this epoch on disk.
/// For the leader itself, only flushed records count.
#[derive(Debug)]
pub(crate) struct Leader {
    local: ReplicaKey,
    pub epoch: Epoch,
    /// The log end offset when the epoch began, which is the offset of its LeaderChange record.
    pub epoch_start: Offset,
    voters: BTreeMap<BrokerId, ReplicaState>,
    observers: BTreeMap<ReplicaKey, ReplicaState>,
    prune_observers_at: Instant,
    pub high_watermark: Option<Offset>,
    /// Whether the owner was notified that it can append records.
    pub active: bool,
    /// Voters that have fetched since `check_quorum_at` was set.
    fetched: BTreeSet<BrokerId>,
    /// When the leader resigns, unless a majority has fetched by then.
    pub check_quorum_at: Instant,
    check_quorum_timeout: Duration,
    /// When the leader next announces itself with BeginQuorumEpoch.
    pub begin_quorum_at: Instant,
    begin_quorum_timeout: Duration,
    /// The voters that have reported themselves with UpdateRaftVoter. In `kraft.version` 0, the voters come from the
    /// configuration, which lacks the directory ids that an upgrade to version 1 must write to the log.
    pub reported: BTreeMap<BrokerId, Voter>,
    /// The voter change that is in progress.
    pub change: Option<VoterChange>,
    /// The voters that have reported a new address, which has not responded yet.
    pub endpoint_checks: BTreeMap<BrokerId, EndpointCheck>,
}

fn check_quorum_timeout(fetch_timeout: Duration) -> Duration {
    // Only the simulator enables this bug, with which a disconnected leader never resigns.
    if planted(Plant::Kafka15489) {
        Duration::from_secs(1 << 30)
    } else {
        fetch_timeout * 3 / 2
    }
}

impl Leader {
    pub fn new(
        local: ReplicaKey,
        epoch: Epoch,
        epoch_start: Offset,
        voters: &VoterSet,
        fetch_timeout: Duration,
        now: Instant,
    ) -> Leader {
        let states = voters
            .iter()
            .map(|voter| (voter.key.id, ReplicaState::new(voter.key)));
        let check_quorum_timeout = check_quorum_timeout(fetch_timeout);
        Leader {
            local,
            epoch,
            epoch_start,
            voters: states.collect(),
            observers: BTreeMap::new(),
            prune_observers_at: now + OBSERVER_SESSION,
            high_watermark: None,
            active: false,
            fetched: BTreeSet::new(),
            check_quorum_at: now + check_quorum_timeout,
            check_quorum_timeout,
            begin_quorum_at: now,
            begin_quorum_timeout: fetch_timeout / 2,
            reported: BTreeMap::new(),
            change: None,
            endpoint_checks: BTreeMap::new(),
        }
    }

    /// Changes the timeouts that begin from now on.
    pub fn set_fetch_timeout(&mut self, fetch_timeout: Duration) {
        self.check_quorum_timeout = check_quorum_timeout(fetch_timeout);
        self.begin_quorum_timeout = fetch_timeout / 2;
    }

    fn state_mut(&mut self, replica: ReplicaKey) -> &mut ReplicaState {
        if self.is_voter(replica) {
            return self.voters.get_mut(&replica.id).expect("checked just now");
        }
        if self.observers.len() >= OBSERVERS_MAX && !self.observers.contains_key(&replica) {
            self.evict_oldest_observer();
        }
        self.observers
            .entry(replica)
            .or_insert_with(|| ReplicaState::new(replica))
    }

    fn evict_oldest_observer(&mut self) {
        let others = self.observers.values().filter(|s| !s.is(self.local));
        let silent = others.min_by_key(|state| state.last_fetch_mono);
        if let Some(key) = silent.map(|state| state.key) {
            self.observers.remove(&key);
        }
    }

    /// Removes the observers that have not fetched within `session`. A leader that is being removed from the voters is
    /// an observer too. It is kept, because it never fetches.
    fn prune_observers(&mut self, session: Duration, now: Instant) {
        let local = self.local;
        self.observers
            .retain(|key, state| *key == local || now.since(state.last_fetch_mono) < session);
    }

    fn is_voter(&self, replica: ReplicaKey) -> bool {
        self.voters.get(&replica.id).is_some_and(|s| s.is(replica))
    }

    /// Records that the leader has flushed its log up to `end`. Returns whether the high watermark advanced.
    pub fn on_flushed(&mut self, end: Offset, voters: &VoterSet) -> bool {
        let local = self.local;
        let state = self.state_mut(local);
        assert!(
            state.end.is_none_or(|before| before <= end),
            "a leader's log never gets shorter"
        );
        state.end = Some(end);
        self.update_voters(voters);
        self.raise_high_watermark()
    }

    /// A replica has fetched from `offset`, so it has everything below on its disk. Returns whether the high watermark
    /// moved.
    pub fn on_fetch(&mut self, replica: ReplicaKey, offset: Offset, end: Offset, now: Now) -> bool {
        if self.prune_observers_at <= now.mono {
            self.prune_observers_at = now.mono + OBSERVER_SESSION;
            self.prune_observers(CAUGHT_UP_SESSION, now.mono);
        }

        let state = self.state_mut(replica);

        // Under constant writes, a replica is rarely at the log end. If it has reached the end that the log had at its
        // previous fetch, it counts as caught up as of that fetch.
        //
        // The times may move backwards. Kafka keeps the highest ones, and so reports a clock that was ahead long after
        // it is corrected.
        if offset >= end {
            state.last_caught_up = now.wall;
        } else if state.leader_end_at_fetch.is_some_and(|end| offset >= end) {
            state.last_caught_up = state.last_fetch;
        }

        state.leader_end_at_fetch = Some(end);
        state.last_fetch = now.wall;
        state.last_fetch_mono = now.mono;
        state.end = Some(offset);

        self.is_voter(replica) && self.raise_high_watermark()
    }

    /// Records a Fetch or FetchSnapshot. Once a majority of voters has fetched, the check quorum timer is reset.
    pub fn on_contact(&mut self, replica: ReplicaKey, now: Instant) {
        if self.is_voter(replica) {
            self.fetched.insert(replica.id);
        }
        // The leader counts towards the majority without fetching, unless it is being removed from the voters.
        let local_vote = usize::from(self.is_voter(self.local));
        let majority = self.voters.len() / 2 + 1 - local_vote;
        if self.fetched.len() >= majority {
            self.fetched.clear();
            self.check_quorum_at = now + self.check_quorum_timeout;
        }
    }

    /// Whether the leader must resign because no majority of voters has fetched in time. Always false for a single
    /// voter.
    pub fn lost_quorum(&self, now: Instant) -> bool {
        self.has_other_voters() && self.check_quorum_at <= now
    }

    /// Whether there are other voters.
    pub fn has_other_voters(&self) -> bool {
        self.voters.values().any(|state| !state.is(self.local))
    }

    pub fn begin_quorum_sent(&mut self, now: Instant) {
        self.begin_quorum_at = now + self.begin_quorum_timeout;
    }

    /// The other voters, ordered by their log end offsets. The first one should become the next leader.
    pub fn successors(&self) -> Vec<ReplicaKey> {
        let mut others: Vec<&ReplicaState> =
            self.voters.values().filter(|s| !s.is(self.local)).collect();
        others.sort_by_key(|state| std::cmp::Reverse(state.end));
        others.into_iter().map(|state| state.key).collect()
    }

    pub fn voter_states(&self) -> impl Iterator<Item = &ReplicaState> {
        self.voters.values()
    }

    /// Observers that have fetched lately.
    pub fn observer_states(&mut self, now: Instant) -> impl Iterator<Item = &ReplicaState> {
        self.prune_observers(OBSERVER_SESSION, now);
        self.observers.values()
    }

    pub fn has_followers(&mut self, now: Instant) -> bool {
        let local = self.local;
        self.has_other_voters() || self.observer_states(now).any(|state| !state.is(local))
    }

    pub fn is_local(&self, state: &ReplicaState) -> bool {
        state.is(self.local)
    }

    /// Whether an observer has caught up at some point and has fetched within the last hour.
    pub fn is_caught_up(&self, replica: ReplicaKey, now: Instant) -> bool {
        self.observers.get(&replica).is_some_and(|state| {
            // The time is `Timestamp::NONE`, which is negative, until the replica has caught up for the first time.
            state.last_caught_up > Timestamp(0)
                && now.since(state.last_fetch_mono) < CAUGHT_UP_SESSION
        })
    }

    /// Records that an observer requests to become a voter. Returns whether another node that has caught up requested
    /// the same within `window`.
    ///
    /// This lets the leader add voters in pairs, so that their number stays odd (`raft/voter_changes.rs`).
    pub fn pair_candidate(&mut self, replica: ReplicaKey, window: Duration, now: Instant) -> bool {
        if let Some(state) = self.observers.get_mut(&replica) {
            state.join_requested_at = Some(now);
        }
        self.observers.values().any(|other| {
            other.key.id != replica.id
                && other
                    .join_requested_at
                    .is_some_and(|at| now.since(at) < window)
                && self.is_caught_up(other.key, now)
        })
    }

    /// Applies a new voter set. A replica keeps its progress when it changes from observer to voter, or back.
    pub fn update_voters(&mut self, voters: &VoterSet) {
        let mut before = std::mem::take(&mut self.voters);
        for voter in voters.iter() {
            let known = before
                .get(&voter.key.id)
                .is_some_and(|state| state.key == voter.key || state.is(voter.key));
            let mut state = known
                .then(|| before.remove(&voter.key.id))
                .flatten()
                .or_else(|| self.observers.remove(&voter.key))
                .unwrap_or_else(|| ReplicaState::new(voter.key));
            state.key = voter.key;
            state.join_requested_at = None;
            self.voters.insert(voter.key.id, state);
        }

        for (_, state) in before {
            self.observers.entry(state.key).or_insert(state);
        }
    }

    /// Sets the high watermark to the largest offset that a majority has, and returns whether it advanced.
    ///
    /// The majority must have a record of this epoch. Until then, a replica with a later epoch in its log than theirs
    /// could still be elected, and would replace the older records (section 5.4.2 of the Raft paper).
    fn raise_high_watermark(&mut self) -> bool {
        let mut end_offsets: Vec<Option<Offset>> =
            self.voters.values().map(|state| state.end).collect();
        end_offsets.sort_by_key(|end| std::cmp::Reverse(*end));
        // In descending order, the middle voter and those before it are a majority.
        let Some(Some(candidate)) = end_offsets.get(self.voters.len() / 2).copied() else {
            return false;
        };

        let advances = candidate > self.epoch_start
            && self.high_watermark.is_none_or(|before| candidate > before);
        if advances {
            self.high_watermark = Some(candidate);
        }
        advances
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_base::Uuid;

    fn key(id: i32) -> ReplicaKey {
        ReplicaKey::new(BrokerId(id), Uuid::from_parts(7, id as u64))
    }

    fn voters(ids: &[i32]) -> VoterSet {
        VoterSet::new(ids.iter().map(|&id| Voter {
            key: key(id),
            endpoints: Vec::new(),
            kraft_versions: (0, 1),
        }))
    }

    fn leader(ids: &[i32], epoch_start: i64) -> Leader {
        let timeout = Duration::from_secs(2);
        let set = voters(ids);
        Leader::new(
            key(1),
            Epoch(3),
            Offset(epoch_start),
            &set,
            timeout,
            Instant::ZERO,
        )
    }

    #[test]
    fn fetch_times_follow_a_corrected_clock() {
        let mut leader = leader(&[1, 2], 0);
        for now in [Now::from_millis(1, 9_000), Now::from_millis(2, 1_000)] {
            leader.on_fetch(key(2), Offset(0), Offset(0), now);
            let state = leader.state_mut(key(2));
            assert_eq!([state.last_fetch, state.last_caught_up], [now.wall; 2]);
        }
    }

    #[test]
    fn a_single_voter_commits_flushed_records() {
        let mut leader = leader(&[1], 10);
        let set = voters(&[1]);
        assert!(
            !leader.on_flushed(Offset(10), &set),
            "nothing of this epoch yet"
        );
        assert!(leader.on_flushed(Offset(11), &set));
        assert_eq!(leader.high_watermark, Some(Offset(11)));
        assert!(!leader.on_flushed(Offset(11), &set));
        assert!(!leader.lost_quorum(Instant::NEVER));
    }

    #[test]
    fn a_majority_commits_only_with_a_record_of_the_epoch() {
        let mut leader = leader(&[1, 2, 3], 10);
        let set = voters(&[1, 2, 3]);
        let now = Now::from_millis(5, 1005);
        assert!(!leader.on_flushed(Offset(12), &set));
        assert!(
            !leader.on_fetch(key(2), Offset(10), Offset(12), now),
            "older epochs wait"
        );
        assert!(leader.on_fetch(key(2), Offset(11), Offset(12), now));
        assert_eq!(leader.high_watermark, Some(Offset(11)));
        assert!(
            !leader.on_fetch(key(9), Offset(12), Offset(12), now),
            "an observer"
        );
        let other_disk = ReplicaKey::new(BrokerId(3), Uuid::from_parts(9, 9));
        assert!(
            !leader.on_fetch(other_disk, Offset(12), Offset(12), now),
            "not that voter"
        );
        assert!(leader.on_fetch(key(3), Offset(12), Offset(12), now));
        assert_eq!(leader.high_watermark, Some(Offset(12)));
    }

    #[test]
    fn a_leader_without_a_majority_has_to_resign() {
        let mut leader = leader(&[1, 2, 3], 0);
        let at = Instant::from_millis;
        leader.on_contact(key(2), at(1000));
        assert!(!leader.lost_quorum(at(3999)));
        leader.on_contact(key(9), at(3000));
        assert!(leader.lost_quorum(at(4000)), "an observer is no voter");
    }

    #[test]
    fn fetches_with_many_replica_ids_use_bounded_memory() {
        let mut leader = leader(&[1, 2, 3], 0);
        let mut fetch = |id: i32, millis: u64| {
            let now = Now::from_millis(millis, 1_000 + millis as i64);
            leader.on_fetch(key(id), Offset(0), Offset(1), now);
            leader.observers.len()
        };
        for id in 10..10_050 {
            assert!(fetch(id, id as u64) <= OBSERVERS_MAX);
        }
        assert_eq!(fetch(10_049, 20_000), OBSERVERS_MAX);
        assert_eq!(fetch(2, 3_700_000), 0, "a voter fetches an hour later");
        assert_eq!(fetch(10, 3_700_001), 1);
    }
}
