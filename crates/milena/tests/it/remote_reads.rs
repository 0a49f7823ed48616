//! Tests reads of records that are only in remote storage, on nodes with a file store.

use std::fs;
use std::path::{Path, PathBuf};

use milena_base::{ErrorCode, Timestamp};
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{DeleteRecordsRequest, DescribeProducersRequest, Records};
use milena_records::{BatchBuilder, Codec, NewRecord, batches};
use milena_testkit::layout;

use crate::cluster::until;
use crate::node::{Node, NodeDir};
use crate::replication::cluster::Cluster;
use crate::tools::tool;
use crate::transactional::{Producer, READ_COMMITTED, TV2, fetch_request, now_ms, read, values};
use crate::wire::{Wire, batch};
use crate::{log_dirs, metrics};

const TOPIC: &str = "tiered";
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
/// A segment holds a few batches, and is deleted locally as soon as it is uploaded.
const TIERED: [(&str, &str); 4] = [
    ("internal.segment.bytes", "1024"),
    ("file.delete.delay.ms", "10"),
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
];

fn with_store(node_dir: NodeDir, store: &Path) -> NodeDir {
    fs::create_dir_all(store).expect("a directory");
    node_dir
        .with("remote.storage.url", &format!("file://{}", store.display()))
        .with("remote.log.manager.task.interval.ms", "50")
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
        .with("log.retention.check.interval.ms", "50")
        .with("replica.fetch.backoff.ms", "100")
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1")
        .with("share.coordinator.state.topic.num.partitions", "1")
}

fn tiered(node_dir: NodeDir) -> NodeDir {
    let store = node_dir.path().join("store");
    with_store(node_dir, &store)
}

fn start(node_dir: &NodeDir) -> (Node, Wire) {
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic(TOPIC, 1, &TIERED);
    (node, wire)
}

fn value(number: i64) -> String {
    format!("{number:0200}")
}

/// Appends one record for each timestamp, and returns their values.
fn write(wire: &mut Wire, timestamps: impl Iterator<Item = i64>) -> Vec<String> {
    let write = |(number, timestamp)| {
        let value = value(number);
        let records = batch(&[value.as_bytes()], timestamp, Codec::NONE);
        assert_eq!(wire.produce(TOPIC, records, -1).error_code, 0);
        value
    };
    (0..).zip(timestamps).map(write).collect()
}

fn write_offloaded(wire: &mut Wire) -> Vec<String> {
    let written = write(wire, std::iter::repeat_n(now_ms(), 30));
    wait_for_local_start(wire, 20);
    written
}

fn wait_for_local_start(wire: &mut Wire, min_offset: i64) {
    until("local segments are deleted", || {
        (wire.list_offset(TOPIC, 0, -4).2 >= min_offset).then_some(())
    });
}

fn fetch(wire: &mut Wire, offset: i64, isolation: i8) -> PartitionData {
    let request = fetch_request(wire, TOPIC, offset, isolation);
    wire.call(&request, 17)
        .responses
        .remove(0)
        .partitions
        .remove(0)
}

/// Reads the whole log as a consumer does, which retries while the remote log metadata is loading.
fn consume(wire: &mut Wire, isolation: i8) -> Vec<String> {
    let end = wire.log_end(TOPIC);
    let (mut offset, mut read) = (wire.list_offset(TOPIC, 0, -2).2, Vec::new());
    while offset < end {
        let (data, next) = until("records", || {
            let data = fetch(wire, offset, isolation);
            assert!(
                [0, ErrorCode::ReplicaNotAvailable.code()].contains(&data.error_code),
                "{data:?}"
            );
            let Some(Records::Bytes(bytes)) = data.records.clone() else {
                return None;
            };
            let last = batches(bytes).map_while(Result::ok).last()?;
            Some((data, last.header().last_offset().0 + 1))
        });
        read.extend(values(&data));
        offset = next;
    }
    read
}

fn objects(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            found.extend(objects(&path, suffix));
        } else if path.to_string_lossy().ends_with(suffix) {
            found.push(path);
        }
    }
    found.sort();
    found
}

#[test]
fn a_consumer_reads_from_the_start_after_local_deletion_and_restarts() {
    let node_dir = tiered(NodeDir::new());
    let (node, mut wire) = start(&node_dir);
    let written = write_offloaded(&mut wire);
    assert_eq!(consume(&mut wire, 0), written);
    let mut request = fetch_request(&mut wire, TOPIC, 1, 0);
    request.max_bytes = 1;
    let first_batch = until("a batch", || {
        Some(values(&wire.call(&request, 17).responses[0].partitions[0])).filter(|v| !v.is_empty())
    });
    assert_eq!(first_batch, [value(1)]);
    node.kill();
    let node = node_dir.start();
    assert_eq!(consume(&mut Wire::connect(&node.address), 0), written);
    node.stop();
    let checkpoint =
        fs::read_to_string(node_dir.data().join("log-start-offset-checkpoint")).unwrap();
    assert!(checkpoint.contains("tiered 0 0\n"), "{checkpoint}");
}

/// A node with debug assertions closes the connection if it has to copy a large slice of the cache.
#[test]
fn a_large_remote_batch_is_sent_from_the_cache_without_a_copy() {
    let node_dir = tiered(NodeDir::new());
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let mut configs = TIERED;
    configs[0] = ("internal.segment.bytes", "100000");
    wire.create_topic(TOPIC, 1, &configs);
    let written = ["a", "b"].map(|letter| letter.repeat(60_000));
    for value in &written {
        let records = batch(&[value.as_bytes()], now_ms(), Codec::NONE);
        assert_eq!(wire.produce(TOPIC, records, -1).error_code, 0);
    }
    wait_for_local_start(&mut wire, 1);
    assert!(consume(&mut wire, 0) == written);
}

#[test]
fn a_session_reads_remote_and_local_partitions_although_one_of_them_fails() {
    let node_dir = tiered(NodeDir::new());
    let (_node, mut wire) = start(&node_dir);
    let written = write_offloaded(&mut wire);
    let topics = [TOPIC, "also-tiered", "broken", "local"];
    for (topic, configs) in topics[1..].iter().zip([&TIERED[..], &TIERED, &[]]) {
        wire.create_topic(topic, 1, configs);
        for value in &written {
            wire.produce(topic, batch(&[value.as_bytes()], now_ms(), Codec::NONE), -1);
        }
        until("local deletion", || {
            (configs.is_empty() || wire.list_offset(topic, 0, -4).2 >= 20).then_some(())
        });
    }
    let mut broken = objects(&node_dir.path().join("store"), ".log");
    broken.retain(|path| path.to_string_lossy().contains("/broken-"));
    broken
        .iter()
        .for_each(|path| fs::remove_file(path).unwrap());
    let mut request = fetch_request(&mut wire, TOPIC, 0, 0);
    request.topics = topics
        .map(|topic| fetch_request(&mut wire, topic, 0, 0).topics.remove(0))
        .to_vec();
    (request.session_epoch, request.max_bytes) = (0, 2_000);
    let requested = request.topics.clone();
    let mut read = [const { Vec::new() }; 4];
    until("all records", || {
        let response = wire.call(&request, 17);
        assert_eq!(response.error_code, 0);
        (request.session_id, request.session_epoch) =
            (response.session_id, request.session_epoch + 1);
        request.topics.clear();
        for topic in &response.responses {
            let at = requested
                .iter()
                .position(|requested| requested.topic_id == topic.topic_id)
                .unwrap();
            assert_ne!(
                topic.partitions[0].error_code,
                ErrorCode::OffsetOutOfRange.code()
            );
            let mut data = topic.partitions[0].clone();
            if let Some(Records::Bytes(bytes)) = &mut data.records {
                bytes.truncate(
                    batches(bytes.clone())
                        .map_while(Result::ok)
                        .map(|batch| batch.header().size().unwrap())
                        .sum(),
                );
            }
            read[at].extend(values(&data));
            request.topics.push(requested[at].clone());
            request.topics.last_mut().unwrap().partitions[0].fetch_offset = read[at].len() as i64;
        }
        [0, 1, 3]
            .iter()
            .all(|at| read[*at].len() >= written.len())
            .then_some(())
    });
    assert_eq!(
        read,
        [written.clone(), written.clone(), Vec::new(), written]
    );
}

#[test]
fn a_broker_without_remote_storage_refuses_remote_reads_and_loses_nothing() {
    let mut node_dir = tiered(NodeDir::new());
    let (node, mut wire) = start(&node_dir);
    let written = write_offloaded(&mut wire);
    node.stop();
    let with_store = node_dir.properties.clone();
    node_dir.properties = NodeDir::unformatted()
        .with("log.dirs", &node_dir.data().display().to_string())
        .properties
        .clone();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.wait_for_leaders(TOPIC, 1);
    assert_eq!(
        fetch(&mut wire, 0, 0).error_code,
        ErrorCode::KafkaStorageError.code()
    );
    node_dir.wait_for_log("this broker has no remote storage");
    node.stop();
    node_dir.properties = with_store;
    let node = node_dir.start();
    assert_eq!(consume(&mut Wire::connect(&node.address), 0), written);
}

#[test]
fn aborted_records_are_hidden_wherever_their_marker_is() {
    let node_dir = tiered(NodeDir::new());
    let (node, mut wire) = start(&node_dir);
    let mut producer = Producer::start(&node, "writer", TV2, 60_000);
    let mut committed = Vec::new();
    for transaction in 0..6 {
        let is_committed = transaction % 2 == 0;
        for number in 0..8 {
            let value = value(100 * transaction + number);
            producer.send_ok(TOPIC, &value);
            committed.extend(is_committed.then_some(value));
        }
        assert_eq!(producer.end(is_committed), 0);
    }
    wait_for_local_start(&mut wire, 48);
    assert_eq!(consume(&mut wire, READ_COMMITTED), committed);
    assert_eq!(consume(&mut wire, 0).len(), 48);
}

#[test]
fn list_offsets_searches_remote_storage() {
    let node_dir = tiered(NodeDir::new());
    let (_node, mut wire) = start(&node_dir);
    let first = now_ms() - 60_000;
    write(
        &mut wire,
        (0..30).map(|n| first + if n == 7 { 1_000 } else { n }),
    );
    wait_for_local_start(&mut wire, 20);
    assert_eq!(wire.list_offset(TOPIC, 0, -2), (0, -1, 0));
    assert_eq!(wire.list_offset(TOPIC, 0, -3), (0, first + 1_000, 7));
    assert_eq!(wire.list_offset(TOPIC, 0, first + 5), (0, first + 5, 5));
    assert_eq!(wire.list_offset(TOPIC, 0, first + 2_000), (0, -1, -1));
    until("the uploads end", || {
        let [local, tiered, pending] =
            [-4, -5, -6].map(|timestamp| wire.list_offset(TOPIC, 0, timestamp).2);
        (local == pending && tiered + 1 == pending).then_some(())
    });
}

// Sees: group:share.auto.offset.reset
#[test]
fn a_share_group_starts_by_duration_and_reads_remote_records() {
    let node_dir = tiered(NodeDir::new());
    let (node, mut wire) = start(&node_dir);
    let now = now_ms();
    write(
        &mut wire,
        (0..30).map(|n| if n < 5 { now - 7_200_000 } else { now }),
    );
    wait_for_local_start(&mut wire, 20);
    let reset = wire.alter_config(
        GROUP_RESOURCE,
        "workers",
        "share.auto.offset.reset",
        Some("by_duration:PT1H"),
    );
    assert_eq!(reset, (0, None));
    let args = [
        "--topic",
        TOPIC,
        "--group",
        "workers",
        "--max-messages",
        "25",
        "--timeout-ms",
        "30000",
    ];
    let (status, out, errors) = tool(&node, "kafka-console-share-consumer", &args);
    assert_eq!(status, 0, "{errors}");
    assert_eq!(
        out.lines().collect::<Vec<_>>(),
        (5..30).map(value).collect::<Vec<_>>()
    );
}

#[test]
fn a_dead_letter_copies_a_remote_record() {
    let node_dir = tiered(NodeDir::new());
    let (node, mut wire) = start(&node_dir);
    write_offloaded(&mut wire);
    wire.create_topic(
        "dlq.tiered",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    for (key, value) in [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", "dlq.tiered"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ] {
        assert_eq!(
            wire.alter_config(GROUP_RESOURCE, "workers", key, Some(value)),
            (0, None)
        );
    }
    let args = [
        "--topic",
        TOPIC,
        "--group",
        "workers",
        "--max-messages",
        "1",
        "--reject",
    ];
    let (status, _, errors) = tool(&node, "kafka-console-share-consumer", &args);
    assert_eq!(status, 0, "{errors}");
    let dead_letter = until("a dead letter", || {
        read(&mut wire, "dlq.tiered", 0).first().cloned()
    });
    assert_eq!(dead_letter, value(0));
}

#[test]
fn deleted_remote_records_are_out_of_range_and_the_rest_stays_readable() {
    let node_dir = tiered(NodeDir::new());
    let (_node, mut wire) = start(&node_dir);
    let written = write_offloaded(&mut wire);
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: 7,
            }],
        }],
        timeout_ms: 10_000,
    };
    assert_eq!(
        wire.call(&request, 2).topics[0].partitions[0].low_watermark,
        7
    );
    assert_eq!(
        fetch(&mut wire, 6, 0).error_code,
        ErrorCode::OffsetOutOfRange.code()
    );
    assert_eq!(consume(&mut wire, 0), written[7..]);
    assert_eq!(wire.list_offset(TOPIC, 0, 0).2, 7);
}

#[test]
fn a_corrupt_or_missing_object_is_an_error_that_resets_no_consumer() {
    let node_dir = tiered(NodeDir::new()).with("metrics.listener", "127.0.0.1:0");
    let (_node, mut wire) = start(&node_dir);
    write_offloaded(&mut wire);
    let objects = objects(&node_dir.path().join("store"), ".log");
    let mut bytes = fs::read(&objects[0]).unwrap();
    let inside_first_batch = layout::RECORDS + 39;
    bytes[inside_first_batch] ^= 1;
    fs::write(&objects[0], bytes).unwrap();
    fs::remove_file(&objects[3]).unwrap();
    let missing: i64 = objects[3].file_name().unwrap().to_str().unwrap()[..20]
        .parse()
        .unwrap();
    for (offset, code) in [
        (0, ErrorCode::CorruptMessage),
        (missing, ErrorCode::UnknownServerError),
    ] {
        let data = until("an error", || {
            let data = fetch(&mut wire, offset, 0);
            assert!(values(&data).is_empty());
            (data.error_code != 0).then_some(data)
        });
        assert_eq!(data.error_code, code.code());
    }
    let (_, page) = metrics::get(&metrics::address(&node_dir), "/metrics", metrics::LOCAL);
    let count = |series: &str| {
        let value = page.lines().find_map(|line| line.strip_prefix(series));
        value.expect(series).trim().parse::<f64>().unwrap()
    };
    assert!(
        count("kafka_server_brokertopicmetrics_remotefetcherrors_total{topic=\"tiered\"}") >= 2.0
    );
    // Each error was held back until the fetch expired, so a client cannot retry in a busy loop.
    assert!(count("kafka_server_delayedremotefetchmetrics_expires_total") >= 2.0);
}

// Sees: remote.log.manager.fetch.max.bytes.per.second
#[test]
fn a_spent_fetch_quota_gives_empty_responses() {
    let node_dir = tiered(NodeDir::new())
        .with("remote.log.manager.fetch.max.bytes.per.second", "1")
        .with("remote.log.manager.fetch.quota.window.size.seconds", "10");
    let (_node, mut wire) = start(&node_dir);
    write_offloaded(&mut wire);
    until("records", || values(&fetch(&mut wire, 0, 0)).pop());
    let throttled = fetch(&mut wire, 0, 0);
    assert_eq!((throttled.error_code, values(&throttled).len()), (0, 0));
}

// Sees: topic:remote.log.delete.on.disable
#[test]
fn a_tiered_topic_cannot_be_compacted_and_loses_its_remote_part_only_on_request() {
    let node_dir = tiered(NodeDir::new());
    let (_node, mut wire) = start(&node_dir);
    write_offloaded(&mut wire);
    let mut alter = |key, value| wire.alter_config(TOPIC_RESOURCE, TOPIC, key, Some(value)).0;
    assert_eq!(
        alter("cleanup.policy", "compact"),
        ErrorCode::InvalidConfig.code()
    );
    assert_eq!(
        alter("remote.storage.enable", "false"),
        ErrorCode::InvalidConfig.code()
    );
    assert_eq!(alter("remote.log.delete.on.disable", "true"), 0);
    assert_eq!(alter("remote.storage.enable", "false"), 0);
    until("the log start rises", || {
        (wire.list_offset(TOPIC, 0, -2).2 >= 20).then_some(())
    });
    assert_eq!(
        fetch(&mut wire, 0, 0).error_code,
        ErrorCode::OffsetOutOfRange.code()
    );
}

#[test]
fn a_move_between_directories_keeps_the_remote_part() {
    let node_dir = tiered(log_dirs::two_dirs());
    let (node, mut wire) = start(&node_dir);
    let written = write_offloaded(&mut wire);
    for dir in [log_dirs::second_dir(&node_dir), node_dir.data()] {
        assert_eq!(log_dirs::alter(&node.address, TOPIC, 0, &dir), 0);
        until("the move", || {
            log_dirs::current_replica_in(&node.address, TOPIC, &dir)
        });
        assert_eq!(consume(&mut wire, 0), written);
    }
    node.kill();
    let node = node_dir.start();
    assert_eq!(consume(&mut Wire::connect(&node.address), 0), written);
}

/// A follower that missed the whole log starts from remote storage, and then leads with the producer's state.
fn follower_starts_from_remote_storage(skips_uploaded: &str, local_retention_bytes: &str) {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_each(|node_dir| {
        with_store(node_dir, store.path())
            .with("follower.fetch.last.tiered.offset.enable", skips_uploaded)
    });
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2]], 1);
    let mut wire = Wire::connect(&cluster.node(1).address);
    for (key, value) in TIERED
        .into_iter()
        .chain([("local.retention.bytes", local_retention_bytes)])
    {
        assert_eq!(
            wire.alter_config(TOPIC_RESOURCE, TOPIC, key, Some(value)).0,
            0
        );
    }
    let producer = client.producer_id();
    until("the metadata topic", || {
        client.all_in_sync("__remote_log_metadata")
    });
    cluster.stop(2);
    let mut first =
        BatchBuilder::new(Codec::NONE).producer(producer.producer_id, producer.producer_epoch, 0);
    let record = NewRecord {
        timestamp: Timestamp(now_ms()),
        ..NewRecord::default()
    };
    first.append(record).unwrap();
    assert_eq!(
        wire.produce(TOPIC, first.build().to_bytes(), -1).error_code,
        0
    );
    write(&mut wire, std::iter::repeat_n(now_ms(), 60));
    wait_for_local_start(&mut wire, if skips_uploaded == "true" { 20 } else { 55 });
    until("the uploads", || {
        (wire.list_offset(TOPIC, 0, -6).2 >= 55).then_some(())
    });
    cluster.restart(2);
    cluster.node_dirs[1].wait_for_log("started the follower from remote storage");
    until("the follower is in sync", || client.all_in_sync(TOPIC));
    cluster.stop(1);
    let mut wire = Wire::connect(&cluster.node(2).address);
    assert_eq!(wire.log_end(TOPIC), 61);
    assert!(wire.list_offset(TOPIC, 0, -4).2 >= 55);
    let request = DescribeProducersRequest {
        topics: vec![TopicRequest {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        }],
        ..DescribeProducersRequest::default()
    };
    let producers = &wire.call(&request, 0).topics[0].partitions[0].active_producers;
    assert_eq!(producers[0].producer_id, producer.producer_id);
    assert_eq!(wire.list_offset(TOPIC, 0, -2).2, 0);
    assert_eq!(
        until("records", || values(&fetch(&mut wire, 1, 0))
            .first()
            .cloned()),
        value(0)
    );
}

#[test]
fn a_follower_starts_at_the_local_start_of_its_leader() {
    follower_starts_from_remote_storage("false", "1");
}

// Sees: follower.fetch.last.tiered.offset.enable
#[test]
fn an_empty_follower_can_skip_all_uploaded_records() {
    follower_starts_from_remote_storage("true", "8000");
}
