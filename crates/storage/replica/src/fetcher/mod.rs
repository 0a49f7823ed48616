//! A fetcher plans a follower's requests to one leader, and turns each response into actions on the follower's logs. It
//! owns no connection and no log. Kafka class: `AbstractFetcherThread`.
//!
//! The owner calls these functions in order:
//! 1. [`Fetcher::follow`] for each partition that this broker follows.
//! 2. [`Fetcher::next`], and sends the returned [`NextRequest`]. At most one request is in flight.
//! 3. [`Fetcher::on_fetch_done`] once per response.
//! 4. [`Fetcher::on_partition_result`] for each partition in the response. It returns a [`FollowerAction`]: append or
//!    truncate.
//! 5. [`Fetcher::on_action_done`] after performing the action.
//!
//! If the leader has another epoch at the fetch offset, its response contains the diverging epoch (KIP-595). The fetch
//! offset can also be outside the leader's log. For example, the follower's log ends at 100, and the leader returns
//! OFFSET_OUT_OF_RANGE. The follower then requests the leader's log end offset. If that is 80, an unclean election has
//! chosen a shorter log, and the follower truncates to 80. Otherwise it requests the log start offset. If that is 150,
//! the follower drops its log and restarts at 150.
//!
//! After OFFSET_MOVED_TO_TIERED_STORAGE, the partition is suspended while the owner starts its log from remote storage
//! ([`Fetcher::take_suspended`]).
//!
//! A partition with an error is excluded from fetches for a backoff period, without affecting the others.

mod session;
mod unstored;
mod unsynced;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, Offset, TopicIdPartition};
use milena_log::LogReader;

use crate::Divergence;
use session::Session;
use unstored::UnstoredStarts;
use unsynced::UnsyncedPartitions;

/// The interval at which throttled partitions are rechecked.
const THROTTLE_RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a follower's log at the time of a fetch. The response is valid only for this state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The log end offset of the follower, which is the fetch offset.
    pub offset: Offset,
    pub log_start: Offset,
    pub leader_epoch: Epoch,
    /// The leader epoch of the follower's last record; `None` in a log without leader epochs.
    pub last_epoch: Option<Epoch>,
}

impl FetchPosition {
    /// The position from which a follower with this log fetches.
    pub fn from_log(log: &LogReader, leader_epoch: Epoch) -> FetchPosition {
        FetchPosition {
            offset: log.log_end(),
            log_start: log.log_start(),
            leader_epoch,
            last_epoch: log.latest_epoch(),
        }
    }
}

/// The current state of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    pub log_end: Offset,
    pub log_start: Offset,
    /// See [`LogReader::stored_start`].
    pub stored_start: Offset,
    pub last_epoch: Option<Epoch>,
    /// Whether the follower's replication quota applies to this replica.
    pub has_quota: bool,
    /// Whether that quota is exceeded.
    pub throttled: bool,
    /// Whether records below `log_end` wait for a sync, so that no fetch may report them.
    pub is_sync_pending: bool,
    /// See [`crate::Partition::high_watermark_to_report`].
    pub high_watermark: Option<Offset>,
}

/// What a fetch request reports about one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFetch {
    pub position: FetchPosition,
    /// The log start offset that the leader may rely on.
    pub stored_start: Offset,
    /// The follower's high watermark. If it is set, the leader responds as soon as its own is higher, even without
    /// records (KIP-1166).
    pub high_watermark: Option<Offset>,
}

/// A fetch request. In session epoch 0, `partitions` has all partitions of the session; later it has only the changed ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextFetch {
    pub session_id: i32,
    pub session_epoch: i32,
    pub partitions: Vec<(TopicIdPartition, PartitionFetch)>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<TopicIdPartition>,
}

/// Which end of the leader's log a follower asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderOffset {
    End,
    Start,
}

/// The request to send next. There is one request at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextRequest {
    Fetch(NextFetch),
    /// ListOffsets, with the leader epoch of each partition.
    Offsets(Vec<(TopicIdPartition, Epoch, LeaderOffset)>),
}

/// The outcome of a whole request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The leader responded with this fetch session id; 0 means no session.
    Responded {
        session_id: i32,
    },
    Rejected(ErrorCode),
    /// There was no response.
    Lost,
}

/// One partition's result in a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionResult {
    pub error: ErrorCode,
    pub divergence: Option<Divergence>,
}

/// The owner's action for a partition's result. Afterwards it calls [`Fetcher::on_action_done`], except after
/// `Nothing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// Append the batches if the log still ends at `fetched_from`. A response without batches still updates the high
    /// watermark.
    Append {
        leader_epoch: Epoch,
        fetched_from: Offset,
    },
    /// Truncate the log. `position` is the position of the fetch.
    Truncate {
        position: FetchPosition,
        divergence: Divergence,
    },
    /// Truncate the log to its high watermark. Its last records have no leader epoch, as in message formats 0 and 1, so
    /// the leader cannot determine the divergence. This happens once per leader epoch.
    TruncateToHighWatermark { position: FetchPosition },
    /// No action is needed: the leader epoch has changed, or the fetcher has handled the error.
    Nothing,
}

/// The owner's action after OFFSET_OUT_OF_RANGE, once the leader's log start or end offset is known. Afterwards it
/// calls [`Fetcher::on_action_done`], except after `Nothing`. `position` is that of the rejected fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfRangeAction {
    /// The leader's log ends before the follower's log.
    TruncateTo {
        position: FetchPosition,
        offset: Offset,
    },
    /// The leader's log begins after the end of the follower's log.
    RestartAt {
        position: FetchPosition,
        offset: Offset,
    },
    Nothing,
}

/// The outcome of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActionOutcome {
    /// The action succeeded. `lag` is the number of records by which the follower trails the leader's high watermark.
    Done { lag: i64 },
    /// The batches were corrupt, or the log changed concurrently. Fetch again after a backoff.
    Retry,
    /// The log accepts no more batches until the partition is followed again.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FetchState {
    Fetching,
    /// The leader returned OFFSET_OUT_OF_RANGE for a fetch from this position.
    OutOfRange(LeaderOffset, FetchPosition),
    /// The owner starts the log, which is at this position, from remote storage.
    Suspended(FetchPosition),
    /// The partition is not fetched until the owner calls `follow` again.
    Failed,
}

/// The fetcher's state for one partition.
#[derive(Clone, Copy, Debug)]
struct Progress {
    leader_epoch: Epoch,
    state: FetchState,
    /// The partition is excluded from fetches until this time.
    until: Instant,
    /// The number of records by which the log trailed the leader's high watermark after the last action, if any.
    lag: Option<i64>,
    /// Whether a log without leader epochs may still differ from the leader's.
    may_differ: bool,
    /// The number of the last fetch after which the log had changed, or 0.
    last_turn: u64,
}

/// The fetch state for one leader. See the module documentation.
#[derive(Debug)]
pub struct Fetcher {
    partitions: BTreeMap<TopicIdPartition, Progress>,
    session: Session,
    /// The number of fetch requests so far.
    turns: u64,
    /// The partitions whose log or fetch state may have changed since the last request. The next request reexamines
    /// these instead of all partitions, so idle ones cost nothing.
    dirty: BTreeSet<TopicIdPartition>,
    /// The partitions that need a ListOffsets request after OFFSET_OUT_OF_RANGE.
    out_of_range: BTreeSet<TopicIdPartition>,
    /// The partitions that were suspended since the last call of [`Fetcher::take_suspended`].
    suspended: Vec<(TopicIdPartition, FetchPosition)>,
    /// The partitions that are paused after an error, ordered by the end of their backoff.
    delayed: BTreeSet<(Instant, TopicIdPartition)>,
    /// The partitions in the session to which the replication quota applies.
    under_quota: BTreeSet<TopicIdPartition>,
    /// The partitions that were removed from the session because the quota is exceeded. They are checked again at
    /// `throttled_until`.
    throttled: BTreeSet<TopicIdPartition>,
    throttled_until: Instant,
    unsynced: UnsyncedPartitions,
    unstored: UnstoredStarts,
    in_flight: bool,
    /// The end of the backoff after a request without a response.
    not_before: Instant,
    backoff: Duration,
}

impl Fetcher {
    /// `backoff` is how long a partition is excluded after an error (`replica.fetch.backoff.ms`).
    pub fn new(backoff: Duration) -> Fetcher {
        Fetcher {
            partitions: BTreeMap::new(),
            session: Session::default(),
            turns: 0,
            dirty: BTreeSet::new(),
            out_of_range: BTreeSet::new(),
            suspended: Vec::new(),
            delayed: BTreeSet::new(),
            under_quota: BTreeSet::new(),
            throttled: BTreeSet::new(),
            throttled_until: Instant::NEVER,
            unsynced: UnsyncedPartitions::default(),
            unstored: UnstoredStarts::default(),
            in_flight: false,
            not_before: Instant::ZERO,
            backoff,
        }
    }

    /// Follows a partition in this leader epoch. A second call for the same leader epoch changes nothing, except that a
    /// failed partition is fetched again.
    pub fn follow(&mut self, id: TopicIdPartition, leader_epoch: Epoch) {
        let known = self.partitions.get(&id);
        if known.is_some_and(|progress| {
            progress.leader_epoch == leader_epoch && progress.state != FetchState::Failed
        }) {
            return;
        }

        self.unfollow(id);
        let last_position = self.session.position(id);
        if last_position.is_some_and(|position| position.leader_epoch == leader_epoch) {
            self.session.request_new_session(); // The partition was removed and added again between two requests.
        }

        self.partitions.insert(
            id,
            Progress {
                leader_epoch,
                state: FetchState::Fetching,
                until: Instant::ZERO,
                lag: None,
                may_differ: true,
                last_turn: 0,
            },
        );
        self.dirty.insert(id);
    }

    pub fn unfollow(&mut self, id: TopicIdPartition) {
        if let Some(removed) = self.partitions.remove(&id) {
            self.delayed.remove(&(removed.until, id));
        }
        self.out_of_range.remove(&id);
        self.throttled.remove(&id);
        self.dirty.insert(id);
    }

    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Whether the session has a partition to which the follower's replication quota applies.
    pub fn is_under_quota(&self) -> bool {
        !self.under_quota.is_empty()
    }

    /// Ends the fetcher. Returns the request that frees its session in the leader's cache, if it has a session.
    pub fn close(self) -> Option<NextFetch> {
        self.session.close()
    }

    /// When [`Fetcher::next`] should be called again.
    pub fn deadline(&self) -> Instant {
        if self.in_flight || self.partitions.is_empty() {
            return Instant::NEVER;
        }
        if let Some(until) = self.unsynced.fetch_delayed_until() {
            return until.max(self.not_before);
        }

        let delayed = self.delayed.first().map_or(Instant::NEVER, |(at, _)| *at);
        let delayed = delayed.min(self.unsynced.next_check());
        let out_of_range = self
            .out_of_range
            .iter()
            .any(|id| self.needed_offset(*id).is_some());
        let ready = out_of_range || !self.dirty.is_empty() || self.session.has_partitions();
        let first = if ready { Instant::ZERO } else { delayed };
        first.min(self.throttled_until).max(self.not_before)
    }

    /// The next request, if there is one. `log_state` returns the state of a partition's log; `None` if this broker has no
    /// such log.
    pub fn next(
        &mut self,
        now: Instant,
        log_state: impl Fn(TopicIdPartition) -> Option<LogState>,
    ) -> Option<NextRequest> {
        if self.in_flight || now < self.not_before {
            return None;
        }

        self.end_pauses(now);
        if let Some(request) = self.leader_offsets_request() {
            self.in_flight = true;
            return Some(request);
        }

        if now >= self.throttled_until {
            self.dirty.append(&mut self.throttled);
            self.throttled_until = Instant::NEVER;
        }
        let was_throttled = self.throttled_until != Instant::NEVER;
        self.dirty.extend(self.unsynced.begin_check(now));
        self.dirty.extend(self.unstored.begin_check());
        for id in std::mem::take(&mut self.dirty) {
            self.update_session(id, now, &log_state);
        }
        if !was_throttled && !self.throttled.is_empty() {
            // Throttling has just begun. All partitions share the quota, and each one that stayed in the session would
            // exceed it by one more response, so the unchanged ones are checked too.
            for id in self.session.partitions() {
                self.update_session(id, now, &log_state);
            }
        }

        if self.unsynced.fetch_delayed_until().is_some() {
            return None;
        }
        let mut request = self.session.next_fetch()?;
        if request.session_epoch == 0 {
            // Only the first partition with records gets a batch that exceeds a size limit, so those that were served
            // last go to the end. Within a session, the leader does that.
            let last_turn = |id: &TopicIdPartition| self.partitions.get(id).map(|it| it.last_turn);
            request
                .partitions
                .sort_by_cached_key(|(id, _)| last_turn(id));
        }
        self.turns += 1;
        self.in_flight = true;
        Some(NextRequest::Fetch(request))
    }

    fn end_pauses(&mut self, now: Instant) {
        while let Some((at, id)) = self.delayed.first().copied() {
            if at > now {
                return;
            }
            self.delayed.pop_first();
            self.dirty.insert(id);
        }
    }

    fn leader_offsets_request(&self) -> Option<NextRequest> {
        let requested: Vec<_> = self
            .out_of_range
            .iter()
            .filter_map(|id| self.needed_offset(*id))
            .collect();
        (!requested.is_empty()).then_some(NextRequest::Offsets(requested))
    }

    /// The leader offset that a partition needs after OFFSET_OUT_OF_RANGE, unless the partition is in backoff.
    fn needed_offset(
        &self,
        id: TopicIdPartition,
    ) -> Option<(TopicIdPartition, Epoch, LeaderOffset)> {
        let progress = self.partitions.get(&id)?;
        let is_paused = self.delayed.contains(&(progress.until, id));
        match progress.state {
            FetchState::OutOfRange(kind, _) if !is_paused => {
                Some((id, progress.leader_epoch, kind))
            }
            _ => None,
        }
    }

    /// Puts a partition's current position into the session, or removes the partition if it may not be fetched now.
    fn update_session(
        &mut self,
        id: TopicIdPartition,
        now: Instant,
        log_state: &impl Fn(TopicIdPartition) -> Option<LogState>,
    ) {
        self.under_quota.remove(&id);
        let fetchable = |progress: &&mut Progress| {
            progress.state == FetchState::Fetching && progress.until <= now
        };
        let Some(progress) = self.partitions.get_mut(&id).filter(fetchable) else {
            self.session.remove(id);
            return;
        };
        let Some(log) = log_state(id) else {
            self.session.remove(id);
            return;
        };

        if self
            .session
            .position(id)
            .is_some_and(|last| last.offset != log.log_end)
        {
            progress.last_turn = self.turns;
        }
        self.unstored.observe(id, &log);
        if log.is_sync_pending {
            return self.wait_for_sync(id, now);
        }
        // A replica that has caught up is never throttled, because it would fall out of the ISR.
        if log.throttled && progress.lag.is_none_or(|lag| lag > 0) {
            self.throttled.insert(id);
            self.throttled_until = self.throttled_until.min(now + THROTTLE_RECHECK_INTERVAL);
            self.session.remove(id);
            return;
        }

        if log.has_quota {
            self.under_quota.insert(id);
        }
        let position = FetchPosition {
            offset: log.log_end,
            log_start: log.log_start,
            leader_epoch: progress.leader_epoch,
            last_epoch: log.last_epoch,
        };
        let fetch = PartitionFetch {
            position,
            stored_start: log.stored_start,
            high_watermark: log.high_watermark,
        };
        self.session.set(id, fetch);
    }

    /// Reports that a fetch request has completed.
    pub fn on_fetch_done(&mut self, outcome: RequestOutcome, now: Instant) {
        self.in_flight = false;
        match outcome {
            RequestOutcome::Responded { session_id } => self.session.on_response(session_id),
            RequestOutcome::Rejected(code) if is_session_error(code) => self.session.on_error(code),
            RequestOutcome::Rejected(_) | RequestOutcome::Lost => {
                self.session.on_lost();
                self.not_before = now + self.backoff;
            }
        }
    }

    /// Reports that a ListOffsets request ([`NextRequest::Offsets`]) has completed, with or without a response.
    pub fn on_offsets_done(&mut self, has_response: bool, now: Instant) {
        self.in_flight = false;
        if !has_response {
            self.not_before = now + self.backoff;
        }
    }

    /// Returns the action for one partition of a fetch response.
    pub fn on_partition_result(
        &mut self,
        id: TopicIdPartition,
        result: PartitionResult,
        now: Instant,
    ) -> FollowerAction {
        let (Some(progress), Some(position)) =
            (self.partitions.get_mut(&id), self.session.position(id))
        else {
            return FollowerAction::Nothing;
        };
        let leader_epoch = progress.leader_epoch;
        if position.leader_epoch != leader_epoch || progress.state != FetchState::Fetching {
            return FollowerAction::Nothing;
        }

        match result.error {
            ErrorCode::None => match result.divergence {
                Some(divergence) => FollowerAction::Truncate {
                    position,
                    divergence,
                },
                None if std::mem::take(&mut progress.may_differ)
                    && position.last_epoch.is_none()
                    && position.offset > position.log_start =>
                {
                    FollowerAction::TruncateToHighWatermark { position }
                }
                None => FollowerAction::Append {
                    leader_epoch,
                    fetched_from: position.offset,
                },
            },
            ErrorCode::OffsetOutOfRange => {
                progress.state = FetchState::OutOfRange(LeaderOffset::End, position);
                self.out_of_range.insert(id);
                self.dirty.insert(id);
                FollowerAction::Nothing
            }
            ErrorCode::OffsetMovedToTieredStorage => {
                self.suspend(id, position);
                FollowerAction::Nothing
            }
            ErrorCode::FencedLeaderEpoch => {
                self.fail(id);
                FollowerAction::Nothing
            }
            _ => {
                self.pause(id, now);
                FollowerAction::Nothing
            }
        }
    }

    /// Returns the action after OFFSET_OUT_OF_RANGE, once the leader's log start or end offset is known.
    pub fn on_leader_offset(
        &mut self,
        id: TopicIdPartition,
        requested: (Epoch, LeaderOffset),
        result: Result<Offset, ErrorCode>,
        now: Instant,
    ) -> OutOfRangeAction {
        let Some(progress) = self.partitions.get_mut(&id) else {
            return OutOfRangeAction::Nothing;
        };
        let FetchState::OutOfRange(kind, position) = progress.state else {
            return OutOfRangeAction::Nothing;
        };
        if requested != (progress.leader_epoch, kind) {
            return OutOfRangeAction::Nothing;
        }

        match (result, kind) {
            (Ok(end), LeaderOffset::End) if end < position.offset => OutOfRangeAction::TruncateTo {
                position,
                offset: end,
            },
            (Ok(_), LeaderOffset::End) => {
                progress.state = FetchState::OutOfRange(LeaderOffset::Start, position);
                OutOfRangeAction::Nothing
            }
            (Ok(start), LeaderOffset::Start) if start > position.offset => {
                OutOfRangeAction::RestartAt {
                    position,
                    offset: start,
                }
            }
            (Ok(_), LeaderOffset::Start) => {
                self.fetch_again(id);
                OutOfRangeAction::Nothing
            }
            (Err(ErrorCode::FencedLeaderEpoch), _) => {
                self.fail(id);
                OutOfRangeAction::Nothing
            }
            (Err(_), _) => {
                self.pause(id, now);
                OutOfRangeAction::Nothing
            }
        }
    }

    /// Reports that the owner has performed an action for `leader_epoch`.
    pub fn on_action_done(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: Epoch,
        outcome: ActionOutcome,
        now: Instant,
    ) {
        let Some(progress) = self.partitions.get_mut(&id) else {
            return;
        };
        if progress.leader_epoch != leader_epoch {
            return;
        }

        match outcome {
            ActionOutcome::Done { lag } => {
                progress.lag = Some(lag);
                match progress.state {
                    FetchState::OutOfRange(..) | FetchState::Suspended(_) => self.fetch_again(id),
                    FetchState::Fetching | FetchState::Failed => drop(self.dirty.insert(id)),
                }
            }
            ActionOutcome::Retry => {
                progress.may_differ = true; // The truncation to the high watermark may not have happened.
                // These states hold the position of an earlier fetch. If the log has changed since, every retry from
                // that position would fail, so start again with a new fetch.
                if let FetchState::OutOfRange(..) | FetchState::Suspended(_) = progress.state {
                    self.fetch_again(id);
                }
                self.pause(id, now);
            }
            ActionOutcome::Failed => self.fail(id),
        }
    }

    /// Stops fetching a partition until [`Fetcher::on_action_done`], so that its log can start from remote storage.
    pub fn suspend(&mut self, id: TopicIdPartition, position: FetchPosition) {
        let progress = self.partitions.get_mut(&id);
        if let Some(progress) =
            progress.filter(|progress| progress.leader_epoch == position.leader_epoch)
        {
            progress.state = FetchState::Suspended(position);
            self.dirty.insert(id);
            self.suspended.push((id, position));
        }
    }

    /// The newly suspended partitions, with the positions of their logs.
    pub fn take_suspended(&mut self) -> Vec<(TopicIdPartition, FetchPosition)> {
        std::mem::take(&mut self.suspended)
    }

    /// Whether the partition is still suspended at this position.
    pub fn is_suspended(&self, id: TopicIdPartition, position: FetchPosition) -> bool {
        let progress = self.partitions.get(&id);
        progress.is_some_and(|progress| progress.state == FetchState::Suspended(position))
    }

    fn fetch_again(&mut self, id: TopicIdPartition) {
        self.out_of_range.remove(&id);
        self.dirty.insert(id);
        if let Some(progress) = self.partitions.get_mut(&id) {
            progress.state = FetchState::Fetching;
        }
    }

    fn pause(&mut self, id: TopicIdPartition, now: Instant) {
        self.pause_until(id, now + self.backoff);
    }

    /// Ends the backoff of a partition at `until` if it would last longer.
    pub fn shorten_pause(&mut self, id: TopicIdPartition, until: Instant) {
        if self
            .partitions
            .get(&id)
            .is_some_and(|progress| progress.until > until)
        {
            self.pause_until(id, until);
        }
    }

    fn pause_until(&mut self, id: TopicIdPartition, until: Instant) {
        self.dirty.insert(id);
        if let Some(progress) = self.partitions.get_mut(&id) {
            self.delayed.remove(&(progress.until, id));
            progress.until = until;
            self.delayed.insert((progress.until, id));
        }
    }

    fn fail(&mut self, id: TopicIdPartition) {
        self.out_of_range.remove(&id);
        self.dirty.insert(id);
        if let Some(progress) = self.partitions.get_mut(&id) {
            progress.state = FetchState::Failed;
        }
    }
}

fn is_session_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::FetchSessionTopicIdError
    )
}
