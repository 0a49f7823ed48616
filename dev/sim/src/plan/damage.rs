//! Plans with a fast scan and with repairs. In the scene `damage`, a closed segment or an index is damaged, and the
//! repair is interrupted. The scene `scanned` has the ordinary plans, in which the scan must raise no false alarm.

use milena_base::Prng;

use super::{
    Calls, Cut, Fault, KEYED_TOPIC, Kind, MILLI, Peers, Plan, SECOND, Shape, Target, Time, Trigger,
    tiered,
};

/// By this time, the logs have closed segments.
const ONSET: Time = 10 * SECOND;

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    /// A bit that the checksum of any batch covers flips.
    FlippedBit,
    /// The second half of a segment reads as zeros.
    Zeros,
    OffsetIndex,
    TimeIndex,
}

/// The plans that replace a disk for its corruption are only scanned, because a repair would preempt that.
pub(super) fn scanned(seed: u64) -> Plan {
    let mut plan = Plan::of_seed(seed);
    let corrupts =
        |fault: &Fault| matches!(fault.kind, Kind::Corrupt { .. } | Kind::LyingDisk { .. });
    plan.shape.scans = true;
    plan.shape.repairs_in_place = !plan.faults.iter().any(corrupts);
    plan
}

/// The seeds have the six cases in turn.
pub(super) fn draw(seed: u64, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.scans = true;
    shape.small_segments = true;
    shape.second_dirs = prng.below(4) as usize;

    let topic = match seed % 6 {
        0 => return two_followers(prng),
        1 => return indexes(prng),
        2 => {
            shape.transactors = 1;
            "t0"
        }
        3 => {
            shape.compacts = true;
            KEYED_TOPIC
        }
        4 => {
            shape.compacts = true;
            shape.members = 2;
            "__consumer_offsets"
        }
        _ => {
            let mut settings = tiered::settings(prng);
            settings.local_retention_bytes = "3000";
            shape.tiered = Some(settings);
            "t0"
        }
    };
    let target = [Target::LeaderOf(topic), Target::FollowerOf(topic)][prng.below(2) as usize];
    // Zeros in a compacted log cannot be repaired. The combined plans have those.
    let has_zeros = prng.chance(1, 2) && topic == "t0";
    let harm = if has_zeros {
        Harm::Zeros
    } else {
        Harm::FlippedBit
    };
    vec![damage(target, topic, harm, prng), interruption(prng)]
}

fn damage(target: Target, topic: &'static str, harm: Harm, prng: &mut Prng) -> Fault {
    let selector = prng.next_u64();
    Fault::new(
        ONSET,
        target,
        Kind::DamageFile {
            topic,
            harm,
            selector,
        },
    )
}

fn two_followers(prng: &mut Prng) -> Vec<Fault> {
    let followers = [Target::Follower(0), Target::Follower(7)];
    followers
        .map(|follower| damage(follower, "t0", Harm::FlippedBit, prng))
        .into()
}

fn indexes(prng: &mut Prng) -> Vec<Fault> {
    let crash = Kind::Power {
        down: SECOND,
        at_call: Some(1 + prng.below(40)),
    };
    // By default, such small segments have an empty offset index.
    let index_each_batch = Kind::Configure {
        topic: "t0",
        key: "index.interval.bytes",
        value: "1",
    };
    vec![
        Fault::new(0, Target::Node(0), index_each_batch),
        damage(Target::Node(0), "t0", Harm::OffsetIndex, prng),
        damage(Target::Node(1), "t0", Harm::TimeIndex, prng),
        Fault::new(
            ONSET + prng.below(SECOND),
            Target::Node(prng.below(3) as usize),
            crash,
        ),
    ]
}

/// A fault of the repairing node, or of the controller, during one of the repair's steps.
fn interruption(prng: &mut Prng) -> Fault {
    let time = prng.below(5 * SECOND);
    let at_call = Some(1 + prng.below(25));
    let (target, kind) = match prng.below(7) {
        0 => (
            Target::Triggered,
            Kind::Kill {
                down: time,
                at_call,
            },
        ),
        1 => (
            Target::Triggered,
            Kind::Power {
                down: time,
                at_call,
            },
        ),
        2 => (Target::Triggered, Kind::Restart { down: time }),
        3 => (
            Target::Triggered,
            Kind::LingerCalls {
                calls: Calls::ExceptFetches,
                time,
            },
        ),
        4 => (
            Target::Triggered,
            Kind::Isolate {
                peers: Peers::Nodes,
                cut: Cut::Both,
                time,
            },
        ),
        5 => (Target::Controller, Kind::Pause { time }),
        _ => (
            Target::Controller,
            Kind::Kill {
                down: time,
                at_call: None,
            },
        ),
    };
    // The scanner's first write stores the finding.
    Fault {
        trigger: Some((
            Trigger::Writes(crate::node::SCANNER),
            prng.below(60 * MILLI),
        )),
        ..Fault::new(ONSET, target, kind)
    }
}
