//! The response to a parked request is sent by the thread that completes it, or by its connection's task. These tests
//! pass only if neither misses its part, because no fetch here expires.

use milena_protocol::{ApiVersionsRequest, FetchRequest, ProduceRequest};
use milena_records::Codec;

use crate::fetching::{Topic, bytes, only_partition};
use crate::node::NodeDir;
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, api_versions, batch, produce};

const NOW: i64 = 1_700_000_000_000;
const FETCH_VERSION: i16 = 13;
/// The part of a batch that the broker does not change begins here.
const CHECKSUM_AT: usize = 17;

fn endless_fetch(topic: &Topic, offset: i64) -> FetchRequest {
    FetchRequest {
        max_wait_ms: i32::MAX,
        ..topic.fetch(&[(0, offset)])
    }
}

/// There are more consumers than one thread sends to. The sizes are on both sides of the limits of a file's tail and of a
/// small response. Each produce races with the parking of the fetches.
#[test]
fn every_append_reaches_every_waiting_session() {
    let node = NodeDir::new().start();
    let mut producer = Wire::connect(&node.address);
    let topic = Topic::new(&mut producer, "t", 1);
    let mut consumers: Vec<_> = (0..12).map(|_| (Wire::connect(&node.address), 0)).collect();
    let sizes = [1, 300, 900, 1_900, 2_100, 16_000, 16_400, 70_000];
    for (offset, size) in (0..400).zip(sizes.into_iter().cycle()) {
        for (consumer, session_id) in &mut consumers {
            let request = FetchRequest {
                session_id: *session_id,
                session_epoch: offset,
                ..endless_fetch(&topic, offset.into())
            };
            consumer.send(&request, FETCH_VERSION);
        }
        let records = batch(&[&vec![offset as u8; size]], NOW, Codec::NONE);
        assert_eq!(producer.produce("t", records.clone(), 1).error_code, 0);
        for (consumer, session_id) in &mut consumers {
            let response = consumer.receive::<FetchRequest>(FETCH_VERSION);
            let fetched = bytes(only_partition(&response));
            assert!(fetched[CHECKSUM_AT..] == records[CHECKSUM_AT..], "{offset}");
            *session_id = response.session_id;
            assert_ne!(*session_id, 0);
        }
    }
}

#[test]
fn the_requests_behind_a_parked_one_are_served_after_it() {
    // A connection has at most 100 requests in flight, so the last ones are read only after the fetch has completed.
    const BEHIND: usize = 150;
    let node = NodeDir::new().start();
    let mut producer = Wire::connect(&node.address);
    let topic = Topic::new(&mut producer, "t", 1);
    let mut consumer = Wire::connect(&node.address);
    for offset in 0..10 {
        consumer.send(&endless_fetch(&topic, offset), FETCH_VERSION);
        (0..BEHIND).for_each(|_| consumer.send(&api_versions(), 3));
        if offset == 9 {
            consumer.finish();
        }
        assert!(producer.is_served());
        producer.send(&produce("t", batch(&[b"v"], NOW, Codec::NONE), 1), 9);
        consumer.rewind_correlation_id(BEHIND as i32);
        let response = consumer.receive::<FetchRequest>(FETCH_VERSION);
        assert_eq!(only_partition(&response).high_watermark, offset + 1);
        for _ in 0..BEHIND {
            consumer.rewind_correlation_id(-1);
            assert_eq!(consumer.receive::<ApiVersionsRequest>(3).error_code, 0);
        }
        producer.receive::<ProduceRequest>(9);
    }
    assert_eq!(consumer.outcome(RESPONSE_TIMEOUT), Outcome::Closed);
}
