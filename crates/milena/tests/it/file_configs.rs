//! Tests the effect of individual keys on a node's files, such as checkpoint intervals and metadata log segments and
//! snapshots.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{DeleteRecordsRequest, MetadataRequest, OffsetCommitRequest, Str};
use milena_records::Codec;

use crate::keys::{files, without};
use crate::node::NodeDir;
use crate::transactional::now_ms;
use crate::wire::{Wire, batch};

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const GROUP: i8 = 32;
/// The checkpoint files for the recovery point, the high watermark and the log start offset.
const RECOVERY: &str = "recovery-point-offset-checkpoint";
const WATERMARKS: &str = "replication-offset-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";

/// The checkpointed offset of a topic's partition 0, or 0 if it has none.
fn checkpointed(node_dir: &NodeDir, file: &str, topic: &str) -> i64 {
    let text = fs::read_to_string(node_dir.data().join(file)).unwrap_or_default();
    let prefix = format!("{topic} 0 ");
    let offset = text.lines().find_map(|line| line.strip_prefix(&prefix));
    offset.map_or(0, |offset| offset.parse().expect("an offset"))
}

fn send(wire: &mut Wire, topic: &str) {
    let records = batch(&[b"v"], now_ms(), Codec::NONE);
    assert_eq!(wire.produce(topic, records, -1).error_code, 0);
}

/// By default these files are written every minute, and the high watermarks every five seconds.
// Sees: log.flush.offset.checkpoint.interval.ms, log.flush.start.offset.checkpoint.interval.ms
// Sees: replica.high.watermark.checkpoint.interval.ms
#[test]
fn checkpoints_are_written_at_the_configured_intervals() {
    let node_dir = NodeDir::new()
        .with("log.flush.offset.checkpoint.interval.ms", "50")
        .with("log.flush.start.offset.checkpoint.interval.ms", "50")
        .with("replica.high.watermark.checkpoint.interval.ms", "50");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[("internal.segment.bytes", "100")]);
    let mut sent = 0;
    node_dir.wait_until(WAIT_TIMEOUT, "ten high watermarks", || {
        if checkpointed(&node_dir, WATERMARKS, "t") == sent {
            send(&mut wire, "t");
            sent += 1;
        }
        sent > 10
    });
    node_dir.wait_until(WAIT_TIMEOUT, "what closed segments have is safe", || {
        checkpointed(&node_dir, RECOVERY, "t") > 8
    });
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "t".into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: 3,
            }],
        }],
        timeout_ms: 10_000,
    };
    assert_eq!(wire.call(&request, 2).topics[0].partitions[0].error_code, 0);
    node_dir.wait_until(WAIT_TIMEOUT, "the start", || {
        checkpointed(&node_dir, LOG_STARTS, "t") == 3
    });
}

/// By default, snapshots are taken every hour and retained for a week.
// Sees: metadata.log.max.snapshot.interval.ms, metadata.max.retention.bytes, metadata.max.retention.ms
#[test]
fn metadata_snapshots_are_taken_by_time_and_deleted_by_size_and_age() {
    for (key, other) in [
        ("metadata.max.retention.bytes", "metadata.max.retention.ms"),
        ("metadata.max.retention.ms", "metadata.max.retention.bytes"),
    ] {
        let node_dir = NodeDir::new()
            .with("metadata.log.max.snapshot.interval.ms", "100")
            .with(key, "1")
            .with(other, "-1");
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        let dir = node_dir.data().join("__cluster_metadata-0");
        let (mut seen, mut topics) = (BTreeSet::new(), 0..);
        node_dir.wait_until(WAIT_TIMEOUT, key, || {
            let topic = topics.next().expect("there is no end");
            wire.create_topic(&format!("topic-{topic}"), 1, &[]);
            let snapshots = files(&dir, ".checkpoint");
            let remaining = snapshots.len();
            seen.extend(snapshots);
            seen.len() > 5 && remaining < 4
        });
        drop(node);
    }
}

/// Commits an offset with metadata, retrying until the coordinator is available.
fn commit(node_dir: &NodeDir, wire: &mut Wire, metadata: &str) -> ErrorCode {
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: 1,
                committed_leader_epoch: -1,
                committed_metadata: Some(Str::copy(metadata)),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut code = ErrorCode::None;
    node_dir.wait_until(WAIT_TIMEOUT, "the coordinator serves", || {
        let _ = wire.call(&find, 4);
        let error_code = wire.call(&request, 8).topics[0].partitions[0].error_code;
        code = ErrorCode::from_code(error_code).expect("a code of Kafka");
        !matches!(
            code,
            ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
        )
    });
    code
}

// Sees: offset.metadata.max.bytes, offsets.topic.compression.codec
#[test]
fn offset_metadata_is_limited_and_compressed() {
    let node_dir = NodeDir::new()
        .with("offset.metadata.max.bytes", "10000")
        .with("offsets.topic.compression.codec", "1");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let long = commit(&node_dir, &mut wire, &"n".repeat(10_001));
    assert_eq!(long, ErrorCode::OffsetMetadataTooLarge);
    assert_eq!(
        commit(&node_dir, &mut wire, &"n".repeat(10_000)),
        ErrorCode::None
    );
    node.stop();
    let dirs = fs::read_dir(node_dir.data()).expect("it is there");
    let dirs = dirs.map(|dir| dir.expect("an entry").path());
    let offsets = dirs.filter(|dir| dir.to_string_lossy().contains("__consumer_offsets-"));
    let sizes = offsets.flat_map(|dir| files(&dir, ".log"));
    let written: u64 = sizes.map(|(_, size)| size).sum();
    assert!((1..5_000).contains(&written), "{written} bytes");
}

// Sees: group.consumer.min.assignment.interval.ms, group.consumer.max.assignment.interval.ms
#[test]
fn the_broker_limits_the_assignment_interval_of_a_group() {
    let node_dir = NodeDir::new()
        .with("group.consumer.min.assignment.interval.ms", "500")
        .with("group.consumer.max.assignment.interval.ms", "2000");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let invalid = ErrorCode::InvalidConfig.code();
    for (value, code) in [("499", invalid), ("500", 0), ("2000", 0), ("2001", invalid)] {
        let key = "consumer.assignment.interval.ms";
        let (error_code, reason) = wire.alter_config(GROUP, "g", key, Some(value));
        assert_eq!(error_code, code, "{value}: {reason:?}");
    }
}

// Sees: broker.id
#[test]
fn broker_id_is_a_synonym_of_node_id() {
    let node_dir = without(NodeDir::unformatted(), "node.id").with("broker.id", "7");
    node_dir.format(&Uuid([7; 16]).to_string());
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let response = wire.call(&MetadataRequest::default(), 12);
    assert_eq!(response.brokers[0].node_id, 7);
}
