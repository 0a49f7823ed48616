//! Tests the order of an idempotent producer's batches when this broker becomes the leader between two of them.

use milena_base::{ErrorCode, Timestamp};
use milena_health::{Hang, NodeStatus};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{DeleteTopicsRequest, ProduceRequest, Records};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::create_topic_on;
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const PRODUCER: i64 = 7;

pub fn request(producer_id: i64, sequence: i32) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Codec::NONE).producer(producer_id, 0, sequence);
    let record = NewRecord {
        timestamp: Timestamp(1_795_440_000_000),
        value: Some(b"v"),
        ..Default::default()
    };
    builder.append(record).unwrap();
    ProduceRequest {
        acks: -1,
        timeout_ms: 1000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(Records::Bytes(builder.build().to_bytes())),
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Sends one record, and returns its offset.
fn produce(node: &mut TestNode, producer_id: i64, sequence: i32) -> Result<i64, ErrorCode> {
    let connection = node.connect();
    let response = node.request(connection, 10, &request(producer_id, sequence));
    let partition = &response.responses[0].partition_responses[0];
    match ErrorCode::from_code(partition.error_code).unwrap() {
        ErrorCode::None => Ok(partition.base_offset),
        error => Err(error),
    }
}

/// A node that has rejected a batch, and then created its topic.
fn node_that_rejected(sequence: i32) -> TestNode {
    let mut node = TestNode::start("");
    let rejected = produce(&mut node, PRODUCER, sequence);
    assert_eq!(rejected, Err(ErrorCode::UnknownTopicOrPartition));
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    node
}

#[test]
fn batches_do_not_overtake_one_that_came_before_the_topic() {
    for sequences in [[0, 1, 2], [40, 41, 42], [i32::MAX, 0, 1]] {
        let mut node = node_that_rejected(sequences[0]);
        assert_eq!(produce(&mut node, PRODUCER + 1, 0), Ok(0));
        for &sequence in &sequences[1..] {
            let rejected = produce(&mut node, PRODUCER, sequence);
            assert_eq!(rejected, Err(ErrorCode::NotLeaderOrFollower));
        }
        // A batch before this one may have gone to another broker.
        if sequences[0] > 0 {
            let rejected = produce(&mut node, PRODUCER, sequences[0]);
            assert_eq!(rejected, Err(ErrorCode::NotLeaderOrFollower));
        }
        let retries = sequences.map(|sequence| produce(&mut node, PRODUCER, sequence));
        assert_eq!(retries, [Ok(1), Ok(2), Ok(3)]);
    }
}

/// On a sequence error, librdkafka would take a new epoch and store its retries again.
#[test]
fn a_known_producer_gets_the_same_error_as_its_rejected_batch() {
    let mut node = node_that_rejected(0);
    assert_eq!(produce(&mut node, PRODUCER, 0), Ok(0));
    let view = node.parts.broker.view.clone();
    let not_leader = Err(ErrorCode::NotLeaderOrFollower);
    view.status.update(|it| it.resign(Hang::MetadataLog));
    assert_eq!(produce(&mut node, PRODUCER, 1), not_leader);
    view.status.update(NodeStatus::on_fenced);
    assert_eq!(produce(&mut node, PRODUCER, 2), not_leader);
    let retries = [1, 2].map(|sequence| produce(&mut node, PRODUCER, sequence));
    assert_eq!(retries, [Ok(1), Ok(2)]);
}

#[test]
fn an_abandoned_batch_costs_its_successor_two_retries() {
    let mut node = node_that_rejected(0);
    assert_eq!(produce(&mut node, PRODUCER + 1, 0), Ok(0));
    let not_leader = Err(ErrorCode::NotLeaderOrFollower);
    let attempts = [1, 1, 1].map(|sequence| produce(&mut node, PRODUCER, sequence));
    assert_eq!(attempts, [not_leader, not_leader, Ok(1)]);
}

#[test]
fn a_rejected_batch_is_forgotten_after_the_request_timeout() {
    let mut node = node_that_rejected(0);
    assert_eq!(produce(&mut node, PRODUCER + 1, 0), Ok(0));
    node.advance_ms(30_000);
    let attempts = [1, 1].map(|sequence| produce(&mut node, PRODUCER, sequence));
    assert_eq!(attempts, [Err(ErrorCode::NotLeaderOrFollower), Ok(1)]);
}

/// librdkafka's producer would end on a sequence error.
#[test]
fn a_producer_continues_its_sequence_in_a_recreated_topic() {
    let mut node = node_that_rejected(0);
    assert_eq!(produce(&mut node, PRODUCER, 0), Ok(0));
    let request = DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    let connection = node.connect();
    assert_eq!(
        node.request(connection, 5, &request).responses[0].error_code,
        0
    );
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    let attempts = [1, 1].map(|sequence| produce(&mut node, PRODUCER, sequence));
    assert_eq!(attempts, [Err(ErrorCode::NotLeaderOrFollower), Ok(0)]);
}
