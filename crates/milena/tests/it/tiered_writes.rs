//! Tests uploads to remote storage and deletions from it, with a directory as the store.

mod safety;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use milena_base::list_offsets::{EARLIEST, EARLIEST_LOCAL, LATEST_TIERED};
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsPartition;
use milena_protocol::{
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use milena_records::{Codec, Limits, batches};
use tempfile::TempDir;

use crate::cluster::until;
use crate::metrics;
use crate::node::{Node, NodeDir, TIMEOUT};
use crate::replication::cluster::Cluster;
use crate::wire::{Wire, batch};

const TOPIC: &str = "tiered";
const TOPIC_CONFIG: i8 = 2;
const BROKER_CONFIG: i8 = 4;
const METADATA: &str = "__remote_log_metadata";
const METADATA_PARTITIONS: &str = "rlmm.config.remote.log.metadata.topic.num.partitions";
const SNAPSHOT: &str = "remote-log-metadata-checkpoint";
/// Each segment holds one record, and its local copy is deleted as soon as that is allowed.
const CONFIGS: [(&str, &str); 3] = [
    ("internal.segment.bytes", "2000"),
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "0"),
];

struct Bucket(TempDir);

impl Bucket {
    fn new() -> Bucket {
        let bucket = Bucket(tempfile::tempdir().unwrap());
        fs::create_dir(bucket.root()).unwrap();
        bucket
    }

    fn root(&self) -> PathBuf {
        self.0.path().join("bucket")
    }

    fn configure(&self, node_dir: NodeDir) -> NodeDir {
        let url = format!("file://{}", self.root().display());
        node_dir
            .with("remote.storage.url", &url)
            .with(METADATA_PARTITIONS, "3")
            .with("remote.log.manager.task.interval.ms", "100")
            .with("remote.log.manager.task.retry.backoff.ms", "50")
            .with("remote.log.manager.task.retry.backoff.max.ms", "200")
            .with("log.retention.check.interval.ms", "100")
            .with("log.initial.task.delay.ms", "100")
    }

    /// Replaces the directory with a file, so that every request fails.
    fn fail(&self) {
        fs::rename(self.root(), self.0.path().join("away")).unwrap();
        fs::write(self.root(), "").unwrap();
    }

    fn recover(&self) {
        fs::remove_file(self.root()).unwrap();
        fs::rename(self.0.path().join("away"), self.root()).unwrap();
    }

    /// The start offsets of the complete segments, if no other objects of segments exist.
    fn segments(&self) -> Option<Vec<i64>> {
        let mut names = BTreeSet::new();
        collect_files(&self.root(), &mut names);
        names.retain(|name| name.contains("0000000000"));
        let manifests = names.iter().filter(|name| name.ends_with(".rsm-manifest"));
        let starts: Vec<i64> = manifests.map(|name| name[..20].parse().unwrap()).collect();
        (names.len() == 3 * starts.len()).then_some(starts)
    }

    fn wait_for(&self, node_dir: &NodeDir, starts: std::ops::Range<i64>) {
        let description = format!("remote segments {starts:?}");
        let expected = Some(Vec::from_iter(starts));
        node_dir.wait_until(TIMEOUT, &description, || self.segments() == expected);
    }
}

fn collect_files(dir: &Path, names: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            collect_files(&entry.path(), names);
        } else {
            names.insert(entry.file_name().into_string().unwrap());
        }
    }
}

fn produce(address: &str, count: usize) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let records = batch(&[&[7; 1200]], now.as_millis() as i64, Codec::NONE);
    let mut wire = Wire::connect(address);
    wire.wait_for_leaders(TOPIC, 1);
    for _ in 0..count {
        assert_eq!(wire.produce(TOPIC, records.clone(), -1).error_code, 0);
    }
}

fn offset(address: &str, kind: i64) -> i64 {
    Wire::connect(address).list_offset(TOPIC, 0, kind).2
}

fn wait_for_offset(node_dir: &NodeDir, address: &str, kind: i64, expected: i64) {
    let description = format!("offset {kind} is {expected}");
    node_dir.wait_until(TIMEOUT, &description, || offset(address, kind) == expected);
}

fn alter(address: &str, kind: i8, key: &str, value: &str) {
    let name = if kind == TOPIC_CONFIG { TOPIC } else { "" };
    let result = Wire::connect(address).alter_config(kind, name, key, Some(value));
    assert_eq!(result.0, 0, "{result:?}");
}

/// Disables tiering for the topic, and asks for its remote segments to be deleted.
fn disable_with_deletion(address: &str) {
    alter(
        address,
        TOPIC_CONFIG,
        "remote.log.delete.on.disable",
        "true",
    );
    alter(address, TOPIC_CONFIG, "remote.storage.enable", "false");
}

fn delete_topic(address: &str, name: &'static str) {
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(name.into()),
            ..DeleteTopicState::default()
        }],
        timeout_ms: 10_000,
        ..DeleteTopicsRequest::default()
    };
    let response = Wire::connect(address).call(&request, 6);
    assert_eq!(response.responses[0].error_code, 0);
}

fn delete_records(address: &str, offset: i64) {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset,
            }],
        }],
        timeout_ms: 10_000,
    };
    let response = Wire::connect(address).call(&request, 2);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

fn log_dirs(address: &str) -> DescribeLogDirsResponse {
    Wire::connect(address).call(&DescribeLogDirsRequest { topics: None }, 4)
}

fn sizes(address: &str) -> DescribeLogDirsPartition {
    let topics = log_dirs(address).results.remove(0).topics;
    let topic = topics.into_iter().find(|topic| topic.name == TOPIC);
    topic.unwrap().partitions.remove(0)
}

fn wait_for_metric(node_dir: &NodeDir, name: &str, value: u64) {
    let line = format!("\nkafka_server_brokertopicmetrics_{name} {value}\n");
    node_dir.wait_until(TIMEOUT, &line, || metrics_page(node_dir).contains(&line));
}

/// The metrics of the node that was started last.
fn metrics_page(node_dir: &NodeDir) -> String {
    let log = node_dir.log();
    let (_, rest) = log.rsplit_once("metrics are served on ").unwrap();
    let address = rest.lines().next().unwrap().trim();
    metrics::get(address, "/metrics", metrics::LOCAL).1
}

/// A node whose topic has five records, all of which are only in remote storage.
fn node_with_uploads(customize: impl FnOnce(NodeDir) -> NodeDir) -> (Bucket, NodeDir, Node) {
    let bucket = Bucket::new();
    let node_dir = bucket.configure(NodeDir::new());
    let node_dir = node_dir.with("remote.storage.upload.max.age.ms", "200");
    let node_dir = customize(node_dir.with("metrics.listener", "127.0.0.1:0"));
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic(TOPIC, 1, &CONFIGS);
    produce(&node.address, 5);
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 5);
    assert_eq!(bucket.segments(), Some(vec![0, 1, 2, 3, 4]));
    (bucket, node_dir, node)
}

#[test]
fn uploads_resume_after_a_restart_with_or_without_a_snapshot() {
    let (bucket, node_dir, mut node) = node_with_uploads(|node_dir| node_dir);
    wait_for_metric(&node_dir, "remotecopyrequests_total", 5);
    let snapshot = node_dir.data().join(SNAPSHOT);
    for round in 0..3 {
        if round == 1 {
            node.kill();
        } else {
            node.stop();
        }
        if round == 2 {
            let intact = fs::read(&snapshot).unwrap();
            fs::write(&snapshot, &intact[..intact.len() - 1]).unwrap();
        }
        node = node_dir.start();
        node_dir.wait_for_log(if round == 2 {
            "it is damaged"
        } else {
            "Loaded the snapshot"
        });
        produce(&node.address, 1);
        wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 6 + round);
        assert_eq!(bucket.segments(), Some(Vec::from_iter(0..6 + round)));
        assert_eq!(offset(&node.address, EARLIEST), 0);
    }
}

#[test]
fn lost_records_of_the_metadata_topic_are_rebuilt_although_a_snapshot_has_them() {
    let (_bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    node.stop();
    for index in 0..3 {
        let segment = format!("__remote_log_metadata-{index}/{:020}", 0);
        for extension in ["log", "index", "timeindex"] {
            fs::write(node_dir.data().join(&segment).with_extension(extension), "").unwrap();
        }
    }
    let node = node_dir.start();
    node_dir.wait_for_log("no longer has the last record");
    node_dir.wait_for_log("They are recorded again");
    // A search by timestamp reads the first remote segment.
    wait_for_offset(&node_dir, &node.address, 0, 0);
    assert_eq!(offset(&node.address, EARLIEST), 0);
}

/// A lost log continues after its last known offset, which can be the one at which a snapshot ends.
#[test]
fn the_metadata_topic_is_rebuilt_if_it_starts_where_the_snapshot_ends() {
    let (_bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    let partitions = [0, 1, 2].map(|index| {
        format!(r#"{{"topic": "__remote_log_metadata", "partition": {index}, "offset": -1}}"#)
    });
    let file = node_dir.path().join("offsets.json");
    let offsets = format!(
        r#"{{"version": 1, "partitions": [{}]}}"#,
        partitions.join(",")
    );
    fs::write(&file, offsets).unwrap();
    let args = ["--offset-json-file", file.to_str().unwrap()];
    let (status, out, err) = crate::tools::tool(&node, "kafka-delete-records", &args);
    assert_eq!(status, 0, "{out}{err}");
    node.stop();
    let node = node_dir.start();
    node_dir.wait_for_log("They are recorded again");
    wait_for_offset(&node_dir, &node.address, 0, 0);
}

// Sees: remote.storage.url, remote.storage.upload.max.age.ms, topic:remote.storage.enable
#[test]
fn an_idle_segment_is_uploaded_once_its_age_is_limited() {
    let bucket = Bucket::new();
    let node_dir = bucket.configure(NodeDir::new());
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic(TOPIC, 1, &CONFIGS[..2]);
    produce(&node.address, 2);
    bucket.wait_for(&node_dir, 0..1);
    alter(
        &node.address,
        BROKER_CONFIG,
        "remote.storage.upload.max.age.ms",
        "100",
    );
    wait_for_offset(&node_dir, &node.address, LATEST_TIERED, 1);
    assert_eq!(offset(&node.address, EARLIEST_LOCAL), 0);
}

/// A node whose topic keeps its local segments.
fn without_local_retention(customize: impl FnOnce(NodeDir) -> NodeDir) -> (Bucket, NodeDir, Node) {
    let bucket = Bucket::new();
    let node_dir = customize(bucket.configure(NodeDir::new()));
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic(TOPIC, 1, &CONFIGS[..2]);
    (bucket, node_dir, node)
}

/// The uploads of another topic, one after the other, prove that the node has had rounds in which to upload more.
fn assert_uploads_end_at(node_dir: &NodeDir, address: &str, end: i64) {
    wait_for_offset(node_dir, address, LATEST_TIERED, end - 1);
    let (mut wire, witness) = (Wire::connect(address), format!("witness-{end}"));
    wire.create_topic(
        &witness,
        1,
        &[CONFIGS[0], CONFIGS[1], ("remote.copy.lag.ms", "1")],
    );
    for closed in -1..3 {
        let records = batch(&[&[7; 1200]], crate::transactional::now_ms(), Codec::NONE);
        assert_eq!(wire.produce(&witness, records, -1).error_code, 0);
        let is_uploaded = || wire.list_offset(&witness, 0, LATEST_TIERED).2 == closed;
        node_dir.wait_until(TIMEOUT, &witness, is_uploaded);
    }
    assert_eq!(offset(address, LATEST_TIERED), end - 1);
}

// Sees: log.local.retention.bytes, log.local.retention.ms, topic:local.retention.ms
#[test]
fn local_retention_of_the_broker_or_the_topic_deletes_only_local_copies() {
    for (kind, key) in [
        (BROKER_CONFIG, "log.local.retention.bytes"),
        (BROKER_CONFIG, "log.local.retention.ms"),
        (TOPIC_CONFIG, "local.retention.ms"),
    ] {
        let (bucket, node_dir, node) = without_local_retention(|node_dir| node_dir);
        produce(&node.address, 3);
        bucket.wait_for(&node_dir, 0..2);
        assert_eq!(offset(&node.address, EARLIEST_LOCAL), 0);
        alter(&node.address, kind, key, "1");
        node_dir.wait_until(TIMEOUT, key, || offset(&node.address, EARLIEST_LOCAL) >= 2);
        assert_eq!(offset(&node.address, EARLIEST), 0);
    }
}

// Sees: log.remote.copy.lag.bytes, topic:remote.copy.lag.bytes, topic:remote.copy.lag.ms, log.remote.copy.lag.ms
#[test]
fn the_copy_lag_of_the_broker_or_the_topic_delays_uploads() {
    let (_bucket, node_dir, node) = without_local_retention(|node_dir| {
        node_dir
            .with("log.remote.copy.lag.ms", "3600000")
            .with("log.remote.copy.lag.bytes", "3000")
    });
    produce(&node.address, 5);
    assert_uploads_end_at(&node_dir, &node.address, 2);
    alter(&node.address, TOPIC_CONFIG, "remote.copy.lag.bytes", "2000");
    assert_uploads_end_at(&node_dir, &node.address, 3);
    alter(&node.address, TOPIC_CONFIG, "remote.copy.lag.ms", "1");
    wait_for_offset(&node_dir, &node.address, LATEST_TIERED, 3);
}

// Sees: topic:remote.log.copy.disable
#[test]
fn a_topic_uploads_nothing_while_copying_is_disabled() {
    let (_bucket, node_dir, node) = without_local_retention(|node_dir| node_dir);
    alter(
        &node.address,
        TOPIC_CONFIG,
        "remote.log.copy.disable",
        "true",
    );
    produce(&node.address, 3);
    assert_uploads_end_at(&node_dir, &node.address, 0);
    alter(
        &node.address,
        TOPIC_CONFIG,
        "remote.log.copy.disable",
        "false",
    );
    wait_for_offset(&node_dir, &node.address, LATEST_TIERED, 1);
}

// Sees: remote.log.metadata.custom.metadata.max.bytes
#[test]
fn a_segment_with_too_much_custom_metadata_is_not_recorded() {
    let (_bucket, node_dir, node) = without_local_retention(|node_dir| {
        node_dir
            .with("rsm.config.custom.metadata.fields.include", "REMOTE_SIZE")
            .with("remote.log.metadata.custom.metadata.max.bytes", "1")
    });
    produce(&node.address, 2);
    node_dir.wait_for_log("the custom metadata has");
    assert_eq!(offset(&node.address, LATEST_TIERED), -1);
}

// Sees: remote.log.metadata.manager.impl.prefix
#[test]
fn the_metadata_topic_is_configured_under_the_managers_prefix() {
    let (bucket, node_dir, node) = without_local_retention(|node_dir| {
        node_dir
            .with("remote.log.metadata.manager.impl.prefix", "own.")
            .with("own.remote.log.metadata.topic.num.partitions", "1")
    });
    produce(&node.address, 2);
    bucket.wait_for(&node_dir, 0..1);
    let exists = |index: i32| node_dir.data().join(format!("{METADATA}-{index}")).exists();
    assert!(exists(0) && !exists(1));
}

#[test]
fn dump_log_prints_the_metadata_records_as_kafka_does() {
    let (_bucket, node_dir, node) =
        node_with_uploads(|node_dir| node_dir.with(METADATA_PARTITIONS, "1"));
    let id = Wire::connect(&node.address).topic_id(TOPIC);
    let output = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-dump-log", "--remote-log-metadata-decoder", "--files"])
        .arg(node_dir.partition_file(METADATA, ".log"))
        .output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    let segment =
        format!("{{remoteLogSegmentId=RemoteLogSegmentId{{topicIdPartition={id}:tiered-0, id=");
    for (part, count) in [
        (&*format!("payload: RemoteLogSegmentMetadata{segment}"), 5),
        (
            &*format!("payload: RemoteLogSegmentMetadataUpdate{segment}"),
            5,
        ),
        (
            "}, startOffset=4, endOffset=4, brokerId=1, maxTimestampMs=",
            1,
        ),
        (", segmentLeaderEpochs={0=4}, segmentSizeInBytes=", 1),
        (
            "=Optional.empty, state=COPY_SEGMENT_STARTED, txnIdxEmpty=true}",
            5,
        ),
        (", state=COPY_SEGMENT_FINISHED, eventTimestampMs=", 5),
    ] {
        assert_eq!(text.matches(part).count(), count, "{part} in {text}");
    }
}

// Sees: topic:retention.bytes, topic:local.retention.bytes
#[test]
fn retention_and_delete_records_remove_objects() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    let segment_bytes = sizes(&node.address).remote_size / 5;
    delete_records(&node.address, 1);
    bucket.wait_for(&node_dir, 1..5);
    let limit = (2 * segment_bytes).to_string();
    alter(&node.address, TOPIC_CONFIG, "retention.bytes", &limit);
    bucket.wait_for(&node_dir, 3..5);
    assert_eq!(offset(&node.address, EARLIEST), 3);
    alter(&node.address, TOPIC_CONFIG, "retention.ms", "1");
    bucket.wait_for(&node_dir, 5..5);
    assert_eq!(offset(&node.address, EARLIEST), 5);
    wait_for_metric(&node_dir, "remotelogmetadatacount", 0);
    assert!(metrics_page(&node_dir).contains("remotelogsizecomputationtime{topic=\"tiered\"} "));
}

#[test]
fn remote_retention_logs_the_newest_timestamp() {
    let (_bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    let mut wire = Wire::connect(&node.address);
    delete_records(&node.address, wire.log_end(TOPIC));
    alter(&node.address, TOPIC_CONFIG, "retention.ms", "604800000");
    let records = batch(&[&[7; 1200]], 1_700_000_000, Codec::NONE);
    for _ in 0..2 {
        assert_eq!(wire.produce(TOPIC, records.clone(), -1).error_code, 0);
    }
    node_dir.wait_for_log("are deleted, and their newest timestamp is 1700000000 (1970-01-20");
}

#[test]
fn an_outage_keeps_local_segments_and_is_reported() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    bucket.fail();
    produce(&node.address, 2);
    node_dir.wait_for_log("Tiered storage cannot upload segments");
    wait_for_metric(&node_dir, "remotecopylagsegments", 2);
    let (report, sizes) = (log_dirs(&node.address), sizes(&node.address));
    assert!(report.remote_storage_error.is_some() && report.remote_storage_outage_ms >= 0);
    assert_eq!(sizes.pending_upload_size, sizes.partition_size);
    assert_eq!(offset(&node.address, EARLIEST_LOCAL), 5);
    // The failed uploads are now unknown to the process, like those of another leader.
    node.kill();
    bucket.recover();
    let node = node_dir.start();
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 7);
    wait_for_metric(&node_dir, "remotelogmetadatacount", 7);
    bucket.wait_for(&node_dir, 0..7);
}

#[test]
fn a_topic_that_is_deleted_during_an_outage_is_cleaned_up_after_a_restart() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    bucket.fail();
    delete_topic(&node.address, TOPIC);
    node_dir.wait_for_log("Tiered storage cannot delete remote segments");
    node.kill();
    let node = node_dir.start();
    let error = || log_dirs(&node.address).remote_storage_error;
    until("a failed deletion", || {
        error().filter(|text| text.contains("cannot delete"))
    });
    bucket.recover();
    bucket.wait_for(&node_dir, 0..0);
    node_dir.wait_for_log("Tiered storage can delete remote segments again");
}

#[test]
fn disabling_deletes_the_objects_also_across_a_restart() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    alter(
        &node.address,
        BROKER_CONFIG,
        "remote.storage.deletion.enable",
        "false",
    );
    disable_with_deletion(&node.address);
    node.stop();
    let node = node_dir.start();
    wait_for_metric(&node_dir, "remotedeletelagsegments", 5);
    assert_eq!(offset(&node.address, EARLIEST), 5);
    alter(
        &node.address,
        BROKER_CONFIG,
        "remote.storage.deletion.enable",
        "true",
    );
    bucket.wait_for(&node_dir, 0..0);
}

// Sees: remote.storage.deletion.enable
#[test]
fn nothing_is_deleted_while_deletion_is_disabled() {
    let (bucket, node_dir, node) =
        node_with_uploads(|node_dir| node_dir.with("remote.storage.deletion.enable", "false"));
    alter(&node.address, TOPIC_CONFIG, "retention.ms", "1");
    delete_records(&node.address, 2);
    wait_for_metric(&node_dir, "remotedeletelagsegments", 2);
    produce(&node.address, 1);
    wait_for_offset(&node_dir, &node.address, LATEST_TIERED, 5);
    assert_eq!(offset(&node.address, EARLIEST), 2);
    delete_topic(&node.address, TOPIC);
    wait_for_metric(&node_dir, "remotedeletelagsegments", 6);
    assert_eq!(bucket.segments(), Some(Vec::from_iter(0..6)));
    alter(
        &node.address,
        BROKER_CONFIG,
        "remote.storage.deletion.enable",
        "true",
    );
    bucket.wait_for(&node_dir, 0..0);
}

// Sees: remote.storage.read.only
#[test]
fn a_read_only_cluster_neither_uploads_nor_deletes() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    node.stop();
    let node_dir = node_dir.with("remote.storage.read.only", "true");
    let node = node_dir.start();
    produce(&node.address, 3);
    delete_records(&node.address, 2);
    wait_for_metric(&node_dir, "remotedeletelagsegments", 2);
    wait_for_metric(&node_dir, "remotecopyrequests_total", 0);
    assert_eq!(bucket.segments(), Some(Vec::from_iter(0..5)));
    alter(
        &node.address,
        BROKER_CONFIG,
        "remote.storage.read.only",
        "false",
    );
    bucket.wait_for(&node_dir, 2..8);
}

#[test]
fn segments_of_an_unknown_topic_are_kept() {
    let (bucket, other, node) =
        node_with_uploads(|node_dir| node_dir.with(METADATA_PARTITIONS, "1"));
    node.stop();
    let node_dir = bucket
        .configure(NodeDir::new())
        .with(METADATA_PARTITIONS, "1");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic(METADATA, 1, &[]);
    let log = fs::read(other.partition_file(METADATA, ".log")).unwrap();
    for stored in batches(log.into()) {
        for record in stored.unwrap().records(Limits::default()) {
            let value = record.unwrap().value.unwrap();
            let records = batch(&[b"not metadata", &value], 1, Codec::NONE);
            assert_eq!(wire.produce(METADATA, records, -1).error_code, 0);
        }
    }
    node_dir.wait_for_log("Skipping a record of __remote_log_metadata");
    wire.create_topic(TOPIC, 1, &CONFIGS[..2]);
    produce(&node.address, 2);
    wait_for_offset(&node_dir, &node.address, LATEST_TIERED, 0);
    assert_eq!(bucket.segments(), Some(vec![0, 0, 1, 2, 3, 4]));
    delete_topic(&node.address, TOPIC);
    bucket.wait_for(&node_dir, 0..5);
}

#[test]
fn a_deleted_metadata_topic_is_recreated_and_no_object_is_deleted() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    let deletion = "remote.storage.deletion.enable";
    alter(&node.address, BROKER_CONFIG, deletion, "false");
    node.stop();
    let node = node_dir.start();
    // The metadata topic can be deleted only while no topic is tiered.
    delete_topic(&node.address, TOPIC);
    delete_topic(&node.address, METADATA);
    alter(&node.address, BROKER_CONFIG, deletion, "true");
    Wire::connect(&node.address).create_topic(TOPIC, 1, &CONFIGS);
    node_dir.wait_for_log("to an earlier metadata topic");
    produce(&node.address, 1);
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 1);
    // The segments of the deleted topic are neither deleted nor recorded again.
    assert_eq!(offset(&node.address, LATEST_TIERED), 0);
    assert_eq!(bucket.segments(), Some(vec![0, 0, 1, 2, 3, 4]));
}

#[test]
fn a_lost_epoch_checkpoint_is_rebuilt_from_the_remote_metadata() {
    let (bucket, node_dir, mut node) = node_with_uploads(|node_dir| node_dir);
    let checkpoint = node_dir.data().join("tiered-0/leader-epoch-checkpoint");
    for round in 0..3 {
        node.stop();
        match round {
            0 => fs::remove_file(&checkpoint).unwrap(),
            1 => fs::write(&checkpoint, "damaged").unwrap(),
            _ => assert_eq!(
                fs::read_to_string(&checkpoint).unwrap().lines().nth(2),
                Some("0 0")
            ),
        }
        node = node_dir.start();
        produce(&node.address, 1);
        wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 6 + round);
        assert_eq!(offset(&node.address, EARLIEST), 0);
        // A search by timestamp reads the first remote segment.
        wait_for_offset(&node_dir, &node.address, 0, 0);
        assert_eq!(bucket.segments(), Some(Vec::from_iter(0..6 + round)));
    }
}

#[test]
fn disabling_does_not_delete_what_another_broker_uploads_later() {
    /// The position of the segment id in a record of this topic.
    const SEGMENT_ID: usize = 31;
    let (_bucket, node_dir, node) = node_with_uploads(|node_dir| {
        node_dir
            .with(METADATA_PARTITIONS, "1")
            .with("remote.storage.deletion.enable", "false")
    });
    disable_with_deletion(&node.address);
    wait_for_metric(&node_dir, "remotedeletelagsegments", 5);
    let log = fs::read(node_dir.partition_file(METADATA, ".log")).unwrap();
    let first = batches(log.into()).next().unwrap().unwrap();
    let record = first.records(Limits::default()).next().unwrap().unwrap();
    let mut value = record.value.unwrap().to_vec();
    value[SEGMENT_ID] ^= 1;
    let records = batch(&[&value], 1, Codec::NONE);
    let response = Wire::connect(&node.address).produce(METADATA, records, -1);
    assert_eq!(response.error_code, 0);
    wait_for_metric(&node_dir, "remotelogmetadatacount", 6);
    wait_for_metric(&node_dir, "remotedeletelagsegments", 5);
}

// Sees: remote.log.manager.copy.max.bytes.per.second
#[test]
fn the_copy_quota_delays_uploads_until_it_is_raised() {
    let key = "remote.log.manager.copy.max.bytes.per.second";
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| {
        node_dir.with("remote.log.manager.copy.quota.window.num", "600")
    });
    alter(&node.address, BROKER_CONFIG, key, "1");
    let is_throttled = || !metrics_page(&node_dir).contains("remote_copy_throttle_time_max 0\n");
    node_dir.wait_until(TIMEOUT, "a throttle time", is_throttled);
    produce(&node.address, 2);
    wait_for_metric(&node_dir, "remotecopylagsegments", 2);
    assert_eq!(bucket.segments(), Some(Vec::from_iter(0..5)));
    alter(&node.address, BROKER_CONFIG, key, "1000000");
    bucket.wait_for(&node_dir, 0..7);
}

/// Makes the brokers of a cluster authenticate to each other, and enables ACLs.
fn secured(node_dir: NodeDir) -> NodeDir {
    let listeners = format!(
        "{},INTERNAL://127.0.0.1:0",
        node_dir.properties.get("listeners").unwrap()
    );
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:SASL_PLAINTEXT";
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"broker\" \
        password=\"secret\" user_broker=\"secret\";";
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    node_dir
        .with("listeners", &listeners)
        .with("listener.security.protocol.map", protocols)
        .with("inter.broker.listener.name", "INTERNAL")
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .with("listener.name.internal.plain.sasl.jaas.config", login)
        .with("authorizer.class.name", authorizer)
        .with("super.users", "User:broker;User:ANONYMOUS")
}

#[test]
fn a_new_leader_continues_the_uploads_and_any_broker_cleans_up() {
    let bucket = Bucket::new();
    let mut cluster = Cluster::start_each(|node_dir| {
        let node_dir = node_dir.with("remote.storage.upload.max.age.ms", "200");
        bucket.configure(secured(node_dir))
    });
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2]], 1);
    let first = cluster.node(1).address.clone();
    for (key, value) in CONFIGS {
        alter(&first, TOPIC_CONFIG, key, value);
    }
    until("the topic is tiered", || {
        (sizes(&first).remote_size == 0).then_some(())
    });
    produce(&first, 4);
    bucket.wait_for(&cluster.node_dirs[0], 0..4);
    wait_for_offset(&cluster.node_dirs[0], &first, EARLIEST_LOCAL, 4);
    let (metadata, _) = client.topic(METADATA).unwrap();
    assert!(metadata.iter().all(|p| p.replica_nodes.len() == 3));
    let follower_has_offloaded = || sizes(&cluster.node(2).address).partition_size == 0;
    cluster.node_dirs[1].wait_until(
        TIMEOUT,
        "the follower's local retention",
        follower_has_offloaded,
    );

    cluster.stop(1);
    let second = cluster.node(2).address.clone();
    produce(&second, 2);
    wait_for_offset(&cluster.node_dirs[1], &second, LATEST_TIERED, 5);
    assert_eq!(bucket.segments(), Some(Vec::from_iter(0..6)));
    assert_eq!(offset(&second, EARLIEST), 0);

    // The last uploader and the store are down when the topic is deleted.
    cluster.restart(1);
    until("all replicas in sync", || client.all_in_sync(METADATA));
    bucket.fail();
    cluster.stop(2);
    delete_topic(&cluster.node(3).address, TOPIC);
    bucket.recover();
    bucket.wait_for(&cluster.node_dirs[2], 0..0);
}

#[test]
fn a_follower_rolls_by_age_and_as_the_leader_uploads_nothing_again() {
    let bucket = Bucket::new();
    let mut cluster = Cluster::start_each(|node_dir| {
        bucket.configure(node_dir.with("remote.storage.upload.max.age.ms", "200"))
    });
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2]], 1);
    let first = cluster.node(1).address.clone();
    alter(&first, TOPIC_CONFIG, "remote.storage.enable", "true");
    produce(&first, 1);
    bucket.wait_for(&cluster.node_dirs[0], 0..1);
    let next_segment = cluster.node_dirs[1]
        .data()
        .join(format!("{TOPIC}-0/{:020}.log", 1));
    until("the follower rolls", || next_segment.exists().then_some(()));

    // A follower that catches up gets uploaded and new records into one segment.
    cluster.stop(2);
    produce(&first, 1);
    wait_for_offset(&cluster.node_dirs[0], &first, LATEST_TIERED, 1);
    alter(
        &first,
        BROKER_CONFIG,
        "remote.storage.upload.max.age.ms",
        "-1",
    );
    cluster.restart(2);
    until("all replicas in sync", || {
        client.all_in_sync(TOPIC).and(client.all_in_sync(METADATA))
    });
    cluster.stop(1);
    let second = cluster.node(2).address.clone();
    produce(&second, 1);
    alter(&second, TOPIC_CONFIG, "local.retention.bytes", "0");
    wait_for_offset(&cluster.node_dirs[1], &second, EARLIEST_LOCAL, 3);
    assert_eq!(bucket.segments(), Some(vec![0, 1, 2]));
    let (_, records) = crate::restore::read(&mut Wire::connect(&second), TOPIC);
    assert_eq!(Vec::from_iter(records.into_keys()), [0, 1, 2]);
    until("the segments are counted", || {
        (log_dirs(&second).remote_segments == 3).then_some(())
    });
}
