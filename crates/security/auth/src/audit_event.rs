//! An event of the audit log, and its line of JSON. `docs/reference/audit-log.md` defines the schema.

use std::fmt::Write as _;
use std::net::IpAddr;

use milena_base::{Timestamp, UtcTime};
use milena_protocol::{Json, Str};

/// Members may be added without a new version.
const SCHEMA_VERSION: i64 = 1;
/// Longer text from a client is truncated.
const TEXT_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Login,
    Denial,
    Change,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Success,
    /// The client could not log in, or lacks a permission.
    Denied,
    /// Nothing has changed.
    Failed,
    /// The change was not confirmed, but may have taken effect.
    Unknown,
}

/// The client that caused an event.
#[derive(Clone, Debug)]
pub struct Actor {
    /// `None` if the login failed, or if the node itself acts.
    pub principal: Option<String>,
    pub address: IpAddr,
    pub client_id: Option<String>,
}

#[derive(Clone, Debug)]
pub struct AuditEvent {
    pub kind: EventKind,
    pub actor: Actor,
    pub operation: String,
    pub resource_type: &'static str,
    pub resource_name: String,
    /// What was requested. It must contain no secret.
    pub value: Json,
    pub outcome: Outcome,
    /// The name of the error code.
    pub error: Option<String>,
    pub reason: Option<String>,
}

impl AuditEvent {
    /// A copy of a client's text for [`AuditEvent::value`], truncated if it is long.
    pub fn text(text: &str) -> Json {
        match text.floor_char_boundary(TEXT_BYTES_MAX) {
            end if end == text.len() => Json::Text(Str::copy(text)),
            end => Json::Text(format!("{}…", &text[..end]).into()),
        }
    }

    /// The members that describe the event, without braces.
    pub(crate) fn members(&self) -> String {
        let optional = |text: &Option<String>| text.as_deref().map_or(Json::Null, AuditEvent::text);
        let kind = match self.kind {
            EventKind::Login => "login",
            EventKind::Denial => "denial",
            EventKind::Change => "change",
        };
        let outcome = match self.outcome {
            Outcome::Success => "success",
            Outcome::Denied => "denied",
            Outcome::Failed => "failed",
            Outcome::Unknown => "unknown",
        };
        let resource = Json::object([
            ("type", AuditEvent::text(self.resource_type)),
            ("name", AuditEvent::text(&self.resource_name)),
        ]);
        let object = Json::object([
            ("type", AuditEvent::text(kind)),
            ("principal", optional(&self.actor.principal)),
            (
                "address",
                AuditEvent::text(&self.actor.address.to_canonical().to_string()),
            ),
            ("clientId", optional(&self.actor.client_id)),
            ("operation", AuditEvent::text(&self.operation)),
            ("resource", resource),
            ("value", self.value.clone()),
            ("outcome", AuditEvent::text(outcome)),
            ("error", optional(&self.error)),
            ("reason", optional(&self.reason)),
        ]);
        let json = object.to_string();
        escape_separators(&json[1..json.len() - 1])
    }
}

/// JSON allows some characters in strings that terminals interpret, or that other programs take for the end of a line.
fn escape_separators(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}') {
            let _ = write!(escaped, "\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// A whole line, for `count` occurrences of an event.
pub(crate) fn line(node: i32, time: Timestamp, members: &str, count: u64) -> String {
    let time = UtcTime::from_timestamp(time).rfc3339();
    format!(
        "{{\"version\":{SCHEMA_VERSION},\"time\":\"{time}\",\"node\":{node},{members},\"count\":{count}}}\n"
    )
}
