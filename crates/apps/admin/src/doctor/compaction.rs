//! Replicas that cannot be compacted, and the tombstones and transaction markers that compaction keeps for a replica
//! that is out of sync.

use std::collections::{BTreeMap, BTreeSet};

use super::report::partitions_have;
use super::{CommandLine, Report, abbreviated, pluralize};
use crate::Snapshot;

const CHECK: &str = "compaction";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    check_uncleanable(snapshot, report);
    check_held_tombstones(snapshot, command, report);
}

fn check_uncleanable(snapshot: &Snapshot, report: &mut Report) {
    let mut partitions = BTreeSet::new();
    let mut brokers = BTreeSet::new();
    for (broker, _, replica) in snapshot.stored_replicas() {
        if replica.is_uncleanable {
            partitions.insert(replica.partition.to_string());
            brokers.insert(broker);
        }
    }
    if partitions.is_empty() {
        return;
    }
    report.problem(
        CHECK,
        format!(
            "{} a replica that is no longer compacted, on broker {}.",
            partitions_have(&Vec::from_iter(partitions)),
            abbreviated(brokers)
        ),
        "If the replica is reported as damaged, repair it. Otherwise, search the broker's log for \"will not be \
         cleaned\", and follow docs/operations/damaged-files.md#if-compaction-has-stopped.",
    );
}

fn check_held_tombstones(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let mut held = BTreeMap::new();
    let mut brokers = BTreeSet::new();
    for (_, _, replica) in snapshot.stored_replicas() {
        let partition = snapshot.partition(&replica.partition);
        let Some(partition) = partition.filter(|_| replica.held_tombstones > 0) else {
            continue;
        };
        for id in partition
            .replicas
            .iter()
            .filter(|id| !partition.isr.contains(id))
        {
            brokers.insert(*id);
            let count = held.entry(replica.partition.to_string()).or_default();
            *count = replica.held_tombstones.max(*count);
        }
    }
    if held.is_empty() {
        return;
    }
    let count = held.values().sum::<u64>() as usize;
    let lift = command(
        "kafka-configs",
        "--alter --entity-type brokers --entity-default --add-config log.cleaner.wait.for.replicas=false",
    );
    report.problem(
        CHECK,
        format!(
            "{} {} that compaction keeps until broker {} is in sync.",
            partitions_have(&Vec::from_iter(held.into_keys())),
            pluralize(count, "expired tombstone or marker", "expired tombstones or markers"),
            abbreviated(brokers)
        ),
        format!(
            "Start that broker, or reassign its replicas. `{lift}` removes them now, but then the broker copies \
             these partitions again when it returns."
        ),
    );
}
