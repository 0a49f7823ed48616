//! Tests the effect of individual share group and share coordinator keys.

use std::path::Path;
use std::sync::Arc;

use milena_base::ErrorCode;
use milena_disk::{Op, SimDisk};

use super::*;
use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, timed_request,
};

const STATE_TOPIC: &str = "__share_group_state";
const RENEW: i8 = 4;

/// A group with these configs on the topic `t`, and its member.
fn connect_member(node: &mut TestNode, configs: &[(&'static str, &'static str)]) -> Member {
    let topic = create_topic(node, "t", &[]);
    init_group(node, topic, configs);
    Member::connect(node, "a", topic)
}

/// Accepts this many records one by one.
fn accept_records(node: &mut TestNode, member: &mut Member, count: i64) {
    produce(node, "t", count as usize);
    assert_eq!(member.fetch(node, &[], 100), [(0, count - 1, 1)]);
    for offset in 0..count {
        assert_eq!(member.acknowledge(node, offset, offset, ACCEPT), 0);
    }
}

/// Rejects a record and waits for its dead letter to be written.
fn reject_one_record(node: &mut TestNode, member: &mut Member) {
    produce(node, "t", 1);
    assert_eq!(member.fetch(node, &[], 5), [(0, 0, 1)]);
    assert_eq!(member.acknowledge(node, 0, 0, REJECT), 0);
    node.advance_ms(5000);
}

/// The records of the coordinator's topic: `S` for a snapshot, `u` for an update.
fn stored_record_kinds(node: &mut TestNode) -> String {
    let kind = |record: Record| match record.key.expect("a key")[1] {
        0 => 'S',
        _ => 'u',
    };
    let mut kinds = String::new();
    for batch in batches(fetch_bytes(node, STATE_TOPIC)) {
        let batch = batch.unwrap();
        let records = batch.records(Default::default());
        kinds.extend(records.map(Result::unwrap).map(kind));
    }
    kinds
}

// Sees: group.share.partition.max.record.locks, group.share.record.lock.duration.ms
#[test]
fn broker_configs_limit_record_locks_and_their_duration() {
    let mut node = start_with(
        "group.share.partition.max.record.locks=100\n\
         group.share.record.lock.duration.ms=20000",
    );
    let mut member = connect_member(&mut node, &[]);
    produce(&mut node, "t", 100);
    produce(&mut node, "t", 1);
    assert_eq!(member.fetch(&mut node, &[], 100), [(0, 99, 1)]);
    node.advance_ms(19_000);
    assert_eq!(member.fetch(&mut node, &[], 100), []);
    node.advance_ms(2000);
    assert_eq!(member.fetch(&mut node, &[], 100), [(0, 99, 2)]);
}

// Sees: group:share.partition.max.record.locks, group:share.delivery.count.limit
#[test]
fn group_configs_limit_record_locks_and_deliveries() {
    let mut node = start();
    let configs = [
        ("share.partition.max.record.locks", "100"),
        ("share.delivery.count.limit", "2"),
    ];
    let mut member = connect_member(&mut node, &configs);
    produce(&mut node, "t", 100);
    produce(&mut node, "t", 1);
    for delivery in [1, 2] {
        assert_eq!(member.fetch(&mut node, &[], 500), [(0, 99, delivery)]);
        assert_eq!(member.acknowledge(&mut node, 0, 99, RELEASE), 0);
    }
    assert_eq!(member.fetch(&mut node, &[], 500), [(100, 100, 1)]);
}

// Sees: group:share.renew.acknowledge.enable
#[test]
fn a_group_may_forbid_to_renew_locks() {
    for (value, is_renewed) in [("true", true), ("false", false)] {
        let mut node = start();
        let mut member = connect_member(&mut node, &[("share.renew.acknowledge.enable", value)]);
        produce(&mut node, "t", 1);
        assert_eq!(member.fetch(&mut node, &[], 5), [(0, 0, 1)]);
        let mut request = member.request(&[(0, 0, RENEW)], 0);
        (request.max_wait_ms, request.min_bytes, request.max_bytes) = (0, 0, 0);
        request.is_renew_ack = true;
        let response = Member::partition_data(&node.request(member.connection, 2, &request));
        assert_eq!(response.acknowledge_error_code == 0, is_renewed);
    }
}

#[test]
fn a_fetch_with_invalid_limits_is_rejected() {
    let mut node = start();
    let mut member = connect_member(&mut node, &[]);
    for limits in [(-1, 0), (5, 2)] {
        let mut request = member.request(&[], 0);
        (request.max_records, request.share_acquire_mode) = limits;
        let response = node.request(member.connection, 2, &request);
        assert_eq!(
            response.error_code,
            milena_base::ErrorCode::InvalidRequest.code()
        );
    }
}

// Sees: group:share.isolation.level
#[test]
fn read_committed_hides_open_transactions() {
    for (level, expected) in [("read_uncommitted", 1), ("read_committed", 0)] {
        let mut node = start_with("transaction.partition.verification.enable=false");
        let mut member = connect_member(&mut node, &[("share.isolation.level", level)]);
        let builder = BatchBuilder::new(Codec::NONE);
        let mut builder = builder.producer(7, 0, 0).transactional(true);
        let record = NewRecord {
            timestamp: RECORD_TIMESTAMP,
            ..Default::default()
        };
        builder.append(record).unwrap();
        send(&mut node, "t", builder, Some("x"));
        assert_eq!(member.fetch(&mut node, &[], 5).len(), expected, "{level}");
    }
}

// Sees: errors.deadletterqueue.topic.name.prefix, topic:errors.deadletterqueue.group.enable
#[test]
fn dead_letters_go_only_to_topics_that_enable_them() {
    for (name, is_enabled, expected_count) in [
        ("dead.t", "true", 1),
        ("dead.t", "false", 0),
        ("dlq.t", "true", 0),
    ] {
        let mut node = start_with("errors.deadletterqueue.topic.name.prefix=dead.");
        create_topic(
            &mut node,
            name,
            &[("errors.deadletterqueue.group.enable", is_enabled)],
        );
        let mut member = connect_member(&mut node, &[("errors.deadletterqueue.topic.name", name)]);
        reject_one_record(&mut node, &mut member);
        let written = batches(fetch_bytes(&mut node, name)).count();
        assert_eq!(written, expected_count, "{name} {is_enabled}");
    }
}

#[test]
fn dead_letters_wait_for_their_topic_until_the_group_has_none() {
    for creates_topic in [true, false] {
        let mut node = start_with("errors.deadletterqueue.auto.create.topics.enable=false");
        let mut member =
            connect_member(&mut node, &[("errors.deadletterqueue.topic.name", "dlq.t")]);
        reject_one_record(&mut node, &mut member);
        let problems = |node: &mut TestNode| {
            let request = milena_protocol::DescribeLogDirsRequest::default();
            timed_request(node, 4, &request).0.client_problems
        };
        assert!(
            problems(&mut node)[0]
                .reason
                .contains("dlq.t does not exist")
        );
        let waiting = |node: &TestNode| {
            let series = crate::metrics::collect_metrics(node).series.into_iter();
            let waiting = series.filter(|(name, _)| name.contains("dead_letters_waiting"));
            Vec::from_iter(waiting.map(|(_, records)| records))
        };
        // A retry does not count the record again.
        node.advance_ms(1_500);
        assert_eq!(waiting(&node), [1.0]);

        if creates_topic {
            create_topic(
                &mut node,
                "dlq.t",
                &[("errors.deadletterqueue.group.enable", "true")],
            );
        } else {
            configure_group(&mut node, &[("errors.deadletterqueue.topic.name", "")]);
        }
        node.advance_ms(10_000);
        assert_eq!(problems(&mut node), []);
        assert!(waiting(&node).is_empty());
        assert!(!creates_topic || batches(fetch_bytes(&mut node, "dlq.t")).count() == 1);
    }
}

// Sees: errors.deadletterqueue.auto.create.topics.enable
#[test]
fn a_dead_letter_topic_is_auto_created_only_if_enabled() {
    for is_allowed in [true, false] {
        let key = format!(
            "errors.deadletterqueue.auto.create.topics.enable={is_allowed}\naudit.log.path=stdout"
        );
        let mut node = start_with(&key);
        let mut member =
            connect_member(&mut node, &[("errors.deadletterqueue.topic.name", "dlq.t")]);
        reject_one_record(&mut node, &mut member);
        let topic_id = node.parts.broker.view.topic_id("dlq.t");
        assert_eq!(topic_id.is_some(), is_allowed);
        let mut events = crate::audit::take_events(&node);
        events.retain(|it| it["resource"]["name"] == "dlq.t" && it["outcome"] == "success");
        assert_eq!(events.len(), usize::from(is_allowed));
    }
}

// Sees: group.share.min.assignment.interval.ms, group.share.max.assignment.interval.ms
#[test]
fn a_groups_assignment_interval_lies_between_the_brokers_bounds() {
    let mut node = start_with(
        "group.share.min.assignment.interval.ms=500\n\
         group.share.max.assignment.interval.ms=2000",
    );
    let is_accepted =
        |value| configure_group(&mut node, &[("share.assignment.interval.ms", value)]) == 0;
    let accepted = ["499", "500", "2000", "2001"].map(is_accepted);
    assert_eq!(accepted, [false, true, true, false]);
}

// Sees: share.coordinator.snapshot.update.records.per.snapshot, share.coordinator.cold.partition.snapshot.interval.ms
// Sees: share.coordinator.state.topic.num.partitions, share.coordinator.state.topic.replication.factor
#[test]
fn snapshots_are_written_by_update_count_and_for_cold_partitions() {
    let mut node = start_with(
        "share.coordinator.snapshot.update.records.per.snapshot=3\n\
         share.coordinator.cold.partition.snapshot.interval.ms=20000",
    );
    let mut member = connect_member(&mut node, &[]);
    accept_records(&mut node, &mut member, 9);
    let before = stored_record_kinds(&mut node);
    assert!(before.contains("SuuuSuuuS"), "{before}");
    node.advance_ms(41_000);
    assert_eq!(stored_record_kinds(&mut node), before + "S");
}

// Sees: share.coordinator.state.topic.prune.interval.ms
#[test]
fn the_state_topic_is_pruned_at_the_configured_interval() {
    let mut node = start_with(
        "share.coordinator.snapshot.update.records.per.snapshot=3\n\
         share.coordinator.state.topic.prune.interval.ms=20000",
    );
    let mut member = connect_member(&mut node, &[]);
    accept_records(&mut node, &mut member, 9);
    let fetch_error = |node: &mut TestNode| {
        let request = fetch_request_for(node, STATE_TOPIC);
        let connection = node.connect();
        node.request(connection, 13, &request).responses[0].partitions[0].error_code
    };
    assert_eq!(fetch_error(&mut node), 0);
    node.advance_ms(21_000);
    assert_eq!(fetch_error(&mut node), ErrorCode::OffsetOutOfRange.code());
}

// Sees: share.coordinator.state.topic.compression.codec, share.coordinator.state.topic.segment.bytes
#[test]
fn the_state_topic_uses_the_configured_codec_and_segment_size() {
    let mut node = start_with(
        "share.coordinator.state.topic.compression.codec=3\n\
         share.coordinator.state.topic.segment.bytes=2000000",
    );
    connect_member(&mut node, &[]);
    // The codec is in the lowest bits of a batch's attributes.
    assert_eq!(fetch_bytes(&mut node, STATE_TOPIC)[22] & 7, 3);
    let image = node.parts.broker.view.image();
    let topic = milena_metadata::ConfigResource::topic(STATE_TOPIC);
    let bytes = image.configs.value(&topic, "segment.bytes");
    assert_eq!(bytes.map(|bytes| &**bytes), Some("2000000"));
}

// Sees: share.coordinator.write.timeout.ms
#[test]
fn a_state_write_times_out_as_configured() {
    let mut node = start_with(&format!(
        "{LONG_SESSION_CONFIG}share.coordinator.write.timeout.ms=1500"
    ));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, "t", 1, &[1]);
    create_topic_on(&mut node, STATE_TOPIC, 1, &[1, OTHER_BROKER]);
    let topic = node.parts.broker.view.topic_id("t").expect("it is there");
    let (response, elapsed_ms) = timed_request(&mut node, 0, &initialize_state_request(topic));
    let timeout_code = ErrorCode::CoordinatorNotAvailable.code();
    assert_eq!(
        (response.results[0].partitions[0].error_code, elapsed_ms),
        (timeout_code, 1500)
    );
}

#[test]
fn a_fetch_gets_a_retriable_error_if_the_coordinator_stays_unavailable() {
    let mut node = start_with(LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, "t", 1, &[1]);
    // The other broker never responds.
    create_topic_on(&mut node, STATE_TOPIC, 1, &[OTHER_BROKER]);
    let topic = node.parts.broker.view.topic_id("t").expect("it is there");
    let mut member = Member::connect(&mut node, "a", topic);
    member.wait_ms = 20_000;
    let sequence = node.send(member.connection, 1, &member.request(&[], 1));
    node.advance_ms(16_000);
    let response = node.response::<ShareFetchRequest>(member.connection, sequence, 1);
    let response = response.expect("the load has timed out");
    let error_code = Member::partition_data(&response).error_code;
    assert_eq!(error_code, ErrorCode::NotLeaderOrFollower.code());
}

// Sees: share.coordinator.load.buffer.size
#[test]
fn state_is_loaded_with_the_configured_buffer_size() {
    const UPDATE_COUNT: i64 = 20;
    let start_on = |disk: &SimDisk, extra: &str| {
        let configs = format!("{CONFIGS}{extra}");
        TestNode::start_on(Arc::new(disk.clone()), Path::new("/data"), &configs)
    };
    let disk = SimDisk::new(1);
    let mut node = start_on(&disk, "");
    let mut member = connect_member(&mut node, &[]);
    accept_records(&mut node, &mut member, UPDATE_COUNT);
    drop(node);
    let [small_buffer_reads, large_buffer_reads] = [1, 1 << 20].map(|bytes| {
        let disk = disk.fork(1);
        start_on(
            &disk,
            &format!("share.coordinator.load.buffer.size={bytes}"),
        );
        disk.calls(Op::Read)
    });
    assert!(
        small_buffer_reads >= large_buffer_reads + UPDATE_COUNT as u64 - 1,
        "{small_buffer_reads} reads, {large_buffer_reads}"
    );
}

#[test]
fn written_dead_letters_and_failed_writes_are_counted() {
    // A compacted topic rejects dead letters.
    for (policy, expected) in [
        ("delete", [Some(3.0), Some(1.0), None]),
        ("compact", [None, Some(3.0), Some(3.0)]),
    ] {
        let mut node = start();
        let enable = ("errors.deadletterqueue.group.enable", "true");
        create_topic(&mut node, "dlq.t", &[enable, ("cleanup.policy", policy)]);
        let mut member =
            connect_member(&mut node, &[("errors.deadletterqueue.topic.name", "dlq.t")]);
        produce(&mut node, "t", 3);
        assert_eq!(member.fetch(&mut node, &[], 5), [(0, 2, 1)]);
        assert_eq!(member.acknowledge(&mut node, 0, 2, REJECT), 0);
        node.advance_ms(5000);

        let series = crate::metrics::collect_metrics(&node).series;
        let value = |name| {
            let family = format!("kafka_server_sharegroupmetrics_deadletterqueue{name}");
            series
                .get(&format!(r#"{family} [("group", Text("g"))]"#))
                .copied()
        };
        let names = [
            "recordcount_count",
            "totalproducerequests_total",
            "failedproducerequests_total",
        ];
        assert_eq!(names.map(value), expected, "{policy}");
    }
}
