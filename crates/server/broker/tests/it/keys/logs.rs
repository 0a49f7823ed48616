//! Tests the keys of logs: retention, compression, indexes and compaction.

use std::assert_matches;

use milena_base::{ErrorCode, Prng, Timestamp};
use milena_records::{BatchBuilder, Codec, NewRecord};

use super::*;

const MINUTE_MS: i64 = 60_000;

/// A node with one partition.
struct Fixture {
    node: TestNode,
    disk: SimDisk,
}

impl Fixture {
    fn start(broker_keys: &str, topic_keys: &[(&'static str, &str)]) -> Fixture {
        let disk = SimDisk::new(1);
        let node = TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA_DIR), broker_keys);
        let mut fixture = Fixture { node, disk };
        create_topic_on(&mut fixture.node, TOPIC, 1, &[1]);
        for (key, value) in topic_keys {
            fixture.set(key, value);
        }
        fixture
    }

    fn set(&mut self, key: &'static str, value: &str) {
        let connection = self.node.connect();
        set_config(&mut self.node, connection, 2, TOPIC, key, value.into());
        self.node.advance_ms(100);
    }

    /// Appends an uncompressed batch of one record, always with the same key.
    fn produce(&mut self, value: &[u8], age_ms: i64) {
        let mut builder = BatchBuilder::new(Codec::NONE);
        let record = NewRecord {
            timestamp: Timestamp(self.node.now.wall.0 - age_ms),
            key: Some(b"key"),
            value: Some(value),
            ..Default::default()
        };
        builder.append(record).unwrap();
        let mut request = first_produce_request(None, (0, 0), b"");
        request.topic_data[0].partition_data[0].records =
            Some(Records::Bytes(builder.build().to_bytes()));
        let response = timed_request(&mut self.node, 9, &request).0;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    /// The first batch from this offset on. It is empty if the offset is out of range.
    fn batch_at(&mut self, fetch_offset: i64) -> Vec<u8> {
        let request = FetchRequest {
            topics: vec![fetch_request::FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![fetch_request::FetchPartition {
                    fetch_offset,
                    partition_max_bytes: 1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = timed_request(&mut self.node, 11, &request).0;
        match &response.responses[0].partitions[0].records {
            Some(Records::Bytes(bytes)) => bytes.to_vec(),
            _ => Vec::new(),
        }
    }

    fn segments(&self) -> usize {
        let dir = Path::new(DATA_DIR).join(format!("{TOPIC}-0"));
        let files = self.disk.list(&dir).unwrap().into_iter();
        files.filter(|file| file.name.ends_with(".log")).count()
    }
}

// Sees: log.retention.hours
#[test]
fn records_are_deleted_after_the_configured_hours() {
    let keys = "
log.retention.hours=2
log.retention.check.interval.ms=1000
log.initial.task.delay.ms=0
";
    for (age_minutes, is_deleted) in [(119, false), (121, true)] {
        let mut fixture = Fixture::start(keys, &[]);
        fixture.produce(b"value", age_minutes * MINUTE_MS);
        fixture.node.advance_ms(3000);
        assert_eq!(fixture.batch_at(0).is_empty(), is_deleted, "{age_minutes}");
    }
}

#[test]
fn a_conflict_with_an_edited_file_keeps_the_other_dynamic_defaults() {
    let keys = "log.retention.check.interval.ms=1000\nlog.initial.task.delay.ms=0\nlog.cleanup.policy=compact,delete\n\
        log.roll.ms=1000\nlog.cleaner.backoff.ms=1000\nlog.cleaner.min.cleanable.ratio=0\n";
    let mut fixture = Fixture::start(keys, &[]);
    let connection = fixture.node.connect();
    let lag_key = "log.cleaner.min.compaction.lag.ms";
    set_config(
        &mut fixture.node,
        connection,
        4,
        "",
        "log.retention.ms",
        "-1".into(),
    );
    set_config(
        &mut fixture.node,
        connection,
        4,
        "",
        lag_key,
        "86400000000".into(),
    );
    fixture.node.advance_ms(100);
    for _ in 0..3 {
        fixture.produce(b"value", 30 * 24 * 60 * MINUTE_MS);
        fixture.node.advance_ms(2000);
    }
    let first_batch = fixture.batch_at(0);

    let Fixture { node, disk } = fixture;
    drop(node);
    let edited = format!("{keys}log.cleaner.max.compaction.lag.ms=3600000\n");
    let node = TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA_DIR), &edited);
    let mut fixture = Fixture { node, disk };
    assert_eq!(fixture.batch_at(0), first_batch);
    let request = milena_protocol::DescribeLogDirsRequest::default();
    let ignored = timed_request(&mut fixture.node, 4, &request)
        .0
        .ignored_configs;
    assert_matches!(&ignored[..], [only] if only.name == lag_key && only.suspends_deletion);

    // The correction lets compaction continue.
    let connection = fixture.node.connect();
    set_config(&mut fixture.node, connection, 4, "", lag_key, "0".into());
    fixture.node.advance_ms(5000);
    assert_ne!(fixture.batch_at(0), first_batch);
}

#[test]
fn the_controller_rejects_an_invalid_default_that_no_broker_has_seen() {
    use milena_protocol::incremental_alter_configs_request::{
        AlterConfigsResource, AlterableConfig,
    };
    let mut node = TestNode::start("");
    node.listener = CONTROLLER_LISTENER;
    for (value, code) in [("0", ErrorCode::InvalidRequest), ("1", ErrorCode::None)] {
        let config = AlterableConfig {
            name: "log.retention.ms".into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: 4,
                resource_name: "".into(),
                configs: vec![config],
            }],
            ..Default::default()
        };
        let response = timed_request(&mut node, 1, &request).0;
        assert_eq!(response.responses[0].error_code, code.code());
    }
}

// Sees: compression.type
#[test]
fn the_broker_compresses_with_the_configured_codec() {
    let mut fixture = Fixture::start("compression.type=lz4\n", &[]);
    fixture.produce(b"value", 0);
    // The codec is in the lowest bits of a batch's attributes.
    assert_eq!(fixture.batch_at(0)[22] & 7, 3);
}

// Sees: topic:compression.gzip.level, topic:compression.lz4.level, topic:compression.zstd.level
#[test]
fn a_higher_compression_level_gives_a_smaller_batch() {
    let mut prng = Prng::new(1);
    let words = ["leader ", "follower ", "offset ", "epoch ", "segment "];
    let text: String = (0..3000).map(|_| words[prng.below(5) as usize]).collect();
    let mut fixture = Fixture::start("", &[]);
    let mut offsets = 0..;
    for (codec, key, levels) in [
        ("gzip", "compression.gzip.level", ["1", "9"]),
        ("lz4", "compression.lz4.level", ["1", "12"]),
        ("zstd", "compression.zstd.level", ["1", "15"]),
    ] {
        fixture.set("compression.type", codec);
        let [low, high] = levels.map(|level| {
            fixture.set(key, level);
            fixture.produce(text.as_bytes(), 0);
            fixture.batch_at(offsets.next().unwrap()).len()
        });
        assert!(high < low, "{codec}: {low} and {high} bytes");
    }
}

// Sees: log.index.interval.bytes, topic:index.interval.bytes, topic:segment.index.bytes
#[test]
fn a_segment_rolls_when_its_index_is_full() {
    let (small, dense) = (("segment.index.bytes", "48"), ("index.interval.bytes", "1"));
    for (broker_key, topic_keys, rolls) in [
        ("", &[small][..], false),
        ("", &[dense], false),
        ("", &[small, dense], true),
        ("log.index.interval.bytes=1\n", &[small], true),
    ] {
        let mut fixture = Fixture::start(broker_key, topic_keys);
        (0..10).for_each(|_| fixture.produce(b"value", 0));
        assert_eq!(fixture.segments() > 1, rolls, "{broker_key} {topic_keys:?}");
    }
}

// Sees: log.cleaner.backoff.ms, log.cleaner.min.cleanable.ratio
#[test]
fn the_cleaner_waits_for_its_backoff_and_for_the_dirty_ratio() {
    let topic_keys = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "100"),
    ];
    for (broker_key, is_compacted) in [
        ("", true),
        ("log.cleaner.backoff.ms=60000\n", false),
        ("log.cleaner.min.cleanable.ratio=1\n", false),
    ] {
        let mut fixture = Fixture::start(broker_key, &topic_keys);
        (0..3).for_each(|_| fixture.produce(b"value", 0));
        fixture.node.advance_ms(16_000);
        let is_first_removed = fixture.batch_at(0) == fixture.batch_at(1);
        assert_eq!(is_first_removed, is_compacted, "{broker_key}");
    }
}

#[test]
fn the_cleaner_does_not_merge_an_expired_segment_with_a_newer_one() {
    let topic_keys = [
        ("cleanup.policy", "compact,delete"),
        ("retention.ms", "3600000"),
        ("segment.ms", "1000"),
    ];
    let mut fixture = Fixture::start("", &topic_keys);
    for age_minutes in [61, 2, 1, 0] {
        fixture.produce(b"value", age_minutes * MINUTE_MS);
    }
    assert_eq!(fixture.segments(), 4);
    // The cleaner's first scan precedes the first retention check.
    fixture.node.advance_ms(16_000);
    assert_eq!(fixture.segments(), 2);
    assert!(fixture.batch_at(0).is_empty());
    assert!(!fixture.batch_at(1).is_empty());
}

#[test]
fn only_a_configured_initial_delay_may_exceed_the_retention_check_interval() {
    for (delay_key, is_delayed) in [("", false), ("log.initial.task.delay.ms=60000\n", true)] {
        let keys =
            format!("log.retention.hours=1\nlog.retention.check.interval.ms=1000\n{delay_key}");
        let mut fixture = Fixture::start(&keys, &[]);
        fixture.produce(b"value", 61 * MINUTE_MS);
        fixture.node.advance_ms(3000);
        assert_eq!(!fixture.batch_at(0).is_empty(), is_delayed);
        fixture.node.advance_ms(60_000);
        assert!(fixture.batch_at(0).is_empty());
    }
}
