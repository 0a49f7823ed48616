//! Tests the broker addresses that are advertised to clients.

use std::net::IpAddr;

use milena_protocol::{DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest};

use crate::keys::register_other;
use crate::test_node::TestNode;

const WILDCARD_LISTENER: &str =
    "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://n1:9093\noffsets.topic.replication.factor=1\n";

/// The addresses returned to a client that connected to this address.
fn advertised(node: &mut TestNode, local_address: &str) -> Vec<String> {
    node.local_address = local_address.parse::<IpAddr>().unwrap();
    let connection = node.connect();
    let response = node.request(connection, 12, &MetadataRequest::default());
    let in_metadata = response.brokers.iter().find(|broker| broker.node_id == 1);
    let in_metadata = in_metadata.expect("it names itself");
    let cluster = node.request(connection, 1, &DescribeClusterRequest::default());
    let in_cluster = cluster.brokers.iter().find(|broker| broker.broker_id == 1);
    let in_cluster = in_cluster.expect("it names itself");
    vec![
        format!("{}:{}", in_metadata.host, in_metadata.port),
        format!("{}:{}", in_cluster.host, in_cluster.port),
    ]
}

#[test]
fn a_single_node_advertises_the_address_that_the_client_connected_to() {
    let mut node = TestNode::start(WILDCARD_LISTENER);
    assert_eq!(advertised(&mut node, "10.1.2.3"), ["10.1.2.3:9092"; 2]);
    assert_eq!(advertised(&mut node, "::1"), ["::1:9092"; 2]);
    let connection = node.connect();
    let request = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    node.request(connection, 4, &request);
    node.advance(5_000);
    let found = node.request(connection, 4, &request);
    assert_eq!(found.coordinators[0].host, "::1", "{found:?}");

    // From now on, all brokers must advertise the same address for this one.
    register_other(&mut node, true);
    assert_eq!(advertised(&mut node, "10.1.2.3"), ["n1:9092"; 2]);
}
