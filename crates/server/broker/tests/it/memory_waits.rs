//! Requests that wait for a follower or for the controller, until they reach the bound of what may wait.

use std::path::Path;
use std::sync::Arc;

use milena_base::ErrorCode;
use milena_broker::settings::MemoryBudget;
use milena_disk::SimDisk;
use milena_protocol::delete_records_request::DeleteRecordsTopic;
use milena_protocol::produce_request::TopicProduceData;
use milena_protocol::*;

use crate::keys::{LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker};
use crate::memory::TOPIC;
use crate::memory_bounds::{pool_bytes, refusing_pools};
use crate::power::{follower_fetch, produce, produce_request, send};
use crate::test_node::TestNode;

/// A leader whose follower has its one record, and then stops fetching. Its `parked_fetches` hold 16 MiB.
fn leader() -> TestNode {
    let mut node = TestNode::start_with_budget(LONG_SESSION_CONFIG, MemoryBudget(64 << 20));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
    let mut fetch = follower_fetch(1);
    fetch.topics[0].partitions[0].log_start_offset = 0;
    send(&mut node, 11, &fetch);
    node
}

/// Together they take 3.2 MB, so five responses with them fit into the pool.
fn unknown_names() -> impl Iterator<Item = Str> {
    (0..100).map(|number| format!("{}{number}", "x".repeat(32_000)).into())
}

fn replicated_produce(node: &TestNode) -> ProduceRequest {
    ProduceRequest {
        acks: -1,
        ..produce_request(node, "k", None)
    }
}

/// Repeats a request on new connections until one is not parked, and returns its response. Checks that an ordinary
/// Produce still waits for its follower and succeeds, and that the pool is empty after the timeouts.
#[track_caller]
fn fill_pool<R: Request>(node: &mut TestNode, version: i16, request: &R) -> R::Response {
    let response = (0..10).find_map(|_| {
        let connection = node.connect();
        let sequence = node.send(connection, version, request);
        node.response::<R>(connection, sequence, version)
    });
    assert!(pool_bytes(node, "parked_fetches") > 12 << 20);
    assert_eq!(refusing_pools(node), ["parked_fetches: client id lone"]);

    let ordinary = replicated_produce(node);
    let connection = node.connect();
    let sequence = node.send(connection, 9, &ordinary);
    assert!(node.response_bytes(connection, sequence).is_none());
    let log_end = crate::power::hosted(node, TOPIC)
        .partition
        .offsets()
        .log_end;
    send(node, 11, &follower_fetch(log_end.0));
    let served = node
        .response::<ProduceRequest>(connection, sequence, 9)
        .unwrap();
    assert_eq!(served.responses[0].partition_responses[0].error_code, 0);

    node.advance_ms(2000);
    assert_eq!(pool_bytes(node, "parked_fetches"), 0);
    response.expect("the pool refuses a request")
}

#[test]
fn a_produce_with_many_unknown_topics_waits_only_within_the_pool() {
    let node = &mut leader();
    let mut request = replicated_produce(node);
    let unknown = unknown_names().map(|name| TopicProduceData {
        name,
        ..Default::default()
    });
    request.topic_data.extend(unknown);
    let response = fill_pool(node, 9, &request);
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
}

#[test]
fn a_produce_that_repeats_a_partition_is_counted() {
    let node = &mut leader();
    let mut request = replicated_produce(node);
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = vec![partitions[0].clone(); 2000];
    let connection = node.connect();
    node.send(connection, 9, &request);
    assert_eq!(pool_bytes(node, "parked_fetches"), 1999 * 512);
}

#[test]
fn a_deletion_with_many_unknown_topics_waits_only_within_the_pool() {
    let node = &mut leader();
    let mut request = crate::delete_records::request(1, 1000);
    let unknown = unknown_names().map(|name| DeleteRecordsTopic {
        name,
        partitions: vec![Default::default()],
    });
    request.topics.extend(unknown);
    let response = fill_pool(node, 2, &request);
    let code = response.topics[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
}

#[test]
fn only_so_many_requests_wait_for_a_controller() {
    // The other voters are unreachable, so no controller is elected.
    let keys = "controller.quorum.voters=1@n1:9093,2@n2:9093,3@n3:9093\n";
    let disk = Arc::new(SimDisk::new(1));
    let node = &mut TestNode::start_without_waiting(disk, Path::new("/data"), keys);
    let request = ListPartitionReassignmentsRequest::default();
    let connection = node.connect();
    let refused = (0..=10_000).find_map(|count| {
        let sequence = node.send(connection, 0, &request);
        let response =
            node.response::<ListPartitionReassignmentsRequest>(connection, sequence, 0)?;
        Some((count, response.error_code))
    });

    // The node's own requests, such as its registration, wait in the same queue.
    let (count, code) = refused.expect("a request is refused");
    assert!(count >= 9990, "{count}");
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
    assert_eq!(send(node, 0, &ApiVersionsRequest::default()).error_code, 0);
}
