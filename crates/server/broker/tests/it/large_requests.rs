//! Requests with many elements, or with the same element many times.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_base::ErrorCode;
use milena_protocol::*;
use milena_testkit::peak_memory;

use crate::catch_up::ReadCounter;
use crate::test_node::TestNode;

const ELEMENTS: usize = 20_000;

/// A node with topic `t`, and a group coordinator.
fn start(partitions: i32) -> TestNode {
    let mut node =
        TestNode::start("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n");
    let topic = create_topics_request::CreatableTopic {
        name: "t".into(),
        num_partitions: partitions,
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    assert_eq!(send(&mut node, 7, &create).topics[0].error_code, 0);
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    send(&mut node, 6, &find);
    node.advance_ms(1000);
    node
}

fn send<R: Request>(node: &mut TestNode, version: i16, request: &R) -> R::Response {
    let connection = node.connect();
    node.request(connection, version, request)
}

fn unknown_names() -> impl Iterator<Item = Str> {
    (0..ELEMENTS).map(|number| format!("unknown-{number}").into())
}

#[test]
fn metadata_describes_a_repeated_topic_only_once() {
    const REPEATS: usize = 1000;
    let mut node = start(20);
    let topic = metadata_request::MetadataRequestTopic {
        name: Some("t".into()),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(vec![topic; REPEATS]),
        ..Default::default()
    };
    let peak = peak_memory(|| assert_eq!(send(&mut node, 12, &request).topics.len(), 1));
    assert!(
        peak.allocations < REPEATS as u64,
        "{} allocations",
        peak.allocations
    );
}

#[test]
fn offset_commit_joins_the_results_of_a_repeated_topic() {
    let mut node = start(1);
    let names = unknown_names().chain(std::iter::repeat_n("t".into(), ELEMENTS));
    let topics = names.map(|name| offset_commit_request::OffsetCommitRequestTopic {
        name,
        partitions: vec![Default::default()],
        ..Default::default()
    });
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        topics: topics.collect(),
        ..Default::default()
    };
    let topics = send(&mut node, 8, &request).topics;
    let (known, unknown) = topics.split_last().unwrap();
    assert_eq!((&*known.name, known.partitions.len()), ("t", ELEMENTS));
    assert!(
        unknown
            .iter()
            .map(|topic| topic.name.clone())
            .eq(unknown_names())
    );
}

#[test]
fn write_txn_markers_returns_each_topic_once() {
    let mut node = start(1);
    let topics = unknown_names().map(|name| write_txn_markers_request::WritableTxnMarkerTopic {
        name,
        partition_indexes: vec![0, 1],
        attempts: Vec::new(),
    });
    let markers = vec![write_txn_markers_request::WritableTxnMarker {
        topics: topics.collect(),
        ..Default::default()
    }];
    let response = send(&mut node, 1, &WriteTxnMarkersRequest { markers });
    let topics = &response.markers[0].topics;
    assert!(
        topics
            .iter()
            .map(|topic| topic.name.clone())
            .eq(unknown_names())
    );
    assert!(topics.iter().all(|topic| topic.partitions.len() == 2));
}

#[test]
fn a_repeated_milena_key_is_rejected() {
    let mut node = start(1);
    let config = incremental_alter_configs_request::AlterableConfig {
        name: "retention.on.full".into(),
        value: Some("true".into()),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: "t".into(),
            configs: vec![config; ELEMENTS],
        }],
        ..Default::default()
    };
    let responses = send(&mut node, 1, &request).responses;
    let codes: Vec<i16> = responses
        .iter()
        .map(|response| response.error_code)
        .collect();
    assert_eq!(codes, [ErrorCode::InvalidRequest.code()]);
}

#[test]
fn repeated_groups_transactions_and_producers_are_described_once() {
    let mut node = start(1);
    let groups = DescribeGroupsRequest {
        groups: vec!["g".into(); 3],
        ..Default::default()
    };
    assert_eq!(send(&mut node, 5, &groups).groups.len(), 1);

    let transactions = DescribeTransactionsRequest {
        transactional_ids: vec!["x".into(); 3],
    };
    assert_eq!(
        send(&mut node, 0, &transactions).transaction_states.len(),
        1
    );

    let topic = describe_producers_request::TopicRequest {
        name: "t".into(),
        partition_indexes: vec![0, 0],
    };
    let producers = DescribeProducersRequest {
        topics: vec![topic; 2],
        ..Default::default()
    };
    let topics = send(&mut node, 0, &producers).topics;
    assert_eq!(topics.iter().flat_map(|topic| &topic.partitions).count(), 1);
}

#[test]
fn repeated_offsets_are_fetched_once_for_each_group() {
    let mut node = start(2);
    let topic = offset_fetch_request::OffsetFetchRequestTopics {
        name: "t".into(),
        partition_indexes: vec![0, 1, 0],
        ..Default::default()
    };
    let entries = [
        ("a", true),
        ("b", true),
        ("a", true),
        ("c", false),
        ("c", false),
    ];
    let groups = entries.map(
        |(id, has_topics)| offset_fetch_request::OffsetFetchRequestGroup {
            group_id: id.into(),
            topics: has_topics.then(|| vec![topic.clone(); 2]),
            ..Default::default()
        },
    );
    let request = OffsetFetchRequest {
        groups: groups.into(),
        ..Default::default()
    };
    let groups = send(&mut node, 9, &request).groups;
    let counts = groups.iter().map(|group| {
        group
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .count()
    });
    assert_eq!(Vec::from_iter(counts), [2, 2, 0, 0]);
}

#[test]
fn a_long_group_id_is_not_encoded_for_each_of_many_offsets() {
    let mut node = start(1);
    let request = OffsetCommitRequest {
        group_id: "g".repeat(32_000).into(),
        topics: vec![offset_commit_request::OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![Default::default(); ELEMENTS],
            ..Default::default()
        }],
        ..Default::default()
    };
    let peak = peak_memory(|| {
        assert_ne!(
            send(&mut node, 8, &request).topics[0].partitions[0].error_code,
            0
        )
    });
    assert!(peak.bytes < 160 << 20, "{peak:?}");
}

#[track_caller]
fn assert_takes_little_memory<R: Request>(node: &mut TestNode, version: i16, request: &R) {
    let peak = peak_memory(|| {
        send(node, version, request);
    });
    assert!(peak.bytes < 64 << 20, "{peak:?}");
}

#[test]
fn a_long_topic_name_is_not_copied_for_each_partition() {
    let mut node = start(1);
    let name = Str::from("t".repeat(32_000));

    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "x".into(),
        v3_and_below_topics: vec![add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: name.clone(),
            partitions: vec![0; 5000],
        }],
        ..Default::default()
    };
    assert_takes_little_memory(&mut node, 3, &add);

    let elect = ElectLeadersRequest {
        topic_partitions: Some(vec![elect_leaders_request::TopicPartitions {
            topic: name.clone(),
            partitions: vec![0; 5000],
        }]),
        ..Default::default()
    };
    assert_takes_little_memory(&mut node, 2, &elect);

    let reassign = AlterPartitionReassignmentsRequest {
        topics: vec![alter_partition_reassignments_request::ReassignableTopic {
            name,
            partitions: vec![Default::default(); 5000],
        }],
        ..Default::default()
    };
    assert_takes_little_memory(&mut node, 1, &reassign);
}

#[test]
fn a_long_share_group_id_with_many_partitions_is_rejected() {
    use alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
    use describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    };

    let mut node = start(1);
    let group_id = Str::from("g".repeat(32_000));
    let invalid = ErrorCode::InvalidRequest.code();

    let topic = DescribeShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![0; ELEMENTS],
    };
    let describe = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: group_id.clone(),
            topics: Some(vec![topic]),
        }],
    };
    assert_eq!(send(&mut node, 1, &describe).groups[0].error_code, invalid);

    let topic = AlterShareGroupOffsetsRequestTopic {
        topic_name: "t".into(),
        partitions: vec![Default::default(); ELEMENTS],
    };
    let alter = AlterShareGroupOffsetsRequest {
        group_id,
        topics: vec![topic],
    };
    assert_eq!(send(&mut node, 0, &alter).error_code, invalid);
}

#[test]
fn a_share_state_request_with_a_long_id_and_many_partitions_is_rejected() {
    let mut node = start(1);
    let topic = read_share_group_state_request::ReadStateData {
        partitions: vec![Default::default(); ELEMENTS],
        ..Default::default()
    };
    let read = ReadShareGroupStateRequest {
        group_id: "g".repeat(32_000).into(),
        topics: vec![topic],
    };
    let response = send(&mut node, 0, &read);
    assert_eq!(
        response.results[0].partitions[0].error_code,
        ErrorCode::InvalidRequest.code()
    );
}

#[test]
fn describe_configs_builds_only_the_requested_key() {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    let mut node = start(1);
    for (resource_type, name, key) in [
        (TOPIC, "t", "cleanup.policy"),
        (BROKER, "1", "log.cleanup.policy"),
    ] {
        let resource = describe_configs_request::DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
            configuration_keys: Some(vec![key.into()]),
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            ..Default::default()
        };
        let peak = peak_memory(|| {
            let response = send(&mut node, 4, &request);
            let values = response.results[0]
                .configs
                .iter()
                .map(|config| config.value.as_deref());
            assert!(values.eq([Some("delete")]));
        });
        assert!(peak.allocations < 100, "{} allocations", peak.allocations);
    }
}

#[test]
fn list_offsets_authorizes_a_topic_once_and_rejects_only_its_repeated_partition() {
    let mut node = start(3);
    let checks = Arc::new(ReadCounter::default());
    node.authorizer = Some(checks.clone());
    let partitions =
        [1, 2, 1, 0].map(
            |partition_index| list_offsets_request::ListOffsetsPartition {
                partition_index,
                ..Default::default()
            },
        );
    let topic = list_offsets_request::ListOffsetsTopic {
        name: "t".into(),
        partitions: partitions.to_vec(),
    };
    let request = ListOffsetsRequest {
        topics: vec![topic],
        ..Default::default()
    };

    let response = send(&mut node, 7, &request);
    let results = response.topics[0]
        .partitions
        .iter()
        .map(|result| (result.partition_index, result.error_code));
    assert!(results.eq([(1, ErrorCode::InvalidRequest.code()), (2, 0), (0, 0)]));
    assert_eq!(checks.0.load(Ordering::Relaxed), 1);
}

#[test]
fn describe_groups_keeps_their_order_and_routes_no_operation_for_each() {
    let mut node =
        TestNode::start("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=5\n");
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    send(&mut node, 6, &find);
    node.advance_ms(1000);

    let request = DescribeGroupsRequest {
        groups: unknown_names().collect(),
        ..Default::default()
    };
    let peak = peak_memory(|| {
        let groups = send(&mut node, 5, &request).groups;
        assert!(groups.iter().all(|group| group.error_code == 0));
        assert!(
            groups
                .iter()
                .map(|group| &group.group_id)
                .eq(&request.groups)
        );
    });
    assert!(
        peak.allocations < ELEMENTS as u64,
        "{} allocations",
        peak.allocations
    );
}

#[test]
fn offset_fetch_finds_any_selection_of_partitions() {
    const COMMITTED: [i32; 4] = [1, 2, 3, 5];
    let mut node = start(7);
    let partitions =
        COMMITTED.map(
            |partition_index| offset_commit_request::OffsetCommitRequestPartition {
                partition_index,
                committed_offset: partition_index.into(),
                ..Default::default()
            },
        );
    let topic = offset_commit_request::OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: partitions.to_vec(),
        ..Default::default()
    };
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        topics: vec![topic],
        ..Default::default()
    };
    send(&mut node, 8, &commit);

    // Each bit selects a partition.
    for selection in 1..128_i32 {
        let indexes = (0..7_i32)
            .rev()
            .filter(|&index| selection & (1_i32 << index) != 0);
        let topic = offset_fetch_request::OffsetFetchRequestTopic {
            name: "t".into(),
            partition_indexes: indexes.clone().collect(),
        };
        let request = OffsetFetchRequest {
            group_id: "g".into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let response = send(&mut node, 7, &request);
        let offsets = response.topics[0]
            .partitions
            .iter()
            .map(|partition| partition.committed_offset as i32);
        let expected = indexes.map(|index| {
            if COMMITTED.contains(&index) {
                index
            } else {
                -1
            }
        });
        assert!(offsets.eq(expected), "{selection:b}");
    }
}

#[test]
fn describe_log_dirs_joins_the_partitions_of_a_repeated_topic() {
    let mut node = start(4);
    let entry = |partitions| describe_log_dirs_request::DescribableLogDirTopic {
        topic: "t".into(),
        partitions,
    };
    let request = DescribeLogDirsRequest {
        topics: Some(vec![entry(vec![0, 1]), entry(vec![1, 3])]),
    };

    let response = send(&mut node, 4, &request);

    let partitions = response.results[0].topics[0].partitions.iter();
    let indexes = Vec::from_iter(partitions.map(|partition| partition.partition_index));
    assert_eq!(indexes, [0, 1, 3]);
}
