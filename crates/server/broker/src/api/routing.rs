//! Routes requests to a coordinator, the active controller or the local quorum replica. Also removes the unauthorized
//! parts of a request, so that the rest can be processed.

use milena_auth::Principal;
use milena_base::{ErrorCode, Instant, Uuid};
use milena_config::SecurityProtocol;
use milena_controller::{ControllerRequest, ControllerResponse, RequestContext};
use milena_coordinator as coordinator;
use milena_group::GroupShard;
use milena_protocol::{ErrorResponse, Request, Str};
use milena_raft::RaftRequest;

use crate::broker::Broker;
use crate::events::caller::{Caller, ClientRequest, Operation, Resource, ResponseFilters};
use crate::events::controller_call::{
    ControllerCall, QuorumRequest, RequestingClient, RequiredAcls,
};
use crate::events::coordinators::{CoordinatorEvent, CoordinatorKind};
use crate::events::mailbox::Action;
use crate::events::reply::{Outbox, Reply};
use crate::view::View;
use crate::view::settings::ListenerKind;

/// Wraps a client request for a mailbox.
pub(super) fn client_request<R>(
    caller: &Caller,
    request: R,
    filters: ResponseFilters,
) -> Box<ClientRequest<R>> {
    Box::new(ClientRequest {
        caller: caller.clone(),
        request,
        filters,
    })
}

/// Routes a request to a coordinator: `Action::Groups`, `Action::Transactions` or `Action::ShareState`.
pub(super) fn to_coordinator<K: CoordinatorKind>(
    mailbox: fn(CoordinatorEvent<K>) -> Action,
    caller: &Caller,
    request: impl coordinator::Request<K::Shard>,
    filters: ResponseFilters,
    out: &mut Outbox,
) -> Reply {
    let request = CoordinatorEvent::Request(client_request(caller, request, filters));
    out.actions.push(mailbox(request));
    Reply::Parked
}

/// Routes a member's request to the coordinator of its group. It requires `READ` on the group.
pub(super) fn to_group<Q: ErrorResponse + coordinator::Request<GroupShard>>(
    caller: &Caller,
    request: Q,
    group: fn(&Q) -> &Str,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Read, Resource::Group(group(&request))) {
        return caller.reject(&request, code);
    }
    let filters = ResponseFilters::default();
    to_coordinator(Action::Groups, caller, request, filters, out)
}

/// Routes a request to the active controller, which responds once the resulting records are committed.
pub(super) fn to_controller(
    broker: &Broker,
    caller: &Caller,
    request: impl Into<ControllerRequest>,
    required_acls: RequiredAcls,
    out: &mut Outbox,
) -> Reply {
    let filters = ResponseFilters::default();
    to_controller_with(broker, caller, request, Some(required_acls), filters, out)
}

/// Like `to_controller`, with filters for the response. Without `required_acls`, the handler authorizes the request.
pub(super) fn to_controller_with(
    broker: &Broker,
    caller: &Caller,
    request: impl Into<ControllerRequest>,
    required_acls: Option<RequiredAcls>,
    filters: ResponseFilters,
    out: &mut Outbox,
) -> Reply {
    let call = controller_call(&broker.view, caller, request, required_acls, filters);
    out.actions.push(broker.view.route(call));
    Reply::Parked
}

/// Builds a controller request for a client. `required_acls` lists the permissions that the final node must check.
pub(super) fn controller_call(
    view: &View,
    caller: &Caller,
    request: impl Into<ControllerRequest>,
    required_acls: Option<RequiredAcls>,
    filters: ResponseFilters,
) -> Box<ControllerCall> {
    let context = RequestContext {
        version: caller.version(),
        principal: caller.principal().to_owned(),
        client_id: caller.client_id.as_deref().unwrap_or_default().to_owned(),
        forwarded: caller.to.envelope.is_some() || is_on_broker_listener(view, caller),
        is_local: false,
        previous_disconnected: false,
    };
    let request = QuorumRequest::Controller(Box::new(request.into()), context);
    new_call(view, caller, request, required_acls, filters)
}

/// Routes a request to the local quorum replica or to the quorum leader.
pub(super) fn to_quorum(
    broker: &Broker,
    caller: &Caller,
    request: RaftRequest,
    operation: Operation,
    out: &mut Outbox,
) -> Reply {
    let stored_acls = broker.security.acls.stored_acls();
    let stored_acls = stored_acls.filter(|_| is_needed_to_catch_up(&request));
    let request = QuorumRequest::Quorum(request);
    let operation = RequiredAcls::Cluster(operation);
    let mut call = new_call(
        &broker.view,
        caller,
        request,
        Some(operation),
        ResponseFilters::default(),
    );
    if let Some((client, stored_acls)) = call.client.as_mut().zip(stored_acls) {
        client.caller.authorizer = Some(stored_acls);
    }
    out.actions.push(broker.view.route(call));
    Reply::Parked
}

/// The operation on the cluster that a change of the voters requires.
pub(super) fn voter_change_operation(broker: &Broker, caller: &Caller) -> Operation {
    if is_node_in_zookeeper_mode(broker, caller) {
        Operation::ClusterAction
    } else {
        Operation::Alter
    }
}

/// Whether another node sends this request on its own behalf, in ZooKeeper mode. Apache Kafka's brokers need only
/// CLUSTER_ACTION in that mode, so it must also suffice to become a voter and to create internal topics. That grants
/// nothing new, because CLUSTER_ACTION permits an Envelope in the name of any principal.
pub(super) fn is_node_in_zookeeper_mode(broker: &Broker, caller: &Caller) -> bool {
    broker.peers.controllers().is_some()
        && caller.to.envelope.is_none()
        && !is_on_broker_listener(&broker.view, caller)
        && caller.may(Operation::ClusterAction, Resource::Cluster)
}

/// Whether a request is part of an election or of the replication of the metadata log.
fn is_needed_to_catch_up(request: &RaftRequest) -> bool {
    matches!(
        request,
        RaftRequest::Vote(_)
            | RaftRequest::BeginQuorumEpoch(_)
            | RaftRequest::EndQuorumEpoch(_)
            | RaftRequest::Fetch(_)
            | RaftRequest::FetchSnapshot(_)
    )
}

/// A request received on a controller listener is handled locally and never forwarded.
fn new_call(
    view: &View,
    caller: &Caller,
    request: QuorumRequest,
    required_acls: Option<RequiredAcls>,
    filters: ResponseFilters,
) -> Box<ControllerCall> {
    Box::new(ControllerCall {
        request,
        client: Some(RequestingClient {
            caller: caller.clone(),
            required_acls,
            filters,
        }),
        callback: None,
        is_forwardable: is_on_broker_listener(view, caller),
        deadline: Instant::NEVER,
    })
}

fn is_on_broker_listener(view: &View, caller: &Caller) -> bool {
    view.listener_kind(caller.listener) == ListenerKind::Broker
}

/// Clients that are unauthenticated, or that authenticated with a delegation token, may not request tokens. For a
/// forwarded request, the broker has already checked this.
pub(super) fn may_request_tokens(view: &View, caller: &Caller) -> bool {
    let protocol = view.settings.listeners[caller.listener].security_protocol;
    let is_authenticated = protocol != SecurityProtocol::Plaintext.id()
        && (protocol != SecurityProtocol::Ssl.id() || *caller.principal != Principal::ANONYMOUS);
    !caller.principal.by_token && (caller.to.envelope.is_some() || is_authenticated)
}

/// Authorizes an operation on a topic given by name or, from `id_version_min` on, by id. An unknown id is reported
/// later, to any client.
pub(super) fn authorize_topic(
    caller: &Caller,
    view: &View,
    operation: Operation,
    (name, id): (&Str, Uuid),
    id_version_min: i16,
) -> Result<(), ErrorCode> {
    if caller.authorizer.is_none() {
        return Ok(());
    }
    let name = if name.is_empty() && caller.version() >= id_version_min {
        view.topic_name(id)
    } else {
        Some(name.clone())
    };
    name.map_or(Ok(()), |name| {
        caller.authorize(operation, Resource::Topic(&name))
    })
}

/// Removes the entries that `authorize` denies from a request, and adds their errors to the response. `entries` and
/// `results` select the lists in the request and the response.
pub(super) fn remove_unauthorized<Q: ErrorResponse, I, A: Send + Sync + 'static>(
    caller: &Caller,
    request: &mut Q,
    entries: fn(&mut Q) -> &mut Vec<I>,
    results: fn(&mut Q::Response) -> &mut Vec<A>,
    authorize: impl Fn(&I) -> Result<(), ErrorCode>,
    filters: &mut ResponseFilters,
) {
    let error_response = |request: Q, code| request.error_response(code);
    remove_unauthorized_with(
        caller,
        request,
        entries,
        results,
        error_response,
        authorize,
        filters,
    );
}

/// Like `remove_unauthorized`, for requests that the controller handles.
pub(super) fn remove_unauthorized_for_controller<Q, I, A: Send + Sync + 'static>(
    caller: &Caller,
    request: &mut Q,
    entries: fn(&mut Q) -> &mut Vec<I>,
    results: fn(&mut Q::Response) -> &mut Vec<A>,
    authorize: impl Fn(&I) -> Result<(), ErrorCode>,
    filters: &mut ResponseFilters,
) where
    Q: Request + Into<ControllerRequest>,
    Q::Response: TryFrom<ControllerResponse>,
{
    let error_response = |request: Q, code| {
        let errors = request.into().error_response(code, caller.version());
        Q::Response::try_from(errors).unwrap_or_default()
    };
    remove_unauthorized_with(
        caller,
        request,
        entries,
        results,
        error_response,
        authorize,
        filters,
    );
}

/// Like `remove_unauthorized`, with an API-specific error response.
pub(super) fn remove_unauthorized_with<Q: Request, I, A: Send + Sync + 'static>(
    caller: &Caller,
    request: &mut Q,
    entries: fn(&mut Q) -> &mut Vec<I>,
    results: fn(&mut Q::Response) -> &mut Vec<A>,
    error_response: impl Fn(Q, ErrorCode) -> Q::Response,
    authorize: impl Fn(&I) -> Result<(), ErrorCode>,
    filters: &mut ResponseFilters,
) {
    if caller.authorizer.is_none() {
        return;
    }
    let mut errors = Vec::new();
    for item in std::mem::take(entries(request)) {
        match authorize(&item) {
            Ok(()) => entries(request).push(item),
            Err(code) => {
                let mut single_request = Q::default();
                entries(&mut single_request).push(item);
                errors.append(results(&mut error_response(single_request, code)));
            }
        }
    }
    filters.add(move |response: &mut Q::Response| results(response).extend(errors));
}
