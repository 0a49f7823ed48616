//! Requests with many elements, or with the same element many times.

use milena_base::ErrorCode;
use milena_protocol::*;
use milena_testkit::peak_memory;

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
