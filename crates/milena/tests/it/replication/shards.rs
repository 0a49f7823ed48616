//! Tests a cluster whose followers, cleaner and group coordinator each have several threads.

use std::time::Duration;

use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{
    DeleteGroupsRequest, FindCoordinatorRequest, ListGroupsRequest, OffsetCommitRequest, Str,
};

use super::cluster::{Client, Cluster};
use super::{Workload, assert_kept_once};
use crate::cluster::until;
use crate::node::{Node, NodeDir};
use crate::wire::Wire;

const TOPIC: &str = "sharded";
const BROKER: i8 = 4;
const THREADS: [(&str, &str); 5] = [
    ("num.replica.fetchers", "3"),
    ("log.cleaner.threads", "2"),
    ("group.coordinator.threads", "3"),
    ("num.network.threads", "3"),
    ("offsets.topic.num.partitions", "12"),
];

/// The number of a node's threads whose names begin like this.
fn threads(node: &Node, name: &str) -> usize {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).expect("it runs");
    let names =
        tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|found| found.starts_with(name)).count()
}

fn all_advance(workload: &Workload) {
    let before = workload.counts();
    until("every partition has new records", || {
        let mut counts = workload.counts().into_iter().zip(&before);
        counts.all(|(now, before)| now > *before).then_some(())
    });
}

// Sees: group.coordinator.threads
#[test]
fn sharded_followers_catch_up_and_end_with_identical_logs() {
    let mut cluster = Cluster::start_with(&THREADS);
    let names = ["followers", "catch-up", "cleaner", "groups"];
    assert_eq!(
        names.map(|name| threads(cluster.node(3), name)),
        [3, 3, 2, 3]
    );
    let client = cluster.client();
    // Each shard of node 3 follows one partition.
    client.create_topic(TOPIC, &[&[1, 2, 3], &[2, 1, 3], &[1, 2, 3]], 2);
    let mut workload = Workload::start(&client, TOPIC, Duration::from_millis(5));
    all_advance(&workload);
    cluster.stop(3);
    all_advance(&workload);
    cluster.restart(3);
    until("node 3 has caught up", || client.all_in_sync(TOPIC));
    let mut wire = client.any().expect("a node runs");
    let changed = wire.alter_config(BROKER, "", "num.replica.fetchers", Some("5"));
    assert_eq!(changed.0, 0, "{changed:?}");
    cluster.node_dirs[2].wait_for_log("5 fetchers for each leader on 3 threads");
    all_advance(&workload);
    workload.stop();
    until("the replicas are identical", || {
        let same = |p| {
            [2, 3]
                .iter()
                .all(|id| cluster.log(*id, TOPIC, p) == cluster.log(1, TOPIC, p))
        };
        (0..3).all(same).then_some(())
    });
    assert_kept_once(&cluster, TOPIC, &workload.counts());
}

fn commit(client: &Client, group: &Str) {
    let request = OffsetCommitRequest {
        group_id: group.clone(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![OffsetCommitRequestPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    until("a coordinator accepts the commit", || {
        let mut responses = client.all().map(|mut wire| wire.call(&request, 8));
        responses.find(|response| response.topics[0].partitions[0].error_code == 0)
    });
}

/// The groups of all running nodes, sorted, or `None` while a partition is loading.
fn listed(client: &Client) -> Option<Vec<Str>> {
    let mut all = Vec::new();
    for mut wire in client.all() {
        let response = wire.call(&ListGroupsRequest::default(), 5);
        if response.error_code != 0 {
            return None;
        }
        all.extend(response.groups.into_iter().map(|group| group.group_id));
    }
    all.sort();
    Some(all)
}

#[test]
fn the_groups_of_sharded_coordinators_survive_a_failover() {
    let mut cluster = Cluster::start_with(&THREADS);
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2, 3]], 2);
    let groups: Vec<Str> = (10..34).map(|n| format!("g{n}").into()).collect();
    let find = FindCoordinatorRequest {
        coordinator_keys: vec![groups[0].clone()],
        ..Default::default()
    };
    until("the offsets topic exists", || {
        client
            .call(&find, 4)
            .filter(|response| response.coordinators[0].error_code == 0)
    });
    groups.iter().for_each(|group| commit(&client, group));
    assert_eq!(until("a list", || listed(&client)), groups);
    cluster.stop(1);
    until("two nodes have all groups", || {
        listed(&client).filter(|found| *found == groups)
    });
    let delete = DeleteGroupsRequest {
        groups_names: groups.clone(),
    };
    until("all groups are deleted", || {
        for mut wire in client.all() {
            let results = wire.call(&delete, 2).results;
            assert!(results.iter().map(|result| &result.group_id).eq(&groups));
        }
        listed(&client).filter(Vec::is_empty)
    });
}

// Sees: num.network.threads, num.io.threads
#[test]
fn settings_of_network_threads_are_applied_or_reported() {
    let node_dir = NodeDir::new()
        .with("num.network.threads", "1")
        .with("num.io.threads", "1")
        .with("listener.name.plaintext.num.network.threads", "5");
    let node = node_dir.start();
    node_dir.wait_for_log("listener.name.plaintext.num.network.threads has no effect");
    let mut wire = Wire::connect(&node.address);
    let (network, io) = ("num.network.threads", "num.io.threads");
    for (key, value, threads) in [(network, "2", 3), (io, "2", 4), (network, "4", 4)] {
        let before = node_dir.log().len();
        let changed = wire.alter_config(BROKER, "", key, Some(value));
        assert_eq!(changed.0, 0, "{changed:?}");
        let line = format!("changed: {threads} threads process requests");
        until(&line, || {
            node_dir.log()[before..].contains(&line).then_some(())
        });
    }
    assert!(wire.is_served());
}
