//! Tests what a node keeps through power cuts, failed syncs and a disk that hangs.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Offset, Timestamp};
use milena_broker::mailbox::{Action, LifecycleEvent, Outbox};
use milena_broker::monitoring::metrics::readiness;
use milena_broker::requests::Reply;
use milena_broker::storage::{DirIndex, Hosted, IoWatchdog};
use milena_disk::{Disk, Op, OpenMode, SimDisk};
use milena_protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use milena_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DeleteTopicsRequest, DescribeLogDirsRequest,
    EndTxnRequest, FetchRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest, Records,
    Request, TxnOffsetCommitRequest,
};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, set_config,
};
use crate::memory::{Producer, TOPIC, create_coordinators, first_produce_request};
use crate::metrics::collect_metrics;
use crate::test_node::TestNode;

pub const DATA: &str = "/data";
const TRANSACTIONAL_ID: &str = "app";
pub const COORDINATORS: &str = "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n\
    transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
    transaction.state.log.min.isr=1\n";

pub fn start(disk: &SimDisk, keys: &str) -> TestNode {
    TestNode::start_on(Arc::new(disk.clone()), Path::new(DATA), keys)
}

pub fn restart_after_power_cut(node: TestNode, disk: &SimDisk, keys: &str) -> TestNode {
    drop(node);
    disk.power_cut_losing_all();
    start(disk, keys)
}

pub fn send<R: Request>(node: &mut TestNode, version: i16, request: &R) -> R::Response {
    let connection = node.connect();
    node.request(connection, version, request)
}

pub fn configure(node: &mut TestNode, key: &'static str, value: &str) {
    let connection = node.connect();
    set_config(node, connection, 2, TOPIC, key, value.into());
}

fn node_with_flushed_topic(disk: &SimDisk, keys: &str) -> TestNode {
    let mut node = start(disk, keys);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    configure(&mut node, "flush.messages", "1");
    node
}

pub fn hosted(node: &TestNode, topic: &str) -> Arc<Hosted> {
    let mut all = node.parts.broker.partitions.all_open().into_iter();
    all.find(|(_, it)| it.partition.name.topic == topic)
        .unwrap()
        .1
}

/// A record with `acks=1`.
pub fn produce_request(node: &TestNode, key: &str, value: Option<&[u8]>) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(node.now.wall.0),
        key: Some(key.as_bytes()),
        value,
        ..Default::default()
    };
    builder.append(record).unwrap();
    let records = Some(Records::Bytes(builder.build().to_bytes()));
    ProduceRequest {
        acks: 1,
        timeout_ms: 1000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData { index: 0, records }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn produce(node: &mut TestNode, key: &str, value: Option<&[u8]>) -> ErrorCode {
    let request = produce_request(node, key, value);
    let code = send(node, 9, &request).responses[0].partition_responses[0].error_code;
    ErrorCode::from_code(code).unwrap()
}

pub fn follower_fetch(fetch_offset: i64) -> FetchRequest {
    FetchRequest {
        replica_id: OTHER_BROKER,
        topics: vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![FetchPartition {
                fetch_offset,
                partition_max_bytes: 1000,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Stands in for the other broker's response to a probe of its disks.
fn report_writable_dirs(node: &TestNode) {
    let broker = &node.parts.broker;
    let image = broker.view.image();
    let other = image.cluster.broker(BrokerId(OTHER_BROKER)).unwrap();
    broker
        .partitions
        .on_writable_dirs(other.id, &other.directories, node.now.mono);
}

fn requests_fencing(out: &Outbox) -> bool {
    let mut actions = out.actions.iter();
    actions.any(|it| matches!(it, Action::Lifecycle(LifecycleEvent::DisksStalled(true))))
}

/// Runs the watchdog for some seconds, in which the other broker is healthy. Returns its effects without running them.
fn watch(node: &mut TestNode, watchdog: &mut IoWatchdog, seconds: u64) -> Outbox {
    let mut out = Outbox::default();
    for _ in 0..2 * seconds {
        node.advance_ms(500);
        report_writable_dirs(node);
        watchdog.check(node.now, &mut out);
    }
    out
}

#[test]
fn a_leader_whose_sync_hangs_rejects_records_once_it_has_requested_fencing() {
    for is_fenced in [true, false] {
        let keys = format!("{LONG_SESSION_CONFIG}replica.lag.time.max.ms=600000");
        let mut node = start(&SimDisk::new(1), &keys);
        register_other_broker(&mut node, true);
        create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
        let partitions = node.parts.broker.partitions.clone();
        let watchdog = &mut IoWatchdog::new(partitions.clone());
        let hanging = partitions.dirs.get(DirIndex(0)).health.begin_sync();
        assert!(!requests_fencing(&watch(&mut node, watchdog, 29)));
        assert!(hosted(&node, TOPIC).partition.role().is_leader);
        let fencing = watch(&mut node, watchdog, 2);
        if is_fenced {
            node.run_outbox(fencing);
            node.advance_ms(3000);
        }
        assert_eq!(hosted(&node, TOPIC).partition.role().is_leader, !is_fenced);
        drop(hanging);
        // The metadata may have waited for the same disk.
        watch(&mut node, watchdog, 1);
        let rejected = ErrorCode::NotLeaderOrFollower;
        assert_eq!(produce(&mut node, "k", None), rejected);
        watch(&mut node, watchdog, 5);
        let expected = if is_fenced { rejected } else { ErrorCode::None };
        assert_eq!(produce(&mut node, "k", None), expected);
    }
}

#[test]
fn a_directory_that_hangs_is_given_up_only_if_all_its_partitions_have_healthy_successors() {
    let keys = format!("{LONG_SESSION_CONFIG}replica.lag.time.max.ms=600000");
    for (is_other_healthy, min_isr, is_given_up) in
        [(false, "1", false), (true, "2", false), (true, "1", true)]
    {
        let mut node = TestNode::start_on(Arc::new(SimDisk::new(1)), Path::new("/a,/b"), &keys);
        register_other_broker(&mut node, true);
        create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
        configure(&mut node, "min.insync.replicas", min_isr);
        let partitions = node.parts.broker.partitions.clone();
        let dir = partitions.dirs.get(hosted(&node, TOPIC).dir());
        let mut watchdog = IoWatchdog::new(partitions.clone());
        let _hanging = dir.health.begin_sync();
        for _ in 0..40 {
            node.advance_ms(1000);
            if is_other_healthy {
                report_writable_dirs(&node);
            }
            watchdog.check(node.now, &mut Outbox::default());
        }
        assert_eq!(
            dir.is_offline(),
            is_given_up,
            "{is_other_healthy} {min_isr}"
        );
    }
}

#[test]
fn slow_reads_that_complete_do_not_hide_a_sync_that_hangs() {
    let node = start(&SimDisk::new(1), LONG_SESSION_CONFIG);
    let partitions = node.parts.broker.partitions.clone();
    let health = &partitions.dirs.get(DirIndex(0)).health;
    let mut watchdog = IoWatchdog::new(partitions.clone());
    let hanging = health.begin_sync();
    // No mailbox runs, so no other sync completes.
    let mut now = node.now;
    for _ in 0..4 {
        drop(health.begin_hung_read());
        now.mono += Duration::from_secs(1);
        watchdog.check(now, &mut Outbox::default());
    }
    assert!(health.is_stalled());
    drop(hanging);
    watchdog.check(now, &mut Outbox::default());
    assert!(!health.is_stalled());
}

#[test]
fn a_broker_whose_only_disk_hangs_is_not_ready() {
    let mut node = start(&SimDisk::new(1), LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    let broker = node.parts.broker.clone();
    let watchdog = &mut IoWatchdog::new(broker.partitions.clone());
    let blocked_append = broker.partitions.dirs.get(DirIndex(0)).health.begin_io();
    watch(&mut node, watchdog, 4);
    assert_eq!(readiness(&broker, true), Ok(()));
    watch(&mut node, watchdog, 2);
    let reason = readiness(&broker, false).unwrap_err();
    assert_eq!(reason.to_string(), "none of its log directories responds");
    drop(blocked_append);
    watch(&mut node, watchdog, 1);
    assert_eq!(readiness(&broker, true), Ok(()));
}

#[test]
fn a_leader_whose_sync_hangs_still_replicates_new_records() {
    let mut node = start(&SimDisk::new(1), LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    produce(&mut node, "k", None);
    let partitions = node.parts.broker.partitions.clone();
    let health = &partitions.dirs.get(DirIndex(0)).health;
    let (watchdog, _hanging) = (
        &mut IoWatchdog::new(partitions.clone()),
        health.begin_sync(),
    );
    let fetch = follower_fetch(0);
    let mut has_records = || {
        watch(&mut node, watchdog, 3);
        let data = &send(&mut node, 11, &fetch).responses[0].partitions[0];
        data.records.as_ref().map_or(0, Records::len) > 0
    };
    assert!(has_records() && health.is_stalled());
    let _blocked_append = health.begin_io();
    assert!(!has_records());
}

/// Such a leader does not learn that it was replaced, but its followers stop fetching.
#[test]
fn a_leader_whose_metadata_log_hangs_acknowledges_only_replicated_records() {
    let mut node = start(&SimDisk::new(1), LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let (partitions, connection) = (node.parts.broker.partitions.clone(), node.connect());
    let request = produce_request(&node, "k", None);
    let code = |node: &mut TestNode, sequence| {
        let response = node.response::<ProduceRequest>(connection, sequence, 9)?;
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
    };
    let send_after_hang = |node: &mut TestNode, millis| {
        let began = node.now.mono;
        node.advance_ms(millis);
        partitions.run_metadata_step(began, || node.send(connection, 9, &request))
    };
    let early = send_after_hang(&mut node, 1900);
    assert_eq!(code(&mut node, early), Some(ErrorCode::None));
    let replicated = send_after_hang(&mut node, 2000);
    assert_eq!(code(&mut node, replicated), None);
    send(&mut node, 11, &follower_fetch(2));
    assert_eq!(code(&mut node, replicated), Some(ErrorCode::None));
    let unreplicated = send_after_hang(&mut node, 2000);
    node.advance_ms(1000);
    assert_eq!(
        code(&mut node, unreplicated),
        Some(ErrorCode::RequestTimedOut)
    );
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
}

#[test]
fn a_broker_that_cannot_learn_of_its_fencing_sends_its_clients_away() {
    let keys = format!("{LONG_SESSION_CONFIG}replica.lag.time.max.ms=600000");
    let mut node = start(&SimDisk::new(1), &keys);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let (partitions, began) = (node.parts.broker.partitions.clone(), node.now.mono);
    let watchdog = &mut IoWatchdog::new(partitions.clone());
    let _hanging = partitions.dirs.get(DirIndex(0)).health.begin_sync();
    let are_closed = |node: &mut TestNode| {
        let connection = node.connect();
        let outboxes = [
            node.handle(connection, 9, &MetadataRequest::default()),
            node.handle(connection, 11, &follower_fetch(0)),
            node.handle(connection, 4, &DescribeLogDirsRequest { topics: None }),
        ];
        outboxes.map(|out| matches!(out.replies.last(), Some((_, Reply::Close(_)))))
    };
    watch(&mut node, watchdog, 29);
    assert_eq!(
        partitions.run_metadata_step(began, || are_closed(&mut node)),
        [false; 3]
    );
    assert!(readiness(&node.parts.broker, false).is_ok());
    watch(&mut node, watchdog, 2);
    assert_eq!(
        partitions.run_metadata_step(began, || are_closed(&mut node)),
        [true, true, false]
    );
    assert!(readiness(&node.parts.broker, false).is_err());
    assert_eq!(are_closed(&mut node), [false; 3]);
}

#[test]
fn a_broker_is_fenced_while_only_its_metadata_log_hangs() {
    let keys = format!("{LONG_SESSION_CONFIG}replica.lag.time.max.ms=600000");
    let mut node = start(&SimDisk::new(1), &keys);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let (partitions, began) = (node.parts.broker.partitions.clone(), node.now);
    let watchdog = &mut IoWatchdog::new(partitions.clone());
    // No mailbox may run meanwhile, because the quorum's next step would end the hang.
    let fencing = partitions.run_metadata_step(began.mono, || {
        let mut out = Outbox::default();
        for seconds in 1..=30 {
            assert!(!requests_fencing(&out), "{seconds}");
            node.now.mono = began.mono + Duration::from_secs(seconds);
            report_writable_dirs(&node);
            watchdog.check(node.now, &mut out);
        }
        out
    });
    let is_fenced = |node: &TestNode| {
        node.parts
            .broker
            .view
            .image()
            .cluster
            .broker(BrokerId(1))
            .unwrap()
            .fenced
    };
    node.run_outbox(fencing);
    node.advance_ms(3000);
    assert!(is_fenced(&node));
    let unfencing = watch(&mut node, watchdog, 1);
    node.run_outbox(unfencing);
    node.advance_ms(3000);
    assert!(!is_fenced(&node));
}

#[test]
fn an_existing_topic_for_remote_log_metadata_is_flushed() {
    let (mut node, topic) = (start(&SimDisk::new(1), ""), milena_tiered::catalog::TOPIC);
    create_topic_on(&mut node, topic, 1, &[1]);
    let partition = &hosted(&node, topic).partition;
    assert_eq!(
        partition.with_log(|log| log.options().flush_messages),
        Some(1)
    );
}

/// Retries while an earlier transaction ends.
fn init_producer(node: &mut TestNode) -> Producer {
    let request = InitProducerIdRequest {
        transactional_id: Some(TRANSACTIONAL_ID.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    for _ in 0..10 {
        let response = send(node, 4, &request);
        if response.error_code == 0 {
            return (response.producer_id, response.producer_epoch);
        }
        node.advance_ms(100);
    }
    panic!("the transactional id is stuck");
}

/// Begins a transaction with one record.
fn begin(node: &mut TestNode, producer: Producer) -> ErrorCode {
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: TRANSACTIONAL_ID.into(),
        v3_and_below_producer_id: producer.0,
        v3_and_below_producer_epoch: producer.1,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: vec![0],
        }],
        ..Default::default()
    };
    send(node, 3, &request);
    let request = first_produce_request(Some(TRANSACTIONAL_ID.into()), producer, b"value");
    let code = send(node, 9, &request).responses[0].partition_responses[0].error_code;
    ErrorCode::from_code(code).unwrap()
}

/// Commits a transaction with a record and an offset, in a new epoch.
fn transact(node: &mut TestNode) -> Producer {
    let producer @ (producer_id, producer_epoch) = init_producer(node);
    assert_eq!(begin(node, producer), ErrorCode::None);
    let add = AddOffsetsToTxnRequest {
        transactional_id: TRANSACTIONAL_ID.into(),
        producer_id,
        producer_epoch,
        group_id: "g".into(),
    };
    assert_eq!(send(node, 3, &add).error_code, 0);
    let offsets = TxnOffsetCommitRequest {
        transactional_id: TRANSACTIONAL_ID.into(),
        group_id: "g".into(),
        producer_id,
        producer_epoch,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![TxnOffsetCommitRequestPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(
        send(node, 3, &offsets).topics[0].partitions[0].error_code,
        0
    );
    let end = EndTxnRequest {
        transactional_id: TRANSACTIONAL_ID.into(),
        producer_id,
        producer_epoch,
        committed: true,
    };
    assert_eq!(send(node, 3, &end).error_code, 0);
    node.advance_ms(100);
    producer
}

fn node_with_coordinators(disk: &SimDisk) -> TestNode {
    let mut node = start(disk, COORDINATORS);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    let connection = node.connect();
    create_coordinators(&mut node, connection);
    node
}

#[test]
fn transactions_are_flushed_only_while_a_topic_is() {
    let disk = SimDisk::new(1);
    let mut node = node_with_coordinators(&disk);
    let transact_without_syncs = |node: &mut TestNode| {
        node.held_syncs = Some(VecDeque::new());
        transact(node);
        assert!(node.held_syncs.take().unwrap().is_empty());
    };
    transact_without_syncs(&mut node);
    configure(&mut node, "flush.messages", "1");
    transact(&mut node);
    let end_offsets = |node: &TestNode| {
        let topics = [TOPIC, "__transaction_state", "__consumer_offsets"];
        topics.map(|topic| hosted(node, topic).partition.offsets().last_stable)
    };
    let before = end_offsets(&node);
    let mut node = restart_after_power_cut(node, &disk, COORDINATORS);
    assert_eq!(end_offsets(&node), before);
    configure(&mut node, "flush.messages", "1000");
    transact_without_syncs(&mut node);
}

#[test]
fn a_transactional_id_recovers_if_a_partition_has_a_later_epoch() {
    let disk = SimDisk::new(1);
    let mut node = node_with_coordinators(&disk);
    let (first_id, _) = transact(&mut node);
    let state = Path::new("/data/__transaction_state-0/00000000000000000000.log");
    let len = disk.stat(state).unwrap().unwrap().len;
    (0..5).for_each(|_| _ = transact(&mut node));
    let unknown = init_producer(&mut node);
    assert_eq!(begin(&mut node, unknown), ErrorCode::None);
    drop(node);
    disk.kill();
    let file = disk.open(state, OpenMode::ReadWrite).unwrap();
    file.set_len(len).unwrap();
    let mut node = start(&disk, COORDINATORS);
    let behind = init_producer(&mut node);
    assert_eq!(begin(&mut node, behind), ErrorCode::InvalidProducerEpoch);
    assert_ne!(transact(&mut node).0, first_id);
    let offsets = hosted(&node, TOPIC).partition.offsets();
    assert_eq!(offsets.last_stable, offsets.log_end);
    let aborted = disk.stat(Path::new("/data/t-0/00000000000000000000.txnindex"));
    assert!(aborted.unwrap().is_some_and(|index| index.len > 0));
}

/// The size limit has no room for the record a second time.
#[test]
fn cached_records_of_a_failed_sync_are_written_again() {
    let (disk, keys) = (SimDisk::new(1), "log.dir.max.bytes=15000");
    let mut node = node_with_flushed_topic(&disk, keys);
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
    disk.fail(Op::Sync, "t-0/0", ErrorKind::Other, 1);
    // A process that halts does not report the directory to the controller.
    node.holds = |action| matches!(action, Action::Halt(_) | Action::Lifecycle(_));
    let failed = produce(&mut node, "k", Some(&[7; 13_000]));
    assert_eq!(failed, ErrorCode::KafkaStorageError);
    drop(node);
    disk.kill();
    let mut node = start(&disk, keys);
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
    assert_eq!(disk.stat(Path::new("/data/sync-failed")).unwrap(), None);
    let node = restart_after_power_cut(node, &disk, keys);
    assert_eq!(hosted(&node, TOPIC).partition.offsets().log_end, Offset(3));
}

#[test]
fn deleted_records_of_a_flushed_topic_stay_deleted() {
    let disk = SimDisk::new(1);
    let mut node = node_with_flushed_topic(&disk, "");
    (0..3).for_each(|_| _ = produce(&mut node, "k", None));
    let request = crate::delete_records::request(2, 1000);
    assert_eq!(
        send(&mut node, 2, &request).topics[0].partitions[0].low_watermark,
        2
    );
    let node = restart_after_power_cut(node, &disk, "");
    assert_eq!(
        hosted(&node, TOPIC).partition.offsets().log_start,
        Offset(2)
    );
}

// Sees: log.segment.delete.delay.ms
#[test]
fn a_restart_begins_the_delay_of_a_deleted_directory_again_unless_the_disk_is_full() {
    for is_full in [false, true] {
        let (disk, keys) = (SimDisk::new(1), "log.segment.delete.delay.ms=60000");
        let mut node = node_with_flushed_topic(&disk, keys);
        let request = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            timeout_ms: 1000,
            ..Default::default()
        };
        send(&mut node, 5, &request);
        drop(node);
        disk.kill();
        let space = disk.space(Path::new(DATA)).unwrap();
        disk.set_quota(is_full.then_some(space.total - space.free));
        let is_kept = || {
            let entries = disk.list(Path::new(DATA)).unwrap();
            entries.iter().any(|entry| entry.name.ends_with("-delete"))
        };
        let mut node = start(&disk, keys);
        node.advance_ms(40_000);
        assert_eq!(is_kept(), !is_full);
        node.advance_ms(20_000);
        assert!(!is_kept());
    }
}

// Sees: log.cleaner.wait.for.replicas
#[test]
fn an_expired_tombstone_waits_for_an_absent_replica_until_the_hold_is_lifted() {
    let keys = "log.cleaner.backoff.ms=500\nlog.cleanup.policy=compact\nlog.roll.ms=1\n\
        log.cleaner.delete.retention.ms=1000\nlog.cleaner.min.cleanable.ratio=0.01";
    let mut node = start(&SimDisk::new(1), keys);
    register_other_broker(&mut node, false);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    produce(&mut node, "deleted", None);
    for _ in 0..4 {
        node.advance_ms(1500);
        produce(&mut node, "kept", Some(b"value"));
    }
    node.advance_ms(1500);
    let held = |node: &mut TestNode| {
        let request = DescribeLogDirsRequest { topics: None };
        let reported = send(node, 4, &request).results[0].topics[0].partitions[0].held_tombstones;
        let mut series = collect_metrics(node).series;
        series.retain(|name, _| name.starts_with("kafka_log_held_tombstones"));
        (reported, series)
    };
    let (reported, series) = held(&mut node);
    assert_eq!((reported, Vec::from_iter(series.values())), (1, vec![&1.0]));
    assert!(
        series
            .keys()
            .all(|name| name.contains("(\"replica\", Number(2))"))
    );
    let size = |node: &TestNode| hosted(node, TOPIC).partition.reader().size_bytes();
    let (size_with_tombstone, connection) = (size(&node), node.connect());
    let key = "log.cleaner.wait.for.replicas";
    set_config(&mut node, connection, 4, "", key, "false".into());
    node.advance_ms(1500);
    assert_eq!(held(&mut node), Default::default());
    assert!(size(&node) < size_with_tombstone);
}
