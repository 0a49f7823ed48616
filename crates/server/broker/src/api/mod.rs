//! The table of APIs, and `handle`, the entry point for a request.
//!
//! Each API has one row, with the file of its handler and the listeners that serve it. Both the dispatch and the list
//! in ApiVersions are derived from these rows, so they cannot disagree, and a missing row does not compile.
//!
//! A handler receives the decoded request, a `Caller` with the client's identity and the time, and an `Outbox` for
//! effects such as events for mailboxes. Its `Reply` is usually either the response, or states that the request is
//! *parked*: the response follows later, through the outbox of whichever call completes the request.
//!
//! Every handler's file has the same structure: what each version added, authorization, and then either the handling
//! itself or the routing to the responsible mailbox (`routing.rs`).

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod assign_replicas_to_dirs;
mod audit;
mod begin_quorum_epoch;
mod broker_heartbeat;
mod broker_registration;
mod config_changes;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod controller_registration;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
mod deprecated_versions;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod disabled_protocols;
mod elect_leaders;
mod end_quorum_epoch;
mod end_txn;
mod envelope;
mod expire_delegation_token;
mod fenced_producers;
mod fetch;
mod fetch_snapshot;
mod find_coordinator;
mod get_telemetry_subscriptions;
mod group_acls;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leader_hints;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod memory_use;
mod metadata;
mod milena_keys;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod push_telemetry;
mod remove_raft_voter;
mod renew_delegation_token;
mod repeats;
mod routing;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_backlog;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_state;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod summary;
mod sync_group;
mod topic_policy;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod update_raft_voter;
mod vote;
mod write_txn_markers;

pub use audit::is_change as is_audited_change;

use bytes::Bytes;
use milena_connection::IncomingRequest;
use milena_protocol::{ApiKey, DecodeError, Message, Reader, Schema};

use crate::broker::Broker;
use crate::events::caller::{Caller, Operation, Resource, ResponseFilters};
use crate::events::controller_call::RequiredAcls;
use crate::events::mailbox::Action;
use crate::events::reply::{Outbox, Reply};
use crate::view::View;
use crate::view::settings::ListenerKind;
use routing::{
    authorize_topic, controller_call, may_request_tokens, remove_unauthorized,
    remove_unauthorized_for_controller, remove_unauthorized_with, to_controller,
    to_controller_with, to_coordinator, to_group, to_quorum,
};

/// The listeners that serve an API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServedOn {
    Brokers,
    Controllers,
    Both,
}

/// Generates the lookups by API key from rows of the form `Key => module on Listeners`. If several APIs share a generic
/// handler, the row also names the request type.
macro_rules! apis {
    ($($key:ident => $module:ident $(<$request:ident>)? on $served_on:ident,)*) => {
        fn served_on(key: ApiKey) -> ServedOn {
            match key {
                $(ApiKey::$key => ServedOn::$served_on,)*
            }
        }

        fn request_schema(key: ApiKey) -> &'static Schema {
            match key {
                $(ApiKey::$key => schema_of($module::handle$(::<milena_protocol::$request>)?),)*
            }
        }

        fn dispatch(broker: &Broker, caller: &Caller, incoming: IncomingRequest, out: &mut Outbox) -> Reply {
            match incoming.api {
                $(ApiKey::$key => run($module::handle$(::<milena_protocol::$request>)?, broker, caller, incoming, out),)*
            }
        }
    };
}

apis! {
    Produce => produce on Brokers,
    Fetch => fetch on Both,
    ListOffsets => list_offsets on Brokers,
    Metadata => metadata on Brokers,
    OffsetCommit => offset_commit on Brokers,
    OffsetFetch => offset_fetch on Brokers,
    FindCoordinator => find_coordinator on Brokers,
    JoinGroup => join_group on Brokers,
    Heartbeat => heartbeat on Brokers,
    LeaveGroup => leave_group on Brokers,
    SyncGroup => sync_group on Brokers,
    DescribeGroups => describe_groups on Brokers,
    ListGroups => list_groups on Brokers,
    SaslHandshake => sasl_handshake on Both,
    ApiVersions => api_versions on Both,
    CreateTopics => create_topics on Both,
    DeleteTopics => delete_topics on Both,
    DeleteRecords => delete_records on Brokers,
    InitProducerId => init_producer_id on Brokers,
    OffsetForLeaderEpoch => offset_for_leader_epoch on Brokers,
    AddPartitionsToTxn => add_partitions_to_txn on Brokers,
    AddOffsetsToTxn => add_offsets_to_txn on Brokers,
    EndTxn => end_txn on Brokers,
    WriteTxnMarkers => write_txn_markers on Brokers,
    TxnOffsetCommit => txn_offset_commit on Brokers,
    DescribeAcls => describe_acls on Both,
    CreateAcls => create_acls on Both,
    DeleteAcls => delete_acls on Both,
    DescribeConfigs => describe_configs on Both,
    AlterConfigs => alter_configs on Both,
    AlterReplicaLogDirs => alter_replica_log_dirs on Brokers,
    DescribeLogDirs => describe_log_dirs on Brokers,
    SaslAuthenticate => sasl_authenticate on Both,
    CreatePartitions => create_partitions on Both,
    CreateDelegationToken => create_delegation_token on Both,
    RenewDelegationToken => renew_delegation_token on Both,
    ExpireDelegationToken => expire_delegation_token on Both,
    DescribeDelegationToken => describe_delegation_token on Both,
    DeleteGroups => delete_groups on Brokers,
    ElectLeaders => elect_leaders on Both,
    IncrementalAlterConfigs => incremental_alter_configs on Both,
    AlterPartitionReassignments => alter_partition_reassignments on Both,
    ListPartitionReassignments => list_partition_reassignments on Both,
    OffsetDelete => offset_delete on Brokers,
    DescribeClientQuotas => describe_client_quotas on Brokers,
    AlterClientQuotas => alter_client_quotas on Both,
    DescribeUserScramCredentials => describe_user_scram_credentials on Both,
    AlterUserScramCredentials => alter_user_scram_credentials on Both,
    Vote => vote on Controllers,
    BeginQuorumEpoch => begin_quorum_epoch on Controllers,
    EndQuorumEpoch => end_quorum_epoch on Controllers,
    DescribeQuorum => describe_quorum on Both,
    AlterPartition => alter_partition on Controllers,
    UpdateFeatures => update_features on Both,
    Envelope => envelope on Controllers,
    FetchSnapshot => fetch_snapshot on Controllers,
    DescribeCluster => describe_cluster on Both,
    DescribeProducers => describe_producers on Brokers,
    BrokerRegistration => broker_registration on Controllers,
    BrokerHeartbeat => broker_heartbeat on Controllers,
    UnregisterBroker => unregister_broker on Both,
    DescribeTransactions => describe_transactions on Brokers,
    ListTransactions => list_transactions on Brokers,
    AllocateProducerIds => allocate_producer_ids on Controllers,
    ConsumerGroupHeartbeat => consumer_group_heartbeat on Brokers,
    ConsumerGroupDescribe => consumer_group_describe on Brokers,
    ControllerRegistration => controller_registration on Controllers,
    GetTelemetrySubscriptions => get_telemetry_subscriptions on Brokers,
    PushTelemetry => push_telemetry on Brokers,
    ShareFetch => share_fetch on Brokers,
    ShareAcknowledge => share_acknowledge on Brokers,
    AssignReplicasToDirs => assign_replicas_to_dirs on Controllers,
    ListConfigResources => list_config_resources on Brokers,
    DescribeTopicPartitions => describe_topic_partitions on Brokers,
    AddRaftVoter => add_raft_voter on Both,
    RemoveRaftVoter => remove_raft_voter on Both,
    UpdateRaftVoter => update_raft_voter on Controllers,
    ShareGroupHeartbeat => share_group_heartbeat on Brokers,
    ShareGroupDescribe => share_group_describe on Brokers,
    InitializeShareGroupState => share_group_state<InitializeShareGroupStateRequest> on Brokers,
    ReadShareGroupState => share_group_state<ReadShareGroupStateRequest> on Brokers,
    WriteShareGroupState => share_group_state<WriteShareGroupStateRequest> on Brokers,
    DeleteShareGroupState => share_group_state<DeleteShareGroupStateRequest> on Brokers,
    ReadShareGroupStateSummary => share_group_state<ReadShareGroupStateSummaryRequest> on Brokers,
    StreamsGroupHeartbeat => streams_group_heartbeat on Brokers,
    StreamsGroupDescribe => streams_group_describe on Brokers,
    DescribeShareGroupOffsets => describe_share_group_offsets on Brokers,
    AlterShareGroupOffsets => alter_share_group_offsets on Brokers,
    DeleteShareGroupOffsets => delete_share_group_offsets on Brokers,
    StreamsGroupTopologyDescriptionUpdate => streams_group_topology_description_update on Brokers,
    UnregisterController => unregister_controller on Both,
}

/// The schema of the request type that a handler takes. The argument serves only to infer that type.
fn schema_of<Q: Message>(_: fn(&Broker, &Caller, Q, &mut Outbox) -> Reply) -> &'static Schema {
    Q::SCHEMA
}

/// The body of a request as JSON of a bounded size, without records and secrets.
pub fn summarize_request(incoming: &IncomingRequest) -> String {
    let schema = request_schema(incoming.api);
    summary::summarize(schema, incoming.body.clone(), incoming.version)
}

/// Decodes a body within the node's memory budget. A controller accepts whatever a broker with a larger budget sends.
fn decode_request<Q: Message>(
    view: &View,
    caller: &Caller,
    body: Bytes,
    version: i16,
) -> Result<Q, DecodeError> {
    if view.listener_kind(caller.listener) == ListenerKind::Controller {
        return Q::from_bytes(body, version);
    }
    let bytes_max = view.memory_budget().decoded_request_bytes();
    Q::decode(&mut Reader::with_limit(body, bytes_max), version)
}

/// Decodes the body and runs the handler. A malformed body closes the connection, as in Kafka.
fn run<Q: Message>(
    handle: fn(&Broker, &Caller, Q, &mut Outbox) -> Reply,
    broker: &Broker,
    caller: &Caller,
    incoming: IncomingRequest,
    out: &mut Outbox,
) -> Reply {
    match decode_request::<Q>(&broker.view, caller, incoming.body, incoming.version) {
        Ok(request) => handle(broker, caller, request, out),
        Err(error) => Reply::Close(format!("{} v{}: {error}", Q::NAME, incoming.version)),
    }
}

/// Executes one request, after the checks that all APIs share. Audited changes are recorded together with their reply.
pub fn handle(
    broker: &Broker,
    caller: &Caller,
    incoming: IncomingRequest,
    out: &mut Outbox,
) -> Reply {
    if incoming.unsupported_version {
        return api_versions::respond_unsupported_version(caller);
    }
    if would_mislead(broker, caller, incoming.api) {
        return Reply::Close("this broker's disks hang, so its metadata is out of date".into());
    }
    if !broker.peers.newest_connections.admit(caller, incoming.api) {
        return Reply::Close("its node has replaced it with a newer connection".into());
    }
    if incoming.api.is_deprecated(incoming.version) {
        deprecated_versions::record(&broker.view, caller);
    }

    let Some(audit) = &broker.security.audit else {
        return throttle_and_dispatch(broker, caller, incoming, out);
    };
    if !audit::begin(&broker.view, audit, caller, &incoming) {
        return throttle_and_dispatch(broker, caller, incoming, out);
    }

    let mut caller = caller.clone();
    caller.is_audited_change = true;
    let reply = throttle_and_dispatch(broker, &caller, incoming, out);
    audit.on_reply(caller.to, &reply);
    reply
}

fn throttle_and_dispatch(
    broker: &Broker,
    caller: &Caller,
    incoming: IncomingRequest,
    out: &mut Outbox,
) -> Reply {
    match broker.view.quotas.throttle_time_ms(caller, &incoming) {
        0 => dispatch(broker, caller, incoming, out),
        ms => dispatch(broker, &caller.with_throttle_time(ms), incoming, out),
    }
}

/// Whether a response would direct the client to the wrong broker.
///
/// A broker whose disks hang gives up its leaderships, but cannot apply the metadata that names its successors. It
/// would still name itself as leader and coordinator, and clients would keep using it. A closed connection makes them
/// try another broker. The requests that are needed to diagnose the problem are still served.
fn would_mislead(broker: &Broker, caller: &Caller, key: ApiKey) -> bool {
    use ApiKey::{ApiVersions, DescribeConfigs, DescribeLogDirs, SaslAuthenticate, SaslHandshake};
    broker.view.status.is_leadership_in_doubt()
        && broker.partitions.is_metadata_stalled(caller.now.mono)
        && broker.view.listener_kind(caller.listener) == ListenerKind::Broker
        && !matches!(
            key,
            ApiVersions | SaslHandshake | SaslAuthenticate | DescribeConfigs | DescribeLogDirs
        )
}

/// Whether an API is served on a kind of listener.
fn is_served(kind: ListenerKind, key: ApiKey) -> bool {
    match served_on(key) {
        ServedOn::Both => true,
        ServedOn::Brokers => kind == ListenerKind::Broker,
        ServedOn::Controllers => kind == ListenerKind::Controller,
    }
}

/// Every API that is served on a kind of listener, ascending by key.
fn served_keys(kind: ListenerKind) -> impl Iterator<Item = ApiKey> {
    let keys = (0..=i16::from(u8::MAX)).filter_map(ApiKey::from_code);
    keys.filter(move |key| is_served(kind, *key))
}

/// Whether a listener serves an API at a version.
pub fn is_served_on_listener(view: &View, listener: usize, key: ApiKey, version: i16) -> bool {
    let kind = view.listener_kind(listener);
    let is_current = (key.min_version()..=view.settings.max_version(key)).contains(&version);
    is_served(kind, key)
        && (is_current || kind == ListenerKind::Broker && key.is_deprecated(version))
}

/// The APIs served on a kind of listener, with their minimum and maximum versions, in ascending key order.
pub fn served_apis(kind: ListenerKind) -> Vec<(ApiKey, i16, i16)> {
    let all = served_keys(kind).map(|key| (key, key.min_version(), key.max_version()));
    all.collect()
}
