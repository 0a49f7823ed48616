//! Tests the error codes, at any level of the response, that each API returns to a client without permissions.
#![allow(clippy::needless_update)] // some requests set all fields

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::Principal;
use milena_base::ErrorCode::{
    self, ClusterAuthorizationFailed, DelegationTokenRequestNotAllowed, GroupAuthorizationFailed,
    IllegalSaslState, InvalidRequest, TopicAuthorizationFailed, TransactionalIdAuthorizationFailed,
};
use milena_broker::requests::{Authorizer, Operation, Resource, served_apis};
use milena_broker::settings::ListenerKind;
use milena_protocol::*;

use crate::permission_table::batch;
use crate::test_node::TestNode;

const TOPIC: &str = "t";
const BROKERS: usize = 0;
const CONTROLLERS: usize = 1;

#[derive(Debug)]
struct DenyAll;

impl Authorizer for DenyAll {
    fn allows(&self, _: &Principal, _: IpAddr, _: Operation, _: Resource<'_>) -> bool {
        false
    }
}

#[derive(Debug)]
struct DenyTopics;

impl Authorizer for DenyTopics {
    fn allows(&self, _: &Principal, _: IpAddr, _: Operation, resource: Resource<'_>) -> bool {
        !matches!(resource, Resource::Topic(_))
    }
}

#[derive(Debug)]
struct DenyCluster;

impl Authorizer for DenyCluster {
    fn allows(&self, _: &Principal, _: IpAddr, _: Operation, resource: Resource<'_>) -> bool {
        !matches!(resource, Resource::Cluster)
    }
}

/// Sends requests and checks their error codes.
struct DenialChecker {
    node: TestNode,
    tested_apis: BTreeSet<ApiKey>,
}

impl DenialChecker {
    fn rejects<Q: Request>(&mut self, listener: usize, request: Q, codes: &[ErrorCode]) {
        let (lowest, highest) = (Q::OLDEST_VERSION, Q::API_KEY.max_version());
        // Earlier versions also get a response, although it may have no field for the code.
        for version in lowest..highest {
            if request.encode(&mut Writer::new(), version).is_ok() {
                self.node.listener = listener;
                let connection = self.node.connect();
                self.node.request(connection, version, &request);
            }
        }
        self.rejects_at_version(listener, highest, request, codes);
    }

    fn rejects_at_version<Q: Request>(
        &mut self,
        listener: usize,
        version: i16,
        request: Q,
        codes: &[ErrorCode],
    ) {
        self.node.listener = listener;
        let connection = self.node.connect();
        let response = self.node.request(connection, version, &request);
        let mut found = BTreeSet::new();
        collect_codes(&Json::of(&response, version).unwrap(), &mut found);
        let expected: BTreeSet<i64> = codes.iter().map(|code| code.code().into()).collect();
        assert_eq!(found, expected, "{:?} v{version}: {response:?}", Q::API_KEY);
        self.tested_apis.insert(Q::API_KEY);
    }
}

/// Collects the nonzero error codes of a response.
fn collect_codes(json: &Json, codes: &mut BTreeSet<i64>) {
    match json {
        Json::Array(items) => items.iter().for_each(|item| collect_codes(item, codes)),
        Json::Object(members) => {
            for (name, value) in members {
                match value {
                    Json::Int(code) if name.ends_with("rrorCode") && *code != 0 => {
                        codes.insert(*code);
                    }
                    other => collect_codes(other, codes),
                }
            }
        }
        _ => {}
    }
}

fn deny_all_checker() -> DenialChecker {
    let mut node = TestNode::start("offsets.topic.replication.factor=1\n");
    let connection = node.connect();
    let topic = create_topics_request::CreatableTopic {
        name: TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    assert_eq!(
        node.request(connection, 7, &request).topics[0].error_code,
        0
    );
    node.authorizer = Some(Arc::new(DenyAll));
    DenialChecker {
        node,
        tested_apis: BTreeSet::new(),
    }
}

/// A request with some fields set.
macro_rules! request_with {
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $($type)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

#[test]
fn a_client_without_permissions_is_rejected_by_every_api() {
    let mut check = deny_all_checker();
    check_record_apis(&mut check);
    check_topic_apis(&mut check);
    check_group_apis(&mut check);
    check_transaction_apis(&mut check);
    check_share_state_apis(&mut check);
    check_share_group_apis(&mut check);
    check_streams_group_apis(&mut check);
    check_cluster_apis(&mut check);
    check_inter_node_apis(&mut check);
    let kinds = [ListenerKind::Broker, ListenerKind::Controller];
    let served = kinds.into_iter().flat_map(served_apis);
    let served: BTreeSet<ApiKey> = served.map(|(api, ..)| api).collect();
    assert_eq!(check.tested_apis, served, "every API has its row here");
}

#[test]
fn an_empty_topic_name_is_authorized_like_any_other() {
    let mut check = deny_all_checker();
    check.node.authorizer = Some(Arc::new(DenyTopics));
    let topic = request_with!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        partitions: vec![Default::default()],
    });
    let request = request_with!(TxnOffsetCommitRequest {
        topics: vec![topic]
    });
    check.rejects_at_version(BROKERS, 5, request.clone(), &[TopicAuthorizationFailed]);
    check.rejects_at_version(BROKERS, 6, request, &[ErrorCode::UnknownTopicId]);
}

#[test]
fn a_transactional_commit_without_a_group_still_reports_its_unknown_partitions() {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let mut check = deny_all_checker();
    check.node.authorizer = None;
    let partitions = [0, 9]
        .map(|partition_index| request_with!(TxnOffsetCommitRequestPartition { partition_index }));
    let topic = request_with!(TxnOffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: partitions.into(),
    });
    let request = request_with!(TxnOffsetCommitRequest {
        topics: vec![topic]
    });
    let codes = [
        ErrorCode::InvalidGroupId,
        ErrorCode::UnknownTopicOrPartition,
    ];
    check.rejects_at_version(BROKERS, 5, request, &codes);
}

fn check_record_apis(check: &mut DenialChecker) {
    use fetch_request::{FetchPartition, FetchTopic};
    use produce_request::{PartitionProduceData, TopicProduceData};
    let produce = |transactional_id: Option<&'static str>| {
        let topic = request_with!(TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(batch(transactional_id.is_some())),
            }],
        });
        request_with!(ProduceRequest {
            transactional_id: transactional_id.map(Str::from),
            acks: -1,
            topic_data: vec![topic],
        })
    };
    check.rejects_at_version(BROKERS, 9, produce(None), &[TopicAuthorizationFailed]);
    let code = TransactionalIdAuthorizationFailed;
    check.rejects_at_version(BROKERS, 9, produce(Some("x")), &[code]);
    let fetch = |topic: &'static str, replica_id| {
        let topic = request_with!(FetchTopic {
            topic: topic.into(),
            partitions: vec![FetchPartition::default()],
        });
        request_with!(FetchRequest {
            replica_id,
            max_wait_ms: 10_000,
            min_bytes: 1,
            topics: vec![topic],
        })
    };
    for topic in [TOPIC, "unknown"] {
        check.rejects_at_version(BROKERS, 11, fetch(topic, -1), &[TopicAuthorizationFailed]);
    }
    check.rejects_at_version(BROKERS, 11, fetch(TOPIC, 2), &[TopicAuthorizationFailed]);
    check.rejects(
        CONTROLLERS,
        FetchRequest::default(),
        &[ClusterAuthorizationFailed],
    );
    check_offset_apis(check);
}

#[test]
fn a_replica_lists_offsets_with_the_permission_of_a_follower() {
    let mut check = deny_all_checker();
    let request = |replica_id| {
        let latest = request_with!(list_offsets_request::ListOffsetsPartition {
            current_leader_epoch: -1,
            timestamp: -1,
        });
        ListOffsetsRequest::for_replica(replica_id, [(TOPIC.into(), vec![latest])])
    };
    for replica_id in [2, -2] {
        check.node.authorizer = Some(Arc::new(DenyCluster));
        check.rejects(BROKERS, request(replica_id), &[TopicAuthorizationFailed]);
        check.rejects(BROKERS, request(-1), &[]);
        check.node.authorizer = Some(Arc::new(DenyTopics));
        check.rejects(BROKERS, request(replica_id), &[]);
    }
}

fn check_offset_apis(check: &mut DenialChecker) {
    let topic = request_with!(list_offsets_request::ListOffsetsTopic {
        name: TOPIC.into(),
        partitions: vec![Default::default()],
    });
    // The permission is checked before duplicates.
    for count in [1, 2] {
        let request = request_with!(ListOffsetsRequest {
            replica_id: -1,
            topics: vec![topic.clone(); count]
        });
        check.rejects(BROKERS, request, &[TopicAuthorizationFailed]);
    }
    let topic = request_with!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: TOPIC.into(),
        partitions: vec![Default::default()],
    });
    let request = request_with!(OffsetForLeaderEpochRequest {
        topics: vec![topic]
    });
    check.rejects(BROKERS, request, &[TopicAuthorizationFailed]);
    let topic = request_with!(delete_records_request::DeleteRecordsTopic {
        name: TOPIC.into(),
        partitions: vec![Default::default()],
    });
    let request = request_with!(DeleteRecordsRequest {
        topics: vec![topic]
    });
    check.rejects(BROKERS, request, &[TopicAuthorizationFailed]);
    let topic = request_with!(describe_producers_request::TopicRequest {
        name: TOPIC.into(),
        partition_indexes: vec![0],
    });
    let backlog = request_with!(DescribeProducersRequest {
        topics: vec![topic.clone()],
        share_group: Some("group".into()),
    });
    check.rejects(BROKERS, backlog, &[GroupAuthorizationFailed]);
    let request = request_with!(DescribeProducersRequest {
        topics: vec![topic]
    });
    check.rejects(BROKERS, request, &[TopicAuthorizationFailed]);
}

fn check_topic_apis(check: &mut DenialChecker) {
    let denied = [TopicAuthorizationFailed];
    for name in [TOPIC, "unknown"] {
        let topic = request_with!(metadata_request::MetadataRequestTopic {
            name: Some(name.into()),
        });
        let request = request_with!(MetadataRequest {
            topics: Some(vec![topic])
        });
        check.rejects(BROKERS, request, &denied);
        let topic =
            request_with!(describe_topic_partitions_request::TopicRequest { name: name.into() });
        let request = request_with!(DescribeTopicPartitionsRequest {
            topics: vec![topic],
            response_partition_limit: 10,
        });
        check.rejects(BROKERS, request, &denied);
        let topic = request_with!(delete_topics_request::DeleteTopicState {
            name: Some(name.into()),
        });
        let request = request_with!(DeleteTopicsRequest {
            topics: vec![topic]
        });
        check.rejects(BROKERS, request, &denied);
        let request = request_with!(DeleteTopicsRequest {
            topic_names: vec![name.into()]
        });
        check.rejects_at_version(BROKERS, 5, request, &denied);
    }
    let connection = check.node.connect();
    let all = check.node.request(
        connection,
        12,
        &request_with!(MetadataRequest { topics: None }),
    );
    assert!(all.topics.is_empty(), "topic names are not disclosed");
    let topic = request_with!(create_topics_request::CreatableTopic {
        name: "new".into(),
        num_partitions: 1,
        replication_factor: 1,
        is_mirror: false,
    });
    let request = request_with!(CreateTopicsRequest {
        topics: vec![topic]
    });
    check.rejects(BROKERS, request, &denied);
    let topic = request_with!(create_partitions_request::CreatePartitionsTopic {
        name: TOPIC.into(),
        count: 2,
    });
    let request = request_with!(CreatePartitionsRequest {
        topics: vec![topic]
    });
    check.rejects(BROKERS, request, &denied);
    check_config_apis(check);
}

/// A topic, a broker and a group.
fn check_config_apis(check: &mut DenialChecker) {
    let denied = [
        TopicAuthorizationFailed,
        ClusterAuthorizationFailed,
        GroupAuthorizationFailed,
    ];
    let resources = [(2, TOPIC), (4, "1"), (32, "g")];
    let described = resources.map(|(resource_type, name)| {
        request_with!(describe_configs_request::DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
        })
    });
    let request = request_with!(DescribeConfigsRequest {
        resources: described.into()
    });
    check.rejects(BROKERS, request, &denied);
    let altered = resources.map(|(resource_type, name)| {
        request_with!(alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
        })
    });
    let request = request_with!(AlterConfigsRequest {
        resources: altered.into()
    });
    check.rejects(BROKERS, request, &denied);
    let altered = resources.map(|(resource_type, name)| {
        request_with!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
        })
    });
    let request = request_with!(IncrementalAlterConfigsRequest {
        resources: altered.into()
    });
    check.rejects(BROKERS, request, &denied);
}

fn check_group_apis(check: &mut DenialChecker) {
    let denied = [GroupAuthorizationFailed];
    let group = || Str::from("g");
    let request = request_with!(JoinGroupRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(SyncGroupRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(HeartbeatRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(LeaveGroupRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(ConsumerGroupHeartbeatRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(DescribeGroupsRequest {
        groups: vec![group()]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(ConsumerGroupDescribeRequest {
        group_ids: vec![group()]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(DeleteGroupsRequest {
        groups_names: vec![group()]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(OffsetDeleteRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    check.rejects(BROKERS, ListGroupsRequest::default(), &[]);
    let topic = request_with!(offset_commit_request::OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![Default::default()],
    });
    let request = request_with!(OffsetCommitRequest {
        group_id: group(),
        topics: vec![topic],
    });
    check.rejects_at_version(BROKERS, 9, request, &denied);
    let request_group =
        request_with!(offset_fetch_request::OffsetFetchRequestGroup { group_id: group() });
    let request = request_with!(OffsetFetchRequest {
        groups: vec![request_group]
    });
    check.rejects(BROKERS, request, &denied);
    let topic = request_with!(offset_fetch_request::OffsetFetchRequestTopic {
        name: TOPIC.into(),
        partition_indexes: vec![0],
    });
    let request = request_with!(OffsetFetchRequest {
        group_id: group(),
        topics: Some(vec![topic]),
    });
    check.rejects_at_version(BROKERS, 1, request.clone(), &denied);
    check.rejects_at_version(BROKERS, 7, request, &denied);
    for (key_type, code) in [
        (0, GroupAuthorizationFailed),
        (1, TransactionalIdAuthorizationFailed),
        (2, ClusterAuthorizationFailed),
    ] {
        let request = request_with!(FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec!["k".into()],
        });
        check.rejects(BROKERS, request, &[code]);
    }
}

fn check_share_state_apis(check: &mut DenialChecker) {
    macro_rules! denied {
        ($($request:ident $module:ident $topic:ident;)*) => {$(
            let topic = request_with!($module::$topic {
                partitions: vec![Default::default()],
            });
            let request = request_with!($request { topics: vec![topic] });
            check.rejects(BROKERS, request, &[ClusterAuthorizationFailed]);
        )*};
    }
    denied! {
        InitializeShareGroupStateRequest initialize_share_group_state_request InitializeStateData;
        ReadShareGroupStateRequest read_share_group_state_request ReadStateData;
        WriteShareGroupStateRequest write_share_group_state_request WriteStateData;
        DeleteShareGroupStateRequest delete_share_group_state_request DeleteStateData;
        ReadShareGroupStateSummaryRequest read_share_group_state_summary_request ReadStateSummaryData;
    }
}

fn check_share_group_apis(check: &mut DenialChecker) {
    let denied = [GroupAuthorizationFailed];
    let group = || Str::from("g");
    let request = request_with!(ShareGroupHeartbeatRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(ShareGroupDescribeRequest {
        group_ids: vec![group()]
    });
    check.rejects(BROKERS, request, &denied);
    let described = request_with!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id: group()
        }
    );
    let request = request_with!(DescribeShareGroupOffsetsRequest {
        groups: vec![described]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(AlterShareGroupOffsetsRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(DeleteShareGroupOffsetsRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let member_id = || Some(Str::from("m"));
    let request = request_with!(ShareFetchRequest {
        group_id: Some(group()),
        member_id: member_id(),
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(ShareAcknowledgeRequest {
        group_id: Some(group()),
        member_id: member_id(),
    });
    check.rejects(BROKERS, request, &denied);
}

fn check_streams_group_apis(check: &mut DenialChecker) {
    let denied = [GroupAuthorizationFailed];
    let group = || Str::from("g");
    let request = request_with!(StreamsGroupHeartbeatRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(StreamsGroupDescribeRequest {
        group_ids: vec![group()]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(StreamsGroupTopologyDescriptionUpdateRequest { group_id: group() });
    check.rejects(BROKERS, request, &denied);
}

fn check_transaction_apis(check: &mut DenialChecker) {
    let denied = [TransactionalIdAuthorizationFailed];
    let id = || Str::from("x");
    let request = request_with!(InitProducerIdRequest {
        transactional_id: Some(id()),
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(InitProducerIdRequest {
        transactional_id: None
    });
    check.rejects(BROKERS, request, &[ClusterAuthorizationFailed]);
    let topic = request_with!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: TOPIC.into(),
        partitions: vec![0],
    });
    let request = request_with!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id(),
        v3_and_below_topics: vec![topic],
    });
    check.rejects_at_version(BROKERS, 3, request, &denied);
    let request = AddPartitionsToTxnRequest::default();
    check.rejects(BROKERS, request, &[ClusterAuthorizationFailed]);
    let request = request_with!(AddOffsetsToTxnRequest {
        transactional_id: id()
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(EndTxnRequest {
        transactional_id: id()
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(DescribeTransactionsRequest {
        transactional_ids: vec![id()]
    });
    check.rejects(BROKERS, request, &denied);
    check.rejects(BROKERS, ListTransactionsRequest::default(), &[]);
    let topic = request_with!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![Default::default()],
    });
    let request = request_with!(TxnOffsetCommitRequest {
        topics: vec![topic]
    });
    check.rejects_at_version(BROKERS, 5, request, &denied);
    let topic = request_with!(write_txn_markers_request::WritableTxnMarkerTopic {
        name: TOPIC.into(),
        partition_indexes: vec![0],
    });
    let marker = request_with!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![topic]
    });
    let request = request_with!(WriteTxnMarkersRequest {
        markers: vec![marker]
    });
    check.rejects(BROKERS, request, &[ClusterAuthorizationFailed]);
}

fn check_cluster_apis(check: &mut DenialChecker) {
    let denied = [ClusterAuthorizationFailed];
    macro_rules! rejects {
        ($($request:ident),* $(,)?) => {
            $(check.rejects(BROKERS, $request::default(), &denied);)*
        };
    }
    rejects!(
        DescribeQuorumRequest,
        AddRaftVoterRequest,
        RemoveRaftVoterRequest,
        ElectLeadersRequest,
        AlterPartitionReassignmentsRequest,
        ListPartitionReassignmentsRequest,
        DescribeClientQuotasRequest,
        DescribeUserScramCredentialsRequest,
        UpdateFeaturesRequest,
        UnregisterBrokerRequest,
        UnregisterControllerRequest,
        ListConfigResourcesRequest,
        DescribeLogDirsRequest,
        DescribeAclsRequest,
    );
    let entry = alter_client_quotas_request::EntryData::default();
    let request = request_with!(AlterClientQuotasRequest {
        entries: vec![entry]
    });
    check.rejects(BROKERS, request, &denied);
    let deletion = request_with!(
        alter_user_scram_credentials_request::ScramCredentialDeletion { name: "u".into() }
    );
    let request = request_with!(AlterUserScramCredentialsRequest {
        deletions: vec![deletion]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(CreateAclsRequest {
        creations: vec![Default::default()]
    });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(DeleteAclsRequest {
        filters: vec![Default::default()]
    });
    check.rejects(BROKERS, request, &denied);
    let topic = request_with!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
        name: TOPIC.into(),
        partitions: vec![0],
    });
    let dir = request_with!(alter_replica_log_dirs_request::AlterReplicaLogDir {
        topics: vec![topic]
    });
    let request = request_with!(AlterReplicaLogDirsRequest { dirs: vec![dir] });
    check.rejects(BROKERS, request, &denied);
    let request = request_with!(DescribeClusterRequest {
        endpoint_type: 1,
        include_cluster_authorized_operations: true,
    });
    check.rejects(BROKERS, request, &[]);
    apis_without_acls(check);
}

/// These APIs require no permission.
fn apis_without_acls(check: &mut DenialChecker) {
    let request = request_with!(ApiVersionsRequest {
        client_software_name: "lone".into(),
        client_software_version: "1".into(),
    });
    check.rejects(BROKERS, request, &[]);
    let request = GetTelemetrySubscriptionsRequest::default();
    check.rejects(BROKERS, request, &[]);
    // It has no instance.
    let request = PushTelemetryRequest::default();
    check.rejects(BROKERS, request, &[InvalidRequest]);
    check.rejects(
        BROKERS,
        SaslHandshakeRequest::default(),
        &[IllegalSaslState],
    );
    check.rejects(
        BROKERS,
        SaslAuthenticateRequest::default(),
        &[IllegalSaslState],
    );
    let denied = [DelegationTokenRequestNotAllowed];
    check.rejects(BROKERS, CreateDelegationTokenRequest::default(), &denied);
    check.rejects(BROKERS, RenewDelegationTokenRequest::default(), &denied);
    check.rejects(BROKERS, ExpireDelegationTokenRequest::default(), &denied);
    check.rejects(BROKERS, DescribeDelegationTokenRequest::default(), &denied);
}

/// The requests that other nodes send to a controller.
fn check_inter_node_apis(check: &mut DenialChecker) {
    macro_rules! rejects {
        ($($request:ident),* $(,)?) => {
            $(check.rejects(CONTROLLERS, $request::default(), &[ClusterAuthorizationFailed]);)*
        };
    }
    rejects!(
        VoteRequest,
        BeginQuorumEpochRequest,
        EndQuorumEpochRequest,
        FetchSnapshotRequest,
        UpdateRaftVoterRequest,
        EnvelopeRequest,
        AlterPartitionRequest,
        BrokerRegistrationRequest,
        BrokerHeartbeatRequest,
        AllocateProducerIdsRequest,
        ControllerRegistrationRequest,
        AssignReplicasToDirsRequest,
    );
}
