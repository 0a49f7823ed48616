//! Tests the connections between brokers, with a peer that is silent or has reached its limit.

use milena_protocol::AlterShareGroupOffsetsRequest;
use milena_protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};

use crate::cluster::until;
use crate::cluster_transactions::{create, three_nodes};
use crate::node::{Node, NodeDir};
use crate::wire::Wire;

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
