//! One share partition at the leader of its partition: its deliveries, the fetches and acknowledgements that wait for it, and what the
//! store is told.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_config::OffsetReset;
use milena_protocol::read_share_group_state_request::PartitionData as ReadState;
use milena_protocol::read_share_group_state_response::PartitionResult as StateRead;
use milena_protocol::write_share_group_state_request::PartitionData as WriteState;
use milena_protocol::{ReadShareGroupStateRequest, Str, WriteShareGroupStateRequest};
use milena_replica::{Isolation, LookedUpBy, Lookup, ReadRefused};
use milena_share::{
    Acknowledgement, Batches, DeadLetter, Deliveries, Pile, SharePartition, StateWrite,
};
use tracing::warn;

use super::group_rules::{AllRules, GroupRules};
use super::letters::Burial;
use super::said::Said;
use super::waiting_fetch::WaitingFetch;
use crate::events::coordinators::Append;
use crate::events::mailbox::Post;
use crate::events::reply::Outbox;
use crate::events::share_state::ask_state;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
use crate::waiting::Waiting;
use crate::waiting::parked::{Cause, Parked, Place, WaiterId};

/// How long the store may be without a coordinator before a member is told that its acknowledgement failed.
const STORE_PATIENCE: Duration = Duration::from_secs(15);

/// A condition that persists is logged at most this often per share partition.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// See [`Inner::crowd`].
const CROWD_MIN: usize = 64;

/// How far this broker is with a share partition.
enum Phase {
    Loading,
    Leads(Box<Deliveries>),
    /// Another broker leads, or the group is done with it: what comes now finds another [`ShareLeader`], or none.
    Over(ErrorCode),
}

struct Inner {
    phase: Phase,
    state_epoch: i32,
    /// What members said that counts once a write is stored.
    said: Vec<(u64, Said)>,
    /// Weak, because a fetch holds all of its share partitions, and through them their logs' files.
    queue: VecDeque<Weak<WaitingFetch>>,
    /// With so many fetches it is looked which of them were answered elsewhere.
    crowd: usize,
    /// Dead letters on their way.
    letters: usize,
    /// Looks again when a lock or a delay ends.
    timer: Option<(Instant, WaiterId)>,
    /// Hears of appends and of new roles.
    watch: Option<WaiterId>,
    /// The group has no members here: it ends once the store knows all.
    ends: bool,
    /// No warning is logged before this time.
    quiet_until: Instant,
}

impl Inner {
    fn may_warn(&mut self, now: Now) -> bool {
        let may_warn = now.mono >= self.quiet_until;
        if may_warn {
            self.quiet_until = now.mono + WARN_INTERVAL;
        }
        may_warn
    }
}

/// All share partitions that this broker leads, and what their groups want.
pub(crate) struct Home {
    pub leaders: Mutex<BTreeMap<SharePartition, Arc<ShareLeader>>>,
    pub rules: AllRules,
}

impl Home {
    pub fn leaders(&self) -> MutexGuard<'_, BTreeMap<SharePartition, Arc<ShareLeader>>> {
        self.leaders.lock().expect("no panic while held")
    }
}

/// See the module's words.
pub(crate) struct ShareLeader {
    pub of: SharePartition,
    pub id: TopicIdPartition,
    pub epoch: Epoch,
    pub hosted: Arc<Hosted>,
    pub waiting: Arc<Waiting>,
    home: Arc<Home>,
    inner: Mutex<Inner>,
    /// Counts what may let a fetch find something.
    changes: AtomicU64,
}

/// What is left to the thread that brought the news: it may read the log.
enum News {
    Loaded(Result<StateRead, ErrorCode>),
    Written(u64, ErrorCode),
    Buried(DeadLetter),
    /// Time has passed, or the log has changed.
    Look,
}

struct LeaderNews {
    leader: Arc<ShareLeader>,
    news: News,
}

impl fmt::Debug for LeaderNews {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "news for {}", self.leader.of)
    }
}

impl Append for LeaderNews {
    fn dir(&self) -> Option<usize> {
        Some(self.leader.hosted.dir())
    }

    fn carry_out(self: Box<Self>, now: Now, out: &mut Outbox) {
        let leader = &self.leader;
        match self.news {
            News::Loaded(read) => leader.loaded(read, now, out),
            News::Written(number, error) => leader.written(number, error, now, out),
            News::Buried(letter) => {
                leader.inner().letters -= 1;
                leader.with(|deliveries, _| deliveries.buried(&letter));
            }
            News::Look => {}
        }
        leader.end_if_deposed(now, out);
        leader.settle(now, out);
        leader.serve(now, out);
    }
}

/// Parked for as long as the share partition is led here.
struct Watch(Arc<ShareLeader>);

impl Parked for Watch {
    fn look_again(&self, _: &Place<'_>, out: &mut Outbox) {
        self.0.mark_changed();
        if self.0.waiting_fetches() > 0 || self.0.check_leadership().is_err() {
            self.0.tell(News::Look, out);
        }
    }
}

struct Timer(Arc<ShareLeader>);

impl Parked for Timer {
    fn look_again(&self, place: &Place<'_>, out: &mut Outbox) {
        if place.expired && place.leave() {
            self.0.inner().timer = None;
            self.0.tell(News::Look, out);
        }
    }
}

impl ShareLeader {
    /// Takes over a share partition: what is known of it comes from the store.
    pub fn begin(
        of: SharePartition,
        epoch: Epoch,
        hosted: Arc<Hosted>,
        (waiting, home): (Arc<Waiting>, Arc<Home>),
        now: Now,
        out: &mut Outbox,
    ) -> Arc<ShareLeader> {
        let leader = Arc::new(ShareLeader {
            id: TopicIdPartition::new(of.topic_id, of.partition),
            of: of.clone(),
            epoch,
            hosted,
            waiting: waiting.clone(),
            home,
            inner: Mutex::new(Inner {
                phase: Phase::Loading,
                state_epoch: 0,
                said: Vec::new(),
                queue: VecDeque::new(),
                crowd: CROWD_MIN,
                letters: 0,
                timer: None,
                watch: None,
                ends: false,
                quiet_until: Instant::ZERO,
            }),
            changes: AtomicU64::new(0),
        });
        let watch = Arc::new(Watch(leader.clone()));
        let causes = vec![Cause::Partition(leader.id)];
        let watch = waiting.leave(watch, None, causes, Instant::NEVER, out);
        leader.inner().watch = Some(watch);
        let asked = ReadState {
            partition: of.partition,
            leader_epoch: epoch.0,
        };
        let told = leader.clone();
        let then = move |read, out: &mut Outbox| told.tell(News::Loaded(read), out);
        let until = now.mono + STORE_PATIENCE;
        ask_state::<ReadShareGroupStateRequest>(of, asked, until, then, out);
        leader
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no panic while held")
    }

    fn tell(self: &Arc<Self>, news: News, out: &mut Outbox) {
        let leader = self.clone();
        out.posts
            .push(Post::Append(Box::new(LeaderNews { leader, news })));
    }

    /// Something has changed since an earlier look, or may soon be told to have.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// Fetches that are about to wait look again first.
    pub fn mark_changed(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Lets a fetch wait for its turn. Those that found something elsewhere are still here, now and then.
    pub fn queue_up(&self, fetch: &Arc<WaitingFetch>) {
        let mut inner = self.inner();
        if inner.queue.len() >= inner.crowd {
            let is_parked =
                |fetch: &Weak<WaitingFetch>| fetch.upgrade().is_some_and(|f| f.is_parked());
            inner.queue.retain(is_parked);
            inner.crowd = CROWD_MIN.max(2 * inner.queue.len());
        }
        inner.queue.push_back(Arc::downgrade(fetch));
    }

    /// The fetch that waits longest.
    pub fn next_in_turn(&self) -> Option<Arc<WaitingFetch>> {
        let mut inner = self.inner();
        std::iter::from_fn(|| inner.queue.pop_front()).find_map(|fetch| fetch.upgrade())
    }

    pub fn waiting_fetches(&self) -> usize {
        self.inner().queue.len()
    }

    /// Lets the fetches that wait look again.
    pub fn look_again(self: &Arc<Self>, out: &mut Outbox) {
        self.tell(News::Look, out);
    }

    /// The group's rules, as they are now.
    pub fn rules(&self) -> Arc<GroupRules> {
        self.home.rules.of(&self.of.group)
    }

    /// Does something with the deliveries, unless they are being read or are not this broker's any more.
    pub fn with<T>(&self, work: impl FnOnce(&mut Deliveries, &GroupRules) -> T) -> Option<T> {
        let rules = self.rules();
        match &mut self.inner().phase {
            Phase::Leads(deliveries) => Some(work(deliveries, &rules)),
            _ => None,
        }
    }

    /// Whether it is this broker's no more, or is about to be.
    pub fn is_ending(&self) -> bool {
        self.inner().ends || self.refusal().is_some()
    }

    /// Why nothing can be had from here; `None` while it may come yet.
    pub fn refusal(&self) -> Option<ErrorCode> {
        match &self.inner().phase {
            Phase::Over(code) => Some(*code),
            _ => None,
        }
    }

    /// A member's word on records that it has. `said` is told once the store has it.
    pub fn acknowledge(
        &self,
        said: Said,
        member: &Str,
        all: &[Acknowledgement<'_>],
        now: Now,
        out: &mut Outbox,
    ) {
        let rules = self.rules();
        let counts = &self.waiting.partitions.view.counts;
        let mut inner = self.inner();
        let told = match &mut inner.phase {
            Phase::Leads(deliveries) => deliveries.acknowledge(member, all, &rules.deliveries, now),
            Phase::Loading => Err(ErrorCode::InvalidRecordState),
            Phase::Over(code) => Err(*code),
        };
        if told.is_ok() {
            counts.shares.acknowledged(all);
        }
        match told {
            Ok(Some(write)) => inner.said.push((write, said)),
            Ok(None) => {
                drop(inner);
                said.told(ErrorCode::None, now, out);
            }
            Err(code) => {
                drop(inner);
                said.told(code, now, out);
            }
        }
    }

    fn loaded(self: &Arc<Self>, read: Result<StateRead, ErrorCode>, now: Now, out: &mut Outbox) {
        let rules = self.rules();
        let partitions = &self.waiting.partitions;
        let begins = read.and_then(|read| {
            let at = (&*self.hosted, self.epoch);
            let deliveries = deliveries_of(&read, at, partitions, &rules, now, out)?;
            Ok((deliveries, read))
        });
        let (mut deliveries, read) = match begins {
            Ok(begins) => begins,
            Err(code) => return self.end(told_of_store(code), now, out),
        };
        if read.start_offset < 0 {
            deliveries.write_start(now);
        }
        let mut inner = self.inner();
        if matches!(inner.phase, Phase::Loading) {
            inner.state_epoch = read.state_epoch;
            inner.phase = Phase::Leads(Box::new(deliveries));
        }
        drop(inner);
        self.mark_changed();
    }

    fn written(&self, number: u64, error: ErrorCode, now: Now, out: &mut Outbox) {
        let (cause, error) = (error, told_of_store(error));
        let rules = self.rules();
        let mut inner = self.inner();
        if error == ErrorCode::UnknownServerError && inner.may_warn(now) {
            warn!(
                group = %self.of.group, partition = %self.hosted.partition.name,
                "Acknowledgements fail because the share coordinator cannot store them: {}.", cause.name()
            );
        }
        if let Phase::Leads(deliveries) = &mut inner.phase {
            let is_stored = error == ErrorCode::None;
            deliveries.written(number, is_stored, &rules.deliveries, now);
        }
        let said = inner.said.extract_if(.., |(write, _)| *write == number);
        let said: Vec<Said> = said.map(|(_, said)| said).collect();
        drop(inner);
        for said in said {
            said.told(error, now, out);
        }
        if is_lost(error) {
            self.end(error, now, out);
        }
    }

    /// This broker has nothing to say of the share partition any more.
    pub fn end(&self, code: ErrorCode, now: Now, out: &mut Outbox) {
        let mut inner = self.inner();
        inner.phase = Phase::Over(code);
        let said = std::mem::take(&mut inner.said);
        let parked = [inner.watch.take(), inner.timer.take().map(|(_, id)| id)];
        drop(inner);
        for id in parked.into_iter().flatten() {
            self.waiting.take(id);
        }
        for (_, said) in said {
            said.told(code, now, out);
        }
        let mut leaders = self.home.leaders();
        let is_this = |known: &Arc<ShareLeader>| std::ptr::eq(&**known, self);
        if leaders.get(&self.of).is_some_and(is_this) {
            leaders.remove(&self.of);
        }
        drop(leaders);
        self.mark_changed();
    }

    /// Ends the share partition if its topic was deleted or another broker leads it. Otherwise a member that holds
    /// records and does not fetch would keep the log's files open. Pending acknowledgements get their result first.
    fn end_if_deposed(&self, now: Now, out: &mut Outbox) {
        if let Err(code) = self.check_leadership()
            && self.refusal().is_none()
            && self.inner().said.is_empty()
        {
            self.end(code, now, out);
        }
    }

    /// Logs that delivery is paused, if it is.
    fn warn_if_paused(&self, inner: &mut Inner, rules: &GroupRules, now: Now) {
        let Phase::Leads(deliveries) = &inner.phase else {
            return;
        };
        let start_offset = deliveries.start();
        if deliveries.is_paused(&rules.deliveries) && deliveries.is_saved() && inner.may_warn(now) {
            warn!(
                group = %self.of.group, partition = %self.hosted.partition.name, start_offset,
                "Delivery of new records is paused because the share partition has too many delayed records: its \
                 snapshot would exceed max.message.bytes of __share_group_state, or its state would exceed the \
                 memory limit. Delivery resumes as delayed records finish. See docs/queues.md."
            );
        }
    }

    /// Nobody fetches any more: it ends once the store knows all.
    pub fn end_when_saved(self: &Arc<Self>, now: Now, out: &mut Outbox) {
        self.inner().ends = true;
        self.settle(now, out);
    }

    /// What follows from a change: the next write, dead letters, and when to look again.
    pub fn settle(self: &Arc<Self>, now: Now, out: &mut Outbox) {
        let rules = self.rules();
        let mut inner = self.inner();
        let state_epoch = inner.state_epoch;
        let Phase::Leads(deliveries) = &mut inner.phase else {
            return;
        };
        deliveries.expire(&rules.deliveries, now);
        let write = deliveries.next_write(now);
        let letters = deliveries.take_letters();
        if deliveries.take_news() {
            self.mark_changed();
        }
        let is_saved = deliveries.is_saved();
        let due = deliveries.deadline();
        inner.letters += letters.len();
        self.warn_if_paused(&mut inner, &rules, now);
        if inner.ends && is_saved && inner.letters == 0 {
            drop(inner);
            return self.end(ErrorCode::NotLeaderOrFollower, now, out);
        }
        let earlier = inner.timer.take_if(|(at, _)| due < *at);
        if inner.timer.is_none() && due < Instant::NEVER {
            let timer = Arc::new(Timer(self.clone()));
            let id = self.waiting.leave(timer, None, Vec::new(), due, out);
            inner.timer = Some((due, id));
        }
        drop(inner);
        if let Some((_, id)) = earlier {
            self.waiting.take(id);
        }
        if let Some(write) = write {
            self.write(write, state_epoch, now, out);
        }
        for letter in letters {
            Burial::begin(self, letter, out);
        }
    }

    fn write(self: &Arc<Self>, write: StateWrite, state_epoch: i32, now: Now, out: &mut Outbox) {
        let asked = WriteState {
            partition: self.of.partition,
            state_epoch,
            leader_epoch: self.epoch.0,
            start_offset: write.start_offset,
            delivery_complete_count: write.delivery_complete_count,
            state_batches: write.batches.iter().map(Into::into).collect(),
            dead_records: write.dead.records,
            first_dead: write.dead.first.unwrap_or(-1),
        };
        let leader = self.clone();
        let then = move |told: Result<_, ErrorCode>, out: &mut Outbox| {
            let error = told.err().unwrap_or(ErrorCode::None);
            leader.tell(News::Written(write.number, error), out);
        };
        let until = now.mono + STORE_PATIENCE;
        ask_state::<WriteShareGroupStateRequest>(self.of.clone(), asked, until, then, out);
    }

    /// Dead letters are written, or can never be.
    pub fn buried(self: &Arc<Self>, letter: DeadLetter, out: &mut Outbox) {
        self.tell(News::Buried(letter), out);
    }

    /// Whether records may be delivered: see [`Deliveries::confirm`]. A silent broker is replaced when its session ends, so the lease is
    /// half a session. A partition without followers has no successor.
    pub fn is_confirmed(&self, now: Now) -> bool {
        let lease = self.waiting.partitions.view.settings.broker_session_timeout / 2;
        !self.hosted.partition.role().isr_may_change
            || self.with(|deliveries, _| deliveries.confirm(lease, now)) == Some(true)
    }

    /// Fails unless this broker still leads the same log in the same epoch.
    pub fn check_leadership(&self) -> Result<(), ErrorCode> {
        let partitions = &self.waiting.partitions;
        let hosted = partitions.hosted_open(self.id);
        let hosted = hosted.ok_or_else(|| partitions.view.why_not_hosted(self.id))?;
        let epoch = hosted.partition.leader_view()?.leader_epoch;
        if epoch == self.epoch && Arc::ptr_eq(&hosted, &self.hosted) {
            Ok(())
        } else {
            Err(ErrorCode::NotLeaderOrFollower)
        }
    }
}

/// Up to where the group may read.
pub(super) fn readable_to(hosted: &Hosted, rules: &GroupRules) -> Offset {
    let offsets = hosted.partition.offsets();
    match rules.isolation {
        Isolation::ReadCommitted => offsets.last_stable,
        Isolation::ReadUncommitted => offsets.high_watermark,
    }
}

/// What the store knows of a share partition.
pub(super) fn deliveries_of(
    read: &StateRead,
    at: (&Hosted, Epoch),
    partitions: &Partitions,
    rules: &GroupRules,
    now: Now,
    out: &mut Outbox,
) -> Result<Deliveries, ErrorCode> {
    let start = match read.start_offset {
        -1 => match first_offset(at, rules.reset, now) {
            Ok(first) => first,
            Err(ReadRefused::Code(code)) => return Err(code),
            Err(ReadRefused::Fault(fault)) => {
                partitions.on_fault(fault, out);
                return Err(ErrorCode::KafkaStorageError);
            }
        },
        start => start,
    };
    let batches = Batches::of(read.state_batches.iter().map(Into::into), start);
    let dead = Pile::told(read.dead_records, read.first_dead);
    let rules = &rules.deliveries;
    Ok(Deliveries::load(start, &batches, dead, rules, now))
}

/// Where a group begins that has never read the partition.
fn first_offset(
    (hosted, epoch): (&Hosted, Epoch),
    reset: OffsetReset,
    now: Now,
) -> Result<i64, ReadRefused> {
    let lookup = match reset {
        OffsetReset::Latest => Lookup::Latest,
        OffsetReset::Earliest => Lookup::Earliest,
        OffsetReset::Ago(duration) => {
            let ms = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
            let since = now.wall.0.saturating_sub(ms).max(0);
            Lookup::Timestamp(Timestamp(since))
        }
    };
    let by = LookedUpBy::Consumer(Isolation::ReadUncommitted);
    let look = |lookup| hosted.partition.look_up(lookup, by, epoch.0);
    let found = match look(lookup)? {
        None => look(Lookup::Latest)?,
        found => found,
    };
    Ok(found.map_or(0, |found| found.offset.0))
}

/// What a member is told where the store refused: who leads now is elsewhere, or the group is gone.
fn told_of_store(code: ErrorCode) -> ErrorCode {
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

/// Whether nothing more can be written for this share partition.
fn is_lost(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::GroupIdNotFound
            | ErrorCode::UnknownTopicOrPartition
    )
}
