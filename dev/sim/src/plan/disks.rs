//! Plans in which a disk hangs, fails, is damaged or is replaced at the moment that once lost data. Each has one scene
//! and no other faults.

use milena_base::Prng;

use crate::node::HOUSEKEEPING;

use super::{
    Cut, Fault, Kind, MILLI, Peers, Plan, SECOND, Shape, TRANSIENT_TOPIC, Target, Time, shape,
    tiered,
};

/// A topic with one partition and one replica, which no client writes.
pub const SOLE_TOPIC: &str = "sole";
/// Of the ordinary seeds, one in this many has such a plan.
const PERIOD: u64 = 40;
const FIRST_SEED: u64 = 29;
const BATCHES: u64 = 120;

/// What happens to the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskScene {
    /// A leader is replaced while its syncs hang.
    HungSync,
    /// All nodes lose power while flushed topics move to the bucket.
    Offloads,
    /// All nodes lose power during transactions on flushed topics.
    Transactions,
    /// A node restarts with its page cache after a failed sync.
    FailedSync,
    /// A replica is down for longer than `delete.retention.ms`.
    AbsentReplica,
    /// A voter with a damaged metadata log could form a majority with one that lags.
    DamagedVoter,
    /// The brokers restart while the directories of a deleted topic wait for their removal.
    DeletedTopic,
    /// The only replica of a partition gets a newly formatted disk.
    NewDisk,
    /// A metadata snapshot replaces a follower's whole log while it compares its last batch with the leader's.
    LateSnapshot,
}

impl DiskScene {
    pub const ALL: [DiskScene; 9] = [
        DiskScene::HungSync,
        DiskScene::Offloads,
        DiskScene::Transactions,
        DiskScene::FailedSync,
        DiskScene::AbsentReplica,
        DiskScene::DamagedVoter,
        DiskScene::DeletedTopic,
        DiskScene::NewDisk,
        DiskScene::LateSnapshot,
    ];

    /// Whether `flush.messages=1` is a key of the workload's topics, and not the default of the brokers.
    pub fn flushes_by_topic(self) -> bool {
        matches!(self, DiskScene::Offloads | DiskScene::Transactions)
    }
}

/// Returns the plan of an ordinary seed that belongs to this kind.
pub(super) fn plan(seed: u64) -> Option<Plan> {
    (seed % PERIOD == FIRST_SEED).then(|| scene_plan(seed, seed / PERIOD))
}

impl Plan {
    /// Consecutive seeds have the scenes in turn.
    pub fn with_disks(seed: u64) -> Plan {
        scene_plan(seed, seed)
    }
}

fn scene_plan(seed: u64, number: u64) -> Plan {
    let scene = DiskScene::ALL[(number % DiskScene::ALL.len() as u64) as usize];
    let prng = &mut Prng::new(seed ^ 0x6469_736b);
    let mut shape = shape(prng);
    shape.disk_scene = Some(scene);
    (shape.delay, shape.spikes) = (shape.delay.min(2 * MILLI), 0);
    let faults = match scene {
        DiskScene::HungSync => hung_sync(&mut shape, prng),
        DiskScene::Offloads => {
            shape.tiered = Some(tiered::settings(prng));
            outages(&mut shape, prng)
        }
        DiskScene::Transactions => {
            shape.transactors = 2;
            outages(&mut shape, prng)
        }
        DiskScene::FailedSync => failed_sync(&mut shape, prng),
        DiskScene::AbsentReplica => absent_replica(&mut shape, prng),
        DiskScene::DamagedVoter => damaged_voter(prng),
        DiskScene::DeletedTopic => deleted_topic(&mut shape, prng),
        DiskScene::NewDisk => new_disk(&mut shape, prng),
        DiskScene::LateSnapshot => late_snapshots(prng),
    };
    Plan::new(seed, shape, faults, BATCHES)
}

fn hung_sync(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    (shape.flushed, shape.topics) = (true, vec![1]);
    let (at, leader) = (4 * SECOND + prng.below(SECOND), Target::LeaderOf("t0"));
    let reorder = Kind::Reorder {
        partition: 0,
        rotation: 1,
    };
    vec![
        Fault::new(at, leader, Kind::HangSyncs { time: 6 * SECOND }),
        Fault::new(at + prng.below(SECOND), leader, reorder),
    ]
}

/// Only transactions commit offsets, because other commits are not flushed.
fn outages(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    (shape.flushed, shape.has_slow_syncs, shape.members) = (true, true, 0);
    let mut faults = Vec::new();
    for round in 0..2 {
        let at = 3 * SECOND + round * 10 * SECOND + prng.below(2 * SECOND);
        faults.extend(power_failure(at, shape, prng));
    }
    faults
}

fn power_failure(at: Time, shape: &Shape, prng: &mut Prng) -> Vec<Fault> {
    let cut = |node| {
        let (down, at_call) = (prng.below(SECOND), None);
        Fault::new(at, Target::Node(node), Kind::Power { down, at_call })
    };
    (0..shape.nodes.len()).map(cut).collect()
}

/// With tiny segments, no later append writes the page of the failed sync again.
fn failed_sync(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    (shape.flushed, shape.has_slow_syncs, shape.topics) = (true, true, vec![1]);
    let tiny_segments = Kind::Configure {
        topic: "t0",
        key: "internal.segment.bytes",
        value: "200",
    };
    let mut faults = vec![Fault::new(0, Target::Node(0), tiny_segments)];
    let targets = [
        (Target::FollowerOf("t0"), "/t0-0/0"),
        (Target::LeaderOf("t0"), "/t0-0/0"),
        (Target::Controller, "/__cluster_metadata-0/0"),
    ];
    for (round, (target, files)) in (0..).zip(targets) {
        let at = 2 * SECOND + round * 6 * SECOND + prng.below(SECOND);
        faults.push(Fault::new(at, target, Kind::FailSync { files }));
    }
    faults.extend(power_failure(21 * SECOND, shape, prng));
    faults
}

fn absent_replica(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    (shape.compacts, shape.expires_tombstones) = (true, true);
    let restart = |round: u64| {
        let at = 2 * SECOND + round * 13 * SECOND + prng.below(3 * SECOND);
        let follower = Target::FollowerOf(super::KEYED_TOPIC);
        Fault::new(at, follower, Kind::Restart { down: 9 * SECOND })
    };
    (0..2).map(restart).collect()
}

/// The first voter misses the records that the other two commit. When it returns, one of those is down, and the other
/// has lost the records.
fn damaged_voter(prng: &mut Prng) -> Vec<Fault> {
    let at = 2 * SECOND + prng.below(SECOND);
    let selector = prng.next_u64();
    voter_loses_records(at, 7 * SECOND, Kind::CorruptMetadata { selector })
}

/// The same with a new disk, which a static quorum does not recognize.
pub(super) fn blank_voter(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.dynamic_quorum = false;
    let at = 2 * SECOND + prng.below(SECOND);
    // The first voter must not catch up while the last one shuts down.
    voter_loses_records(at, 11 * SECOND, Kind::Reformat { down: 0 })
}

fn voter_loses_records(at: Time, isolation: Time, loss: Kind) -> Vec<Fault> {
    let isolate = Kind::Isolate {
        peers: Peers::Nodes,
        cut: Cut::Both,
        time: isolation,
    };
    let (down, at_call) = (8 * SECOND, None);
    let later = at + 6500 * MILLI;
    vec![
        Fault::new(at, Target::Node(0), isolate),
        Fault::new(later, Target::Node(1), Kind::Kill { down, at_call }),
        Fault::new(later, Target::Node(2), loss),
    ]
}

fn deleted_topic(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.has_transient_topic = true;
    let topic = TRANSIENT_TOPIC;
    let mut faults = vec![Fault::new(
        2 * SECOND,
        Target::Node(0),
        Kind::Recreate { topic },
    )];
    for (round, node) in (0..).zip(shape.brokers()) {
        let (at, down) = ((5 + 3 * round) * SECOND, prng.below(SECOND));
        faults.push(Fault::new(at, Target::Node(node), Kind::Restart { down }));
    }
    faults
}

/// The quorum is static, because a dynamic one would have to add a voter with a new directory id.
fn new_disk(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.dynamic_quorum = false;
    let (at, down) = (2 * SECOND + prng.below(2 * SECOND), prng.below(SECOND));
    let leader = Target::LeaderOf(SOLE_TOPIC);
    vec![Fault::new(at, leader, Kind::Reformat { down })]
}

/// Snapshots are written late. Just before, the connections are reset, so the followers fetch their last batch again
/// over a slow link.
fn late_snapshots(prng: &mut Prng) -> Vec<Fault> {
    let mut faults = Vec::new();
    for round in 0..9 {
        let node = Target::Node(round as usize % 3);
        let at = (1 + round) * 2 * SECOND + prng.below(200 * MILLI);
        let time = 400 * MILLI + prng.below(200 * MILLI);
        let stall = Kind::Stall {
            mailbox: HOUSEKEEPING,
            time,
        };
        let slow = Kind::Slow {
            factor: 50,
            time: 300 * MILLI,
        };
        let reset_at = at + time - prng.below(100 * MILLI);
        faults.push(Fault::new(at, node, stall));
        faults.push(Fault::new(reset_at, node, slow));
        faults.push(Fault::new(reset_at, node, Kind::Reset));
    }
    faults
}
