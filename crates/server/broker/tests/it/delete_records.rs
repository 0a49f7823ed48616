//! Tests that deleted records do not return: DeleteRecords waits for the followers, and a move keeps the log start.

use std::sync::Arc;

use milena_base::{BrokerId, Epoch, ErrorCode, Offset, Uuid};
use milena_broker::mailbox::{Action, HousekeepingTask};
use milena_disk::SimDisk;
use milena_protocol::assign_replicas_to_dirs_request as assign;
use milena_protocol::broker_heartbeat_request::ReportedLog;
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::{AssignReplicasToDirsRequest, BrokerHeartbeatRequest, DeleteRecordsRequest};

use crate::hung_directories::{DIRS, move_replica};
use crate::keys::{
    CONTROLLER_LISTENER, LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker,
    register_process, timed_request,
};
use crate::memory::TOPIC;
use crate::power::{
    DATA, configure, follower_fetch, hosted, produce, restart_after_power_cut, send, start,
};
use crate::test_node::{StartOptions, TestNode};

pub fn request(offset: i64, timeout_ms: i32) -> DeleteRecordsRequest {
    DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset,
            }],
        }],
        timeout_ms,
    }
}

/// A leader whose follower has all three records.
fn leader() -> TestNode {
    let mut node = TestNode::start(LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    (0..3).for_each(|_| _ = produce(&mut node, "k", None));
    report_log_start(&mut node, 0);
    node
}

fn report_log_start(node: &mut TestNode, offset: i64) {
    let mut fetch = follower_fetch(3);
    fetch.topics[0].partitions[0].log_start_offset = offset;
    send(node, 11, &fetch);
}

fn follower_epoch(node: &TestNode) -> i64 {
    let image = node.parts.broker.view.image();
    image.cluster.broker(BrokerId(OTHER_BROKER)).unwrap().epoch
}

/// The error and the low watermark of a deletion that is parked until `event`.
fn result_after(offset: i64, event: impl FnOnce(&mut TestNode)) -> (ErrorCode, i64) {
    let mut node = leader();
    let connection = node.connect();
    let sequence = node.send(connection, 2, &request(offset, 5000));
    report_log_start(&mut node, 1);
    node.advance_ms(1000);
    assert!(node.response_bytes(connection, sequence).is_none());

    event(&mut node);
    let response = node
        .response::<DeleteRecordsRequest>(connection, sequence, 2)
        .unwrap();
    let result = &response.topics[0].partitions[0];
    (
        ErrorCode::from_code(result.error_code).unwrap(),
        result.low_watermark,
    )
}

#[test]
fn the_response_waits_until_the_follower_has_deleted() {
    for (requested, start) in [(2, 2), (-1, 3)] {
        let result = result_after(requested, |node| report_log_start(node, start));
        assert_eq!(result, (ErrorCode::None, start));
    }
}

#[test]
fn a_stuck_follower_causes_a_timeout_with_its_log_start() {
    let result = result_after(2, |node| node.advance_ms(4000));
    assert_eq!(result, (ErrorCode::RequestTimedOut, 1));
}

#[test]
fn a_fenced_follower_is_not_awaited() {
    let result = result_after(2, |node| set_follower_fenced(node, true));
    assert_eq!(result, (ErrorCode::None, 2));
}

fn set_follower_fenced(node: &mut TestNode, is_fenced: bool) {
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: OTHER_BROKER,
        broker_epoch: follower_epoch(node),
        current_metadata_offset: node.parts.broker.view.published_offset().0,
        want_fence: is_fenced,
        ..Default::default()
    };
    let listener = std::mem::replace(&mut node.listener, CONTROLLER_LISTENER);
    assert_eq!(send(node, 1, &heartbeat).is_fenced, is_fenced);
    node.listener = listener;
    node.advance_ms(1000);
}

#[test]
fn a_fenced_follower_is_awaited_while_it_can_be_elected() {
    let result = result_after(2, |node| {
        configure(node, "min.insync.replicas", "2");
        set_follower_fenced(node, true);
        node.advance_ms(4000);
    });
    assert_eq!(result, (ErrorCode::RequestTimedOut, 2));
}

#[test]
fn a_follower_joins_the_isr_only_with_the_deletion() {
    let mut node = leader();
    set_follower_fenced(&mut node, true);
    report_log_start(&mut node, 0);
    let response = send(&mut node, 2, &request(2, 1000));
    assert_eq!(response.topics[0].partitions[0].error_code, 0);

    set_follower_fenced(&mut node, false);
    for (start, is_in_sync) in [(0, false), (2, true)] {
        report_log_start(&mut node, start);
        node.advance_ms(1000);
        let partition = &hosted(&node, TOPIC).partition;
        assert_eq!(partition.is_in_sync(BrokerId(OTHER_BROKER)), is_in_sync);
    }
}

#[test]
fn the_response_waits_for_the_checkpoint_that_a_kill_leaves() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, "");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    (0..3).for_each(|_| _ = produce(&mut node, "k", None));
    node.holds = |action| matches!(action, Action::Housekeeping(_));
    let connection = node.connect();
    let sequence = node.send(connection, 2, &request(2, 5000));
    assert!(node.response_bytes(connection, sequence).is_none());

    while node.run_held() {}
    let response = node.response::<DeleteRecordsRequest>(connection, sequence, 2);
    assert_eq!(response.unwrap().topics[0].partitions[0].error_code, 0);
    drop(node);
    disk.kill();
    let node = start(&disk, "");
    assert_eq!(
        hosted(&node, TOPIC).partition.offsets().log_start,
        Offset(2)
    );
}

#[test]
fn a_checkpoint_keeps_a_deletion_until_its_segments_are_gone() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, "");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    let partition = &hosted(&node, TOPIC).partition;
    for _ in 0..3 {
        produce(&mut node, "k", None);
        partition.with_log(|log| log.roll(node.now).unwrap());
    }
    node.holds = |action| matches!(action, Action::Housekeeping(_));
    let connection = node.connect();
    let sequence = node.send(connection, 2, &request(2, 5000));
    // The cleaner has dropped the segments, but has not renamed their files yet.
    let dropped = partition.with_log(|log| log.begin_retention(node.now, Offset(3)).unwrap());
    assert_eq!(dropped.unwrap().segments, 2);

    while node.run_held() {}
    let response = node.response::<DeleteRecordsRequest>(connection, sequence, 2);
    assert_eq!(response.unwrap().topics[0].partitions[0].error_code, 0);
    drop(node);
    disk.kill();
    let node = start(&disk, "");
    assert_eq!(
        hosted(&node, TOPIC).partition.offsets().log_start,
        Offset(2)
    );
}

/// The other broker leads alone, crashes, and returns without the records from this offset, at which its log starts.
fn crash_other_broker(node: &mut TestNode, offset: i64) {
    let heartbeat = |node: &mut TestNode, request| {
        let request = BrokerHeartbeatRequest {
            broker_id: OTHER_BROKER,
            broker_epoch: follower_epoch(node),
            current_metadata_offset: node.parts.broker.view.published_offset().0,
            ..request
        };
        node.listener = CONTROLLER_LISTENER;
        let response = send(node, 1, &request);
        node.advance_ms(100);
        response
    };
    let stopping = BrokerHeartbeatRequest {
        want_shut_down: true,
        ..Default::default()
    };
    assert!((0..100).any(|_| heartbeat(node, stopping.clone()).should_shut_down));
    register_process(node, OTHER_BROKER, None, Uuid::from_parts(5, 6), false);
    node.advance_ms(100);
    assert!(!heartbeat(node, BrokerHeartbeatRequest::default()).is_fenced);

    let partition = &hosted(node, TOPIC).partition;
    let log = ReportedLog {
        topic_id: partition.id.topic_id,
        current_leader_epoch: partition.role().leader_epoch.0,
        last_epoch: -1,
        log_start_offset: offset,
        recorded_start_offset: offset,
        log_end_offset: offset,
        high_watermark: offset,
        has_lost_records: true,
        ..Default::default()
    };
    let reporting = BrokerHeartbeatRequest {
        log_ends: Some(vec![log]),
        ..Default::default()
    };
    heartbeat(node, reporting);
}

#[test]
fn a_replica_that_has_missed_a_deletion_stores_it_before_it_leads() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    (0..3).for_each(|_| _ = produce(&mut node, "k", None));
    report_log_start(&mut node, 0);
    drop(node);
    disk.kill();

    let options = StartOptions {
        holds: |action| {
            matches!(
                action,
                Action::Housekeeping(HousekeepingTask::ApplyMissedDeletion { .. })
            )
        },
        seed: 2,
        ..StartOptions::default()
    };
    let node =
        TestNode::start_with_options(Arc::new(disk), DATA.as_ref(), LONG_SESSION_CONFIG, options);
    let mut node = node.when_serving();
    crash_other_broker(&mut node, 2);
    node.advance_ms(10_000);
    let partition = &hosted(&node, TOPIC).partition;
    assert!(!partition.role().is_leader);

    while node.run_held() {}
    node.advance_ms(10_000);
    assert!(partition.role().is_leader);
    assert_eq!(partition.reader().stored_start(), Offset(2));
    assert_eq!(partition.offsets().log_end, Offset(3));
}

#[test]
fn a_follower_in_a_lost_directory_is_not_awaited() {
    let result = result_after(2, |node| {
        let topic = assign::TopicData {
            topic_id: hosted(node, TOPIC).partition.id.topic_id,
            partitions: vec![assign::PartitionData::default()],
        };
        let assignment = AssignReplicasToDirsRequest {
            broker_id: OTHER_BROKER,
            broker_epoch: follower_epoch(node),
            directories: vec![assign::DirectoryData {
                id: Uuid::DIRECTORY_LOST,
                topics: vec![topic],
            }],
        };
        node.listener = CONTROLLER_LISTENER;
        assert_eq!(send(node, 0, &assignment).error_code, 0);
        node.advance_ms(1000);
    });
    assert_eq!(result, (ErrorCode::None, 2));
}

#[test]
fn a_leader_change_fails_the_request() {
    let result = result_after(2, |node| {
        hosted(node, TOPIC)
            .partition
            .depose(BrokerId(OTHER_BROKER), Epoch(1));
        node.advance_ms(1000);
    });
    assert_eq!(result, (ErrorCode::NotLeaderOrFollower, -1));
}

#[test]
fn an_offset_that_all_replicas_have_deleted_needs_no_wait() {
    let (response, elapsed_ms) = timed_request(&mut leader(), 2, &request(0, 5000));
    assert_eq!(
        (response.topics[0].partitions[0].error_code, elapsed_ms),
        (0, 0)
    );
}

#[test]
fn a_power_cut_right_after_a_move_keeps_a_log_start_within_a_batch() {
    let disk = SimDisk::new(1);
    let keys = format!("log.dirs={}", DIRS[..2].join(","));
    let mut node = start(&disk, &keys);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    crate::shards::produce(&mut node, 0);
    send(&mut node, 2, &request(2, 0));

    // The checkpoint that follows the swap is never written.
    node.holds = |action| matches!(action, Action::Housekeeping(_));
    let target = 1 - hosted(&node, TOPIC).dir().0;
    assert_eq!(move_replica(&mut node, 0, target), 0);
    node.advance_ms(2000);
    assert_eq!(hosted(&node, TOPIC).dir().0, target);

    let node = restart_after_power_cut(node, &disk, &keys);
    assert_eq!(
        hosted(&node, TOPIC).partition.offsets().log_start,
        Offset(2)
    );
}
