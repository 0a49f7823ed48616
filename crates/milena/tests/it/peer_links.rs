//! Tests the connections between brokers, with a peer that is silent or has reached its limit.

use milena_protocol::AlterShareGroupOffsetsRequest;
use milena_protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_records::Codec;

use crate::cluster::until;
use crate::cluster_transactions::{TRANSACTION, coordinator_of, create, three_nodes};
use crate::doctor::doctor;
use crate::node::{Node, NodeDir};
use crate::transactional::{Producer, TV1};
use crate::wire::{Wire, api_versions, batch};

fn start(customize: impl Fn(NodeDir) -> NodeDir) -> (Vec<NodeDir>, Vec<Node>) {
    let node_dirs: Vec<_> = three_nodes().into_iter().map(customize).collect();
    let starting: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    let nodes = starting.into_iter().map(|it| it.wait_ready()).collect();
    (node_dirs, nodes)
}

/// Returns whether the share coordinator has stored the offset.
fn reset_share_group(wire: &mut Wire, start_offset: i64) -> bool {
    let partition = AlterShareGroupOffsetsRequestPartition {
        partition_index: 0,
        start_offset,
    };
    let request = AlterShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: "t".into(),
            partitions: vec![partition],
        }],
    };
    let response = wire.call(&request, 0);
    response.error_code == 0 && response.responses[0].partitions[0].error_code == 0
}

#[test]
fn share_state_follows_the_successor_of_a_silent_coordinator() {
    let (_node_dirs, nodes) = start(|dir| {
        dir.with("share.coordinator.write.timeout.ms", "3600000")
            .with("share.coordinator.state.topic.num.partitions", "1")
            .with("offsets.topic.num.partitions", "1")
    });
    let mut wire = Wire::connect(&nodes[0].address);
    create(&mut wire, "t", &[1]);
    create(&mut wire, "__share_group_state", &[3, 2]);
    create(&mut wire, "__consumer_offsets", &[1]);
    until("the coordinators have loaded", || {
        reset_share_group(&mut wire, 1).then_some(())
    });
    nodes[2].pause();
    assert!(reset_share_group(&mut wire, 2));
}

/// Only broker 1 has a limit, so the others cannot know it. No internal topic is replicated.
fn with_limit(dir: NodeDir) -> NodeDir {
    let dir = dir
        .with("transaction.coordinator.threads", "16")
        .with("transaction.state.log.num.partitions", "16")
        .with("transaction.state.log.replication.factor", "1")
        .with("transaction.state.log.min.isr", "1")
        .with("offsets.topic.replication.factor", "1")
        .with("broker.demotion.mode", "off");
    match dir.property("node.id").as_str() {
        "1" => dir.with("max.connections.per.ip", "40"),
        _ => dir,
    }
}

/// Takes the remaining connections of broker 1, and then gives broker 2 a record to fetch from it.
fn replicate_at_the_limit(leader: &Node) -> Vec<Wire> {
    let connect = |_| {
        let mut wire = Wire::try_connect(&leader.address)?;
        wire.try_call(&api_versions(), 3).map(|_| wire)
    };
    let mut wires: Vec<Wire> = (0..40).map_while(connect).collect();
    create(&mut wires[0], "new", &[1, 2]);
    let records = batch(&[b"record"], 0, Codec::NONE);
    until("the leader accepts a record", || {
        let response = wires[0].produce("new", records.clone(), 1);
        (response.error_code == 0).then_some(())
    });
    wires
}

fn wait_for_record(follower: &NodeDir) {
    let segment = follower.data().join("new-0/00000000000000000000.log");
    until("the follower has the record", || {
        segment.metadata().ok().filter(|it| it.len() > 0)
    });
}

#[test]
fn idle_lanes_give_way_to_a_new_replica() {
    let (node_dirs, nodes) = start(with_limit);
    let connect = |id: usize| Wire::connect(&nodes[id - 1].address);
    let mut wire = connect(1);
    create(&mut wire, "t", &[2]);
    connect(2).log_end("t");
    // Each of these ids has another shard, which verifies it on a lane of its own.
    let mut producers = Vec::new();
    for name in "a b c d e f g h i j k l m n o p".split(' ') {
        if until("a coordinator", || {
            coordinator_of(&mut wire, TRANSACTION, name)
        }) == 1
        {
            let mut producer = Producer::from_wires([2, 1].map(connect), name, "g", TV1, 600_000);
            producer.send_ok("t", name);
            producers.push(producer);
        }
    }
    let _clients = replicate_at_the_limit(&nodes[0]);
    wait_for_record(&node_dirs[1]);
}

#[test]
fn a_refused_broker_is_logged_and_diagnosed() {
    let (node_dirs, nodes) = start(with_limit);
    let clients = replicate_at_the_limit(&nodes[0]);
    node_dirs[0].wait_for_log("already has max.connections.per.ip connections");
    node_dirs[1].wait_for_log("broker 1 keeps closing new connections");
    let (findings, status) = doctor(&["--bootstrap-server", &nodes[1].address]);
    let mut texts = findings.iter().map(|it| &it.text);
    assert!(
        texts.any(|it| it.contains("Broker 1 refuses new connections of broker")),
        "{findings:?}"
    );
    assert_eq!(status, 1);
    drop(clients);
    wait_for_record(&node_dirs[1]);
}
