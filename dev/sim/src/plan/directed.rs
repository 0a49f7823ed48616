//! Scenes for bugs that need several rare conditions at once. Each fixes the roles of the brokers and the order of the
//! faults, so that it reaches its state whatever the timing of the seed is.

use milena_base::Prng;

use super::{
    Calls, Cut, Fault, Kind, Loss, MILLI, PAST_REQUEST_TIMEOUT, Peers, Plan, Roles, SECOND, Shape,
    TRANSIENT_TOPIC, Target, Time, Trigger,
};
use crate::node::{GROUPS, METADATA, TO_CONTROLLER, TRANSACTIONS};

/// Of the ordinary seeds, one in this many has such a plan.
const PERIOD: u64 = 40;
const FIRST_SEED: u64 = 27;
const BATCHES: u64 = 120;
/// By this time, the brokers have reached one another. Until then, a preferred leader is not elected.
const READY: Time = 2 * SECOND;
/// The coordinator of every second transactional producer.
const COORDINATOR: Target = Target::LeaderOf("__transaction_state");

type Scene = fn(&mut Shape, &mut Prng) -> Vec<Fault>;

const SCENES: &[Scene] = &[
    stale_high_watermark,
    stale_isr_proposal,
    late_write,
    late_end,
    full_transaction_index,
    failed_flush,
    recreated_trimmed_topic,
    late_commits,
    full_transaction_log,
    stop_before_recovery,
    stale_consumer,
    late_marker,
    late_last_leader,
    slow_returns,
    second_crash,
    late_isr_change,
];

/// Returns the plan of an ordinary seed that belongs to this kind. Such seeds have the scenes in turn.
pub(super) fn plan(seed: u64, shape: &Shape) -> Option<Plan> {
    if seed % PERIOD != FIRST_SEED {
        return None;
    }
    let scene = SCENES[(seed / PERIOD) as usize % SCENES.len()];
    let mut shape = Shape {
        topics: vec![1],
        delay: 2 * MILLI,
        transactors: 0,
        members: 0,
        ..shape.clone()
    };
    let faults = scene(&mut shape, &mut Prng::new(seed ^ 0x6469_7265));
    Some(Plan::new(seed, shape, faults, BATCHES))
}

/// Gives the quorum a node of its own, so that no fault of a broker delays it. Returns the three brokers.
fn separate_brokers(shape: &mut Shape) -> [usize; 3] {
    let roles = |controller| Roles {
        controller,
        broker: !controller,
    };
    shape.nodes = [true, false, false, false].map(roles).to_vec();
    [1, 2, 3]
}

/// Up to ten batches wait for the high watermark.
fn write_steadily(shape: &mut Shape) {
    shape.producers = 2;
    shape.in_flight_max = 5;
    shape.bursts = false;
    shape.flushed = false;
}

fn assign(at: Time, replicas: [usize; 3]) -> Fault {
    on_node(at, 0, Kind::Assign { replicas })
}

fn on_node(at: Time, node: usize, kind: Kind) -> Fault {
    Fault::new(at, Target::Node(node), kind)
}

/// Makes a fault wait for a trigger, and for a delay after it.
fn after(trigger: Trigger, delay: Time, fault: Fault) -> Fault {
    Fault {
        trigger: Some((trigger, delay)),
        ..fault
    }
}

fn isolate(peers: Peers, cut: Cut, time: Time) -> Kind {
    Kind::Isolate { peers, cut, time }
}

const POWER_CUT: Kind = Kind::Power {
    down: SECOND,
    at_call: None,
};

/// A crash that outlasts the broker's session.
const CRASH: Kind = Kind::Kill {
    down: 5 * SECOND,
    at_call: None,
};

/// A leader commits several batches, and falls silent before its successor learns of that. The third replica then
/// catches up batch by batch, and the successor crashes as soon as it joins the ISR (KAFKA-7128).
pub(super) fn stale_high_watermark(shape: &mut Shape, _: &mut Prng) -> Vec<Fault> {
    let [leader, successor, laggard] = separate_brokers(shape);
    write_steadily(shape);
    shape.slow_fetchers = 1;
    shape.small_segments = false;
    let stall = |time| Kind::StallFetchers { time };
    let silence = isolate(Peers::Nodes, Cut::Out, 14 * SECOND);
    vec![
        assign(READY, [leader, successor, laggard]),
        on_node(3 * SECOND, laggard, stall(11 * SECOND)),
        // This is too short to shrink the ISR. The next fetch gets all batches that have arrived meanwhile.
        on_node(7 * SECOND, successor, stall(1800 * MILLI)),
        after(Trigger::Ahead, 0, on_node(8 * SECOND, leader, silence)),
        after(Trigger::Joined, 0, on_node(9 * SECOND, successor, CRASH)),
    ]
}

/// The request that adds a follower to the ISR is delayed until that follower has restarted with an empty disk. The
/// leader crashes before the follower can fetch again (KAFKA-14617).
pub(super) fn stale_isr_proposal(shape: &mut Shape, _: &mut Prng) -> Vec<Fault> {
    let [leader, follower, other] = separate_brokers(shape);
    write_steadily(shape);
    shape.slow_fetchers = 0;
    let delay_request = Kind::Stall {
        mailbox: TO_CONTROLLER,
        time: 2400 * MILLI,
    };
    let block_fetches = Kind::CutLink {
        other: leader,
        cut: Cut::Both,
        time: 6 * SECOND,
    };
    vec![
        assign(READY, [leader, follower, other]),
        on_node(
            3 * SECOND,
            follower,
            Kind::StallFetchers { time: 4 * SECOND },
        ),
        on_node(7 * SECOND, leader, delay_request),
        on_node(7500 * MILLI, follower, Kind::Replace { down: 0 }),
        on_node(7500 * MILLI, follower, block_fetches),
        // An election would prefer this replica to one that has just started.
        on_node(10 * SECOND, other, Kind::Restart { down: 5 * SECOND }),
        on_node(11 * SECOND, leader, CRASH),
    ]
}

/// The request that adds a follower to the ISR arrives after its retry, when that follower has left the ISR again.
pub(super) fn late_isr_change(shape: &mut Shape, _: &mut Prng) -> Vec<Fault> {
    let [leader, follower, other] = separate_brokers(shape);
    write_steadily(shape);
    shape.slow_fetchers = 0;
    let stall = |time| Kind::StallFetchers { time };
    let delay_requests = Kind::LingerCalls {
        calls: Calls::ExceptFetches,
        time: 9 * SECOND,
    };
    vec![
        assign(READY, [leader, follower, other]),
        on_node(3 * SECOND, follower, stall(5 * SECOND)),
        on_node(7500 * MILLI, leader, delay_requests),
        on_node(11 * SECOND, follower, stall(8 * SECOND)),
    ]
}

/// A write reaches the leader after its producer has timed out and aborted the transaction (KAFKA-14402). The
/// coordinator must be another broker, so each broker leads in turn.
pub(super) fn late_write(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let mut replicas = separate_brokers(shape);
    shape.transactors = 6;
    shape.adds_implicitly = false;
    let mut faults = Vec::new();
    for round in 0..3 {
        let at = READY + round * 8 * SECOND;
        let time = PAST_REQUEST_TIMEOUT + 2 * SECOND + prng.below(500 * MILLI);
        let cut = isolate(Peers::Clients, Cut::In, time);
        faults.push(assign(at, replicas));
        faults.push(on_node(at + 800 * MILLI, replicas[0], cut));
        replicas.rotate_left(1);
    }
    faults
}

/// An EndTxn arrives after its retry, during a later transaction (KAFKA-17754). It is the request that follows the
/// transaction's offset commit.
pub(super) fn late_end(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 2;
    shape.adds_implicitly = true;
    shape.has_fast_transactions = true;
    let round = |round: u64| {
        let time = PAST_REQUEST_TIMEOUT + 200 * MILLI + prng.below(200 * MILLI);
        let at = 2 * SECOND + round * 4800 * MILLI;
        let linger = Fault::new(at, COORDINATOR, Kind::Linger { time });
        after(Trigger::Appends(GROUPS), 0, linger)
    };
    (0..7).map(round).collect()
}

/// A marker arrives after its retry, during a later transaction with the same producer epoch.
pub(super) fn late_marker(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 2;
    shape.adds_implicitly = false;
    shape.has_fast_transactions = true;
    // The first broker to start may lead all partitions, and would then send no marker.
    let mut faults = vec![on_node(READY, 0, Kind::Elect)];
    for round in 0..5 {
        for node in shape.brokers() {
            // The coordinator retries after 2.5 s.
            let time = 2800 * MILLI + prng.below(600 * MILLI);
            let calls = Calls::Markers;
            let at = READY + SECOND + round * 3600 * MILLI;
            faults.push(on_node(at, node, Kind::LingerCalls { calls, time }));
        }
    }
    faults
}

/// A leader has space for an abort marker, but not for its entry in the transaction index (KAFKA-7866).
pub(super) fn full_transaction_index(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 2;
    shape.has_fast_transactions = true;
    let round = |round: u64| {
        let at = round * SECOND + prng.below(SECOND);
        Fault::new(
            at,
            Target::LeaderOf("t0"),
            Kind::NoSpace { file: ".txnindex" },
        )
    };
    (1..5).map(round).collect()
}

/// The flush of a closed segment fails. If the broker continued, a later flush would move the recovery point past the
/// dropped pages, and recovery after a power failure would not check them (KAFKA-10778).
pub(super) fn failed_flush(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let broker = separate_brokers(shape)[prng.below(3) as usize];
    write_steadily(shape);
    shape.small_segments = true;
    vec![
        on_node(READY, broker, Kind::FailSync { files: "/t0-0/0" }),
        on_node(12 * SECOND, broker, POWER_CUT),
    ]
}

/// A topic is recreated while a broker that has checkpointed its log start offset is down.
pub(super) fn recreated_trimmed_topic(shape: &mut Shape, _: &mut Prng) -> Vec<Fault> {
    shape.has_transient_topic = true;
    let topic = TRANSIENT_TOPIC;
    let restart = Kind::Restart { down: 4 * SECOND };
    vec![
        on_node(4 * SECOND, 0, Kind::DeleteRecords { quarters: 3 }),
        Fault::new(6 * SECOND, Target::LeaderOf(topic), restart),
        on_node(8 * SECOND, 0, Kind::Recreate { topic }),
    ]
}

/// No follower fetches until the transaction coordinators' writes have timed out (KAFKA-10080).
pub(super) fn late_commits(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 6;
    let mut faults = Vec::new();
    for round in 0..3 {
        let at = SECOND + round * 9 * SECOND + prng.below(500 * MILLI);
        for node in shape.brokers() {
            let stall = on_node(at, node, Kind::StallFetchers { time: 7 * SECOND });
            faults.push(after(Trigger::Appends(TRANSACTIONS), 0, stall));
        }
    }
    faults
}

/// A transaction coordinator has no space for its decision, which follows the offset commit (KAFKA-9666).
pub(super) fn full_transaction_log(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    shape.transactors = 2;
    let round = |round: u64| {
        let at = round * 500 * MILLI + prng.below(200 * MILLI);
        let full = Kind::NoSpace {
            file: "__transaction_state-0/",
        };
        after(
            Trigger::Appends(GROUPS),
            0,
            Fault::new(at, COORDINATOR, full),
        )
    };
    (2..10).map(round).collect()
}

/// Each broker loses power with several unflushed pages in its log, and is stopped again before it has recovered that
/// log (KAFKA-10471).
pub(super) fn stop_before_recovery(shape: &mut Shape, _: &mut Prng) -> Vec<Fault> {
    write_steadily(shape);
    shape.producers = 4;
    shape.small_segments = false;
    let mut faults = Vec::new();
    for (round, node) in (0..).zip(separate_brokers(shape)) {
        let at = 14 * SECOND + round * 7 * SECOND;
        let restart = |at| on_node(at, node, Kind::Restart { down: 0 });
        let no_metadata = Kind::Stall {
            mailbox: METADATA,
            time: 8 * SECOND,
        };
        faults.extend([
            // This makes the names of the files durable. Otherwise most power failures leave no log at all.
            restart(READY + round * 2 * SECOND),
            on_node(at, node, POWER_CUT),
            after(Trigger::Starts, 0, on_node(at, node, no_metadata)),
            after(Trigger::Starts, 10 * MILLI, restart(at)),
        ]);
    }
    faults
}

/// A leader loses records and returns as a follower, while consumers cannot ask the other brokers for metadata
/// (KIP-320).
pub(super) fn stale_consumer(shape: &mut Shape, _: &mut Prng) -> Vec<Fault> {
    let mut replicas = separate_brokers(shape);
    write_steadily(shape);
    let mut faults = Vec::new();
    for round in 0..3 {
        let [leader, others @ ..] = replicas;
        let at = READY + 2 * SECOND + round * 9 * SECOND;
        let time = 5 * SECOND;
        let unreachable = |node| on_node(at, node, isolate(Peers::Clients, Cut::In, time));
        faults.extend(others.map(unreachable));
        faults.extend([
            assign(at - 2 * SECOND, replicas),
            on_node(at, leader, Kind::Replace { down: 0 }),
            after(
                Trigger::Starts,
                0,
                on_node(at, leader, Kind::StallFetchers { time }),
            ),
        ]);
        replicas.rotate_left(1);
    }
    faults
}

/// All brokers crash, and return after these times. The third one fails last, so it is the last leader. Only it loses
/// data, and one of the others has every committed record.
fn outage(shape: &mut Shape, loss: Loss, downtimes: [Time; 3], prng: &mut Prng) -> Vec<Fault> {
    let mut brokers = separate_brokers(shape);
    prng.shuffle(&mut brokers);
    write_steadily(shape);

    let failures = [
        (4 * SECOND, None),
        (6 * SECOND, None),
        (10 * SECOND, Some(loss)),
    ];
    let mut faults = vec![on_node(READY, brokers[2], Kind::Copy)];
    for (index, (at, loss)) in failures.into_iter().enumerate() {
        let down = downtimes[index];
        faults.push(on_node(at, brokers[index], Kind::Outage { loss, down }));
    }
    faults
}

/// The last leader returns without its logs, long after the controller has begun to wait for it.
pub(super) fn late_last_leader(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let downtimes = [12 * SECOND, 12 * SECOND, 70 * SECOND];
    outage(shape, Loss::Empty, downtimes, prng)
}

/// The brokers return in any order, up to several minutes apart.
pub(super) fn slow_returns(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let loss = [Loss::Empty, Loss::Older, Loss::Unsynced][prng.below(3) as usize];
    let downtimes = std::array::from_fn(|_| 12 * SECOND + prng.below(360 * SECOND));
    outage(shape, loss, downtimes, prng)
}

/// The only replica with all committed records returns from a crash, and crashes again for longer than every timeout
/// of a broker that is down. Meanwhile, a stale replica returns, and so does the last leader without its logs.
pub(super) fn second_crash(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let mut brokers = separate_brokers(shape);
    prng.shuffle(&mut brokers);
    write_steadily(shape);

    let [stale, intact, last] = brokers;
    let outage = |at, node, loss, down| on_node(at, node, Kind::Outage { loss, down });
    vec![
        outage(3 * SECOND, stale, None, 22 * SECOND),
        outage(9 * SECOND, intact, None, 8 * SECOND),
        outage(14 * SECOND, last, Some(Loss::Empty), 11 * SECOND),
        outage(21 * SECOND, intact, None, 70 * SECOND),
    ]
}
