//! Tests that no long poll, backoff or throttle keeps a follower from a partition whose high watermark waits for it.

use milena_base::{ErrorCode, Timestamp};
use milena_broker::peers::{CallError, PeerCall, RawResponse};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{ApiKey, FetchRequest, FetchResponse, ProduceRequest, Records};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, decode_call, fetch_response_bytes,
    register_other_broker, sent_calls, set_config, timed_request,
};
use crate::permission_table::batch;
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const FETCH_VERSION: i16 = 11;
const WAIT_MS: i32 = 5000;

fn node_with_peer() -> TestNode {
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}num.replica.fetchers=1"));
    register_other_broker(&mut node, true);
    node
}

/// A fetch of the empty partition 0. A consumer has the replica id -1.
fn long_poll_fetch(replica_id: i32) -> FetchRequest {
    FetchRequest {
        replica_id,
        max_wait_ms: WAIT_MS,
        min_bytes: 1,
        topics: vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn a_follower_names_the_leader_to_a_producer() {
    let mut node = node_with_peer();
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER, 1]);
    let request = ProduceRequest {
        acks: -1,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(batch(false)),
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 10, &request);
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, ErrorCode::NotLeaderOrFollower.code());
    let leader = &partition.current_leader;
    assert_eq!((leader.leader_id, leader.leader_epoch), (OTHER_BROKER, 0));
    let endpoints = response.node_endpoints.iter();
    assert!(endpoints.map(|node| node.node_id).eq([OTHER_BROKER]));
}

#[test]
fn a_new_leader_completes_the_parked_fetch_of_its_follower_only() {
    let mut node = node_with_peer();
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    node.advance_ms(6000);
    let parked = [OTHER_BROKER, -1].map(|replica_id| {
        let connection = node.connect();
        (
            connection,
            node.send(connection, FETCH_VERSION, &long_poll_fetch(replica_id)),
        )
    });
    let completed = |node: &mut TestNode| {
        parked.map(|(connection, sequence)| node.response_bytes(connection, sequence).is_some())
    };
    create_topic_on(&mut node, "unreplicated", 1, &[1]);
    assert_eq!(completed(&mut node), [false, false]);
    create_topic_on(&mut node, "replicated", 1, &[1, OTHER_BROKER]);
    assert_eq!(completed(&mut node), [true, false]);
}

#[test]
fn the_long_polls_of_a_follower_double_after_a_leader_change() {
    let mut node = node_with_peer();
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let request = long_poll_fetch(OTHER_BROKER);
    let waits = [(); 8].map(|()| timed_request(&mut node, FETCH_VERSION, &request).1);
    assert!(waits[0] < 1000, "{waits:?}");
    for pair in waits.windows(2) {
        assert_eq!(pair[1], (2 * pair[0]).min(WAIT_MS as u128), "{waits:?}");
    }
}

#[test]
fn a_follower_that_joins_the_isr_is_not_left_in_a_long_poll() {
    let mut node = node_with_peer();
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    // The follower does not fetch, so it leaves the ISR.
    node.advance_ms(50_000);
    let (response, elapsed_ms) =
        timed_request(&mut node, FETCH_VERSION, &long_poll_fetch(OTHER_BROKER));
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    assert_eq!(elapsed_ms, 0);
}

/// Responds to a fetch of partition 0 from offset 0, and to no other request.
fn respond_to_first_fetch(call: &PeerCall, data: PartitionData) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return Err(CallError::Unknown);
    }
    let request: FetchRequest = decode_call(call);
    let (topic_id, first) = (request.topics[0].topic_id, &request.topics[0].partitions[0]);
    if (first.partition, first.fetch_offset) != (0, 0) {
        return Err(CallError::Unknown);
    }
    Ok(fetch_response_bytes(&FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id,
            partitions: vec![data],
            ..Default::default()
        }],
        ..Default::default()
    }))
}

fn respond_not_elected(call: &PeerCall) -> Result<RawResponse, CallError> {
    let data = PartitionData {
        error_code: ErrorCode::UnknownLeaderEpoch.code(),
        ..Default::default()
    };
    respond_to_first_fetch(call, data)
}

#[test]
fn the_backoff_doubles_while_a_leader_has_not_applied_its_election() {
    let mut node = node_with_peer();
    node.peer_responder = respond_not_elected;
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER, 1]);
    node.advance_ms(3400);
    let fetches = sent_calls(&node, ApiKey::Fetch);
    let backoffs_ms: Vec<u64> = fetches
        .windows(2)
        .map(|pair| pair[1].0 - pair[0].0)
        .collect();
    assert_eq!(
        backoffs_ms,
        [1, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1000, 1000]
    );
}

fn respond_with_large_record(call: &PeerCall) -> Result<RawResponse, CallError> {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(1),
        value: Some(&[0; 5000]),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let data = PartitionData {
        records: Some(Records::Bytes(builder.build().to_bytes())),
        ..Default::default()
    };
    respond_to_first_fetch(call, data)
}

/// Partition 0 exceeds the rate. Partition 1 has had no response from its leader, as after a leader change.
#[test]
fn an_in_sync_follower_is_not_throttled_before_its_first_response() {
    let mut node = node_with_peer();
    create_topic_on(&mut node, TOPIC, 2, &[OTHER_BROKER, 1]);
    let connection = node.connect();
    let replicas = "follower.replication.throttled.replicas";
    set_config(&mut node, connection, 2, TOPIC, replicas, "*".into());
    let rate = "follower.replication.throttled.rate";
    set_config(&mut node, connection, 4, "1", rate, "10".into());
    node.peer_responder = respond_with_large_record;
    node.advance_ms(3000);
    let fetches = sent_calls(&node, ApiKey::Fetch);
    let last: FetchRequest = decode_call(fetches.last().unwrap().2);
    assert!(last.topics[0].partitions.iter().any(|p| p.partition == 1));
}
