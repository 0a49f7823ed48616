//! Tests the effect of individual configuration keys, as seen by clients and other nodes. Each test sets keys and
//! advances time.

mod failures;
mod groups;
mod logs;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_base::{ErrorCode, Uuid};
use milena_broker::peers::{CallError, PeerCall, PeerChannel, RawResponse};
use milena_broker::requests::ConnectionId;
use milena_broker::storage::Workers;
use milena_config::{NodeConfig, Properties};
use milena_connection::call;
use milena_disk::{Disk, Op, SimDisk};
use milena_protocol::*;

use crate::memory::{TOPIC, first_produce_request, init_producer};
use crate::replica::CLUSTER;
use crate::start::NODE;
use crate::test_node::TestNode;

pub const BROKER_LISTENER: usize = 0;
pub const CONTROLLER_LISTENER: usize = 1;
const OFFSETS_TOPIC: &str = "__consumer_offsets";
const TRANSACTION_TOPIC: &str = "__transaction_state";
const DATA_DIR: &str = "/data";
/// The other broker, which is registered but never responds.
pub const OTHER_BROKER: i32 = 2;
/// One heartbeat keeps it alive for the whole test.
pub const LONG_SESSION_CONFIG: &str = "broker.session.timeout.ms=3600000\n";

/// Registers the other broker. If it does not `serve`, it is in no ISR.
pub fn register_other_broker(node: &mut TestNode, is_serving: bool) {
    register_broker(node, OTHER_BROKER, None, is_serving);
}

pub fn register_broker(node: &mut TestNode, id: i32, rack: Option<&'static str>, is_serving: bool) {
    register_process(node, id, rack, Uuid::from_parts(5, 5), is_serving);
}

/// With a new `incarnation_id`, the broker returns from a crash.
pub fn register_process(
    node: &mut TestNode,
    id: i32,
    rack: Option<&'static str>,
    incarnation_id: Uuid,
    is_serving: bool,
) {
    let features = milena_metadata::supported_features().into_iter();
    let features = features.map(|(name, range)| broker_registration_request::Feature {
        name: name.into(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    let registration = BrokerRegistrationRequest {
        broker_id: id,
        cluster_id: CLUSTER.into(),
        incarnation_id,
        listeners: vec![broker_registration_request::Listener {
            name: "PLAINTEXT".into(),
            host: format!("n{id}").into(),
            port: 9092,
            ..Default::default()
        }],
        rack: rack.map(Into::into),
        features: features.collect(),
        log_dirs: vec![Uuid::from_parts(6, 4 + id as u64)],
        ..Default::default()
    };
    node.listener = CONTROLLER_LISTENER;
    let connection = node.connect();
    let registered = node.request(connection, 4, &registration);
    assert_eq!(registered.error_code, 0);
    if is_serving {
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: registered.broker_epoch,
            current_metadata_offset: registered.broker_epoch,
            ..Default::default()
        };
        assert!(!node.request(connection, 1, &heartbeat).is_fenced);
    }
    node.listener = BROKER_LISTENER;
}

/// Creates a topic whose partitions all have these replicas. The first one is the leader.
pub fn create_topic_on(node: &mut TestNode, name: &'static str, partitions: i32, replicas: &[i32]) {
    let assigned = |partition_index| create_topics_request::CreatableReplicaAssignment {
        partition_index,
        broker_ids: replicas.to_vec(),
    };
    let topic = create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..partitions).map(assigned).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 7, &request);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    node.advance_ms(100);
}

/// Sets one dynamic config of a resource (2 is a topic, 4 a broker, 16 a metrics subscription).
pub fn set_config(
    node: &mut TestNode,
    connection: ConnectionId,
    kind: i8,
    resource: &'static str,
    key: &'static str,
    value: String,
) {
    let config = incremental_alter_configs_request::AlterableConfig {
        name: key.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: resource.into(),
            configs: vec![config],
        }],
        ..Default::default()
    };
    let response = node.request(connection, 1, &request);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

#[test]
fn a_controller_does_not_take_a_null_value_for_a_deletion() {
    let node = &mut TestNode::start("");
    create_topic_on(node, TOPIC, 1, &[1]);
    let config = incremental_alter_configs_request::AlterableConfig {
        name: "retention.ms".into(),
        value: None,
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.into(),
            configs: vec![config],
        }],
        ..Default::default()
    };

    node.listener = CONTROLLER_LISTENER;
    let connection = node.connect();
    let response = node.request(connection, 1, &request);
    assert_eq!(
        response.responses[0].error_code,
        ErrorCode::InvalidRequest.code()
    );
}

/// Sends a request, and returns the response and its latency in milliseconds.
pub fn timed_request<R: Request>(
    node: &mut TestNode,
    version: i16,
    request: &R,
) -> (R::Response, u128) {
    let (connection, sent_at) = (node.connect(), node.now);
    let response = node.request(connection, version, request);
    (response, node.now.mono.since(sent_at.mono).as_millis())
}

/// Decodes a request to another node.
pub fn decode_call<R: Request>(call: &PeerCall) -> R {
    let version = R::API_KEY.max_version();
    let frame = call.request.encode_frame(version, 0, None).unwrap();
    let (_, _, body) = call::parse_request(frame.slice(4..)).unwrap().unwrap();
    R::decode(&mut Reader::new(body), version).unwrap()
}

/// The requests of one API to other nodes, each with its send time and timeout in milliseconds.
pub fn sent_calls(node: &TestNode, api: ApiKey) -> Vec<(u64, u128, &PeerCall)> {
    let calls = node
        .peer_calls
        .iter()
        .filter(|(_, call)| call.request.api() == api);
    calls
        .map(|(at, call)| {
            let timeout_ms = call.deadline.since(at.mono).as_millis();
            (at.mono.as_millis(), timeout_ms, call)
        })
        .collect()
}

// Sees: replica.fetch.min.bytes, replica.fetch.wait.max.ms, replica.socket.timeout.ms, num.replica.fetchers
#[test]
fn replica_fetches_follow_the_replica_fetch_configs() {
    let keys = "
replica.fetch.min.bytes=7
replica.fetch.wait.max.ms=70
replica.socket.timeout.ms=1234
num.replica.fetchers=3
";
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}{keys}"));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 6, &[OTHER_BROKER, 1]);
    let fetches = sent_calls(&node, ApiKey::Fetch);
    let channels: BTreeSet<PeerChannel> = fetches.iter().map(|(_, _, call)| call.channel).collect();
    assert_eq!(channels, (0..3).map(PeerChannel::Fetch).collect());
    for (_, timeout_ms, call) in fetches {
        let fetch: FetchRequest = decode_call(call);
        assert_eq!(
            (fetch.min_bytes, fetch.max_wait_ms, timeout_ms),
            (7, 70, 1234)
        );
    }
}

/// Responds that the leader's log starts after this node's log ends.
fn respond_with_snapshot_id(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return Err(CallError::Unknown);
    }
    let partition = fetch_response::PartitionData {
        current_leader: fetch_response::LeaderIdAndEpoch {
            leader_id: OTHER_BROKER,
            leader_epoch: 5,
        },
        snapshot_id: fetch_response::SnapshotId {
            end_offset: 10,
            epoch: 4,
        },
        ..Default::default()
    };
    let response = FetchResponse {
        responses: vec![fetch_response::FetchableTopicResponse {
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    Ok(fetch_response_bytes(&response))
}

/// Encodes another node's response to a fetch.
pub fn fetch_response_bytes(response: &FetchResponse) -> RawResponse {
    response_bytes::<FetchRequest>(response)
}

pub fn response_bytes<R: Request>(response: &R::Response) -> RawResponse {
    let version = R::API_KEY.max_version();
    let mut writer = Writer::new();
    let header = ResponseHeader { correlation_id: 0 };
    header.encode(&mut writer, 1).unwrap();
    response.encode(&mut writer, version).unwrap();
    RawResponse::new(version, writer.into_bytes().unwrap())
}

/// Votes for the other node, announces it as the quorum's leader, and returns the connection.
pub fn follow_other_voter(node: &mut TestNode) -> ConnectionId {
    node.listener = CONTROLLER_LISTENER;
    let connection = node.connect();
    // Without this vote, a voter with an empty log would stay out of elections until it has caught up.
    let candidate = vote_request::PartitionData {
        replica_id: OTHER_BROKER,
        replica_epoch: 5,
        ..Default::default()
    };
    let vote = VoteRequest {
        topics: vec![vote_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![candidate],
        }],
        ..Default::default()
    };
    node.request(connection, 0, &vote);

    let elected = begin_quorum_epoch_request::PartitionData {
        leader_id: OTHER_BROKER,
        leader_epoch: 5,
        ..Default::default()
    };
    let request = BeginQuorumEpochRequest {
        topics: vec![begin_quorum_epoch_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![elected],
        }],
        ..Default::default()
    };
    node.request(connection, 0, &request);
    connection
}

// Sees: controller.quorum.fetch.max.bytes, controller.quorum.fetch.snapshot.max.bytes
// Sees: controller.quorum.request.timeout.ms, controller.quorum.retry.backoff.ms
// Sees: controller.quorum.election.backoff.max.ms
#[test]
fn raft_requests_follow_the_quorum_configs() {
    let keys = "
controller.quorum.voters=1@n1:9093,2@n2:9093,3@n3:9093
controller.quorum.fetch.max.bytes=1111
controller.quorum.fetch.snapshot.max.bytes=2222
controller.quorum.request.timeout.ms=1234
controller.quorum.retry.backoff.ms=77
controller.quorum.election.backoff.max.ms=800
";
    let mut node =
        TestNode::start_without_waiting(Arc::new(SimDisk::new(1)), Path::new(DATA_DIR), keys);
    node.peer_responder = respond_with_snapshot_id;
    let connection = follow_other_voter(&mut node);
    node.advance_ms(100);
    let (_, timeout_ms, fetch) = sent_calls(&node, ApiKey::Fetch)[0];
    assert_eq!(
        (decode_call::<FetchRequest>(fetch).max_bytes, timeout_ms),
        (1111, 1234)
    );
    let attempts = sent_calls(&node, ApiKey::FetchSnapshot);
    assert_eq!(
        decode_call::<FetchSnapshotRequest>(attempts[0].2).max_bytes,
        2222
    );
    assert_eq!(attempts[1].0 - attempts[0].0, 77);

    // The second preferred successor leaves half of the time to the first.
    let resigned = end_quorum_epoch_request::PartitionData {
        leader_id: OTHER_BROKER,
        leader_epoch: 5,
        preferred_successors: vec![3, 1],
        ..Default::default()
    };
    let request = EndQuorumEpochRequest {
        topics: vec![end_quorum_epoch_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![resigned],
        }],
        ..Default::default()
    };
    node.clear_results();
    let resigned_at = node.now.mono.as_millis();
    node.request(connection, 0, &request);
    node.advance_ms(500);
    assert_eq!(sent_calls(&node, ApiKey::Vote)[0].0 - resigned_at, 400);
}

// Sees: security.inter.broker.protocol
#[test]
fn brokers_reach_each_other_by_the_listener_of_their_protocol() {
    let config_with = |protocol: &str| {
        let line = format!("security.inter.broker.protocol={protocol}\n");
        let text = [NODE, line.as_bytes()].concat();
        NodeConfig::from_properties(&Properties::parse(&text).unwrap())
    };
    let (config, _) = config_with("PLAINTEXT").unwrap();
    assert_eq!(config.inter_broker_listener(), "PLAINTEXT");
    let error = config_with("SSL").unwrap_err().to_string();
    assert!(error.contains("listener SSL is not advertised"), "{error}");
}

fn commit_offset(node: &mut TestNode) -> (i16, u128) {
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit_request::OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![offset_commit_request::OffsetCommitRequestPartition {
                committed_offset: 9,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let (response, elapsed_ms) = timed_request(node, 8, &request);
    (response.topics[0].partitions[0].error_code, elapsed_ms)
}

fn committed_offset(node: &mut TestNode) -> i64 {
    let request = OffsetFetchRequest {
        group_id: "g".into(),
        topics: Some(vec![offset_fetch_request::OffsetFetchRequestTopic {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        }]),
        ..Default::default()
    };
    let response = timed_request(node, 7, &request).0;
    response.topics[0].partitions[0].committed_offset
}

// Sees: offsets.retention.minutes, offsets.retention.check.interval.ms
#[test]
fn offsets_expire_after_their_retention_when_it_is_checked() {
    let keys = "
offsets.retention.minutes=2
offsets.retention.check.interval.ms=10000
";
    let mut node = TestNode::start(keys);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    create_topic_on(&mut node, OFFSETS_TOPIC, 1, &[1]);
    assert_eq!(commit_offset(&mut node).0, 0);
    node.advance_ms(119_000);
    assert_eq!(committed_offset(&mut node), 9);
    node.advance_ms(12_000);
    assert_eq!(committed_offset(&mut node), -1);
}

// Sees: offsets.commit.timeout.ms, request.timeout.ms
#[test]
fn coordinator_writes_time_out_as_configured() {
    let keys = "
offsets.commit.timeout.ms=1500
request.timeout.ms=2500
";
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}{keys}"));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    for topic in [OFFSETS_TOPIC, TRANSACTION_TOPIC] {
        create_topic_on(&mut node, topic, 1, &[1, OTHER_BROKER]);
    }
    let timeout_code = ErrorCode::CoordinatorNotAvailable.code();
    assert_eq!(commit_offset(&mut node), (timeout_code, 1500));
    let request = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 10_000,
        ..Default::default()
    };
    let (response, elapsed_ms) = timed_request(&mut node, 4, &request);
    assert_eq!((response.error_code, elapsed_ms), (timeout_code, 2500));
}

/// The previous transaction's markers do not reach the other broker.
// Sees: add.partitions.to.txn.retry.backoff.ms, add.partitions.to.txn.retry.backoff.max.ms
#[test]
fn concurrent_transactions_is_retried_for_the_configured_time() {
    let keys = "
add.partitions.to.txn.retry.backoff.ms=300
add.partitions.to.txn.retry.backoff.max.ms=700
";
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}{keys}"));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    create_topic_on(&mut node, "there", 1, &[OTHER_BROKER]);
    create_topic_on(&mut node, TRANSACTION_TOPIC, 1, &[1]);
    let connection = node.connect();
    let name = Str::from("x");
    let (id, epoch) = init_producer(&mut node, connection, Some(name.clone()));
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: name.clone(),
        v3_and_below_producer_id: id,
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: vec![add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: "there".into(),
            partitions: vec![0],
        }],
        ..Default::default()
    };
    node.request(connection, 3, &request);
    let request = EndTxnRequest {
        transactional_id: name.clone(),
        producer_id: id,
        producer_epoch: epoch,
        committed: true,
    };
    let ended = node.request(connection, 5, &request);
    assert_eq!(ended.error_code, 0);
    let next = (ended.producer_id, ended.producer_epoch);
    let (response, elapsed_ms) = timed_request(
        &mut node,
        12,
        &first_produce_request(Some(name), next, b"value"),
    );
    assert_ne!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(
        elapsed_ms, 900,
        "the third try is the first one after 700 ms"
    );
}

fn log_end_offset(node: &mut TestNode, topic: &'static str) -> i64 {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![list_offsets_request::ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![list_offsets_request::ListOffsetsPartition {
                timestamp: -1,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    timed_request(node, 5, &request).0.topics[0].partitions[0].offset
}

/// Each resolution of a regular expression writes a record.
// Sees: group.consumer.regex.refresh.interval.ms
#[test]
fn a_regex_subscription_is_refreshed_at_the_configured_interval() {
    let mut node = TestNode::start("group.consumer.regex.refresh.interval.ms=20000\n");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    create_topic_on(&mut node, OFFSETS_TOPIC, 1, &[1]);
    let mut epoch = 0;
    let mut heartbeat = |node: &mut TestNode| {
        let is_join = epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch: epoch,
            rebalance_timeout_ms: if is_join { 10_000 } else { -1 },
            subscribed_topic_regex: is_join.then(|| "t.*".into()),
            topic_partitions: is_join.then(Vec::new),
            ..Default::default()
        };
        let response = timed_request(node, 1, &request).0;
        assert_eq!(response.error_code, 0, "{response:?}");
        epoch = response.member_epoch;
        node.advance_ms(1000);
        log_end_offset(node, OFFSETS_TOPIC)
    };
    (0..5).for_each(|_| _ = heartbeat(&mut node));
    let stable_end = heartbeat(&mut node);
    node.advance_ms(12_000);
    assert_eq!(heartbeat(&mut node), stable_end, "after 18 s");
    node.advance_ms(3000);
    assert_eq!(heartbeat(&mut node), stable_end + 1, "after 22 s");
}

/// The rate is averaged over the retained windows, so an oversized fetch counts until its window expires.
// Sees: replication.quota.window.num, replication.quota.window.size.seconds
#[test]
fn the_replication_quota_uses_the_configured_windows() {
    let keys = "
replication.quota.window.num=2
replication.quota.window.size.seconds=2
";
    let mut node = TestNode::start(keys);
    register_other_broker(&mut node, false);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let connection = node.connect();
    let replicas = "leader.replication.throttled.replicas";
    set_config(&mut node, connection, 2, TOPIC, replicas, "*".into());
    set_config(
        &mut node,
        connection,
        4,
        "1",
        "leader.replication.throttled.rate",
        "1000".into(),
    );
    let producer = init_producer(&mut node, connection, None);
    let produced = node.request(
        connection,
        9,
        &first_produce_request(None, producer, &[0; 5000]),
    );
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    let fetched_bytes = |node: &mut TestNode| {
        let request = FetchRequest {
            replica_id: OTHER_BROKER,
            topics: vec![fetch_request::FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![fetch_request::FetchPartition {
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = timed_request(node, 11, &request).0;
        match &response.responses[0].partitions[0].records {
            Some(Records::Bytes(bytes)) => bytes.len(),
            _ => 0,
        }
    };
    assert!(fetched_bytes(&mut node) > 5000);
    node.advance_ms(3900);
    assert_eq!(
        fetched_bytes(&mut node),
        0,
        "two windows of two seconds are not over"
    );
    node.advance_ms(200);
    assert!(fetched_bytes(&mut node) > 5000);
}

// Sees: log.flush.scheduler.interval.ms
#[test]
fn logs_are_flushed_if_the_scheduler_interval_is_set() {
    for (key, flushed) in [("", 0), ("log.flush.scheduler.interval.ms=2000\n", 1)] {
        let mut node = TestNode::start(key);
        create_topic_on(&mut node, TOPIC, 1, &[1]);
        let connection = node.connect();
        let producer = init_producer(&mut node, connection, None);
        node.request(
            connection,
            9,
            &first_produce_request(None, producer, b"value"),
        );
        let recovery_point = |node: &TestNode| {
            let open = node.parts.broker.partitions.all_open();
            let (_, hosted) = open
                .iter()
                .find(|(_, hosted)| &*hosted.partition.name.topic == TOPIC)
                .unwrap();
            hosted.partition.reader().recovery_point().0
        };
        assert_eq!(recovery_point(&node), 0);
        node.advance_ms(4100);
        assert_eq!(recovery_point(&node), flushed, "{key}");
    }
}

// Sees: metadata.log.segment.bytes, metadata.log.segment.ms
#[test]
fn the_metadata_log_rolls_by_the_configured_size_and_age() {
    let disk = SimDisk::new(1);
    let keys = "
metadata.log.segment.bytes=8388608
metadata.log.segment.ms=60000
";
    let mut node = TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA_DIR), keys);
    let segments = || {
        let dir = Path::new(DATA_DIR).join("__cluster_metadata-0");
        let files = disk.list(&dir).unwrap().into_iter();
        files.filter(|file| file.name.ends_with(".log")).count()
    };
    let connection = node.connect();
    let write = |node: &mut TestNode, i: usize| {
        let value = ["a", "b"][i % 2].repeat(30_000);
        set_config(node, connection, 16, "s", "metrics", value);
    };
    (0..300).for_each(|i| write(&mut node, i));
    assert_eq!(segments(), 2, "9 MB");
    node.advance_ms(60_000);
    write(&mut node, 300);
    assert_eq!(segments(), 3, "a minute");
}

// Sees: metadata.log.max.record.bytes.between.snapshots
#[test]
fn a_metadata_snapshot_is_written_after_the_configured_bytes() {
    let disk = SimDisk::new(1);
    let key = "metadata.log.max.record.bytes.between.snapshots=20000\n";
    let mut node = TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA_DIR), key);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    let snapshots = || {
        let dir = Path::new(DATA_DIR).join("__cluster_metadata-0");
        let names = disk.list(&dir).unwrap().into_iter().map(|file| file.name);
        let mut names: Vec<String> = names.filter(|name| name.contains(".checkpoint")).collect();
        names.sort();
        names
    };
    assert_eq!(snapshots().len(), 1, "that of the format");
    let connection = node.connect();
    set_config(
        &mut node,
        connection,
        16,
        "s",
        "metrics",
        "a".repeat(30_000),
    );
    node.advance_ms(1000);
    let names = snapshots();
    assert_eq!(names.len(), 2, "{names:?}");
    assert!(names[1].ends_with(".checkpoint"), "{names:?}");
    drop(node);

    let disk = Arc::new(disk.fork(1));
    let mut node = TestNode::start_on(disk, Path::new(DATA_DIR), "");
    assert_eq!(
        log_end_offset(&mut node, TOPIC),
        0,
        "the topic is in the snapshot"
    );
}

/// Runs the work sequentially, and records the requested parallelism.
#[derive(Default)]
struct RecordingWorkers(AtomicUsize);

impl Workers for RecordingWorkers {
    fn run(&self, parallelism: usize, count: usize, job: &(dyn Fn(usize) + Sync)) {
        self.0.store(parallelism, Ordering::Relaxed);
        (0..count).for_each(job);
    }
}

// Sees: num.recovery.threads.per.data.dir
#[test]
fn logs_are_closed_in_parallel_by_the_recovery_threads() {
    let mut node = TestNode::start("num.recovery.threads.per.data.dir=3\n");
    create_topic_on(&mut node, TOPIC, 5, &[1]);
    let workers = Arc::new(RecordingWorkers::default());
    let partitions = &node.parts.broker.partitions;
    partitions.set_workers(workers.clone());
    partitions.close(node.now);
    assert_eq!(workers.0.load(Ordering::Relaxed), 3);
}

// Sees: offsets.load.buffer.size
#[test]
fn offsets_are_loaded_with_the_configured_buffer_size() {
    const COMMITS: u64 = 20;
    let disk = SimDisk::new(1);
    let mut node = TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA_DIR), "");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    create_topic_on(&mut node, OFFSETS_TOPIC, 1, &[1]);
    for _ in 0..COMMITS {
        assert_eq!(commit_offset(&mut node).0, 0);
    }
    drop(node);
    let [small_buffer_reads, large_buffer_reads] = [1, 1 << 20].map(|bytes| {
        let disk = disk.fork(1);
        let key = format!("offsets.load.buffer.size={bytes}\n");
        let mut node = TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA_DIR), &key);
        assert_eq!(committed_offset(&mut node), 9);
        disk.calls(Op::Read)
    });
    assert!(
        small_buffer_reads >= large_buffer_reads + COMMITS - 1,
        "{small_buffer_reads} reads, {large_buffer_reads}"
    );
}

// Sees: telemetry.max.bytes
#[test]
fn get_telemetry_subscriptions_returns_telemetry_max_bytes() {
    let mut node = TestNode::start("telemetry.max.bytes=700\n");
    let connection = node.connect();
    let response = node.request(connection, 0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!(
        (response.error_code, response.telemetry_max_bytes),
        (0, 700)
    );
}
