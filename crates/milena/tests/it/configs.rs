//! Topic configs changed while the node runs take effect.

use std::time::Duration;

use milena_base::ErrorCode;
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::incremental_alter_configs_request::AlterableConfig;
use milena_protocol::{
    AlterConfigsRequest, DescribeConfigsRequest, FetchRequest, IncrementalAlterConfigsRequest,
    Records, Str, alter_configs_request, incremental_alter_configs_request,
};
use milena_records::{BatchHeader, Codec, Compression, TimestampType};

use crate::node::NodeDir;
use crate::wire::{Wire, batch};

const TOPIC: i8 = 2;
const NOW: i64 = 1_700_000_000_000;
const EFFECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Sets or deletes a topic config, and returns the error code.
fn alter(wire: &mut Wire, topic: &str, key: &str, value: Option<&str>) -> i16 {
    wire.alter_config(TOPIC, topic, key, value).0
}

/// Value and source of a topic's config.
fn describe(wire: &mut Wire, topic: &str, key: &str) -> (Option<String>, i8) {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: Str::copy(topic),
            configuration_keys: Some(vec![Str::copy(key)]),
        }],
        ..DescribeConfigsRequest::default()
    };
    let response = wire.call(&request, 4);
    assert_eq!(response.results[0].error_code, 0);
    let config = &response.results[0].configs[0];
    (
        config.value.as_ref().map(|v| v.to_string()),
        config.config_source,
    )
}

/// The header of the batch at this offset.
fn header_at(wire: &mut Wire, topic: &str, offset: i64) -> BatchHeader {
    let fetch = FetchRequest {
        max_bytes: 1 << 20,
        topics: vec![FetchTopic {
            topic: Str::copy(topic),
            topic_id: wire.topic_id(topic),
            partitions: vec![FetchPartition {
                fetch_offset: offset,
                partition_max_bytes: 1 << 20,
                ..FetchPartition::default()
            }],
        }],
        ..FetchRequest::default()
    };
    let response = wire.call(&fetch, 17);
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, 0);
    let Some(Records::Bytes(bytes)) = &data.records else {
        panic!("no records at {offset}");
    };
    BatchHeader::parse(bytes).expect("a batch")
}

// Sees: topic:max.message.bytes, topic:compression.type, topic:message.timestamp.type
#[test]
fn changed_configs_apply_to_the_next_produce() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("ruled", 1, &[]);
    let records = batch(&[&[b'v'; 3000]], NOW, Codec::NONE);

    assert_eq!(wire.produce("ruled", records.clone(), -1).error_code, 0);
    assert_eq!(
        alter(&mut wire, "ruled", "max.message.bytes", Some("2000")),
        0
    );
    let too_large = ErrorCode::MessageTooLarge.code();
    node_dir.wait_until(EFFECT_TIMEOUT, "max.message.bytes", || {
        wire.produce("ruled", records.clone(), -1).error_code == too_large
    });
    assert_eq!(
        describe(&mut wire, "ruled", "max.message.bytes"),
        (Some("2000".into()), 1)
    );
    assert_eq!(alter(&mut wire, "ruled", "max.message.bytes", None), 0);
    node_dir.wait_until(EFFECT_TIMEOUT, "its default", || {
        wire.produce("ruled", records.clone(), -1).error_code == 0
    });
    assert_eq!(describe(&mut wire, "ruled", "max.message.bytes").1, 5);

    let mut codecs = 0;
    for (name, codec) in [
        ("gzip", Compression::Gzip),
        ("snappy", Compression::Snappy),
        ("lz4", Compression::Lz4),
        ("zstd", Compression::Zstd),
        ("uncompressed", Compression::None),
    ] {
        assert_eq!(alter(&mut wire, "ruled", "compression.type", Some(name)), 0);
        node_dir.wait_until(EFFECT_TIMEOUT, name, || {
            let response = wire.produce("ruled", records.clone(), -1);
            assert_eq!(response.error_code, 0);
            header_at(&mut wire, "ruled", response.base_offset).compression() == Ok(codec)
        });
        codecs += 1;
    }

    let append_time = Some("LogAppendTime");
    assert_eq!(
        alter(&mut wire, "ruled", "message.timestamp.type", append_time),
        0
    );
    node_dir.wait_until(EFFECT_TIMEOUT, "message.timestamp.type", || {
        let response = wire.produce("ruled", records.clone(), -1);
        let header = header_at(&mut wire, "ruled", response.base_offset);
        let is_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        assert_eq!(is_append_time, response.log_append_time_ms > NOW);
        assert_eq!(
            is_append_time,
            header.max_timestamp().0 == response.log_append_time_ms
        );
        is_append_time
    });
    println!("configs: 1 size, 1 default, {codecs} codecs, 1 timestamp type");
}

// Sees: topic:retention.ms, log.retention.check.interval.ms
#[test]
fn retention_deletes_what_is_too_old() {
    let node_dir = NodeDir::new().with("log.retention.check.interval.ms", "100");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("old", 1, &[("retention.ms", "-1")]);
    for _ in 0..3 {
        let records = batch(&[b"old"], NOW, Codec::NONE);
        assert_eq!(wire.produce("old", records, -1).error_code, 0);
    }
    assert_eq!(wire.list_offset("old", 0, -2).2, 0);
    assert_eq!(alter(&mut wire, "old", "retention.ms", Some("1000")), 0);
    node_dir.wait_until(EFFECT_TIMEOUT, "retention.ms", || {
        wire.list_offset("old", 0, -2).2 == 3
    });
    assert_eq!(wire.log_end("old"), 3);
    let records = batch(&[b"new"], NOW, Codec::NONE);
    assert_eq!(wire.produce("old", records, -1).base_offset, 3);
    println!("configs: 1 retention");
}

#[test]
fn min_insync_replicas_is_capped_at_the_replication_factor() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("alone", 1, &[("min.insync.replicas", "3")]);
    let records = batch(&[b"kept"], NOW, Codec::NONE);
    assert_eq!(wire.produce("alone", records, -1).error_code, 0);
    let config = describe(&mut wire, "alone", "min.insync.replicas");
    assert_eq!(config, (Some("3".into()), 1));
    println!("configs: 1 min.insync.replicas");
}

#[test]
fn bad_configs_are_refused() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("strict", 1, &[]);
    let invalid = ErrorCode::InvalidConfig.code();
    let cases = [
        ("retention.ms", "soon"),
        ("retention.ms", "-2"),
        ("compression.type", "brotli"),
        ("cleanup.policy", "keep"),
        ("min.insync.replicas", "0"),
        ("no.such.key", "1"),
    ];
    for (key, value) in cases {
        assert_eq!(
            alter(&mut wire, "strict", key, Some(value)),
            invalid,
            "{key}={value}"
        );
    }
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(
        alter(&mut wire, "missing", "retention.ms", Some("1")),
        unknown
    );
    println!("configs: {} refusals", cases.len() + 1);
}

/// One resource of each type, with a valid key.
const RESOURCES: [(i8, &str, &str); 6] = [
    (TOPIC, "c", "retention.ms"),
    (4, "", "log.retention.ms"),
    (4, "1", "log.cleaner.io.max.bytes.per.second"),
    (8, "1", "milena_node"),
    (16, "m", "interval.ms"),
    (32, "g", "consumer.session.timeout.ms"),
];

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// Entries with an operation and a value, and the error text that precedes the key's name, if it ends with that.
type InvalidCase = (&'static [(i8, Option<&'static str>)], &'static str);

const INVALID_CASES: [InvalidCase; 4] = [
    (&[(SET, None)], "Null value not supported for : "),
    (&[(APPEND, None)], "Null value not supported for : "),
    (
        &[(SET, Some("60001")), (SET, Some("60002"))],
        "Error due to duplicate config keys",
    ),
    (
        &[(DELETE, None), (SET, Some("60001"))],
        "Error due to duplicate config keys",
    ),
];

/// "SET null" would delete the key, and one of two values would be dropped silently.
#[test]
fn a_key_of_remote_storage_cannot_be_changed_dynamically() {
    let [port] = milena_testkit::free_ports();
    let controller = format!("127.0.0.1:{port}");
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}");
    let node_dir = NodeDir::new().with("listeners", &listeners);
    let node = node_dir.start();
    for address in [&node.address, &controller] {
        for key in [
            "rsm.config.encryption.enabled",
            "remote.storage.option.region",
        ] {
            let result = Wire::connect(address).alter_config(4, "", key, Some("true"));
            assert_eq!(
                result.0,
                ErrorCode::InvalidRequest.code(),
                "{address} {key}"
            );
        }
    }
}

#[test]
fn duplicate_keys_and_null_values_are_rejected() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("c", 1, &[("retention.ms", "777")]);
    let invalid = ErrorCode::InvalidRequest.code();
    for (kind, name, key) in RESOURCES {
        for (entries, expected) in INVALID_CASES {
            let config = |(operation, value): &(i8, Option<&str>)| AlterableConfig {
                name: Str::copy(key),
                config_operation: *operation,
                value: value.map(Str::copy),
            };
            let request = IncrementalAlterConfigsRequest {
                resources: vec![incremental_alter_configs_request::AlterConfigsResource {
                    resource_type: kind,
                    resource_name: Str::copy(name),
                    configs: entries.iter().map(config).collect(),
                }],
                ..Default::default()
            };
            let response = wire.call(&request, 1);
            let result = &response.responses[0];
            let message = result.error_message.as_deref().unwrap_or_default();
            assert_eq!(
                (
                    result.error_code,
                    message.strip_suffix(key).unwrap_or(message)
                ),
                (invalid, expected)
            );
            let config = |(_, value): &(i8, Option<&str>)| alter_configs_request::AlterableConfig {
                name: Str::copy(key),
                value: value.map(Str::copy),
            };
            let request = AlterConfigsRequest {
                resources: vec![alter_configs_request::AlterConfigsResource {
                    resource_type: kind,
                    resource_name: Str::copy(name),
                    configs: entries.iter().map(config).collect(),
                }],
                ..Default::default()
            };
            let response = wire.call(&request, 2);
            assert_eq!(
                response.responses[0].error_code, invalid,
                "{kind} {entries:?}"
            );
        }
    }
    let unchanged = describe(&mut wire, "c", "retention.ms");
    assert_eq!(unchanged.0.as_deref(), Some("777"));
}
