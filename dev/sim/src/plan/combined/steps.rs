//! Draws the faults and the operations of a combined plan, with their times and targets.

use milena_base::Prng;

use super::{MixedTopic, WINDOW, pick};
use crate::node::{CLEANER, HOUSEKEEPING, MAILBOXES, METADATA, MOVES, SCANNER};
use crate::plan::extras::FILES;
use crate::plan::tiered::{one_of, store_fault};
use crate::plan::{
    Calls, Cut, Fault, Harm, Kind, MICRO, MILLI, Peers, SECOND, Shape, Symptom, Target, Time,
    Trigger, at_call,
};

/// What an operator does. The details depend on the cluster's state at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Draws one setting again, or all of them.
    Configure,
    /// Sets the present values of the topic and the cluster, as a tool does that reconciles them.
    RepeatSettings,
    Reassign,
    CancelReassignment,
    /// Moves replicas of the node to its other log directory.
    Move,
    /// Limits the rate of such moves, and of compaction.
    Throttle,
    DeleteRecords,
    AddPartition,
    Recreate,
    ElectPreferred,
    ElectUnclean,
    /// Adds a voter or removes one.
    ChangeVoters,
    /// Restarts a node without its failed log directory.
    RemoveDisk,
}

type DrawFault = fn(Time, &mut Prng) -> Kind;

/// Each fault with its weight, which is higher if it changes leaders.
const FAULTS: [(u64, DrawFault); 19] = [
    (8, |down, prng| Kind::Kill {
        down,
        at_call: at_call(prng),
    }),
    (3, |down, prng| Kind::Power {
        down,
        at_call: at_call(prng),
    }),
    (6, |down, _| Kind::Restart { down }),
    (1, |down, _| Kind::Replace { down }),
    (3, |time, _| Kind::Pause { time }),
    (3, |time, prng| Kind::Stall {
        mailbox: prng.below(MAILBOXES as u64) as usize,
        time,
    }),
    (3, |time, _| Kind::StallFetchers { time }),
    (6, |time, prng| Kind::Isolate {
        peers: one_of([Peers::All, Peers::Nodes, Peers::Nodes], prng),
        cut: cut(prng),
        time,
    }),
    (2, |time, prng| Kind::CutLink {
        other: prng.below(5) as usize,
        cut: cut(prng),
        time,
    }),
    (1, |time, prng| Kind::LingerCalls {
        calls: one_of([Calls::All, Calls::ExceptFetches], prng),
        time,
    }),
    (1, |_, _| Kind::Reset),
    (1, |time, prng| Kind::Slow {
        factor: 2 + prng.below(100),
        time,
    }),
    (1, |_, prng| Kind::ClockJump {
        millis: prng.below(20_000) as i64 - 10_000,
    }),
    (1, |time, _| Kind::DiskFull { time }),
    (1, |_, prng| Kind::NoSpace {
        file: one_of(FILES, prng),
    }),
    (1, |_, prng| Kind::Io {
        sync: prng.chance(1, 2),
    }),
    (1, |time, prng| Kind::Sick {
        symptom: one_of(SYMPTOMS, prng),
        time,
    }),
    (1, |down, prng| Kind::LoseCheckpoint {
        checkpoint: one_of(CHECKPOINTS, prng),
        is_older: false,
        down,
    }),
    (3, |down, prng| Kind::LoseIndexes {
        suffix: one_of([".index", ".timeindex", ".txnindex", ".txnindex"], prng),
        down,
    }),
];

const SYMPTOMS: [Symptom; 4] = [
    Symptom::PacketLoss,
    Symptom::PeersBlocked,
    Symptom::CannotFetch,
    Symptom::NoQuorumLink,
];
const CHECKPOINTS: [&str; 3] = [
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
    "cleaner-offset-checkpoint",
];
const TRIGGERS: [Trigger; 6] = [
    Trigger::Starts,
    Trigger::Truncates,
    Trigger::Writes(CLEANER),
    Trigger::Writes(HOUSEKEEPING),
    Trigger::Writes(METADATA),
    Trigger::Writes(MOVES),
];

fn cut(prng: &mut Prng) -> Cut {
    one_of([Cut::Both, Cut::Both, Cut::Out, Cut::In], prng)
}

fn possible_faults(shape: &Shape) -> Vec<(u64, DrawFault)> {
    let mut all = FAULTS.to_vec();
    if shape.second_dirs > 0 {
        all.push((10, |time, _| Kind::BadDir { time: 2 * time }));
    }
    if shape.tiered.is_some() {
        all.push((3, |_, prng| store_fault(prng)));
    }
    all
}

fn possible_operations(shape: &Shape) -> Vec<(u64, Operation)> {
    let mut all = vec![
        (4, Operation::Configure),
        (1, Operation::RepeatSettings),
        (4, Operation::Reassign),
        (1, Operation::CancelReassignment),
        (2, Operation::Throttle),
        (3, Operation::DeleteRecords),
        (2, Operation::AddPartition),
        (1, Operation::Recreate),
        (2, Operation::ElectPreferred),
        (2, Operation::ElectUnclean),
    ];
    if shape.second_dirs > 0 {
        all.extend([(10, Operation::Move), (3, Operation::RemoveDisk)]);
    }
    if shape.dynamic_quorum && shape.controllers() > 1 {
        all.push((4, Operation::ChangeVoters));
    }
    all
}

/// Keeps about half of the choices, and at least one. Each is repeated according to its weight in this plan.
fn swarm<T: Copy>(choices: &[(u64, T)], prng: &mut Prng) -> Vec<T> {
    let mut kept = vec![pick(choices, prng).1];
    for (weight, choice) in choices {
        let count = weight * one_of([0, 0, 1, 3], prng);
        kept.extend((0..count).map(|_| *choice));
    }
    kept
}

fn duration(prng: &mut Prng) -> Time {
    let limit = one_of([100 * MILLI, SECOND, 4 * SECOND, 8 * SECOND], prng);
    prng.below(limit)
}

/// Up to three seconds, with the same chance for each order of magnitude.
fn distance(prng: &mut Prng) -> Time {
    let limit = (200 * MICRO) << prng.below(15);
    prng.below(limit)
}

pub(super) fn draw(shape: &Shape, topics: &[MixedTopic], prng: &mut Prng) -> Vec<Fault> {
    let faults = swarm(&possible_faults(shape), prng);
    let operations = swarm(&possible_operations(shape), prng);
    let mut names = vec![
        (1, "t0"),
        (1, "__consumer_offsets"),
        (1, "__transaction_state"),
    ];
    names.extend(topics.iter().map(|topic| (8, topic.name)));
    let mut names = swarm(&names, prng);
    names.extend([topics[0].name; 8]);

    // A fault that hits all brokers has an entry for each of them.
    let mut kinds = Vec::new();
    for _ in 0..one_of([1, 6, 12, 12, 20, 20], prng) {
        let fault = pick(&faults, prng);
        let count = if prng.chance(1, 6) {
            shape.brokers().len()
        } else {
            1
        };
        kinds.push(Vec::from_iter(
            (0..count).map(|_| fault(duration(prng), prng)),
        ));
    }
    for _ in 0..one_of([10, 20, 40], prng) {
        kinds.push(vec![Kind::Operate {
            operation: *pick(&operations, prng),
            topic: pick::<&str>(&names, prng),
            selector: prng.next_u64(),
        }]);
    }
    prng.shuffle(&mut kinds);

    let mut steps = Vec::new();
    for group in kinds {
        let topic = *pick(&names, prng);
        let node = Target::Node(prng.below(shape.nodes.len() as u64) as usize);
        let target = one_of(
            [node, Target::LeaderOf(topic), Target::FollowerOf(topic)],
            prng,
        );
        let step = Fault::new(prng.below(WINDOW), target, group[0].clone());
        let step = relate(step, &steps, prng);
        if group.len() == 1 {
            steps.push(step);
            continue;
        }
        for (node, kind) in shape.brokers().into_iter().zip(group) {
            steps.push(Fault::new(
                step.at + distance(prng),
                Target::Node(node),
                kind,
            ));
        }
    }
    steps.iter_mut().for_each(|step| prolong(step, prng));
    steps.extend((0..one_of([0, 0, 1, 3], prng)).map(|_| power_after_truncation(prng)));
    // Without throttles, moves and cleanings of such small logs would rarely meet a fault.
    if prng.chance(1, 2) {
        let throttle = Kind::Operate {
            operation: Operation::Throttle,
            topic: "t0",
            selector: prng.next_u64(),
        };
        steps.push(Fault::new(0, Target::Controller, throttle));
    }
    steps
}

/// Truncations are rare, so a power failure at a random time would hardly ever follow one.
fn power_after_truncation(prng: &mut Prng) -> Fault {
    let power = Kind::Power {
        down: duration(prng),
        at_call: None,
    };
    Fault {
        trigger: Some((Trigger::Truncates, prng.below(2) * distance(prng))),
        ..Fault::new(prng.below(WINDOW), Target::Triggered, power)
    }
}

/// Damages closed segments, often on several replicas of one partition. Some faults follow the scanner's next write, which
/// stores a finding, so that they meet the repair.
pub(super) fn draw_damage(topics: &[MixedTopic], prng: &mut Prng) -> Vec<Fault> {
    let faults = swarm(&FAULTS, prng);
    let mut steps = Vec::new();
    for _ in 0..one_of([1, 2, 4], prng) {
        let topic = pick(topics, prng).name;
        let at = 2 * SECOND + prng.below(WINDOW - 2 * SECOND);
        for _ in 0..one_of([1, 1, 2], prng) {
            let target = one_of([Target::LeaderOf(topic), Target::FollowerOf(topic)], prng);
            let damage = Kind::DamageFile {
                topic,
                harm: one_of([Harm::FlippedBit, Harm::FlippedBit, Harm::Zeros], prng),
                selector: prng.next_u64(),
            };
            steps.push(Fault::new(at, target, damage));
        }
        if prng.chance(1, 2) {
            let fault = pick(&faults, prng)(duration(prng), prng);
            steps.push(Fault {
                trigger: Some((Trigger::Writes(SCANNER), distance(prng))),
                ..Fault::new(at, Target::Triggered, fault)
            });
        }
    }
    steps
}

/// Lets some steps follow the start or the end of an earlier one, or wait for an event on any node.
fn relate(mut step: Fault, earlier: &[Fault], prng: &mut Prng) -> Fault {
    if !earlier.is_empty() && prng.chance(1, 2) {
        let other = pick(earlier, prng);
        let after = one_of([0, 0, other.kind.duration()], prng) + distance(prng);
        step.at = (other.at + after) % WINDOW;
        if other.trigger.is_none() && prng.chance(2, 3) {
            step.target = other.target;
        }
    } else if prng.chance(1, 3) {
        step.trigger = Some((one_of(TRIGGERS, prng), prng.below(2) * distance(prng)));
        step.target = Target::Triggered;
    }
    step
}

/// Lets some outages last until the faults are frozen. A failed disk usually does.
fn prolong(step: &mut Fault, prng: &mut Prng) {
    let rest = (WINDOW + SECOND).saturating_sub(step.at);
    match &mut step.kind {
        Kind::BadDir { time } if prng.chance(2, 3) => *time = rest,
        Kind::Kill { down, .. } | Kind::Restart { down } if prng.chance(1, 8) => *down = rest,
        _ => {}
    }
}
