//! Tests which parked fetches a produce and its replication wake, and how many partitions they read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_base::Timestamp;
use milena_broker::requests::{ConnectionId, Reply};
use milena_broker::storage::DirIndex;
use milena_connection::FramePart;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{FetchRequest, ProduceRequest, Records};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::catch_up::ReadCounter;
use crate::keys::{LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker};
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const FETCH_VERSION: i16 = 11;
const PRODUCE_VERSION: i16 = 9;
const CONSUMER_REPLICA_ID: i32 = -1;
const PARTITIONS: i32 = 40;
/// The producer writes to this many partitions. The others are idle.
const WRITTEN: i32 = 10;
const WAIT_MS: i32 = 500;

fn start() -> TestNode {
    let mut node = TestNode::start(LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, PARTITIONS, &[1, OTHER_BROKER]);
    node
}

/// A follower or consumer of all partitions.
struct Fetcher {
    connection: ConnectionId,
    replica_id: i32,
    /// The session's id and next epoch.
    session: Option<(i32, i32)>,
    sequence: u64,
    reads: Arc<ReadCounter>,
}

impl Fetcher {
    /// Leaves a fetch from offset 0 parked.
    fn park(node: &mut TestNode, replica_id: i32, has_session: bool) -> Fetcher {
        let mut fetcher = Fetcher {
            connection: node.connect(),
            replica_id,
            session: has_session.then_some((0, 0)),
            sequence: 0,
            reads: Arc::default(),
        };
        if has_session {
            let request = FetchRequest {
                max_wait_ms: 0,
                ..fetcher.request(PARTITIONS, 0)
            };
            let response = node.request(fetcher.connection, FETCH_VERSION, &request);
            fetcher.session = Some((response.session_id, 1));
        }
        fetcher.send(node, if has_session { 0 } else { PARTITIONS }, 0);
        assert_eq!(fetcher.response(node), None);
        fetcher.take_reads();
        fetcher
    }

    fn request(&self, partitions: i32, fetch_offset: i64) -> FetchRequest {
        let partitions = (0..partitions).map(|partition| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        });
        let (session_id, session_epoch) = self.session.unwrap_or((0, -1));
        FetchRequest {
            replica_id: self.replica_id,
            session_id,
            session_epoch,
            min_bytes: 1,
            max_wait_ms: WAIT_MS,
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Sends a fetch that lists the first `partitions` partitions.
    fn send(&mut self, node: &mut TestNode, partitions: i32, fetch_offset: i64) {
        node.authorizer = Some(self.reads.clone());
        let request = self.request(partitions, fetch_offset);
        self.sequence = node.send(self.connection, FETCH_VERSION, &request);
        node.authorizer = None;
        self.session = self.session.map(|(id, epoch)| (id, epoch + 1));
    }

    /// The numbers of partitions with records, and of those with a high watermark of 1.
    fn response(&self, node: &mut TestNode) -> Option<(i32, i32)> {
        let response =
            node.response::<FetchRequest>(self.connection, self.sequence, FETCH_VERSION)?;
        let all = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        Some(all.fold((0, 0), |(with_records, committed), data| {
            let has_records = data.records.as_ref().is_some_and(|r| !r.is_empty());
            (
                with_records + i32::from(has_records),
                committed + i32::from(data.high_watermark == 1),
            )
        }))
    }

    fn take_reads(&self) -> i32 {
        self.reads.0.swap(0, Ordering::Relaxed) as i32
    }
}

/// Sends one record to each written partition with acks=all. Returns the connection and the sequence number.
fn produce(node: &mut TestNode) -> (ConnectionId, u64) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(1),
        value: Some(b"value"),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let batch = builder.build().to_bytes();
    let data = (0..WRITTEN).map(|index| PartitionProduceData {
        index,
        records: Some(Records::Bytes(batch.clone())),
    });
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: data.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    (connection, node.send(connection, PRODUCE_VERSION, &request))
}

/// Whether the first slice of the response would be sent without a check of the page cache.
fn is_just_written(node: &mut TestNode, follower: &Fetcher, request: &FetchRequest) -> bool {
    let out = node.handle(follower.connection, FETCH_VERSION, request);
    match &out.replies[..] {
        [(_, Reply::Now(frame))] => match &frame.parts[1] {
            FramePart::Slice(slice) => slice.is_just_written,
            part => panic!("{part:?}"),
        },
        replies => panic!("{replies:?}"),
    }
}

#[test]
fn a_produce_to_many_partitions_is_replicated_and_consumed_in_one_round_trip() {
    for has_session in [true, false] {
        let mut node = start();
        let mut follower = Fetcher::park(&mut node, OTHER_BROKER, has_session);
        let consumer = Fetcher::park(&mut node, CONSUMER_REPLICA_ID, has_session);
        let reads_per_attempt = if has_session { WRITTEN } else { PARTITIONS };

        let (producer, sequence) = produce(&mut node);
        assert_eq!(follower.response(&mut node), Some((WRITTEN, 0)));
        assert_eq!(follower.take_reads(), reads_per_attempt);
        assert_eq!(consumer.take_reads(), 0, "nothing is committed yet");
        assert!(node.response_bytes(producer, sequence).is_none());

        follower.send(&mut node, WRITTEN, 1);
        let response = node
            .response::<ProduceRequest>(producer, sequence, PRODUCE_VERSION)
            .unwrap();
        let partitions = &response.responses[0].partition_responses;
        assert!(partitions.iter().all(|partition| partition.error_code == 0));
        assert_eq!(consumer.response(&mut node), Some((WRITTEN, WRITTEN)));
        assert_eq!(consumer.take_reads(), reads_per_attempt);
    }
}

#[test]
fn only_the_uncommitted_records_of_a_follower_are_assumed_to_be_in_the_page_cache() {
    let mut node = start();
    let mut follower = Fetcher::park(&mut node, OTHER_BROKER, false);
    produce(&mut node);
    let request = follower.request(1, 0);
    assert!(is_just_written(&mut node, &follower, &request));
    follower.send(&mut node, WRITTEN, 1);
    node.advance_ms(WAIT_MS as u64 + 1);
    assert!(!is_just_written(&mut node, &follower, &request));
}

#[test]
fn the_backlog_of_an_in_sync_follower_is_not_assumed_to_be_in_the_page_cache() {
    let mut node = start();
    let follower = Fetcher::park(&mut node, OTHER_BROKER, false);
    produce(&mut node);
    produce(&mut node);
    let mut request = follower.request(1, 0);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    assert!(!is_just_written(&mut node, &follower, &request));
}

/// Runs `meanwhile` while an append blocks the log directory.
fn with_slow_directory<T>(node: &mut TestNode, meanwhile: impl FnOnce(&mut TestNode) -> T) -> T {
    let partitions = node.parts.broker.partitions.clone();
    let mut watchdog = milena_broker::storage::IoWatchdog::new(partitions.clone());
    let mut check = |node: &mut TestNode| {
        let mut out = Default::default();
        node.advance_ms(20);
        watchdog.check(node.now, &mut out);
        node.run_outbox(out);
    };
    let io_guard = partitions.dirs.get(DirIndex(0)).health.begin_io();
    (0..3).for_each(|_| check(node));
    let result = meanwhile(node);
    drop(io_guard);
    check(node);
    result
}

#[test]
fn a_follower_is_woken_when_a_slow_directory_responds_again() {
    let mut node = start();
    let follower = with_slow_directory(&mut node, |node| {
        produce(node);
        Fetcher::park(node, OTHER_BROKER, false)
    });
    assert_eq!(follower.response(&mut node), Some((WRITTEN, 0)));
}

#[test]
fn a_position_that_arrives_while_the_directory_is_slow_is_recorded_with_the_next_fetch() {
    let mut node = start();
    let mut follower = Fetcher::park(&mut node, OTHER_BROKER, true);
    let (connection, sequence) = produce(&mut node);
    assert_eq!(follower.response(&mut node), Some((WRITTEN, 0)));
    with_slow_directory(&mut node, |node| follower.send(node, WRITTEN, 1));
    assert_eq!(follower.response(&mut node), Some((0, 0)));
    follower.send(&mut node, 0, 0);
    let response = node.response::<ProduceRequest>(connection, sequence, PRODUCE_VERSION);
    assert!(response.is_some(), "the records are committed");
}
