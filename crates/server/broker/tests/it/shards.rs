//! Tests sharded mailboxes: clients see no difference, and the broker's limits apply to all shards together.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::Timestamp;
use milena_broker::mailbox::{Action, CoordinatorEvent, LagSamplerEvent, Mailbox, Outbox};
use milena_broker::peers::PeerChannel;
use milena_disk::OsDisk;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, NewRecord};
use milena_testkit::temp_dir;

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, set_config,
};
use crate::test_node::TestNode;

pub const TOPIC: &str = "t";
const GROUP_COUNT: usize = 30;
const BROKER_RESOURCE: i8 = 4;

fn send<R: Request>(node: &mut TestNode, version: i16, request: &R) -> R::Response {
    let connection = node.connect();
    node.request(connection, version, request)
}

fn all_group_ids() -> Vec<Str> {
    (0..GROUP_COUNT).map(|n| format!("g{n}").into()).collect()
}

/// A node on which group `n` has committed offset `n`. The offsets topic does not have the configured 50 partitions.
fn node_with_groups(threads: usize, partitions: i32) -> TestNode {
    let mut node = TestNode::start(&format!(
        "group.coordinator.threads={threads}\ngroup.consumer.assignment.interval.ms=0"
    ));
    assert_eq!(node.parts.groups.shards.len(), threads);
    create_topic_on(&mut node, "__consumer_offsets", partitions, &[1]);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    for (committed_offset, group_id) in (0..).zip(all_group_ids()) {
        let partition = OffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id,
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = send(&mut node, 8, &request);
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
    node
}

/// The offsets of all groups, from one request.
fn committed_offsets(node: &mut TestNode) -> Vec<i64> {
    let all_topics = |group_id| OffsetFetchRequestGroup {
        group_id,
        topics: None,
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        groups: all_group_ids().into_iter().map(all_topics).collect(),
        ..Default::default()
    };
    let response = send(node, 8, &request);
    assert!(response.groups.iter().all(|group| group.error_code == 0));
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    topics.map(|t| t.partitions[0].committed_offset).collect()
}

#[test]
fn requests_for_many_groups_get_the_same_responses_from_several_mailboxes() {
    // With two partitions, some mailboxes have none.
    for partitions in [2, 7] {
        let responses = [1, 4].map(|threads| {
            let node = &mut node_with_groups(threads, partitions);
            assert!(
                committed_offsets(node)
                    .into_iter()
                    .eq(0..GROUP_COUNT as i64)
            );
            let listed = send(node, 5, &ListGroupsRequest::default());
            assert_eq!(listed.groups.len(), GROUP_COUNT);
            let mut group_ids = all_group_ids();
            group_ids.insert(0, "unknown".into());
            let describe = DescribeGroupsRequest {
                groups: group_ids.clone(),
                ..Default::default()
            };
            let described = send(node, 6, &describe);
            group_ids.truncate(11);
            let delete = DeleteGroupsRequest {
                groups_names: group_ids,
            };
            let deleted = send(node, 2, &delete);
            assert!(
                committed_offsets(node)
                    .into_iter()
                    .eq(10..GROUP_COUNT as i64)
            );
            format!("{listed:#?} {described:#?} {deleted:#?}")
        });
        assert_eq!(responses[0], responses[1]);
    }
}

/// Only the partition's own mailbox can attach the transaction's verification to the batch.
#[test]
fn a_misrouted_transactional_commit_is_routed_again_instead_of_handed_off() {
    let mut node = TestNode::start("group.coordinator.threads=3");
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    let request = TxnOffsetCommitRequest {
        transactional_id: "x".into(),
        group_id: "g".into(),
        topics: vec![txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let is_routed_again = |mailbox: &usize| {
        let connection = node.connect();
        let Some(Action::Groups(event)) = node.handle(connection, 3, &request).actions.pop() else {
            panic!("the request is for the group coordinator");
        };
        let mut out = Outbox::default();
        node.parts.groups.shards[*mailbox].step(event, node.now, &mut out);
        matches!(&out.actions[..], [Action::Groups(CoordinatorEvent::KindSpecific(event))]
            if format!("{event:?}").starts_with("TxnOffsetCommit"))
    };
    assert_eq!((0..3).filter(is_routed_again).count(), 2);
}

#[test]
fn lag_sampling_and_topic_deletions_reach_every_mailbox() {
    let node = &mut node_with_groups(3, 7);
    let shards = node.parts.groups.shards.iter();
    let leader_counts =
        shards.map(|shard| shard.coordinator().runtime().leader_partitions().count());
    let leader_counts: Vec<usize> = leader_counts.collect();
    assert!(!leader_counts.contains(&0) && leader_counts.iter().sum::<usize>() == 7);
    node.post(LagSamplerEvent::MetricsRequested);
    node.advance_ms(1000);
    let snapshot = node.parts.broker.lag_samples.newest().unwrap();
    assert_eq!(snapshot.groups.len(), GROUP_COUNT);
    assert_eq!(snapshot.group_positions(node.now).count(), GROUP_COUNT);
    let delete = DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert_eq!(send(node, 5, &delete).responses[0].error_code, 0);
    create_topic_on(node, TOPIC, 1, &[1]);
    assert_eq!(committed_offsets(node), [0; 0]);
}

#[test]
fn a_new_topic_is_assigned_to_the_matching_subscriptions_of_every_mailbox() {
    let node = &mut node_with_groups(3, 7);
    let join = |group_id| ConsumerGroupHeartbeatRequest {
        group_id,
        member_id: "m".into(),
        rebalance_timeout_ms: 10_000,
        subscribed_topic_regex: Some("new-.*".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let mut members: Vec<_> = all_group_ids().into_iter().map(join).collect();
    let mut assigned = BTreeSet::new();
    for round in 0..10 {
        if round == 2 {
            create_topic_on(node, "new-topic", 1, &[1]);
        }
        for member in &mut members {
            let response = send(node, 1, member);
            assert_eq!(response.error_code, 0, "{response:?}");
            member.member_epoch = response.member_epoch;
            if response
                .assignment
                .is_some_and(|a| !a.topic_partitions.is_empty())
            {
                assigned.insert(member.group_id.clone());
            }
        }
        node.advance_ms(3000);
    }
    assert_eq!(assigned.len(), GROUP_COUNT);
}

// Sees: broker.session.timeout.ms
#[test]
fn a_dynamic_number_of_fetchers_is_shared_by_the_threads() {
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}num.replica.fetchers=2"));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 12, &[OTHER_BROKER, 1]);
    // Each of the two threads keeps a fetcher.
    for (configured, fetchers) in [(4, 4), (3, 3), (2, 2), (1, 2)] {
        let connection = node.connect();
        let key = "num.replica.fetchers";
        set_config(
            &mut node,
            connection,
            BROKER_RESOURCE,
            "1",
            key,
            configured.to_string(),
        );
        node.advance_ms(3000);
        node.clear_results();
        node.advance_ms(3000);
        let channels = node.peer_calls.iter().map(|(_, call)| call.channel);
        let channels: BTreeSet<_> = channels
            .filter(|channel| matches!(channel, PeerChannel::Fetch(_)))
            .collect();
        assert_eq!(channels, (0..fetchers).map(PeerChannel::Fetch).collect());
    }
}

/// Appends 20 records of 1,000 bytes with the same key.
pub fn produce(node: &mut TestNode, index: i32) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    for _ in 0..20 {
        let record = NewRecord {
            timestamp: Timestamp(node.now.wall.0),
            key: Some(b"key"),
            value: Some(&[0; 1000]),
            ..Default::default()
        };
        builder.append(record).unwrap();
    }
    let records = Some(Records::Bytes(builder.build().to_bytes()));
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 1000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData { index, records }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = send(node, 9, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// The simulated seconds until six logs are in the cleaner's checkpoint.
fn seconds_to_clean(threads: usize) -> u64 {
    const LOG_COUNT: i32 = 6;
    let dir = temp_dir();
    let keys = format!(
        "log.cleaner.threads={threads}\nlog.cleaner.io.max.bytes.per.second=10000\nlog.cleaner.backoff.ms=1000\n\
         log.cleanup.policy=compact\nlog.roll.ms=1"
    );
    let mut node = TestNode::start_on(Arc::new(OsDisk), dir.path(), &keys);
    assert_eq!(node.parts.cleaner.shards.len(), threads);
    create_topic_on(&mut node, TOPIC, LOG_COUNT, &[1]);
    for _ in 0..2 {
        (0..LOG_COUNT).for_each(|partition| produce(&mut node, partition));
        node.advance_ms(2);
    }
    let checkpoint = dir.path().join("cleaner-offset-checkpoint");
    let is_done = |_: &u64| {
        node.advance_ms(1000);
        let text = std::fs::read_to_string(&checkpoint).unwrap_or_default();
        (0..LOG_COUNT).all(|partition| text.contains(&format!("{TOPIC} {partition} 20")))
    };
    (1..200).find(is_done).expect("all logs are cleaned")
}

// Sees: log.cleanup.policy
#[test]
fn the_cleaner_threads_share_the_io_rate() {
    let (one_thread_secs, three_threads_secs) = (seconds_to_clean(1), seconds_to_clean(3));
    assert!(
        one_thread_secs >= 12,
        "120 kB are read at 10 kB/s, in {one_thread_secs} s"
    );
    assert!(
        one_thread_secs.abs_diff(three_threads_secs) <= one_thread_secs / 4,
        "{one_thread_secs} s and {three_threads_secs} s"
    );
}

// Sees: transaction.coordinator.threads
#[test]
fn several_mailboxes_divide_the_transactions_and_list_all() {
    let mut node = TestNode::start("transaction.coordinator.threads=4");
    create_topic_on(&mut node, "__transaction_state", 7, &[1]);
    for id in all_group_ids() {
        let request = InitProducerIdRequest {
            transactional_id: Some(id),
            transaction_timeout_ms: 1000,
            ..Default::default()
        };
        assert_eq!(send(&mut node, 4, &request).error_code, 0);
    }
    let shards = node.parts.transactions.shards.iter();
    let partitions = shards.map(|shard| shard.coordinator().runtime().active_shards().count());
    assert_eq!(partitions.filter(|count| *count > 0).count(), 4);
    let listed = send(&mut node, 1, &ListTransactionsRequest::default());
    assert_eq!(listed.transaction_states.len(), GROUP_COUNT);
    let request = DescribeTransactionsRequest {
        transactional_ids: all_group_ids(),
    };
    let described = send(&mut node, 0, &request).transaction_states;
    let known = described.into_iter().filter(|it| it.error_code == 0);
    assert!(known.map(|it| it.transactional_id).eq(all_group_ids()));
}

// Sees: share.coordinator.threads
#[test]
fn several_mailboxes_store_the_share_partitions_of_one_request() {
    let mut node = TestNode::start("share.coordinator.threads=4");
    create_topic_on(&mut node, "__share_group_state", 7, &[1]);
    create_topic_on(&mut node, TOPIC, 20, &[1]);
    assert_eq!(node.parts.share_states.shards.len(), 4);
    let topic_id = node.parts.broker.view.image().topics.id(TOPIC).unwrap();
    let initial = |partition| initialize_share_group_state_request::PartitionData {
        partition,
        state_epoch: 1,
        start_offset: i64::from(partition),
        ..Default::default()
    };
    let initialize = InitializeShareGroupStateRequest {
        group_id: "g".into(),
        topics: vec![initialize_share_group_state_request::InitializeStateData {
            topic_id,
            partitions: (0..20).map(initial).collect(),
        }],
    };
    send(&mut node, 0, &initialize);
    for partition in 0..20 {
        let read = ReadShareGroupStateRequest {
            group_id: "g".into(),
            topics: vec![read_share_group_state_request::ReadStateData {
                topic_id,
                partitions: vec![read_share_group_state_request::PartitionData {
                    partition,
                    leader_epoch: 0,
                }],
            }],
        };
        let state = &send(&mut node, 0, &read).results[0].partitions[0];
        assert_eq!(
            (state.error_code, state.start_offset),
            (0, partition.into())
        );
    }
}
