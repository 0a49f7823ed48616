//! Addresses that are meant to belong to one cluster, but report different quorums. A restore or a recovery on several
//! nodes has this result.

use std::collections::BTreeSet;

use milena_admin::Snapshot;
use milena_admin::doctor::{Report, abbreviated};
use milena_admin::snapshot::{Quorum, ReplicaState};
use milena_base::address::split_host_port;
use milena_client::{Address, ClientConfig};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::commands::doctor::cluster::{Cluster, open};
use crate::shared::running_nodes::cluster_id;

/// Requests the quorum from the addresses that the snapshot does not account for: the other bootstrap addresses, and
/// configured controllers that are no voters. Those that do not respond or have another cluster id are left out.
pub async fn describe_others(
    snapshot: &Snapshot,
    used: &Address,
    config: &ClientConfig,
    deadline: Instant,
) -> Vec<(Address, Quorum)> {
    let mut addresses = configured_controllers(snapshot);
    let nodes = snapshot.quorum.iter().flat_map(|quorum| &quorum.nodes);
    for listener in nodes.flat_map(|node| &node.listeners) {
        addresses.retain(|it| (it.host.as_str(), it.port) != (&*listener.host, listener.port));
    }
    addresses.extend(config.bootstrap.iter().filter(|it| *it != used).cloned());
    let mut tasks = JoinSet::new();
    for address in addresses {
        let config = config.clone();
        let id = snapshot.cluster_id.clone();
        tasks.spawn(async move {
            let opened = open(&address, ("node", false), &config, deadline).await;
            let connection = opened.ok()?;
            cluster_id(&connection, deadline)
                .await
                .filter(|it| *it == id)?;
            let quorum = Quorum::describe(&connection, deadline).await.ok()?;
            Some((address, quorum))
        });
    }
    let mut others = Vec::from_iter(tasks.join_all().await.into_iter().flatten());
    others.sort_by_key(|(address, _)| address.to_string());
    others
}

fn configured_controllers(snapshot: &Snapshot) -> Vec<Address> {
    let configs = snapshot.brokers.values().flat_map(|broker| &broker.configs);
    let values = configs.filter_map(|it| it.value("controller.quorum.bootstrap.servers"));
    let names = BTreeSet::from_iter(values.flat_map(|value| value.split(',').map(str::trim)));
    let parse = |name: &str| split_host_port(name).map(|(host, port)| Address::new(host, port));
    names.into_iter().filter_map(parse).collect()
}

pub fn check(cluster: &Cluster, report: &mut Report) {
    let Ok(quorum) = &cluster.snapshot.quorum else {
        return;
    };
    let mut others = cluster.other_quorums.iter();
    if let Some((address, other)) = others.find(|(_, other)| are_different(quorum, other)) {
        report.problem(
            "quorum",
            format!(
                "Two quorums have the cluster id {}: {} reports {}, but {address} reports {}. Both accept writes, and \
                 their records differ.",
                cluster.snapshot.cluster_id,
                cluster.bootstrap,
                describe(quorum),
                describe(other)
            ),
            "Run restore or recover-quorum on one node only. Stop the nodes of the other quorum, save the records that \
             only they have, and format them with --no-initial-controllers. See docs/operations/recover-quorum.md.",
        );
    }
}

/// An election or a change of the voters between two responses is no difference.
fn are_different(a: &Quorum, b: &Quorum) -> bool {
    let key = |voter: &ReplicaState| (voter.replica_id, voter.replica_directory_id);
    let keys = BTreeSet::from_iter(a.voters.iter().map(key));
    let shares_a_voter = b.voters.iter().any(|voter| keys.contains(&key(voter)));
    !shares_a_voter
        || (a.leader_epoch == b.leader_epoch && a.leader != b.leader)
        || a.leader_epoch.abs_diff(b.leader_epoch) > 1_000
}

fn describe(quorum: &Quorum) -> String {
    let voters = abbreviated(quorum.voters.iter().map(|voter| voter.replica_id));
    let leader = quorum.leader;
    let epoch = quorum.leader_epoch;
    format!("leader {leader} in epoch {epoch} with the voters {voters}")
}

#[cfg(test)]
mod tests {
    use milena_base::BrokerId;

    use super::*;
    use crate::commands::doctor::checks::messages;

    #[test]
    fn only_another_quorum_is_reported() {
        let mut cluster = Cluster::healthy(3);
        let mut other = cluster.snapshot.quorum.clone().unwrap();
        let address = Address::new("10.0.0.2", 9092);
        other.leader = BrokerId(2);
        other.leader_epoch = 1;
        cluster.other_quorums = vec![(address.clone(), other.clone())];
        assert_eq!(messages(check, &cluster), [""; 0]);
        other.voters.truncate(1);
        other.voters[0].replica_id = 4;
        cluster.other_quorums = vec![(address, other)];
        assert!(messages(check, &cluster)[0].contains("10.0.0.2:9092 reports leader 2"));
    }
}
