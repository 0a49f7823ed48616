//! Tests streams groups on a complete node, including the creation of internal topics.

use milena_protocol::streams_group_heartbeat_request::{
    KeyValue, Subtopology, TopicInfo, Topology,
};
use milena_protocol::streams_group_heartbeat_response::TaskIds;
use milena_protocol::{
    CreateTopicsRequest, DescribeConfigsRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, MetadataRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, create_topics_request, describe_configs_request,
    incremental_alter_configs_request, metadata_request,
};

use crate::test_node::TestNode;
use milena_broker::requests::ConnectionId;

const BASE_CONFIG: &str = "offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.streams.initial.rebalance.delay.ms=0
group.streams.assignment.interval.ms=0
";

/// Reads `in`, writes `counts` to a changelog that is compacted.
fn topology(source: &'static str) -> Topology {
    let changelog = TopicInfo {
        name: "app-counts-changelog".into(),
        topic_configs: vec![KeyValue {
            key: "cleanup.policy".into(),
            value: "compact".into(),
        }],
        ..TopicInfo::default()
    };
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        state_changelog_topics: vec![changelog],
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        subtopologies: vec![subtopology],
    }
}

fn heartbeat(
    node: &mut TestNode,
    epoch: i32,
    source: &'static str,
) -> StreamsGroupHeartbeatResponse {
    heartbeat_as(node, "m", epoch, source)
}

/// A heartbeat of a member that is a process by itself.
fn heartbeat_as(
    node: &mut TestNode,
    member: &'static str,
    epoch: i32,
    source: &'static str,
) -> StreamsGroupHeartbeatResponse {
    let is_join = epoch == 0;
    let request = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: member.into(),
        process_id: is_join.then(|| member.into()),
        member_epoch: epoch,
        rebalance_timeout_ms: if is_join { 10_000 } else { -1 },
        topology: is_join.then(|| topology(source)),
        active_tasks: is_join.then(Vec::new),
        standby_tasks: is_join.then(Vec::new),
        warmup_tasks: is_join.then(Vec::new),
        ..Default::default()
    };
    let connection = node.connect();
    node.request(connection, 1, &request)
}

/// A node with the topic `in` of two partitions, and a coordinator.
fn start(extra: &str) -> (TestNode, ConnectionId) {
    let mut node = TestNode::start(&format!("{BASE_CONFIG}{extra}"));
    let connection = node.connect();
    let create = CreateTopicsRequest {
        topics: vec![create_topics_request::CreatableTopic {
            name: "in".into(),
            num_partitions: 2,
            replication_factor: 1,
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert_eq!(node.request(connection, 7, &create).topics[0].error_code, 0);
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["app".into()],
        ..Default::default()
    };
    node.request(connection, 4, &find);
    node.advance_ms(2000);
    (node, connection)
}

// Sees: group.streams.initial.rebalance.delay.ms
#[test]
fn tasks_are_assigned_once_internal_topics_are_created() {
    let (mut node, connection) = start("");
    let rejected = heartbeat(&mut node, 0, "__consumer_offsets");
    assert_eq!(rejected.error_code, 130, "{rejected:?}");
    let joined = heartbeat(&mut node, 0, "in");
    assert_eq!(joined.error_code, 0, "{joined:?}");
    assert_eq!(joined.status.unwrap()[0].status_code, 3);
    node.advance_ms(2000);
    let assigned = heartbeat(&mut node, joined.member_epoch, "in");
    let all_tasks = TaskIds {
        subtopology_id: "0".into(),
        partitions: vec![0, 1],
    };
    assert_eq!(
        assigned.active_tasks,
        Some(vec![all_tasks]),
        "{:?}",
        assigned.status
    );
    let changelog = metadata_request::MetadataRequestTopic {
        name: Some("app-counts-changelog".into()),
        ..Default::default()
    };
    let metadata = MetadataRequest {
        topics: Some(vec![changelog]),
        ..Default::default()
    };
    let found = node.request(connection, 12, &metadata);
    assert_eq!(found.topics[0].partitions.len(), 2);
    let configs = DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: 2,
            resource_name: "app-counts-changelog".into(),
            configuration_keys: Some(vec!["cleanup.policy".into()]),
        }],
        ..Default::default()
    };
    let found = node.request(connection, 4, &configs);
    let policy = found.results[0].configs[0].value.as_deref();
    assert_eq!(policy, Some("compact"));
}

/// Sets a key of the group; the error code.
fn configure_group(node: &mut TestNode, key: &'static str, value: &'static str) -> i16 {
    let config = incremental_alter_configs_request::AlterableConfig {
        name: key.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 32,
            resource_name: "app".into(),
            configs: vec![config],
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let response = node.request(connection, 1, &request);
    node.advance_ms(100);
    response.responses[0].error_code
}

fn statuses(response: &StreamsGroupHeartbeatResponse) -> Vec<i8> {
    let all = response.status.iter().flatten();
    all.map(|status| status.status_code).collect()
}

const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;
const GROUP_MAX_SIZE_REACHED: i16 = 81;
const INVALID_CONFIG: i16 = 40;

// Sees: group.streams.heartbeat.interval.ms, group.streams.acceptable.recovery.lag
// Sees: group.streams.task.offset.interval.ms, group.streams.rack.aware.assignment.tags
// Sees: group.streams.num.standby.replicas, group.streams.max.size, group:streams.heartbeat.interval.ms
// Sees: group:streams.task.offset.interval.ms, group:streams.acceptable.recovery.lag
// Sees: group:streams.rack.aware.assignment.tags
#[test]
fn heartbeat_responses_reflect_broker_and_group_configs() {
    let (mut node, _) = start(
        "group.streams.assignors=sticky
group.streams.heartbeat.interval.ms=6000
group.streams.acceptable.recovery.lag=77
group.streams.task.offset.interval.ms=20000
group.streams.rack.aware.assignment.tags=zone
group.streams.num.standby.replicas=1
group.streams.max.size=2
",
    );
    let first = heartbeat(&mut node, 0, "in");
    assert_eq!(first.error_code, 0, "{first:?}");
    let response = [first.heartbeat_interval_ms, first.task_offset_interval_ms];
    assert_eq!(
        (response, first.acceptable_recovery_lag),
        ([6000, 20_000], 77)
    );
    assert!(statuses(&first).contains(&MISSING_CLIENT_TAGS), "{first:?}");
    let second = heartbeat_as(&mut node, "n", 0, "in");
    assert_eq!(
        heartbeat_as(&mut node, "o", 0, "in").error_code,
        GROUP_MAX_SIZE_REACHED
    );
    node.advance_ms(2000);
    // Each stateful task is active on one member and has a standby on the other.
    let (mut standbys, mut epochs) = (0, [first.member_epoch, second.member_epoch]);
    for _ in 0..4 {
        for (member, epoch) in ["m", "n"].into_iter().zip(&mut epochs) {
            let response = heartbeat_as(&mut node, member, *epoch, "in");
            *epoch = response.member_epoch;
            let standby = response.standby_tasks.into_iter().flatten();
            standbys += standby.map(|ids| ids.partitions.len()).sum::<usize>();
        }
        node.advance_ms(100);
    }
    assert!(standbys >= 2, "{standbys}");

    for (key, value) in [
        ("streams.heartbeat.interval.ms", "7000"),
        ("streams.task.offset.interval.ms", "30000"),
        ("streams.acceptable.recovery.lag", "78"),
        ("streams.rack.aware.assignment.tags", ""),
        ("streams.assignor.name", "sticky"),
        ("streams.num.standby.replicas", "0"),
    ] {
        assert_eq!(configure_group(&mut node, key, value), 0, "{key}");
    }
    let response = heartbeat(&mut node, epochs[0], "in");
    let intervals = [
        response.heartbeat_interval_ms,
        response.task_offset_interval_ms,
    ];
    assert_eq!(
        (intervals, response.acceptable_recovery_lag),
        ([7000, 30_000], 78)
    );
    assert!(
        !statuses(&response).contains(&MISSING_CLIENT_TAGS),
        "{response:?}"
    );
}

// Sees: group.streams.session.timeout.ms, group:streams.session.timeout.ms
#[test]
fn a_silent_member_frees_its_slot_after_the_session_timeout() {
    let (mut node, _) = start("group.streams.session.timeout.ms=50000\ngroup.streams.max.size=1\n");
    assert_eq!(heartbeat(&mut node, 0, "in").error_code, 0);
    node.advance_ms(49_000);
    assert_eq!(
        heartbeat_as(&mut node, "n", 0, "in").error_code,
        GROUP_MAX_SIZE_REACHED
    );
    node.advance_ms(2000);
    assert_eq!(
        configure_group(&mut node, "streams.session.timeout.ms", "46000"),
        0
    );
    assert_eq!(heartbeat_as(&mut node, "n", 0, "in").error_code, 0);
    node.advance_ms(45_000);
    assert_eq!(
        heartbeat(&mut node, 0, "in").error_code,
        GROUP_MAX_SIZE_REACHED
    );
    node.advance_ms(2000);
    assert_eq!(heartbeat(&mut node, 0, "in").error_code, 0);
}

// Sees: group:streams.initial.rebalance.delay.ms, group:streams.assignment.interval.ms
#[test]
fn assignments_are_delayed_as_the_group_configs_specify() {
    let (mut node, _) = start("");
    for (key, value) in [
        ("streams.initial.rebalance.delay.ms", "4000"),
        ("streams.assignment.interval.ms", "9000"),
    ] {
        assert_eq!(configure_group(&mut node, key, value), 0, "{key}");
    }
    let first = heartbeat(&mut node, 0, "in");
    node.advance_ms(3000);
    let delayed = heartbeat(&mut node, first.member_epoch, "in");
    assert!(
        statuses(&delayed).contains(&ASSIGNMENT_DELAYED),
        "{delayed:?}"
    );
    node.advance_ms(2000);
    let assigned = heartbeat(&mut node, delayed.member_epoch, "in");
    assert!(assigned.active_tasks.is_some_and(|tasks| !tasks.is_empty()));
    let second = heartbeat_as(&mut node, "n", 0, "in");
    assert_eq!(second.member_epoch, assigned.member_epoch);
    // The status would make the first member pause its tasks.
    let running = heartbeat(&mut node, assigned.member_epoch, "in");
    assert_eq!(running.member_epoch, assigned.member_epoch);
    assert!(!statuses(&running).contains(&ASSIGNMENT_DELAYED));
    node.advance_ms(9000);
    let second = heartbeat_as(&mut node, "n", second.member_epoch, "in");
    assert!(second.member_epoch > assigned.member_epoch, "{second:?}");
}

// Sees: group.streams.assignment.interval.ms, group:streams.num.standby.replicas
#[test]
fn standby_tasks_are_assigned_after_the_brokers_assignment_interval() {
    let (mut node, _) = start("group.streams.assignment.interval.ms=9000\n");
    let key = "streams.num.standby.replicas";
    assert_eq!(configure_group(&mut node, key, "1"), 0);
    heartbeat(&mut node, 0, "in");
    node.advance_ms(8000);
    let delayed = heartbeat_as(&mut node, "n", 0, "in");
    assert_eq!(delayed.standby_tasks, Some(Vec::new()));
    node.advance_ms(1100);
    let assigned = heartbeat_as(&mut node, "n", delayed.member_epoch, "in");
    let standby = assigned.standby_tasks.unwrap_or_default();
    assert_eq!(standby.len(), 1, "{standby:?}");
}

// Sees: group.streams.min.assignment.interval.ms, group.streams.max.assignment.interval.ms
// Sees: group.streams.min.heartbeat.interval.ms, group.streams.max.heartbeat.interval.ms
// Sees: group.streams.min.session.timeout.ms, group.streams.max.session.timeout.ms
// Sees: group.streams.min.task.offset.interval.ms, group.streams.max.standby.replicas
// Sees: group.share.min.delivery.count.limit, group.share.max.delivery.count.limit
// Sees: group.share.min.partition.max.record.locks, group.share.max.partition.max.record.locks
// Sees: group.share.min.record.lock.duration.ms, group.share.max.record.lock.duration.ms
#[test]
fn a_group_sets_its_keys_within_the_brokers_bounds() {
    let (mut node, _) = start(
        "group.streams.min.assignment.interval.ms=10
group.streams.max.assignment.interval.ms=2000
group.streams.min.heartbeat.interval.ms=4000
group.streams.max.heartbeat.interval.ms=8000
group.streams.min.session.timeout.ms=30000
group.streams.max.session.timeout.ms=70000
group.streams.min.task.offset.interval.ms=16000
group.streams.max.standby.replicas=1
group.streams.assignment.interval.ms=10
group.share.min.delivery.count.limit=3
group.share.max.delivery.count.limit=6
group.share.min.partition.max.record.locks=200
group.share.max.partition.max.record.locks=3000
group.share.min.record.lock.duration.ms=2000
group.share.max.record.lock.duration.ms=40000
",
    );
    for (key, valid, invalid) in [
        (
            "streams.assignment.interval.ms",
            ["10", "2000"],
            ["9", "2001"],
        ),
        (
            "streams.heartbeat.interval.ms",
            ["4000", "8000"],
            ["3999", "8001"],
        ),
        (
            "streams.session.timeout.ms",
            ["30000", "70000"],
            ["29999", "70001"],
        ),
        (
            "streams.task.offset.interval.ms",
            ["16000", "99999"],
            ["1", "15999"],
        ),
        ("streams.num.standby.replicas", ["0", "1"], ["2", "3"]),
        ("share.delivery.count.limit", ["3", "6"], ["2", "7"]),
        (
            "share.partition.max.record.locks",
            ["200", "3000"],
            ["199", "3001"],
        ),
        (
            "share.record.lock.duration.ms",
            ["2000", "40000"],
            ["1999", "40001"],
        ),
    ] {
        assert_eq!(
            valid.map(|value| configure_group(&mut node, key, value)),
            [0; 2],
            "{key}"
        );
        let rejected = invalid.map(|value| configure_group(&mut node, key, value));
        assert_eq!(rejected, [INVALID_CONFIG; 2], "{key}");
    }
}
