//! Fault sequences, and the cluster shapes in which they matter. Each fault is harmless alone, and random plans rarely
//! produce this order.

use milena_base::Prng;

use super::{
    Cut, FAULT_WINDOW, Fault, Kind, MILLI, PAST_REQUEST_TIMEOUT, Peers, SECOND, Shape, Target,
    Time, Trigger,
};
use crate::node::TO_CONTROLLER;

pub(super) fn draw(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let at = prng.below(FAULT_WINDOW / 2);
    match prng.below(5) {
        0 => deposed_leaders(at, prng),
        1 => rejoined_isr(at, shape, prng),
        2 => replaced_disk(at, shape, prng),
        3 => leader_moves_and_returns(at, shape, prng),
        _ => late_requests(at, shape, prng),
    }
}

fn write_in_bursts(shape: &mut Shape) {
    shape.bursts = true;
    shape.in_flight_max = 5;
}

fn fault(at: Time, trigger: Option<(Trigger, Time)>, target: Target, kind: Kind) -> Fault {
    Fault {
        at,
        trigger,
        target,
        kind,
    }
}

/// One leader after another is cut off from the other nodes, and clients still write to it.
pub(super) fn deposed_leaders(at: Time, prng: &mut Prng) -> Vec<Fault> {
    let selector = prng.next_u64();
    let mut isolate = |trigger| {
        let time = 3 * SECOND + prng.below(5 * SECOND);
        let kind = Kind::Isolate {
            peers: Peers::Nodes,
            cut: Cut::Both,
            time,
        };
        fault(at, trigger, Target::Leader(selector), kind)
    };
    vec![
        isolate(None),
        isolate(Some((Trigger::Elected, 0))),
        isolate(Some((Trigger::Elected, 0))),
    ]
}

/// A replica stops fetching for a while. Meanwhile leadership changes before the new leader has the high watermark, and
/// the new leader dies as soon as the replica rejoins the ISR.
fn rejoined_isr(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    write_in_bursts(shape);
    shape.slow_fetchers = 1;
    let stall_fetchers = Kind::StallFetchers {
        time: 9 * SECOND + prng.below(2 * SECOND),
    };
    let silent = Kind::Isolate {
        peers: Peers::Nodes,
        cut: Cut::Out,
        time: 8 * SECOND,
    };
    let (selector, last) = (prng.next_u64(), shape.nodes.len() - 1);
    let later = at + 3 * SECOND;
    vec![
        fault(at, None, Target::Node(last), stall_fetchers),
        fault(
            later,
            Some((Trigger::Ahead, 0)),
            Target::Leader(selector),
            silent,
        ),
        fault(
            later,
            Some((Trigger::Joined, 0)),
            Target::Leader(selector),
            kill(prng),
        ),
    ]
}

fn kill(prng: &mut Prng) -> Kind {
    Kind::Kill {
        down: 4 * SECOND + prng.below(4 * SECOND),
        at_call: None,
    }
}

/// Leadership moves to another replica and back while no follower fetches, so each has records that the other lacks.
fn leader_moves_and_returns(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    write_in_bursts(shape);
    let stalls = (0..shape.nodes.len()).map(|node| {
        let stall_fetchers = Kind::StallFetchers {
            time: SECOND + prng.below(SECOND),
        };
        fault(at, None, Target::Node(node), stall_fetchers)
    });
    let mut faults: Vec<Fault> = stalls.collect();
    let partition = prng.next_u64();
    // With three replicas, that is a full rotation.
    for (rotation, after) in [(1, 100 * MILLI), (2, 500 * MILLI)] {
        let order = Kind::Reorder {
            partition,
            rotation,
        };
        let after = after + prng.below(300 * MILLI);
        faults.push(fault(at + after, None, Target::Controller, order));
    }
    faults
}

/// A broker that just restarted restarts again with an empty disk, while a request to add it to the ISR is in flight. A
/// leader then dies as soon as a replica rejoins the ISR.
fn replaced_disk(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.slow_fetchers = 1;
    let last = shape.nodes.len() - 1;
    let brokers = (0..last).filter(|node| shape.nodes[*node].broker);
    let on_unfenced = |after| Some((Trigger::Unfenced, after));
    let restart = Kind::Restart {
        down: prng.below(300 * MILLI),
    };
    let mut faults = vec![fault(at, None, Target::Node(last), restart)];
    for node in brokers {
        let stall = Kind::Stall {
            mailbox: TO_CONTROLLER,
            time: 2300 * MILLI + prng.below(600 * MILLI),
        };
        faults.push(fault(at + MILLI, on_unfenced(0), Target::Node(node), stall));
    }
    let later = 500 * MILLI + prng.below(800 * MILLI);
    let replace = Kind::Replace {
        down: prng.below(100 * MILLI),
    };
    faults.push(fault(
        at + MILLI,
        on_unfenced(later),
        Target::Node(last),
        replace,
    ));
    // It has fetched nothing when that request arrives.
    let stall_fetchers = Kind::StallFetchers { time: 3 * SECOND };
    let stall_after = later + 250 * MILLI + prng.below(500 * MILLI);
    faults.push(fault(
        at + MILLI,
        on_unfenced(stall_after),
        Target::Node(last),
        stall_fetchers,
    ));
    let leader = Target::Leader(prng.next_u64());
    faults.push(fault(
        at + MILLI,
        Some((Trigger::Joined, 0)),
        leader,
        kill(prng),
    ));
    faults
}

/// Client requests reach a leader after they have timed out, while the brokers stay connected.
pub(super) fn late_requests(at: Time, shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 2;
    shape.adds_implicitly = prng.chance(1, 4);
    let mut cut = |at| {
        let kind = Kind::Isolate {
            peers: Peers::Clients,
            cut: Cut::In,
            time: PAST_REQUEST_TIMEOUT + prng.below(3 * SECOND),
        };
        fault(at, None, Target::Leader(prng.next_u64()), kind)
    };
    vec![cut(at), cut(at + 9 * SECOND)]
}
