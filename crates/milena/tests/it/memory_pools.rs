//! Fills the pools of a node with a small budget, and sees another client served meanwhile.

use std::assert_matches;

use bytes::Bytes;
use milena_base::ErrorCode;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::{
    FetchRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use milena_records::{Codec, Compression, HEADER_BYTES};
use milena_testkit::free_ports;

use crate::cluster::until;
use crate::metrics::series_value;
use crate::node::{Node, NodeDir};
use crate::transactional::now_ms;
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, batch, with_length_and_crc};

const MIB: usize = 1 << 20;
const HIGHEST_LIMIT: (&str, &str) = ("max.message.bytes", "2147483647");

/// Each share of its budget has the minimum of 8 MiB.
fn small_node() -> NodeDir {
    NodeDir::new()
        .with("metrics.listener", "127.0.0.1:0")
        .with_variable("MILENA_MEMORY_BYTES", "16777216")
}

fn used_bytes(node_dir: &NodeDir, pool: &str) -> usize {
    let series = format!("milena_memory_pool_used_bytes{{pool=\"{pool}\"}}");
    series_value(node_dir, &series).expect(&series) as usize
}

fn wait_until_used(node_dir: &NodeDir, pool: &str, is_expected: impl Fn(usize) -> bool) {
    until(pool, || {
        is_expected(used_bytes(node_dir, pool)).then_some(())
    });
}

fn assert_large_record_is_accepted(node: &Node) {
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("other", 1, &[]);
    let records = batch(&[&[7; 100_000]], now_ms(), Codec::NONE);
    assert_eq!(wire.produce("other", records, 1).error_code, 0);
}

#[test]
fn unfinished_logins_stop_neither_producers_nor_other_logins() {
    let [port] = free_ports();
    let users = format!("127.0.0.1:{port}");
    let token = "x".repeat(60_000);
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let node_dir = small_node()
        .with(
            "listeners",
            &format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,USERS://{users}"),
        )
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with(
            "listener.name.users.plain.sasl.jaas.config",
            &format!("{module} required user_small=secret user_large={token};"),
        );
    let node = node_dir.start();
    let log_in = |user: &str, password: &str| {
        let mut wire = Wire::connect(&users);
        let mechanism = "PLAIN".into();
        wire.call(&SaslHandshakeRequest { mechanism }, 1);
        let auth_bytes = format!("\0{user}\0{password}").into();
        wire.call(&SaslAuthenticateRequest { auth_bytes }, 2)
            .error_code
    };

    let _strangers = [(); 40].map(|()| {
        let mut wire = Wire::connect(&users);
        wire.send_raw(&(512_i32 << 10).to_be_bytes());
        wire.send_raw(&[0; 20_000]);
        wire
    });
    wait_until_used(&node_dir, "logins", |bytes| bytes == 8 * MIB);
    assert_eq!(used_bytes(&node_dir, "requests"), 0);
    assert_eq!(log_in("small", "secret"), 0);
    assert_large_record_is_accepted(&node);
    assert_eq!(log_in("large", &token), 0);
    node_dir.wait_for_log("a large login request is incomplete");
}

fn fetch(topic: &str, partitions: i32, session_epoch: i32) -> FetchRequest {
    let partitions = (0..partitions).map(|partition| FetchPartition {
        partition,
        partition_max_bytes: 1000,
        ..Default::default()
    });
    FetchRequest {
        session_epoch,
        topics: vec![FetchTopic {
            topic: topic.to_owned().into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn further_consumers_fetch_without_a_session_and_followers_still_get_one() {
    let node_dir = small_node();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let mut has_session = |request: &FetchRequest| {
        let response = wire.call(request, 11);
        assert_eq!(
            response.responses[0].partitions.len(),
            request.topics[0].partitions.len()
        );
        response.session_id != 0
    };

    let mut wide = fetch("unknown", 5000, 0);
    assert_eq!(
        [(); 4].map(|()| has_session(&wide)),
        [true, true, true, false]
    );
    assert!(!has_session(&fetch(&"x".repeat(30_000), 30, 0)));
    assert!(has_session(&fetch("unknown", 30, 0)));
    wide.replica_id = 2;
    assert!(has_session(&wide));
}

#[test]
fn a_fetch_that_cannot_be_parked_returns_early() {
    let node_dir = small_node();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 100, &[]);
    let request = FetchRequest {
        min_bytes: 1,
        max_wait_ms: i32::MAX,
        ..fetch("t", 100, -1)
    };
    let _consumers = [(); 8].map(|()| {
        let mut consumer = Wire::connect(&node.address);
        (0..90).for_each(|_| consumer.send(&request, 11));
        consumer
    });
    wait_until_used(&node_dir, "parked_fetches", |bytes| {
        bytes > 16 * MIB - 100 * 384
    });
    assert_eq!(wire.call(&request, 11).responses[0].partitions.len(), 100);

    wire.produce("t", batch(&[b"v"], now_ms(), Codec::NONE), 1);
    wait_until_used(&node_dir, "parked_fetches", |bytes| bytes == 0);
}

#[test]
fn a_large_response_is_dropped_while_far_too_many_are_unread() {
    let node_dir = small_node();
    let node = node_dir.start();
    let topics = (0..600).map(|number| MetadataRequestTopic {
        name: Some(format!("{number:030000}").into()),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        ..Default::default()
    };
    let [mut first, mut second] = [(); 2].map(|()| Wire::connect(&node.address));
    first.send(&request, 8);
    wait_until_used(&node_dir, "responses", |bytes| bytes > 16 * MIB);
    let wait_until_queued = |responses| {
        let series = "kafka_network_requestchannel_responsequeuesize";
        until(series, || {
            series_value(&node_dir, series).filter(|it| *it == responses)
        })
    };
    wait_until_queued(1.0);

    second.send(&request, 8);
    node_dir.wait_for_log("there is no memory for a large response");
    assert_matches!(second.outcome(RESPONSE_TIMEOUT), Outcome::Closed);
    assert_large_record_is_accepted(&node);
    assert_matches!(first.outcome(RESPONSE_TIMEOUT), Outcome::Response(_));
    wait_until_queued(0.0);
}

#[test]
fn the_budget_limits_how_far_rewriting_expands_a_batch() {
    let node = small_node().start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("kept", 1, &[HIGHEST_LIMIT]);
    wire.create_topic(
        "plain",
        1,
        &[HIGHEST_LIMIT, ("compression.type", "uncompressed")],
    );
    let zstd = Compression::Zstd.into();
    for (topic, mib, codec, expected) in [
        ("plain", 9, zstd, ErrorCode::MessageTooLarge),
        ("plain", 7, zstd, ErrorCode::None),
        ("plain", 9, Codec::NONE, ErrorCode::None),
        ("kept", 9, zstd, ErrorCode::None),
    ] {
        let records = batch(&[&vec![0; mib * MIB]], now_ms(), codec);
        assert_eq!(wire.produce(topic, records, 1).error_code, expected.code());
    }
    assert_large_record_is_accepted(&node);
}

/// A record of zeros in one Snappy block, as librdkafka frames it.
fn snappy_block(value_bytes: usize) -> Bytes {
    const LITERAL_BYTES: usize = 60;
    let timestamp = now_ms();
    let plain = batch(&[&vec![0; value_bytes]], timestamp, Codec::NONE).slice(HEADER_BYTES..);
    let mut bytes = batch(&[b""], timestamp, Compression::Snappy.into())[..HEADER_BYTES].to_vec();
    milena_base::varint::write(&mut bytes, plain.len() as u64);
    bytes.push((LITERAL_BYTES as u8 - 1) << 2);
    bytes.extend(&plain[..LITERAL_BYTES]);
    // Each of these elements repeats the previous byte.
    for zeros in plain[LITERAL_BYTES..].chunks(64) {
        bytes.extend([((zeros.len() as u8 - 1) << 2) | 2, 1, 0]);
    }
    with_length_and_crc(bytes)
}

#[test]
fn the_budget_limits_a_snappy_block() {
    let node = small_node().start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let codes = [9, 7].map(|mib| wire.produce("t", snappy_block(mib * MIB), 1).error_code);
    assert_eq!(codes, [ErrorCode::MessageTooLarge.code(), 0]);
}
