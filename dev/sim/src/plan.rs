//! The plan that a seed generates: the cluster's shape, its network conditions, and its faults. A plan is a plain
//! value, so a failing one can be shrunk by removing faults and work ([`crate::shrink`]).

mod backups;
mod catalog;
mod changes;
mod combined;
mod comparison;
mod damage;
mod directed;
mod disks;
mod extras;
mod levels;
mod losses;
mod mirrors;
mod power;
mod scaling;
mod scenes;
mod sickness;
mod standalone;
mod tiered;

use std::fmt;

use milena_base::{Plant, Prng};
use milena_metadata::MetadataVersion;
use milena_tiered::SegmentState;

pub use backups::Mistake;
pub use catalog::Scene;
pub use combined::{Combined, MixedTopic, Operation, Setting, is_lossy, is_mixed, pick};
pub use comparison::COMPARED_TOPICS;
pub use damage::Harm;
pub use disks::{DiskScene, SOLE_TOPIC};
pub use levels::Levels;
pub use mirrors::{COPY_PREFIX, INPUT_TOPIC, Mirroring, Promotion, RESULTS_TOPIC};
pub use scaling::Scale;
pub use sickness::{SickScene, Symptom};
pub use tiered::{DELETION_REQUESTS, StoreFault, Tiered, UPLOAD_REQUESTS};

/// Virtual time in nanoseconds since the run began.
pub type Time = u64;

pub const MICRO: Time = 1_000;
pub const MILLI: Time = 1_000_000;
pub const SECOND: Time = 1_000_000_000;

/// A topic with keys, of one partition, where logs are compacted.
pub const KEYED_TOPIC: &str = "keyed";
/// A topic of one partition whose records may be deleted at any time.
pub const TRANSIENT_TOPIC: &str = "passing";
/// A tiered topic of one partition with two replicas, which allows unclean elections.
pub const UNCLEAN_TOPIC: &str = "unclean";

/// Faults start within this time after the topics are created.
const FAULT_WINDOW: Time = 25 * SECOND;

/// A node's roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    pub controller: bool,
    pub broker: bool,
}

/// The cluster, its network conditions and its workload.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Node 1 is the first.
    pub nodes: Vec<Roles>,
    /// KIP-853 voters instead of `controller.quorum.voters`.
    pub dynamic_quorum: bool,
    /// Set if the cluster is formatted with other levels than the newest.
    pub levels: Option<Levels>,
    /// As in ZooKeeper mode, a controller is configured only with its own address, and learns those of running nodes.
    pub discovers_controllers: bool,
    /// Partitions of each topic. Every partition has three replicas, two of which must be in sync.
    pub topics: Vec<i32>,
    /// Whether acknowledged writes are durable (`log.flush.interval.messages=1`), so that all nodes may lose power
    /// together.
    pub flushed: bool,
    /// Whether syncs take long enough to overlap with many appends, and every commit is checked against a power cut.
    pub has_slow_syncs: bool,
    /// Segments of 1 KiB instead of Kafka's gigabyte.
    pub small_segments: bool,
    /// A metadata snapshot after every few records instead of 20 MiB.
    pub small_snapshots: bool,
    /// The number of nodes, counted from the last, that fetch one batch at a time instead of ten megabytes.
    pub slow_fetchers: usize,
    /// The network latency, without spikes.
    pub delay: Time,
    /// One in this many messages takes up to a hundred times as long. Zero disables spikes.
    pub spikes: u64,
    /// The maximum clock drift of a node, in thousandths.
    pub skew: u64,
    pub producers: usize,
    /// The maximum number of in-flight batches per partition.
    pub in_flight_max: usize,
    /// Whether producers send a full window of batches in a burst and then pause.
    pub bursts: bool,
    /// Producers with transactions.
    pub transactors: usize,
    /// They speak the protocol in which brokers add partitions to transactions (KIP-890).
    pub adds_implicitly: bool,
    /// Their transactions follow one another closely, and half of them are aborted.
    pub has_fast_transactions: bool,
    /// The size of the consumer group.
    pub members: usize,
    /// The size of the classic group.
    pub classic_members: usize,
    /// The members of the classic group keep changing between its protocol and the consumer protocol.
    pub changes_protocol: bool,
    /// The size of the share group.
    pub share_members: usize,
    /// The share group has delayed records, dead letters, and little room for its snapshots.
    pub delays_jobs: bool,
    /// The number of nodes, counted from the last, that have a second log directory.
    pub second_dirs: usize,
    /// Compacted logs have small segments, and are cleaned all the time; a topic with keys is written and read.
    pub compacts: bool,
    /// Tombstones expire quickly (`delete.retention.ms`), so a replica that was down for longer may keep the key.
    pub expires_tombstones: bool,
    /// Whether a transient topic is trimmed, deleted and recreated while in use.
    pub has_transient_topic: bool,
    /// Retention runs from the start of a node, without `log.initial.task.delay.ms`.
    pub expires_early: bool,
    /// Whether nodes and clients authenticate and re-authenticate. One client needs ACLs.
    pub logs_in: bool,
    /// The keys that shard the followers, the cleaner and the group coordinator, with their values.
    pub threads: Vec<(&'static str, usize)>,
    /// Set if the plan is about backups. It then has its own workload, faults and checks.
    pub mistake: Option<Mistake>,
    /// Set if mirrors copy the workload's topics.
    pub mirroring: Option<Mirroring>,
    /// Set if the workload's topics are tiered.
    pub tiered: Option<Tiered>,
    /// Set if the plan is one of the scenes about disks.
    pub disk_scene: Option<DiskScene>,
    /// Whether the closed segments are verified twice a second, instead of once a week.
    pub scans: bool,
    /// `log.segment.repair.enable`.
    pub repairs_in_place: bool,
    /// Whether the brokers are in two racks.
    pub has_racks: bool,
    /// Set if the plan is one of the scenes about a sick broker. They have the default timeouts.
    pub sick_scene: Option<SickScene>,
    /// Set if the plan combines all features, faults and operations.
    pub combined: Option<Combined>,
}

impl Shape {
    /// A conversion is one batch, which does not fit into the tiny segments of a compacted `__consumer_offsets`. An old
    /// feature level can lack the consumer protocol.
    pub fn has_protocol_changes(&self) -> bool {
        self.changes_protocol && !self.compacts && self.levels.is_none()
    }

    /// Whether [`Shape::flushed`] applies only to the workload's topics.
    pub fn flushes_by_topic(&self) -> bool {
        self.disk_scene.is_some_and(DiskScene::flushes_by_topic)
    }

    pub fn mixed_topics(&self) -> &[MixedTopic] {
        self.combined.as_ref().map_or(&[], |it| &it.topics)
    }

    /// The nodes that are brokers, as indexes.
    pub fn brokers(&self) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|node| self.nodes[*node].broker).collect()
    }
}

/// The contents of a node's disk after a full cluster outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// None of the topics' logs.
    Empty,
    /// Its disk as it was when it was copied.
    Older,
    /// The synced data and some of the rest.
    Unsynced,
}

/// The target node of a fault, resolved when the fault starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// This node, as an index.
    Node(usize),
    /// The active controller.
    Controller,
    /// The leader of some partition; the number chooses among all.
    Leader(u64),
    /// A follower of some partition.
    Follower(u64),
    /// The leader of this topic's first partition.
    LeaderOf(&'static str),
    /// A follower of this topic's first partition.
    FollowerOf(&'static str),
    /// The node where the trigger occurred.
    Triggered,
    /// A broker other than the one that fell sick first.
    NotSick,
}

/// The direction that is blocked.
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
pub enum Peers {
    All,
    /// The other nodes: clients still reach it.
    Nodes,
    /// Clients. Their requests may arrive after they have timed out.
    Clients,
}

/// A selection of a node's requests to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calls {
    All,
    Markers,
    /// Its replicas and its metadata stay current, so that the cluster continues to use it.
    ExceptFetches,
}

/// A trigger that a fault waits for once it is due. The fault targets the partition or node where the trigger occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A partition got another leader.
    Elected,
    /// A replica joined the ISR while its leader's log is still longer.
    Joined,
    /// A follower holds several batches, and does not know yet whether they are committed.
    Ahead,
    /// A broker is unfenced.
    Unfenced,
    /// A node's process has started.
    Starts,
    /// A node writes a cleaned segment.
    Cleans,
    /// The coordinator with this mailbox has appended records, and has not received the result yet.
    Appends(usize),
    /// This mailbox of a node changes its disk.
    Writes(usize),
    /// A follower truncates its log.
    Truncates,
    /// A node's record that moves a remote segment to this state is committed.
    Records(SegmentState),
    /// A node sends a request of an upload. The number is that of all such requests, modulo [`UPLOAD_REQUESTS`].
    Puts(u64),
    /// The same for a deletion, modulo [`DELETION_REQUESTS`].
    Deletes(u64),
    /// A replica deletes local copies of uploaded segments, or starts from the bucket.
    Offloads,
}

/// The kind of fault. Times are durations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// kill −9. With `at_call`, it happens at that many disk writes from now.
    Kill { down: Time, at_call: Option<u64> },
    /// A power failure. Each unsynced page is lost or kept independently.
    Power { down: Time, at_call: Option<u64> },
    /// A controlled shutdown and restart.
    Restart { down: Time },
    /// A restart with a replaced disk, which loses the topics' logs.
    Replace { down: Time },
    /// Stopped and continued (SIGSTOP, SIGCONT).
    Pause { time: Time },
    /// The threads of one of the node's mailboxes do not run.
    Stall { mailbox: usize, time: Time },
    /// Its followers stop fetching.
    StallFetchers { time: Time },
    /// Isolated from a whole class of hosts.
    Isolate { peers: Peers, cut: Cut, time: Time },
    /// Cut off from one other node or client.
    CutLink { other: usize, cut: Cut, time: Time },
    /// Client requests on existing connections are delayed until after their retries on new connections.
    Linger { time: Time },
    /// The same for the node's own requests to other nodes, as in a proxy that ignores the reset of a connection.
    LingerCalls { calls: Calls, time: Time },
    /// All connections of the node are reset, losing in-flight data.
    Reset,
    /// Its network latency is multiplied by this factor.
    Slow { factor: u64, time: Time },
    /// Its wall clock jumps: it is wrong by so many milliseconds from then on.
    ClockJump { millis: i64 },
    /// Its disk is full.
    DiskFull { time: Time },
    /// The next write to a file with this in its path fails for lack of space.
    NoSpace { file: &'static str },
    /// One write or fsync of the node's partitions fails.
    Io { sync: bool },
    /// The next sync of a file with this in its path fails. The node halts, and restarts with its page cache.
    FailSync { files: &'static str },
    /// The syncs in its first log directory do not return.
    HangSyncs { time: Time },
    /// It keeps running, but slows down its partitions.
    Sick { symptom: Symptom, time: Time },
    /// It is killed, and restarts after a bit of its metadata log has flipped.
    CorruptMetadata { selector: u64 },
    /// Like [`Kind::Replace`], and the disk has a new directory id and no metadata log.
    Reformat { down: Time },
    /// All I/O in the node's second log directory fails, until the first restart after this time.
    BadDir { time: Time },
    /// Its disk confirms every fsync without storing anything. After `time`, the power fails.
    LyingDisk { time: Time },
    /// A bit flips in a closed segment. The disk is replaced after a while.
    Corrupt { selector: u64, time: Time },
    /// A closed segment of this topic, or an index of one, is damaged. The node has to find and repair that itself.
    DamageFile {
        topic: &'static str,
        harm: Harm,
        selector: u64,
    },
    /// A bit flips in each producer snapshot that a tiered log can rebuild from its local segments.
    CorruptSnapshots,
    /// The object store misbehaves, for this node or for all.
    Store {
        fault: StoreFault,
        is_everywhere: bool,
        time: Time,
    },
    /// Objects in the bucket have a flipped bit or are truncated. They are restored after a while.
    Damage { selector: u64, time: Time },
    /// The node's replica with this index moves to its other log directory.
    Move { partition: u64 },
    /// The node is removed from the quorum's voters, or added back (KIP-853).
    Voter,
    /// The broker joins the cluster, is drained, or is filled again.
    Scale(Scale),
    /// Its disk is backed up for [`Loss::Older`].
    Copy,
    /// All nodes stop together and restart at different times within `spread`, in an order derived from the number.
    /// This node loses data.
    Blackout {
        loss: Loss,
        order: u64,
        spread: Time,
    },
    /// It crashes, and may stay down for minutes. This is never skipped, so the scene must keep a copy of all records.
    Outage { loss: Option<Loss>, down: Time },
    /// It is killed, and restarts without this checkpoint or with the one from its backup.
    LoseCheckpoint {
        checkpoint: &'static str,
        is_older: bool,
        down: Time,
    },
    /// It restarts, and some closed segments of its compacted mixed topics lose the indexes with this suffix.
    LoseIndexes { suffix: &'static str, down: Time },
    /// An operator acts on this topic, on the node or on the cluster.
    Operate {
        operation: Operation,
        topic: &'static str,
        selector: u64,
    },
    /// A topic is deleted and recreated.
    Recreate { topic: &'static str },
    /// This many quarters of the transient topic's oldest records are deleted.
    DeleteRecords { quarters: u64 },
    /// A topic's configuration changes.
    Configure {
        topic: &'static str,
        key: &'static str,
        value: &'static str,
    },
    /// `broker.demotion.mode` is set for the cluster.
    DemotionMode(&'static str),
    /// The features are raised to the levels of this release, as by `kafka-features.sh upgrade --release-version`.
    Upgrade(MetadataVersion),
    /// The first topic gets one partition more.
    AddPartition,
    /// The ACL that lets the guest describe the first topic is created or deleted.
    Permit { may_see: bool },
    /// Every partition gets its preferred leader.
    Elect,
    /// A partition's replicas are rotated by this many positions, and the new preferred leader is elected.
    Reorder { partition: u64, rotation: usize },
    /// The first partition of the first topic gets these nodes as replicas, and the first of them is elected.
    Assign { replicas: [usize; 3] },
}

/// One fault of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The time since the workload started.
    pub at: Time,
    /// The trigger to wait for, and the delay after it. With `None`, the fault starts on time.
    pub trigger: Option<(Trigger, Time)>,
    pub target: Target,
    pub kind: Kind,
}

impl Fault {
    /// A fault that starts on time.
    pub fn new(at: Time, target: Target, kind: Kind) -> Fault {
        Fault {
            at,
            trigger: None,
            target,
            kind,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {:?}", self.kind, self.target)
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
    /// A known bug to reintroduce.
    pub plant: Option<Plant>,
    /// Whether the digest includes every effect. That is slow, and only useful if two runs are compared.
    pub digests_effects: bool,
}

/// Longer than a client's request timeout.
const PAST_REQUEST_TIMEOUT: Time = 4_200 * MILLI;
/// Longer than every timeout between nodes. The longest is that of a connection's setup.
const PAST_PEER_TIMEOUTS: Time = 11 * SECOND;
/// How long to wait for a trigger before healing.
const TRIGGER_WITHIN: Time = 6 * SECOND;

impl Plan {
    /// Faults with the same time keep their order.
    fn new(seed: u64, shape: Shape, mut faults: Vec<Fault>, batches: u64) -> Plan {
        faults.sort_by_key(|fault| fault.at);
        Plan {
            seed,
            shape,
            faults,
            batches,
            plant: None,
            digests_effects: true,
        }
    }

    pub fn of_seed(seed: u64) -> Plan {
        let mut prng = Prng::new(seed ^ 0x706c_616e);
        let mut shape = shape(&mut prng);
        if let Some(plan) = standalone::plan(seed, &shape) {
            return plan;
        }
        if let Some(plan) = power::plan(seed, &shape).or_else(|| disks::plan(seed)) {
            return plan;
        }
        if let Some(plan) = sickness::plan(seed).or_else(|| directed::plan(seed, &shape)) {
            return plan;
        }
        if let Some(plan) = scaling::plan(seed, &shape).or_else(|| tiered::plan(seed, &shape)) {
            return levels::draw(plan);
        }
        let mut faults = if prng.chance(1, 2) {
            scenes::draw(&mut shape, &mut prng)
        } else {
            Vec::new()
        };
        let more = if faults.is_empty() { 10 } else { 3 };
        faults.extend(random_faults(more, &shape, &mut prng));
        extras::draw(&mut shape, &mut faults, seed);
        let batches = 20 + prng.below(100);
        levels::draw(Plan::new(seed, shape, faults, batches))
    }

    /// When the last fault is over: everything is healed then. A combined plan freezes its faults first.
    pub fn heals_at(&self) -> Time {
        if self.shape.combined.is_some() {
            return combined::WINDOW;
        }
        let waits = |f: &Fault| {
            if f.trigger.is_some() {
                TRIGGER_WITHIN
            } else {
                0
            }
        };
        let end = |f: &Fault| match f.kind {
            // These may have to outlast the controller's wait for a replica.
            Kind::BadDir { time } | Kind::Outage { down: time, .. } => f.at + waits(f) + time,
            _ => (f.at + waits(f) + f.kind.duration()).min(FAULT_WINDOW + 15 * SECOND),
        };
        self.faults.iter().map(end).max().unwrap_or(0) + 2 * SECOND
    }
}

impl Kind {
    /// How long it lasts.
    pub fn duration(&self) -> Time {
        match self {
            Kind::Kill { down, .. }
            | Kind::Power { down, .. }
            | Kind::Restart { down }
            | Kind::Replace { down }
            | Kind::Reformat { down }
            | Kind::Outage { down, .. }
            | Kind::LoseIndexes { down, .. }
            | Kind::LoseCheckpoint { down, .. } => *down,
            Kind::Blackout { spread, .. } => *spread,
            Kind::Pause { time }
            | Kind::Stall { time, .. }
            | Kind::StallFetchers { time }
            | Kind::Isolate { time, .. }
            | Kind::CutLink { time, .. }
            | Kind::Linger { time }
            | Kind::LingerCalls { time, .. }
            | Kind::Slow { time, .. }
            | Kind::DiskFull { time }
            | Kind::HangSyncs { time }
            | Kind::Sick { time, .. }
            | Kind::BadDir { time }
            | Kind::LyingDisk { time }
            | Kind::Store { time, .. }
            | Kind::Damage { time, .. }
            | Kind::Corrupt { time, .. } => *time,
            Kind::Reset
            | Kind::ClockJump { .. }
            | Kind::NoSpace { .. }
            | Kind::Io { .. }
            | Kind::FailSync { .. }
            | Kind::CorruptMetadata { .. }
            | Kind::Move { .. }
            | Kind::Voter
            | Kind::Operate { .. }
            | Kind::Scale(_)
            | Kind::Copy
            | Kind::DamageFile { .. }
            | Kind::CorruptSnapshots
            | Kind::Recreate { .. }
            | Kind::DeleteRecords { .. }
            | Kind::Configure { .. }
            | Kind::DemotionMode(_)
            | Kind::Upgrade(_)
            | Kind::AddPartition
            | Kind::Permit { .. }
            | Kind::Elect
            | Kind::Assign { .. }
            | Kind::Reorder { .. } => 0,
        }
    }
}

fn shape(prng: &mut Prng) -> Shape {
    let combined = Roles {
        controller: true,
        broker: true,
    };
    let single_role = |controller| Roles {
        controller,
        broker: !controller,
    };
    let nodes = match prng.below(10) {
        0..7 => vec![combined; 3],
        7 => vec![combined, combined, combined, single_role(false)],
        _ => [true, true, true, false, false, false]
            .map(single_role)
            .to_vec(),
    };
    let delays = [100 * MICRO, 300 * MICRO, 2 * MILLI, 20 * MILLI];
    Shape {
        nodes,
        dynamic_quorum: prng.chance(1, 2),
        topics: (0..1 + prng.below(2))
            .map(|_| 1 + prng.below(2) as i32)
            .collect(),
        flushed: prng.chance(1, 4),
        has_slow_syncs: false,
        small_segments: prng.chance(1, 2),
        small_snapshots: prng.chance(1, 2),
        slow_fetchers: prng.below(3) as usize,
        delay: delays[prng.below(4) as usize],
        spikes: [0, 50, 500][prng.below(3) as usize],
        skew: [0, 0, 10, 50][prng.below(4) as usize],
        producers: 1 + prng.below(2) as usize,
        in_flight_max: 1 + prng.below(5) as usize,
        bursts: prng.chance(1, 2),
        transactors: prng.below(3) as usize,
        adds_implicitly: prng.chance(1, 2),
        has_fast_transactions: false,
        members: prng.below(4) as usize,
        classic_members: 0,
        changes_protocol: false,
        share_members: 0,
        delays_jobs: false,
        second_dirs: 0,
        compacts: false,
        expires_tombstones: false,
        has_transient_topic: false,
        expires_early: false,
        logs_in: false,
        discovers_controllers: false,
        threads: Vec::new(),
        levels: None,
        mistake: None,
        mirroring: None,
        tiered: None,
        disk_scene: None,
        scans: false,
        repairs_in_place: true,
        has_racks: false,
        sick_scene: None,
        combined: None,
    }
}

/// Picks some kinds of faults, then generates several faults of those kinds.
fn random_faults(count_max: u64, shape: &Shape, prng: &mut Prng) -> Vec<Fault> {
    let mut kinds: Vec<u64> = (0..KINDS).collect();
    prng.shuffle(&mut kinds);
    kinds.truncate(1 + prng.below(5) as usize);
    let count = 1 + prng.below(count_max);
    (0..count)
        .map(|_| {
            let kind = kinds[prng.below(kinds.len() as u64) as usize];
            Fault::new(
                prng.below(FAULT_WINDOW),
                random_target(shape, prng),
                random_kind(kind, shape, prng),
            )
        })
        .collect()
}

fn random_target(shape: &Shape, prng: &mut Prng) -> Target {
    let selector = prng.next_u64();
    match prng.below(6) {
        0 => Target::Controller,
        1 | 2 => Target::Leader(selector),
        3 => Target::Follower(selector),
        _ => Target::Node((selector % shape.nodes.len() as u64) as usize),
    }
}

/// A short, medium or long duration.
fn random_duration(prng: &mut Prng) -> Time {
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
/// The maximum wall clock error in milliseconds. Brokers reject records from more than an hour in the future.
const JUMP_MAX: u64 = 3_000_000;

fn random_kind(kind: u64, shape: &Shape, prng: &mut Prng) -> Kind {
    let time = random_duration(prng);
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
            peers: Peers::All,
            cut,
            time,
        },
        6 => Kind::CutLink {
            other: prng.below(2 * shape.nodes.len() as u64) as usize,
            cut,
            time,
        },
        7 => Kind::Reset,
        8 => Kind::Slow {
            factor: 2 + prng.below(200),
            time,
        },
        9 => Kind::ClockJump {
            millis: prng.below(2 * JUMP_MAX) as i64 - JUMP_MAX as i64,
        },
        10 => Kind::DiskFull { time },
        11 => Kind::Io {
            sync: prng.chance(1, 3),
        },
        12 => Kind::Elect,
        _ => Kind::Reorder {
            partition: prng.next_u64(),
            rotation: 1 + prng.below(2) as usize,
        },
    }
}
