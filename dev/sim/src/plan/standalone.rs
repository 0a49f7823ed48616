//! Scenes that run without any other fault, because they need a long sequence of states that a random fault would
//! interrupt. Each has fixed seeds, so that every short run includes all of them. The seed still determines the
//! cluster, the network, the workload and the timing.

use milena_base::Prng;

use super::{
    Cut, Fault, Kind, MILLI, Peers, Plan, Roles, SECOND, Shape, TRANSIENT_TOPIC, Target, Time,
    Trigger,
};
use crate::node::{GROUPS, MAILBOXES, SHARE_STATE, TRANSACTIONS};

/// Each scene has one seed in this many.
const PERIOD: u64 = 40;
/// The first seed of the first scene. The other scenes follow it.
const FIRST_SEED: u64 = 10;
/// Enough batches for each producer to write several times per second.
const BATCHES: u64 = 120;

type Scene = fn(&mut Shape, &mut Prng) -> Vec<Fault>;

const SCENES: [Scene; 6] = [
    unknown_epoch,
    failed_directory,
    emptied_log,
    lying_disk,
    deposed_coordinator,
    stalled_elections,
];

/// Returns the plan of a seed that belongs to one of these scenes.
pub(super) fn plan(seed: u64, shape: &Shape) -> Option<Plan> {
    let scene = SCENES.get((seed % PERIOD).checked_sub(FIRST_SEED)? as usize)?;
    let mut shape = shape.clone();
    let faults = scene(&mut shape, &mut Prng::new(seed ^ 0x6973_6f6c));
    Some(Plan::new(seed, shape, faults, BATCHES))
}

fn on_node(at: Time, node: usize, kind: Kind) -> Fault {
    let (trigger, target) = (None, Target::Node(node));
    Fault {
        at,
        trigger,
        target,
        kind,
    }
}

/// Reduces the cluster to three brokers, so that each has a replica of every partition, and returns them.
fn three_brokers(shape: &mut Shape) -> [usize; 3] {
    let brokers = shape.brokers();
    shape.nodes.truncate(brokers[2] + 1);
    [brokers[0], brokers[1], brokers[2]]
}

/// Kills brokers at the same time. They restart without a clean shutdown, and therefore leave the ISR and the ELR.
fn crash(at: Time, brokers: [usize; 2], prng: &mut Prng) -> [Fault; 2] {
    brokers.map(|node| {
        let (down, at_call) = (SECOND + prng.below(SECOND), None);
        on_node(at, node, Kind::Kill { down, at_call })
    })
}

/// Leadership moves to another replica and back while no follower fetches (KIP-279). The producers retry the same
/// batches at the interim leader, so its log ends at the same offset, in an epoch that the first leader never sees.
pub(super) fn unknown_epoch(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.topics = vec![1];
    shape.transactors = 0;
    shape.bursts = false;
    shape.in_flight_max = 1 + prng.below(2) as usize;
    shape.delay = shape.delay.min(2 * MILLI);
    let mut faults = Vec::new();
    for round in 0..4 {
        let at = 2 * SECOND + round * 5 * SECOND + prng.below(SECOND);
        // The pause is shorter than `replica.lag.time.max.ms`, so all replicas stay in the ISR.
        let pause = |node| on_node(at, node, Kind::StallFetchers { time: 2 * SECOND });
        faults.extend(shape.brokers().into_iter().map(pause));
        for (rotation, after) in [(1, 700 * MILLI), (2, 1400 * MILLI)] {
            let reorder = Kind::Reorder {
                partition: 0,
                rotation,
            };
            faults.push(on_node(at + after + prng.below(200 * MILLI), 0, reorder));
        }
    }
    faults
}

/// One broker loses a log directory and keeps running. The other two crash, so the controller has to compare logs
/// while one replica is offline.
pub(super) fn failed_directory(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let [first, second, last] = three_brokers(shape);
    shape.second_dirs = 1;
    shape.topics = vec![2, 2];
    let at = 2 * SECOND + prng.below(SECOND);
    let mut faults = vec![on_node(at, last, Kind::BadDir { time: 50 * SECOND })];
    faults.extend(crash(at + 4 * SECOND, [first, second], prng));
    faults
}

/// While one broker is down, retention or DeleteRecords empties the other replicas' logs. Then those brokers crash, so
/// the controller has to compare two empty logs with a stale one that has records.
pub(super) fn emptied_log(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let [first, second, last] = three_brokers(shape);
    shape.has_transient_topic = true;
    shape.expires_early = true;
    let at = 5 * SECOND + prng.below(SECOND);
    let rotate = |at| {
        on_node(
            at,
            0,
            Kind::Reorder {
                partition: 0,
                rotation: 1,
            },
        )
    };
    let configure = |after, key, value| {
        let topic = TRANSIENT_TOPIC;
        on_node(at + after, 0, Kind::Configure { topic, key, value })
    };
    let mut faults = vec![
        // The stale replica gets a leader epoch above 0. The passing topic's partition is the first one by name.
        // One rotation may change nothing, because the first leader need not be the preferred one.
        rotate(2 * SECOND),
        rotate(3 * SECOND),
        on_node(at, last, Kind::Restart { down: 14 * SECOND }),
        // The leader now refuses writes, so the log stays empty.
        configure(5 * SECOND, "min.insync.replicas", "3"),
    ];
    if prng.chance(2, 3) {
        faults.push(configure(6 * SECOND, "retention.ms", "500"));
        // The stale replica keeps its records when it restarts.
        faults.push(configure(11 * SECOND, "retention.ms", "-1"));
    } else {
        faults.push(on_node(
            at + 8 * SECOND,
            0,
            Kind::DeleteRecords { quarters: 4 },
        ));
    }
    faults.extend(crash(at + 13 * SECOND, [first, second], prng));
    faults
}

/// A broker's disk ignores fsync until the power fails, so the broker restarts without data that it considered durable.
/// The node is not a controller: the quorum's safety depends on durable votes.
fn lying_disk(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let roles = |controller| Roles {
        controller,
        broker: !controller,
    };
    shape.nodes = [true, true, true, false, false, false].map(roles).to_vec();
    shape.flushed = prng.chance(1, 2);
    let node = shape.brokers()[prng.below(3) as usize];
    let (at, time) = (prng.below(10 * SECOND), SECOND + prng.below(8 * SECOND));
    vec![on_node(at, node, Kind::LyingDisk { time })]
}

/// Gives each of the three coordinators clients.
fn use_all_coordinators(shape: &mut Shape) {
    shape.members = shape.members.max(2);
    shape.transactors = 2;
    shape.share_members = 2;
    shape.delay = shape.delay.min(2 * MILLI);
}

/// A coordinator's mailbox stalls right after an append, and its broker is cut off before the records are replicated.
/// When the mailbox resumes, the broker follows a new leader that has committed other records there (KAFKA-20634).
pub(super) fn deposed_coordinator(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    use_all_coordinators(shape);
    // The transactional producers finish first.
    let mailboxes = [TRANSACTIONS, GROUPS, SHARE_STATE];
    let mut faults = Vec::new();
    for (round, mailbox) in (0..).zip(mailboxes) {
        let at = SECOND + round * 8 * SECOND + prng.below(SECOND);
        let (peers, cut) = (Peers::Nodes, Cut::Both);
        let isolate = Kind::Isolate {
            peers,
            cut,
            time: 6 * SECOND,
        };
        let stall = Kind::Stall {
            mailbox,
            time: 9 * SECOND,
        };
        let (trigger, target) = (Some((Trigger::Appends(mailbox), 0)), Target::Triggered);
        faults.extend([isolate, stall].map(|kind| Fault {
            at,
            trigger,
            target,
            kind,
        }));
    }
    faults
}

/// Brokers hand over their partitions and get them back, while each broker has one stalled mailbox.
fn stalled_elections(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    use_all_coordinators(shape);
    let brokers = shape.brokers();
    let mut faults = Vec::new();
    for round in 0..4 {
        let at = 2 * SECOND + round * 6 * SECOND + prng.below(SECOND);
        for node in &brokers {
            let mailbox = prng.below(MAILBOXES as u64) as usize;
            let time = SECOND + prng.below(3 * SECOND);
            faults.push(on_node(at, *node, Kind::Stall { mailbox, time }));
        }
        let node = brokers[prng.below(brokers.len() as u64) as usize];
        let restart = Kind::Restart {
            down: prng.below(300 * MILLI),
        };
        faults.push(on_node(at + prng.below(300 * MILLI), node, restart));
        faults.push(on_node(at + 2 * SECOND, node, Kind::Elect));
    }
    faults
}
