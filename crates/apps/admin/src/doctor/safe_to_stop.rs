//! Decides whether a node can be stopped without making a partition or the quorum unavailable.

use milena_base::BrokerId;
use milena_client::Error;

use super::report::partitions_have;
use super::{Report, pluralize, quorum, replication};
use crate::Snapshot;
use crate::snapshot::{Quorum, ReplicaState};

/// Stricter than the usual check, because the previous node of a rolling restart may have stopped a moment ago.
const CAUGHT_UP_MS_MAX: i64 = 2_000;

/// Reports what stopping the node would break. It is safe to stop only if [`Report::is_healthy`] holds afterwards.
pub fn safe_to_stop(snapshot: &Snapshot, node: BrokerId, report: &mut Report) {
    let broker = snapshot.brokers.get(&node);
    // A cluster that uses ZooKeeper has no quorum to describe.
    if !matches!(snapshot.quorum, Err(Error::Unsupported { .. }))
        && let Some(quorum) = quorum::quorum_or_report(snapshot, report)
    {
        majority(snapshot, quorum, node, report);
    }
    let replicas = snapshot
        .quorum
        .iter()
        .flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
    if broker.is_none()
        && !replicas
            .map(|replica| replica.replica_id)
            .any(|id| id == node.0)
    {
        report.not_checked(
            "cluster",
            format!("node {node} is neither a known broker nor a known controller"),
        );
    }
    if let Some(broker) = broker.filter(|broker| !broker.is_fenced) {
        // Its log directories reveal the topics that the principal may not describe.
        if let Err(error) = &broker.log_dirs {
            report.not_checked("disks", error);
        }
        replication::incomplete_topics(snapshot, report);
    }
    // DescribeCluster omits a running broker that lacks the client's listener, but that broker is still in the ISR.
    if broker.is_none_or(|broker| !broker.is_fenced) {
        partitions(snapshot, node, report);
    }
    if broker.is_some_and(|broker| !broker.is_fenced) {
        unreached_brokers(snapshot, node, report);
    }
}

/// Such a broker is in sync, but as a leader it would have no followers.
fn unreached_brokers(snapshot: &Snapshot, node: BrokerId, report: &mut Report) {
    let others = snapshot.live_brokers().filter(|it| it.id != node);
    for broker in others.filter(|it| it.awaits_peers) {
        report.problem(
            "replication",
            format!("Broker {} has just started, and not all other brokers reach it by its host name yet.", broker.id),
            "Wait until they resolve its new address. This is reported for at most a minute.",
        );
    }
}

/// A broker that has just died is still in the ISR until the controller fences it.
fn is_unreachable(snapshot: &Snapshot, id: BrokerId) -> bool {
    snapshot
        .brokers
        .get(&id)
        .is_some_and(|broker| !broker.is_fenced && broker.connectivity.is_err())
}

fn majority(snapshot: &Snapshot, quorum: &Quorum, node: BrokerId, report: &mut Report) {
    let remains = |voter: &&ReplicaState| {
        voter.replica_id != node.0
            && quorum::age_ms(quorum, voter.last_caught_up_timestamp) <= CAUGHT_UP_MS_MAX
            && !is_unreachable(snapshot, BrokerId(voter.replica_id))
    };
    let remaining = quorum.voters.iter().filter(remains).count();
    let required = quorum.voters.len() / 2 + 1;
    if remaining < required && quorum.voters.iter().any(|voter| voter.replica_id == node.0) {
        report.problem(
            "quorum",
            format!(
                "Without node {node}, the quorum would have {} and needs {required}.",
                pluralize(remaining, "available controller", "available controllers")
            ),
            if quorum.voters.len() < 3 {
                "Add controllers until there are three, or accept the downtime."
            } else {
                "Wait until the other controllers are running and have caught up."
            },
        );
    }
}

fn partitions(snapshot: &Snapshot, node: BrokerId, report: &mut Report) {
    // Each state has two lists: partitions that can recover by waiting, and those that have too few replicas.
    let [mut offline, mut under_min_isr] = [const { [Vec::new(), Vec::new()] }; 2];
    let in_sync = snapshot
        .partitions()
        .filter(|(_, _, partition)| partition.isr.contains(&node));
    for (topic, index, partition) in in_sync {
        let others = partition
            .isr
            .iter()
            .filter(|id| **id != node && !is_unreachable(snapshot, **id));
        let remaining = others.count();
        let required =
            replication::required_isr(snapshot, topic, partition).unwrap_or_else(|error| {
                report.not_checked("replication", format!("min.insync.replicas: {error}"));
                1
            });
        if remaining < required {
            let state = if remaining == 0 {
                &mut offline
            } else {
                &mut under_min_isr
            };
            state[usize::from(partition.replicas.len() <= required)]
                .push(format!("{topic}-{index}"));
        }
    }
    let remedies = [
        "Wait until the other replicas are in sync.",
        "Raise the replication factor above min.insync.replicas, or accept the downtime.",
    ];
    for (lists, state) in [
        (
            offline,
            "no other in-sync replica: reads and writes would fail",
        ),
        (
            under_min_isr,
            "too few other in-sync replicas: writes with acks=all would be rejected",
        ),
    ] {
        for (names, remedy) in lists
            .iter()
            .zip(remedies)
            .filter(|(names, _)| !names.is_empty())
        {
            report.problem(
                "replication",
                format!("{} {state}.", partitions_have(names)),
                remedy,
            );
        }
    }
}
