//! Plans in which disks lose data.

use milena_base::Prng;

use super::{
    Cut, FAULT_WINDOW, Fault, KEYED_TOPIC, Kind, Loss, MILLI, Peers, SECOND, Shape, Target, Time,
    Trigger,
};
use crate::node::HOUSEKEEPING;

fn add(faults: &mut Vec<Fault>, at: Time, node: usize, kind: Kind) {
    let (trigger, target) = (None, Target::Node(node));
    faults.push(Fault {
        at,
        trigger,
        target,
        kind,
    });
}

fn random_broker(shape: &Shape, prng: &mut Prng) -> usize {
    let brokers = shape.brokers();
    brokers[prng.below(brokers.len() as u64) as usize]
}

/// All nodes stop together and restart in any order, and one of them has lost data.
pub(super) fn blackout(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    let node = random_broker(shape, prng);
    let at = 2 * SECOND + prng.below(FAULT_WINDOW * 2 / 3);
    let loss = [Loss::Empty, Loss::Older, Loss::Unsynced][prng.below(3) as usize];
    if loss == Loss::Older {
        add(faults, prng.below(at), node, Kind::Copy);
    }
    let spread = [300 * MILLI, 3 * SECOND, 9 * SECOND][prng.below(3) as usize];
    let order = prng.next_u64();
    let kind = Kind::Blackout {
        loss,
        order,
        spread,
    };
    add(faults, at, node, kind);
}

const CHECKPOINTS: [&str; 4] = [
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
    "log-start-offset-checkpoint",
    "cleaner-offset-checkpoint",
];

/// Nodes are killed, and their checkpoints are missing or stale.
pub(super) fn checkpoints(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.small_segments = true;
    shape.compacts = true;
    gaps(shape, faults, prng);
    for _ in 0..1 + prng.below(4) {
        let node = random_broker(shape, prng);
        let at = prng.below(FAULT_WINDOW);
        add(faults, prng.below(at + 1), node, Kind::Copy);
        let kind = Kind::LoseCheckpoint {
            checkpoint: CHECKPOINTS[prng.below(CHECKPOINTS.len() as u64) as usize],
            is_older: prng.chance(1, 2),
            down: prng.below(2 * SECOND),
        };
        add(faults, at, node, kind);
    }
}

/// A compacted log has gaps even after compaction is disabled. A node with an old recovery point must then recover
/// across those gaps.
fn gaps(shape: &Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    let node = random_broker(shape, prng);
    // By then the first recovery points are written.
    let early = 3 * SECOND + prng.below(2 * SECOND);
    add(faults, early, node, Kind::Copy);
    let at = 9 * SECOND + prng.below(FAULT_WINDOW / 2);
    let deletes = Kind::Configure {
        topic: KEYED_TOPIC,
        key: "cleanup.policy",
        value: "delete",
    };
    add(faults, at, node, deletes);
    let lose_checkpoint = Kind::LoseCheckpoint {
        checkpoint: CHECKPOINTS[0],
        is_older: true,
        down: prng.below(2 * SECOND),
    };
    add(
        faults,
        at + SECOND + prng.below(SECOND),
        node,
        lose_checkpoint,
    );
}

/// An isolated leader keeps writing and flushing. It then truncates those records and fetches others in their place,
/// and loses power before those are flushed.
pub(super) fn rewritten(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.producers = 2;
    shape.bursts = true;
    shape.in_flight_max = 5;
    shape.flushed = false;
    shape.topics = vec![2];
    shape.delay = shape.delay.min(2 * MILLI);
    // One or two batches fill a segment, and closed segments are flushed. A follower that fetched many at once would
    // put them in a single segment.
    shape.slow_fetchers = shape.nodes.len();
    let tiny = Kind::Configure {
        topic: "t0",
        key: "internal.segment.bytes",
        value: "250",
    };
    add(faults, 0, 0, tiny);
    for round in 0..2 {
        let at = 2 * SECOND + round * FAULT_WINDOW / 2 + prng.below(2 * SECOND);
        let node = random_broker(shape, prng);
        let time = 4 * SECOND + prng.below(3 * SECOND);
        let isolate = Kind::Isolate {
            peers: Peers::Nodes,
            cut: Cut::Both,
            time,
        };
        add(faults, at, node, isolate);
        // Times are relative to its truncation.
        let mut after_truncation = |after, kind| {
            let trigger = Some((Trigger::Truncates, after));
            let (at, target) = (at + MILLI, Target::Triggered);
            faults.push(Fault {
                at,
                trigger,
                target,
                kind,
            });
        };
        let slow = Kind::Stall {
            mailbox: HOUSEKEEPING,
            time: SECOND,
        };
        after_truncation(0, slow);
        let (down, at_call) = (prng.below(SECOND), None);
        let after = MILLI + prng.below(200 * MILLI);
        after_truncation(after, Kind::Power { down, at_call });
    }
}
