//! Admin operations on topics that are in use.

use milena_base::Prng;

use super::{FAULT_WINDOW, Fault, KEYED_TOPIC, Kind, SECOND, Shape, TRANSIENT_TOPIC, Target, Time};
use crate::node::CLEANER;

fn add(faults: &mut Vec<Fault>, at: Time, target: Target, kind: Kind) {
    faults.push(Fault::new(at, target, kind));
}

/// A topic is trimmed, deleted and recreated, sometimes while a replica is down.
pub(super) fn transient_topic(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.has_transient_topic = true;
    shape.compacts |= prng.chance(1, 2);
    let topics = [TRANSIENT_TOPIC, KEYED_TOPIC];
    for _ in 0..prng.below(4) {
        let quarters = 1 + prng.below(4);
        let trim = Kind::DeleteRecords { quarters };
        add(faults, prng.below(FAULT_WINDOW), Target::Controller, trim);
    }
    for round in 0..1 + prng.below(3) {
        let at = 5 * SECOND + round * FAULT_WINDOW / 4 + prng.below(FAULT_WINDOW / 6);
        let topic = topics[prng.below(1 + u64::from(shape.compacts)) as usize];
        if prng.chance(3, 4) {
            let down = SECOND + prng.below(3 * SECOND);
            let kind = if prng.chance(1, 2) {
                Kind::Restart { down }
            } else {
                Kind::Kill {
                    down,
                    at_call: None,
                }
            };
            let node = prng.below(shape.nodes.len() as u64) as usize;
            add(faults, at - prng.below(SECOND), Target::Node(node), kind);
        }
        add(faults, at, Target::Controller, Kind::Recreate { topic });
    }
}

/// A keyed topic is recreated while a replica that had cleaned the old one is down. No other node cleans the new topic
/// before that replica has fetched it, including the earlier values of deleted keys. By then the new log extends past
/// the old cleaner checkpoint, which is far enough in to cover deleted keys.
pub(super) fn recreated_keyed_topic(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.compacts = true;
    shape.expires_tombstones = true;
    let at = 5 * SECOND + prng.below(3 * SECOND);
    let brokers = shape.brokers();
    let node = brokers[prng.below(brokers.len() as u64) as usize];
    let down = at + 3 * SECOND;
    add(faults, at, Target::Node(node), Kind::Restart { down });
    for other in brokers.into_iter().filter(|other| *other != node) {
        let (mailbox, time) = (CLEANER, down + 2 * SECOND);
        add(
            faults,
            at,
            Target::Node(other),
            Kind::Stall { mailbox, time },
        );
    }
    let topic = KEYED_TOPIC;
    let after = SECOND / 2 + prng.below(SECOND);
    add(
        faults,
        at + after,
        Target::Controller,
        Kind::Recreate { topic },
    );
}

/// Topics, keys and values, with several values per key.
const SETTINGS: [(&str, &str, &str); 12] = [
    ("t0", "internal.segment.bytes", "600"),
    ("t0", "internal.segment.bytes", "100000"),
    ("t0", "min.insync.replicas", "3"),
    ("t0", "min.insync.replicas", "2"),
    (TRANSIENT_TOPIC, "internal.segment.bytes", "600"),
    (TRANSIENT_TOPIC, "retention.bytes", "1500"),
    (TRANSIENT_TOPIC, "retention.ms", "2000"),
    (TRANSIENT_TOPIC, "retention.ms", "-1"),
    (KEYED_TOPIC, "cleanup.policy", "delete"),
    (KEYED_TOPIC, "cleanup.policy", "delete"),
    (KEYED_TOPIC, "cleanup.policy", "compact,delete"),
    (KEYED_TOPIC, "cleanup.policy", "compact"),
];

/// Configurations change, partitions are added, and nodes die meanwhile.
pub(super) fn settings(shape: &mut Shape, faults: &mut Vec<Fault>, prng: &mut Prng) {
    shape.compacts = true;
    shape.has_transient_topic |= prng.chance(1, 2);
    for _ in 0..2 + prng.below(8) {
        let (topic, key, value) = SETTINGS[prng.below(SETTINGS.len() as u64) as usize];
        let kind = Kind::Configure { topic, key, value };
        add(faults, prng.below(FAULT_WINDOW), Target::Controller, kind);
    }
    for _ in 0..prng.below(3) {
        add(
            faults,
            prng.below(FAULT_WINDOW),
            Target::Controller,
            Kind::AddPartition,
        );
    }
    for _ in 0..prng.below(4) {
        let (down, at_call) = (prng.below(SECOND), None);
        let node = prng.below(shape.nodes.len() as u64) as usize;
        let kind = Kind::Kill { down, at_call };
        add(faults, prng.below(FAULT_WINDOW), Target::Node(node), kind);
    }
}
