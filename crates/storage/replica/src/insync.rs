//! Changes of the in-sync replicas (ISR).
//!
//! Only the leader sees how far its followers are, but the controller elects the next leader from the ISR. The leader
//! therefore proposes each change, and the controller commits it (AlterPartition, KIP-497).
//!
//! While a proposal is pending, the leader cannot know whether the controller has the old ISR or the new one. The high
//! watermark waits for the members of both, so that whichever replica is elected has all committed records.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset, Plant, planted, reached};

use crate::Partition;
use crate::role::{FollowerFetch, Leader, Role};

/// An ISR that the leader asks the controller to commit, always with the leader recovery state RECOVERED.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub leader_epoch: Epoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: i32,
    /// The new ISR, with the broker epoch in which each replica last fetched (−1 if unknown). The caller adds its own
    /// broker epoch.
    pub isr: Vec<(BrokerId, i64)>,
    /// The ISR size before the change.
    pub isr_size_before: usize,
}

/// The result of a follower's fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerFetchResult {
    pub high_watermark_moved: bool,
    /// Whether the follower's log is long enough for the ISR, or nearly so. Then the leader calls
    /// [`Partition::propose_isr`], and [`Partition::wait_for_followers`] if there is nothing to propose.
    pub may_join: bool,
    /// Whether the follower has deleted records since its last fetch, which may raise [`Partition::low_watermark`].
    pub log_start_moved: bool,
}

/// Whether the high watermark waits for a follower that has nearly caught up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerWait {
    /// The end of the wait. [`Partition::wait_for_followers`] should be called again then.
    pub until: Option<Instant>,
    /// The high watermark moved, because a wait has ended.
    pub high_watermark_moved: bool,
}

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IsrResult {
    /// The controller has this ISR, from this proposal or from an earlier one.
    Committed {
        leader_epoch: Epoch,
        partition_epoch: i32,
        isr: Vec<BrokerId>,
    },
    Failed(ErrorCode),
}

impl Partition {
    /// Records a follower's fetch.
    ///
    /// Errors: UNKNOWN_LEADER_EPOCH if the replica is not known to this leader yet, and NOT_LEADER_OR_FOLLOWER if the
    /// fetch has a stale broker epoch.
    pub fn on_fetch(
        &self,
        fetch: &FollowerFetch,
        now: Now,
    ) -> Result<FollowerFetchResult, ErrorCode> {
        self.on_fetch_in(self.role().leader_epoch, fetch, now)
    }

    /// Records a fetch whose offset was checked against the log of `epoch`. A later epoch may have another log.
    pub(crate) fn on_fetch_in(
        &self,
        epoch: Epoch,
        fetch: &FollowerFetch,
        now: Now,
    ) -> Result<FollowerFetchResult, ErrorCode> {
        let mut inner = self.lock();
        let reader = self.reader();
        let log = reader.proven_start()..reader.log_end();
        let Role::Leader(leader) = &mut inner.role else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        if leader.epoch != epoch {
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        let previous_start = leader.low_watermark(|id| id == fetch.follower);
        leader.on_fetch(fetch, log, now)?;
        let stored = reader.log_start()..reader.log_end();
        leader.track_copy(fetch, stored, reader.purge_offset(), now.mono);
        let may_join = leader.may_join(fetch.follower, self.high_watermark())
            || leader.has_nearly_caught_up(fetch.follower, now);
        Ok(FollowerFetchResult {
            high_watermark_moved: self.advance_high_watermark(&mut inner),
            may_join,
            log_start_moved: previous_start < Some(fetch.log_start),
        })
    }

    /// The followers that lack records of this leader, with the offsets of their last fetches.
    pub fn followers_behind(&self) -> Vec<(BrokerId, Offset)> {
        match &self.lock().role {
            Role::Leader(leader) => leader.followers_behind(self.reader().log_end()),
            Role::Follower(_) | Role::Offline => Vec::new(),
        }
    }

    /// Whether a replica is in the ISR, as this leader knows it.
    pub fn is_in_sync(&self, replica: BrokerId) -> bool {
        match &self.lock().role {
            Role::Leader(leader) => leader.isr.contains(&replica),
            Role::Follower(_) | Role::Offline => false,
        }
    }

    /// The partition epoch of the ISR that this leader knows, or `None` if the replica does not lead.
    pub fn partition_epoch_as_leader(&self) -> Option<i32> {
        match &self.lock().role {
            Role::Leader(leader) => Some(leader.partition_epoch),
            Role::Follower(_) | Role::Offline => None,
        }
    }

    /// Other in-sync replicas that have this offset, with their log end offsets (KIP-392).
    pub fn readable_at(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        match &self.lock().role {
            Role::Leader(leader) => leader.readable_at(offset),
            Role::Follower(_) | Role::Offline => Vec::new(),
        }
    }

    /// In-sync replicas that have lagged for too long.
    pub fn lagging(&self, lag_max: Duration, now: Now) -> Vec<BrokerId> {
        let inner = self.lock();
        match &inner.role {
            Role::Leader(leader) => leader.lagging(lag_max, self.reader().log_end(), now),
            Role::Follower(_) | Role::Offline => Vec::new(),
        }
    }

    /// The in-sync followers that hold back the high watermark. One that has not fetched in this leader epoch does not
    /// count, because it may still be creating its log.
    pub fn holding_back(&self) -> Vec<BrokerId> {
        let inner = self.lock();
        let high_watermark = self.high_watermark();
        match &inner.role {
            Role::Leader(leader) if high_watermark < self.reader().log_end() => {
                leader.followers_at(high_watermark)
            }
            Role::Leader(_) | Role::Follower(_) | Role::Offline => Vec::new(),
        }
    }

    /// The next change of the ISR, if one is due: replicas that lag leave, one replica that has caught up joins, or a
    /// leader after an unclean election reports that it has recovered.
    ///
    /// `eligible` gets a broker and the broker epoch of its last fetch. It returns whether the metadata lets that
    /// broker join: not fenced, not shutting down, still in this broker epoch (KIP-841, KIP-903), and with an online
    /// log directory.
    ///
    /// The leader calls this regularly and after a follower's fetch. There is one proposal at a time, until
    /// [`Partition::on_isr_result`]. Meanwhile the high watermark waits for the old and the new members of the ISR.
    pub fn propose_isr(
        &self,
        lag_max: Duration,
        eligible: impl Fn(BrokerId, i64) -> bool,
        now: Now,
    ) -> Option<IsrProposal> {
        let mut inner = self.lock();
        let log_end = self.reader().log_end();
        let high_watermark = self.high_watermark();
        let Role::Leader(leader) = &mut inner.role else {
            return None;
        };
        if leader.pending.is_some() {
            return None;
        }

        let lagging = leader.lagging(lag_max, log_end, now);
        if !lagging.is_empty() {
            return leader.propose_without(|id| lagging.contains(&id));
        }

        // The high watermark stops while the ISR is smaller than `min.insync.replicas`. A follower that cannot append,
        // for example on a full disk, can then be at the high watermark and still lag. If it joined, it would be
        // removed at once, and so on in a loop.
        let may_stay =
            |id| !leader.is_lagging(id, lag_max, log_end, now) || planted(Plant::Kafka7128);
        let joining = leader.joining(high_watermark, |id, epoch| {
            may_stay(id) && eligible(id, epoch)
        });

        let new_isr: BTreeSet<BrokerId> = match joining {
            Some(id) => leader.isr.iter().copied().chain([id]).collect(),
            None if leader.recovering => {
                reached("a leader that was elected uncleanly says that it has recovered");
                leader.isr.clone()
            }
            None => return None,
        };
        Some(leader.propose(new_isr))
    }

    /// Proposes to remove the in-sync followers whose log directories have failed. Apache Kafka's controller admits
    /// such a follower if the failure overtakes the proposal to add it, and in an idle partition it would never lag.
    pub fn propose_removal(&self, is_offline: impl Fn(BrokerId) -> bool) -> Option<IsrProposal> {
        match &mut self.lock().role {
            Role::Leader(leader) => leader.propose_without(is_offline),
            Role::Follower(_) | Role::Offline => None,
        }
    }

    /// Holds back the high watermark for a follower that has nearly caught up, or ends such a wait. The leader calls
    /// this, with the same arguments, if [`Partition::propose_isr`] proposes nothing.
    pub fn wait_for_followers(
        &self,
        lag_max: Duration,
        eligible: impl Fn(BrokerId, i64) -> bool,
        now: Now,
    ) -> FollowerWait {
        let mut inner = self.lock();
        let Role::Leader(leader) = &mut inner.role else {
            return FollowerWait::default();
        };
        leader.wait_for_followers(lag_max, eligible, now);
        FollowerWait {
            until: leader.follower_wait.map(|wait| wait.until),
            high_watermark_moved: self.advance_high_watermark(&mut inner),
        }
    }

    /// Applies the controller's response to a proposal. Returns whether the high watermark advanced, and whether to
    /// resend the proposal.
    pub fn on_isr_result(&self, proposal: &IsrProposal, result: &IsrResult) -> (bool, bool) {
        let mut inner = self.lock();
        let Role::Leader(leader) = &mut inner.role else {
            return (false, false);
        };
        let stale = leader.epoch != proposal.leader_epoch
            || leader.partition_epoch != proposal.partition_epoch;
        if stale || leader.pending.is_none() {
            return (false, false); // Newer metadata was published first.
        }

        match result {
            IsrResult::Committed {
                leader_epoch,
                partition_epoch,
                isr,
            } => {
                if *leader_epoch == leader.epoch && *partition_epoch >= leader.partition_epoch {
                    leader.commit(*partition_epoch, isr);
                    inner.update_hole_rule();
                }
                (self.advance_high_watermark(&mut inner), false)
            }
            IsrResult::Failed(code) => {
                reached("a change of the in-sync replicas is refused");
                (false, on_proposal_failed(leader, *code))
            }
        }
    }
}

/// Whether to send the proposal again. If the controller certainly did not apply it, the leader can propose another
/// ISR. Otherwise the proposal stays until the published metadata shows what happened.
fn on_proposal_failed(leader: &mut Leader, code: ErrorCode) -> bool {
    match code {
        ErrorCode::OperationNotAttempted | ErrorCode::IneligibleReplica => {
            leader.pending = None;
            false
        }
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::InvalidUpdateVersion
        | ErrorCode::InvalidRequest
        | ErrorCode::NewLeaderElected => false,
        _ => true,
    }
}
