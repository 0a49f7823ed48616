//! Holds the syncs of `flush.messages=1` back, and tests what may and may not happen meanwhile.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Offset, Timestamp};
use milena_broker::mailbox::{Action, Outbox};
use milena_broker::peers::{CallError, PeerCall, RawResponse};
use milena_broker::requests::ConnectionId;
use milena_broker::storage::{DirIndex, IoWatchdog, LogSync};
use milena_disk::{Op, SimDisk};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{
    ApiKey, DeleteTopicsRequest, FetchRequest, FetchResponse, FindCoordinatorRequest,
    OffsetCommitRequest, ProduceRequest, Records,
};
use milena_records::{BatchBuilder, Codec, NewRecord};
use milena_replica::CompletedSync;

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, decode_call, fetch_response_bytes,
    register_other_broker, sent_calls, set_config,
};
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const PRODUCE_VERSION: i16 = 9;
const SYNCED: &str = "log.flush.interval.messages=1\n";

type RequestId = (ConnectionId, u64);

/// A node that holds its syncs back, and has a topic with two partitions.
fn start(keys: &str, replicas: &[i32]) -> (TestNode, SimDisk) {
    let disk = SimDisk::new(1);
    let keys = format!(
        "{LONG_SESSION_CONFIG}num.replica.fetchers=1\noffsets.topic.num.partitions=1\n\
         offsets.topic.replication.factor=1\n{keys}"
    );
    let mut node = TestNode::start_on(Arc::new(disk.clone()), Path::new("/data"), &keys);
    if replicas.contains(&OTHER_BROKER) {
        register_other_broker(&mut node, true);
    }
    create_topic_on(&mut node, TOPIC, 2, replicas);
    node.held_syncs = Some(VecDeque::new());
    (node, disk)
}

fn batch() -> Bytes {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(1),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let mut batch = builder.build();
    batch.stamp(Offset::ZERO, Epoch::ZERO, None);
    batch.to_bytes()
}

/// Sends a record with a timeout of zero.
fn produce(node: &mut TestNode, index: i32, acks: i16) -> RequestId {
    let records = Some(Records::Bytes(batch()));
    let request = ProduceRequest {
        acks,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData { index, records }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    (connection, node.send(connection, PRODUCE_VERSION, &request))
}

fn result(node: &mut TestNode, (connection, sequence): RequestId) -> Option<ErrorCode> {
    let response = node.response::<ProduceRequest>(connection, sequence, PRODUCE_VERSION)?;
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
}

fn held_syncs(node: &mut TestNode) -> &mut VecDeque<LogSync> {
    node.held_syncs.as_mut().unwrap()
}

/// Runs the oldest held sync without finishing it.
fn begin_sync(node: &mut TestNode) -> LogSync<CompletedSync> {
    held_syncs(node).pop_front().unwrap().prepare().run()
}

fn finish_sync(node: &mut TestNode, sync: LogSync<CompletedSync>) {
    let (waiting, mut out) = (node.parts.broker.waiting.clone(), Outbox::default());
    let next = waiting.finish_sync(sync, node.now, &mut out);
    held_syncs(node).extend(next);
    // The node halts if its only directory fails.
    out.actions
        .retain(|action| !matches!(action, Action::Halt(_)));
    node.run_outbox(out);
}

fn sync(node: &mut TestNode) {
    let completed = begin_sync(node);
    finish_sync(node, completed);
}

fn high_watermarks(node: &TestNode) -> Vec<i64> {
    let all = node.parts.broker.partitions.all_open().into_iter();
    all.map(|(_, hosted)| hosted.partition.high_watermark().0)
        .collect()
}

#[test]
fn a_produce_waits_for_a_sync_that_began_after_its_append() {
    for acks in [1, -1] {
        let (mut node, _) = start(SYNCED, &[1]);
        let first = produce(&mut node, 0, acks);
        let completed = begin_sync(&mut node);
        let later = [(); 3].map(|()| produce(&mut node, 0, acks));
        node.advance_ms(1000);
        assert!(held_syncs(&mut node).is_empty(), "one sync runs at a time");
        assert_eq!(result(&mut node, first), None);
        finish_sync(&mut node, completed);
        assert_eq!(result(&mut node, first), Some(ErrorCode::None));
        assert_eq!(later.map(|id| result(&mut node, id)), [None; 3]);
        assert_eq!(high_watermarks(&node), [1, 0]);
        sync(&mut node);
        let results = later.map(|id| result(&mut node, id));
        assert_eq!(results, [Some(ErrorCode::None); 3]);
        assert!(held_syncs(&mut node).is_empty());
    }
}

#[test]
fn partitions_are_synced_independently_and_also_with_acks_0() {
    let (mut node, _) = start(SYNCED, &[1]);
    produce(&mut node, 0, 0);
    produce(&mut node, 1, 0);
    let slow = begin_sync(&mut node);
    sync(&mut node);
    assert_eq!(high_watermarks(&node), [0, 1]);
    finish_sync(&mut node, slow);
    assert_eq!(high_watermarks(&node), [1, 1]);
}

// Sees: topic:flush.messages
#[test]
fn a_topic_is_not_synced_until_flush_messages_is_set() {
    let (mut node, _) = start("", &[1]);
    let request = produce(&mut node, 0, -1);
    assert_eq!(result(&mut node, request), Some(ErrorCode::None));
    assert!(held_syncs(&mut node).is_empty());
    let connection = node.connect();
    set_config(
        &mut node,
        connection,
        2,
        TOPIC,
        "flush.messages",
        "1".into(),
    );
    node.advance_ms(100);
    assert_eq!(held_syncs(&mut node).len(), 1, "the earlier record is due");
}

#[test]
fn a_failed_sync_fails_all_requests_that_wait() {
    let (mut node, disk) = start(SYNCED, &[1]);
    let first = produce(&mut node, 0, 1);
    let prepared = held_syncs(&mut node).pop_front().unwrap().prepare();
    let second = produce(&mut node, 0, -1);
    disk.fail(Op::Sync, "t-0/0", ErrorKind::Other, 1);
    finish_sync(&mut node, prepared.run());
    let results = [first, second].map(|id| result(&mut node, id));
    assert_eq!(results, [Some(ErrorCode::KafkaStorageError); 2]);
    assert!(held_syncs(&mut node).is_empty());
    assert_eq!(high_watermarks(&node), [0, 0]);
}

#[test]
fn a_sync_that_could_not_open_a_file_is_repeated() {
    let (mut node, disk) = start(SYNCED, &[1]);
    let request = produce(&mut node, 0, 1);
    disk.fail(Op::Open, "t-0", ErrorKind::OutOfMemory, 1);
    sync(&mut node);
    assert_eq!(result(&mut node, request), None);
    node.advance_ms(200);
    sync(&mut node);
    assert_eq!(result(&mut node, request), Some(ErrorCode::None));
}

#[test]
fn a_produce_fails_if_its_topic_is_deleted_during_the_sync() {
    let (mut node, _) = start(SYNCED, &[1]);
    let request = produce(&mut node, 0, 1);
    let prepared = held_syncs(&mut node).pop_front().unwrap().prepare();
    let delete = DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    let connection = node.connect();
    node.request(connection, 5, &delete);
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    finish_sync(&mut node, prepared.run());
    let error = result(&mut node, request);
    assert_eq!(error, Some(ErrorCode::NotLeaderOrFollower));
    assert!(
        !node
            .parts
            .broker
            .partitions
            .dirs
            .get(DirIndex(0))
            .is_offline()
    );
}

fn offset_commit(committed_offset: i64) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn offset_commits_wait_for_a_sync_and_share_it() {
    let (mut node, _) = start(SYNCED, &[1]);
    let find = FindCoordinatorRequest {
        key: "g".into(),
        ..Default::default()
    };
    let connection = node.connect();
    node.request(connection, 3, &find);
    node.advance_ms(1000);
    let requests = [1, 2, 3].map(|offset| {
        let connection = node.connect();
        (connection, node.send(connection, 8, &offset_commit(offset)))
    });
    let results = |node: &mut TestNode| {
        requests.map(|(connection, sequence)| {
            let response = node.response::<OffsetCommitRequest>(connection, sequence, 8)?;
            Some(response.topics[0].partitions[0].error_code)
        })
    };
    node.advance_ms(100);
    assert_eq!(results(&mut node), [None; 3]);
    sync(&mut node);
    assert_eq!(results(&mut node), [Some(0); 3]);
}

/// Returns a record for each partition that is fetched from offset 0. Other fetches get no response.
fn respond_with_first_records(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return Err(CallError::Unknown);
    }
    let topic = decode_call::<FetchRequest>(call).topics.remove(0);
    if topic.partitions.iter().any(|data| data.fetch_offset > 0) {
        return Err(CallError::Unknown);
    }
    let partitions = topic.partitions.iter().map(|data| PartitionData {
        partition_index: data.partition,
        records: Some(Records::Bytes(batch())),
        ..Default::default()
    });
    Ok(fetch_response_bytes(&FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }))
}

/// A follower that has just appended a record to both partitions.
fn follower_with_unsynced_records() -> TestNode {
    let (mut node, _) = start(SYNCED, &[OTHER_BROKER, 1]);
    node.peer_responder = respond_with_first_records;
    for _ in 0..2000 {
        if held_syncs(&mut node).len() == 2 {
            node.clear_results();
            return node;
        }
        node.advance_ms(1);
    }
    panic!("the follower has not fetched");
}

/// The partitions and offsets of each fetch.
fn fetch_positions(node: &TestNode) -> Vec<Vec<(i32, i64)>> {
    let positions = |(.., call): (u64, u128, &PeerCall)| {
        let partitions = decode_call::<FetchRequest>(call)
            .topics
            .remove(0)
            .partitions;
        partitions
            .iter()
            .map(|data| (data.partition, data.fetch_offset))
            .collect()
    };
    sent_calls(node, ApiKey::Fetch)
        .into_iter()
        .map(positions)
        .collect()
}

#[test]
fn a_follower_fetches_as_soon_as_its_records_are_synced() {
    let mut node = follower_with_unsynced_records();
    sync(&mut node);
    node.advance_ms(50);
    assert!(fetch_positions(&node).is_empty());
    sync(&mut node);
    assert_eq!(fetch_positions(&node), [[(0, 1), (1, 1)]]);
}

#[test]
fn a_follower_continues_without_a_partition_whose_sync_is_slow() {
    let mut node = follower_with_unsynced_records();
    sync(&mut node);
    node.advance_ms(200);
    assert_eq!(fetch_positions(&node), [[(0, 1)]]);
    sync(&mut node);
    node.advance_ms(1000);
    assert_eq!(fetch_positions(&node)[1], [(0, 1), (1, 1)]);
}

#[test]
fn a_follower_whose_sync_hangs_still_appends_the_records_of_other_topics() {
    let (mut node, _) = start("", &[OTHER_BROKER, 1]);
    let partitions = node.parts.broker.partitions.clone();
    let health = &partitions.dirs.get(DirIndex(0)).health;
    let (mut watchdog, _hanging) = (IoWatchdog::new(partitions.clone()), health.begin_sync());
    for _ in 0..6 {
        node.advance_ms(500);
        watchdog.check(node.now, &mut Outbox::default());
    }
    assert!(health.is_stalled());
    node.peer_responder = respond_with_first_records;
    node.advance_ms(2000);
    let all = partitions.all_open().into_iter();
    let end_offsets = all.map(|(_, hosted)| hosted.partition.offsets().log_end.0);
    assert_eq!(Vec::from_iter(end_offsets), [1, 1]);
}
