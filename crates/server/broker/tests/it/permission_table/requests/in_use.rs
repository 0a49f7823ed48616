//! Groups with members, an open transaction and fetch sessions, whose responses name topics that the request does not.

use milena_base::ErrorCode;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::*;

use super::super::{Node, PermissionTable};
use super::{TOPIC, TRANSACTIONAL_ID};

const MEMBER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAg";

pub fn probe_all<N: Node>(table: &mut PermissionTable<'_, N>) {
    probe_open_transaction(table);
    probe_consumer_group(table);
    probe_share_group(table);
    probe_streams_group(table);
    probe_regex_subscriptions(table);
    probe_fetch_sessions(table);
}

fn probe_open_transaction<N: Node>(table: &mut PermissionTable<'_, N>) {
    let init_producer = request_with!(InitProducerIdRequest {
        transactional_id: Some(TRANSACTIONAL_ID.into()),
        transaction_timeout_ms: 600_000,
        producer_id: -1,
        producer_epoch: -1,
    });
    let producer = table.as_root(4, &init_producer);
    let add_partition = |topic: &'static str| {
        let topic = request_with!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: vec![0],
        });
        request_with!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: TRANSACTIONAL_ID.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: vec![topic],
        })
    };
    table.as_root(3, &add_partition(TOPIC));
    let request = request_with!(DescribeTransactionsRequest {
        transactional_ids: vec![TRANSACTIONAL_ID.into()]
    });
    table.probe(", that is open", 0, &request);
    table.probe_each::<AddPartitionsToTxnRequest>(
        ", an internal topic, by root",
        3,
        |table, _, _| table.as_root(3, &add_partition("__consumer_offsets")),
    );
}

fn join_heartbeat(group: Str) -> ConsumerGroupHeartbeatRequest {
    request_with!(ConsumerGroupHeartbeatRequest {
        group_id: group,
        member_id: MEMBER_ID.into(),
        rebalance_timeout_ms: 60_000,
        topic_partitions: Some(Vec::new()),
    })
}

fn probe_consumer_group<N: Node>(table: &mut PermissionTable<'_, N>) {
    let group = || Str::from("g-consumers");
    let mut heartbeat = join_heartbeat(group());
    heartbeat.subscribed_topic_names = Some(vec![TOPIC.into()]);
    table.retry_until(|table| {
        let response = table.as_root(1, &heartbeat);
        heartbeat.member_epoch = response.member_epoch;
        response.assignment?.topic_partitions.pop()
    });
    let request = request_with!(ConsumerGroupDescribeRequest {
        group_ids: vec![group()]
    });
    table.probe(", with a member", 1, &request);
    let request = request_with!(DescribeGroupsRequest {
        groups: vec![group()]
    });
    table.probe(", of the consumer protocol", 6, &request);
}

fn probe_share_group<N: Node>(table: &mut PermissionTable<'_, N>) {
    let group = || Str::from("g-queue");
    let mut heartbeat = request_with!(ShareGroupHeartbeatRequest {
        group_id: group(),
        member_id: MEMBER_ID.into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
    });
    table.retry_until(|table| {
        let response = table.as_root(1, &heartbeat);
        heartbeat.member_epoch = response.member_epoch;
        response.assignment?.topic_partitions.pop()
    });
    let request = request_with!(ShareGroupDescribeRequest {
        group_ids: vec![group()]
    });
    table.probe(", with a member", 1, &request);
    let all_topics = request_with!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id: group(),
            topics: None,
        }
    );
    let request = request_with!(DescribeShareGroupOffsetsRequest {
        groups: vec![all_topics]
    });
    table.probe(", all of a group with a member", 0, &request);
}

fn probe_streams_group<N: Node>(table: &mut PermissionTable<'_, N>) {
    let group = || Str::from("g-streams");
    let subtopology = request_with!(streams_group_heartbeat_request::Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![TOPIC.into()],
    });
    let topology = request_with!(streams_group_heartbeat_request::Topology {
        subtopologies: vec![subtopology]
    });
    let heartbeat = request_with!(StreamsGroupHeartbeatRequest {
        group_id: group(),
        member_id: MEMBER_ID.into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(topology),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".into()),
    });
    assert_eq!(table.as_root(0, &heartbeat).error_code, 0);
    let request = request_with!(StreamsGroupDescribeRequest {
        group_ids: vec![group()]
    });
    table.probe(", with a member", 0, &request);
    let request = request_with!(StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: group(),
        member_id: "no-member".into(),
    });
    table.probe("", 0, &request);
}

/// Each user subscribes by regular expression in a separate group. The assignment is recorded once the expression is
/// resolved.
fn probe_regex_subscriptions<N: Node>(table: &mut PermissionTable<'_, N>) {
    let label = ", by a regular expression";
    table.probe_each::<ConsumerGroupHeartbeatRequest>(label, 1, |table, name, number| {
        let group = Str::from(format!("g-regex-{number}"));
        let mut heartbeat = join_heartbeat(group.clone());
        heartbeat.subscribed_topic_regex = Some(TOPIC.into());
        let first = table.as_user(name, 1, &heartbeat);
        if first.error_code != 0 {
            return first;
        }
        heartbeat.member_epoch = first.member_epoch;
        let mut last = first.clone();
        // An expression that matches no topic does not bump the epoch, so there is nothing to wait for.
        for _ in 0..5 {
            if last.member_epoch == first.member_epoch {
                table.wait();
                last = table.as_user(name, 1, &heartbeat);
            }
        }
        last
    });
}

/// Each user catches up with a topic in a session, and then all users are denied read access to it.
fn probe_fetch_sessions<N: Node>(table: &mut PermissionTable<'_, N>) {
    const REVOKED_TOPIC: &str = "t-revoked";
    super::create_topic(table, REVOKED_TOPIC);
    let partition = request_with!(fetch_request::FetchPartition {
        partition_max_bytes: 1000
    });
    let topic = request_with!(fetch_request::FetchTopic {
        topic: REVOKED_TOPIC.into(),
        partitions: vec![partition],
    });
    let opening_fetch = request_with!(FetchRequest {
        replica_id: -1,
        session_epoch: 0,
        topics: vec![topic],
    });
    let code = |response: FetchResponse| response.responses[0].partitions[0].error_code;
    let mut sessionless = opening_fetch.clone();
    sessionless.session_epoch = -1;
    table.retry_until(|table| {
        (code(table.as_user("everybody", 11, &sessionless)) == 0).then_some(())
    });
    let incremental_fetch = |session_id, session_epoch| {
        request_with!(FetchRequest {
            replica_id: -1,
            session_id: session_id,
            session_epoch: session_epoch,
        })
    };
    let mut sessions = Vec::new();
    for name in super::super::user_names() {
        let id = table.as_user(&name, 11, &opening_fetch).session_id;
        table.as_user(&name, 11, &incremental_fetch(id, 1));
        sessions.push(id);
    }
    let deny_acl = create_acls_request::AclCreation {
        resource_type: ResourceType::Topic.code(),
        resource_name: REVOKED_TOPIC.into(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: "User:*".into(),
        host: "*".into(),
        operation: AclOperation::Read.code(),
        permission_type: Permission::Deny.code(),
    };
    let creations = vec![deny_acl];
    table.as_root(3, &CreateAclsRequest { creations });
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    table.retry_until(|table| {
        (code(table.as_user("everybody", 11, &sessionless)) == denied).then_some(())
    });
    let label = ", in a session from before a denial";
    table.probe_each::<FetchRequest>(label, 11, |table, name, number| {
        table.as_user(name, 11, &incremental_fetch(sessions[number], 2))
    });
}
