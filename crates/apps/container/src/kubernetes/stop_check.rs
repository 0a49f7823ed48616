//! Decides whether a node can stop now, and if not, whether waiting for other nodes would help.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_admin::Snapshot;
use milena_admin::doctor::{Report, safe_to_stop};
use milena_admin::snapshot::{Broker, LogDir};
use milena_base::BrokerId;

use super::{CONTROLLER_PORT, FIRST_CONTROLLER_ID, INTERNAL_PORT, Release, error_text};

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A log directory is full if less than this, and less than a twentieth of it, is free. A node rejects records before
/// the last byte is used.
const FULL_BELOW_BYTES: u64 = 16 << 20;

/// Returns what the stop interrupts, if no wait can avoid that. An error is a reason to wait.
pub fn check(release: &Release, node: BrokerId) -> Result<Option<String>, String> {
    let nodes = release.nodes()?;
    if nodes.len() == 1 {
        return Ok(Some("It is the only node.".into()));
    }
    verdict(snapshot(release)?, node, &nodes)
}

fn snapshot(release: &Release) -> Result<Snapshot, String> {
    let mut client = release.broker_client(0..release.brokers()?)?;
    milena_client::run(Snapshot::take(&mut client, SNAPSHOT_TIMEOUT)).map_err(error_text)
}

/// Whether a broker responds that its disk is full.
pub fn has_full_disk(release: &Release) -> bool {
    snapshot(release).is_ok_and(|snapshot| snapshot.brokers.values().any(is_full))
}

fn is_full(broker: &Broker) -> bool {
    let is_full = |dir: &LogDir| {
        let space = dir.usable_bytes.zip(dir.total_bytes);
        space.is_some_and(|(usable, total)| usable < FULL_BELOW_BYTES.min(total / 20))
    };
    broker.log_dirs.iter().flatten().any(is_full)
}

/// Whether the node accepts connections from other nodes.
pub fn is_listening(release: &Release, node: BrokerId) -> bool {
    let ports = [
        (node < FIRST_CONTROLLER_ID).then_some(INTERNAL_PORT),
        release.voters.contains(&node).then_some(CONTROLLER_PORT),
    ];
    let host = release.host(node);
    let connect = |port| milena_client::run(milena_client::connect(&host, port, CONNECT_TIMEOUT));
    ports
        .into_iter()
        .flatten()
        .any(|port| connect(port).is_ok())
}

fn verdict(
    mut snapshot: Snapshot,
    node: BrokerId,
    nodes: &BTreeSet<BrokerId>,
) -> Result<Option<String>, String> {
    let current = problems(&snapshot, node)?;
    if current.is_empty() {
        return Ok(None);
    }
    // A full broker stores no records anyway, and its followers may need the same upgrade before they can catch up.
    if snapshot.brokers.get(&node).is_some_and(is_full) {
        let mut findings = report(&snapshot, node).findings.into_iter();
        if !findings.any(|finding| finding.check == "quorum") {
            return Ok(Some(format!("Its disk is full. {current}")));
        }
    }
    assume_caught_up(&mut snapshot, node, nodes);
    if problems(&snapshot, node)? == current {
        Ok(Some(current))
    } else {
        Err(current)
    }
}

fn report(snapshot: &Snapshot, node: BrokerId) -> Report {
    let mut report = Report::default();
    safe_to_stop(snapshot, node, &mut report);
    report
}

fn problems(snapshot: &Snapshot, node: BrokerId) -> Result<String, String> {
    let report = report(snapshot, node);
    if let Some(unchecked) = report.unchecked.first() {
        return Err(unchecked.reason.clone());
    }
    let messages: Vec<_> = report.findings.into_iter().map(|it| it.message).collect();
    Ok(messages.join(" "))
}

/// Changes the snapshot to the best state that waiting can reach: all other `nodes` are running and in sync.
fn assume_caught_up(snapshot: &mut Snapshot, node: BrokerId, nodes: &BTreeSet<BrokerId>) {
    let is_other = |id: &BrokerId| *id != node && nodes.contains(id);
    for broker in snapshot.brokers.values_mut().filter(|it| is_other(&it.id)) {
        broker.connectivity = Ok(());
        broker.awaits_peers = false;
    }
    let topics = snapshot.topics.values_mut();
    for partition in topics.flat_map(|topic| topic.partitions.values_mut()) {
        partition.isr.retain(|id| !is_other(id));
        let others = partition.replicas.iter().copied().filter(is_other);
        partition.isr.extend(others);
    }
    let voters = snapshot.quorum.iter_mut().flat_map(|it| &mut it.voters);
    for voter in voters.filter(|voter| is_other(&BrokerId(voter.replica_id))) {
        voter.last_caught_up_timestamp = i64::MAX;
    }
}

#[cfg(test)]
mod tests {
    use milena_admin::fixtures;

    use super::*;

    /// Decides about node 2 of three voters, with one partition whose `min.insync.replicas` is 2.
    fn decide(replicas: &[i32], isr: &[i32], lagging_voter: i32) -> Result<bool, String> {
        let snapshot = cluster(replicas, isr, lagging_voter);
        stop_node_2(snapshot).map(|warning| warning.is_some())
    }

    fn stop_node_2(snapshot: Snapshot) -> Result<Option<String>, String> {
        verdict(snapshot, BrokerId(2), &(0..3).map(BrokerId).collect())
    }

    fn cluster(replicas: &[i32], isr: &[i32], lagging_voter: i32) -> Snapshot {
        let mut quorum = fixtures::quorum(&[0, 1, 2]);
        for voter in &mut quorum.voters {
            if voter.replica_id == lagging_voter {
                voter.last_caught_up_timestamp = 0;
            }
        }
        let topic = fixtures::topic(vec![fixtures::partition(replicas, isr)], "2");
        Snapshot {
            topics: [("t".into(), topic)].into(),
            quorum: Ok(quorum),
            ..fixtures::cluster(0)
        }
    }

    #[test]
    fn a_full_broker_waits_only_for_the_quorum() {
        let decide = |usable_bytes, lagging_voter| {
            let dir = LogDir {
                total_bytes: Some(1 << 30),
                usable_bytes: Some(usable_bytes),
                ..LogDir::default()
            };
            let broker = Broker {
                log_dirs: Ok(vec![dir]),
                ..fixtures::broker(2)
            };
            let mut snapshot = cluster(&[0, 1, 2], &[1, 2], lagging_voter);
            snapshot.brokers.insert(broker.id, broker);
            stop_node_2(snapshot).is_ok()
        };
        assert!(decide(0, -1) && !decide(0, 0) && !decide(1 << 29, -1));
    }

    #[test]
    fn a_stop_waits_only_if_another_node_can_make_it_safer() {
        let safe = Ok(false);
        let unavoidable = Ok(true);
        assert_eq!(decide(&[0, 1, 2], &[0, 1, 2], -1), safe);
        assert_eq!(decide(&[0, 1, 2], &[0, 1], 2), safe);
        assert_eq!(decide(&[2], &[2], -1), unavoidable);
        assert_eq!(decide(&[1, 2], &[1, 2], -1), unavoidable);
        // No pod has broker 7.
        assert_eq!(decide(&[1, 2, 7], &[1, 2], -1), unavoidable);
        assert!(decide(&[0, 1, 2], &[1, 2], -1).is_err());
        assert!(decide(&[1, 2], &[2], -1).is_err());
        assert!(decide(&[2], &[2], 0).is_err());
    }
}
