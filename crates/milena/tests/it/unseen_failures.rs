//! Failures that clients may never report reach the log, the metrics or the doctor.

use std::assert_matches;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::{ConsumerGroupHeartbeatRequest, JoinGroupRequest, MetadataRequest};
use milena_records::Codec;

use crate::client_mistakes::{find_coordinator, lines};
use crate::cluster::until;
use crate::doctor::{expect, expect_among, single_node};
use crate::metrics::series_value;
use crate::node::NodeDir;
use crate::transactional::{self, now_ms};
use crate::wire::{Wire, batch, produce, with_length_and_crc};

#[test]
fn a_write_that_is_rejected_for_good_is_counted_and_named() {
    let node_dir = single_node().with("metrics.listener", "127.0.0.1:0");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("small", 1, &[("max.message.bytes", "100")]);
    let records = batch(&[&[0; 200]], now_ms(), Codec::NONE);
    assert_ne!(wire.produce("retried", records.clone(), 1).error_code, 0);
    for topic in ["small", "small", "a\nb"] {
        let request = produce(topic, records.clone(), 0);
        assert_eq!(Wire::connect(&node.address).try_call(&request, 9), None);
    }

    let series =
        r#"kafka_network_requestmetrics_errors_total{request="Produce",error="MESSAGE_TOO_LARGE"}"#;
    assert_eq!(series_value(&node_dir, series), Some(2.0));
    let findings = expect(
        &node.address,
        &[
            "advice Writes to the topic 'small' were recently rejected 2 times",
            r"advice Writes to the topic 'a\nb'",
        ],
    );
    assert!(
        findings[0].text.contains("MESSAGE_TOO_LARGE"),
        "{findings:?}"
    );
}

#[test]
fn a_batch_that_is_retried_after_its_predecessor_is_no_finding() {
    let node_dir = single_node().with("metrics.listener", "127.0.0.1:0");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("orders", 1, &[]);
    let codes = [0, 2, 1, 2].map(|sequence| {
        let mut bytes = transactional::batch(7, 0, sequence, "order").to_vec();
        // Clears the attributes, so that the batch is only idempotent.
        bytes[22] = 0;
        wire.produce("orders", with_length_and_crc(bytes), -1)
            .error_code
    });
    assert_eq!(codes, [0, ErrorCode::OutOfOrderSequenceNumber.code(), 0, 0]);
    expect(&node.address, &[]);
}

#[test]
fn the_doctor_names_the_id_of_an_unknown_topic() {
    let node = NodeDir::new().start();
    let id = Uuid([7; 16]);
    let mut request = produce("", batch(&[b"v"], now_ms(), Codec::NONE), 0);
    request.topic_data[0].topic_id = id;
    assert_eq!(Wire::connect(&node.address).try_call(&request, 13), None);
    expect_among(&node.address, &format!("advice Writes to the topic '{id}'"));
}

#[test]
fn the_doctor_names_a_version_that_is_still_refused() {
    let node = NodeDir::new().start();
    let header_of_fetch_v3 = b"\0\0\0\x0d\0\x01\0\x03\0\0\0\0\0\x03old";
    let mut wire = Wire::connect(&node.address);
    wire.send_raw(header_of_fetch_v3);
    let finding = expect_among(&node.address, "advice Fetch v3, an unsupported version");
    assert!(finding.text.contains("'old' at 127.0.0.1"), "{finding:?}");
}

#[test]
fn a_failed_automatic_creation_is_logged_once() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("app.logs", 1, &[]);
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some("app_logs".into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    for later_topic in ["a", "b"] {
        wire.call(&request, 12);
        wire.create_topic(later_topic, 1, &[]);
    }
    node_dir.wait_for_log("is not created automatically");
    let logged = lines(&node_dir, "is not created automatically");
    assert_matches!(&logged[..], [line] if line.contains("app.logs"));
}

#[test]
fn a_static_member_that_fences_another_is_logged() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    find_coordinator(&mut wire, 0);
    let join = JoinGroupRequest {
        group_id: "g".into(),
        group_instance_id: Some("pod\n1".into()),
        session_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        rebalance_timeout_ms: 60_000,
        ..Default::default()
    };
    for _ in 0..2 {
        assert!(lines(&node_dir, "has fenced").is_empty());
        until("a join", || {
            (wire.call(&join, 5).error_code == 0).then_some(())
        });
    }
    node_dir.wait_for_log(r#"its own group.instance.id group="g" instance="pod\n1""#);
}

#[test]
fn a_consumer_group_logs_a_fencing_only_if_the_predecessor_has_not_left() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    find_coordinator(&mut wire, 0);
    let heartbeat = |member: &'static str, instance: &'static str, member_epoch: i32| {
        ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            member_epoch,
            instance_id: Some(instance.into()),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        }
    };

    // This member keeps the group from becoming a classic one.
    until("a join", || {
        (wire.call(&heartbeat("a", "other", 0), 1).error_code == 0).then_some(())
    });
    for epoch in [0, -2] {
        assert_eq!(wire.call(&heartbeat("b", "pod", epoch), 1).error_code, 0);
    }

    let empty_subscription = b"\0\0\0\0\0\0\xff\xff\xff\xff";
    let classic_join = JoinGroupRequest {
        group_id: "g".into(),
        group_instance_id: Some("pod".into()),
        session_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: empty_subscription.to_vec().into(),
        }],
        rebalance_timeout_ms: 60_000,
        ..Default::default()
    };
    assert_eq!(wire.call(&classic_join, 5).error_code, 0);
    assert!(lines(&node_dir, "has fenced").is_empty());

    assert_eq!(wire.call(&heartbeat("c", "pod", 0), 1).error_code, 0);
    node_dir.wait_for_log(r#"its own group.instance.id group="g" instance="pod""#);
}
