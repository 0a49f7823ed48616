//! Optional features of plans. Each is drawn independently, so that adding one leaves all other plans unchanged.

use milena_base::Prng;

use super::{
    Calls, FAULT_WINDOW, Fault, Kind, MILLI, PAST_PEER_TIMEOUTS, PAST_REQUEST_TIMEOUT, SECOND,
    Shape, Target, Time, Trigger, changes, losses,
};
use crate::node::{LIFECYCLE, METADATA};

/// Each extra appears in one of this many plans.
const ONE_IN: u64 = 8;

pub(super) fn draw(shape: &mut Shape, faults: &mut Vec<Fault>, seed: u64) {
    let mut prng = Prng::new(seed ^ 0x6578_7472);
    for extra in [
        compaction,
        directories,
        voters,
        classic,
        corruption,
        last_replica_loses_power,
        repeated_failure,
        shared_disk,
        late_duplicates,
        losses::blackout,
        losses::checkpoints,
        losses::rewritten,
        changes::transient_topic,
        changes::settings,
        changes::recreated_keyed_topic,
        unrecovered,
        logins,
        share_group,
        discovery,
        late_calls,
    ] {
        let (is_chosen, mut prng) = (prng.chance(1, ONE_IN), prng.fork());
        if is_chosen {
            extra(shape, faults, &mut prng);
        }
    }
    shards(shape, &mut Prng::new(seed ^ 0x7368_7264));
}

/// In one of three plans, mailboxes are sharded. That is more often than the other extras, so that it combines with
/// each of them.
pub(super) fn shards(shape: &mut Shape, prng: &mut Prng) {
    if prng.chance(1, 3) {
        let keys = [
            "num.replica.fetchers",
            "log.cleaner.threads",
            "group.coordinator.threads",
        ];
        let count = |key| (key, 2 + prng.below(2) as usize);
        shape.threads = keys.map(count).into();
        let [_, (_, transactions), (_, share_states)] = shape.threads[..] else {
            unreachable!("there are three keys");
        };
        shape
            .threads
            .push(("transaction.coordinator.threads", transactions));
        shape
            .threads
            .push(("share.coordinator.threads", share_states));
    }
}

/// Logs are cleaned, and nodes die while they do it.
fn compaction(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.compacts = true;
    shape.expires_tombstones = prng.chance(1, 2);
    for _ in 0..prng.below(4) {
        let down = prng.below(3 * SECOND);
        let at_call = Some(1 + prng.below(12));
        faults.push(Fault {
            at: prng.below(FAULT_WINDOW),
            trigger: Some((Trigger::Cleans, prng.below(2) * MILLI)),
            target: Target::Triggered,
            kind: if prng.chance(1, 2) {
                Kind::Kill { down, at_call }
            } else {
                Kind::Power { down, at_call }
            },
        });
    }
}

/// Some nodes have a second log directory, which may fail, and replicas move between the two.
fn directories(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.second_dirs = 1 + prng.below(shape.nodes.len() as u64) as usize;
    let with_second_dir = |prng: &mut Prng| {
        let back = 1 + prng.below(shape.second_dirs as u64) as usize;
        Target::Node(shape.nodes.len() - back)
    };
    let mut add = |at, target, kind| faults.push(Fault::new(at, target, kind));
    for _ in 0..1 + prng.below(5) {
        let partition = prng.next_u64();
        add(
            prng.below(FAULT_WINDOW),
            with_second_dir(prng),
            Kind::Move { partition },
        );
    }
    for _ in 0..prng.below(3) {
        let time = SECOND + prng.below(8 * SECOND);
        let (at, node) = (prng.below(FAULT_WINDOW), with_second_dir(prng));
        add(at, node, Kind::BadDir { time });
        if prng.chance(1, 2) {
            // The node has to start without it.
            let down = prng.below(SECOND);
            add(at + prng.below(time), node, Kind::Restart { down });
        }
    }
}

/// Controllers leave the quorum and come back.
pub(super) fn voters(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.dynamic_quorum = true;
    let controllers = shape.nodes.iter().filter(|roles| roles.controller).count() as u64;
    for _ in 0..1 + prng.below(6) {
        faults.push(Fault {
            at: prng.below(FAULT_WINDOW),
            trigger: None,
            // The first nodes are controllers.
            target: if prng.chance(1, 3) {
                Target::Controller
            } else {
                Target::Node(prng.below(controllers) as usize)
            },
            kind: Kind::Voter,
        });
    }
}

/// Nodes find each other as in ZooKeeper mode. Some controllers are not voters when all nodes restart, in any order.
fn discovery(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.discovers_controllers = true;
    voters(shape, faults, prng);
    let at = FAULT_WINDOW / 2 + prng.below(FAULT_WINDOW / 2);
    for node in 0..shape.nodes.len() {
        let down = 3 * SECOND + prng.below(4 * SECOND);
        faults.push(Fault::new(at, Target::Node(node), Kind::Restart { down }));
    }
}

/// All nodes and clients authenticate, and one client's ACLs change.
fn logins(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.logs_in = true;
    for round in 0..2 + prng.below(10) {
        faults.push(Fault::new(
            prng.below(FAULT_WINDOW),
            Target::Controller,
            Kind::Permit {
                may_see: round % 2 == 0,
            },
        ));
    }
}

/// A classic group consumes alongside the consumer group. If it has several members, they change their protocol.
fn classic(shape: &mut Shape, _: &mut Vec<Fault>, prng: &mut Prng) {
    shape.classic_members = 1 + prng.below(3) as usize;
    shape.changes_protocol = shape.classic_members > 1;
}

/// A share group consumes the same topics. Leaders change, so that delivery state moves between brokers.
pub(super) fn share_group(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.share_members = 2 + prng.below(3) as usize;
    for _ in 0..prng.below(5) {
        faults.push(Fault::new(
            prng.below(FAULT_WINDOW),
            Target::Controller,
            Kind::Reorder {
                partition: prng.next_u64(),
                rotation: 1 + prng.below(2) as usize,
            },
        ));
    }
    // A corrupt record would be copied to its dead letter unchanged.
    let corrupts = faults
        .iter()
        .any(|f| matches!(f.kind, Kind::Corrupt { .. }));
    shape.delays_jobs = prng.chance(2, 3) && !corrupts;
}

/// A leader's disk is corrupted while a replica is down, which must then fetch everything from it.
fn corruption(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.small_segments = true;
    let at = 4 * SECOND + prng.below(FAULT_WINDOW / 2);
    let mut add = |at, target, kind| faults.push(Fault::new(at, target, kind));
    let down = SECOND + prng.below(SECOND);
    let last = Target::Node(shape.nodes.len() - 1);
    add(at, last, Kind::Replace { down });
    for _ in 0..1 + prng.below(2) {
        let (selector, time) = (prng.next_u64(), 2 * SECOND + prng.below(8 * SECOND));
        let leader = Target::Leader(prng.next_u64());
        add(
            at + down - prng.below(SECOND / 2),
            leader,
            Kind::Corrupt { selector, time },
        );
    }
}

/// The last in-sync replica loses power, and returns before the others are unfenced.
pub(super) fn last_replica_loses_power(
    shape: &mut Shape,
    faults: &mut Vec<Fault>,
    prng: &mut Prng,
) {
    shape.flushed = false;
    let mut brokers = shape.brokers();
    let last = brokers.swap_remove(prng.below(brokers.len() as u64) as usize);
    let at = prng.below(FAULT_WINDOW / 3);
    let mut add = |at, node, kind| {
        let (trigger, target) = (None, Target::Node(node));
        faults.push(Fault {
            at,
            trigger,
            target,
            kind,
        });
    };
    for other in brokers {
        // First they stop fetching, and then the controller loses contact with them.
        let time = 14 * SECOND + prng.below(SECOND);
        add(at, other, Kind::StallFetchers { time });
        let silent = Kind::Stall {
            mailbox: LIFECYCLE,
            time: 10 * SECOND + prng.below(SECOND),
        };
        add(at + 4 * SECOND, other, silent);
    }
    let (down, at_call) = (prng.below(300 * MILLI), None);
    let after = 7 * SECOND + prng.below(2 * SECOND);
    add(at + after, last, Kind::Power { down, at_call });
}

/// Nodes fail again right after they restart.
fn repeated_failure(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.bursts = true;
    shape.in_flight_max = 5;
    for round in 0..3 {
        let at = round * FAULT_WINDOW / 3 + prng.below(FAULT_WINDOW / 6);
        let target = Target::Node(prng.below(shape.nodes.len() as u64) as usize);
        let first = random_outage(SECOND + prng.below(2 * SECOND), prng);
        let back = at + first.duration() + prng.below(3 * SECOND);
        let second = random_outage(prng.below(SECOND), prng);
        for (at, kind) in [(at, first), (back, second)] {
            faults.push(Fault::new(at, target, kind));
        }
    }
}

fn random_outage(down: Time, prng: &mut Prng) -> Kind {
    let at_call = None;
    match prng.below(4) {
        0 => Kind::Kill { down, at_call },
        1 => Kind::Power { down, at_call },
        2 => Kind::Restart { down },
        _ => Kind::Replace { down },
    }
}

/// Other processes share the disks, so a single write to any file occasionally fails for lack of space.
fn shared_disk(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.transactors = 2;
    for _ in 0..4 + prng.below(12) {
        faults.push(Fault::new(
            prng.below(FAULT_WINDOW),
            Target::Leader(prng.next_u64()),
            Kind::NoSpace {
                file: FILES[prng.below(FILES.len() as u64) as usize],
            },
        ));
    }
}

/// The suffixes of a partition's files.
pub(super) const FILES: [&str; 5] = [".log", "index", ".txnindex", ".snapshot", "checkpoint.tmp"];

/// A node that lost power is stopped again before it has recovered any log. By then a partition's tail spans several
/// pages, each of which may be lost.
fn unrecovered(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.topics = vec![1];
    shape.producers = 2;
    shape.bursts = true;
    shape.in_flight_max = 5;
    shape.flushed = false;
    shape.small_segments = false;
    for round in 1..4 {
        let at = round * FAULT_WINDOW / 4 + prng.below(FAULT_WINDOW / 12);
        let mut add = |at, trigger, target, kind| {
            faults.push(Fault {
                at,
                trigger,
                target,
                kind,
            })
        };
        let (down, at_call) = (prng.below(SECOND), None);
        let node = prng.below(shape.nodes.len() as u64) as usize;
        add(at, None, Target::Node(node), Kind::Power { down, at_call });
        // This incarnation receives no partition metadata.
        let (mailbox, time) = (METADATA, 8 * SECOND);
        let starts = |after| Some((Trigger::Starts, after));
        let stall = Kind::Stall { mailbox, time };
        add(at + MILLI, starts(0), Target::Triggered, stall);
        let (soon, down) = (prng.below(100 * MILLI), prng.below(300 * MILLI));
        add(
            at + MILLI,
            starts(soon),
            Target::Triggered,
            Kind::Restart { down },
        );
    }
}

/// Client requests arrive after the clients have retried them and moved on.
fn late_duplicates(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.transactors = 2;
    // Transactions last long enough for a fault to hit them, and a slow node still learns where each coordinator is.
    shape.delay = 2 * MILLI;
    // Before KIP-890, a delayed EndTxn can complete the next transaction.
    shape.adds_implicitly = true;
    shape.has_fast_transactions = true;
    for round in 0..4 {
        let at = round * FAULT_WINDOW / 4 + prng.below(SECOND);
        let time = PAST_REQUEST_TIMEOUT + prng.below(SECOND);
        faults.extend(
            shape
                .brokers()
                .into_iter()
                .map(|node| Fault::new(at, Target::Node(node), Kind::Linger { time })),
        );
    }
}

/// Requests between nodes arrive after their senders have retried them and moved on.
pub(super) fn late_calls(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.transactors = shape.transactors.max(2);
    // The first broker to start may lead all partitions, and its coordinators would then call no other broker.
    faults.push(Fault::new(2 * SECOND, Target::Node(0), Kind::Elect));
    for node in 0..shape.nodes.len() {
        for time_min in [3 * SECOND, PAST_PEER_TIMEOUTS] {
            let at = prng.below(FAULT_WINDOW - time_min);
            let time = time_min + prng.below(3 * SECOND);
            let calls = [Calls::All, Calls::ExceptFetches][prng.below(2) as usize];
            let linger = Kind::LingerCalls { calls, time };
            faults.push(Fault::new(at, Target::Node(node), linger));
        }
    }
}
