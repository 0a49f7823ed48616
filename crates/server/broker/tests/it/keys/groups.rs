//! Tests the timers of classic, consumer and share groups.

use super::*;

const GROUP_RESOURCE: i8 = 32;
/// The prefixes of the keys of the two kinds of groups.
const KINDS: [&str; 2] = ["consumer", "share"];

fn start(broker_keys: &str) -> TestNode {
    let mut node = TestNode::start(broker_keys);
    create_topic_on(&mut node, OFFSETS_TOPIC, 1, &[1]);
    node
}

/// Sets a key of the group, and returns whether the value was accepted.
fn configure_group(node: &mut TestNode, key: &str, value: u64) -> bool {
    let config = incremental_alter_configs_request::AlterableConfig {
        name: Str::copy(key),
        value: Some(value.to_string().into()),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: "g".into(),
            configs: vec![config],
        }],
        ..Default::default()
    };
    let response = timed_request(node, 1, &request).0;
    node.advance_ms(100);
    response.responses[0].error_code == 0
}

/// Two nodes with the same value: one has it in its properties file, and the other as a key of the group.
fn start_with_each_source(key: &str, value: u64) -> [TestNode; 2] {
    let mut overridden = start("");
    assert!(configure_group(&mut overridden, key, value), "{key}");
    [start(&format!("group.{key}={value}\n")), overridden]
}

/// Returns the member's new epoch, or `None` if it is unknown. It subscribes to a topic that does not exist.
fn heartbeat(node: &mut TestNode, kind: &str, member: &'static str, epoch: i32) -> Option<i32> {
    let is_join = epoch == 0;
    let subscribed_topic_names = is_join.then(|| vec![TOPIC.into()]);
    let (error_code, epoch) = if kind == "share" {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            member_epoch: epoch,
            subscribed_topic_names,
            ..Default::default()
        };
        let response = timed_request(node, 1, &request).0;
        (response.error_code, response.member_epoch)
    } else {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            member_epoch: epoch,
            rebalance_timeout_ms: if is_join { 10_000 } else { -1 },
            subscribed_topic_names,
            topic_partitions: is_join.then(Vec::new),
            ..Default::default()
        };
        let response = timed_request(node, 1, &request).0;
        (response.error_code, response.member_epoch)
    };
    let is_unknown = error_code == ErrorCode::UnknownMemberId.code();
    assert!(error_code == 0 || is_unknown, "{error_code}");
    (!is_unknown).then_some(epoch)
}

// Sees: group.initial.rebalance.delay.ms
#[test]
fn the_first_rebalance_of_a_classic_group_waits_for_the_configured_delay() {
    let mut node = start("group.initial.rebalance.delay.ms=4500\n");
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "test".into(),
        protocols: vec![join_group_request::JoinGroupRequestProtocol {
            name: "v0".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let (response, elapsed_ms) = timed_request(&mut node, 3, &request);
    assert_eq!((response.error_code, elapsed_ms), (0, 4500));
}

// Sees: group.share.session.timeout.ms, group:share.session.timeout.ms, group:consumer.session.timeout.ms
#[test]
fn a_silent_member_is_removed_after_the_configured_session_timeout() {
    for kind in KINDS {
        for mut node in start_with_each_source(&format!("{kind}.session.timeout.ms"), 50_000) {
            let first = heartbeat(&mut node, kind, "m", 0).unwrap();
            let second = heartbeat(&mut node, kind, "n", 0).unwrap();
            node.advance_ms(49_000);
            assert!(heartbeat(&mut node, kind, "m", first).is_some(), "{kind}");
            node.advance_ms(2000);
            assert_eq!(heartbeat(&mut node, kind, "n", second), None, "{kind}");
        }
    }
}

// Sees: group.consumer.assignment.interval.ms, group:consumer.assignment.interval.ms
// Sees: group.share.assignment.interval.ms, group:share.assignment.interval.ms
#[test]
fn a_new_assignment_waits_for_the_configured_interval() {
    for kind in KINDS {
        for mut node in start_with_each_source(&format!("{kind}.assignment.interval.ms"), 9000) {
            let first = heartbeat(&mut node, kind, "m", 0).unwrap();
            node.advance_ms(8000);
            assert_eq!(heartbeat(&mut node, kind, "n", 0), Some(first), "{kind}");
            node.advance_ms(1100);
            let next = heartbeat(&mut node, kind, "n", first);
            assert_eq!(next, Some(first + 1), "{kind}");
        }
    }
}

// Sees: group.consumer.max.heartbeat.interval.ms, group.consumer.max.session.timeout.ms
// Sees: group.share.max.heartbeat.interval.ms, group.share.max.session.timeout.ms
#[test]
fn a_group_cannot_exceed_the_brokers_maximums() {
    for kind in KINDS {
        let mut node = start(&format!(
            "group.{kind}.max.heartbeat.interval.ms=8000\ngroup.{kind}.max.session.timeout.ms=70000\n"
        ));
        for (key, max) in [
            ("heartbeat.interval.ms", 8000),
            ("session.timeout.ms", 70_000),
        ] {
            let key = format!("{kind}.{key}");
            let accepted = [max, max + 1].map(|value| configure_group(&mut node, &key, value));
            assert_eq!(accepted, [true, false], "{key}");
        }
    }
}
