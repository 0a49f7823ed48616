//! Tests the sizes, the cost and the fetch sessions of a follower that catches up.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_auth::Principal;
use milena_base::{ErrorCode, Timestamp};
use milena_broker::mailbox::Action;
use milena_broker::peers::{CallError, PeerCall, PeerChannel, RawResponse};
use milena_broker::requests::{Authorizer, Operation, Resource};
use milena_protocol::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{
    AlterPartitionReassignmentsRequest, ApiKey, FetchRequest, FetchResponse, ProduceRequest,
    Records,
};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, decode_call, fetch_response_bytes,
    register_other_broker, sent_calls, set_config,
};
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const FETCH_VERSION: i16 = 11;
const CONSUMER_REPLICA_ID: i32 = -1;
const VALUE_BYTES: usize = 1000;
const SESSION_ID: i32 = 77;

fn start(keys: &str) -> TestNode {
    let mut node = TestNode::start(&format!(
        "{LONG_SESSION_CONFIG}num.replica.fetchers=1\n{keys}"
    ));
    register_other_broker(&mut node, true);
    node
}

/// Reassigns partition 0 to one more replica, which is out of sync.
fn add_replica(node: &mut TestNode, replicas: [i32; 2]) {
    let partition = ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
    };
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
        }],
        ..Default::default()
    };
    let connection = node.connect();
    assert_eq!(
        node.request(connection, 0, &request).responses[0].partitions[0].error_code,
        0
    );
    node.advance_ms(100);
}

fn catch_up_fetches(node: &TestNode) -> Vec<FetchRequest> {
    let calls = sent_calls(node, ApiKey::Fetch)
        .into_iter()
        .map(|(.., call)| call);
    calls
        .filter(|call| call.channel == PeerChannel::CatchUp(0))
        .map(decode_call)
        .collect()
}

// Sees: replica.fetch.max.bytes, replica.fetch.response.max.bytes
#[test]
fn a_catch_up_fetch_has_the_configured_limits() {
    let mut node =
        start("replica.fetch.max.bytes=3000000\nreplica.fetch.response.max.bytes=40000000");
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER]);
    add_replica(&mut node, [OTHER_BROKER, 1]);
    let first = &catch_up_fetches(&node)[0];
    assert_eq!(first.topics[0].partitions[0].partition_max_bytes, 3_000_000);
    assert_eq!(first.max_bytes, 40_000_000);
}

// Sees: follower.replication.throttled.rate, topic:follower.replication.throttled.replicas
#[test]
fn a_throttled_catch_up_fetch_fits_into_the_quota() {
    let mut node = start("");
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER]);
    let connection = node.connect();
    set_config(
        &mut node,
        connection,
        2,
        TOPIC,
        "follower.replication.throttled.replicas",
        "*".into(),
    );
    set_config(
        &mut node,
        connection,
        4,
        "1",
        "follower.replication.throttled.rate",
        "1000".into(),
    );
    add_replica(&mut node, [OTHER_BROKER, 1]);
    // The rate is measured over 11 windows of a second.
    assert_eq!(catch_up_fetches(&node)[0].max_bytes, 11_000);
}

/// Opens a session for a catch-up fetch, and reports an empty log.
fn respond_with_empty_log(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.channel != PeerChannel::CatchUp(0) {
        return Err(CallError::Unknown);
    }
    let topics = decode_call::<FetchRequest>(call).topics.into_iter();
    let responses = topics.map(|topic| FetchableTopicResponse {
        topic_id: topic.topic_id,
        partitions: vec![PartitionData::default()],
        ..Default::default()
    });
    Ok(fetch_response_bytes(&FetchResponse {
        session_id: SESSION_ID,
        responses: responses.collect(),
        ..Default::default()
    }))
}

#[test]
fn a_fetcher_without_partitions_closes_its_session() {
    let mut node = start("");
    node.peer_responder = respond_with_empty_log;
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER]);
    add_replica(&mut node, [OTHER_BROKER, 1]);
    node.advance_ms(5000);
    let fetches = catch_up_fetches(&node).into_iter();
    let fetches: Vec<_> = fetches
        .map(|f| (f.session_id, f.session_epoch, f.topics.len()))
        .collect();
    assert_eq!(fetches, [(0, 0, 1), (SESSION_ID, -1, 0)]);
}

/// A fetch of these partitions and offsets, whose response holds four batches.
fn fetch_request(
    replica_id: i32,
    (session_id, session_epoch): (i32, i32),
    positions: &[(i32, i64)],
) -> FetchRequest {
    let partitions = positions
        .iter()
        .map(|&(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 3 * VALUE_BYTES as i32 / 2,
            ..Default::default()
        });
    FetchRequest {
        replica_id,
        session_id,
        session_epoch,
        min_bytes: 1,
        max_bytes: 5 * VALUE_BYTES as i32,
        topics: vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[derive(Debug)]
struct DeniesReplication;

impl Authorizer for DeniesReplication {
    fn allows(&self, _: &Principal, _: IpAddr, operation: Operation, _: Resource<'_>) -> bool {
        !matches!(operation, Operation::ClusterAction)
    }
}

#[test]
fn only_an_authorized_follower_gets_a_session_beside_those_of_consumers() {
    let mut node = start("max.incremental.fetch.session.cache.slots=1");
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let connection = node.connect();
    let open_session = |node: &mut TestNode, replica_id| {
        node.request(
            connection,
            FETCH_VERSION,
            &fetch_request(replica_id, (0, 0), &[(0, 0)]),
        )
        .session_id
    };
    let consumer = open_session(&mut node, CONSUMER_REPLICA_ID);
    assert_ne!(consumer, 0);
    node.authorizer = Some(Arc::new(DeniesReplication));
    assert_eq!(open_session(&mut node, OTHER_BROKER), 0);
    node.authorizer = None;
    assert_ne!(open_session(&mut node, OTHER_BROKER), 0);
    let kept = node.request(
        connection,
        FETCH_VERSION,
        &fetch_request(CONSUMER_REPLICA_ID, (consumer, 1), &[]),
    );
    assert_eq!(kept.error_code, ErrorCode::None.code());
    assert_eq!(open_session(&mut node, CONSUMER_REPLICA_ID), 0);
}

/// Counts the reads of partitions, each of which is authorized.
#[derive(Debug, Default)]
pub struct ReadCounter(pub AtomicUsize);

impl Authorizer for ReadCounter {
    fn allows(&self, _: &Principal, _: IpAddr, _: Operation, _: Resource<'_>) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed);
        true
    }
}

fn produce_to_each_partition(node: &mut TestNode, partitions: i32) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(1),
        value: Some(&[0; VALUE_BYTES]),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let batch = builder.build().to_bytes();
    let data = (0..partitions).map(|index| PartitionProduceData {
        index,
        records: Some(Records::Bytes(batch.clone())),
    });
    let request = ProduceRequest {
        acks: 1,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: data.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 9, &request);
    assert!(
        response.responses[0]
            .partition_responses
            .iter()
            .all(|p| p.error_code == 0)
    );
}

/// Fetches two batches of each partition in one session. Returns the partitions in the order of their batches, and the
/// number of reads.
fn fetch_until_caught_up(
    node: &mut TestNode,
    replica_id: i32,
    partitions: i32,
) -> (Vec<i32>, usize) {
    let counter = Arc::new(ReadCounter::default());
    node.authorizer = Some(counter.clone());
    let (connection, mut session_id, mut order) = (node.connect(), 0, Vec::new());
    let mut offsets = vec![0; partitions as usize];
    let mut positions: Vec<_> = (0..partitions).map(|partition| (partition, 0)).collect();
    for epoch in 0..partitions {
        if order.len() == 2 * partitions as usize {
            break;
        }
        let response = node.request(
            connection,
            FETCH_VERSION,
            &fetch_request(replica_id, (session_id, epoch), &positions),
        );
        session_id = response.session_id;
        positions.clear();
        for data in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            if data
                .records
                .as_ref()
                .is_some_and(|records| !records.is_empty())
            {
                let offset = &mut offsets[data.partition_index as usize];
                *offset += 1;
                positions.push((data.partition_index, *offset));
                order.push(data.partition_index);
            }
        }
    }
    (order, counter.0.load(Ordering::Relaxed))
}

#[test]
fn lagging_partitions_take_turns_at_a_linear_cost() {
    const PARTITIONS: i32 = 400;
    let mut node = start("");
    create_topic_on(&mut node, TOPIC, PARTITIONS, &[1, OTHER_BROKER]);
    produce_to_each_partition(&mut node, PARTITIONS);
    produce_to_each_partition(&mut node, PARTITIONS);
    let (order, reads) = fetch_until_caught_up(&mut node, OTHER_BROKER, PARTITIONS);
    assert_eq!(
        order,
        (0..PARTITIONS).chain(0..PARTITIONS).collect::<Vec<_>>()
    );
    // If each of the 234 fetches read all lagging partitions, there would be 150 reads for each partition.
    assert!(reads < 25 * PARTITIONS as usize, "{reads} reads");
}

// Sees: leader.replication.throttled.rate, topic:leader.replication.throttled.replicas
#[test]
fn a_throttled_follower_gets_its_records_once_the_quota_allows_it() {
    let mut node = start("");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    let connection = node.connect();
    set_config(
        &mut node,
        connection,
        2,
        TOPIC,
        "leader.replication.throttled.replicas",
        "*".into(),
    );
    set_config(
        &mut node,
        connection,
        4,
        "1",
        "leader.replication.throttled.rate",
        "10".into(),
    );
    add_replica(&mut node, [1, OTHER_BROKER]);
    (0..3).for_each(|_| produce_to_each_partition(&mut node, 1));
    let has_records = |response: &FetchResponse| {
        let mut all = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        all.any(|data| {
            data.records
                .as_ref()
                .is_some_and(|records| !records.is_empty())
        })
    };
    let first = node.request(
        connection,
        FETCH_VERSION,
        &fetch_request(OTHER_BROKER, (0, 0), &[(0, 0)]),
    );
    assert!(has_records(&first));
    let fetch_has_records = |node: &mut TestNode, epoch, positions: &[(i32, i64)]| {
        has_records(&node.request(
            connection,
            FETCH_VERSION,
            &fetch_request(OTHER_BROKER, (first.session_id, epoch), positions),
        ))
    };
    assert!(!fetch_has_records(&mut node, 1, &[(0, 1)]));
    node.advance_ms(200);
    assert!(!fetch_has_records(&mut node, 2, &[]));
    set_config(
        &mut node,
        connection,
        4,
        "1",
        "leader.replication.throttled.rate",
        "1000000".into(),
    );
    node.advance_ms(200);
    assert!(fetch_has_records(&mut node, 3, &[]));
}

#[test]
fn fetches_queue_one_check_of_the_isr_at_a_time() {
    let mut node = start("");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    add_replica(&mut node, [1, OTHER_BROKER]);
    let connection = node.connect();
    let request = fetch_request(OTHER_BROKER, (0, -1), &[(0, 0)]);
    let posts_check = [(); 3].map(|()| {
        let out = node.handle(connection, FETCH_VERSION, &request);
        out.actions.iter().any(|it| matches!(it, Action::InSync(_)))
    });
    assert_eq!(posts_check, [true, false, false]);
}
