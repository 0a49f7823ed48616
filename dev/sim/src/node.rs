//! One simulated node: its disk, its clock and, while it runs, the same parts that `node` runs on threads.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{BrokerId, Instant, Now, Timestamp, Uuid};
use milena_broker::Broker;
use milena_broker::mailbox::{
    Action, CleanerEvent, HasShards, Mailbox, MovesEvent, Outbox, Quorum, Router, Sharded,
    TickOrder, TieringEvent, Transactions,
};
use milena_broker::settings::ListenerKind;
use milena_broker::start::Parts;
use milena_broker::storage::Hosted;
use milena_config::NodeConfig;
use milena_disk::SimDisk;
use milena_metadata::Image;

use crate::bucket::BucketClient;
use crate::coordinator_checks::CoordinatedPartition;
use crate::link::Links;
use crate::losses::{DiskCopy, LostCheckpoint};
use crate::plan::{MILLI, Time, is_mixed};

/// Milliseconds since 1970 at virtual time zero.
pub const WALL_AT_ZERO: i64 = 1_795_440_000_000;
/// The rate of a clock without drift.
pub const RATE_ONE: u64 = 1000;

pub const MAILBOXES: usize = NAMES.len();
pub const QUORUM: usize = Index::Quorum as usize;
pub const METADATA: usize = Index::Metadata as usize;
pub const SCANNER: usize = Index::Scanner as usize;
pub const GROUPS: usize = Index::Groups as usize;
pub const TRANSACTIONS: usize = Index::Transactions as usize;
pub const SHARE_STATE: usize = Index::ShareState as usize;
pub const LIFECYCLE: usize = Index::Lifecycle as usize;
pub const TO_CONTROLLER: usize = Index::ToController as usize;
pub const HOUSEKEEPING: usize = Index::Housekeeping as usize;
pub const FOLLOWERS: usize = Index::Followers as usize;
pub const CLEANER: usize = Index::Cleaner as usize;
pub const MOVES: usize = Index::Moves as usize;
pub const CATCH_UP: usize = Index::CatchUp as usize;
pub const TIERING: usize = Index::Tiering as usize;

/// The slot of a mailbox's shard. The first shard has the slot of the mailbox.
fn slot_of(mailbox: usize, shard: usize) -> usize {
    shard * MAILBOXES + mailbox
}

/// The mailbox that a slot belongs to.
pub fn mailbox_of(slot: usize) -> usize {
    slot % MAILBOXES
}

/// The type that holds a mailbox, selected by the column `runs`.
macro_rules! holder {
    (DedicatedShards, $mailbox:ty) => { PostedShards<<$mailbox as HasShards>::Shard> };
    (SharedShards, $mailbox:ty) => { holder!(DedicatedShards, $mailbox) };
    (FetcherShards, $mailbox:ty) => { holder!(DedicatedShards, $mailbox) };
    (BackgroundFetcherShards, $mailbox:ty) => { holder!(DedicatedShards, $mailbox) };
    ($runs:ident, $mailbox:ty) => { PostedMailbox<$mailbox> };
}

macro_rules! mailboxes {
    ($($field:ident: $mailbox:ty {
        action: $action:ident($event:ty), thread: $thread:literal, runs: $runs:ident, $($rest:tt)*
    })*) => {
        /// The slot of each mailbox.
        enum Index {
            $($action,)*
        }

        /// The mailbox names, which match the thread names in `node`.
        pub const NAMES: &[&str] = &[$($thread,)*];

        struct Mailboxes {
            $($field: holder!($runs, $mailbox),)*
        }

        impl Mailboxes {
            fn of(parts: Parts) -> (Broker, Mailboxes) {
                (parts.broker, Mailboxes { $($field: <holder!($runs, $mailbox)>::new(parts.$field),)* })
            }

            /// Returns `None` if the mailbox has fewer shards.
            fn get(&mut self, slot: usize) -> Option<&mut dyn Runs> {
                match mailbox_of(slot) {
                    $(mailbox if mailbox == Index::$action as usize => self.$field.shard(slot / MAILBOXES),)*
                    _ => unreachable!("there are {MAILBOXES} mailboxes"),
                }
            }

            fn post(&mut self, action: Action) -> Result<Vec<usize>, Box<Action>> {
                match action {
                    $(Action::$action(event) => Ok(self.$field.take(event, Index::$action as usize)),)*
                    other => Err(Box::new(other)),
                }
            }
        }
    };
}
milena_broker::each_mailbox!(mailboxes);

/// The shards of a mailbox. Each has its own queue and slot, so they run in any order.
struct PostedShards<M: Mailbox> {
    router: Router<M::Event>,
    shards: Vec<PostedMailbox<M>>,
}

impl<M: Mailbox> PostedShards<M> {
    fn new(sharded: Sharded<M>) -> PostedShards<M> {
        PostedShards {
            router: sharded.router,
            shards: sharded.shards.into_iter().map(PostedMailbox::new).collect(),
        }
    }

    fn shard(&mut self, shard: usize) -> Option<&mut dyn Runs> {
        Some(self.shards.get_mut(shard)?)
    }

    fn take(&mut self, event: M::Event, mailbox: usize) -> Vec<usize> {
        let mut slots = Vec::new();
        self.router.route(event, |shard, event| {
            self.shards[shard].queue.push_back(event);
            slots.push(slot_of(mailbox, shard));
        });
        slots
    }
}

/// A mailbox and its queued events.
struct PostedMailbox<M: Mailbox> {
    mailbox: M,
    queue: VecDeque<M::Event>,
    tick_order: TickOrder,
}

impl<M: Mailbox> PostedMailbox<M> {
    fn new(mailbox: M) -> PostedMailbox<M> {
        PostedMailbox {
            mailbox,
            queue: VecDeque::new(),
            tick_order: TickOrder::default(),
        }
    }

    fn shard(&mut self, shard: usize) -> Option<&mut dyn Runs> {
        if shard == 0 { Some(self) } else { None }
    }

    fn take(&mut self, event: M::Event, slot: usize) -> Vec<usize> {
        self.queue.push_back(event);
        vec![slot]
    }
}

/// The scheduler's interface to a mailbox.
trait Runs {
    /// One event, or the tick that is due.
    fn run(&mut self, now: Now, out: &mut Outbox);
    fn is_pending(&self) -> bool;
    fn deadline(&self) -> Instant;
    fn is_finished(&self) -> bool;
}

impl<M: Mailbox> Runs for PostedMailbox<M> {
    fn run(&mut self, now: Now, out: &mut Outbox) {
        let is_due = self.mailbox.deadline() <= now.mono;
        if self.tick_order.is_tick_next(is_due, self.queue.len()) {
            self.mailbox.tick(now, out);
        } else if let Some(event) = self.queue.pop_front() {
            self.mailbox.step(event, now, out);
        }
    }

    fn is_pending(&self) -> bool {
        !self.queue.is_empty()
    }

    fn deadline(&self) -> Instant {
        self.mailbox.deadline()
    }

    fn is_finished(&self) -> bool {
        self.mailbox.is_finished()
    }
}

/// When a mailbox runs next.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    /// The time of the scheduled event, or `Time::MAX` if there is none.
    pub next: Time,
    /// Its thread is busy until then.
    pub free_at: Time,
    /// Consecutive ticks that did not move the deadline.
    pub idle_ticks: u32,
    pub is_finished: bool,
}

/// A running process.
pub struct Live {
    pub broker: Broker,
    mailboxes: Mailboxes,
    pub slots: Vec<Slot>,
    pub waiters_at: Time,
    pub links: Links,
    pub bucket: Option<BucketClient>,
    /// Clients are served, as far as the controller knows.
    pub unfenced: bool,
    /// It has left the cluster: only the quorum runs on.
    pub has_left: bool,
    /// The first metadata that it has applied as an unfenced broker.
    pub first_image: Option<Arc<Image>>,
}

impl Live {
    pub fn new(parts: Parts, bucket: Option<BucketClient>, now: Time) -> Live {
        let slot = Slot {
            next: Time::MAX,
            free_at: now,
            idle_ticks: 0,
            is_finished: false,
        };
        let (broker, mut mailboxes) = Mailboxes::of(parts);
        // Some mailboxes have shards for each log directory.
        let has_shard =
            |shard: &usize| (0..MAILBOXES).any(|it| mailboxes.get(slot_of(it, *shard)).is_some());
        let shards = (0..).take_while(has_shard).count();
        Live {
            broker,
            mailboxes,
            slots: vec![slot; shards * MAILBOXES],
            waiters_at: Time::MAX,
            links: Links::default(),
            bucket,
            unfenced: false,
            has_left: false,
            first_image: None,
        }
    }

    /// Whether a log directory has failed. It returns at the next restart.
    pub fn has_lost_dir(&self) -> bool {
        self.broker
            .partitions
            .dirs
            .all()
            .iter()
            .any(|dir| dir.is_offline())
    }

    /// Whether a listener accepts connections. As in `node`, broker listeners do once the broker is unfenced.
    pub fn serves(&self, listener: usize) -> bool {
        self.unfenced || self.broker.view.listener_kind(listener) == ListenerKind::Controller
    }

    pub fn quorum(&self) -> &Quorum {
        &self.mailboxes.quorum.mailbox
    }

    pub fn transactions(&self) -> impl Iterator<Item = &Transactions> {
        self.mailboxes
            .transactions
            .shards
            .iter()
            .map(|it| &it.mailbox)
    }

    /// The loaded partitions of all three coordinators.
    pub fn coordinated(&self) -> Vec<CoordinatedPartition> {
        let mut all = Vec::new();
        macro_rules! list {
            ($posted:expr, $mailbox:expr) => {
                let coordinator = &$posted.mailbox;
                let runtime = coordinator.coordinator().runtime();
                all.extend(runtime.active_shards().filter_map(|index| {
                    Some(CoordinatedPartition {
                        mailbox: $mailbox,
                        topic: coordinator.topic(),
                        index,
                        epoch: runtime.epoch(index)?,
                        committed: runtime.committed_offset(index)?,
                        is_appending: coordinator.has_pending_append(index),
                    })
                }));
            };
        }
        for shard in &self.mailboxes.groups.shards {
            list!(shard, GROUPS);
        }
        for shard in &self.mailboxes.transactions.shards {
            list!(shard, TRANSACTIONS);
        }
        for shard in &self.mailboxes.share_states.shards {
            list!(shard, SHARE_STATE);
        }
        all
    }

    fn mailbox(&mut self, slot: usize) -> &mut dyn Runs {
        self.mailboxes.get(slot).expect("the slot is in use")
    }

    /// The slots of all mailboxes and their shards.
    pub fn slots_in_use(&mut self) -> Vec<usize> {
        let slots = (0..self.slots.len()).filter(|slot| self.mailboxes.get(*slot).is_some());
        slots.collect()
    }

    /// Runs one event or tick of a mailbox.
    pub fn run(&mut self, slot: usize, now: Now, out: &mut Outbox) {
        let (pending, due) = (
            self.mailbox(slot).is_pending(),
            self.mailbox(slot).deadline() <= now.mono,
        );
        self.mailbox(slot).run(now, out);
        let spins = !pending && due && self.mailbox(slot).deadline() <= now.mono && out.is_empty();
        let finished = self.mailbox(slot).is_finished();
        let state = &mut self.slots[slot];
        state.idle_ticks = if spins { state.idle_ticks + 1 } else { 0 };
        state.is_finished |= finished;
    }

    /// Stops the background work on the logs.
    pub fn stop_work(&mut self, now: Now, out: &mut Outbox) {
        for shard in &mut self.mailboxes.cleaner.shards {
            shard.mailbox.step(CleanerEvent::Stop, now, out);
        }
        self.mailboxes
            .moves
            .mailbox
            .step(MovesEvent::Stop, now, out);
        if self.bucket.take().is_some() {
            let tiering = &mut self.mailboxes.tiering.mailbox;
            tiering.step(TieringEvent::Stop, now, out);
        }
    }

    /// When a mailbox should run: now, at its deadline, or never.
    pub fn next_step(&mut self, slot: usize) -> Option<NextStep> {
        if self.slots[slot].is_finished {
            return None;
        }
        let mailbox = self.mailbox(slot);
        match (mailbox.is_pending(), mailbox.deadline()) {
            (true, _) => Some(NextStep::Soon),
            (false, Instant::NEVER) => None,
            (false, at) => Some(NextStep::At(at)),
        }
    }

    /// Queues an event and returns the slots that received it. A post that is not for a mailbox is returned as `Err`.
    pub fn post(&mut self, action: Action) -> Result<Vec<usize>, Box<Action>> {
        self.mailboxes.post(action)
    }
}

/// See [`Live::next_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    Soon,
    At(Instant),
}

/// How a node's last process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitKind {
    Cleanly,
    Killed,
    /// Unsynced data is lost.
    PowerLoss,
}

/// The corruption state of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Corruption {
    /// There is no corruption.
    Intact,
    Corrupt,
    /// The disk was replaced, and the node has not recovered yet.
    Replaced,
}

/// A machine with one node on it.
pub struct Node {
    pub index: usize,
    /// The directory id of its metadata log, if it is a controller.
    pub directory: Uuid,
    pub config: NodeConfig,
    pub disk: SimDisk,
    pub seed: u64,
    pub live: Option<Live>,
    /// The incarnation number. Events of earlier incarnations are dropped.
    pub incarnation: u32,
    pub booted_at: Time,
    pub rate: u64,
    pub wall_offset: i64,
    pub paused_until: Time,
    /// Until when the scanner cannot run: it pauses after a read that a fault has prolonged, or no log is open yet.
    pub scanner_rests_until: Time,
    /// [`SimDisk::mutations`] before the current event, in a run that is compared with another one.
    pub mutations_before_event: u64,
    pub slow: u64,
    pub last_exit: ExitKind,
    /// Whether it has yet to rejoin every ISR after an unclean shutdown.
    pub unrecovered: bool,
    /// Its second log directory is unusable until the first restart after this time. Zero if it is usable.
    pub bad_dir_until: Time,
    pub corruption: Corruption,
    /// Its disk has ignored fsync and was not replaced yet. The node may refuse to start, or halt.
    pub has_ignored_fsync: bool,
    /// The index files that are removed before the next start.
    pub doomed_indexes: Vec<PathBuf>,
    /// Whether a disk fault was injected, so that a halt is expected.
    pub disk_failed: bool,
    /// Whether a write fails for lack of space in this incarnation, which may crash it or fail a log directory.
    pub is_out_of_space: bool,
    /// The failure (power loss or process kill) and downtime to apply when the disk reaches the armed call.
    pub armed: Option<(ExitKind, Time)>,
    pub down_for: Time,
    /// Whether its topic logs are deleted before the next start.
    pub loses_logs: bool,
    /// Whether its metadata log is deleted with them.
    pub loses_metadata: bool,
    /// Whether they are then restored from the backup.
    pub restores: bool,
    pub disk_copy: Option<DiskCopy>,
    /// The checkpoint that it loses before the next start.
    pub lost_checkpoint: Option<LostCheckpoint>,
    /// The first incarnation whose writes are all still on its disk.
    pub intact_since: u32,
    pub starts: u32,
}

impl Node {
    pub fn id(&self) -> BrokerId {
        BrokerId(self.index as i32 + 1)
    }

    /// Its process, if that accepts clients.
    pub fn serving(&self) -> Option<&Live> {
        self.live
            .as_ref()
            .filter(|live| live.unfenced && !live.has_left)
    }

    /// After a read, the scanner pauses for four times its duration (`docs/internals/damage-scan.md`).
    pub fn prolong_scanner_read(&mut self, now: Time, time: Time) {
        self.scanner_rests_until = self.scanner_rests_until.max(now) + 5 * time;
    }

    pub fn mixed_replicas(&self) -> impl Iterator<Item = Arc<Hosted>> {
        let all = self
            .live
            .iter()
            .flat_map(|live| live.broker.partitions.all_open());
        all.map(|(_, hosted)| hosted)
            .filter(|it| is_mixed(&it.partition.name.topic))
    }

    pub fn name(&self) -> String {
        format!("n{}", self.id())
    }

    pub fn clock(&self, at: Time) -> Now {
        let elapsed = u128::from(at - self.booted_at.min(at)) * u128::from(self.rate);
        Now {
            mono: Instant((elapsed / u128::from(RATE_ONE)) as u64),
            wall: Timestamp(WALL_AT_ZERO + (at / MILLI) as i64 + self.wall_offset),
        }
    }

    /// True time of an instant of this node's clock, rounded up.
    pub fn time_of(&self, at: Instant) -> Time {
        if at == Instant::NEVER {
            return Time::MAX;
        }
        let elapsed = u128::from(at.0) * u128::from(RATE_ONE);
        let elapsed = elapsed.div_ceil(u128::from(self.rate)) as u64;
        self.booted_at.saturating_add(elapsed)
    }
}
