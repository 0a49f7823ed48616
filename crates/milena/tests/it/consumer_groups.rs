//! Tests KIP-848 consumer groups with raw heartbeats against a complete node: assignments, session expiry, and the
//! related configs.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use milena_base::ErrorCode;
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, JoinGroupRequest, Str,
};

use crate::node::{NodeDir, TIMEOUT};
use crate::wire::Wire;

const GROUP: &str = "g";
/// The config resource type of a group.
const GROUP_RESOURCE: i8 = 32;

/// A client-side member, which adopts its assignment immediately.
struct Member {
    id: Str,
    epoch: i32,
    owned: BTreeSet<i32>,
}

impl Member {
    fn new(id: &str) -> Member {
        Member {
            id: Str::copy(id),
            epoch: 0,
            owned: BTreeSet::new(),
        }
    }

    fn request(&self, topic: (&str, milena_base::Uuid)) -> ConsumerGroupHeartbeatRequest {
        let owned = TopicPartitions {
            topic_id: topic.1,
            partitions: self.owned.iter().copied().collect(),
        };
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(vec![Str::copy(topic.0)]),
            topic_partitions: Some(if self.owned.is_empty() {
                Vec::new()
            } else {
                vec![owned]
            }),
            ..Default::default()
        }
    }
}

/// The live members. A dead member keeps its partitions until the group revokes them.
struct Group {
    wire: Wire,
    topic: (&'static str, milena_base::Uuid),
    members: Vec<Member>,
    heartbeats: usize,
}

impl Group {
    fn heartbeat(&mut self) {
        for member in &mut self.members {
            let response = self.wire.call(&member.request(self.topic), 1);
            assert_eq!(response.error_code, 0, "{:?}", response.error_message);
            member.epoch = response.member_epoch;
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter();
                member.owned = topics.flat_map(|topic| topic.partitions).collect();
            }
            self.heartbeats += 1;
        }
        let mut owners = BTreeMap::new();
        for member in &self.members {
            for partition in &member.owned {
                let other = owners.insert(*partition, &member.id);
                assert_eq!(other, None, "{partition} is read by two");
            }
        }
    }

    /// Waits until the members have these numbers of partitions.
    fn wait_for_assignment(&mut self, expected: &[usize]) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.heartbeat();
            let mut actual: Vec<usize> = self.members.iter().map(|m| m.owned.len()).collect();
            actual.sort_unstable();
            if actual == expected {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "{actual:?} instead of {expected:?}"
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn join(&mut self, id: &str) {
        self.members.push(Member::new(id));
    }
}

fn node_dir() -> NodeDir {
    NodeDir::new()
        .with("group.consumer.min.session.timeout.ms", "500")
        .with("group.consumer.session.timeout.ms", "1500")
        .with("group.consumer.min.heartbeat.interval.ms", "50")
        .with("group.consumer.heartbeat.interval.ms", "100")
        .with("group.consumer.assignment.interval.ms", "0")
}

/// FindCoordinator triggers the creation of the offsets topic.
fn wait_for_coordinator(wire: &mut Wire) {
    let find = FindCoordinatorRequest {
        coordinator_keys: vec![GROUP.into()],
        ..Default::default()
    };
    let describe = ConsumerGroupDescribeRequest {
        group_ids: vec![GROUP.into()],
        ..Default::default()
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let _ = wire.call(&find, 4);
        let response = wire.call(&describe, 1);
        if response.groups[0].error_code == ErrorCode::GroupIdNotFound.code() {
            return;
        }
        assert!(Instant::now() < deadline, "the coordinator does not serve");
        thread::sleep(Duration::from_millis(20));
    }
}

// Sees: group.consumer.session.timeout.ms
#[test]
fn partitions_have_one_owner_and_move_when_its_session_expires() {
    let node = node_dir().start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 3, &[]);
    let topic = ("t", wire.topic_id("t"));
    wait_for_coordinator(&mut wire);
    let mut group = Group {
        wire,
        topic,
        members: Vec::new(),
        heartbeats: 0,
    };
    group.join("one");
    group.wait_for_assignment(&[3]);
    group.join("two");
    group.join("three");
    group.wait_for_assignment(&[1, 1, 1]);
    group.join("four");
    group.wait_for_assignment(&[0, 1, 1, 1]);
    // A member with a partition stops sending heartbeats. The partition moves when its session expires.
    let busy = group.members.iter().position(|m| !m.owned.is_empty());
    group.members.remove(busy.expect("three of them"));
    group.wait_for_assignment(&[1, 1, 1]);
    group.members.truncate(1);
    group.wait_for_assignment(&[3]);
    println!("{} heartbeats", group.heartbeats);
}

/// The error code for a classic member that joins a group with a KIP-848 member.
fn classic_join_under(policy: &str) -> i16 {
    let node_dir = node_dir().with("group.consumer.migration.policy", policy);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    wait_for_coordinator(&mut wire);
    let first = join(&mut wire, "a", None);
    assert_eq!(first.error_code, 0, "{:?}", first.error_message);
    let request = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: vec![0; 10].into(),
        }],
        ..Default::default()
    };
    wire.call(&request, 9).error_code
}

// Sees: group.consumer.migration.policy
#[test]
fn the_migration_policy_decides_whether_protocols_mix() {
    let refused = classic_join_under("disabled");
    assert_eq!(refused, ErrorCode::InconsistentGroupProtocol.code());
    // It receives a member id with which it may join.
    let accepted = classic_join_under("Bidirectional");
    assert_eq!(accepted, ErrorCode::MemberIdRequired.code());
}

// Sees: group.min.session.timeout.ms, group.max.session.timeout.ms, group.max.size
#[test]
fn broker_configs_limit_classic_groups() {
    let node_dir = NodeDir::new()
        .with("group.min.session.timeout.ms", "2000")
        .with("group.max.session.timeout.ms", "4000")
        .with("group.max.size", "1")
        .with("group.initial.rebalance.delay.ms", "0");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wait_for_coordinator(&mut wire);
    let mut join = |session_timeout_ms| {
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms,
            rebalance_timeout_ms: 5_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".into(),
                metadata: vec![0; 10].into(),
            }],
            ..Default::default()
        };
        // At this old version, a client joins immediately.
        wire.call(&request, 3).error_code
    };
    assert_eq!(join(1_999), ErrorCode::InvalidSessionTimeout.code());
    assert_eq!(join(4_001), ErrorCode::InvalidSessionTimeout.code());
    assert_eq!(join(4_000), 0);
    assert_eq!(join(2_000), ErrorCode::GroupMaxSizeReached.code());
}

fn join(wire: &mut Wire, member: &str, assignor: Option<&str>) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest {
        server_assignor: assignor.map(Str::copy),
        ..Member::new(member).request(("t", milena_base::Uuid::ZERO))
    };
    wire.call(&request, 1)
}

// Sees: group.consumer.max.size, group.consumer.assignors, group.consumer.heartbeat.interval.ms
// Sees: group.consumer.min.heartbeat.interval.ms, group.consumer.min.session.timeout.ms
// Sees: group:consumer.heartbeat.interval.ms
#[test]
fn broker_configs_limit_groups_and_group_configs_override_them() {
    let node_dir = node_dir()
        .with("group.consumer.max.size", "1")
        .with("group.consumer.max.heartbeat.interval.ms", "400")
        .with("group.consumer.max.session.timeout.ms", "2000")
        .with("group.consumer.assignors", "range");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    wait_for_coordinator(&mut wire);
    let first = join(&mut wire, "a", None);
    assert_eq!(first.error_code, 0, "{:?}", first.error_message);
    assert_eq!(first.heartbeat_interval_ms, 100);
    let error_code = |response: ConsumerGroupHeartbeatResponse| response.error_code;
    let full = join(&mut wire, "b", None);
    assert_eq!(error_code(full), ErrorCode::GroupMaxSizeReached.code());
    let unknown = join(&mut wire, "a", Some("uniform"));
    assert_eq!(error_code(unknown), ErrorCode::UnsupportedAssignor.code());

    let set = |name: &str, value: &str| AlterableConfig {
        name: Str::copy(name),
        config_operation: 0,
        value: Some(Str::copy(value)),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: GROUP.into(),
            configs: vec![
                set("consumer.heartbeat.interval.ms", "300"),
                set("consumer.session.timeout.ms", "600"),
                set("consumer.assignment.interval.ms", "10"),
            ],
        }],
        validate_only: false,
    };
    let altered = wire.call(&request, 1);
    assert_eq!(
        altered.responses[0].error_code, 0,
        "{:?}",
        altered.responses[0].error_message
    );
    let deadline = Instant::now() + TIMEOUT;
    while join(&mut wire, "a", None).heartbeat_interval_ms != 300 {
        assert!(
            Instant::now() < deadline,
            "the group's interval is not told"
        );
        thread::sleep(Duration::from_millis(20));
    }
    // It stops sending heartbeats, so another member can join once its session expires.
    while error_code(join(&mut wire, "b", None)) != 0 {
        assert!(Instant::now() < deadline, "the session does not end");
        thread::sleep(Duration::from_millis(20));
    }
}

// Sees: group.coordinator.rebalance.protocols
#[test]
fn the_consumer_protocol_can_be_disabled() {
    let node_dir = NodeDir::new().with("group.coordinator.rebalance.protocols", "classic");
    let node = node_dir.start();
    let refused = join(&mut Wire::connect(&node.address), "a", None);
    assert_eq!(refused.error_code, ErrorCode::UnsupportedVersion.code());
}
