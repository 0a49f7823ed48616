//! Tests the broker addresses that are advertised to clients.

use std::net::IpAddr;

use milena_protocol::{DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest};

use crate::keys::register_other;
use crate::test_node::TestNode;

const WILDCARD_LISTENER: &str =
    "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://n1:9093\noffsets.topic.replication.factor=1\n";

/// The addresses returned to a client that connected to this address.
fn advertised(node: &mut TestNode, arrived_at: &str) -> Vec<String> {
    node.arrived_at = arrived_at.parse::<IpAddr>().unwrap();
    let on = node.connect();
    let response = node.request(on, 12, &MetadataRequest::default());
    let mine = response.brokers.iter().find(|broker| broker.node_id == 1);
    let mine = mine.expect("it names itself");
    let cluster = node.request(on, 1, &DescribeClusterRequest::default());
    let also = cluster.brokers.iter().find(|broker| broker.broker_id == 1);
    let also = also.expect("it names itself");
    vec![
        format!("{}:{}", mine.host, mine.port),
        format!("{}:{}", also.host, also.port),
    ]
}

#[test]
fn a_single_node_advertises_the_address_that_the_client_connected_to() {
    let mut node = TestNode::start(WILDCARD_LISTENER);
    assert_eq!(advertised(&mut node, "10.1.2.3"), ["10.1.2.3:9092"; 2]);
    assert_eq!(advertised(&mut node, "::1"), ["::1:9092"; 2]);
    let on = node.connect();
    let request = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    node.request(on, 4, &request);
    node.pass(5_000);
    let found = node.request(on, 4, &request);
    assert_eq!(found.coordinators[0].host, "::1", "{found:?}");

    // From now on, all brokers must advertise the same address for this one.
    register_other(&mut node, true);
    assert_eq!(advertised(&mut node, "10.1.2.3"), ["n1:9092"; 2]);
}
