//! Tests which topics lose their oldest records on a full disk, and which reject new ones.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use milena_base::{ErrorCode, Offset};
use milena_broker::storage::DirIndex;
use milena_disk::{Disk, File, Op, OpenMode, SimDisk};
use milena_log::RemovedRecords;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::test_node::TestNode;

const TOPIC_RESOURCE: i8 = 2;
const RETENTION_ON_FULL: &str = "retention.on.full";
const FREE_BYTES: u64 = 1024 * 1024;

fn create_topic(node: &mut TestNode, name: &'static str, configs: &[(&str, &str)]) -> i16 {
    create_topic_with_partitions(node, name, 1, configs)
}

fn create_topic_with_partitions(
    node: &mut TestNode,
    name: &'static str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> i16 {
    let small_segments = [
        ("segment.bytes", "1048576"),
        ("internal.segment.bytes", "40000"),
    ];
    let config = |(key, value): &(&str, &str)| CreatableTopicConfig {
        name: Str::copy(key),
        value: Some(Str::copy(value)),
    };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: 1,
        configs: small_segments.iter().chain(configs).map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 7, &request);
    node.advance_ms(100);
    response.topics[0].error_code
}

/// Writes records of 10,000 bytes, and returns whether all were accepted.
pub fn try_produce(node: &mut TestNode, topic: &'static str, records: usize) -> bool {
    try_produce_to(node, topic, 0, records)
}

fn try_produce_to(node: &mut TestNode, topic: &'static str, index: i32, records: usize) -> bool {
    let connection = node.connect();
    let mut batch = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: node.now.wall,
        value: Some(&[7; 10_000]),
        ..Default::default()
    };
    batch.append(record).unwrap();
    let batch = batch.build().to_bytes();
    (0..records).all(|_| {
        let request = ProduceRequest {
            acks: 1,
            timeout_ms: 1_000,
            topic_data: vec![produce_request::TopicProduceData {
                name: topic.into(),
                partition_data: vec![produce_request::PartitionProduceData {
                    index,
                    records: Some(Records::Bytes(batch.clone())),
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = node.request(connection, 12, &request);
        response.responses[0].partition_responses[0].error_code == 0
    })
}

pub fn delete_topic(node: &mut TestNode, topic: &'static str) {
    let request = DeleteTopicsRequest {
        topic_names: vec![topic.into()],
        timeout_ms: 1_000,
        ..Default::default()
    };
    let connection = node.connect();
    assert_eq!(
        node.request(connection, 5, &request).responses[0].error_code,
        0
    );
    node.advance_ms(100);
}

/// The log start offset.
fn log_start(node: &mut TestNode, topic: &'static str) -> i64 {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![list_offsets_request::ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![list_offsets_request::ListOffsetsPartition {
                timestamp: -2,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let connection = node.connect();
    node.request(connection, 7, &request).topics[0].partitions[0].offset
}

/// Sets or deletes `retention.on.full`, and returns the error code.
fn set_retention_on_full(node: &mut TestNode, topic: &'static str, value: Option<&str>) -> i16 {
    let config = incremental_alter_configs_request::AlterableConfig {
        name: RETENTION_ON_FULL.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Str::copy),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs: vec![config],
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 1, &request);
    assert_eq!(response.responses.len(), 1, "{response:?}");
    node.advance_ms(100);
    response.responses[0].error_code
}

/// The topic's `retention.on.full` according to DescribeConfigs.
fn described_value(node: &mut TestNode, topic: &'static str) -> Option<String> {
    let request = DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configuration_keys: Some(vec![RETENTION_ON_FULL.into()]),
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 4, &request);
    let config = response.results[0].configs.first()?;
    config.value.as_ref().map(Str::to_string)
}

/// A node whose disk is nearly full.
fn nearly_full_node() -> (SimDisk, TestNode) {
    let sim = SimDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let mut node = TestNode::start_on(
        disk.clone(),
        Path::new("/data"),
        "log.dir.reserve.bytes=65536\n",
    );
    assert_eq!(create_topic(&mut node, "kept", &[]), 0);
    assert_eq!(
        create_topic(&mut node, "compacted", &[("cleanup.policy", "compact")]),
        0
    );
    assert_eq!(
        create_topic(&mut node, "ring", &[(RETENTION_ON_FULL, "true")]),
        0
    );
    let space = disk.space(Path::new("/data")).unwrap();
    sim.set_quota(Some(space.total - space.free + FREE_BYTES));
    (sim, node)
}

#[test]
fn only_a_topic_with_retention_on_full_drops_its_oldest_segments() {
    let (_sim, mut node) = nearly_full_node();
    assert!(try_produce(&mut node, "kept", 20));
    assert!(
        try_produce(&mut node, "ring", 500),
        "more than five times the room"
    );
    assert!(log_start(&mut node, "ring") > 300);
    assert_eq!(log_start(&mut node, "kept"), 0);

    assert_eq!(set_retention_on_full(&mut node, "ring", None), 0);
    assert!(
        !try_produce(&mut node, "ring", 500),
        "it refuses like others now"
    );
    assert!(!try_produce(&mut node, "kept", 1));
    assert_eq!(log_start(&mut node, "kept"), 0);
}

/// Opens all segments of the topic `ring`. Like a hard link, this keeps their space in use after they are removed.
fn open_all_segments(sim: &SimDisk) -> Vec<Arc<dyn File>> {
    let dir = Path::new("/data/ring-0");
    let files = sim.list(dir).unwrap().into_iter();
    let open = |name: String| sim.open(&dir.join(name), OpenMode::Read).unwrap();
    files.map(|file| open(file.name)).collect()
}

#[test]
fn space_that_is_freed_late_costs_no_further_segments() {
    let (sim, mut node) = nearly_full_node();
    assert!(try_produce(&mut node, "ring", 50));
    assert_eq!(log_start(&mut node, "ring"), 0);
    let open_segments = open_all_segments(&sim);
    assert!(!try_produce(&mut node, "ring", 100));
    // Records are accepted again from 256 KiB of free space, and a segment has three records.
    let first = log_start(&mut node, "ring");
    assert!((1..=30).contains(&first), "{first}");
    for _ in 0..10 {
        node.advance_ms(3_000);
        assert!(!try_produce(&mut node, "ring", 1));
    }
    assert_eq!(log_start(&mut node, "ring"), first);
    drop(open_segments);
    assert!(try_produce(&mut node, "ring", 1));
    assert_eq!(log_start(&mut node, "ring"), first);
    assert!(try_produce(&mut node, "ring", 200));
}

#[test]
fn segments_are_dropped_again_after_a_timeout_that_doubles() {
    let (sim, mut node) = nearly_full_node();
    assert!(try_produce(&mut node, "ring", 85));
    let _open_segments = open_all_segments(&sim);
    assert!(!try_produce(&mut node, "ring", 100));
    let dropped_segments = [61_000, 61_000, 61_000].map(|millis| {
        let before = log_start(&mut node, "ring");
        node.advance_ms(millis);
        assert!(!try_produce(&mut node, "ring", 1));
        log_start(&mut node, "ring") > before
    });
    assert_eq!(dropped_segments, [true, false, true]);
}

/// Each of these partitions needs several blocks for a clean stop, and the reserve has 32.
const WIDE_TOPIC_PARTITIONS: i32 = 40;

fn node_with_small_reserve(sim: &SimDisk) -> TestNode {
    let keys = "log.dir.reserve.bytes=131072\nlog.segment.delete.delay.ms=1000\nlog.retention.check.interval.ms=20000\n";
    TestNode::start_on(Arc::new(sim.clone()), Path::new("/data"), keys)
}

/// A node whose disk has no free byte, with a record in each partition of the topic `wide`.
fn full_node_with_many_partitions(retention_ms: &str) -> (SimDisk, TestNode) {
    let sim = SimDisk::new(1);
    let mut node = node_with_small_reserve(&sim);
    let retention = [("retention.ms", retention_ms)];
    assert_eq!(
        create_topic_with_partitions(&mut node, "wide", WIDE_TOPIC_PARTITIONS, &retention),
        0
    );
    assert_eq!(create_topic(&mut node, "fill", &[]), 0);
    assert!((0..WIDE_TOPIC_PARTITIONS).all(|index| try_produce_to(&mut node, "wide", index, 1)));
    assert!(try_produce(&mut node, "fill", 100));
    let space = sim.space(Path::new("/data")).unwrap();
    sim.set_quota(Some(space.total - space.free));
    assert!(!try_produce(&mut node, "fill", 1));
    (sim, node)
}

/// The log start offset and the high watermark that all partitions of `wide` have.
fn wide_topic_offsets(node: &TestNode) -> (i64, i64) {
    let all = node.parts.broker.partitions.all_open();
    let wide = all
        .iter()
        .filter(|(_, hosted)| hosted.partition.name.topic == "wide");
    let offsets = wide.map(|(_, hosted)| hosted.partition.offsets());
    let offsets: Vec<_> = offsets
        .map(|at| (at.log_start.0, at.high_watermark.0))
        .collect();
    assert_eq!(offsets, [offsets[0]; WIDE_TOPIC_PARTITIONS as usize]);
    offsets[0]
}

// Sees: log.dir.reserve.bytes
#[test]
fn a_node_with_many_partitions_restarts_on_a_full_disk_and_deletes_a_topic() {
    let (sim, mut node) = full_node_with_many_partitions("-1");
    for is_stopped in [true, false, true] {
        if is_stopped {
            node.parts.broker.partitions.close(node.now);
            assert!(!is_marked_clean(&sim, "/data"));
        }
        drop(node);
        // A stop makes the records durable, also without the marker.
        sim.power_cut_losing_all();
        node = node_with_small_reserve(&sim);
        assert_eq!(wide_topic_offsets(&node), (0, 1));
        assert!(!try_produce(&mut node, "fill", 1));
    }
    delete_topic(&mut node, "fill");
    node.advance_ms(2_000);
    sim.set_quota(None);
    assert!(try_produce(&mut node, "wide", 1));
    node.parts.broker.partitions.close(node.now);
    assert!(is_marked_clean(&sim, "/data"));
}

#[test]
fn a_node_whose_reserve_is_used_up_restarts_and_deletes_a_topic() {
    for is_clean in [true, false] {
        let (sim, node) = full_node_with_many_partitions("-1");
        // The indexes of such small segments take space only after a stop.
        sim.set_quota(None);
        node.parts.broker.partitions.close(node.now);
        drop(node);
        sim.kill();
        assert!(is_marked_clean(&sim, "/data"));
        if !is_clean {
            sim.remove_file(Path::new("/data/.kafka_cleanshutdown"))
                .unwrap();
        }
        use_up_reserve(&sim);
        let mut node = node_with_small_reserve(&sim);
        assert_eq!(wide_topic_offsets(&node), (0, 1));
        delete_topic(&mut node, "fill");
        node.advance_ms(2_000);
        assert!(try_produce(&mut node, "wide", 1));
    }
}

#[test]
fn a_node_whose_reserve_is_used_up_restarts_with_the_space_of_a_deleted_topic() {
    let (sim, mut node) = full_node_with_many_partitions("-1");
    drop(node);
    sim.kill();
    let deleted = "/data/fill-0.0123456789abcdef0123456789abcdef-delete";
    sim.set_quota(None);
    sim.rename(Path::new("/data/fill-0"), Path::new(deleted))
        .unwrap();
    use_up_reserve(&sim);
    node = node_with_small_reserve(&sim);
    assert_eq!(wide_topic_offsets(&node), (0, 1));
    assert!(try_produce(&mut node, "wide", 1));
}

fn use_up_reserve(sim: &SimDisk) {
    let reserve = sim.open(Path::new("/data/full-disk-reserve"), OpenMode::ReadWrite);
    reserve.unwrap().set_len(0).unwrap();
    let space = sim.space(Path::new("/data")).unwrap();
    sim.set_quota(Some(space.total - space.free));
}

// Sees: log.dir.max.bytes
#[test]
fn a_size_limit_acts_like_a_full_disk() {
    let sim = Arc::new(SimDisk::new(1));
    let mut node = TestNode::start_on(sim, Path::new("/data"), "log.dir.max.bytes=1048576\n");
    assert_eq!(create_topic(&mut node, "kept", &[]), 0);
    let ring = [(RETENTION_ON_FULL, "true")];
    assert_eq!(create_topic(&mut node, "ring", &ring), 0);
    assert!(try_produce(&mut node, "kept", 20));
    assert!(try_produce(&mut node, "ring", 300));
    assert!(log_start(&mut node, "ring") > 200);
    assert_eq!(set_retention_on_full(&mut node, "ring", None), 0);
    assert!(!try_produce(&mut node, "kept", 100));
    assert_eq!(log_start(&mut node, "kept"), 0);
}

#[test]
fn retention_frees_a_full_disk_with_many_partitions() {
    let (_sim, mut node) = full_node_with_many_partitions("1000");
    node.advance_ms(30_000);
    assert_eq!(wide_topic_offsets(&node), (1, 1));
    delete_topic(&mut node, "fill");
    node.advance_ms(2_000);
    assert!(try_produce(&mut node, "wide", 1));
}

#[test]
fn a_log_that_cannot_be_opened_on_a_full_disk_can_be_deleted() {
    let sim = SimDisk::new(1);
    let mut node = node_with_small_reserve(&sim);
    assert_eq!(create_topic(&mut node, "t", &[]), 0);
    assert!(try_produce(&mut node, "t", 1));
    drop(node);
    sim.kill();
    sim.fail(Op::SetLen, "/data/t-0", ErrorKind::StorageFull, u32::MAX);
    let mut node = node_with_small_reserve(&sim);
    assert!(node.parts.broker.partitions.all_open().is_empty());
    delete_topic(&mut node, "t");
    node.advance_ms(1_000); // log.segment.delete.delay.ms
    let names = sim.list(Path::new("/data")).unwrap();
    assert!(!names.iter().any(|entry| entry.name.starts_with("t-0")));
}

// Sees: offsets.topic.num.partitions, offsets.topic.replication.factor
#[test]
fn a_coordinator_loads_a_partition_whose_log_could_not_be_opened_at_first() {
    let sim = SimDisk::new(1);
    let keys = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n";
    let mut node = TestNode::start_on(Arc::new(sim.clone()), Path::new("/data"), keys);
    let fetch_offsets = |node: &mut TestNode| {
        let request = OffsetFetchRequest {
            group_id: "g".into(),
            ..Default::default()
        };
        let connection = node.connect();
        node.request(connection, 7, &request).error_code
    };
    let internal = "/data/__consumer_offsets-0";
    sim.fail(Op::CreateDir, internal, ErrorKind::StorageFull, u32::MAX);
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    let connection = node.connect();
    node.request(connection, 6, &find);
    node.advance_ms(3_000);
    assert_ne!(fetch_offsets(&mut node), 0);
    sim.heal();
    node.advance_ms(3_000);
    assert_eq!(fetch_offsets(&mut node), 0);
}

/// A node with two log directories. The second one does not hold the metadata log.
fn node_with_two_dirs(sim: &SimDisk) -> TestNode {
    let dirs = "log.dirs=/first,/second\n";
    TestNode::start_on(Arc::new(sim.clone()), Path::new("/first"), dirs)
}

fn is_marked_clean(sim: &SimDisk, dir: &str) -> bool {
    let marker = Path::new(dir).join(".kafka_cleanshutdown");
    sim.stat(&marker).unwrap().is_some()
}

#[test]
fn a_sync_without_space_leaves_the_directory_unclean() {
    // The sync of each file still reports its failed writes after a sync of the file system has failed.
    for (op, is_offline) in [(Op::SyncAll, false), (Op::SyncDir, true)] {
        let sim = SimDisk::new(1);
        let mut node = node_with_two_dirs(&sim);
        sim.fail(op, "/second", ErrorKind::StorageFull, 1);
        // Many new logs are made durable together, with a sync of the file system.
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: "wide".into(),
                num_partitions: 100,
                replication_factor: 1,
                ..Default::default()
            }],
            ..Default::default()
        };
        let connection = node.connect();
        assert_eq!(
            node.request(connection, 7, &request).topics[0].error_code,
            0
        );
        node.advance_ms(61_000);
        let partitions = &node.parts.broker.partitions;
        assert_eq!(
            partitions.dirs.get(DirIndex(1)).is_offline(),
            is_offline,
            "{op:?}"
        );
        partitions.close(node.now);
        assert!(!is_marked_clean(&sim, "/second"), "{op:?}");
    }
}

#[test]
fn a_sync_without_space_is_survived_for_a_checkpoint_but_not_for_a_segment() {
    for (file, is_offline) in [("offset-checkpoint.tmp", false), ("0.log", true)] {
        let sim = SimDisk::new(1);
        let mut node = node_with_two_dirs(&sim);
        for topic in ["a", "b"] {
            assert_eq!(create_topic(&mut node, topic, &[]), 0);
        }
        node.advance_ms(61_000);
        sim.fail(Op::Sync, file, ErrorKind::StorageFull, 1);
        let is_written = try_produce(&mut node, "a", 10);
        node.advance_ms(61_000);
        let dirs = node.parts.broker.partitions.dirs.all();
        assert_eq!(
            dirs.iter().any(|dir| dir.is_offline()),
            is_offline,
            "{file}"
        );
        assert!(is_offline || (is_written && try_produce(&mut node, "a", 1)));
    }
}

#[test]
fn a_sync_that_fails_during_recovery_is_not_repeated() {
    let sim = SimDisk::new(1);
    let mut node = node_with_two_dirs(&sim);
    for topic in ["a", "b"] {
        assert_eq!(create_topic(&mut node, topic, &[]), 0);
        assert!(try_produce(&mut node, topic, 5));
    }
    node.parts.broker.partitions.close(node.now);
    drop(node);
    sim.kill();
    // Without the marker and the producer snapshots, recovery rebuilds and syncs the indexes.
    let second = Path::new("/second");
    for name in sim.files(second).keys() {
        if name.ends_with(".snapshot") || name.ends_with(".kafka_cleanshutdown") {
            sim.remove_file(&second.join(name.trim_start_matches('/')))
                .unwrap();
        }
    }
    for log in ["/second/a-0", "/second/b-0"] {
        sim.fail(Op::Sync, log, ErrorKind::Other, 1);
    }
    let node = node_with_two_dirs(&sim);
    let partitions = &node.parts.broker.partitions;
    assert!(partitions.dirs.get(DirIndex(1)).is_offline());
    partitions.close(node.now);
    assert!(is_marked_clean(&sim, "/first") && !is_marked_clean(&sim, "/second"));
}

#[test]
fn the_key_is_shown_on_its_topic_and_deleted_with_it() {
    let (_sim, mut node) = nearly_full_node();
    assert_eq!(described_value(&mut node, "ring").as_deref(), Some("true"));
    assert_eq!(described_value(&mut node, "kept"), None);
    assert_eq!(set_retention_on_full(&mut node, "kept", Some("true")), 0);
    assert_eq!(described_value(&mut node, "kept").as_deref(), Some("true"));

    let invalid = ErrorCode::InvalidConfig.code();
    assert_eq!(
        set_retention_on_full(&mut node, "kept", Some("maybe")),
        invalid
    );
    assert_eq!(
        set_retention_on_full(&mut node, "compacted", Some("true")),
        invalid
    );
    assert_eq!(
        set_retention_on_full(&mut node, "missing", Some("true")),
        ErrorCode::UnknownTopicOrPartition.code()
    );
    assert_eq!(
        create_topic(
            &mut node,
            "c",
            &[(RETENTION_ON_FULL, "true"), ("cleanup.policy", "compact")]
        ),
        invalid
    );

    delete_topic(&mut node, "ring");
    assert_eq!(create_topic(&mut node, "ring", &[]), 0);
    assert_eq!(described_value(&mut node, "ring"), None);
}

/// Gives the topic `kept` 500 kB of truncated records.
fn truncate_and_keep(node: &mut TestNode) {
    assert!(try_produce(node, "kept", 50));
    let mut open = node.parts.broker.partitions.all_open().into_iter();
    let (_, hosted) = open
        .find(|(_, hosted)| hosted.partition.name.topic == "kept")
        .unwrap();
    let truncated = hosted
        .partition
        .with_log(|log| log.truncate(Offset::ZERO, RemovedRecords::Keep, node.now));
    assert!(truncated.unwrap().unwrap());
}

#[test]
fn truncated_records_are_deleted_before_a_segment_is_dropped() {
    let (sim, mut node) = nearly_full_node();
    truncate_and_keep(&mut node);
    assert!(try_produce(&mut node, "ring", 40));
    assert_eq!(log_start(&mut node, "ring"), 0);
    let files = sim.files(Path::new("/data/kept-0"));
    assert!(!files.keys().any(|name| name.contains(".removed-")));
}

#[test]
fn truncated_records_stay_until_the_disk_is_full() {
    let (_sim, mut node) = nearly_full_node();
    assert_eq!(create_topic(&mut node, "other", &[]), 0);
    truncate_and_keep(&mut node);
    node.advance_ms(6000);
    assert!(!try_produce(&mut node, "other", 70));
    node.advance_ms(6000);
    assert!(try_produce(&mut node, "other", 20));
}
