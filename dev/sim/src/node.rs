//! One simulated node: its disk, its clock, and, while it lives, the same parts that `node` gives threads to.

use std::collections::VecDeque;

use milena_base::{Instant, Now, Timestamp, Uuid};
use milena_broker::start::Parts;
use milena_broker::{
    Broker, CleanerEvent, ListenerKind, Mailbox, MovesEvent, Outbox, Post, Quorum, Transactions,
};
use milena_config::NodeConfig;
use milena_disk::SimDisk;

use crate::link::Links;
use crate::losses::{Copied, Forgotten};
use crate::plan::{MILLI, Time};

/// Milliseconds since 1970 at virtual time zero.
const WALL_AT_ZERO: i64 = 1_795_440_000_000;
/// A rate of 1: a node's clock against true time.
pub const RATE_ONE: u64 = 1000;

pub const MAILBOXES: usize = NAMES.len();
pub const QUORUM: usize = Index::Quorum as usize;
pub const METADATA: usize = Index::Metadata as usize;
pub const LIFECYCLE: usize = Index::Lifecycle as usize;
pub const TO_CONTROLLER: usize = Index::ToController as usize;
pub const HOUSEKEEPING: usize = Index::Chore as usize;
pub const FOLLOWERS: usize = Index::Followers as usize;
pub const CLEANER: usize = Index::Cleaner as usize;
pub const CATCH_UP: usize = Index::CatchUp as usize;

macro_rules! mailboxes {
    ($($field:ident: $mailbox:ty { post: $post:ident($event:ty), thread: $thread:literal, $($rest:tt)* })*) => {
        /// The slot of each mailbox.
        enum Index {
            $($post,)*
        }

        /// Their names, as `node` names their threads.
        pub const NAMES: &[&str] = &[$($thread,)*];

        struct Mailboxes {
            $($field: PostedMailbox<$mailbox>,)*
        }

        impl Mailboxes {
            fn of(parts: Parts) -> (Broker, Mailboxes) {
                (parts.broker, Mailboxes { $($field: PostedMailbox::new(parts.$field),)* })
            }

            fn get(&mut self, slot: usize) -> &mut dyn Runs {
                match slot {
                    $(_ if slot == Index::$post as usize => &mut self.$field,)*
                    _ => unreachable!("there are {MAILBOXES} mailboxes"),
                }
            }

            fn post(&mut self, post: Post) -> Result<usize, Box<Post>> {
                match post {
                    $(Post::$post(event) => Ok(self.$field.take(event, Index::$post as usize)),)*
                    other => Err(Box::new(other)),
                }
            }
        }
    };
}
milena_broker::each_mailbox!(mailboxes);

/// A mailbox with what was posted to it.
struct PostedMailbox<M: Mailbox> {
    mailbox: M,
    queue: VecDeque<M::Event>,
}

impl<M: Mailbox> PostedMailbox<M> {
    fn new(mailbox: M) -> PostedMailbox<M> {
        PostedMailbox {
            mailbox,
            queue: VecDeque::new(),
        }
    }

    fn take(&mut self, event: M::Event, slot: usize) -> usize {
        self.queue.push_back(event);
        slot
    }
}

/// What the scheduler needs of a mailbox.
trait Runs {
    /// One event, or the tick that is due.
    fn run(&mut self, now: Now, out: &mut Outbox);
    fn is_pending(&self) -> bool;
    fn deadline(&self) -> Instant;
    fn is_finished(&self) -> bool;
}

impl<M: Mailbox> Runs for PostedMailbox<M> {
    fn run(&mut self, now: Now, out: &mut Outbox) {
        match self.queue.pop_front() {
            Some(event) => self.mailbox.step(event, now, out),
            None if self.mailbox.deadline() <= now.mono => self.mailbox.tick(now, out),
            None => {}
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
    /// The event that is scheduled; `Time::MAX` where none is.
    pub next: Time,
    /// Its thread is busy until then.
    pub free_at: Time,
    /// Ticks in a row that moved no deadline.
    pub idle_ticks: u32,
    pub gone: bool,
}

/// A running process.
pub struct Live {
    pub broker: Broker,
    mailboxes: Mailboxes,
    pub slots: [Slot; MAILBOXES],
    pub waiters_at: Time,
    pub links: Links,
    /// Clients are served, as far as the controller knows.
    pub unfenced: bool,
    /// It has left the cluster: only the quorum runs on.
    pub left: bool,
}

impl Live {
    pub fn new(parts: Parts, now: Time) -> Live {
        let slot = Slot {
            next: Time::MAX,
            free_at: now,
            idle_ticks: 0,
            gone: false,
        };
        let (broker, mailboxes) = Mailboxes::of(parts);
        Live {
            broker,
            mailboxes,
            slots: [slot; MAILBOXES],
            waiters_at: Time::MAX,
            links: Links::default(),
            unfenced: false,
            left: false,
        }
    }

    /// Whether a log directory failed: it comes back with the next life.
    pub fn has_lost_dir(&self) -> bool {
        self.broker
            .partitions
            .dirs
            .all()
            .iter()
            .any(|dir| dir.is_offline())
    }

    /// Whether connections to a listener are taken: brokers' from when they are unfenced, as `node` does it.
    pub fn serves(&self, listener: usize) -> bool {
        self.unfenced || self.broker.view.listener_kind(listener) == ListenerKind::Controller
    }

    pub fn quorum(&self) -> &Quorum {
        &self.mailboxes.quorum.mailbox
    }

    pub fn transactions(&self) -> &Transactions {
        &self.mailboxes.transactions.mailbox
    }

    fn held(&mut self, slot: usize) -> &mut dyn Runs {
        self.mailboxes.get(slot)
    }

    /// Runs one event or tick of a mailbox.
    pub fn run(&mut self, slot: usize, now: Now, out: &mut Outbox) {
        let (pending, due) = (
            self.held(slot).is_pending(),
            self.held(slot).deadline() <= now.mono,
        );
        self.held(slot).run(now, out);
        let spins = !pending && due && self.held(slot).deadline() <= now.mono && out.is_empty();
        let finished = self.held(slot).is_finished();
        let state = &mut self.slots[slot];
        state.idle_ticks = if spins { state.idle_ticks + 1 } else { 0 };
        state.gone |= finished;
    }

    /// What works on the logs beside the clients' requests is told to stop, and does.
    pub fn stop_work(&mut self, now: Now, out: &mut Outbox) {
        self.mailboxes
            .cleaner
            .mailbox
            .step(CleanerEvent::Stop, now, out);
        self.mailboxes
            .moves
            .mailbox
            .step(MovesEvent::Stop, now, out);
    }

    /// When a mailbox wants to run: now, at its deadline, or never.
    pub fn wanted(&mut self, slot: usize) -> Option<NextStep> {
        if self.slots[slot].gone {
            return None;
        }
        let held = self.held(slot);
        match (held.is_pending(), held.deadline()) {
            (true, _) => Some(NextStep::Soon),
            (false, Instant::NEVER) => None,
            (false, at) => Some(NextStep::At(at)),
        }
    }

    /// Puts an event into its mailbox and names that; what is for no mailbox comes back.
    pub fn post(&mut self, post: Post) -> Result<usize, Box<Post>> {
        self.mailboxes.post(post)
    }
}

/// See [`Live::wanted`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    Soon,
    At(Instant),
}

/// How the last life of a node ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    Cleanly,
    Killed,
    /// What was not synced is gone.
    Powerless,
}

/// What became of a disk on which a bit turned over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rot {
    /// There is none.
    Sound,
    Rotten,
    /// There is another in its place, and the node has not recovered since.
    Replaced,
}

/// A machine with one node on it.
pub struct Node {
    pub index: usize,
    /// Of its metadata log, where it is a controller.
    pub directory: Uuid,
    pub config: NodeConfig,
    pub disk: SimDisk,
    pub seed: u64,
    pub live: Option<Live>,
    /// Counts its lives: events of an earlier one are dropped.
    pub life: u32,
    pub booted_at: Time,
    pub rate: u64,
    pub wall_offset: i64,
    pub paused_until: Time,
    pub slow: u64,
    pub ended: Ended,
    /// It has not been in every in-sync set again since its unclean end.
    pub unrecovered: bool,
    /// Its second log directory can't be used until it starts anew after that; zero: it can.
    pub bad_dir_until: Time,
    pub rot: Rot,
    /// Its disk has ignored fsync and was not replaced yet. The node may refuse to start, or halt.
    pub has_lied: bool,
    /// A fault of its disk: a halt is no surprise.
    pub disk_failed: bool,
    /// Some write finds no room in this life: it may die of it, or lose a log directory.
    pub lacks_room: bool,
    /// What becomes of it when the disk reaches the armed call: the power, or the process alone; and for how long.
    pub armed: Option<(Ended, Time)>,
    pub down_for: Time,
    /// Topics' logs are gone when it starts again.
    pub loses_logs: bool,
    /// Then it gets back what was copied of them.
    pub restores: bool,
    pub copied: Option<Copied>,
    /// Without which it starts again.
    pub forgets: Option<Forgotten>,
    /// The first of its lives of which everything written is still on its disk.
    pub whole_since: u32,
    pub starts: u32,
}

impl Node {
    pub fn id(&self) -> i32 {
        self.index as i32 + 1
    }

    pub fn name(&self) -> String {
        format!("n{}", self.id())
    }

    pub fn clock(&self, at: Time) -> Now {
        let run = u128::from(at - self.booted_at.min(at)) * u128::from(self.rate);
        Now {
            mono: Instant((run / u128::from(RATE_ONE)) as u64),
            wall: Timestamp(WALL_AT_ZERO + (at / MILLI) as i64 + self.wall_offset),
        }
    }

    /// True time of an instant of this node's clock, rounded up.
    pub fn time_of(&self, at: Instant) -> Time {
        if at == Instant::NEVER {
            return Time::MAX;
        }
        let run = u128::from(at.0) * u128::from(RATE_ONE);
        let run = run.div_ceil(u128::from(self.rate)) as u64;
        self.booted_at.saturating_add(run)
    }
}
