//! Decides which requests the audit log records as changes. The files beside this one describe their resources.

mod cluster;
mod groups;
mod security;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_auth::{Actor, AuditEvent, AuditLog, EventKind, Outcome};
use milena_base::{ErrorCode, Now};
use milena_connection::{IncomingRequest, call};
use milena_controller::ControllerResponse;
use milena_protocol::{ApiKey, CreateTopicsRequest, Json, Request, Str};

use super::{Caller, Outbox};
use crate::events::controller_call::ControllerCallback;
use crate::security::audit::{Audit, Completion, outcome};
use crate::view::View;

/// An error code and its message. `None` if the response does not mention the resource.
type Status = Option<(i16, Option<Str>)>;

/// What a request does to one resource.
struct Change {
    resource_type: &'static str,
    name: String,
    value: Json,
    status: Status,
}

/// A request that has arrived.
struct Arrival<'a> {
    view: &'a View,
    audit: &'a Audit,
    caller: &'a Caller,
}

/// A request that can change something.
trait Audited: Request {
    /// Runs when the request arrives. Returns false if it is routine.
    fn prepare(&mut self, _: &Arrival<'_>) -> bool {
        true
    }

    /// A request that only validates is logged only if it is denied.
    fn is_validation(&self) -> bool {
        false
    }

    fn changes(&self, response: &Self::Response) -> Vec<Change>;

    /// Removes the events that only the response shows to be routine. They are in the order of the changes.
    fn remove_routine(&self, _: &mut Vec<AuditEvent>, _: &Completion<'_>) {}
}

type Begin = fn(&Arrival<'_>, &IncomingRequest) -> bool;

/// The match has no wildcard, so a new API does not compile without a decision.
macro_rules! decisions {
    (changes: $($key:ident $request:ident,)* ; others: $($other:ident)*) => {
        fn decision(key: ApiKey) -> Option<Begin> {
            match key {
                $(ApiKey::$key => Some(begin_as::<milena_protocol::$request>),)*
                $(ApiKey::$other)|* => None,
            }
        }
    };
}

decisions! {
    changes:
    CreateTopics CreateTopicsRequest,
    DeleteTopics DeleteTopicsRequest,
    CreatePartitions CreatePartitionsRequest,
    DeleteRecords DeleteRecordsRequest,
    Produce ProduceRequest,
    WriteTxnMarkers WriteTxnMarkersRequest,
    AlterConfigs AlterConfigsRequest,
    IncrementalAlterConfigs IncrementalAlterConfigsRequest,
    AlterPartitionReassignments AlterPartitionReassignmentsRequest,
    AlterReplicaLogDirs AlterReplicaLogDirsRequest,
    ElectLeaders ElectLeadersRequest,
    UpdateFeatures UpdateFeaturesRequest,
    UnregisterBroker UnregisterBrokerRequest,
    UnregisterController UnregisterControllerRequest,
    AddRaftVoter AddRaftVoterRequest,
    RemoveRaftVoter RemoveRaftVoterRequest,
    CreateAcls CreateAclsRequest,
    DeleteAcls DeleteAclsRequest,
    AlterClientQuotas AlterClientQuotasRequest,
    AlterUserScramCredentials AlterUserScramCredentialsRequest,
    CreateDelegationToken CreateDelegationTokenRequest,
    RenewDelegationToken RenewDelegationTokenRequest,
    ExpireDelegationToken ExpireDelegationTokenRequest,
    OffsetCommit OffsetCommitRequest,
    OffsetDelete OffsetDeleteRequest,
    DeleteGroups DeleteGroupsRequest,
    AlterShareGroupOffsets AlterShareGroupOffsetsRequest,
    DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest,
    ;
    others:
    // Reads.
    Fetch ListOffsets Metadata OffsetFetch FindCoordinator DescribeGroups ListGroups ApiVersions OffsetForLeaderEpoch
    DescribeAcls DescribeConfigs DescribeLogDirs DescribeDelegationToken ListPartitionReassignments
    DescribeClientQuotas DescribeUserScramCredentials DescribeQuorum DescribeCluster DescribeProducers
    DescribeTransactions ListTransactions ConsumerGroupDescribe ListConfigResources DescribeTopicPartitions
    ShareGroupDescribe StreamsGroupDescribe DescribeShareGroupOffsets
    // Logins have events of their own.
    SaslHandshake SaslAuthenticate
    // The routine of producers and group members.
    JoinGroup Heartbeat LeaveGroup SyncGroup InitProducerId AddPartitionsToTxn AddOffsetsToTxn EndTxn TxnOffsetCommit
    ConsumerGroupHeartbeat ShareGroupHeartbeat ShareFetch ShareAcknowledge StreamsGroupHeartbeat
    StreamsGroupTopologyDescriptionUpdate GetTelemetrySubscriptions PushTelemetry
    // Requests between nodes. The broker that sends an Envelope logs its content.
    Envelope Vote BeginQuorumEpoch EndQuorumEpoch FetchSnapshot UpdateRaftVoter AlterPartition BrokerRegistration
    BrokerHeartbeat ControllerRegistration AllocateProducerIds AssignReplicasToDirs InitializeShareGroupState
    ReadShareGroupState WriteShareGroupState DeleteShareGroupState ReadShareGroupStateSummary
}

/// Whether the audit log records requests of this API as changes, unless they are routine.
pub fn is_change(key: ApiKey) -> bool {
    decision(key).is_some()
}

/// Returns whether the request's changes will be logged once it has a response.
pub(super) fn begin(
    view: &View,
    audit: &Audit,
    caller: &Caller,
    incoming: &IncomingRequest,
) -> bool {
    // The records of applications are routine, and are not decoded a second time.
    if incoming.api == ApiKey::Produce && !topics::is_console(caller) {
        return false;
    }
    let arrival = Arrival {
        view,
        audit,
        caller,
    };
    decision(incoming.api).is_some_and(|begin| begin(&arrival, incoming))
}

fn begin_as<Q: Audited>(arrival: &Arrival<'_>, incoming: &IncomingRequest) -> bool {
    let version = incoming.version;
    let body = incoming.body.clone();
    let decoded = super::decode_request::<Q>(arrival.view, arrival.caller, body, version);
    let Ok(mut request) = decoded else {
        return false;
    };
    if !request.prepare(arrival) {
        return false;
    }
    let actor = arrival.caller.actor();
    let describe = Box::new(move |completion: Completion<'_>| {
        let frame = completion.response.clone();
        let response = frame.and_then(|frame| call::decode::<Q>(frame, version).ok());
        let mut events = events(&actor, &request, response.as_ref(), completion.is_repeated);
        request.remove_routine(&mut events, &completion);
        events
    });
    arrival
        .audit
        .expect_response(arrival.caller.to, arrival.caller.now, describe);
    true
}

fn events<Q: Audited>(
    actor: &Actor,
    request: &Q,
    response: Option<&Q::Response>,
    is_repeated: bool,
) -> Vec<AuditEvent> {
    let changes = request.changes(response.unwrap_or(&Q::Response::default()));
    let events = changes.into_iter().map(|change| {
        let status = change.status.filter(|_| response.is_some());
        let (code, message) = status.unzip();
        let error =
            code.map(|code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError));
        // Other messages can repeat a rejected value, which may be a secret.
        let reason = message
            .flatten()
            .filter(|_| error == Some(ErrorCode::PolicyViolation));
        AuditEvent {
            kind: EventKind::Change,
            actor: actor.clone(),
            operation: format!("{:?}", Q::API_KEY),
            resource_type: change.resource_type,
            resource_name: change.name,
            value: change.value,
            outcome: error.map_or(Outcome::Unknown, |code| outcome(code, is_repeated)),
            error: error
                .filter(|code| !code.is_none())
                .map(|code| code.name().into()),
            reason: reason.as_ref().map(Str::to_string),
        }
    });
    events
        .filter(|event| !request.is_validation() || event.outcome == Outcome::Denied)
        .collect()
}

/// Logs the automatic creations of a client's topics, and then calls `next`.
pub(super) fn with_creation_events(
    audit_log: Option<&Arc<AuditLog>>,
    caller: &Caller,
    request: &CreateTopicsRequest,
    next: Arc<dyn ControllerCallback>,
) -> Arc<dyn ControllerCallback> {
    match audit_log {
        None => next,
        Some(log) => Arc::new(CreationEvents {
            log: log.clone(),
            actor: caller.actor(),
            now: caller.now,
            request: request.clone(),
            is_repeated: AtomicBool::new(false),
            next,
        }),
    }
}

#[derive(Debug)]
struct CreationEvents {
    log: Arc<AuditLog>,
    actor: Actor,
    now: Now,
    request: CreateTopicsRequest,
    is_repeated: AtomicBool,
    next: Arc<dyn ControllerCallback>,
}

impl ControllerCallback for CreationEvents {
    fn on_response(self: Arc<Self>, response: ControllerResponse, out: &mut Outbox) {
        if let ControllerResponse::CreateTopics(body) = &response {
            let is_repeated = self.is_repeated.load(Ordering::Relaxed);
            // The broker and the controller respond separately, and several clients may request one topic.
            let results = body
                .topics
                .iter()
                .filter(|it| is_repeated || it.error_code != ErrorCode::TopicAlreadyExists.code());
            let names = BTreeSet::from_iter(results.map(|it| it.name.as_str()));
            for mut event in events(&self.actor, &self.request, Some(body), is_repeated) {
                if names.contains(event.resource_name.as_str()) {
                    event.operation = "AutoCreateTopics".into();
                    self.log.record(&event, self.now);
                }
            }
        }
        self.next.clone().on_response(response, out);
    }

    fn on_lost_attempt(&self) {
        self.is_repeated.store(true, Ordering::Relaxed);
    }
}

/// The results of a response, by resource.
struct Results<K>(BTreeMap<K, (i16, Option<Str>)>);

impl<K: Ord> Results<K> {
    fn new(results: impl IntoIterator<Item = (K, i16, Option<Str>)>) -> Results<K> {
        Results(
            results
                .into_iter()
                .map(|(key, code, message)| (key, (code, message)))
                .collect(),
        )
    }

    fn get(&self, key: &K) -> Status {
        self.0.get(key).cloned()
    }

    /// For a response that can also fail as a whole, with `code`.
    fn get_unless(&self, code: i16, key: &K) -> Status {
        if code == 0 {
            self.get(key)
        } else {
            status(code)
        }
    }
}

fn status(code: i16) -> Status {
    Some((code, None))
}

fn change(resource_type: &'static str, name: impl ToString, value: Json, status: Status) -> Change {
    Change {
        resource_type,
        name: name.to_string(),
        value,
        status,
    }
}

fn partition_change(topic: &str, index: i32, value: Json, status: Status) -> Change {
    change("partition", format!("{topic}-{index}"), value, status)
}

fn text(text: &str) -> Json {
    AuditEvent::text(text)
}

fn int(number: impl Into<i64>) -> Json {
    Json::Int(number.into())
}

fn ids(brokers: &[i32]) -> Json {
    Json::Array(brokers.iter().copied().map(int).collect())
}

/// An object whose names come from a client.
fn object<'a>(members: impl IntoIterator<Item = (&'a Str, Json)>) -> Json {
    Json::Object(
        members
            .into_iter()
            .map(|(name, value)| (name.clone(), value))
            .collect(),
    )
}
