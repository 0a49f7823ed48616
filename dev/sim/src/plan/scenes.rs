//! Fault sequences, and the cluster shapes in which they matter. Each fault is harmless alone, and random plans rarely
//! produce this order.

use milena_base::Prng;

use super::{Cut, FAULT_WINDOW, Fault, Kind, PAST_REQUEST_TIMEOUT, MILLI, Target, SECOND, Shape, Trigger, Time, Peers};
use crate::node::TO_CONTROLLER;

pub(super) fn draw(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let at = prng.below(FAULT_WINDOW / 2);
    match prng.below(5) {
        0 => deposed(at, prng),
        1 => joined(at, shape, prng),
        2 => replaced(at, shape, prng),
        3 => to_and_fro(at, shape, prng),
        _ => late(at, shape, prng),
    }
}

fn write_in_bursts(shape: &mut Shape) {
    shape.bursts = true;
    shape.in_flight_max = 5;
}

fn some(at: Time, on: Option<(Trigger, Time)>, pick: Target, kind: Kind) -> Fault {
    Fault { at, on, pick, kind }
}

/// One leader after another is cut off from the other nodes, and clients still write to it.
fn deposed(at: Time, prng: &mut Prng) -> Vec<Fault> {
    let which = prng.next_u64();
    let mut alone = |on| {
        let time = 3 * SECOND + prng.below(5 * SECOND);
        let kind = Kind::Isolate {
            peers: Peers::Nodes,
            cut: Cut::Both,
            time,
        };
        some(at, on, Target::Leader(which), kind)
    };
    vec![
        alone(None),
        alone(Some((Trigger::Elected, 0))),
        alone(Some((Trigger::Elected, 0))),
    ]
}

/// A replica stops fetching for a while. Meanwhile leadership changes before the new leader has the high watermark, and
/// the new leader dies as soon as the replica rejoins the ISR.
fn joined(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    write_in_bursts(shape);
    shape.slow_copiers = 1;
    let rests = Kind::StallFetchers {
        time: 9 * SECOND + prng.below(2 * SECOND),
    };
    let silent = Kind::Isolate {
        peers: Peers::Nodes,
        cut: Cut::Out,
        time: 8 * SECOND,
    };
    let (which, last) = (prng.next_u64(), shape.nodes.len() - 1);
    let later = at + 3 * SECOND;
    vec![
        some(at, None, Target::Node(last), rests),
        some(later, Some((Trigger::Ahead, 0)), Target::Leader(which), silent),
        some(
            later,
            Some((Trigger::Joined, 0)),
            Target::Leader(which),
            dies(prng),
        ),
    ]
}

fn dies(prng: &mut Prng) -> Kind {
    Kind::Kill {
        down: 4 * SECOND + prng.below(4 * SECOND),
        at_call: None,
    }
}

/// Leadership moves to another replica and back while no follower fetches, so each has records that the other lacks.
fn to_and_fro(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    write_in_bursts(shape);
    let all_rest = (0..shape.nodes.len()).map(|node| {
        let rests = Kind::StallFetchers {
            time: SECOND + prng.below(SECOND),
        };
        some(at, None, Target::Node(node), rests)
    });
    let mut faults: Vec<Fault> = all_rest.collect();
    let partition = prng.next_u64();
    // With three replicas, that is a full rotation.
    for (rotation, after) in [(1, 100 * MILLI), (2, 500 * MILLI)] {
        let order = Kind::Reorder { partition, rotation };
        let after = after + prng.below(300 * MILLI);
        faults.push(some(at + after, None, Target::Controller, order));
    }
    faults
}

/// A broker that just restarted restarts again with an empty disk, while a request to add it to the ISR is in flight. A
/// leader then dies as soon as a replica rejoins the ISR.
fn replaced(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.slow_copiers = 1;
    let last = shape.nodes.len() - 1;
    let brokers = (0..last).filter(|node| shape.nodes[*node].broker);
    let back = |after| Some((Trigger::Unfenced, after));
    let restart = Kind::Restart {
        down: prng.below(300 * MILLI),
    };
    let mut faults = vec![some(at, None, Target::Node(last), restart)];
    for node in brokers {
        let stall = Kind::Stall {
            mailbox: TO_CONTROLLER,
            time: 2300 * MILLI + prng.below(600 * MILLI),
        };
        faults.push(some(at + MILLI, back(0), Target::Node(node), stall));
    }
    let later = 500 * MILLI + prng.below(800 * MILLI);
    let replace = Kind::Replace {
        down: prng.below(100 * MILLI),
    };
    faults.push(some(at + MILLI, back(later), Target::Node(last), replace));
    // It has fetched nothing when that request arrives.
    let rests = Kind::StallFetchers { time: 3 * SECOND };
    let stall_after = later + 250 * MILLI + prng.below(500 * MILLI);
    faults.push(some(at + MILLI, back(stall_after), Target::Node(last), rests));
    let leader = Target::Leader(prng.next_u64());
    faults.push(some(
        at + MILLI,
        Some((Trigger::Joined, 0)),
        leader,
        dies(prng),
    ));
    faults
}

/// Client requests reach a leader after they have timed out, while the brokers stay connected.
fn late(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 2;
    shape.adds_implicitly = prng.chance(1, 4);
    let mut cut = |at| {
        let kind = Kind::Isolate {
            peers: Peers::Clients,
            cut: Cut::In,
            time: PAST_REQUEST_TIMEOUT + prng.below(3 * SECOND),
        };
        some(at, None, Target::Leader(prng.next_u64()), kind)
    };
    vec![cut(at), cut(at + 9 * SECOND)]
}
