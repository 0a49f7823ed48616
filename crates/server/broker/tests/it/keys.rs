//! Tests the effect of individual configuration keys, as seen by clients and other nodes. Each test sets keys and
//! advances time.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_base::{ErrorCode, Uuid};
use milena_broker::{RawResponse, ConnectionId, PeerChannel, PeerCall, CallError, Workers};
use milena_config::{NodeConfig, Properties};
use milena_connection::call;
use milena_disk::{Disk, Op, SimDisk};
use milena_protocol::*;

use crate::test_node::TestNode;
use crate::memory::{TOPIC, first_batch, init};
use crate::replica::CLUSTER;
use crate::start::NODE;

const BROKERS: usize = 0;
const CONTROLLERS: usize = 1;
const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
const DATA: &str = "/data";
/// The other broker, which is registered but never responds.
pub const OTHER: i32 = 2;
/// One heartbeat keeps it alive for the whole test.
pub const TIMEOUT: &str = "broker.session.timeout.ms=3600000\n";

/// Registers the other broker. If it does not `serve`, it is in no ISR.
pub fn register_other(node: &mut TestNode, serves: bool) {
    let features = milena_metadata::supported_features().into_iter();
    let features = features.map(|(name, range)| broker_registration_request::Feature {
        name: name.into(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    let registration = BrokerRegistrationRequest {
        broker_id: OTHER,
        cluster_id: CLUSTER.into(),
        incarnation_id: Uuid::from_parts(5, 5),
        listeners: vec![broker_registration_request::Listener {
            name: "PLAINTEXT".into(),
            host: "n2".into(),
            port: 9092,
            ..Default::default()
        }],
        features: features.collect(),
        log_dirs: vec![Uuid::from_parts(6, 6)],
        ..Default::default()
    };
    node.listener = CONTROLLERS;
    let on = node.connect();
    let registered = node.request(on, 4, &registration);
    assert_eq!(registered.error_code, 0);
    if serves {
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: OTHER,
            broker_epoch: registered.broker_epoch,
            current_metadata_offset: registered.broker_epoch,
            ..Default::default()
        };
        assert!(!node.request(on, 1, &heartbeat).is_fenced);
    }
    node.listener = BROKERS;
}

/// Creates a topic whose partitions all have these replicas. The first one is the leader.
pub fn create_at(node: &mut TestNode, name: &'static str, partitions: i32, replicas: &[i32]) {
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
    let on = node.connect();
    let response = node.request(on, 7, &request);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    node.pass(100);
}

/// Sets one dynamic config of a resource (2 is a topic, 4 a broker, 16 a metrics subscription).
pub fn set(
    node: &mut TestNode,
    on: ConnectionId,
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
    let response = node.request(on, 1, &request);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Sends a request, and returns the response and its latency in milliseconds.
pub fn timed<R: Request>(node: &mut TestNode, version: i16, request: &R) -> (R::Response, u128) {
    let (on, sent_at) = (node.connect(), node.now);
    let response = node.request(on, version, request);
    (response, node.now.mono.since(sent_at.mono).as_millis())
}

/// Decodes a request to another node.
pub fn read<R: Request>(call: &PeerCall) -> R {
    let version = R::API_KEY.max_version();
    let frame = call.request.frame(version, 0, None).unwrap();
    let (_, _, body) = call::request(frame.slice(4..)).unwrap().unwrap();
    R::decode(&mut Reader::new(body), version).unwrap()
}

/// The requests of one API to other nodes, each with its send time and timeout in milliseconds.
pub fn sent(node: &TestNode, api: ApiKey) -> Vec<(u64, u128, &PeerCall)> {
    let calls = node
        .calls
        .iter()
        .filter(|(_, call)| call.request.api() == api);
    calls
        .map(|(at, call)| {
            let time_limit = call.deadline.since(at.mono).as_millis();
            (at.mono.as_millis(), time_limit, call)
        })
        .collect()
}

#[test]
fn replica_fetches_follow_the_replica_fetch_configs() {
    let keys = "
replica.fetch.min.bytes=7
replica.fetch.wait.max.ms=70
replica.socket.timeout.ms=1234
num.replica.fetchers=3
";
    let mut node = TestNode::start(&format!("{TIMEOUT}{keys}"));
    register_other(&mut node, true);
    create_at(&mut node, TOPIC, 6, &[OTHER, 1]);
    let fetches = sent(&node, ApiKey::Fetch);
    let lanes: BTreeSet<PeerChannel> = fetches.iter().map(|(_, _, call)| call.lane).collect();
    assert_eq!(lanes, (0..3).map(PeerChannel::Fetch).collect());
    for (_, time_limit, call) in fetches {
        let fetch: FetchRequest = read(call);
        assert_eq!(
            (fetch.min_bytes, fetch.max_wait_ms, time_limit),
            (7, 70, 1234)
        );
    }
}

/// Responds that the leader's log starts after this node's log ends.
fn names_a_snapshot(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return Err(CallError::Unknown);
    }
    let partition = fetch_response::PartitionData {
        current_leader: fetch_response::LeaderIdAndEpoch {
            leader_id: OTHER,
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
    Ok(fetched(&response))
}

/// Encodes another node's response to a fetch.
pub fn fetched(response: &FetchResponse) -> RawResponse {
    let version = ApiKey::Fetch.max_version();
    let mut writer = Writer::new();
    let header = ResponseHeader { correlation_id: 0 };
    header.encode(&mut writer, 1).unwrap();
    response.encode(&mut writer, version).unwrap();
    RawResponse::new(version, writer.into_bytes().unwrap())
}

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
    let mut node = TestNode::begin(Arc::new(SimDisk::new(1)), Path::new(DATA), keys);
    node.peers = names_a_snapshot;
    node.listener = CONTROLLERS;
    let on = node.connect();
    let elected = begin_quorum_epoch_request::PartitionData {
        leader_id: OTHER,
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
    node.request(on, 0, &request);
    node.pass(100);
    let (_, time_limit, fetch) = sent(&node, ApiKey::Fetch)[0];
    assert_eq!(
        (read::<FetchRequest>(fetch).max_bytes, time_limit),
        (1111, 1234)
    );
    let tries = sent(&node, ApiKey::FetchSnapshot);
    assert_eq!(read::<FetchSnapshotRequest>(tries[0].2).max_bytes, 2222);
    assert_eq!(tries[1].0 - tries[0].0, 77);

    // The second preferred successor leaves half of the time to the first.
    let resigned = end_quorum_epoch_request::PartitionData {
        leader_id: OTHER,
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
    node.forget();
    let resigned_at = node.now.mono.as_millis();
    node.request(on, 0, &request);
    node.pass(500);
    assert_eq!(sent(&node, ApiKey::Vote)[0].0 - resigned_at, 400);
}

#[test]
fn brokers_reach_each_other_by_the_listener_of_their_protocol() {
    let set = |protocol: &str| {
        let line = format!("security.inter.broker.protocol={protocol}\n");
        let text = [NODE, line.as_bytes()].concat();
        NodeConfig::from_properties(&Properties::parse(&text).unwrap())
    };
    let (config, _) = set("PLAINTEXT").unwrap();
    assert_eq!(config.inter_broker_listener(), "PLAINTEXT");
    let refused = set("SSL").unwrap_err().to_string();
    assert!(
        refused.contains("listener SSL is not advertised"),
        "{refused}"
    );
}

fn commit(node: &mut TestNode) -> (i16, u128) {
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
    let (response, elapsed_ms) = timed(node, 8, &request);
    (response.topics[0].partitions[0].error_code, elapsed_ms)
}

fn committed(node: &mut TestNode) -> i64 {
    let request = OffsetFetchRequest {
        group_id: "g".into(),
        topics: Some(vec![offset_fetch_request::OffsetFetchRequestTopic {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        }]),
        ..Default::default()
    };
    let response = timed(node, 7, &request).0;
    response.topics[0].partitions[0].committed_offset
}

#[test]
fn offsets_expire_after_their_retention_when_it_is_checked() {
    let keys = "
offsets.retention.minutes=2
offsets.retention.check.interval.ms=10000
";
    let mut node = TestNode::start(keys);
    create_at(&mut node, TOPIC, 1, &[1]);
    create_at(&mut node, OFFSETS, 1, &[1]);
    assert_eq!(commit(&mut node).0, 0);
    node.pass(119_000);
    assert_eq!(committed(&mut node), 9);
    node.pass(12_000);
    assert_eq!(committed(&mut node), -1);
}

#[test]
fn coordinators_wait_for_other_replicas_as_long_as_is_set() {
    let keys = "
offsets.commit.timeout.ms=1500
request.timeout.ms=2500
";
    let mut node = TestNode::start(&format!("{TIMEOUT}{keys}"));
    register_other(&mut node, true);
    create_at(&mut node, TOPIC, 1, &[1]);
    for topic in [OFFSETS, TRANSACTIONS] {
        create_at(&mut node, topic, 1, &[1, OTHER]);
    }
    let given_up = ErrorCode::CoordinatorNotAvailable.code();
    assert_eq!(commit(&mut node), (given_up, 1500));
    let request = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 10_000,
        ..Default::default()
    };
    let (response, elapsed_ms) = timed(&mut node, 4, &request);
    assert_eq!((response.error_code, elapsed_ms), (given_up, 2500));
}

/// The previous transaction's markers do not reach the other broker.
#[test]
fn a_producer_waits_for_the_end_of_its_last_transaction_as_long_as_is_set() {
    let keys = "
add.partitions.to.txn.retry.backoff.ms=300
add.partitions.to.txn.retry.backoff.max.ms=700
";
    let mut node = TestNode::start(&format!("{TIMEOUT}{keys}"));
    register_other(&mut node, true);
    create_at(&mut node, TOPIC, 1, &[1]);
    create_at(&mut node, "there", 1, &[OTHER]);
    create_at(&mut node, TRANSACTIONS, 1, &[1]);
    let on = node.connect();
    let name = Str::from("x");
    let (id, epoch) = init(&mut node, on, Some(name.clone()));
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
    node.request(on, 3, &request);
    let request = EndTxnRequest {
        transactional_id: name.clone(),
        producer_id: id,
        producer_epoch: epoch,
        committed: true,
    };
    let ended = node.request(on, 5, &request);
    assert_eq!(ended.error_code, 0);
    let next = (ended.producer_id, ended.producer_epoch);
    let (response, elapsed_ms) = timed(&mut node, 12, &first_batch(Some(name), next, b"value"));
    assert_ne!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(elapsed_ms, 900, "the third try is the first one after 700 ms");
}

/// A partition's log end offset.
fn end_of(node: &mut TestNode, topic: &'static str) -> i64 {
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
    timed(node, 5, &request).0.topics[0].partitions[0].offset
}

/// Each resolution of a regular expression writes a record.
#[test]
fn topics_are_looked_at_for_a_regular_expression_as_often_as_is_set() {
    let mut node = TestNode::start("group.consumer.regex.refresh.interval.ms=20000\n");
    create_at(&mut node, TOPIC, 1, &[1]);
    create_at(&mut node, OFFSETS, 1, &[1]);
    let mut epoch = 0;
    let mut beat = |node: &mut TestNode| {
        let joins = epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch: epoch,
            rebalance_timeout_ms: if joins { 10_000 } else { -1 },
            subscribed_topic_regex: joins.then(|| "t.*".into()),
            topic_partitions: joins.then(Vec::new),
            ..Default::default()
        };
        let response = timed(node, 1, &request).0;
        assert_eq!(response.error_code, 0, "{response:?}");
        epoch = response.member_epoch;
        node.pass(1000);
        end_of(node, OFFSETS)
    };
    (0..5).for_each(|_| _ = beat(&mut node));
    let settled = beat(&mut node);
    node.pass(12_000);
    assert_eq!(beat(&mut node), settled, "after 18 s");
    node.pass(3000);
    assert_eq!(beat(&mut node), settled + 1, "after 22 s");
}

/// The rate is averaged over the retained windows, so an oversized fetch counts until its window expires.
#[test]
fn throttled_copies_are_counted_in_windows_as_they_are_set() {
    let keys = "
replication.quota.window.num=2
replication.quota.window.size.seconds=2
";
    let mut node = TestNode::start(keys);
    register_other(&mut node, false);
    create_at(&mut node, TOPIC, 1, &[1, OTHER]);
    let on = node.connect();
    let replicas = "leader.replication.throttled.replicas";
    set(&mut node, on, 2, TOPIC, replicas, "*".into());
    set(
        &mut node,
        on,
        4,
        "1",
        "leader.replication.throttled.rate",
        "1000".into(),
    );
    let producer = init(&mut node, on, None);
    let produced = node.request(on, 9, &first_batch(None, producer, &[0; 5000]));
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    let copied = |node: &mut TestNode| {
        let request = FetchRequest {
            replica_id: OTHER,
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
        let response = timed(node, 11, &request).0;
        match &response.responses[0].partitions[0].records {
            Some(Records::Bytes(bytes)) => bytes.len(),
            _ => 0,
        }
    };
    assert!(copied(&mut node) > 5000);
    node.pass(3900);
    assert_eq!(
        copied(&mut node),
        0,
        "two windows of two seconds are not over"
    );
    node.pass(200);
    assert!(copied(&mut node) > 5000);
}

#[test]
fn logs_are_flushed_by_the_scheduler_where_it_is_set() {
    for (key, flushed) in [("", 0), ("log.flush.scheduler.interval.ms=2000\n", 1)] {
        let mut node = TestNode::start(key);
        create_at(&mut node, TOPIC, 1, &[1]);
        let on = node.connect();
        let producer = init(&mut node, on, None);
        node.request(on, 9, &first_batch(None, producer, b"value"));
        let recovery_point = |node: &TestNode| {
            let open = node.parts.broker.partitions.all_open();
            let (_, hosted) = open
                .iter()
                .find(|(_, hosted)| &*hosted.partition.name.topic == TOPIC)
                .unwrap();
            hosted.partition.reader().recovery_point().0
        };
        assert_eq!(recovery_point(&node), 0);
        node.pass(4100);
        assert_eq!(recovery_point(&node), flushed, "{key}");
    }
}

#[test]
fn the_metadata_log_rolls_by_the_configured_size_and_age() {
    let disk = SimDisk::new(1);
    let keys = "
metadata.log.segment.bytes=8388608
metadata.log.segment.ms=60000
";
    let mut node = TestNode::on(Arc::new(disk.clone()), Path::new(DATA), keys);
    let segments = || {
        let dir = Path::new(DATA).join("__cluster_metadata-0");
        let files = disk.list(&dir).unwrap().into_iter();
        files.filter(|file| file.name.ends_with(".log")).count()
    };
    let on = node.connect();
    let write = |node: &mut TestNode, i: usize| {
        let value = ["a", "b"][i % 2].repeat(30_000);
        set(node, on, 16, "s", "metrics", value);
    };
    (0..300).for_each(|i| write(&mut node, i));
    assert_eq!(segments(), 2, "9 MB");
    node.pass(60_000);
    write(&mut node, 300);
    assert_eq!(segments(), 3, "a minute");
}

#[test]
fn a_metadata_snapshot_is_taken_after_as_many_bytes_as_is_set() {
    let disk = SimDisk::new(1);
    let key = "metadata.log.max.record.bytes.between.snapshots=20000\n";
    let mut node = TestNode::on(Arc::new(disk.clone()), Path::new(DATA), key);
    create_at(&mut node, TOPIC, 1, &[1]);
    let snapshots = || {
        let dir = Path::new(DATA).join("__cluster_metadata-0");
        let names = disk.list(&dir).unwrap().into_iter().map(|file| file.name);
        let mut names: Vec<String> = names.filter(|name| name.contains(".checkpoint")).collect();
        names.sort();
        names
    };
    assert_eq!(snapshots().len(), 1, "that of the format");
    let on = node.connect();
    set(&mut node, on, 16, "s", "metrics", "a".repeat(30_000));
    node.pass(1000);
    let taken = snapshots();
    assert_eq!(taken.len(), 2, "{taken:?}");
    assert!(taken[1].ends_with(".checkpoint"), "{taken:?}");
    drop(node);

    let disk = Arc::new(disk.fork(1));
    let mut node = TestNode::on(disk, Path::new(DATA), "");
    assert_eq!(end_of(&mut node, TOPIC), 0, "the topic is in the snapshot");
}

/// Runs the work sequentially, and records the requested parallelism.
#[derive(Default)]
struct RecordingWorkers(AtomicUsize);

impl Workers for RecordingWorkers {
    fn each(&self, at_once: usize, count: usize, piece: &(dyn Fn(usize) + Sync)) {
        self.0.store(at_once, Ordering::Relaxed);
        (0..count).for_each(piece);
    }
}

#[test]
fn as_many_logs_are_closed_at_once_as_there_are_threads() {
    let mut node = TestNode::start("num.recovery.threads.per.data.dir=3\n");
    create_at(&mut node, TOPIC, 5, &[1]);
    let team = Arc::new(RecordingWorkers::default());
    let partitions = &node.parts.broker.partitions;
    partitions.work_by(team.clone());
    partitions.close(node.now);
    assert_eq!(team.0.load(Ordering::Relaxed), 3);
}

#[test]
fn offsets_are_loaded_in_pieces_of_the_size_that_is_set() {
    const COMMITS: u64 = 20;
    let disk = SimDisk::new(1);
    let mut node = TestNode::on(Arc::new(disk.clone()), Path::new(DATA), "");
    create_at(&mut node, TOPIC, 1, &[1]);
    create_at(&mut node, OFFSETS, 1, &[1]);
    for _ in 0..COMMITS {
        assert_eq!(commit(&mut node).0, 0);
    }
    drop(node);
    let [single, together] = [1, 1 << 20].map(|bytes| {
        let disk = disk.fork(1);
        let key = format!("offsets.load.buffer.size={bytes}\n");
        let mut node = TestNode::on(Arc::new(disk.clone()), Path::new(DATA), &key);
        assert_eq!(committed(&mut node), 9);
        disk.calls(Op::Read)
    });
    assert!(
        single >= together + COMMITS - 1,
        "{single} reads, {together}"
    );
}

#[test]
fn get_telemetry_subscriptions_returns_telemetry_max_bytes() {
    let mut node = TestNode::start("telemetry.max.bytes=700\n");
    let on = node.connect();
    let response = node.request(on, 0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!((response.error_code, response.telemetry_max_bytes), (0, 700));
}
