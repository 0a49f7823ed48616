//! A reassignment that removes a follower begins a new leader epoch. The requests that wait at the leader continue.

use std::assert_matches;

use milena_broker::requests::Reply;
use milena_protocol::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_protocol::{AlterPartitionReassignmentsRequest, DeleteRecordsRequest, ProduceRequest};

use crate::keys::{LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker};
use crate::memory::TOPIC;
use crate::power::{follower_fetch, hosted, produce, produce_request, send};
use crate::test_node::TestNode;
use crate::{delete_records, first_batches};

/// `replicas` must lack one of the current replicas.
pub fn reassign(node: &mut TestNode, replicas: &[i32]) {
    let replica = hosted(node, TOPIC);
    let epoch = replica.partition.role().leader_epoch;
    request_reassignment(node, replicas);
    node.advance_ms(300);
    assert_ne!(replica.partition.role().leader_epoch, epoch);
}

pub fn request_reassignment(node: &mut TestNode, replicas: &[i32]) {
    request_reassignment_of(node, 1, replicas);
}

pub fn request_reassignment_of(node: &mut TestNode, partitions: i32, replicas: &[i32]) {
    let partition = |partition_index| ReassignablePartition {
        partition_index,
        replicas: Some(replicas.to_vec()),
    };
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: TOPIC.into(),
            partitions: (0..partitions).map(partition).collect(),
        }],
        ..Default::default()
    };
    send(node, 0, &request);
}

fn leader() -> TestNode {
    let mut node = TestNode::start(LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    node
}

#[test]
fn a_waiting_produce_fails_only_if_the_leader_changes() {
    for (remaining, error_code) in [(1, 0), (OTHER_BROKER, 6)] {
        let mut node = leader();
        let request = ProduceRequest {
            acks: -1,
            ..produce_request(&node, "k", None)
        };
        let connection = node.connect();
        let sequence = node.send(connection, 9, &request);
        assert!(node.response_bytes(connection, sequence).is_none());

        reassign(&mut node, &[remaining]);
        let response = node.response::<ProduceRequest>(connection, sequence, 9);
        let result = &response.unwrap().responses[0].partition_responses[0];
        assert_eq!(result.error_code, error_code);
    }
}

#[test]
fn a_waiting_deletion_succeeds() {
    let mut node = leader();
    produce(&mut node, "k", None);
    send(&mut node, 11, &follower_fetch(1));
    let connection = node.connect();
    let sequence = node.send(connection, 2, &delete_records::request(1, 5000));
    assert!(node.response_bytes(connection, sequence).is_none());

    reassign(&mut node, &[1]);
    let response = node.response::<DeleteRecordsRequest>(connection, sequence, 2);
    let result = &response.unwrap().topics[0].partitions[0];
    assert_eq!((result.error_code, result.low_watermark), (0, 1));
}

#[test]
fn only_a_waiting_write_with_a_producer_id_counts_as_idempotent() {
    let mut node = leader();
    let connection = node.connect();
    let plain = ProduceRequest {
        acks: -1,
        ..produce_request(&node, "key", None)
    };
    let out = node.handle(connection, 10, &plain);
    assert_matches!(out.replies[..], [(_, Reply::Parked)]);
    let out = node.handle(connection, 10, &first_batches::request(7, 0));
    assert_matches!(out.replies[..], [(_, Reply::ParkedIdempotent)]);
}
