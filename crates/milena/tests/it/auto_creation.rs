//! Tests which defaults apply to an auto-created topic if brokers and the controller are separate nodes.

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::MetadataRequest;
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_testkit::free_ports;

use crate::cluster::{node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::wire::Wire;

/// Requests a topic's metadata until it exists. Returns its partition count and replication factor.
fn auto_create(broker: &Node, topic: &'static str) -> (usize, usize) {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(topic.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let mut wire = Wire::connect(&broker.address);
    until("the topic is created", || {
        let response = wire.call(&request, 12);
        let partitions = &response.topics[0].partitions;
        Some((partitions.len(), partitions.first()?.replica_nodes.len()))
    })
}

// Sees: num.partitions, default.replication.factor
#[test]
fn keys_that_are_set_on_the_broker_override_the_controllers() {
    let ports = free_ports::<1>();
    let node_dirs = [
        node_dir(1, "controller", &ports).with("num.partitions", "3"),
        node_dir(2, "broker", &ports)
            .with("num.partitions", "5")
            .with("default.replication.factor", "2"),
        node_dir(3, "broker", &ports),
    ];
    let node_dirs = node_dirs.map(|node_dir| {
        let node_dir = node_dir.with("controller.quorum.voters", &static_voters(&ports));
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        node_dir
    });
    let nodes = node_dirs
        .each_ref()
        .map(NodeDir::spawn)
        .map(|node| node.wait_ready());
    assert_eq!(auto_create(&nodes[1], "by-broker"), (5, 2));
    assert_eq!(auto_create(&nodes[2], "by-controller"), (3, 1));
}
