//! The startup probe. `/ready` succeeds as soon as a broker serves requests, but a rolling update must not stop the
//! next pod until this one is an in-sync replica and a voter again.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::path::Path;
use std::time::Duration;

use milena_admin::Snapshot;
use milena_admin::snapshot::Partition;
use milena_base::{BrokerId, TopicPartition};

use super::founding::Volume;
use super::init::SERVER_FILE;
use super::{DATA_DIR, FIRST_CONTROLLER_ID, Release, error_text, quorum};

/// A check has up to three rounds of requests, which together must fit into the timeout of the probe.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Twice the time for which Kubernetes caches an address by default.
const DNS_WAIT_MAX: Duration = Duration::from_mins(1);

pub fn check(release: &Release) -> Result<(), String> {
    let node = release.node()?;
    if release.voters.contains(&node) {
        check_vote(release, node)?;
    }
    if node < FIRST_CONTROLLER_ID {
        check_replicas(release, node)
    } else {
        check_name(&release.host(node))
    }
}

/// Waits until DNS returns this pod's address, because the other nodes could not follow it as the quorum's leader
/// before. A broker learns from its peers when they reach it, but a separate controller sends no heartbeats.
fn check_name(host: &str) -> Result<(), String> {
    let created = std::fs::metadata(SERVER_FILE).and_then(|file| file.modified());
    let age = created.ok().and_then(|created| created.elapsed().ok());
    let resolve = |host: &str| -> Vec<_> {
        let addresses = (host, 0).to_socket_addrs();
        addresses.into_iter().flatten().collect()
    };
    // The pod's own name is in its hosts file. With a final dot, it does not match there.
    let own = resolve(host);
    let published = resolve(&format!("{host}."));
    if age.is_none_or(|age| age >= DNS_WAIT_MAX) || published.iter().any(|it| own.contains(it)) {
        Ok(())
    } else {
        Err(format!(
            "DNS does not return this pod's address for {host} yet"
        ))
    }
}

fn check_vote(release: &Release, node: BrokerId) -> Result<(), String> {
    let data_dir = Path::new(DATA_DIR);
    let directory = Volume { data_dir }.meta("directory.id")?;
    let mut client = release.controller_client()?;
    let voters = milena_client::run(quorum::voters(&mut client, TIMEOUT)).map_err(error_text)?;
    let entry = voters.iter().find(|voter| voter.replica_id == node.0);
    if entry.map(|voter| voter.replica_directory_id.to_string()) != directory {
        return Err(format!("node {node} is not a voter yet"));
    }
    if !quorum::caught_up(&voters).contains(&node) {
        return Err(format!("node {node} lags behind the metadata log"));
    }
    Ok(())
}

fn check_replicas(release: &Release, node: BrokerId) -> Result<(), String> {
    let mut client = release.broker_client([node.0].into_iter())?;
    let snapshot = milena_client::run(Snapshot::take(&mut client, TIMEOUT)).map_err(error_text)?;
    if !snapshot.is_live(node) {
        return Err(format!("broker {node} is fenced"));
    }
    let moves = snapshot.reassignments.as_ref().map_err(error_text)?;
    let lagging_replicas = |broker: BrokerId| {
        let lagging = snapshot.partitions().filter(|(topic, index, partition)| {
            let ongoing = moves.get(&TopicPartition::new(*topic, *index));
            is_lagging(broker, partition, ongoing.map_or(&[], |it| &it.adding))
        });
        lagging.count()
    };
    let running = snapshot.brokers.keys().filter(|id| snapshot.is_live(**id));
    verdict(
        node,
        &running.map(|id| (*id, lagging_replicas(*id))).collect(),
    )
}

/// `lagging` has the number of lagging replicas of each running broker. If all of them lag, as with full volumes, the
/// first one passes, as it does in the readiness probe. Otherwise, the Service would have no endpoint.
fn verdict(node: BrokerId, lagging: &BTreeMap<BrokerId, usize>) -> Result<(), String> {
    let is_spared = lagging.keys().next() == Some(&node) && lagging.values().all(|it| *it > 0);
    match lagging.get(&node) {
        Some(count) if *count > 0 && !is_spared => {
            Err(format!("replicas that are not in sync yet: {count}"))
        }
        _ => Ok(()),
    }
}

/// A replica without a leader cannot catch up, and no partition depends on one that is still being added.
fn is_lagging(node: BrokerId, partition: &Partition, adding: &[BrokerId]) -> bool {
    partition.leader.is_some()
        && partition.replicas.contains(&node)
        && !partition.isr.contains(&node)
        && !adding.contains(&node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_broker_starts_if_all_of_them_lag() {
        let passing = |lagging: [usize; 3]| {
            let lagging = (0..).map(BrokerId).zip(lagging).collect();
            [0, 1, 2].map(|node| verdict(BrokerId(node), &lagging).is_ok())
        };
        assert_eq!(passing([4, 4, 4]), [true, false, false]);
        assert_eq!(passing([4, 0, 4]), [false, true, false]);
    }

    #[test]
    fn only_an_established_replica_with_a_leader_delays_the_start() {
        let mut partition = Partition {
            leader: Some(BrokerId(0)),
            replicas: BrokerId::from_wire(&[0, 1, 2]),
            isr: vec![BrokerId(0)],
            ..Partition::default()
        };
        let lagging =
            [0, 1, 2, 3].map(|node| is_lagging(BrokerId(node), &partition, &[BrokerId(2)]));
        assert_eq!(lagging, [false, true, false, false]);
        partition.leader = None;
        assert!(!is_lagging(BrokerId(1), &partition, &[]));
    }
}
