//! Small requests that could take much memory.
#![cfg(target_os = "linux")]

use bytes::Bytes;
use milena_base::{ErrorCode, varint};
use milena_connection::call;
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::{DescribeConfigsRequest, ProduceRequest};
use milena_records::{Codec, Compression, HEADER_BYTES};
use milena_testkit::free_ports;

use crate::console::request;
use crate::node::{Node, NodeDir};
use crate::transactional::now_ms;
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, batch, produce, with_length_and_crc};

#[track_caller]
fn assert_peak_grows_less(node: &Node, mib_max: u64, action: impl FnOnce()) {
    let before = node.peak_mib();
    action();
    let growth = node.peak_mib().saturating_sub(before);
    println!("the peak grew by {growth} MiB, of {mib_max}");
    assert!(growth < mib_max);
}

#[test]
fn the_highest_zstd_level_needs_little_memory() {
    let node = NodeDir::new().start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic(
        "t",
        1,
        &[
            ("compression.type", "zstd"),
            ("compression.zstd.level", "22"),
        ],
    );
    assert_peak_grows_less(&node, 40, || {
        for size in [1, 900_000] {
            let records = batch(&[&vec![0; size]], now_ms(), Codec::NONE);
            assert_eq!(wire.produce("t", records, 1).error_code, 0);
        }
    });
}

/// A batch of 4 KiB whose one record fills a zstd window of 128 MiB with zeros (RFC 8878).
fn batch_with_largest_window() -> Bytes {
    const BLOCK_BYTES: u32 = 128 << 10;
    const BLOCKS: u32 = 1024;
    const RUN_LENGTH: u32 = 2;
    const LAST: u32 = 1;
    let block_header =
        |bytes: u32, flags: u32| ((bytes << 3) | flags).to_le_bytes().into_iter().take(3);

    // The record has no key. Its last zero is the number of headers.
    let zeros = i64::from(BLOCK_BYTES * BLOCKS);
    let mut fields = vec![0, 0, 0, 1];
    varint::write_signed(&mut fields, zeros - 1);
    let mut prefix = Vec::new();
    varint::write_signed(&mut prefix, fields.len() as i64 + zeros);
    prefix.extend(fields);

    let mut bytes = batch(&[b""], now_ms(), Compression::Zstd.into())[..HEADER_BYTES].to_vec();
    bytes.extend([0x28, 0xb5, 0x2f, 0xfd, 0, (27 - 10) << 3]);
    bytes.extend(block_header(prefix.len() as u32, 0).chain(prefix));
    for _ in 0..BLOCKS {
        bytes.extend(block_header(BLOCK_BYTES, RUN_LENGTH).chain([0]));
    }
    bytes.extend(block_header(0, LAST));
    with_length_and_crc(bytes)
}

#[test]
fn batches_with_the_largest_zstd_window_are_accepted_one_at_a_time() {
    let node = NodeDir::new().start();
    let topics = ["kept", "kept", "kept", "recompressed"];
    let mut wires = topics.map(|_| Wire::connect(&node.address));
    wires[0].create_topic("kept", 1, &[]);
    wires[0].create_topic("recompressed", 1, &[("compression.type", "lz4")]);
    assert_peak_grows_less(&node, 180, || {
        for (wire, topic) in wires.iter_mut().zip(topics) {
            wire.send(&produce(topic, batch_with_largest_window(), 1), 9);
        }
        for wire in &mut wires {
            // A batch can wait for all others, which is slow in a debug build on a busy machine.
            let frame = match wire.outcome(10 * RESPONSE_TIMEOUT) {
                Outcome::Response(frame) => frame,
                other => panic!("{other:?}"),
            };
            let response = call::decode::<ProduceRequest>(frame, 9).unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    });
}

#[test]
fn a_produce_request_with_two_million_entries_is_not_decoded() {
    let node = NodeDir::new().start();
    let mut request = produce("t", Bytes::new(), 1);
    request.topic_data[0].partition_data = vec![Default::default(); 1000];
    request.topic_data = vec![request.topic_data[0].clone(); 2000];
    assert_peak_grows_less(&node, 80, || {
        assert!(Wire::connect(&node.address).try_call(&request, 9).is_none());
    });
    assert!(Wire::connect(&node.address).is_served());
}

#[test]
fn a_small_budget_lowers_the_limit_of_a_decoded_request() {
    let node = NodeDir::new()
        .with_variable("MILENA_MEMORY_BYTES", "268435456")
        .start();
    for (partitions, is_accepted) in [(100_000, true), (300_000, false)] {
        let mut request = produce("t", Bytes::new(), 1);
        request.topic_data[0].partition_data = vec![Default::default(); partitions];
        let response = Wire::connect(&node.address).try_call(&request, 9);
        assert_eq!(response.is_some(), is_accepted, "{partitions}");
    }
}

#[test]
fn described_configs_take_at_most_a_quarter_of_the_budget() {
    // A larger request would run at a low priority, and could time out on a busy machine.
    const RESOURCES: usize = 500;
    let node = NodeDir::new()
        .with(
            "group.streams.rack.aware.assignment.tags",
            &"a".repeat(30_000),
        )
        .with_variable("MILENA_MEMORY_BYTES", "67108864")
        .start();
    let mut wire = Wire::connect(&node.address);
    let mut describe = |distinct_groups: usize| {
        let resources = (0..RESOURCES).map(|number| DescribeConfigsResource {
            resource_type: 32,
            resource_name: (number % distinct_groups).to_string().into(),
            configuration_keys: None,
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            include_synonyms: true,
            include_documentation: true,
        };
        let results = wire.call(&request, 4).results;
        Vec::from_iter(results.iter().map(|result| result.error_code))
    };
    assert_peak_grows_less(&node, 60, || {
        assert_eq!(describe(2), [0, 0]);
        let mut codes = describe(RESOURCES);
        assert_eq!(codes.len(), RESOURCES);
        codes.dedup();
        assert_eq!(codes, [0, ErrorCode::InvalidRequest.code()]);
    });
}

#[test]
fn a_page_of_records_does_not_keep_their_batches() {
    const PARTITIONS: i32 = 80;
    let [port] = free_ports();
    // With a large budget, the parallel fetches alone can hold nearly as much as 50 batches.
    let node = NodeDir::new()
        .with_variable("MILENA_MEMORY_BYTES", "268435456")
        .with("console.listener", &format!("127.0.0.1:{port}"))
        .start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", PARTITIONS, &[]);
    let records = batch(&[&vec![0; 950_000], b"newest"], now_ms(), Codec::NONE);
    let mut load = produce("t", records, 1);
    for index in 0..PARTITIONS {
        load.topic_data[0].partition_data[0].index = index;
        assert_eq!(
            wire.call(&load, 9).responses[0].partition_responses[0].error_code,
            0
        );
    }
    assert_peak_grows_less(&node, 45, || {
        let page = request(port, "GET /topics/t/records", "", "");
        assert!(page.matches("newest").count() >= 50, "{page}");
    });
}
