//! Long jobs run in steps, between which other work proceeds. The tests count steps and calls; they measure no time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{ErrorCode, Offset, Timestamp};
use milena_broker::mailbox::{Action, CoordinatorEvent, DirJob, HousekeepingTask, LagSamplerEvent};
use milena_broker::monitoring::metrics::liveness;
use milena_broker::monitoring::{DiskUse, STUCK_AFTER, WorkLabel};
use milena_broker::requests::OffloadQueue;
use milena_broker::storage::DirIndex;
use milena_coordinator::partition_for;
use milena_disk::{Op, SimDisk};
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{create_topic_on, set_config, timed_request};
use crate::test_node::TestNode;

const RETENTION_CONFIG: &str =
    "log.retention.check.interval.ms=1000\nlog.initial.task.delay.ms=0\n";

fn start(disk: &SimDisk, dirs: &str, extra: &str) -> TestNode {
    TestNode::start_on(Arc::new(disk.clone()), Path::new(dirs), extra)
}

fn produce(node: &mut TestNode, topic: &'static str, index: i32) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(node.now.wall.0),
        value: Some(b"value"),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let request = ProduceRequest {
        acks: 1,
        topic_data: vec![produce_request::TopicProduceData {
            name: topic.into(),
            partition_data: vec![produce_request::PartitionProduceData {
                index,
                records: Some(Records::Bytes(builder.build().to_bytes())),
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = timed_request(node, 9, &request).0;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn create_topic_with(
    node: &mut TestNode,
    name: &'static str,
    partitions: i32,
    key: &'static str,
    value: &str,
) {
    create_topic_on(node, name, partitions, &[1]);
    let connection = node.connect();
    set_config(node, connection, 2, name, key, value.into());
}

/// The log directory and the log start offset of each partition of a topic, by directory.
fn log_starts(node: &TestNode, topic: &str) -> Vec<(usize, i64)> {
    let all = node.parts.broker.partitions.all_open().into_iter();
    let all = all.filter(|(_, hosted)| hosted.partition.name.topic == topic);
    let mut starts =
        Vec::from_iter(all.map(|(_, it)| (it.dir().0, it.partition.reader().log_start().0)));
    starts.sort();
    starts
}

#[test]
fn retention_and_checkpoints_continue_beside_a_directory_that_hangs() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, "/one,/other", RETENTION_CONFIG);
    create_topic_with(&mut node, "t", 2, "retention.ms", "1000");
    node.holds = |action| {
        matches!(
            action,
            Action::Housekeeping(HousekeepingTask::Run(_, DirIndex(0)))
        )
    };
    (0..2).for_each(|index| produce(&mut node, "t", index));
    node.advance_ms(10_000);
    assert_eq!(log_starts(&node, "t"), [(0, 0), (1, 1)]);
    let has_checkpoint = |dir| {
        let files = disk.files(Path::new(dir));
        let mut checkpoints = files
            .iter()
            .filter(|(name, _)| name.ends_with("replication-offset-checkpoint"));
        checkpoints.any(|(_, text)| text.ends_with(b" 1\n"))
    };
    assert_eq!(["/one", "/other"].map(has_checkpoint), [false, true]);
    assert!(node.held.len() < 15, "each job is requested once");
}

#[test]
fn retention_runs_while_segments_are_closed_faster_than_they_are_flushed() {
    const PARTITIONS: i32 = 10;
    let mut node = start(&SimDisk::new(1), "/data", RETENTION_CONFIG);
    create_topic_with(&mut node, "busy", PARTITIONS, "segment.ms", "1");
    create_topic_with(&mut node, "t", 1, "retention.ms", "1000");
    node.holds = |action| matches!(action, Action::Housekeeping(HousekeepingTask::Run(..)));
    produce(&mut node, "t", 0);
    for _ in 0..30 {
        (0..PARTITIONS).for_each(|index| produce(&mut node, "busy", index));
        node.advance_ms(100);
        node.run_held();
    }
    assert_eq!(log_starts(&node, "t"), [(0, 1)]);
    let is_flush = |it: &Action| {
        matches!(
            it,
            Action::Housekeeping(HousekeepingTask::Run(DirJob::Flush, _))
        )
    };
    let mut flushes = 0;
    while let Some(next) = node.held.front() {
        flushes += i32::from(is_flush(next));
        node.run_held();
    }
    assert!(
        (PARTITIONS - 1..=PARTITIONS + 1).contains(&flushes),
        "{flushes} flushes were queued"
    );
    for (_, hosted) in node.parts.broker.partitions.all_open() {
        let reader = hosted.partition.reader();
        assert!(reader.recovery_point() >= reader.log_end() - 1 && reader.log_end() > Offset::ZERO);
    }
}

#[test]
fn a_checkpoint_counts_as_a_sync_which_does_not_make_its_directory_slow() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, "/data", "");
    create_topic_on(&mut node, "t", 1, &[1]);
    let syncs = |node: &TestNode| {
        node.parts
            .broker
            .partitions
            .dirs
            .get(DirIndex(0))
            .health
            .completed_syncs()
    };
    let before = (syncs(&node), disk.calls(Op::Sync));
    node.post(HousekeepingTask::Checkpoint);
    assert!(disk.calls(Op::Sync) > before.1);
    assert_eq!(syncs(&node), before.0 + 4);
}

/// Commits partitions of `t`, and returns the error code.
fn commit(node: &mut TestNode, group: &str, partitions: i32) -> i16 {
    let partition = |partition_index| offset_commit_request::OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some("m".repeat(4000).into()),
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: Str::copy(group),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit_request::OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..partitions).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    timed_request(node, 8, &request).0.topics[0].partitions[0].error_code
}

#[test]
fn other_groups_are_served_while_a_partition_is_loaded() {
    const MEGABYTES: usize = 2;
    assert_ne!(partition_for("a", 2), partition_for("b", 2));
    let disk = SimDisk::new(1);
    let mut node = start(&disk, "/data", "");
    create_topic_on(&mut node, "t", 10, &[1]);
    create_topic_on(&mut node, "__consumer_offsets", 2, &[1]);
    for _ in 0..25 * MEGABYTES {
        assert_eq!(commit(&mut node, "a", 10), 0);
    }
    drop(node);
    let is_load = |action: &Action| {
        let Action::Groups(event @ CoordinatorEvent::Log(_)) = action else {
            return false;
        };
        WorkLabel::of(event).to_string() == "Log/Load"
    };
    let mut node = TestNode::start_holding(Arc::new(disk.fork(1)), Path::new("/data"), "", is_load);
    node.advance_ms(10_000);
    let mut steps = 0;
    while !node.held.is_empty() {
        assert_eq!(
            commit(&mut node, "a", 1),
            ErrorCode::CoordinatorLoadInProgress.code()
        );
        assert_eq!(commit(&mut node, "b", 1), 0);
        steps += usize::from(node.run_held());
    }
    assert!(
        (3 * MEGABYTES..5 * MEGABYTES).contains(&steps),
        "{steps} steps"
    );
    assert_eq!(commit(&mut node, "a", 1), 0);
}

#[test]
fn a_lag_sample_adds_the_groups_in_steps() {
    const GROUPS: usize = 2100;
    let mut node = start(&SimDisk::new(1), "/data", "");
    create_topic_on(&mut node, "t", 1, &[1]);
    create_topic_on(&mut node, "__consumer_offsets", 3, &[1]);
    (0..GROUPS).for_each(|group| assert_eq!(commit(&mut node, &group.to_string(), 1), 0));
    node.holds = |action| matches!(action, Action::Groups(CoordinatorEvent::KindSpecific(_)));
    node.post(LagSamplerEvent::MetricsRequested);
    node.advance_ms(10);
    assert_eq!((0..10).take_while(|_| node.run_held()).count(), 2);
    let snapshot = node.parts.broker.lag_samples.newest().unwrap();
    assert_eq!(snapshot.groups.len(), GROUPS);
    assert_eq!(snapshot.group_positions(node.now).count(), GROUPS);
}

#[test]
fn transactional_ids_expire_in_steps() {
    let keys = "transactional.id.expiration.ms=1\ntransaction.remove.expired.transaction.cleanup.interval.ms=60000";
    let mut node = start(&SimDisk::new(1), "/data", keys);
    create_topic_on(&mut node, "__transaction_state", 1, &[1]);
    for id in 0..2100 {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_string().into()),
            transaction_timeout_ms: 1000,
            ..Default::default()
        };
        assert!((0..5).any(|_| timed_request(&mut node, 4, &request).0.error_code == 0));
    }
    let mut counts = Vec::from_iter((0..60_000).map(|_| {
        node.advance_ms(1);
        let (shard, _) = node.parts.transactions.shards[0]
            .coordinator()
            .runtime()
            .loaded_shard(0)
            .unwrap();
        shard.transactions().len()
    }));
    counts.dedup();
    assert_eq!(counts, [2100, 100, 0]);
}

#[test]
fn large_requests_of_clients_have_normal_priority() {
    let is_low = |api| OffloadQueue::Large(api).has_low_priority();
    assert!(
        !is_low(ApiKey::ListOffsets)
            && !is_low(ApiKey::Metadata)
            && is_low(ApiKey::DescribeConfigs)
    );
}

#[test]
fn a_stuck_thread_is_reported_but_needs_a_restart_only_if_no_disk_may_be_the_cause() {
    let mut node = start(&SimDisk::new(1), "/data", "");
    let (broker, began) = (node.parts.broker.clone(), node.now.mono);
    let hang = |name, disk_use| {
        let activity = broker.view.counts.activities.register(name, disk_use);
        activity.begin_step(WorkLabel::of(&ApiKey::JoinGroup), began);
        activity
    };
    let state = |at| {
        let liveness = liveness(&broker, at);
        (liveness.stuck.len(), liveness.needs_restart())
    };
    let _groups = hang("groups", DiskUse::None);
    assert_eq!(state(began + Duration::from_secs(29)), (0, false));
    assert_eq!(state(began + STUCK_AFTER), (1, true));
    let housekeeping = hang("housekeeping-1", DiskUse::Directory(DirIndex(0)));
    assert_eq!(state(began + STUCK_AFTER), (2, false));
    housekeeping.end_step(began);
    housekeeping.on_queued(began);
    assert_eq!(
        state(began + STUCK_AFTER),
        (2, true),
        "between two steps, it waits for no disk"
    );
    drop(housekeeping);
    node.advance_ms(30_000);
    let response = timed_request(&mut node, 4, &DescribeLogDirsRequest::default()).0;
    assert_eq!(
        response.stuck_threads.as_deref(),
        Some("groups: in JoinGroup for 30.000 s")
    );
}
