//! The registry's events in the audit log. The writer logs a change when it has appended it. The node that a client
//! contacts logs a rejection.

use std::cell::Cell;
use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::{Actor, AuditEvent, AuditLog, EventKind, Outcome};
use milena_base::Now;
use milena_protocol::Json;
use milena_schemas::json::Json as Body;

use super::Service;
use crate::rest::{Request, Response};

/// The members of a response that an event has. Schemas can be large, and rules can have credentials.
const LOGGED_MEMBERS: [&str; 6] = [
    "id",
    "version",
    "compatibility",
    "compatibilityLevel",
    "mode",
    "alias",
];

/// The audit log, and the clock of its other events.
#[derive(Clone)]
pub struct Audit {
    pub log: Arc<AuditLog>,
    pub now: Arc<dyn Fn() -> Now + Send + Sync>,
}

impl Audit {
    /// A new log, for a registry that runs without a broker.
    pub fn standalone(now: impl Fn() -> Now + Send + Sync + 'static) -> Audit {
        Audit {
            log: Arc::new(AuditLog::new(-1)),
            now: Arc::new(now),
        }
    }

    fn record(&self, event: &AuditEvent) {
        self.log.record(event, (self.now)());
    }
}

/// Where a request comes from.
#[derive(Clone, Debug)]
pub struct Origin {
    /// `None` if the user is anonymous.
    pub user: Option<String>,
    pub address: IpAddr,
    /// The client's address, according to the node that forwarded the request. It is not verified.
    pub forwarded_for: Option<IpAddr>,
    pub client_id: Option<&'static str>,
    /// Set if a writer may have executed the request without responding, so that an error does not prove a failure.
    pub is_repeated: Cell<bool>,
}

impl Service {
    /// Logs a denial, or a change that did not succeed.
    pub(super) fn audit_failure(
        &self,
        request: &Request<'_>,
        origin: &Origin,
        response: &Response,
    ) {
        if let Some(audit) = &self.audit
            && (response.status == 403 || (response.status >= 400 && request.may_write()))
        {
            audit.record(&event(request, origin, response));
        }
    }

    /// Prepares the event of a change before it is appended. `response` is the one for its success.
    pub(super) fn begin_audit(
        &self,
        request: &Request<'_>,
        origin: &Origin,
        response: &Response,
    ) -> PendingEvent<'_> {
        let audit = self.audit.as_ref();
        PendingEvent(audit.map(|audit| (audit, event(request, origin, response))))
    }
}

/// The event of an append in progress. A disconnect or a timeout cancels the request but not the append, so dropping
/// this logs the outcome as unknown.
pub(super) struct PendingEvent<'a>(Option<(&'a Audit, AuditEvent)>);

impl PendingEvent<'_> {
    /// A change that was not appended is repeated, or logged with its error response.
    pub fn finish(mut self, is_appended: bool) {
        if let Some((audit, event)) = self.0.take()
            && is_appended
        {
            audit.record(&event);
        }
    }
}

impl Drop for PendingEvent<'_> {
    fn drop(&mut self) {
        if let Some((audit, mut event)) = self.0.take() {
            event.outcome = Outcome::Unknown;
            audit.record(&event);
        }
    }
}

fn event(request: &Request<'_>, origin: &Origin, response: &Response) -> AuditEvent {
    let user = origin.user.as_deref();
    AuditEvent {
        kind: if request.may_write() {
            EventKind::Change
        } else {
            EventKind::Denial
        },
        actor: Actor {
            principal: Some(format!("User:{}", user.unwrap_or("ANONYMOUS"))),
            address: origin.address,
            client_id: origin.client_id.map(str::to_owned),
        },
        operation: request.method.into(),
        resource_type: "schema-registry",
        resource_name: format!("/{}", request.segments().join("/")),
        value: value(request, origin, response),
        outcome: match response.status {
            ..400 => Outcome::Success,
            403 => Outcome::Denied,
            500.. => Outcome::Unknown,
            _ if origin.is_repeated.get() => Outcome::Unknown,
            _ => Outcome::Failed,
        },
        error: (response.status >= 400).then(|| response.status.to_string()),
        reason: None,
    }
}

fn value(request: &Request<'_>, origin: &Origin, response: &Response) -> Json {
    let mut members = vec![("query".into(), AuditEvent::text(request.query))];
    let client = origin
        .forwarded_for
        .map(|address| AuditEvent::text(&address.to_string()));
    members.extend(client.map(|address| ("forwardedFor".into(), address)));
    if let Ok(body) = Body::parse(&response.body) {
        members.extend(LOGGED_MEMBERS.into_iter().filter_map(|name| {
            let member = body.present(name)?;
            let value = member.as_str().map(AuditEvent::text);
            Some((
                name.into(),
                value.or_else(|| member.number().map(Json::Int))?,
            ))
        }));
    }
    Json::Object(members)
}
