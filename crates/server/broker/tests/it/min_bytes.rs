//! Tests what a parked fetch costs while it waits for `min_bytes`, and what ends it early. The clock never reaches its
//! deadline.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use bytes::Bytes;
use milena_auth::Principal;
use milena_base::{ErrorCode, Timestamp};
use milena_broker::peers::{CallError, PeerCall, RawResponse};
use milena_broker::requests::{Authorizer, ConnectionId, Operation, Resource};
use milena_disk::{Op, SimDisk};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, decode_call, fetch_response_bytes,
    register_other_broker, set_config, timed_request,
};
use crate::repair::cluster::{Cluster, ONE_DIR, RECORDS};
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const PARTITIONS: i32 = 4;
/// The fetch waits for this many. Each partition gets more than the eight whose positions a segment remembers.
const BATCHES: i32 = 20 * PARTITIONS;
const CONSUMER: i32 = -1;
const BY_NAME: i16 = 12;
const BY_ID: i16 = 13;
const NO_SESSION: i32 = -1;
const NEW_SESSION: i32 = 0;

/// Each read of a partition is authorized, so the checks count the reads.
#[derive(Debug, Default)]
struct Acls {
    checks: AtomicI32,
    is_revoked: AtomicBool,
}

impl Authorizer for Acls {
    fn allows(&self, _: &Principal, _: IpAddr, _: Operation, _: Resource<'_>) -> bool {
        self.checks.fetch_add(1, Ordering::Relaxed);
        !self.is_revoked.load(Ordering::Relaxed)
    }

    fn revision(&self) -> u64 {
        self.is_revoked.load(Ordering::Relaxed).into()
    }
}

fn batch() -> Bytes {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(1),
        value: Some(b"value"),
        ..Default::default()
    };
    builder.append(record).unwrap();
    builder.build().to_bytes()
}

fn produce(node: &mut TestNode, index: i32) {
    let data = produce_request::PartitionProduceData {
        index,
        records: Some(Records::Bytes(batch())),
    };
    let topic = produce_request::TopicProduceData {
        name: TOPIC.into(),
        partition_data: vec![data],
        ..Default::default()
    };
    let request = ProduceRequest {
        acks: 1,
        topic_data: vec![topic],
        ..Default::default()
    };
    timed_request(node, 9, &request);
}

/// Deletes the records of partition 0.
fn delete_records(node: &mut TestNode, offset: i64) {
    let partition = delete_records_request::DeleteRecordsPartition {
        partition_index: 0,
        offset,
    };
    let topic = delete_records_request::DeleteRecordsTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    };
    let request = DeleteRecordsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    timed_request(node, 2, &request);
}

struct WaitingFetch {
    node: TestNode,
    disk: Arc<SimDisk>,
    acls: Arc<Acls>,
    version: i16,
    connection: ConnectionId,
    sequence: u64,
}

impl WaitingFetch {
    /// Parks a fetch from the beginning of all partitions. Partition 0 has one batch.
    fn park(replica_id: i32, version: i16, session_epoch: i32) -> WaitingFetch {
        let disk = Arc::new(SimDisk::new(1));
        let mut node = TestNode::start_on(disk.clone(), "/data".as_ref(), LONG_SESSION_CONFIG);
        register_other_broker(&mut node, true);
        let replicas: &[i32] = if replica_id == CONSUMER {
            &[1]
        } else {
            &[1, replica_id]
        };
        create_topic_on(&mut node, TOPIC, PARTITIONS, replicas);
        // The long polls of a follower are short just after a leader change.
        node.advance_ms(2000);
        produce(&mut node, 0);

        let partitions = (0..PARTITIONS)
            .rev()
            .map(|partition| fetch_request::FetchPartition {
                partition,
                current_leader_epoch: 0,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            });
        let topic = fetch_request::FetchTopic {
            topic: TOPIC.into(),
            topic_id: node.parts.broker.view.topic_id(TOPIC).unwrap(),
            partitions: partitions.collect(),
        };
        let mut request = FetchRequest {
            replica_id,
            session_epoch,
            topics: vec![topic],
            ..Default::default()
        };
        if session_epoch == NEW_SESSION {
            let (response, _) = timed_request(&mut node, version, &request);
            request.session_id = response.session_id;
            request.session_epoch = 1;
            request.topics.clear();
        }
        request.min_bytes = BATCHES * batch().len() as i32;
        request.max_wait_ms = 60_000;

        let acls = Arc::new(Acls::default());
        let connection = node.connect();
        node.authorizer = Some(acls.clone());
        let sequence = node.send(connection, version, &request);
        node.authorizer = None;
        WaitingFetch {
            node,
            disk,
            acls,
            version,
            connection,
            sequence,
        }
    }

    fn response(&mut self) -> Option<Vec<PartitionData>> {
        let response =
            self.node
                .response::<FetchRequest>(self.connection, self.sequence, self.version)?;
        Some(response.responses[0].partitions.clone())
    }
}

#[test]
fn a_fetch_reads_only_when_it_arrives_and_when_it_has_min_bytes() {
    for (replica_id, version, session_epoch) in [
        (CONSUMER, BY_NAME, NO_SESSION),
        (CONSUMER, BY_ID, NO_SESSION),
        (CONSUMER, BY_NAME, NEW_SESSION),
        (CONSUMER, BY_ID, NEW_SESSION),
        (OTHER_BROKER, BY_ID, NO_SESSION),
        (OTHER_BROKER, BY_ID, NEW_SESSION),
    ] {
        let mut fetch = WaitingFetch::park(replica_id, version, session_epoch);
        let file_reads = fetch.disk.calls(Op::Read);
        for number in 1..BATCHES {
            assert_eq!(fetch.response(), None);
            assert_eq!(fetch.disk.calls(Op::Read), file_reads);
            produce(&mut fetch.node, number % PARTITIONS);
        }

        let records = fetch
            .response()
            .unwrap()
            .into_iter()
            .filter_map(|data| data.records);
        let bytes: usize = records.map(|records| records.len()).sum();
        assert_eq!(bytes, BATCHES as usize * batch().len());
        assert_eq!(fetch.acls.checks.load(Ordering::Relaxed), 2 * PARTITIONS);
    }
}

#[test]
fn records_that_preceded_the_fetch_count_without_another_append_to_their_partition() {
    for session_epoch in [NO_SESSION, NEW_SESSION] {
        let mut fetch = WaitingFetch::park(CONSUMER, BY_ID, session_epoch);
        (1..BATCHES).for_each(|_| produce(&mut fetch.node, 1));
        assert!(fetch.response().is_some());
    }
}

#[test]
fn records_in_a_later_segment_end_the_wait() {
    const TOPIC_RESOURCE: i8 = 2;
    for replica_id in [CONSUMER, OTHER_BROKER] {
        for session_epoch in [NO_SESSION, NEW_SESSION] {
            let mut fetch = WaitingFetch::park(replica_id, BY_ID, session_epoch);
            let admin = fetch.node.connect();
            let key = "internal.segment.bytes";
            let one_batch = (batch().len() + 1).to_string();
            set_config(
                &mut fetch.node,
                admin,
                TOPIC_RESOURCE,
                TOPIC,
                key,
                one_batch,
            );
            assert_eq!(fetch.response(), None);

            produce(&mut fetch.node, 0);
            let partitions = fetch.response().expect("the fetch has ended");
            let records = partitions.into_iter().filter_map(|data| data.records);
            let bytes: usize = records.map(|records| records.len()).sum();
            assert_eq!(bytes, batch().len());
        }
    }
}

fn assert_ends_with(error: ErrorCode, change: impl Fn(&mut WaitingFetch)) {
    for session_epoch in [NO_SESSION, NEW_SESSION] {
        let mut fetch = WaitingFetch::park(CONSUMER, BY_NAME, session_epoch);
        produce(&mut fetch.node, 0);
        assert_eq!(fetch.response(), None);

        change(&mut fetch);
        let partitions = fetch.response().expect("the fetch has ended");
        let first = partitions.iter().find(|data| data.partition_index == 0);
        assert_eq!(first.unwrap().error_code, error.code());
    }
}

#[test]
fn deleted_records_end_the_wait() {
    assert_ends_with(ErrorCode::OffsetOutOfRange, |fetch| {
        delete_records(&mut fetch.node, 1)
    });
}

#[test]
fn retention_ends_the_wait() {
    // The records are from 1970, and the first check follows `log.initial.task.delay.ms`.
    assert_ends_with(ErrorCode::OffsetOutOfRange, |fetch| {
        fetch.node.advance_ms(30_000)
    });
}

/// A leader that responds with `data` until the follower's log has changed.
fn respond_once(call: &PeerCall, data: PartitionData) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return Err(CallError::Unknown);
    }
    let topics = decode_call::<FetchRequest>(call).topics;
    let topic = topics.first().ok_or(CallError::Unknown)?;
    let position = &topic.partitions[0];
    if (position.log_start_offset, position.fetch_offset) != (0, RECORDS) {
        return Err(CallError::Unknown);
    }

    Ok(fetch_response_bytes(&FetchResponse {
        responses: vec![fetch_response::FetchableTopicResponse {
            topic_id: topic.topic_id,
            partitions: vec![data],
            ..Default::default()
        }],
        ..Default::default()
    }))
}

/// Parks a consumer's fetch of the last record on a follower, and lets `leader` remove that record.
fn assert_ends_on_follower(leader: fn(&PeerCall) -> Result<RawResponse, CallError>) {
    let mut cluster = Cluster::start(ONE_DIR, None);
    cluster.create(TOPIC, &[2, 1, 3]);
    let node = &mut cluster.node;

    let partition = fetch_request::FetchPartition {
        fetch_offset: RECORDS - 1,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let request = FetchRequest {
        replica_id: CONSUMER,
        min_bytes: 1 << 20,
        max_wait_ms: 60_000,
        topics: vec![fetch_request::FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let sequence = node.send(connection, BY_NAME, &request);
    assert!(node.response_bytes(connection, sequence).is_none());

    node.peer_responder = leader;
    node.advance_ms(5_000);
    let response = node.response::<FetchRequest>(connection, sequence, BY_NAME);
    let topics = response.expect("the fetch has ended").responses;
    let error_code = topics[0].partitions[0].error_code;
    assert_eq!(error_code, ErrorCode::OffsetOutOfRange.code());
}

#[test]
fn a_new_log_start_ends_the_wait_on_a_follower() {
    assert_ends_on_follower(|call| {
        let data = PartitionData {
            high_watermark: RECORDS,
            log_start_offset: RECORDS,
            ..Default::default()
        };
        respond_once(call, data)
    });
}

#[test]
fn a_truncation_ends_the_wait_on_a_follower() {
    assert_ends_on_follower(|call| {
        let data = PartitionData {
            diverging_epoch: fetch_response::EpochEndOffset {
                epoch: 0,
                end_offset: 1,
            },
            ..Default::default()
        };
        respond_once(call, data)
    });
}

#[test]
fn a_revoked_acl_ends_the_wait_at_the_next_append() {
    assert_ends_with(ErrorCode::TopicAuthorizationFailed, |fetch| {
        fetch.acls.is_revoked.store(true, Ordering::Relaxed);
        produce(&mut fetch.node, 0);
    });
}

#[test]
fn a_new_leader_ends_the_wait() {
    for session_epoch in [NO_SESSION, NEW_SESSION] {
        let mut fetch = WaitingFetch::park(OTHER_BROKER, BY_NAME, session_epoch);
        let partition = alter_partition_reassignments_request::ReassignablePartition {
            partition_index: 0,
            replicas: Some(vec![OTHER_BROKER]),
        };
        let topic = alter_partition_reassignments_request::ReassignableTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
        };
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![topic],
            ..Default::default()
        };
        timed_request(&mut fetch.node, 0, &request);

        let partitions = fetch.response().expect("the fetch has ended");
        let moved = partitions.iter().find(|data| data.partition_index == 0);
        assert_ne!(moved.unwrap().error_code, 0);
    }
}
