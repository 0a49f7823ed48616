//! One share partition on the leader of its partition: its delivery state, the fetches and acknowledgements that wait
//! for it, and its writes to the share coordinator.
//!
//! # Steps
//!
//! 1. The first fetch creates a [`ShareLeader`], which is *loading*: it reads its state from the share coordinator. If
//!    the group has no start offset yet, `share.auto.offset.reset` selects one. Fetches wait meanwhile.
//! 2. While it is *active*, fetches and acknowledgements change its [`Deliveries`]. Each change is followed by
//!    [`ShareLeader::apply_changes`], which starts the writes and the timer that it requires. One state write is in
//!    flight at a time, and the next one covers all changes since.
//! 3. It is *closed* if this broker stops leading, if the coordinator fences it, or if it cannot be loaded or read.
//!    When the group's last member leaves, it is first *closing*: it delivers nothing, and ends once its changes are
//!    stored. If a member fetches before that, it returns to step 1 instead.
//!
//! A closed share partition never becomes active again. The next fetch creates another one.
//!
//! For example, a member accepts offset 5 while write 7 is in flight. Its acknowledgement waits for write 8, which
//! starts when write 7 is complete. If the coordinator fences write 8, the member receives NOT_LEADER_OR_FOLLOWER, and
//! the share partition is closed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use milena_auth::AuditLog;
use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, TopicIdPartition};
use milena_protocol::read_share_group_state_request::PartitionData as ReadState;
use milena_protocol::read_share_group_state_response::PartitionResult as StateRead;
use milena_protocol::write_share_group_state_request::PartitionData as WriteState;
use milena_protocol::{ReadShareGroupStateRequest, Str, WriteShareGroupStateRequest};
use milena_replica::Isolation;
use milena_share::{Acknowledgement, DeadLetter, Deliveries, SharePartition, StateWrite};
use tracing::warn;

use super::ack_result::AckResult;
use super::dead_letters::DeadLetterWrite;
use super::group_rules::{GroupRules, GroupRulesCache};
use super::initial_state::{lease, load_deliveries, remote_start_lookup};
use super::waiting_fetch::WaitingFetch;
use crate::dir_index::DirIndex;
use crate::events::coordinators::Deferred;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::share_state::request_state;
use crate::partitions::hosted::Hosted;
use crate::remote_reads::lookups::LookupOutcome;
use crate::remote_reads::reads::RemoteReads;
use crate::waiting::Waiting;
use crate::waiting::parked::{Parked, ParkedSlot, WaiterId, WatchKey};

/// How long a request to the share coordinator is retried before an acknowledgement fails.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(15);

/// A condition that persists is logged at most this often per share partition.
const WARN_INTERVAL: Duration = Duration::from_mins(1);

/// See [`LeaderInner::purge_threshold`].
const PURGE_THRESHOLD_MIN: usize = 64;

/// The lifecycle of a share partition on this broker.
enum LoadState {
    Loading,
    Active(Box<Deliveries>),
    /// Another broker leads, or the group has left. Later requests go to a new [`ShareLeader`] or fail.
    Closed(ErrorCode),
}

struct LeaderInner {
    phase: LoadState,
    /// The coordinator's epoch of the state when it was loaded. Every write carries it, and is fenced if it is
    /// outdated.
    state_epoch: i32,
    /// Acknowledgements, each with the number of the write that it waits for.
    pending_acks: Vec<(u64, AckResult)>,
    /// Weak, because a fetch holds all of its share partitions, and through them their logs' files.
    fetch_queue: VecDeque<Weak<WaitingFetch>>,
    /// When the queue reaches this length, fetches that are already complete are removed from it.
    purge_threshold: usize,
    /// The number of dead-letter writes in progress.
    dead_letter_writes: usize,
    /// Fires when the next lock or delay expires.
    timer: Option<(Instant, WaiterId)>,
    /// Fires on appends and role changes.
    watch: Option<WaiterId>,
    /// The group has no members on this broker, so the share partition ends once its state is stored.
    is_closing: bool,
    /// A member has arrived since `is_closing` was set, so the stored state is loaded again instead.
    needs_reload: bool,
    /// No warning is logged before this time.
    next_warning_at: Instant,
}

impl LeaderInner {
    fn may_warn(&mut self, now: Now) -> bool {
        let may_warn = now.mono >= self.next_warning_at;
        if may_warn {
            self.next_warning_at = now.mono + WARN_INTERVAL;
        }
        may_warn
    }
}

/// All share partitions that this broker leads, and the rules of their groups.
pub(crate) struct ShareLeaderRegistry {
    pub leaders: Mutex<BTreeMap<SharePartition, Arc<ShareLeader>>>,
    pub rules: GroupRulesCache,
    pub remote: Arc<RemoteReads>,
    /// Records the automatic creation of dead-letter topics.
    pub audit_log: Option<Arc<AuditLog>>,
}

impl ShareLeaderRegistry {
    pub fn leaders(&self) -> MutexGuard<'_, BTreeMap<SharePartition, Arc<ShareLeader>>> {
        self.leaders.lock().expect("no panic while held")
    }
}

/// A share partition that this broker leads.
pub(crate) struct ShareLeader {
    pub share_partition: SharePartition,
    pub id: TopicIdPartition,
    /// The leader epoch in which the state was first loaded.
    load_epoch: Epoch,
    pub hosted: Arc<Hosted>,
    pub waiting: Arc<Waiting>,
    registry: Arc<ShareLeaderRegistry>,
    inner: Mutex<LeaderInner>,
    /// Counts the changes after which a fetch may find records.
    change_count: AtomicU64,
}

/// An event that is handled on a thread that may read the log.
enum LeaderEvent {
    Loaded(Result<StateRead, ErrorCode>),
    /// The state has no start offset, and this is the result of searching remote storage for one.
    StartOffsetFound(StateRead, LookupOutcome),
    StateWritten(u64, ErrorCode),
    DeadLetterWritten(DeadLetter),
    /// Time has passed, or the log has changed.
    Retry,
}

struct LeaderTask {
    leader: Arc<ShareLeader>,
    event: LeaderEvent,
}

impl fmt::Debug for LeaderTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an event for {}", self.leader.share_partition)
    }
}

impl Deferred for LeaderTask {
    fn dir(&self) -> Option<DirIndex> {
        Some(self.leader.hosted.dir())
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        let leader = &self.leader;
        match self.event {
            LeaderEvent::Loaded(read) => leader.resolve_start_offset(read, now, out),
            LeaderEvent::StartOffsetFound(read, found) => {
                leader.on_loaded(Ok(read), Some(found), now, out)
            }
            LeaderEvent::StateWritten(write_id, error) => {
                leader.on_state_written(write_id, error, now, out)
            }
            LeaderEvent::DeadLetterWritten(dead_letter) => {
                leader.inner().dead_letter_writes -= 1;
                leader
                    .with_deliveries(|deliveries, _| deliveries.dead_letter_written(&dead_letter));
            }
            LeaderEvent::Retry => {}
        }

        // Any event may have ended the leadership, left something to write, or made records available.
        leader.close_if_not_leader(now, out);
        leader.apply_changes(now, out);
        leader.serve_waiting_fetches(now, out);
    }
}

/// Stays parked for as long as this broker leads the share partition.
struct PartitionWatch(Arc<ShareLeader>);

impl Parked for PartitionWatch {
    fn try_complete(&self, _: &ParkedSlot<'_>, out: &mut Outbox) {
        self.0.mark_changed();
        if self.0.waiting_fetches() > 0 || self.0.check_leadership().is_err() {
            self.0.post(LeaderEvent::Retry, out);
        }
    }
}

struct ExpiryTimer(Arc<ShareLeader>);

impl Parked for ExpiryTimer {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if slot.expired && slot.unpark() {
            self.0.inner().timer = None;
            self.0.post(LeaderEvent::Retry, out);
        }
    }
}

impl ShareLeader {
    /// Starts to lead a share partition by reading its state from the share coordinator.
    pub fn start(
        share_partition: SharePartition,
        epoch: Epoch,
        hosted: Arc<Hosted>,
        (waiting, registry): (Arc<Waiting>, Arc<ShareLeaderRegistry>),
        now: Now,
        out: &mut Outbox,
    ) -> Arc<ShareLeader> {
        let leader = Arc::new(ShareLeader {
            id: TopicIdPartition::new(share_partition.topic_id, share_partition.partition),
            share_partition,
            load_epoch: epoch,
            hosted,
            waiting: waiting.clone(),
            registry,
            inner: Mutex::new(LeaderInner {
                phase: LoadState::Loading,
                state_epoch: 0,
                pending_acks: Vec::new(),
                fetch_queue: VecDeque::new(),
                purge_threshold: PURGE_THRESHOLD_MIN,
                dead_letter_writes: 0,
                timer: None,
                watch: None,
                is_closing: false,
                needs_reload: false,
                next_warning_at: Instant::ZERO,
            }),
            change_count: AtomicU64::new(0),
        });

        let watch = Arc::new(PartitionWatch(leader.clone()));
        let watch_keys = vec![WatchKey::Partition(leader.id)];
        let watch = waiting.park_without_recheck(watch, None, watch_keys, Instant::NEVER, out);
        leader.inner().watch = Some(watch);

        leader.read_state(now, out);
        leader
    }

    fn read_state(self: &Arc<Self>, now: Now, out: &mut Outbox) {
        let data = ReadState {
            partition: self.share_partition.partition,
            leader_epoch: self.epoch().0,
        };
        let this = self.clone();
        let callback = move |read, out: &mut Outbox| this.post(LeaderEvent::Loaded(read), out);
        let deadline = now.mono + COORDINATOR_TIMEOUT;
        request_state::<ReadShareGroupStateRequest>(
            self.share_partition.clone(),
            data,
            deadline,
            callback,
            out,
        );
    }

    fn inner(&self) -> MutexGuard<'_, LeaderInner> {
        self.inner.lock().expect("no panic while held")
    }

    fn post(self: &Arc<Self>, event: LeaderEvent, out: &mut Outbox) {
        let leader = self.clone();
        out.actions
            .push(Action::Deferred(Box::new(LeaderTask { leader, event })));
    }

    /// A counter by which a fetch detects changes between its attempt and its parking.
    pub fn change_count(&self) -> u64 {
        self.change_count.load(Ordering::SeqCst)
    }

    /// Makes fetches that are about to park try again.
    pub fn mark_changed(&self) {
        self.change_count.fetch_add(1, Ordering::SeqCst);
    }

    /// Queues a parked fetch. It may stay in the queue for a while after another partition has completed it.
    pub fn enqueue(&self, fetch: &Arc<WaitingFetch>) {
        let mut inner = self.inner();
        if inner.fetch_queue.len() >= inner.purge_threshold {
            let is_parked =
                |fetch: &Weak<WaitingFetch>| fetch.upgrade().is_some_and(|f| f.is_parked());
            inner.fetch_queue.retain(is_parked);
            inner.purge_threshold = PURGE_THRESHOLD_MIN.max(2 * inner.fetch_queue.len());
        }

        inner.fetch_queue.push_back(Arc::downgrade(fetch));
    }

    /// Removes and returns the fetch that has waited longest.
    pub fn pop_waiting_fetch(&self) -> Option<Arc<WaitingFetch>> {
        let mut inner = self.inner();
        std::iter::from_fn(|| inner.fetch_queue.pop_front()).find_map(|fetch| fetch.upgrade())
    }

    pub fn waiting_fetches(&self) -> usize {
        self.inner().fetch_queue.len()
    }

    /// Schedules a retry of the waiting fetches.
    pub fn schedule_retry(self: &Arc<Self>, out: &mut Outbox) {
        self.post(LeaderEvent::Retry, out);
    }

    pub fn remote(&self) -> &Arc<RemoteReads> {
        &self.registry.remote
    }

    pub fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.registry.audit_log.as_ref()
    }

    /// The group's current rules.
    pub fn rules(&self) -> Arc<GroupRules> {
        self.registry.rules.get(&self.share_partition.group)
    }

    /// Runs `work` on the delivery state. Returns `None` while the state is loading and after the share partition has
    /// ended.
    pub fn with_deliveries<T>(
        &self,
        work: impl FnOnce(&mut Deliveries, &GroupRules) -> T,
    ) -> Option<T> {
        let rules = self.rules();
        match &mut self.inner().phase {
            LoadState::Active(deliveries) => Some(work(deliveries, &rules)),
            _ => None,
        }
    }

    /// Returns false if a fetch needs a new share partition. One that is about to end keeps the fetch until its changes
    /// are stored, because a successor would otherwise load the state without the last delivery counts.
    pub fn admit_fetch(&self) -> bool {
        let mut inner = self.inner();
        match &inner.phase {
            LoadState::Closed(_) => false,
            LoadState::Active(deliveries) if inner.is_closing && !deliveries.is_saved() => {
                inner.needs_reload = true;
                true
            }
            LoadState::Loading | LoadState::Active(_) => !inner.is_closing,
        }
    }

    /// The error for requests after the share partition has ended.
    pub fn closed_error(&self) -> Option<ErrorCode> {
        match &self.inner().phase {
            LoadState::Closed(code) => Some(*code),
            _ => None,
        }
    }

    /// Applies a member's acknowledgements. `result` is completed once they are stored.
    pub fn acknowledge(
        &self,
        result: AckResult,
        member: &Str,
        acks: &[Acknowledgement<'_>],
        now: Now,
        out: &mut Outbox,
    ) {
        let rules = self.rules();
        let counts = &self.waiting.partitions.view.counts;

        let mut inner = self.inner();
        let outcome = match &mut inner.phase {
            LoadState::Active(deliveries) => {
                deliveries.acknowledge(member, acks, &rules.deliveries, now)
            }
            LoadState::Loading => Err(ErrorCode::InvalidRecordState),
            LoadState::Closed(code) => Err(*code),
        };
        if outcome.is_ok() {
            counts.shares.record(acks);
        }

        match outcome {
            Ok(Some(write)) => inner.pending_acks.push((write, result)),
            Ok(None) => {
                drop(inner);
                result.complete(ErrorCode::None, now, out);
            }
            Err(code) => {
                drop(inner);
                result.complete(code, now, out);
            }
        }
    }

    /// Continues with the stored state, after searching remote storage for the start offset if necessary.
    fn resolve_start_offset(
        self: &Arc<Self>,
        read: Result<StateRead, ErrorCode>,
        now: Now,
        out: &mut Outbox,
    ) {
        let search =
            |read| remote_start_lookup(read, (&self.hosted, self.epoch()), &self.rules(), now);
        let search = read.as_ref().ok().and_then(search);
        match (read, search) {
            (Ok(read), Some(search)) => {
                let leader = self.clone();
                let callback = move |found: LookupOutcome, _: Now, out: &mut Outbox| {
                    leader.post(LeaderEvent::StartOffsetFound(read, found), out)
                };
                self.remote().look_up(search, callback, out);
            }
            (read, _) => self.on_loaded(read, None, now, out),
        }
    }

    /// Activates the share partition, or closes it if its state cannot be loaded.
    fn on_loaded(
        self: &Arc<Self>,
        read: Result<StateRead, ErrorCode>,
        found: Option<LookupOutcome>,
        now: Now,
        out: &mut Outbox,
    ) {
        let rules = self.rules();
        let partitions = &self.waiting.partitions;
        let initial = read.and_then(|read| {
            let log = (&self.hosted, self.epoch());
            let deliveries = load_deliveries(&read, found, log, partitions, &rules, now, out)?;
            Ok((deliveries, read))
        });
        let (mut deliveries, read) = match initial {
            Ok(initial) => initial,
            Err(code) => return self.close(load_error(code), now, out),
        };

        // A start offset that was chosen just now is stored, or the next load could choose a later one and skip
        // records.
        if read.start_offset < 0 {
            deliveries.write_start(now);
        }

        let mut inner = self.inner();
        if matches!(inner.phase, LoadState::Loading) {
            inner.state_epoch = read.state_epoch;
            inner.phase = LoadState::Active(Box::new(deliveries));
        }
        drop(inner);
        self.mark_changed();
    }

    /// Completes the acknowledgements that have waited for this write, and closes the share partition if it is fenced.
    fn on_state_written(&self, write_id: u64, error: ErrorCode, now: Now, out: &mut Outbox) {
        let cause = error;
        let error = client_error(error);
        let rules = self.rules();
        let mut inner = self.inner();
        if error == ErrorCode::UnknownServerError && inner.may_warn(now) {
            warn!(
                group = %self.share_partition.group, partition = %self.hosted.partition.name,
                "Acknowledgements fail because the share coordinator cannot store them: {}.", cause.name()
            );
        }

        if let LoadState::Active(deliveries) = &mut inner.phase {
            let is_stored = error == ErrorCode::None;
            deliveries.on_write_complete(write_id, is_stored, &rules.deliveries, now);
        }

        // The callbacks send responses, so they run after the lock is released.
        let result = inner
            .pending_acks
            .extract_if(.., |(write, _)| *write == write_id);
        let results: Vec<AckResult> = result.map(|(_, result)| result).collect();
        // New members do not wait for changes that the coordinator may never accept.
        let blocks_reload = inner.needs_reload && error == ErrorCode::UnknownServerError;
        drop(inner);

        for result in results {
            result.complete(error, now, out);
        }

        if is_fatal(error) {
            self.close(error, now, out);
        } else if blocks_reload {
            self.close(ErrorCode::NotLeaderOrFollower, now, out);
        }
    }

    /// Stops leading the share partition, and fails the pending acknowledgements with `code`.
    pub fn close(&self, code: ErrorCode, now: Now, out: &mut Outbox) {
        let mut inner = self.inner();
        inner.phase = LoadState::Closed(code);
        let results = std::mem::take(&mut inner.pending_acks);
        let parked = [inner.watch.take(), inner.timer.take().map(|(_, id)| id)];
        drop(inner);

        for id in parked.into_iter().flatten() {
            self.waiting.unpark(id);
        }
        for (_, result) in results {
            result.complete(code, now, out);
        }

        let mut leaders = self.registry.leaders();
        let is_self = |registered: &Arc<ShareLeader>| std::ptr::eq(&**registered, self);
        if leaders.get(&self.share_partition).is_some_and(is_self) {
            leaders.remove(&self.share_partition);
        }
        drop(leaders);
        self.mark_changed();
    }

    /// Ends the share partition if its topic was deleted or another broker leads it. Otherwise a member that holds
    /// records and does not fetch would keep the log's files open. Pending acknowledgements get their result first.
    fn close_if_not_leader(&self, now: Now, out: &mut Outbox) {
        if let Err(code) = self.check_leadership()
            && self.closed_error().is_none()
            && self.inner().pending_acks.is_empty()
        {
            self.close(code, now, out);
        }
    }

    /// Logs that delivery is paused, if it is.
    fn warn_if_paused(&self, inner: &mut LeaderInner, rules: &GroupRules, now: Now) {
        let LoadState::Active(deliveries) = &inner.phase else {
            return;
        };
        let start_offset = deliveries.start();
        if deliveries.is_paused(&rules.deliveries) && deliveries.is_saved() && inner.may_warn(now) {
            warn!(
                group = %self.share_partition.group, partition = %self.hosted.partition.name, start_offset,
                "Delivery of new records is paused because the share partition has too many delayed records: its \
                 snapshot would exceed max.message.bytes of __share_group_state, or its state would exceed the \
                 memory limit. Delivery resumes as delayed records finish. See docs/queues.md."
            );
        }
    }

    /// Ends the share partition once its state is stored, because no member is fetching any more.
    pub fn close_when_saved(self: &Arc<Self>, now: Now, out: &mut Outbox) {
        let mut inner = self.inner();
        inner.is_closing = true;
        inner.needs_reload = false;
        drop(inner);
        self.apply_changes(now, out);
    }

    /// Starts what a change requires: the next state write, dead-letter writes, and the timer.
    pub fn apply_changes(self: &Arc<Self>, now: Now, out: &mut Outbox) {
        let rules = self.rules();
        let mut inner = self.inner();
        let state_epoch = inner.state_epoch;
        let LoadState::Active(deliveries) = &mut inner.phase else {
            return;
        };

        deliveries.expire(&rules.deliveries, now);
        let write = deliveries.next_write(now);
        let dead_letters = deliveries.take_dead_letters();
        if deliveries.take_wakeup() {
            self.mark_changed();
        }

        let is_saved = deliveries.is_saved();
        let due = deliveries.deadline();
        if inner.needs_reload && is_saved {
            // The group's offsets may have been reset while it had no members. The load finds `dead_letters` again.
            inner.phase = LoadState::Loading;
            inner.is_closing = false;
            inner.needs_reload = false;
            drop(inner);
            return self.read_state(now, out);
        }

        inner.dead_letter_writes += dead_letters.len();
        self.warn_if_paused(&mut inner, &rules, now);
        if inner.is_closing && is_saved && inner.dead_letter_writes == 0 {
            drop(inner);
            return self.close(ErrorCode::NotLeaderOrFollower, now, out);
        }

        // The timer is replaced only by an earlier one. If it fires too early, it merely calls this again.
        let replaced_timer = inner.timer.take_if(|(expires_at, _)| due < *expires_at);
        if inner.timer.is_none() && due < Instant::NEVER {
            let timer = Arc::new(ExpiryTimer(self.clone()));
            let id = self
                .waiting
                .park_without_recheck(timer, None, Vec::new(), due, out);
            inner.timer = Some((due, id));
        }
        drop(inner);

        // Start the writes without the lock.
        if let Some((_, id)) = replaced_timer {
            self.waiting.unpark(id);
        }
        if let Some(write) = write {
            self.write_state(write, state_epoch, now, out);
        }
        for dead_letter in dead_letters {
            DeadLetterWrite::begin(self, dead_letter, out);
        }
    }

    fn write_state(
        self: &Arc<Self>,
        write: StateWrite,
        state_epoch: i32,
        now: Now,
        out: &mut Outbox,
    ) {
        let data = WriteState {
            partition: self.share_partition.partition,
            state_epoch,
            leader_epoch: self.epoch().0,
            start_offset: write.start_offset,
            delivery_complete_count: write.delivery_complete_count,
            state_batches: write.batches.iter().map(Into::into).collect(),
            dead_records: write.dead.records,
            first_dead: write.dead.first.unwrap_or(-1),
            ..Default::default()
        };

        let leader = self.clone();
        let callback = move |outcome: Result<_, ErrorCode>, out: &mut Outbox| {
            let error = outcome.err().unwrap_or(ErrorCode::None);
            leader.post(LeaderEvent::StateWritten(write.number, error), out);
        };
        let deadline = now.mono + COORDINATOR_TIMEOUT;
        request_state::<WriteShareGroupStateRequest>(
            self.share_partition.clone(),
            data,
            deadline,
            callback,
            out,
        );
    }

    /// Reports that the dead letters were written, or can never be written.
    pub fn dead_letter_written(self: &Arc<Self>, dead_letter: DeadLetter, out: &mut Outbox) {
        self.post(LeaderEvent::DeadLetterWritten(dead_letter), out);
    }

    /// Whether records may be delivered; see [`Deliveries::confirm`]. A partition without followers has no successor.
    pub fn is_leadership_confirmed(&self, now: Now) -> bool {
        // Acquisitions are not stored, so they would be lost when the state is unloaded.
        if self.inner().is_closing {
            return false;
        }
        let lease = lease(&self.waiting.partitions);
        !self.hosted.partition.role().isr_may_change
            || self.with_deliveries(|deliveries, _| deliveries.confirm(lease, now)) == Some(true)
    }

    /// The leader epoch for reads and state writes. Once the leadership was interrupted, this state may be stale, so the
    /// result is an epoch that fences them.
    pub fn epoch(&self) -> Epoch {
        let role = self.hosted.partition.role();
        if role.has_led_since(self.load_epoch) {
            role.leader_epoch
        } else {
            self.load_epoch
        }
    }

    /// Fails unless this broker has led the same log without interruption.
    pub fn check_leadership(&self) -> Result<(), ErrorCode> {
        let partitions = &self.waiting.partitions;
        let hosted = partitions.hosted_if_open(self.id);
        let hosted = hosted.ok_or_else(|| partitions.view.not_hosted_error(self.id))?;
        if !Arc::ptr_eq(&hosted, &self.hosted) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        partitions.check_leader_since(&hosted, self.load_epoch)
    }
}

/// The offset up to which the group may read.
pub(super) fn readable_end_offset(hosted: &Hosted, rules: &GroupRules) -> Offset {
    let offsets = hosted.partition.offsets();
    match rules.isolation {
        Isolation::ReadCommitted => offsets.last_stable,
        Isolation::ReadUncommitted => offsets.high_watermark,
    }
}

/// Converts an error of the share coordinator to the error that a member receives.
fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::None
        | ErrorCode::GroupIdNotFound
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::KafkaStorageError => code,
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => {
            ErrorCode::NotLeaderOrFollower
        }
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NetworkException => ErrorCode::CoordinatorNotAvailable,
        _ => ErrorCode::UnknownServerError,
    }
}

/// The error for the fetches that wait for a state that cannot be loaded. Java's consumer throws COORDINATOR_NOT_AVAILABLE
/// out of `poll`. After NOT_LEADER_OR_FOLLOWER it fetches again, which loads the state again.
fn load_error(code: ErrorCode) -> ErrorCode {
    match client_error(code) {
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotLeaderOrFollower,
        other => other,
    }
}

/// Whether nothing more can be written for this share partition.
fn is_fatal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::GroupIdNotFound
            | ErrorCode::UnknownTopicOrPartition
    )
}
