//! Tests the lag metrics, in records and in time, for locally and remotely led partitions.

use std::sync::Arc;

use milena_base::{ErrorCode, Timestamp};
use milena_broker::lag::{LagSnapshot, UncommittedLag};
use milena_broker::mailbox::LagSamplerEvent;
use milena_broker::peers::{CallError, PeerCall, PeerChannel, RawResponse};
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, ControlType, NewRecord, marker_batch};
use milena_testkit::layout;

use crate::keys::{create_topic_on, decode_call, register_other_broker};
use crate::memory::{Producer, TOPIC, begin_transaction, create_coordinators, create_topic};
use crate::test_node::TestNode;

const BASE_CONFIG: &str = "
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
";
/// A topic that the other broker leads.
const REMOTE_TOPIC: &str = "far";
/// Its end offset and the timestamp of its records.
const REMOTE_END_OFFSET: i64 = 50;
const REMOTE_TIMESTAMP: i64 = 1_000;

fn batch(count: usize, timestamp: i64) -> Records {
    let mut builder = BatchBuilder::new(Codec::NONE);
    for _ in 0..count {
        let record = NewRecord {
            timestamp: Timestamp(timestamp),
            value: Some(b"x"),
            ..Default::default()
        };
        builder.append(record).unwrap();
    }
    Records::Bytes(builder.build().to_bytes())
}

fn produce(node: &mut TestNode, count: usize, timestamp: i64) {
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 1_000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(batch(count, timestamp)),
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 9, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn commit(node: &mut TestNode, topic: &'static str, committed_offset: i64) {
    commit_in(node, topic, 0, committed_offset);
}

fn commit_in(
    node: &mut TestNode,
    topic: &'static str,
    partition_index: i32,
    committed_offset: i64,
) {
    let partition = OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 8, &request);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Reads the metrics once a minute for so long.
fn scrape_for(node: &mut TestNode, seconds: u64) -> Arc<LagSnapshot> {
    for _ in 0..seconds.div_ceil(60) {
        node.post(LagSamplerEvent::MetricsRequested);
        node.advance_ms(1_000 * seconds.min(60));
    }
    node.parts.broker.lag_samples.newest().unwrap()
}

/// Offset, lag, and lag in whole seconds, of the group's only partition.
fn position_of(node: &TestNode, snapshot: &LagSnapshot) -> (i64, Option<i64>, Option<i64>) {
    let positions: Vec<_> = snapshot.group_positions(node.now).collect();
    let [position] = positions[..] else {
        panic!("{positions:?}");
    };
    assert_eq!((position.group, position.partition), ("g", 0));
    let seconds = position.lag_seconds.map(|seconds| seconds.round() as i64);
    (position.offset, position.lag, seconds)
}

#[test]
fn lag_is_measured_in_records_and_by_the_brokers_clock() {
    let mut node = node_with_lag_of_two("");
    node.advance_ms(600_000);
    assert!(
        node.parts.broker.lag_samples.newest().is_none(),
        "no scrape"
    );

    // Records that predate the first sample are dated by their timestamps.
    let snapshot = scrape_for(&mut node, 10);
    assert_eq!(position_of(&node, &snapshot), (1, Some(2), Some(610)));
    assert_eq!(snapshot.groups[0].members, 0);

    commit(&mut node, TOPIC, 3);
    let snapshot = scrape_for(&mut node, 10);
    assert_eq!(position_of(&node, &snapshot), (3, Some(0), Some(0)));

    // Its producer's clock has stopped in 1970.
    produce(&mut node, 1, 1);
    let snapshot = scrape_for(&mut node, 120);
    let (_, lag, seconds) = position_of(&node, &snapshot);
    assert_eq!(lag, Some(1));
    assert!((115..=125).contains(&seconds.unwrap()), "{seconds:?}");
}

fn end_transaction(node: &mut TestNode, (id, producer): (Str, Producer), committed: bool) {
    let request = EndTxnRequest {
        transactional_id: id,
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed,
    };
    let connection = node.connect();
    assert_eq!(node.request(connection, 3, &request).error_code, 0);
}

#[test]
fn markers_and_aborted_records_are_not_lag() {
    let mut node = node_with_lag_of_two("");
    let connection = node.connect();
    // Offset 3 is a record, and offset 4 is its marker.
    let transaction = begin_transaction(&mut node, connection, 1);
    end_transaction(&mut node, transaction, true);
    commit(&mut node, TOPIC, 4);
    let snapshot = scrape_for(&mut node, 600);
    assert_eq!(position_of(&node, &snapshot), (4, Some(0), Some(0)));

    let transaction = begin_transaction(&mut node, connection, 2);
    let snapshot = scrape_for(&mut node, 6);
    let (_, lag, seconds) = position_of(&node, &snapshot);
    assert!(lag == Some(2) && seconds <= Some(11), "{lag:?} {seconds:?}");
    end_transaction(&mut node, transaction, false);
    let snapshot = scrape_for(&mut node, 600);
    assert_eq!(position_of(&node, &snapshot), (4, Some(0), Some(0)));

    // The time lag is the age of the new record, not that of the first marker.
    produce(&mut node, 1, 1);
    let snapshot = scrape_for(&mut node, 60);
    let (_, lag, seconds) = position_of(&node, &snapshot);
    assert_eq!(lag, Some(4));
    assert!((55..=65).contains(&seconds.unwrap()), "{seconds:?}");
}

#[test]
fn an_offset_beyond_the_end_has_no_lag() {
    let mut node = node_with_lag_of_two("");
    for (offset, lag) in [(3, Some(0)), (4, None)] {
        commit(&mut node, TOPIC, offset);
        let snapshot = scrape_for(&mut node, 10);
        assert_eq!(position_of(&node, &snapshot), (offset, lag, lag));
        let is_beyond_end = snapshot
            .group_positions(node.now)
            .any(|position| position.is_beyond_end);
        assert_eq!(is_beyond_end, lag.is_none());
    }
}

/// The age in minutes and the lag in records of each sample that a client receives.
fn lag_history(node: &mut TestNode) -> Vec<(i16, i64)> {
    let request = OffsetFetchRequest {
        groups: vec![offset_fetch_request::OffsetFetchRequestGroup {
            group_id: "g".into(),
            topics: None,
            ..Default::default()
        }],
        include_lag_history: true,
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 10, &request);
    let samples = response.groups[0].topics[0].lag_history.iter();
    samples.map(|s| (s.minutes_ago, s.records)).collect()
}

fn node_with_lag_of_two(keys: &str) -> TestNode {
    let mut node = TestNode::start(&format!("{BASE_CONFIG}{keys}"));
    let connection = node.connect();
    create_topic(&mut node, connection, TOPIC);
    create_coordinators(&mut node, connection);
    let now = node.now.wall.0;
    produce(&mut node, 3, now);
    commit(&mut node, TOPIC, 1);
    node
}

#[test]
fn a_node_with_a_console_keeps_the_lag_of_the_last_hour() {
    let mut node = node_with_lag_of_two("console.listener=localhost:9080\n");
    node.advance_ms(60 * 60_000);
    commit(&mut node, TOPIC, 3);
    node.advance_ms(10 * 60_000);
    let samples = lag_history(&mut node);
    for minutes_ago in (1..=9).chain(11..=60) {
        let records = if minutes_ago < 10 { 0 } else { 2 };
        assert!(
            samples.contains(&(minutes_ago, records)),
            "{minutes_ago}: {samples:?}"
        );
    }
    assert_eq!(samples[0].0, 60);
}

#[test]
fn a_node_without_a_console_keeps_the_lag_once_it_was_requested() {
    let mut node = node_with_lag_of_two("");
    node.advance_ms(5 * 60_000);
    assert_eq!(lag_history(&mut node), []);
    node.advance_ms(3 * 60_000);
    assert_eq!(lag_history(&mut node)[..3], [(3, 2), (2, 2), (1, 2)]);
}

fn uncommitted_lag(node: &mut TestNode) -> (usize, Option<i64>) {
    let snapshot = scrape_for(node, 10);
    let lags = Vec::from_iter(snapshot.uncommitted_lags());
    let [
        (
            "g",
            _,
            UncommittedLag {
                partitions,
                records,
            },
        ),
    ] = lags[..]
    else {
        panic!("{lags:?}");
    };
    (partitions, records)
}

#[test]
fn partitions_without_an_offset_are_counted_apart_and_charted() {
    let mut node = TestNode::start(&format!("{BASE_CONFIG}console.listener=localhost:9080\n"));
    let connection = node.connect();
    create_coordinators(&mut node, connection);
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    let now = node.now.wall.0;
    produce(&mut node, 7, now);
    commit_in(&mut node, TOPIC, 1, 0);
    assert_eq!(uncommitted_lag(&mut node), (1, Some(7)));
    node.advance_ms(120_000);
    assert!(lag_history(&mut node).contains(&(1, 7)));
    commit(&mut node, TOPIC, 5);
    assert_eq!(uncommitted_lag(&mut node), (0, Some(0)));
}

/// Each partition of the other broker starts at offset 20.
fn respond_with_offsets(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::ListOffsets {
        return Err(CallError::Unknown);
    }
    let request: ListOffsetsRequest = decode_call(call);
    let partitions = request.topics[0].partitions.iter().map(|it| {
        list_offsets_response::ListOffsetsPartitionResponse {
            partition_index: it.partition_index,
            offset: if it.timestamp == -2 {
                20
            } else {
                REMOTE_END_OFFSET
            },
            ..Default::default()
        }
    });
    let topic = list_offsets_response::ListOffsetsTopicResponse {
        name: REMOTE_TOPIC.into(),
        partitions: partitions.collect(),
    };
    encode_response::<ListOffsetsRequest>(&ListOffsetsResponse {
        topics: vec![topic],
        ..Default::default()
    })
}

#[test]
fn remote_partitions_without_an_offset_count_from_their_start_or_are_unknown() {
    let mut node = TestNode::start(BASE_CONFIG);
    let connection = node.connect();
    create_coordinators(&mut node, connection);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, REMOTE_TOPIC, 3, &[2]);
    node.peer_responder = respond_with_offsets;
    commit(&mut node, REMOTE_TOPIC, 45);
    assert_eq!(uncommitted_lag(&mut node), (2, Some(60)));
    node.peer_responder = |_| Err(CallError::Unknown);
    assert_eq!(uncommitted_lag(&mut node), (2, None));
}

/// The other broker's responses about its partition.
fn respond_as_leader(call: &PeerCall) -> Result<RawResponse, CallError> {
    match call.request.api() {
        ApiKey::ListOffsets => {
            let partition = list_offsets_response::ListOffsetsPartitionResponse {
                offset: REMOTE_END_OFFSET,
                ..Default::default()
            };
            let topic = list_offsets_response::ListOffsetsTopicResponse {
                name: REMOTE_TOPIC.into(),
                partitions: vec![partition],
            };
            let topics = vec![topic];
            encode_response::<ListOffsetsRequest>(&ListOffsetsResponse {
                topics,
                ..Default::default()
            })
        }
        ApiKey::Fetch => remote_fetch_response(batch(1, REMOTE_TIMESTAMP), 0),
        _ => Err(CallError::Unknown),
    }
}

fn remote_fetch_response(records: Records, error_code: i16) -> Result<RawResponse, CallError> {
    let partition = fetch_response::PartitionData {
        error_code,
        high_watermark: REMOTE_END_OFFSET,
        last_stable_offset: REMOTE_END_OFFSET,
        records: Some(records),
        ..Default::default()
    };
    let topic = fetch_response::FetchableTopicResponse {
        topic: REMOTE_TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    encode_response::<FetchRequest>(&FetchResponse {
        responses: vec![topic],
        ..Default::default()
    })
}

/// The last offset of the partition is a marker.
fn respond_with_marker(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return respond_as_leader(call);
    }
    let marker = marker_batch(ControlType::Commit, 1, 0, 0, Timestamp(REMOTE_TIMESTAMP));
    let mut bytes = marker.unwrap().to_bytes().to_vec();
    bytes[layout::BASE_OFFSET].copy_from_slice(&(REMOTE_END_OFFSET - 1).to_be_bytes());
    remote_fetch_response(Records::Bytes(bytes.into()), 0)
}

/// Retention has deleted everything, so the log starts at its end.
fn respond_out_of_range(call: &PeerCall) -> Result<RawResponse, CallError> {
    match call.request.api() {
        ApiKey::Fetch => remote_fetch_response(
            batch(1, REMOTE_TIMESTAMP),
            ErrorCode::OffsetOutOfRange.code(),
        ),
        _ => respond_as_leader(call),
    }
}

#[test]
fn a_marker_at_a_remote_leader_is_not_lag_even_if_it_was_deleted() {
    for leader in [respond_with_marker, respond_out_of_range] {
        let mut node = TestNode::start(BASE_CONFIG);
        let connection = node.connect();
        create_coordinators(&mut node, connection);
        register_other_broker(&mut node, true);
        create_topic_on(&mut node, REMOTE_TOPIC, 1, &[2]);
        node.peer_responder = leader;
        commit(&mut node, REMOTE_TOPIC, REMOTE_END_OFFSET - 1);
        let snapshot = scrape_for(&mut node, 12);
        assert_eq!(
            position_of(&node, &snapshot),
            (REMOTE_END_OFFSET - 1, Some(0), Some(0))
        );
    }
}

fn encode_response<R: Request>(body: &R::Response) -> Result<RawResponse, CallError> {
    // The last one in which a fetch names topics.
    let version = R::API_KEY.max_version().min(12);
    let mut writer = Writer::new();
    let header = ResponseHeader { correlation_id: 0 };
    header.encode(&mut writer, 1).unwrap();
    body.encode(&mut writer, version).unwrap();
    Ok(RawResponse::new(version, writer.into_bytes().unwrap()))
}

#[test]
fn a_remote_leader_is_queried_while_the_metrics_are_scraped() {
    let mut node = TestNode::start(BASE_CONFIG);
    let connection = node.connect();
    create_coordinators(&mut node, connection);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, REMOTE_TOPIC, 1, &[2]);
    node.peer_responder = respond_as_leader;
    commit(&mut node, REMOTE_TOPIC, 30);
    let snapshot = scrape_for(&mut node, 10);
    let age = (node.now.wall.0 - REMOTE_TIMESTAMP) / 1_000;
    let (offset, lag, seconds) = position_of(&node, &snapshot);
    assert_eq!((offset, lag), (30, Some(20)));
    assert!((age..=age + 1).contains(&seconds.unwrap()), "{seconds:?}");

    node.advance_ms(200_000);
    assert!(node.parts.broker.lag_samples.newest().is_none());
    node.clear_results();
    node.advance_ms(200_000);
    let mut calls = node.peer_calls.iter();
    assert!(calls.all(|(_, call)| call.channel != PeerChannel::LagSampler));
}
