//! The client that asks, and what it may do.

use std::any::Any;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::{AccessRequest, Principal, Session};
pub use milena_auth::{Authorizer, Operation, Resource};
use milena_base::{ErrorCode, Now};
use milena_connection::Incoming;
use milena_coordinator::TopicAuthorizer;
use milena_protocol::{ApiKey, Message, Refuse, Str};

use super::reply::{ConnectionId, Outbox, Reply, ReplyTo};

/// The other end of a client's connection, as the edge knows it.
#[derive(Clone, Debug)]
pub struct ClientEnd {
    pub connection: ConnectionId,
    pub host: IpAddr,
    pub port: u16,
    /// The address of this node at which its connection arrived.
    pub arrived_at: IpAddr,
    /// Index into the node's listeners.
    pub listener: usize,
    pub session: Arc<Session>,
}

/// The client that a request is from.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Where the answer belongs.
    pub to: ReplyTo,
    pub client_id: Option<Str>,
    /// The address for ACLs and logs: that of the browser if a console forwards the request.
    pub host: IpAddr,
    /// Whether the connection itself comes from a loopback address.
    pub is_local: bool,
    pub port: u16,
    /// The address of this node at which its connection arrived.
    pub arrived_at: IpAddr,
    /// Index into the node's listeners.
    pub listener: usize,
    pub principal: Arc<Principal>,
    /// Its login and software, for the requests that are about them.
    pub session: Option<Arc<Session>>,
    /// Without an authorizer every client may do everything.
    pub authorizer: Option<Arc<dyn Authorizer>>,
    /// When the request came.
    pub now: Now,
}

impl Caller {
    /// A client without an authorizer over it: it may do everything.
    pub(crate) fn new(from: &ClientEnd, incoming: &Incoming, now: Now) -> Caller {
        let is_about_session = matches!(
            incoming.api,
            ApiKey::ApiVersions
                | ApiKey::SaslHandshake
                | ApiKey::SaslAuthenticate
                | ApiKey::GetTelemetrySubscriptions
                | ApiKey::PushTelemetry
        );
        Caller {
            to: ReplyTo {
                connection: from.connection,
                sequence: incoming.sequence,
                api: incoming.api,
                version: incoming.version,
                correlation_id: incoming.correlation_id,
                throttle_time_ms: 0,
                envelope: None,
            },
            client_id: incoming.client_id.clone(),
            host: from.session.forwarded_address().unwrap_or(from.host),
            is_local: from.host.to_canonical().is_loopback(),
            port: from.port,
            arrived_at: from.arrived_at,
            listener: from.listener,
            principal: from.session.principal(),
            session: is_about_session.then(|| from.session.clone()),
            authorizer: None,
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
    pub(crate) fn named(&self) -> String {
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

    /// As [`Caller::may`], with the error code that Kafka has for the type of resource.
    pub(crate) fn need(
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
        let question = AccessRequest {
            principal: &self.principal,
            host: self.host,
            operation,
            resource,
            api: self.to.api,
            now: self.now.mono,
        };
        authorizer.tell(&question, allowed);
        match allowed {
            true => Ok(()),
            false if authorizer.is_ready() => Err(code),
            // Kafka's answer where the ACLs are not loaded yet: this is no verdict, and whoever asked tries again.
            false => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Requires `DESCRIBE` on a topic that the request names. Unlike `may_describe`, it writes to the audit log.
    pub(crate) fn need_describe(&self, topic: &str) -> Result<(), ErrorCode> {
        self.need(Operation::Describe, Resource::Topic(topic))
    }

    /// What it may do with a resource, as a bit for each operation.
    pub(crate) fn operations(&self, resource: Resource<'_>) -> i32 {
        let allowed = resource
            .operations()
            .iter()
            .filter(|o| self.may(**o, resource));
        allowed.fold(0, |bits, operation| bits | 1 << *operation as i32)
    }

    /// Answers at once.
    pub(crate) fn answer<M: Message>(&self, body: &M) -> Reply {
        self.to.answer(body, Vec::new())
    }

    /// Answers at once, after `amends` were applied.
    pub(crate) fn answer_with<M: Message>(&self, mut body: M, amends: Amends) -> Reply {
        // What follows from an answer follows from that of a mailbox.
        amends.apply(&mut body, &mut Outbox::default());
        self.answer(&body)
    }

    /// Refuses the whole request.
    pub(crate) fn refuse<R: Refuse>(&self, request: &R, code: ErrorCode) -> Reply {
        self.answer(&request.refusal(code))
    }

    /// The same client, which is told to wait so long before its next request.
    pub(crate) fn held_back(&self, ms: i32) -> Caller {
        let mut caller = self.clone();
        caller.to.throttle_time_ms = ms;
        caller
    }

    /// A copy for a parked request. It omits the client id, which would keep the request's buffer alive.
    pub(crate) fn for_parking(&self) -> Caller {
        Caller {
            client_id: None,
            session: None,
            principal: self.principal.clone(),
            authorizer: self.authorizer.clone(),
            ..*self
        }
    }

    /// The same client, for a request that this node makes in its name. Nobody waits for the answer.
    pub(crate) fn asking(&self, api: ApiKey) -> Caller {
        let mut caller = self.clone();
        (caller.to.api, caller.to.version) = (api, api.max_version());
        caller
    }
}

impl TopicAuthorizer for Caller {
    fn may_describe(&self, topic: &str) -> bool {
        self.may(Operation::Describe, Resource::Topic(topic))
    }
}

/// Stands in answers where the client did not ask for its authorized operations.
pub(crate) const OPERATIONS_UNASKED: i32 = i32::MIN;

type Amend = Box<dyn FnOnce(&mut dyn Any, &mut Outbox) + Send + Sync>;

/// Changes to an answer that a mailbox makes, before it is sent: resources that were refused are added, and those that the
/// client may not see are removed.
#[derive(Default)]
pub struct Amends(Vec<Amend>);

impl fmt::Debug for Amends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} amends", self.0.len())
    }
}

impl Amends {
    pub(crate) fn add<M: 'static>(&mut self, amend: impl FnOnce(&mut M) + Send + Sync + 'static) {
        self.add_with(|answer, _| amend(answer));
    }

    /// The same for an answer from which something else follows.
    pub(crate) fn add_with<M: 'static>(
        &mut self,
        amend: impl FnOnce(&mut M, &mut Outbox) + Send + Sync + 'static,
    ) {
        self.0.push(Box::new(move |answer, out| {
            if let Some(answer) = answer.downcast_mut() {
                amend(answer, out);
            }
        }));
    }

    /// These come after those.
    pub(crate) fn extend(&mut self, others: Amends) {
        self.0.extend(others.0);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(self, answer: &mut dyn Any, out: &mut Outbox) {
        self.0.into_iter().for_each(|amend| amend(answer, out));
    }
}

/// A client's request on its way to a coordinator.
#[derive(Debug)]
pub struct ClientRequest<R> {
    pub caller: Caller,
    pub request: R,
    pub amends: Amends,
    /// The request takes about as long as an append: the network thread that brings it may step the mailbox.
    pub quick: bool,
}
