//! Tests which threads wait for a device when a fetch misses the page cache. The read queue is held by the test.
#![allow(clippy::disallowed_methods, reason = "these tests need threads")]

use std::sync::{Arc, Barrier};

use milena_base::Timestamp;
use milena_broker::mailbox::{Action, Outbox};
use milena_broker::requests::ConnectionId;
use milena_disk::{Op, SimDisk};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{FetchRequest, ProduceRequest, Records};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::create_topic_on;
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const FETCH_VERSION: i16 = 11;
const BATCHES: i64 = 20;
/// The positions of the last batches are in memory.
const HOT: i64 = BATCHES - 1;
const COLD: i64 = 0;

fn start() -> (TestNode, Arc<SimDisk>) {
    let disk = Arc::new(SimDisk::new(1));
    let mut node = TestNode::start_on(disk.clone(), "/data".as_ref(), "");
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(node.now.wall.0),
        value: Some(b"value"),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let batch = builder.build().to_bytes();
    let data = (0..2).map(|index| PartitionProduceData {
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
    for _ in 0..BATCHES {
        node.request(connection, 9, &request);
    }
    disk.disable_read_cache();
    node.holds = |action| matches!(action, Action::DeviceRead(_));
    (node, disk)
}

fn request(offsets: [i64; 2]) -> FetchRequest {
    let partitions = (0..)
        .zip(offsets)
        .map(|(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        });
    FetchRequest {
        min_bytes: 1,
        max_wait_ms: 500,
        topics: vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn send(node: &mut TestNode, request: &FetchRequest) -> (ConnectionId, u64) {
    let connection = node.connect();
    (connection, node.send(connection, FETCH_VERSION, request))
}

/// Sends a fetch while other consumers use all their slots.
fn send_while_busy(node: &mut TestNode, offsets: [i64; 2]) -> (ConnectionId, u64) {
    let partitions = node.parts.broker.partitions.clone();
    let limit = &partitions.read_limits[0];
    let _slots = Vec::from_iter((0..limit.busy_slot_count()).map(|_| limit.try_begin()));
    send(node, &request(offsets))
}

/// The partitions that have records in the response, if there is one.
fn served(node: &mut TestNode, (connection, sequence): (ConnectionId, u64)) -> Option<Vec<i32>> {
    let response = node.response::<FetchRequest>(connection, sequence, FETCH_VERSION)?;
    let all = response.responses[0].partitions.iter();
    let with_records = all.filter(|data| data.records.as_ref().is_some_and(|it| !it.is_empty()));
    Some(with_records.map(|data| data.partition_index).collect())
}

#[test]
fn an_expired_fetch_is_read_in_the_queue_of_its_directory() {
    let (mut node, _) = start();
    let batching = FetchRequest {
        min_bytes: 1 << 20,
        ..request([COLD, COLD])
    };
    let fetch = send(&mut node, &batching);
    while node.run_held() {}
    node.advance_ms(600);
    assert_eq!(served(&mut node, fetch), None);
    assert!(node.run_held());
    assert_eq!(served(&mut node, fetch), Some(vec![0, 1]));
}

#[test]
fn fetches_without_a_slot_keep_their_order_beyond_their_deadlines() {
    let (mut node, _) = start();
    let fetches = [[COLD, COLD], [HOT, COLD]].map(|offsets| send_while_busy(&mut node, offsets));
    let cached = send_while_busy(&mut node, [HOT, HOT]);
    assert_eq!(served(&mut node, cached), Some(vec![0, 1]));
    node.advance_ms(5000);
    assert_eq!(node.held.len(), 2);
    for fetch in fetches {
        assert_eq!(served(&mut node, fetch), None);
        node.run_held();
        assert_eq!(served(&mut node, fetch), Some(vec![0, 1]));
    }
}

#[test]
fn a_fetch_leaves_a_queue_that_does_not_move() {
    for (is_hung, wait_ms) in [(true, 600), (false, 11_000)] {
        let (mut node, _) = start();
        let fetch = send_while_busy(&mut node, [HOT, COLD]);
        node.parts.broker.partitions.read_limits[0].set_hung(is_hung);
        node.advance_ms(wait_ms);
        assert_eq!(served(&mut node, fetch), Some(vec![0]));
    }
}

#[test]
fn a_read_that_has_begun_is_not_discarded() {
    static IS_READING: Barrier = Barrier::new(2);
    let (mut node, _) = start();
    let fetch = send_while_busy(&mut node, [COLD, COLD]);
    let Some(Action::DeviceRead(read)) = node.held.pop_front() else {
        panic!("the fetch is not queued");
    };
    let waiting = node.parts.broker.waiting.clone();
    let partitions = node.parts.broker.partitions.clone();
    let slots = Vec::from_iter(std::iter::from_fn(|| partitions.read_limits[0].try_begin()));
    let now = node.now;
    let mut out = Outbox::default();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            milena_disk::set_blocking_hook(|wait_for_slot| {
                IS_READING.wait();
                wait_for_slot();
            });
            waiting.read_from_device(read, now, &mut out);
        });
        IS_READING.wait();
        node.advance_ms(11_000);
        drop(slots);
    });
    node.run_outbox(out);
    assert_eq!(served(&mut node, fetch), Some(vec![0, 1]));
}

#[test]
fn nothing_is_read_for_a_client_that_has_left_or_a_response_that_is_full() {
    let (mut node, disk) = start();
    let (connection, _) = send_while_busy(&mut node, [COLD, COLD]);
    node.disconnect(connection);
    let reads = disk.calls(Op::Read);
    assert!(node.run_held());
    let small = FetchRequest {
        max_bytes: 1,
        ..request([HOT, COLD])
    };
    let fetch = send(&mut node, &small);
    assert_eq!(disk.calls(Op::Read), reads);
    assert_eq!(served(&mut node, fetch), Some(vec![0]));
}
