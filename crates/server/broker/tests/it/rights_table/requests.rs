//! The requests. As far as possible they change nothing, so that all users see the same cluster.
#![allow(clippy::needless_update)] // some requests set all fields

use milena_base::{Timestamp, Uuid};
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, NewRecord};

use super::{Node, Table};

/// A request with some fields set.
macro_rules! ask {
    ($($type:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {
        $($type)::+ { $($field: $value,)* ..Default::default() }
    };
}

mod at_controllers;
mod by_id;
mod by_request;
mod in_use;
mod shares;

const TOPIC: &str = "t";
const GROUP: &str = "g";
const TRANSACTION: &str = "x";
/// A nonexistent partition, which is looked up only after authorization.
const PARTITION: i32 = 99;

pub fn ask_all<N: Node>(table: &mut Table<'_, N>) {
    prepare(table);
    records(table);
    topics(table);
    configs(table);
    groups(table);
    transactions(table);
    cluster(table);
    security(table);
    nodes(table);
    shares::ask_all(table);
    by_id::ask_all(table);
    at_controllers::ask_all(table);
    by_request::tokens(table);
    in_use::ask_all(table);
    by_request::auto_creation(table);
}

fn make_topic<N: Node>(table: &mut Table<'_, N>, name: &'static str) {
    let topic = ask!(create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
    });
    let request = ask!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 10_000
    });
    table.as_root(7, &request);
}

fn topic_id<N: Node>(table: &mut Table<'_, N>, name: &'static str) -> Uuid {
    let topic = ask!(metadata_request::MetadataRequestTopic {
        name: Some(name.into())
    });
    let request = ask!(MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
    });
    table.as_root(12, &request).topics[0].topic_id
}

/// A topic, a group with an offset, and a transactional id.
fn prepare<N: Node>(table: &mut Table<'_, N>) {
    make_topic(table, TOPIC);
    let partition = ask!(offset_commit_request::OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 0,
    });
    let topic = ask!(offset_commit_request::OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    let commit = ask!(OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
    });
    let start = ask!(InitProducerIdRequest {
        transactional_id: Some(TRANSACTION.into()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
    });
    // Both coordinators are created on first lookup.
    table.until(|table| {
        for (key_type, key) in [(0, GROUP), (1, TRANSACTION)] {
            let find = ask!(FindCoordinatorRequest {
                key_type: key_type,
                coordinator_keys: vec![key.into()],
            });
            table.as_root(4, &find);
        }
        let committed = table.as_root(9, &commit).topics[0].partitions[0].error_code;
        (committed == 0 && table.as_root(4, &start).error_code == 0).then_some(())
    });
}

fn batch(transactional: bool) -> Records {
    let builder = BatchBuilder::new(Codec::NONE);
    let mut builder = if transactional {
        builder.producer(0, 0, 0).transactional(true)
    } else {
        builder
    };
    let record = NewRecord {
        timestamp: Timestamp(1_795_440_000_000),
        value: Some(b"v"),
        ..Default::default()
    };
    builder.append(record).expect("it fits");
    Records::Bytes(builder.build().to_bytes())
}

fn records<N: Node>(table: &mut Table<'_, N>) {
    for transaction in [None, Some(TRANSACTION)] {
        let partition = produce_request::PartitionProduceData {
            index: PARTITION,
            records: Some(batch(transaction.is_some())),
        };
        let topic = ask!(produce_request::TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![partition],
        });
        let request = ask!(ProduceRequest {
            transactional_id: transaction.map(Str::from),
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic],
        });
        let what = transaction.map_or("", |_| ", transactional");
        table.ask(what, 9, &request);
    }
    reads(table);
}

fn reads<N: Node>(table: &mut Table<'_, N>) {
    for (what, topic, replica_id) in [
        ("", TOPIC, -1),
        (", no such topic", "t-none", -1),
        (", by a follower", TOPIC, 9),
    ] {
        let partition = ask!(fetch_request::FetchPartition {
            partition: PARTITION
        });
        let topic = ask!(fetch_request::FetchTopic {
            topic: topic.into(),
            partitions: vec![partition],
        });
        let request = ask!(FetchRequest {
            replica_id: replica_id,
            topics: vec![topic],
            session_epoch: -1,
        });
        table.ask(what, 11, &request);
    }
    let partition = ask!(list_offsets_request::ListOffsetsPartition {
        partition_index: PARTITION,
        timestamp: -1,
    });
    let topic = ask!(list_offsets_request::ListOffsetsTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    table.ask(
        "",
        7,
        &ask!(ListOffsetsRequest {
            replica_id: -1,
            topics: vec![topic]
        }),
    );
    let partition = ask!(offset_for_leader_epoch_request::OffsetForLeaderPartition {
        partition: PARTITION,
    });
    let topic = ask!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: TOPIC.into(),
        partitions: vec![partition],
    });
    table.ask(
        "",
        4,
        &ask!(OffsetForLeaderEpochRequest {
            replica_id: -2,
            topics: vec![topic]
        }),
    );
    deletes(table);
}

fn deletes<N: Node>(table: &mut Table<'_, N>) {
    let partition = ask!(delete_records_request::DeleteRecordsPartition {
        partition_index: PARTITION,
    });
    let topic = ask!(delete_records_request::DeleteRecordsTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    table.ask(
        "",
        2,
        &ask!(DeleteRecordsRequest {
            topics: vec![topic],
            timeout_ms: 1000
        }),
    );
    let topic = ask!(describe_producers_request::TopicRequest {
        name: TOPIC.into(),
        partition_indexes: vec![PARTITION],
    });
    table.ask(
        "",
        0,
        &ask!(DescribeProducersRequest {
            topics: vec![topic]
        }),
    );
}

fn topics<N: Node>(table: &mut Table<'_, N>) {
    let request = ask!(MetadataRequest {
        topics: Some(Vec::new()),
        include_cluster_authorized_operations: true,
    });
    table.ask(", the cluster", 10, &request);
    for (what, name) in [
        ("", Some(TOPIC)),
        (", no such topic", Some("t-none")),
        (", all", None),
    ] {
        let named = |name: &'static str| {
            vec![ask!(metadata_request::MetadataRequestTopic {
                name: Some(name.into())
            })]
        };
        let request = ask!(MetadataRequest {
            topics: name.map(named),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: name == Some(TOPIC),
        });
        table.ask(what, 12, &request);
        let named = |name: &'static str| {
            vec![ask!(describe_topic_partitions_request::TopicRequest {
                name: name.into()
            })]
        };
        let request = ask!(DescribeTopicPartitionsRequest {
            topics: name.map(named).unwrap_or_default(),
            response_partition_limit: 100,
        });
        table.ask(what, 0, &request);
    }
    let topic = ask!(create_topics_request::CreatableTopic {
        name: "t-new".into(),
        num_partitions: 1,
        replication_factor: 1,
    });
    let request = ask!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        validate_only: true,
    });
    table.ask("", 7, &request);
    for (what, name) in [("", "t-doomed"), (", no such topic", "t-none")] {
        let topic = ask!(delete_topics_request::DeleteTopicState {
            name: Some(name.into())
        });
        let request = ask!(DeleteTopicsRequest {
            topics: vec![topic],
            timeout_ms: 1000
        });
        table.ask_after(what, 6, &request, |table| make_topic(table, "t-doomed"));
    }
    let topic = ask!(create_partitions_request::CreatePartitionsTopic {
        name: TOPIC.into(),
        count: 2,
    });
    let request = ask!(CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        validate_only: true,
    });
    table.ask("", 3, &request);
}

fn configs<N: Node>(table: &mut Table<'_, N>) {
    for (what, kind, name) in [
        (", topic", 2, TOPIC),
        (", broker", 4, "1"),
        (", loggers", 8, "1"),
        (", client metrics", 16, "m"),
        (", group", 32, GROUP),
    ] {
        let resource = ask!(describe_configs_request::DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configuration_keys: Some(vec!["none".into()]),
        });
        table.ask(
            what,
            4,
            &ask!(DescribeConfigsRequest {
                resources: vec![resource]
            }),
        );
        let config = ask!(incremental_alter_configs_request::AlterableConfig {
            name: "none".into(),
            config_operation: 1,
        });
        let resource = ask!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: vec![config],
        });
        let request = ask!(IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: true,
        });
        table.ask(what, 1, &request);
        let resource = ask!(alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
        });
        let request = ask!(AlterConfigsRequest {
            resources: vec![resource],
            validate_only: true,
        });
        table.ask(what, 2, &request);
    }
    table.ask("", 1, &ListConfigResourcesRequest::default());
}

fn groups<N: Node>(table: &mut Table<'_, N>) {
    let member = || Str::from("no-member");
    let protocol = ask!(join_group_request::JoinGroupRequestProtocol {
        name: "range".into()
    });
    let request = ask!(JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: member(),
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
    });
    table.ask("", 9, &request);
    table.ask(
        "",
        5,
        &ask!(SyncGroupRequest {
            group_id: GROUP.into(),
            member_id: member(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
        }),
    );
    table.ask(
        "",
        4,
        &ask!(HeartbeatRequest {
            group_id: GROUP.into(),
            member_id: member()
        }),
    );
    let leaver = ask!(leave_group_request::MemberIdentity {
        member_id: member()
    });
    table.ask(
        "",
        5,
        &ask!(LeaveGroupRequest {
            group_id: GROUP.into(),
            members: vec![leaver]
        }),
    );
    newer_groups(table);
}

fn newer_groups<N: Node>(table: &mut Table<'_, N>) {
    for (what, topic) in [("", None), (", to a topic", Some(TOPIC))] {
        let request = ask!(ConsumerGroupHeartbeatRequest {
            group_id: "g-new".into(),
            member_id: "no-member".into(),
            member_epoch: 5,
            subscribed_topic_names: topic.map(|topic| vec![topic.into()]),
        });
        table.ask(what, 1, &request);
    }
    let request = ask!(DescribeGroupsRequest {
        groups: vec![GROUP.into()],
        include_authorized_operations: true,
    });
    table.ask("", 5, &request);
    table.ask(
        "",
        1,
        &ask!(ConsumerGroupDescribeRequest {
            group_ids: vec![GROUP.into()]
        }),
    );
    table.ask("", 5, &ListGroupsRequest::default());
    table.ask(
        "",
        2,
        &ask!(DeleteGroupsRequest {
            groups_names: vec!["g-none".into()]
        }),
    );
    offsets(table);
    for (what, key_type, key) in [
        (", group", 0, GROUP),
        (", transaction", 1, TRANSACTION),
        (", share", 2, "s"),
    ] {
        let request = ask!(FindCoordinatorRequest {
            key_type: key_type,
            coordinator_keys: vec![key.into()],
        });
        table.ask(what, 6, &request);
    }
}

fn offsets<N: Node>(table: &mut Table<'_, N>) {
    let partition = ask!(offset_commit_request::OffsetCommitRequestPartition {
        partition_index: PARTITION,
    });
    let topic = ask!(offset_commit_request::OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    let request = ask!(OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
    });
    table.ask("", 9, &request);
    let topic = ask!(offset_fetch_request::OffsetFetchRequestTopics {
        name: TOPIC.into(),
        partition_indexes: vec![0],
    });
    for (what, topics) in [("", Some(vec![topic])), (", all", None)] {
        let group = ask!(offset_fetch_request::OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            topics: topics,
        });
        table.ask(
            what,
            9,
            &ask!(OffsetFetchRequest {
                groups: vec![group]
            }),
        );
    }
    let partition = ask!(offset_delete_request::OffsetDeleteRequestPartition {
        partition_index: PARTITION,
    });
    let topic = ask!(offset_delete_request::OffsetDeleteRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    table.ask(
        "",
        0,
        &ask!(OffsetDeleteRequest {
            group_id: GROUP.into(),
            topics: vec![topic]
        }),
    );
}

fn transactions<N: Node>(table: &mut Table<'_, N>) {
    for (what, id) in [("", None), (", transactional", Some(TRANSACTION))] {
        let request = ask!(InitProducerIdRequest {
            transactional_id: id.map(Str::from),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        table.ask(what, 4, &request);
    }
    let topic = || {
        ask!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: vec![0],
        })
    };
    let request = ask!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: TRANSACTION.into(),
        v3_and_below_producer_id: 123_456,
        v3_and_below_topics: vec![topic()],
    });
    table.ask("", 3, &request);
    let transaction = ask!(
        add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
            transactional_id: TRANSACTION.into(),
            producer_id: 123_456,
            verify_only: true,
            topics: vec![topic()],
        }
    );
    table.ask(
        "",
        5,
        &ask!(AddPartitionsToTxnRequest {
            transactions: vec![transaction]
        }),
    );
    let request = ask!(AddOffsetsToTxnRequest {
        transactional_id: TRANSACTION.into(),
        producer_id: 123_456,
        group_id: GROUP.into(),
    });
    table.ask("", 3, &request);
    let request = ask!(EndTxnRequest {
        transactional_id: TRANSACTION.into(),
        producer_id: 123_456,
    });
    table.ask("", 3, &request);
    ends_of_transactions(table);
}

fn ends_of_transactions<N: Node>(table: &mut Table<'_, N>) {
    let partition = ask!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
        partition_index: PARTITION,
    });
    let topic = ask!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    let request = ask!(TxnOffsetCommitRequest {
        transactional_id: TRANSACTION.into(),
        group_id: GROUP.into(),
        producer_id: 123_456,
        topics: vec![topic],
    });
    table.ask("", 3, &request);
    let topic = ask!(write_txn_markers_request::WritableTxnMarkerTopic {
        name: TOPIC.into(),
        partition_indexes: vec![PARTITION],
    });
    let marker = ask!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![topic]
    });
    table.ask(
        "",
        1,
        &ask!(WriteTxnMarkersRequest {
            markers: vec![marker]
        }),
    );
    let transactional_ids = vec![TRANSACTION.into()];
    table.ask(
        "",
        0,
        &ask!(DescribeTransactionsRequest {
            transactional_ids: transactional_ids
        }),
    );
    table.ask("", 1, &ListTransactionsRequest::default());
}

fn cluster<N: Node>(table: &mut Table<'_, N>) {
    let request = ask!(DescribeClusterRequest {
        endpoint_type: 1,
        include_cluster_authorized_operations: true,
    });
    table.ask("", 1, &request);
    let topic = ask!(elect_leaders_request::TopicPartitions {
        topic: TOPIC.into(),
        partitions: vec![0],
    });
    let request = ask!(ElectLeadersRequest {
        topic_partitions: Some(vec![topic]),
        timeout_ms: 1000,
    });
    table.ask("", 2, &request);
    let partition = ask!(
        alter_partition_reassignments_request::ReassignablePartition {
            partition_index: 0,
            replicas: None,
        }
    );
    let topic = ask!(alter_partition_reassignments_request::ReassignableTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
    });
    let request = ask!(AlterPartitionReassignmentsRequest {
        topics: vec![topic]
    });
    table.ask("", 0, &request);
    let request = ask!(ListPartitionReassignmentsRequest {
        topics: None,
        timeout_ms: 1000
    });
    table.ask("", 0, &request);
    let request = ask!(DescribeLogDirsRequest {
        topics: Some(Vec::new())
    });
    table.ask("", 4, &request);
    let topic = ask!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
        name: TOPIC.into(),
        partitions: vec![PARTITION],
    });
    let dir = ask!(alter_replica_log_dirs_request::AlterReplicaLogDir {
        path: "/nowhere".into(),
        topics: vec![topic],
    });
    table.ask("", 2, &ask!(AlterReplicaLogDirsRequest { dirs: vec![dir] }));
    members_of_the_cluster(table);
}

fn members_of_the_cluster<N: Node>(table: &mut Table<'_, N>) {
    let partition = ask!(describe_quorum_request::PartitionData { partition_index: 0 });
    let topic = ask!(describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![partition],
    });
    table.ask(
        "",
        2,
        &ask!(DescribeQuorumRequest {
            topics: vec![topic]
        }),
    );
    let elsewhere = || Some(Str::from("no-such-cluster"));
    table.ask(
        "",
        0,
        &ask!(AddRaftVoterRequest {
            cluster_id: elsewhere(),
            voter_id: 99
        }),
    );
    table.ask(
        "",
        0,
        &ask!(RemoveRaftVoterRequest {
            cluster_id: elsewhere(),
            voter_id: 99
        }),
    );
    table.ask("", 0, &ask!(UnregisterBrokerRequest { broker_id: 99 }));
    let feature = ask!(update_features_request::FeatureUpdateKey {
        feature: "no.such.feature".into(),
        max_version_level: 1,
        upgrade_type: 1,
    });
    let request = ask!(UpdateFeaturesRequest {
        timeout_ms: 1000,
        feature_updates: vec![feature],
        validate_only: true,
    });
    table.ask("", 1, &request);
}

fn security<N: Node>(table: &mut Table<'_, N>) {
    table.ask("", 1, &ask!(DescribeClientQuotasRequest { strict: false }));
    let user = ask!(alter_client_quotas_request::EntityData {
        entity_type: "user".into(),
        entity_name: Some("u".into()),
    });
    let entry = ask!(alter_client_quotas_request::EntryData { entity: vec![user] });
    let request = ask!(AlterClientQuotasRequest {
        entries: vec![entry],
        validate_only: true,
    });
    table.ask("", 1, &request);
    let user = ask!(describe_user_scram_credentials_request::UserName { name: "u".into() });
    table.ask(
        "",
        0,
        &ask!(DescribeUserScramCredentialsRequest {
            users: Some(vec![user])
        }),
    );
    let deletion = ask!(
        alter_user_scram_credentials_request::ScramCredentialDeletion {
            name: "u".into(),
            mechanism: 1,
        }
    );
    table.ask(
        "",
        0,
        &ask!(AlterUserScramCredentialsRequest {
            deletions: vec![deletion]
        }),
    );
    acls(table);
}

fn acls<N: Node>(table: &mut Table<'_, N>) {
    let any = 1;
    let request = ask!(DescribeAclsRequest {
        resource_type_filter: 2,
        resource_name_filter: Some("none".into()),
        pattern_type_filter: any,
        principal_filter: None,
        host_filter: None,
        operation: any,
        permission_type: any,
    });
    table.ask("", 3, &request);
    let creation = create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: "none".into(),
        resource_pattern_type: 3,
        principal: "User:none".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    table.ask(
        "",
        3,
        &ask!(CreateAclsRequest {
            creations: vec![creation]
        }),
    );
    let filter = delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 2,
        resource_name_filter: Some("none".into()),
        pattern_type_filter: any,
        principal_filter: None,
        host_filter: None,
        operation: any,
        permission_type: any,
    };
    table.ask(
        "",
        3,
        &ask!(DeleteAclsRequest {
            filters: vec![filter]
        }),
    );
}

/// The requests that other nodes send to a controller. Any cluster id in them is wrong.
fn nodes<N: Node>(table: &mut Table<'_, N>) {
    let elsewhere = || Some(Str::from("no-such-cluster"));
    let request = ask!(VoteRequest {
        cluster_id: elsewhere()
    });
    table.ask_controllers("", 2, &request);
    let request = ask!(BeginQuorumEpochRequest {
        cluster_id: elsewhere()
    });
    table.ask_controllers("", 1, &request);
    let request = ask!(EndQuorumEpochRequest {
        cluster_id: elsewhere()
    });
    table.ask_controllers("", 1, &request);
    let request = ask!(FetchSnapshotRequest {
        cluster_id: elsewhere()
    });
    table.ask_controllers("", 1, &request);
    let request = ask!(BrokerHeartbeatRequest {
        broker_id: 99,
        broker_epoch: 1
    });
    table.ask_controllers("", 1, &request);
    let request = ask!(BrokerRegistrationRequest {
        broker_id: 99,
        cluster_id: "no-such-cluster".into(),
    });
    table.ask_controllers("", 4, &request);
    let request = ask!(AllocateProducerIdsRequest {
        broker_id: 99,
        broker_epoch: 1
    });
    table.ask_controllers("", 0, &request);
    let request = ask!(AlterPartitionRequest {
        broker_id: 99,
        broker_epoch: 1
    });
    table.ask_controllers("", 3, &request);
    let request = ask!(AssignReplicasToDirsRequest {
        broker_id: 99,
        broker_epoch: 1
    });
    table.ask_controllers("", 0, &request);
}
