//! Requests that multiply two of their inputs, or leave state that no record limits, on a node with 256 MiB.

use milena_base::{BytePool, ErrorCode};
use milena_broker::mailbox::Action;
use milena_broker::monitoring::metrics::report_refusals;
use milena_broker::settings::MemoryBudget;
use milena_protocol::streams_group_heartbeat_request::{Subtopology, TaskOffset, Topology};
use milena_protocol::*;
use milena_testkit::{peak_memory, retained_memory};

use crate::keys::{BROKER_LISTENER, CONTROLLER_LISTENER, create_topic_on, set_config};
use crate::memory::first_produce_request;
use crate::test_node::TestNode;

const MIB: usize = 1 << 20;
const PARTITIONS: i32 = 100;
const CONFIG: &str = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
    share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
    share.coordinator.state.topic.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
    transaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1\n\
    group.streams.initial.rebalance.delay.ms=0\n";

fn start() -> TestNode {
    prepare(TestNode::start_with_budget(CONFIG, MemoryBudget(256 << 20)))
}

/// For tests that write much, because the files of a simulated disk would count as memory.
fn start_on_real_disk() -> TestNode {
    prepare(TestNode::start(CONFIG))
}

/// The pools that the doctor would report, each with its largest holder.
pub(crate) fn refusing_pools(node: &mut TestNode) -> Vec<String> {
    report_refusals(&node.parts.broker, &BytePool::new(0), node.now.mono);
    let pools = call(node, 4, &DescribeLogDirsRequest::default()).refusing_pools;
    Vec::from_iter(pools.into_iter().map(|pool| {
        let holder = pool.largest_holder.unwrap_or_default();
        format!("{}: {} {holder}", pool.name, pool.holder_kind)
    }))
}

fn prepare(mut node: TestNode) -> TestNode {
    create_topic_on(&mut node, "t", PARTITIONS, &[1]);
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest {
            key: "g".into(),
            key_type,
            ..Default::default()
        };
        call(&mut node, 3, &request);
    }
    node.advance_ms(1000);
    node
}

fn call<R: Request>(node: &mut TestNode, version: i16, request: &R) -> R::Response {
    let connection = node.connect();
    node.request(connection, version, request)
}

/// Checks the peak memory of a request, and that another client is served afterwards.
#[track_caller]
fn call_within<R: Request>(
    node: &mut TestNode,
    mib: usize,
    version: i16,
    request: &R,
) -> R::Response {
    let mut response = None;
    let peak = peak_memory(|| response = Some(call(node, version, request)));
    assert!(peak.bytes as usize <= mib * MIB, "{peak:?}");
    let other = call(node, 8, &commit("other".into(), 1));
    assert_eq!(other.topics[0].partitions[0].error_code, 0);
    response.unwrap()
}

#[track_caller]
fn assert_retains_at_most(mib: usize, work: impl FnOnce()) {
    let bytes = retained_memory(work);
    assert!(bytes <= (mib * MIB) as i64, "{bytes} bytes");
}

fn long_id(number: usize) -> Str {
    format!("{}{number}", "x".repeat(32_000)).into()
}

fn commit(group_id: Str, repeats: usize) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id,
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit_request::OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![Default::default(); repeats],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn streams_join(group_id: Str, ids: impl Iterator<Item = Str>) -> StreamsGroupHeartbeatRequest {
    let subtopologies = ids.map(|subtopology_id| Subtopology {
        subtopology_id,
        source_topics: vec!["t".into()],
        ..Default::default()
    });
    StreamsGroupHeartbeatRequest {
        group_id,
        member_id: "m".into(),
        process_id: Some("p".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies: subtopologies.collect(),
        }),
        ..Default::default()
    }
}

fn numbers(count: usize) -> impl Iterator<Item = Str> {
    (0..count).map(|number| number.to_string().into())
}

fn task_offsets(ids: impl Iterator<Item = Str>) -> Vec<TaskOffset> {
    let offsets = ids.flat_map(|id| {
        (0..PARTITIONS).map(move |partition| TaskOffset {
            subtopology_id: id.clone(),
            partition,
            offset: 1,
        })
    });
    offsets.collect()
}

#[test]
fn streams_tasks_are_counted_before_they_are_built() {
    let node = &mut start();
    let response = call_within(node, 4, 0, &streams_join("g".into(), numbers(700)));
    assert_eq!(
        response.error_code,
        ErrorCode::StreamsInvalidTopology.code()
    );
    assert_eq!(
        call(node, 0, &streams_join("g".into(), numbers(2))).error_code,
        0
    );
}

#[test]
fn a_failed_streams_join_leaves_no_topology() {
    let node = &mut start();
    assert_retains_at_most(1, || {
        for group in numbers(3) {
            let response = call(node, 0, &streams_join(group, (0..40).map(long_id)));
            assert_ne!(response.error_code, 0);
        }
    });
}

#[test]
fn task_offsets_share_the_id_of_their_subtopology() {
    let node = &mut start();
    let mut request = streams_join("g".into(), (0..1).map(long_id));
    request.task_offsets = Some(task_offsets((0..1).map(long_id)));
    assert_retains_at_most(1, || assert_eq!(call(node, 0, &request).error_code, 0));
}

#[test]
fn task_offsets_beyond_their_pool_are_ignored() {
    let node = &mut start();
    let mut request = streams_join("g".into(), numbers(50));
    call(node, 0, &request);
    request.task_end_offsets = Some(task_offsets(numbers(50)));
    assert_retains_at_most(9, || {
        for member_id in numbers(30) {
            request.member_id = member_id;
            assert_eq!(call(node, 0, &request).error_code, 0);
        }
    });
}

fn classic_join(group_id: Str, metadata_bytes: usize) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id,
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![join_group_request::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: vec![0; metadata_bytes].into(),
        }],
        ..Default::default()
    }
}

#[test]
fn classic_members_rejoin_while_others_fill_the_pool() {
    let node = &mut start();
    let connection = node.connect();
    let flood = |node: &mut TestNode, group: Str| {
        let request = classic_join(group, MIB);
        (0..12).for_each(|_| _ = node.send(connection, 3, &request));
        node.clear_results();
    };
    let member = call(node, 3, &classic_join("g".into(), 10));
    assert_eq!(member.error_code, 0);

    assert_retains_at_most(30, || (0..5).for_each(|_| flood(node, "flood".into())));
    let refused = call(node, 3, &classic_join("g".into(), MIB));
    assert_eq!(
        refused.error_code,
        ErrorCode::CoordinatorNotAvailable.code()
    );
    let mut rejoin = classic_join("g".into(), MIB);
    rejoin.member_id = member.member_id;
    assert_eq!(call(node, 3, &rejoin).error_code, 0);

    assert_eq!(refusing_pools(node), ["classic_members: group flood"]);
}

#[test]
fn pending_member_ids_count_until_they_expire() {
    let node = &mut prepare(TestNode::start_with_budget(CONFIG, MemoryBudget(64 << 20)));
    let is_pending = |node: &mut TestNode, group: &'static str| {
        call(node, 4, &classic_join(group.into(), 0)).error_code
            == ErrorCode::MemberIdRequired.code()
    };
    let accepted = (0..9000).take_while(|_| is_pending(node, "g")).count();
    assert!((6000..7200).contains(&accepted), "{accepted}");
    node.advance_ms(61_000);
    assert!(is_pending(node, "g"));
}

#[test]
fn a_regular_expression_is_kept_as_text() {
    let node = &mut start();
    assert_retains_at_most(1, || {
        for group_id in numbers(5) {
            let request = ConsumerGroupHeartbeatRequest {
                subscribed_topic_regex: Some(format!("{group_id}{}", "a".repeat(9000)).into()),
                group_id,
                member_id: "m".into(),
                rebalance_timeout_ms: 60_000,
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            };
            assert_eq!(call(node, 1, &request).error_code, 0);
            node.advance_ms(100);
        }
    });
}

fn join_and_leave_share_group(node: &mut TestNode, group_id: &Str) {
    for member_epoch in [0, -1] {
        let request = ShareGroupHeartbeatRequest {
            group_id: group_id.clone(),
            member_id: "m".into(),
            member_epoch,
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        assert_eq!(call(node, 1, &request).error_code, 0);
        node.advance_ms(3000);
    }
}

#[test]
fn share_partitions_share_the_id_of_their_group() {
    let node = &mut start_on_real_disk();
    join_and_leave_share_group(node, &"g".into());
    let peak = peak_memory(|| join_and_leave_share_group(node, &long_id(0)));
    assert!(peak.bytes < 2 << 20, "{peak:?}");
}

#[test]
fn the_share_offsets_of_a_repeated_topic_are_deleted_once() {
    let node = &mut start();
    join_and_leave_share_group(node, &"g".into());
    let topic = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
    };
    let request = DeleteShareGroupOffsetsRequest {
        group_id: "g".into(),
        topics: vec![topic; 100],
    };
    let response = call_within(node, 1, 0, &request);
    assert_eq!(response.responses[0].error_code, 0);
}

#[test]
fn an_offset_commit_is_encoded_within_the_budget() {
    let response = call_within(&mut start(), 20, 8, &commit(long_id(0), 1500));
    assert_ne!(response.topics[0].partitions[0].error_code, 0);
}

#[test]
fn tombstones_are_encoded_one_batch_at_a_time() {
    let node = &mut start_on_real_disk();
    for group in 0..3 {
        for partition in 0..PARTITIONS {
            let mut request = commit(long_id(group), 1);
            request.topics[0].partitions[0].partition_index = partition;
            call(node, 8, &request);
        }
    }
    let request = DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 5000,
        ..Default::default()
    };
    let peak = peak_memory(|| {
        call(node, 4, &request);
        node.advance_ms(100);
    });
    assert!(peak.bytes < 5 << 20, "{peak:?}");
}

#[test]
fn config_records_are_encoded_only_up_to_a_batch() {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let settings = [
        ("session.timeout", "50000"),
        ("heartbeat.interval", "6000"),
        ("assignment.interval", "2000"),
    ];
    let configs = ["consumer", "share", "streams"]
        .into_iter()
        .flat_map(|kind| {
            settings.map(|(key, value)| AlterableConfig {
                name: format!("{kind}.{key}.ms").into(),
                config_operation: 0,
                value: Some(value.into()),
            })
        });
    let resources = (0..100).map(|group| AlterConfigsResource {
        resource_type: 32,
        resource_name: long_id(group),
        configs: configs.clone().collect(),
    });
    let request = IncrementalAlterConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    };
    let response = call_within(&mut start(), 40, 1, &request);
    assert_eq!(
        response.responses[0].error_code,
        ErrorCode::PolicyViolation.code()
    );
}

#[test]
fn repeated_appends_copy_their_list_once() {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    const KEY: &str = "leader.replication.throttled.replicas";
    let node = &mut start();
    let connection = node.connect();
    let replicas = Vec::from_iter((0..4000).map(|partition| format!("{partition}:1")));
    set_config(node, connection, 2, "t", KEY, replicas.join(","));

    let append = AlterableConfig {
        name: KEY.into(),
        config_operation: 2,
        value: Some("0:2".into()),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: "t".into(),
            configs: vec![append; 2000],
        }],
        ..Default::default()
    };
    node.listener = CONTROLLER_LISTENER;
    let peak = peak_memory(|| assert_eq!(call(node, 1, &request).responses[0].error_code, 0));
    assert!(peak.bytes < 8 << 20, "{peak:?}");

    node.listener = BROKER_LISTENER;
    let other = call(node, 8, &commit("other".into(), 1));
    assert_eq!(other.topics[0].partitions[0].error_code, 0);
}

#[test]
fn a_repeated_partition_is_added_to_a_transaction_once() {
    let node = &mut start();
    let name: &str = "n".repeat(200).leak();
    create_topic_on(node, name, 1, &[1]);
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "id".into(),
        v3_and_below_topics: vec![add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: vec![0; 30_000],
        }],
        ..Default::default()
    };
    call_within(node, 3, 3, &request);
}

#[test]
fn only_the_first_failed_partitions_have_a_message() {
    let node = &mut start();
    let request = ElectLeadersRequest {
        topic_partitions: Some(vec![elect_leaders_request::TopicPartitions {
            topic: long_id(0),
            partitions: vec![0; 60_000],
        }]),
        ..Default::default()
    };
    let response = call_within(node, 24, 2, &request);
    let results = &response.replica_election_results[0].partition_result;
    assert!(results[0].error_message.is_some() && results[59_999].error_code != 0);

    let request = AlterPartitionReassignmentsRequest {
        topics: vec![alter_partition_reassignments_request::ReassignableTopic {
            name: long_id(0),
            partitions: vec![Default::default(); 60_000],
        }],
        ..Default::default()
    };
    call_within(node, 24, 0, &request);
}

#[test]
fn validated_topics_share_the_text_of_their_configs() {
    let topics = numbers(1000).map(|name| create_topics_request::CreatableTopic {
        name,
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    });
    let request = CreateTopicsRequest {
        topics: topics.collect(),
        validate_only: true,
        ..Default::default()
    };
    call_within(&mut start(), 4, 4, &request);
}

#[test]
fn the_settings_of_groups_with_long_ids_are_not_cached() {
    let node = &mut start();
    assert_retains_at_most(1, || {
        for group in 0..100 {
            let twice = numbers(1).chain(numbers(1));
            assert_ne!(
                call(node, 0, &streams_join(long_id(group), twice)).error_code,
                0
            );
        }
    });
}

fn consumer_join(group_id: Str, member_id: Str, topics: Vec<Str>) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id,
        member_id,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// Joins new groups until the pool for members refuses one, and returns the node.
#[track_caller]
fn fill_with_members(join: impl Fn(&mut TestNode, Str) -> i16) -> TestNode {
    let mut node = prepare(TestNode::start_with_budget(CONFIG, MemoryBudget(64 << 20)));
    let error = numbers(60)
        .map(|group| join(&mut node, group))
        .find(|code| *code != 0);
    assert_eq!(error, Some(ErrorCode::CoordinatorNotAvailable.code()));
    assert_eq!(join(&mut node, "0".into()), 0, "a member rejoins");
    node
}

pub fn pool_bytes(node: &TestNode, name: &str) -> u64 {
    let pools = milena_broker::monitoring::metrics::broker_pools(&node.parts.broker);
    pools.iter().find(|it| it.name == name).unwrap().used_bytes
}

#[test]
fn consumer_members_count_until_they_expire() {
    let join = |group, member| consumer_join(group, member, (0..25).map(long_id).collect());
    let node =
        &mut fill_with_members(|node, group| call(node, 1, &join(group, "m".into())).error_code);
    let same_topics = join("0".into(), "second".into());
    assert_eq!(call(node, 1, &same_topics).error_code, 0);
    node.advance_ms(61_000);
    assert_eq!(pool_bytes(node, "group_members"), 0);
}

#[test]
fn share_members_count_until_they_expire() {
    let node = &mut fill_with_members(|node, group_id| {
        let request = ShareGroupHeartbeatRequest {
            group_id,
            member_id: "m".into(),
            subscribed_topic_names: Some((0..25).map(long_id).collect()),
            ..Default::default()
        };
        call(node, 1, &request).error_code
    });
    node.advance_ms(61_000);
    assert_eq!(pool_bytes(node, "group_members"), 0);
}

#[test]
fn the_tasks_of_all_streams_groups_share_a_pool() {
    let node = &mut fill_with_members(|node, group| {
        call(node, 0, &streams_join(group, numbers(30))).error_code
    });
    node.advance_ms(61_000);
    let groups_names = numbers(60).collect();
    call(node, 2, &DeleteGroupsRequest { groups_names });
    assert_eq!(pool_bytes(node, "group_members"), 0);
}

#[test]
fn the_descriptions_of_topologies_are_counted() {
    use streams_group_topology_description_update_request::TopologyDescriptionSubtopology;
    let node = &mut prepare(TestNode::start_with_budget(CONFIG, MemoryBudget(64 << 20)));
    let describe = |group_id: Str| {
        assert_eq!(
            call(node, 0, &streams_join(group_id.clone(), numbers(1))).error_code,
            0
        );
        let mut request = StreamsGroupTopologyDescriptionUpdateRequest {
            group_id,
            member_id: "m".into(),
            ..Default::default()
        };
        let parts = (0..15).map(|index| TopologyDescriptionSubtopology {
            subtopology_id: long_id(index),
            nodes: Vec::new(),
        });
        request.topology_description.subtopologies = parts.collect();
        call(node, 0, &request).error_code
    };
    let codes = numbers(70).map(describe);
    let (accepted, error) = codes.enumerate().find(|(_, code)| *code != 0).unwrap();
    assert!(accepted > 0);
    assert_eq!(
        error,
        ErrorCode::StreamsTopologyDescriptionUpdateFailed.code()
    );
}

#[test]
fn different_subscriptions_with_a_regular_expression_are_limited() {
    let node = &mut prepare(TestNode::start_with_budget(CONFIG, MemoryBudget(64 << 20)));
    create_numbered_topics(node, 300, 1);
    let mut join = |member: Str, topic: Str| {
        let mut request = consumer_join("g".into(), member, vec![topic]);
        request.subscribed_topic_regex = Some(".*".into());
        call(node, 1, &request).error_code
    };
    let error = numbers(400)
        .map(|id| join(id.clone(), id))
        .find(|code| *code != 0);
    assert_eq!(error, Some(ErrorCode::CoordinatorNotAvailable.code()));
    assert_eq!(join("same".into(), "0".into()), 0);
    assert_eq!(refusing_pools(node), ["regex_subscriptions: group g"]);
}

fn create_numbered_topics(node: &mut TestNode, count: usize, num_partitions: i32) {
    let topics = numbers(count).map(|name| create_topics_request::CreatableTopic {
        name,
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    });
    let request = CreateTopicsRequest {
        topics: topics.collect(),
        timeout_ms: 5000,
        ..Default::default()
    };
    call(node, 4, &request);
    node.advance_ms(1000);
}

#[test]
fn the_source_partitions_of_streams_endpoints_are_counted() {
    let node = &mut start();
    create_numbered_topics(node, 20, 20);
    let mut request = streams_join("g".into(), numbers(700));
    for subtopology in &mut request.topology.as_mut().unwrap().subtopologies {
        subtopology.source_topics = numbers(20).collect();
    }
    let response = call_within(node, 16, 0, &request);
    assert_eq!(
        response.error_code,
        ErrorCode::StreamsInvalidTopology.code()
    );
}

#[test]
fn a_classic_group_keeps_no_copy_of_its_topic_names() {
    let node = &mut start();
    let subscription = ConsumerProtocolSubscription {
        topics: numbers(50_000).collect(),
        ..Default::default()
    };
    let mut request = classic_join("g".into(), 0);
    request.protocols[0].metadata = encode_versioned(&subscription, 0).unwrap();
    assert_retains_at_most(1, || assert_eq!(call(node, 3, &request).error_code, 0));
}

#[test]
fn classic_assignments_count_until_their_members_expire() {
    let config = format!("{CONFIG}group.initial.rebalance.delay.ms=0\n");
    let node = &mut prepare(TestNode::start_with_budget(&config, MemoryBudget(64 << 20)));
    let joins = numbers(12).map(|id| (call(node, 3, &classic_join(id.clone(), 0)), id));
    let mut joins = Vec::from_iter(joins).into_iter();
    let mut assign = |bytes: usize| {
        let (joined, group_id) = joins.next().unwrap();
        let request = SyncGroupRequest {
            group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: vec![sync_group_request::SyncGroupRequestAssignment {
                member_id: joined.member_id,
                assignment: vec![0; bytes].into(),
            }],
            ..Default::default()
        };
        call(node, 3, &request).error_code
    };
    // The ninth takes a part of the last eighth, because its member is admitted.
    assert_eq!([900_000; 9].map(&mut assign), [0; 9]);
    assert_eq!(assign(900_000), ErrorCode::CoordinatorNotAvailable.code());
    assert_eq!(assign(100), 0);
    node.advance_ms(61_000);
    assert_eq!(pool_bytes(node, "classic_members"), 0);
}

#[test]
fn the_heterogeneous_assignor_does_not_list_each_member_for_each_topic() {
    use milena_group::assignor::{Assignor, GroupSpec, MemberSpec};
    let mut prng = milena_base::Prng::new(1);
    let topics: std::sync::Arc<[_]> = (0..1000)
        .map(|_| milena_base::Uuid::random(&mut prng))
        .collect();
    let members = numbers(500).map(|id| MemberSpec {
        id,
        instance_id: None,
        topics: topics.clone(),
        target: Default::default(),
    });
    let group = GroupSpec {
        members: members.collect(),
        is_homogeneous: false,
        partition_count: &|_| 1,
        is_assigned: &|_, _| false,
    };
    let peak = peak_memory(|| _ = Assignor::Uniform.assign(&group));
    assert!(peak.bytes < 2 << 20, "{peak:?}");
}

#[test]
fn parked_fetches_keep_no_long_rack() {
    let selector =
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let node = &mut prepare(TestNode::start(&format!("{CONFIG}{selector}")));
    let request = FetchRequest {
        rack_id: long_id(0),
        session_epoch: -1,
        min_bytes: 1,
        max_wait_ms: 60_000,
        topics: vec![fetch_request::FetchTopic {
            topic: "t".into(),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    assert_retains_at_most(1, || {
        (0..100).for_each(|_| _ = node.send(connection, 11, &request))
    });
    assert!(pool_bytes(node, "parked_fetches") > 0);
}

#[test]
fn batches_that_wait_for_their_coordinator_do_not_stop_other_producers() {
    let node = &mut start();
    node.holds = |action| matches!(action, Action::Transactions(_));
    let value = vec![0; 1_000_000];
    let transactional = |id| first_produce_request(Some("app".into()), (id, 0), &value);
    for id in 0..9 {
        let connection = node.connect();
        node.send(connection, 9, &transactional(id));
    }

    let mut error_of = |request: ProduceRequest| {
        call(node, 9, &request).responses[0].partition_responses[0].error_code
    };
    assert_eq!(
        error_of(transactional(9)),
        ErrorCode::NotEnoughReplicas.code()
    );
    assert_eq!(error_of(first_produce_request(None, (10, 0), &value)), 0);

    assert_eq!(
        refusing_pools(node),
        ["unverified_batches: transactional id app"]
    );

    node.holds = |_| false;
    while node.run_held() {}
    node.advance_ms(1000);
    assert_eq!(pool_bytes(node, "unverified_batches"), 0);
}

fn idempotent_init_request() -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    }
}

/// A node that has used up its block of producer ids, and gets no further one.
fn start_without_producer_ids() -> TestNode {
    let mut node = start();
    node.holds = |action| matches!(action, Action::Quorum(_));
    for _ in 0..1000 {
        assert_eq!(call(&mut node, 4, &idempotent_init_request()).error_code, 0);
    }
    node
}

#[test]
fn only_so_many_producers_wait_for_their_ids() {
    let node = &mut start_without_producer_ids();
    let request = idempotent_init_request();
    let connection = node.connect();
    (0..10_000).for_each(|_| _ = node.send(connection, 4, &request));
    assert_eq!(
        call(node, 4, &request).error_code,
        ErrorCode::CoordinatorLoadInProgress.code()
    );
    let other = call(node, 8, &commit("other".into(), 1));
    assert_eq!(other.topics[0].partitions[0].error_code, 0);
}

#[test]
fn only_so_many_transactional_producers_wait_for_their_ids() {
    let node = &mut start_without_producer_ids();
    let request = InitProducerIdRequest {
        transactional_id: Some("app".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let connection = node.connect();
    for _ in 0..10_000 {
        let sequence = node.send(connection, 4, &request);
        assert!(node.response_bytes(connection, sequence).is_none());
    }
    assert_eq!(
        call(node, 4, &request).error_code,
        ErrorCode::CoordinatorLoadInProgress.code()
    );
    let other = call(node, 8, &commit("other".into(), 1));
    assert_eq!(other.topics[0].partitions[0].error_code, 0);
}

#[test]
fn filters_that_repeat_a_long_acl_are_rejected() {
    let keys = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
        super.users=User:ANONYMOUS\n";
    let node = &mut prepare(TestNode::start(&format!("{CONFIG}{keys}")));
    let creations = vec![create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: long_id(0),
        resource_pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    }];
    let created = call(node, 3, &CreateAclsRequest { creations });
    assert_eq!(created.results[0].error_code, 0);

    let any = delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let filters = vec![any; 1000];
    let response = call_within(node, 8, 3, &DeleteAclsRequest { filters });
    assert_eq!(
        response.filter_results[0].error_code,
        ErrorCode::InvalidRequest.code()
    );
}
