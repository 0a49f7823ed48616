//! The client behind a request, and its authorization.

use std::any::Any;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::{
    AccessRequest, Actor, AuditEvent, EventKind, Outcome, Principal, Session, TopicAccess,
};
pub use milena_auth::{Authorizer, Operation, Resource};
use milena_base::acl::{AclOperation, ResourceType};
use milena_base::{ErrorCode, Now, Uuid};
use milena_connection::IncomingRequest;
use milena_coordinator::TopicAuthorizer;
use milena_protocol::{ApiKey, ErrorResponse, Json, Message, Str};

use super::reply::{ConnectionId, Outbox, Reply, ReplyTo};
use crate::counters::client_problems::Sender;
use crate::stripes::StripedArc;

/// The client side of a connection, as seen by the I/O layer.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    pub connection: ConnectionId,
    pub host: IpAddr,
    pub port: u16,
    /// The local address of the connection.
    pub local_address: IpAddr,
    /// Index into the node's listeners.
    pub listener: usize,
    pub session: Arc<Session>,
}

#[derive(Clone, Debug)]
pub struct Caller {
    /// The destination of the response.
    pub to: ReplyTo,
    pub client_id: Option<Str>,
    /// The address for ACLs and logs: that of the browser if a console forwards the request.
    pub host: IpAddr,
    /// Whether the connection itself comes from a loopback address.
    pub is_local: bool,
    pub port: u16,
    /// The local address of the connection.
    pub local_address: IpAddr,
    /// Index into the node's listeners.
    pub listener: usize,
    pub principal: Arc<Principal>,
    /// The client's authentication state, software and activity, for the requests that need them.
    pub session: Option<Arc<Session>>,
    /// Without an authorizer every client may do everything.
    pub authorizer: Option<StripedArc<dyn Authorizer>>,
    /// Whether the audit log gets the request's changes with their outcomes, so that a denial needs no event of its
    /// own.
    pub is_audited_change: bool,
    /// When the request arrived.
    pub now: Now,
}

impl Caller {
    /// The request's client id, which is empty if it has none.
    pub(crate) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// Creates a caller without an authorizer, which is allowed every operation.
    pub(crate) fn new(client: &ClientConnection, incoming: &IncomingRequest, now: Now) -> Caller {
        let needs_session = incoming.api.is_deprecated(incoming.version)
            || matches!(
                incoming.api,
                ApiKey::Produce
                    | ApiKey::Fetch
                    | ApiKey::ShareFetch
                    | ApiKey::ApiVersions
                    | ApiKey::DescribeCluster
                    | ApiKey::DescribeConfigs
                    | ApiKey::SaslHandshake
                    | ApiKey::SaslAuthenticate
                    | ApiKey::GetTelemetrySubscriptions
                    | ApiKey::PushTelemetry
            );
        Caller {
            to: ReplyTo {
                connection: client.connection,
                sequence: incoming.sequence,
                api: incoming.api,
                version: incoming.version,
                correlation_id: incoming.correlation_id,
                throttle_time_ms: 0,
                envelope: None,
            },
            client_id: incoming.client_id.clone(),
            host: client.session.forwarded_address().unwrap_or(client.host),
            is_local: client.host.to_canonical().is_loopback(),
            port: client.port,
            local_address: client.local_address,
            listener: client.listener,
            principal: client.session.principal(),
            session: needs_session.then(|| client.session.clone()),
            authorizer: None,
            is_audited_change: false,
            now,
        }
    }

    pub fn version(&self) -> i16 {
        self.to.version
    }

    pub fn principal(&self) -> &str {
        self.principal.as_str()
    }

    /// How the log names the client that asked for a change.
    pub(crate) fn description(&self) -> String {
        let id = self.client_id.as_deref().unwrap_or_default();
        format!("client {id:?} at {}, {}", self.host, self.principal())
    }

    /// Whether this client may do an operation on a resource.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let authorizer = self.authorizer.as_ref();
        authorizer.is_none_or(|authorizer| {
            authorizer.allows(&self.principal, self.host, operation, resource)
        })
    }

    /// Like [`Caller::may`], but returns Kafka's error code for the resource type.
    pub(crate) fn authorize(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        let code = match resource {
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::Cluster | Resource::SomeTopic => ErrorCode::ClusterAuthorizationFailed,
            Resource::DelegationToken(_) | Resource::User(_) => {
                ErrorCode::DelegationTokenAuthorizationFailed
            }
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        };
        let Some(authorizer) = &self.authorizer else {
            return Ok(());
        };
        let allowed = self.may(operation, resource);
        let access = AccessRequest {
            principal: &self.principal,
            host: self.host,
            operation,
            resource,
            api: self.to.api,
            now: self.now.mono,
        };
        authorizer.audit(&access, allowed);
        match allowed {
            true => Ok(()),
            false if authorizer.is_ready() => {
                if let Some(log) = authorizer.audit_log().filter(|_| !self.is_audited_change) {
                    log.record(&self.denial_event(&access, code), self.now);
                }
                Err(code)
            }
            // Kafka returns this while the ACLs are still loading. It is not a denial, and the client retries.
            false => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Records an authorized access for `milena clients`.
    pub(crate) fn record_access(&self, topic: Uuid, access: TopicAccess) {
        if let Some(session) = &self.session {
            session.activity.record_access(topic, access);
        }
    }

    /// How the audit log names this client.
    pub(crate) fn actor(&self) -> Actor {
        Actor {
            principal: Some(self.principal().to_owned()),
            address: self.host,
            client_id: self.client_id.as_ref().map(Str::to_string),
        }
    }

    fn denial_event(&self, access: &AccessRequest<'_>, code: ErrorCode) -> AuditEvent {
        let (kind, name) = access.resource.kind_and_name();
        let permission =
            AclOperation::from_code(access.operation as i8).map_or("", AclOperation::name);
        AuditEvent {
            kind: EventKind::Denial,
            actor: self.actor(),
            operation: format!("{:?}", access.api),
            resource_type: match kind {
                ResourceType::Topic => "topic",
                ResourceType::Group => "group",
                ResourceType::TransactionalId => "transactional-id",
                ResourceType::DelegationToken => "delegation-token",
                ResourceType::User => "user",
                _ => "cluster",
            },
            resource_name: match access.resource {
                Resource::SomeTopic => "*".into(),
                _ => name.into(),
            },
            value: Json::object([("permission", AuditEvent::text(permission))]),
            outcome: Outcome::Denied,
            error: Some(code.name().into()),
            reason: None,
        }
    }

    /// Requires `DESCRIBE` on a topic that the request names. Unlike `may_describe`, it writes to the audit log.
    pub(crate) fn authorize_describe(&self, topic: &str) -> Result<(), ErrorCode> {
        self.authorize(Operation::Describe, Resource::Topic(topic))
    }

    /// The authorized operations on a resource, as a bit field.
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let allowed = resource
            .operations()
            .iter()
            .filter(|o| self.may(**o, resource));
        allowed.fold(0, |bits, operation| bits | 1 << *operation as i32)
    }

    /// Responds immediately.
    pub(crate) fn respond<M: Message>(&self, body: &M) -> Reply {
        self.to.respond(body, Vec::new())
    }

    /// Applies `filters` and responds immediately.
    pub(crate) fn respond_filtered<M: Message>(
        &self,
        mut body: M,
        filters: ResponseFilters,
    ) -> Reply {
        // Only responses from mailboxes trigger further effects, so the outbox is discarded.
        filters.apply(&mut body, &mut Outbox::default());
        self.respond(&body)
    }

    /// Refuses the whole request.
    pub(crate) fn reject<R: ErrorResponse>(&self, request: &R, code: ErrorCode) -> Reply {
        self.respond(&request.error_response(code))
    }

    /// A copy of the caller with a throttle time.
    pub(crate) fn with_throttle_time(&self, ms: i32) -> Caller {
        let mut caller = self.clone();
        caller.to.throttle_time_ms = ms;
        caller
    }

    /// A copy for a parked request. It omits the client id, which would keep the request's buffer alive.
    pub(crate) fn for_parking(&self) -> Caller {
        Caller {
            client_id: None,
            session: self.session.clone(),
            principal: self.principal.clone(),
            authorizer: self.authorizer.clone(),
            ..*self
        }
    }

    /// A copy of the caller for a request that this node sends on its behalf. The response is discarded.
    pub(crate) fn for_api(&self, api: ApiKey) -> Caller {
        let mut caller = self.clone();
        caller.to.api = api;
        caller.to.version = api.max_version();
        caller
    }
}

impl<'a> From<&'a Caller> for Sender<'a> {
    fn from(caller: &'a Caller) -> Sender<'a> {
        Sender {
            client_id: caller.client_id.as_deref().unwrap_or_default(),
            host: caller.host,
        }
    }
}

impl TopicAuthorizer for Caller {
    fn may_describe(&self, topic: &str) -> bool {
        self.may(Operation::Describe, Resource::Topic(topic))
    }
}

/// The placeholder returned if the client did not request its authorized operations.
pub(crate) const AUTHORIZED_OPERATIONS_OMITTED: i32 = i32::MIN;

type ResponseFilter = Box<dyn FnOnce(&mut dyn Any, &mut Outbox) + Send + Sync>;

/// Changes applied to a mailbox's response before it is sent. They add errors for rejected resources and remove
/// resources that the client may not see.
#[derive(Default)]
pub struct ResponseFilters(Vec<ResponseFilter>);

impl fmt::Debug for ResponseFilters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} amends", self.0.len())
    }
}

impl ResponseFilters {
    pub(crate) fn add<M: 'static>(&mut self, filter: impl FnOnce(&mut M) + Send + Sync + 'static) {
        self.add_with_outbox(|response, _| filter(response));
    }

    /// Adds a change that can also trigger effects.
    pub(crate) fn add_with_outbox<M: 'static>(
        &mut self,
        filter: impl FnOnce(&mut M, &mut Outbox) + Send + Sync + 'static,
    ) {
        self.0.push(Box::new(move |response, out| {
            if let Some(response) = response.downcast_mut() {
                filter(response, out);
            }
        }));
    }

    /// Appends `others`, which are applied after the existing changes.
    pub(crate) fn extend(&mut self, others: ResponseFilters) {
        self.0.extend(others.0);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(self, response: &mut dyn Any, out: &mut Outbox) {
        self.0.into_iter().for_each(|filter| filter(response, out));
    }
}

/// A client's request on its way to a coordinator.
#[derive(Debug)]
pub struct ClientRequest<R> {
    pub caller: Caller,
    pub request: R,
    pub filters: ResponseFilters,
}
