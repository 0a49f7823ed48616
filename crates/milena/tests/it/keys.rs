//! Tests the effect of individual server and topic configuration keys.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use milena_base::{ErrorCode, Uuid};
use milena_config::Properties;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::describe_topic_partitions_request::TopicRequest;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::{
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeTopicPartitionsRequest, FetchRequest,
    FetchResponse, MetadataRequest, MetadataResponse, Records, Str,
};
use milena_records::{Codec, Compression};

use crate::cluster::{node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::transactional::now_ms;
use crate::wire::{Outcome, Wire, batch, produce};

const BROKER: i8 = 4;
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const HOUR_MS: i64 = 3_600_000;

fn metadata(wire: &mut Wire, topic: &str) -> MetadataResponse {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(Str::copy(topic)),
            ..MetadataRequestTopic::default()
        }]),
        allow_auto_topic_creation: true,
        ..MetadataRequest::default()
    };
    wire.call(&request, 12)
}

/// A fetch from the start of partition 0, which opens a session.
fn fetch(wire: &mut Wire, topic: &str) -> FetchResponse {
    let request = FetchRequest {
        max_bytes: 10 << 20,
        session_epoch: 0,
        topics: vec![FetchTopic {
            topic_id: wire.topic_id(topic),
            partitions: vec![FetchPartition {
                partition_max_bytes: 10 << 20,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    wire.call(&request, 18)
}

fn bytes(response: &FetchResponse) -> usize {
    match &response.responses[0].partitions[0].records {
        Some(Records::Bytes(bytes)) => bytes.len(),
        _ => 0,
    }
}

/// Returns the files with this suffix and their sizes, sorted by name.
pub fn files(dir: &Path, suffix: &str) -> Vec<(PathBuf, u64)> {
    let mut found: Vec<(PathBuf, u64)> = fs::read_dir(dir)
        .map(|entries| entries.filter_map(Result::ok).collect::<Vec<_>>())
        .unwrap_or_default()
        .iter()
        .filter(|entry| entry.file_name().to_string_lossy().ends_with(suffix))
        .map(|entry| (entry.path(), entry.metadata().map_or(0, |data| data.len())))
        .collect();
    found.sort();
    found
}

/// The smallest `log.segment.bytes`; two batches of [`large_batch`] fit into such a segment.
const SEGMENT_BYTES: &str = "1048576";

/// A batch of one record of 400,000 bytes.
fn large_batch(timestamp: i64) -> bytes::Bytes {
    batch(&[&[b'v'; 400_000]], timestamp, Codec::NONE)
}

/// A batch of one record of 1000 bytes.
fn kilobyte_batch(timestamp: i64) -> bytes::Bytes {
    batch(&[&[b'v'; 1000]], timestamp, Codec::NONE)
}

// Sees: message.max.bytes, fetch.max.bytes, max.request.partition.size.limit
// Sees: max.incremental.fetch.session.cache.slots
#[test]
fn requests_and_responses_have_size_limits() {
    let node_dir = NodeDir::new()
        .with("message.max.bytes", "2000")
        .with("fetch.max.bytes", "2500")
        .with("max.request.partition.size.limit", "2")
        .with("max.incremental.fetch.session.cache.slots", "1");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("bounded", 3, &[]);
    for _ in 0..3 {
        assert_eq!(
            wire.produce("bounded", kilobyte_batch(now_ms()), -1)
                .error_code,
            0
        );
    }
    let large = batch(&[&[b'v'; 2000]], now_ms(), Codec::NONE);
    let refused = wire.produce("bounded", large, -1).error_code;
    assert_eq!(refused, ErrorCode::MessageTooLarge.code());
    let first = fetch(&mut wire, "bounded");
    assert!(
        (2_000..=2_500).contains(&bytes(&first)),
        "{}",
        bytes(&first)
    );
    assert_ne!(first.session_id, 0);
    let mut other = Wire::connect(&node.address);
    assert_eq!(
        fetch(&mut other, "bounded").session_id,
        0,
        "no slot is left"
    );
    let request = DescribeTopicPartitionsRequest {
        topics: vec![TopicRequest {
            name: Str::copy("bounded"),
        }],
        ..DescribeTopicPartitionsRequest::default()
    };
    let page = wire.call(&request, 0);
    assert_eq!(page.topics[0].partitions.len(), 2);
    assert_eq!(page.next_cursor.expect("a third").partition_index, 2);
}

// Sees: auto.create.topics.enable, delete.topic.enable
#[test]
fn auto_creation_and_deletion_can_be_disabled() {
    let node_dir = NodeDir::new()
        .with("auto.create.topics.enable", "false")
        .with("delete.topic.enable", "false");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    for _ in 0..2 {
        assert_eq!(metadata(&mut wire, "absent").topics[0].error_code, unknown);
    }
    wire.create_topic("kept", 1, &[]);
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(Str::copy("kept")),
            topic_id: Uuid::default(),
        }],
        timeout_ms: 10_000,
        ..DeleteTopicsRequest::default()
    };
    let response = wire.call(&request, 6);
    let disabled = ErrorCode::TopicDeletionDisabled.code();
    assert_eq!(response.responses[0].error_code, disabled);
    assert_eq!(wire.log_end("kept"), 0);
    drop(node);
    let node_dir = NodeDir::new().with("auto.create.topics.enable", "true");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    node_dir.wait_until(WAIT_TIMEOUT, "it is created", || {
        metadata(&mut wire, "wanted").topics[0].error_code == 0
    });
}

// Sees: listeners, advertised.listeners, broker.rack
#[test]
fn clients_receive_the_advertised_address_and_rack() {
    let node_dir = NodeDir::new()
        .with("advertised.listeners", "PLAINTEXT://kafka.example:19092")
        .with("broker.rack", "rack-7");
    // The node prints the advertised address, so the real one must be chosen in advance.
    let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let local = free.local_addr().expect("bound").to_string();
    drop(free);
    let listeners = format!("PLAINTEXT://{local},CONTROLLER://127.0.0.1:0");
    let node_dir = node_dir.with("listeners", &listeners);
    let node = node_dir.start();
    assert_eq!(node.address, "kafka.example:19092");
    let mut wire = Wire::connect(&local);
    node_dir.wait_until(WAIT_TIMEOUT, "it registers", || {
        let response = metadata(&mut wire, "any");
        response.brokers.first().is_some_and(|broker| {
            let rack = broker.rack.as_ref().map(|rack| rack.to_string());
            (broker.host.as_str(), broker.port) == ("kafka.example", 19092)
                && rack.as_deref() == Some("rack-7")
        })
    });
}

// Sees: max.connections.per.ip, max.connections.per.ip.overrides
#[test]
fn connections_per_ip_are_limited() {
    let node_dir = NodeDir::new().with("max.connections.per.ip", "2");
    let node = node_dir.start();
    let mut first = Wire::connect(&node.address);
    let mut second = Wire::connect(&node.address);
    assert!(first.is_served() && second.is_served());
    let mut third = Wire::connect(&node.address);
    assert_eq!(third.outcome(WAIT_TIMEOUT), Outcome::Closed);
    let exception = Some("127.0.0.1:3");
    let key = "max.connections.per.ip.overrides";
    assert_eq!(first.alter_config(BROKER, "1", key, exception).0, 0);
    let mut more = None;
    node_dir.wait_until(WAIT_TIMEOUT, "the exception holds", || {
        let mut wire = Wire::connect(&node.address);
        let is_accepted =
            wire.outcome(Duration::from_millis(100)) == Outcome::TimedOut && wire.is_served();
        more = is_accepted.then_some(wire);
        is_accepted
    });
    assert_eq!(
        Wire::connect(&node.address).outcome(WAIT_TIMEOUT),
        Outcome::Closed
    );
    drop(more);
    node_dir.wait_until(WAIT_TIMEOUT, "a place is given back", || {
        let mut wire = Wire::connect(&node.address);
        wire.outcome(Duration::from_millis(100)) == Outcome::TimedOut
    });
    drop(node);
}

// Sees: max.connections
#[test]
fn connections_beyond_the_limit_wait_for_a_free_slot() {
    let listeners = "EXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let protocols = "EXT:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let node_dir = NodeDir::unformatted()
        .with("listeners", listeners)
        .with("listener.security.protocol.map", protocols)
        .with("inter.broker.listener.name", "PLAINTEXT")
        .with("max.connections", "2");
    node_dir.format(&Uuid([7; 16]).to_string());
    let node = node_dir.start();
    let mut first = Wire::connect(&node.address);
    let mut second = Wire::connect(&node.address);
    assert!(first.is_served() && second.is_served());
    let mut third = Wire::connect(&node.address);
    let timeout = Duration::from_millis(300);
    assert_eq!(third.outcome(timeout), Outcome::TimedOut);
    drop(first);
    assert!(third.is_served());
}

/// The inter-broker listener is exempt only if clients have a separate listener.
#[test]
fn the_only_listener_has_the_limit_too() {
    let node = NodeDir::new().with("max.connections", "1").start();
    let mut first = Wire::connect(&node.address);
    assert!(first.is_served());
    let mut second = Wire::connect(&node.address);
    second.send(&MetadataRequest::default(), 12);
    let timeout = Duration::from_millis(300);
    assert_eq!(second.outcome(timeout), Outcome::TimedOut);
    drop(first);
    assert_matches!(second.outcome(WAIT_TIMEOUT), Outcome::Response(_));
}

/// A client that stops within a request of the largest size blocks only others of that size.
// Sees: queued.max.request.bytes
#[test]
fn queued_requests_are_limited_to_queued_max_request_bytes() {
    let max_bytes = 240_000_i32;
    let node_dir = NodeDir::new()
        .with("socket.request.max.bytes", &max_bytes.to_string())
        .with("queued.max.request.bytes", &max_bytes.to_string());
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    let mut silent = Wire::connect(&node.address);
    silent.send_raw(&[&max_bytes.to_be_bytes()[..], &[0; 20_000]].concat());
    let request = produce("t", batch(&[&[b'x'; 61_000]], now_ms(), Codec::NONE), 1);
    let mut waiting = until("a large request waits", || {
        let mut wire = Wire::connect(&node.address);
        wire.send(&request, 9);
        let outcome = wire.outcome(Duration::from_millis(300));
        (outcome == Outcome::TimedOut).then_some(wire)
    });
    assert!(Wire::connect(&node.address).is_served());
    let mut small = Wire::connect(&node.address);
    small.send(
        &produce("t", batch(&[&[b'x'; 50_000]], now_ms(), Codec::NONE), 1),
        9,
    );
    assert_matches!(small.outcome(WAIT_TIMEOUT), Outcome::Response(_));
    node_dir.wait_for_log("large requests have waited for memory");
    let findings = crate::doctor::doctor(&["--bootstrap-server", &node.address]).0;
    let is_about_memory = |it: &crate::doctor::Finding| it.text.contains("waited for memory");
    assert!(findings.iter().any(is_about_memory), "{findings:?}");
    drop(silent);
    assert_matches!(waiting.outcome(WAIT_TIMEOUT), Outcome::Response(_));
    node.stop();
}

// Sees: connections.max.idle.ms
#[test]
fn an_idle_connection_is_closed() {
    let node_dir = NodeDir::new().with("connections.max.idle.ms", "400");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    assert!(wire.is_served());
    assert_eq!(wire.outcome(WAIT_TIMEOUT), Outcome::Closed);
}

/// Broker keys are the defaults for topics, and topic configs override them.
// Sees: log.segment.bytes, log.index.size.max.bytes, log.preallocate, topic:segment.bytes, topic:preallocate
#[test]
fn segments_and_their_indexes_have_the_configured_sizes() {
    let node_dir = NodeDir::new()
        .with("log.segment.bytes", SEGMENT_BYTES)
        .with("log.index.interval.bytes", "100")
        .with("log.index.size.max.bytes", "83")
        .with("log.preallocate", "true");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("brokers", 1, &[]);
    let overrides = [
        ("segment.bytes", "10485760"),
        ("index.interval.bytes", "100000000"),
        ("segment.index.bytes", "1048576"),
        ("preallocate", "false"),
    ];
    wire.create_topic("own", 1, &overrides);
    for topic in ["brokers", "own"] {
        for _ in 0..5 {
            assert_eq!(wire.produce(topic, large_batch(now_ms()), -1).error_code, 0);
        }
    }
    let sizes = |topic: &str, suffix: &str| {
        let found = files(&node_dir.data().join(format!("{topic}-0")), suffix);
        found.into_iter().map(|(_, size)| size).collect::<Vec<_>>()
    };
    let logs = sizes("brokers", ".log");
    assert_eq!(logs.len(), 3, "two batches a segment: {logs:?}");
    assert_eq!(logs[2], 1_048_576, "preallocated");
    assert!(logs[0] < 900_000, "cut when it was closed");
    // Every batch except a segment's first has an index entry.
    assert_eq!(sizes("brokers", ".index")[..2], [8, 8]);
    let logs = sizes("own", ".log");
    assert!(logs.len() == 1 && logs[0] < 2_100_000, "{logs:?}");
    // A full index rolls its segment. 83 bytes hold six time index entries, and the last is reserved for the roll.
    for (topic, segments) in [("brokers", 4..=8), ("own", 1..=1)] {
        for _ in 0..24 {
            assert_eq!(
                wire.produce(topic, kilobyte_batch(now_ms()), -1).error_code,
                0
            );
        }
        let more = sizes(topic, ".log").len();
        assert!(segments.contains(&more), "{topic}: {more} segments");
    }
    drop(node);
    let node_dir = NodeDir::new().with("log.segment.bytes", SEGMENT_BYTES);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("whole", 1, &[("preallocate", "true")]);
    let log = files(&node_dir.data().join("whole-0"), ".log");
    assert_eq!(log[0].1, 1_048_576);
}

// Sees: log.message.timestamp.before.max.ms, log.message.timestamp.after.max.ms, log.message.timestamp.type
// Sees: topic:message.timestamp.before.max.ms, topic:message.timestamp.after.max.ms
#[test]
fn record_timestamps_are_validated_or_replaced() {
    let node_dir = NodeDir::new()
        .with("log.message.timestamp.before.max.ms", "60000")
        .with("log.message.timestamp.after.max.ms", "60000");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("checked", 1, &[]);
    let lenient = [
        ("message.timestamp.before.max.ms", "36000000"),
        ("message.timestamp.after.max.ms", "36000000"),
    ];
    wire.create_topic("lenient", 1, &lenient);
    let invalid = ErrorCode::InvalidTimestamp.code();
    for (skew_ms, code) in [(-HOUR_MS, invalid), (HOUR_MS, invalid), (0, 0)] {
        let records = kilobyte_batch(now_ms() + skew_ms);
        let response = wire.produce("checked", records.clone(), -1);
        assert_eq!(response.error_code, code, "{skew_ms}");
        assert_eq!(wire.produce("lenient", records, -1).error_code, 0);
    }
    drop(node);
    let node_dir = NodeDir::new().with("log.message.timestamp.type", "LogAppendTime");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("stamped", 1, &[]);
    let before = now_ms();
    let response = wire.produce("stamped", kilobyte_batch(before - HOUR_MS), -1);
    assert_eq!(response.error_code, 0);
    assert!(response.log_append_time_ms >= before);
}

// Sees: log.roll.hours, log.roll.ms
#[test]
fn segments_roll_by_record_timestamps() {
    let start = now_ms() - 10 * HOUR_MS;
    for (key, value, gap_ms) in [
        ("log.roll.hours", "1", 2 * HOUR_MS),
        ("log.roll.ms", "1000", 5_000),
    ] {
        let node_dir = NodeDir::new().with(key, value);
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        wire.create_topic("rolls", 1, &[]);
        for index in 0..3 {
            let records = kilobyte_batch(start + index * gap_ms);
            assert_eq!(wire.produce("rolls", records, -1).error_code, 0);
        }
        let logs = files(&node_dir.data().join("rolls-0"), ".log");
        assert_eq!(logs.len(), 3, "{key}={value}");
    }
}

/// Removes a key from the properties.
pub fn without(mut node_dir: NodeDir, key: &str) -> NodeDir {
    let retained = node_dir.properties.iter().filter(|(name, _)| *name != key);
    let retained: Vec<(String, String)> = retained
        .map(|(k, v)| (k.to_owned(), v.to_owned()))
        .collect();
    node_dir.properties = retained.into_iter().collect::<Properties>();
    node_dir
}

// Sees: log.retention.bytes, log.retention.minutes, log.initial.task.delay.ms, log.segment.delete.delay.ms
#[test]
fn retention_applies_by_size_and_age() {
    let node_dir = NodeDir::new()
        .with("log.segment.bytes", SEGMENT_BYTES)
        .with("log.retention.bytes", "1000000")
        .with("log.retention.check.interval.ms", "100")
        .with("log.segment.delete.delay.ms", "100");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("sized", 1, &[]);
    wire.create_topic("kept", 1, &[("retention.bytes", "-1")]);
    for topic in ["sized", "kept"] {
        for _ in 0..6 {
            assert_eq!(wire.produce(topic, large_batch(now_ms()), -1).error_code, 0);
        }
    }
    node_dir.wait_until(WAIT_TIMEOUT, "the first segments go", || {
        wire.list_offset("sized", 0, -2).2 == 2
    });
    assert_eq!(wire.list_offset("kept", 0, -2).2, 0);
    node_dir.wait_until(WAIT_TIMEOUT, "their files go too", || {
        files(&node_dir.data().join("sized-0"), ".deleted").is_empty()
    });
    drop(node);
    // The first check runs at startup, and the next would be in an hour.
    let node_dir = without(NodeDir::new(), "log.retention.ms")
        .with("log.retention.minutes", "10")
        .with("log.roll.hours", "1")
        .with("log.retention.check.interval.ms", "3600000")
        .with("log.initial.task.delay.ms", "0");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("aged", 1, &[]);
    for age in [9, 6, 0] {
        let records = kilobyte_batch(now_ms() - age * HOUR_MS);
        assert_eq!(wire.produce("aged", records, -1).error_code, 0);
    }
    node.stop();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    node_dir.wait_until(WAIT_TIMEOUT, "what is old goes", || {
        wire.list_offset("aged", 0, -2).2 == 2
    });
}

// Sees: topic:file.delete.delay.ms, topic:internal.segment.bytes
#[test]
fn files_of_deleted_segments_stay_for_a_while() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let topics = [("soon", "1"), ("late", "3600000")];
    for (topic, delay) in topics {
        let configs = [
            ("internal.segment.bytes", "1100"),
            ("file.delete.delay.ms", delay),
        ];
        wire.create_topic(topic, 1, &configs);
        for _ in 0..3 {
            assert_eq!(
                wire.produce(topic, kilobyte_batch(now_ms()), -1).error_code,
                0
            );
        }
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: Str::copy(topic),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset: 2,
                }],
            }],
            timeout_ms: 10_000,
        };
        let response = wire.call(&request, 2);
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
    // Trigger a retention check, which deletes the segments before the log start offset.
    node.stop();
    let node_dir = node_dir
        .with("log.retention.check.interval.ms", "100")
        .with("log.retention.ms", "-1");
    let node = node_dir.start();
    let dir = |topic: &str| node_dir.data().join(format!("{topic}-0"));
    node_dir.wait_until(WAIT_TIMEOUT, "two segments of each are renamed", || {
        files(&dir("late"), ".log.deleted").len() == 2
    });
    node_dir.wait_until(WAIT_TIMEOUT, "the files are removed", || {
        let (log, deleted) = (files(&dir("soon"), ".log"), files(&dir("soon"), ".deleted"));
        log.len() == 1 && deleted.is_empty()
    });
    assert_eq!(files(&dir("late"), ".log.deleted").len(), 2);
    drop(node);
}

/// Returns the log size for each codec at these compression levels.
fn compressed_sizes(levels: [(&str, &str); 3]) -> Vec<u64> {
    let mut node_dir = NodeDir::new();
    for (key, level) in levels {
        node_dir = node_dir.with(key, level);
    }
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let text: Vec<u8> = (0..60_000_u32)
        .flat_map(|n| {
            (n.wrapping_mul(2_654_435_761) % 1_000)
                .to_string()
                .into_bytes()
        })
        .collect();
    let sizes = ["gzip", "lz4", "zstd"].map(|codec| {
        wire.create_topic(codec, 1, &[("compression.type", codec)]);
        let records = batch(&[&text], now_ms(), Codec::NONE);
        assert_eq!(wire.produce(codec, records, -1).error_code, 0);
        files(&node_dir.data().join(format!("{codec}-0")), ".log")[0].1
    });
    sizes.to_vec()
}

// Sees: compression.gzip.level, compression.lz4.level, compression.zstd.level
#[test]
fn higher_levels_compress_better() {
    let gzip = "compression.gzip.level";
    let (lz4, zstd) = ("compression.lz4.level", "compression.zstd.level");
    let low = compressed_sizes([
        ("compression.gzip.level", "1"),
        ("compression.lz4.level", "1"),
        ("compression.zstd.level", "1"),
    ]);
    let high = compressed_sizes([(gzip, "9"), (lz4, "17"), (zstd, "19")]);
    println!("gzip, lz4, zstd: {low:?} and {high:?} bytes");
    for (low, high) in low.iter().zip(&high) {
        assert!(high < low, "{low} became {high}");
    }
}

// Sees: max.decompressed.message.bytes, topic:max.decompressed.message.bytes
#[test]
fn the_decompressed_size_of_a_batch_is_limited() {
    let node_dir = NodeDir::new().with("max.decompressed.message.bytes", "100000");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("bounded", 1, &[]);
    let overrides = [("max.decompressed.message.bytes", "1000000")];
    wire.create_topic("own", 1, &overrides);
    let codec = Codec {
        compression: Compression::Zstd,
        level: 3,
    };
    let records = batch(&[&[0; 300_000]], now_ms(), codec);
    assert_ne!(wire.produce("bounded", records.clone(), -1).error_code, 0);
    assert_eq!(wire.produce("own", records, -1).error_code, 0);
}

// Sees: log.dir, metadata.log.dir
#[test]
fn data_and_metadata_use_the_configured_directories() {
    let node_dir = without(NodeDir::unformatted(), "log.dirs");
    let (data, meta) = (node_dir.path().join("one"), node_dir.path().join("meta"));
    let node_dir = node_dir
        .with("log.dir", &data.display().to_string())
        .with("metadata.log.dir", &meta.display().to_string());
    node_dir.format(&Uuid([7; 16]).to_string());
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("placed", 1, &[]);
    assert!(data.join("placed-0").is_dir());
    assert!(meta.join("__cluster_metadata-0").is_dir());
    assert!(!data.join("__cluster_metadata-0").exists());
    assert!(!meta.join("placed-0").exists());
    drop(node);
}

// Sees: internal.metadata.log.segment.bytes
#[test]
fn the_metadata_log_rolls_and_snapshots_by_size() {
    let node_dir = NodeDir::new()
        .with("metadata.log.max.record.bytes.between.snapshots", "2000")
        .with("internal.metadata.log.segment.bytes", "4000");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for index in 0..40 {
        wire.create_topic(&format!("topic-{index}"), 1, &[]);
    }
    let dir = node_dir.data().join("__cluster_metadata-0");
    node_dir.wait_until(WAIT_TIMEOUT, "there are snapshots", || {
        // The first snapshot is the bootstrap snapshot.
        files(&dir, ".checkpoint").iter().any(|(path, _)| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !name.starts_with("00000000000000000000-")
        })
    });
    let log = node_dir.log();
    let segments = files(&dir, ".log").len() + files(&dir, ".log.deleted").len();
    assert!(segments > 1, "{segments} segments\n{log}");
    drop(node);
}

/// The records of the metadata log, as `kafka-dump-log` prints them.
fn metadata_records(node_dir: &NodeDir) -> String {
    let log = files(&node_dir.data().join("__cluster_metadata-0"), ".log")
        .remove(0)
        .0;
    let dumped = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-dump-log", "--cluster-metadata-decoder", "--files"])
        .arg(log)
        .output()
        .expect("it runs");
    String::from_utf8_lossy(&dumped.stdout).into_owned()
}

// Sees: controlled.shutdown.enable
#[test]
fn a_broker_requests_controlled_shutdown_only_if_enabled() {
    for (value, expected) in [("true", true), ("false", false)] {
        let node_dir = NodeDir::new().with("controlled.shutdown.enable", value);
        node_dir.start().stop();
        let records = metadata_records(&node_dir);
        assert!(records.contains("REGISTER_BROKER_RECORD"), "{records}");
        let is_fenced = records.contains("\"fenced\":1");
        assert_eq!(
            is_fenced, expected,
            "controlled.shutdown.enable={value}\n{records}"
        );
    }
}

// Sees: metadata.max.idle.interval.ms
#[test]
fn an_idle_controller_writes_no_ops_only_if_enabled_and_followed() {
    let no_ops = |value: &str, is_followed: bool| {
        let ports = milena_testkit::free_ports::<1>();
        let node = |id, roles| {
            let node_dir = node_dir(id, roles, &ports)
                .with("controller.quorum.voters", &static_voters(&ports))
                .with("metadata.max.idle.interval.ms", value);
            node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
            node_dir
        };
        let (leader, follower) = (node(1, "broker,controller"), node(2, "broker"));
        let leader_node = leader.start();
        let follower_node = is_followed.then(|| follower.start());
        std::thread::sleep(Duration::from_millis(1500));
        follower_node.into_iter().for_each(Node::stop);
        leader_node.stop();
        metadata_records(&leader).matches("NO_OP_RECORD").count()
    };
    assert_eq!(no_ops("0", true), 0);
    assert_eq!(no_ops("50", false), 0);
    assert!(no_ops("50", true) > 10);
}
