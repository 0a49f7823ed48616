//! Tests the broker addresses that are advertised to clients.

use std::net::IpAddr;

use milena_protocol::{DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest};

use crate::keys::register_other_broker;
use crate::test_node::TestNode;

const WILDCARD_LISTENER: &str =
    "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://n1:9093\noffsets.topic.replication.factor=1\n";

/// The addresses returned to a client that connected to this address.
fn advertised_addresses(node: &mut TestNode, local_address: &str) -> Vec<String> {
    node.local_address = local_address.parse::<IpAddr>().unwrap();
    let connection = node.connect();
    let response = node.request(connection, 12, &MetadataRequest::default());
    let metadata_broker = response.brokers.iter().find(|broker| broker.node_id == 1);
    let metadata_broker = metadata_broker.expect("it names itself");
    let cluster = node.request(connection, 1, &DescribeClusterRequest::default());
    let cluster_broker = cluster.brokers.iter().find(|broker| broker.broker_id == 1);
    let cluster_broker = cluster_broker.expect("it names itself");
    vec![
        format!("{}:{}", metadata_broker.host, metadata_broker.port),
        format!("{}:{}", cluster_broker.host, cluster_broker.port),
    ]
}

#[test]
fn a_single_node_advertises_the_address_that_the_client_connected_to() {
    let mut node = TestNode::start(WILDCARD_LISTENER);
    assert_eq!(
        advertised_addresses(&mut node, "10.1.2.3"),
        ["10.1.2.3:9092"; 2]
    );
    assert_eq!(advertised_addresses(&mut node, "::1"), ["::1:9092"; 2]);
    let connection = node.connect();
    let request = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    node.request(connection, 4, &request);
    node.advance_ms(5_000);
    let found = node.request(connection, 4, &request);
    assert_eq!(found.coordinators[0].host, "::1", "{found:?}");

    // From now on, all brokers must advertise the same address for this one.
    register_other_broker(&mut node, true);
    assert_eq!(advertised_addresses(&mut node, "10.1.2.3"), ["n1:9092"; 2]);
}
