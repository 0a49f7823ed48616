//! What a seed means: the shape of a cluster, its weather, and the faults that hit it. A plan is a value: a failing one is
//! made smaller by taking faults and work out of it ([`crate::shrink`]).

mod changes;
mod extras;
mod losses;
mod scenes;
mod standalone;

use std::fmt;

use milena_base::{Plant, Prng};

/// Virtual time in nanoseconds since the run began.
pub type Time = u64;

pub const MICRO: Time = 1_000;
pub const MILLI: Time = 1_000_000;
pub const SECOND: Time = 1_000_000_000;

/// A topic with keys, of one partition, where logs are compacted.
pub const KEYED_TOPIC: &str = "keyed";
/// A topic of one partition whose records may be deleted at any time.
pub const PASSING_TOPIC: &str = "passing";

/// Faults begin within this time after the topics were created.
const FAULTY: Time = 25 * SECOND;

/// What a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    pub controller: bool,
    pub broker: bool,
}

/// The cluster and its weather.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Node 1 is the first.
    pub nodes: Vec<Roles>,
    /// KIP-853 voters instead of `controller.quorum.voters`.
    pub dynamic_quorum: bool,
    /// Partitions of each topic. Every partition has three replicas, two of which must be in sync.
    pub topics: Vec<i32>,
    /// Acknowledged means durable (`log.flush.interval.messages=1`): then all may lose their power.
    pub flushed: bool,
    /// Segments of 1 KiB instead of Kafka's gigabyte.
    pub small_segments: bool,
    /// A metadata snapshot after every few records instead of 20 MiB.
    pub small_snapshots: bool,
    /// So many nodes, from the last on, copy one batch at a time instead of ten megabytes.
    pub slow_copiers: usize,
    /// Time of a message on its way, without spikes.
    pub delay: Time,
    /// One message in so many takes up to a hundred times as long; zero: none.
    pub spikes: u64,
    /// Each node's clock runs by up to so many thousandths faster or slower.
    pub skew: u64,
    pub producers: usize,
    /// Batches on their way for one partition.
    pub in_flight_max: usize,
    /// A producer makes as many batches as it may have in flight at once, and pauses for as long.
    pub bursts: bool,
    /// Producers with transactions.
    pub transactors: usize,
    /// They speak the protocol in which brokers add partitions to transactions (KIP-890).
    pub adds_implicitly: bool,
    /// Their transactions follow one another closely, and half of them are aborted.
    pub is_hasty: bool,
    /// Of one consumer group.
    pub members: usize,
    /// Of one classic group.
    pub classic_members: usize,
    /// Of one share group.
    pub share_members: usize,
    /// The share group has delayed records, dead letters, and little room for its snapshots.
    pub delays_jobs: bool,
    /// So many nodes, from the last on, have a second log directory.
    pub second_dirs: usize,
    /// Compacted logs have small segments, and are cleaned all the time; a topic with keys is written and read.
    pub compacts: bool,
    /// Records that delete a key go soon (`delete.retention.ms`): a replica that was away for longer may keep the key.
    pub forgets_deletes: bool,
    /// There is a topic that is trimmed, deleted and made anew while it is written and read.
    pub has_passing_topic: bool,
    /// Retention runs from the start of a node, without `log.initial.task.delay.ms`.
    pub expires_early: bool,
    /// Nodes and clients log in, again and again on one connection. One client needs ACLs.
    pub logs_in: bool,
}

impl Shape {
    /// The nodes that are brokers, as indexes.
    fn brokers(&self) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|node| self.nodes[*node].broker).collect()
    }
}

/// What a node's disk holds when it comes back after all have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// None of the topics' logs.
    Empty,
    /// Its disk as it was when it was copied.
    Older,
    /// What it had synced, and some of the rest.
    Unsynced,
}

/// The node that a fault hits: decided when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    /// This node, as an index.
    Node(usize),
    /// The active controller.
    Controller,
    /// The leader of some partition; the number chooses among all.
    Leader(u64),
    /// A follower of some partition.
    Follower(u64),
    /// The node where the sign was seen.
    Seen,
}

/// Which way is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    Both,
    /// What it sends is lost.
    Out,
    /// What is sent to it is lost.
    In,
}

/// What a node is cut off from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    All,
    /// The other nodes: clients still reach it.
    Nodes,
    /// Clients: what they sent may arrive when they have given it up.
    Clients,
}

/// What a fault waits for, once its time has come. It hits the partition or node where that was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// A partition got another leader.
    Elected,
    /// A replica joined the in-sync ones, and its leader's log is longer still.
    Joined,
    /// A follower holds several batches, and does not know yet whether they are committed.
    Ahead,
    /// A broker is unfenced.
    Unfenced,
    /// A node's process has begun.
    Starts,
    /// A node writes what it cleaned.
    Cleans,
    /// A follower cuts off what its leader does not have.
    Cuts,
}

/// What goes wrong. Times are how long it lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// kill −9; with `at_call` at the so-many-th change of the disk from then on.
    Kill { down: Time, at_call: Option<u64> },
    /// The power goes: what was not synced is lost, each page with its own luck.
    Power { down: Time, at_call: Option<u64> },
    /// A stop by leave, and a start.
    Restart { down: Time },
    /// The same, with topics' logs that are gone when it starts: their disk was replaced.
    Replace { down: Time },
    /// Stopped and continued (SIGSTOP, SIGCONT).
    Pause { time: Time },
    /// One of the node's threads does not run.
    Stall { mailbox: usize, time: Time },
    /// It copies nothing from others.
    Rest { time: Time },
    /// Cut off from many at once.
    Isolate { whom: Whom, cut: Cut, time: Time },
    /// Cut off from one other node or client.
    Part { other: usize, cut: Cut, time: Time },
    /// What clients send it on the connections that they have arrives so much later: when they have sent it again on others.
    Linger { time: Time },
    /// Every connection of the node ends; what is under way on it is lost.
    Reset,
    /// Its messages take so many times as long.
    Slow { factor: u64, time: Time },
    /// Its wall clock jumps: it is wrong by so many milliseconds from then on.
    Jump { millis: i64 },
    /// Its disk takes nothing more.
    Full { time: Time },
    /// There is no room for the next write to a file whose name ends so.
    NoRoom { file: &'static str },
    /// One write or fsync of the node's partitions fails.
    Io { sync: bool },
    /// Every call in the node's second log directory fails, until the node starts anew afterwards.
    BadDir { time: Time },
    /// Its disk confirms every fsync without storing anything. After `time`, the power fails.
    LyingDisk { time: Time },
    /// A bit turns over in a closed segment. The disk is replaced after a while.
    Rot { which: u64, time: Time },
    /// A replica on the node, of this place among all, moves to its other log directory.
    Move { partition: u64 },
    /// The node leaves the voters of the quorum, or comes back among them (KIP-853).
    Voter,
    /// Its disk is copied: for [`Loss::Older`].
    Copy,
    /// Every node stops at once, and each starts at a time of its own within `spread`, in an order that follows from the number.
    /// This one comes back with less than it had.
    Blackout {
        loss: Loss,
        order: u64,
        spread: Time,
    },
    /// It is killed, and starts without this checkpoint, or with that of its copy.
    Forget {
        checkpoint: &'static str,
        is_older: bool,
        down: Time,
    },
    /// A topic is deleted and made anew.
    Remake { topic: &'static str },
    /// The oldest records of the passing topic are deleted, so many quarters of them.
    Trim { quarters: u64 },
    /// A topic's configuration changes.
    Configure {
        topic: &'static str,
        key: &'static str,
        value: &'static str,
    },
    /// The first topic gets one partition more.
    Grow,
    /// An ACL lets the guest see the first topic, or goes.
    Permit { may_see: bool },
    /// Every partition gets its preferred leader.
    Elect,
    /// A partition's replicas are turned by so many places, so that another broker is preferred, and that is elected.
    Reorder { partition: u64, turn: usize },
}

/// One fault of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// After the workload began.
    pub at: Time,
    /// What it waits for then, and for how long after that; `None`: it hits at its time.
    pub on: Option<(Sign, Time)>,
    pub pick: Pick,
    pub kind: Kind,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {:?}", self.kind, self.pick)
    }
}

/// Everything that a run does.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub shape: Shape,
    pub faults: Vec<Fault>,
    /// Batches that each producer sends.
    pub batches: u64,
    /// A known bug that is brought back.
    pub plant: Option<Plant>,
}

/// Longer than a client waits for an answer.
const LATE: Time = 4_200 * MILLI;
/// How long a sign is waited for before everything heals.
const SIGN_WITHIN: Time = 6 * SECOND;

impl Plan {
    pub fn of_seed(seed: u64) -> Plan {
        let mut prng = Prng::new(seed ^ 0x706c_616e);
        let mut shape = shape(&mut prng);
        if let Some(plan) = standalone::plan(seed, &shape) {
            return plan;
        }
        let mut faults = match prng.chance(1, 2) {
            true => scenes::draw(&mut shape, &mut prng),
            false => Vec::new(),
        };
        let more = if faults.is_empty() { 10 } else { 3 };
        faults.extend(some_faults(more, &shape, &mut prng));
        extras::draw(&mut shape, &mut faults, seed);
        faults.sort_by_key(|fault| fault.at);
        let batches = 20 + prng.below(100);
        Plan {
            seed,
            shape,
            faults,
            batches,
            plant: None,
        }
    }

    /// When the last fault is over: everything is healed then.
    pub fn heals_at(&self) -> Time {
        let waits = |f: &Fault| if f.on.is_some() { SIGN_WITHIN } else { 0 };
        let end = |f: &Fault| match f.kind {
            // A failed directory may have to outlast the controller's wait for its replicas.
            Kind::BadDir { time } => f.at + waits(f) + time,
            _ => (f.at + waits(f) + f.kind.time()).min(FAULTY + 15 * SECOND),
        };
        self.faults.iter().map(end).max().unwrap_or(0) + 2 * SECOND
    }
}

impl Kind {
    /// How long it lasts.
    pub fn time(&self) -> Time {
        match self {
            Kind::Kill { down, .. }
            | Kind::Power { down, .. }
            | Kind::Restart { down }
            | Kind::Replace { down }
            | Kind::Forget { down, .. } => *down,
            Kind::Blackout { spread, .. } => *spread,
            Kind::Pause { time }
            | Kind::Stall { time, .. }
            | Kind::Rest { time }
            | Kind::Isolate { time, .. }
            | Kind::Part { time, .. }
            | Kind::Linger { time }
            | Kind::Slow { time, .. }
            | Kind::Full { time }
            | Kind::BadDir { time }
            | Kind::LyingDisk { time }
            | Kind::Rot { time, .. } => *time,
            Kind::Reset
            | Kind::Jump { .. }
            | Kind::NoRoom { .. }
            | Kind::Io { .. }
            | Kind::Move { .. }
            | Kind::Voter
            | Kind::Copy
            | Kind::Remake { .. }
            | Kind::Trim { .. }
            | Kind::Configure { .. }
            | Kind::Grow
            | Kind::Permit { .. }
            | Kind::Elect
            | Kind::Reorder { .. } => 0,
        }
    }
}

fn shape(prng: &mut Prng) -> Shape {
    let both = Roles {
        controller: true,
        broker: true,
    };
    let alone = |controller| Roles {
        controller,
        broker: !controller,
    };
    let nodes = match prng.below(10) {
        0..7 => vec![both; 3],
        7 => vec![both, both, both, alone(false)],
        _ => [true, true, true, false, false, false].map(alone).to_vec(),
    };
    let delays = [100 * MICRO, 300 * MICRO, 2 * MILLI, 20 * MILLI];
    Shape {
        nodes,
        dynamic_quorum: prng.chance(1, 2),
        topics: (0..1 + prng.below(2))
            .map(|_| 1 + prng.below(2) as i32)
            .collect(),
        flushed: prng.chance(1, 4),
        small_segments: prng.chance(1, 2),
        small_snapshots: prng.chance(1, 2),
        slow_copiers: prng.below(3) as usize,
        delay: delays[prng.below(4) as usize],
        spikes: [0, 50, 500][prng.below(3) as usize],
        skew: [0, 0, 10, 50][prng.below(4) as usize],
        producers: 1 + prng.below(2) as usize,
        in_flight_max: 1 + prng.below(5) as usize,
        bursts: prng.chance(1, 2),
        transactors: prng.below(3) as usize,
        adds_implicitly: prng.chance(1, 2),
        is_hasty: false,
        members: prng.below(4) as usize,
        classic_members: 0,
        share_members: 0,
        delays_jobs: false,
        second_dirs: 0,
        compacts: false,
        forgets_deletes: false,
        has_passing_topic: false,
        expires_early: false,
        logs_in: false,
    }
}

/// Some kinds of faults, then several of those.
fn some_faults(most: u64, shape: &Shape, prng: &mut Prng) -> Vec<Fault> {
    let mut kinds: Vec<u64> = (0..KINDS).collect();
    prng.shuffle(&mut kinds);
    kinds.truncate(1 + prng.below(5) as usize);
    let count = 1 + prng.below(most);
    (0..count)
        .map(|_| {
            let kind = kinds[prng.below(kinds.len() as u64) as usize];
            Fault {
                at: prng.below(FAULTY),
                on: None,
                pick: pick(shape, prng),
                kind: draw(kind, shape, prng),
            }
        })
        .collect()
}

fn pick(shape: &Shape, prng: &mut Prng) -> Pick {
    let which = prng.next_u64();
    match prng.below(6) {
        0 => Pick::Controller,
        1 | 2 => Pick::Leader(which),
        3 => Pick::Follower(which),
        _ => Pick::Node((which % shape.nodes.len() as u64) as usize),
    }
}

/// Short, middling or long.
fn lasting(prng: &mut Prng) -> Time {
    match prng.below(3) {
        0 => prng.below(500 * MILLI),
        1 => prng.below(4 * SECOND),
        _ => prng.below(12 * SECOND),
    }
}

fn at_call(prng: &mut Prng) -> Option<u64> {
    prng.chance(1, 2).then(|| 1 + prng.below(40))
}

const KINDS: u64 = 14;
/// Milliseconds that a wall clock is wrong at most: brokers refuse records from more than an hour ahead.
const JUMP_MAX: u64 = 3_000_000;

fn draw(kind: u64, shape: &Shape, prng: &mut Prng) -> Kind {
    let time = lasting(prng);
    let cut = [Cut::Both, Cut::Out, Cut::In][prng.below(3) as usize];
    match kind {
        0 => Kind::Kill {
            down: time,
            at_call: at_call(prng),
        },
        1 => Kind::Power {
            down: time,
            at_call: at_call(prng),
        },
        2 => Kind::Restart { down: time },
        3 => Kind::Pause { time },
        4 => Kind::Stall {
            mailbox: prng.below(9) as usize,
            time,
        },
        5 => Kind::Isolate {
            whom: Whom::All,
            cut,
            time,
        },
        6 => Kind::Part {
            other: prng.below(2 * shape.nodes.len() as u64) as usize,
            cut,
            time,
        },
        7 => Kind::Reset,
        8 => Kind::Slow {
            factor: 2 + prng.below(200),
            time,
        },
        9 => Kind::Jump {
            millis: prng.below(2 * JUMP_MAX) as i64 - JUMP_MAX as i64,
        },
        10 => Kind::Full { time },
        11 => Kind::Io {
            sync: prng.chance(1, 3),
        },
        12 => Kind::Elect,
        _ => Kind::Reorder {
            partition: prng.next_u64(),
            turn: 1 + prng.below(2) as usize,
        },
    }
}
