//! The node's audit log, and the requests whose events wait for their responses.
//!
//! The node that receives a request from a client logs its changes, with the outcomes in the response. That gives one
//! event for each resource, however often the request is forwarded.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_auth::{Actor, AuditEvent, AuditLog, EventKind, LoginResult, Outcome};
use milena_base::{ErrorCode, Instant, Now};
use milena_config::{NodeConfig, keys};
use milena_connection::{Frame, FramePart};
use milena_protocol::Json;

use super::Security;
use crate::events::controller_call::ControllerCall;
use crate::events::reply::{ConnectionId, Reply, ReplyTo};

/// After this time without a response, the outcome of a request is logged as unknown.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(5);
/// For this time after a commit without a membership, a later offset from the same connection is a consumer's progress.
const PROGRESS_WINDOW: Duration = Duration::from_mins(1);
const COMMITS_MAX: usize = 100_000;

/// With these errors, a change may have been written although it was not confirmed.
const UNCERTAIN_ERRORS: [ErrorCode; 9] = [
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::KafkaStorageError,
    ErrorCode::NetworkException,
    ErrorCode::NotCoordinator,
    ErrorCode::NotEnoughReplicasAfterAppend,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::ReplicaNotAvailable,
    ErrorCode::RequestTimedOut,
    ErrorCode::UnknownServerError,
];

/// The outcome of a change. If this node has repeated the request, the error can be the effect of the first attempt.
pub(crate) fn outcome(code: ErrorCode, is_repeated: bool) -> Outcome {
    match code {
        ErrorCode::None => Outcome::Success,
        code if code.name().ends_with("AUTHORIZATION_FAILED") => Outcome::Denied,
        code if is_repeated || UNCERTAIN_ERRORS.contains(&code) => Outcome::Unknown,
        _ => Outcome::Failed,
    }
}

/// How a request has ended.
pub(crate) struct Completion<'a> {
    pub audit: &'a Audit,
    pub connection: ConnectionId,
    pub received_at: Instant,
    /// Without the length prefix.
    pub response: Option<Bytes>,
    pub is_repeated: bool,
}

/// Returns the events of a request.
pub(crate) type DescribeChanges = Box<dyn FnOnce(Completion<'_>) -> Vec<AuditEvent> + Send>;

struct PendingRequest {
    received_at: Now,
    describe: DescribeChanges,
    is_repeated: bool,
}

/// By connection and sequence number.
type Pending = BTreeMap<(ConnectionId, u64), PendingRequest>;

pub(crate) struct Audit {
    pub log: Arc<AuditLog>,
    pending: Mutex<Pending>,
    /// The length of `pending`, so that other responses need no lock.
    pending_count: AtomicUsize,
    /// The recent commits without a membership, by connection and the digest of the group and the partition.
    commits: Mutex<BTreeMap<(ConnectionId, u64), (i64, Instant)>>,
}

impl Audit {
    pub(super) fn from_config(config: &NodeConfig) -> Option<Audit> {
        let path = config.get(keys::AUDIT_LOG_PATH).unwrap_or_default();
        (!path.trim().is_empty()).then(|| Audit {
            log: Arc::new(AuditLog::new(config.node_id().0)),
            pending: Mutex::default(),
            pending_count: AtomicUsize::new(0),
            commits: Mutex::default(),
        })
    }

    pub fn expect_response(&self, to: ReplyTo, now: Now, describe: DescribeChanges) {
        let mut pending = lock(&self.pending);
        let request = PendingRequest {
            received_at: now,
            describe,
            is_repeated: false,
        };
        pending.insert((to.connection, to.sequence), request);
        self.pending_count.store(pending.len(), Ordering::Release);
    }

    pub fn on_reply(&self, to: ReplyTo, reply: &Reply) {
        if self.pending_count.load(Ordering::Acquire) == 0 {
            return;
        }
        let frame = match reply {
            Reply::Parked | Reply::ParkedIdempotent | Reply::ParkedBlocking => return,
            Reply::Now(frame) => Some(frame),
            Reply::NoResponse(_) | Reply::Close(_) => None,
        };
        self.finish((to.connection, to.sequence), frame);
    }

    fn finish(&self, key: (ConnectionId, u64), response: Option<&Frame>) {
        let mut pending = lock(&self.pending);
        let Some(request) = pending.remove(&key) else {
            return;
        };
        self.pending_count.store(pending.len(), Ordering::Release);
        drop(pending);
        let (connection, _) = key;
        let completion = Completion {
            audit: self,
            connection,
            received_at: request.received_at.mono,
            response: response.map(without_length),
            is_repeated: request.is_repeated,
        };
        for event in (request.describe)(completion) {
            self.log.record(&event, request.received_at);
        }
    }

    /// Notes a commit of a client that is not a member of the group, and returns whether it continues that connection's
    /// recent commits. On the wire, a consumer with manually assigned partitions does not differ from a reset.
    pub fn is_progress(
        &self,
        connection: ConnectionId,
        partition: u64,
        offset: i64,
        now: Instant,
    ) -> bool {
        let mut commits = lock(&self.commits);
        let previous = commits.remove(&(connection, partition));
        if commits.len() < COMMITS_MAX {
            commits.insert((connection, partition), (offset, now));
        }
        previous.is_some_and(|(earlier, at)| earlier <= offset && now < at + PROGRESS_WINDOW)
    }

    /// After a commit that did not succeed, the next one is logged.
    pub fn forget_commit(&self, connection: ConnectionId, partition: u64) {
        lock(&self.commits).remove(&(connection, partition));
    }
}

impl Security {
    /// The queue that the I/O layer writes to `audit.log.path`, if that is set.
    pub fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.audit.as_ref().map(|audit| &audit.log)
    }

    /// The I/O layer calls this for the replies in an outbox before it sends them, even if the client has disconnected.
    pub fn audit_replies(&self, replies: &[(ReplyTo, Reply)]) {
        if let Some(audit) = &self.audit {
            replies
                .iter()
                .for_each(|(to, reply)| audit.on_reply(*to, reply));
        }
    }

    /// Notes that a controller may have executed a request without responding, before it is repeated or rejected.
    pub(crate) fn audit_lost_attempt(&self, call: &ControllerCall) {
        if let Some(callback) = &call.callback {
            callback.on_lost_attempt();
        } else if let Some((audit, to)) = self.audit.as_ref().zip(call.reply_to())
            && let Some(request) = lock(&audit.pending).get_mut(&(to.connection, to.sequence))
        {
            request.is_repeated = true;
        }
    }

    /// Logs the requests that have waited too long at this time. [`Instant::NEVER`] logs all of them.
    pub fn expire_audit(&self, now: Instant) {
        let Some(audit) = &self.audit else {
            return;
        };
        lock(&audit.commits).retain(|_, (_, at)| now < *at + PROGRESS_WINDOW);
        let pending = lock(&audit.pending);
        let expired = pending
            .iter()
            .filter(|(_, request)| now >= request.received_at.mono + RESPONSE_TIMEOUT);
        let expired = Vec::from_iter(expired.map(|(key, _)| *key));
        drop(pending);
        expired.into_iter().for_each(|key| audit.finish(key, None));
    }

    /// Logs a login with SASL or with a certificate.
    pub fn audit_login(
        &self,
        listener: &str,
        (address, client_id): (IpAddr, Option<&str>),
        login: LoginResult<'_>,
        now: Now,
    ) {
        let Some(log) = self.audit_log() else {
            return;
        };
        let groups = login.principal.iter().flat_map(|it| it.groups.names());
        let mut groups = Vec::from_iter(groups);
        groups.sort_unstable();
        let operation = if login.is_reauthentication {
            "Reauthenticate"
        } else {
            "Authenticate"
        };
        let event = AuditEvent {
            kind: EventKind::Login,
            actor: Actor {
                principal: login.principal.ok().map(|it| it.to_string()),
                address,
                client_id: client_id.map(str::to_owned),
            },
            operation: operation.into(),
            resource_type: "listener",
            resource_name: listener.into(),
            value: Json::object([
                ("mechanism", AuditEvent::text(login.mechanism)),
                (
                    "groups",
                    Json::Array(groups.into_iter().cloned().map(Json::Text).collect()),
                ),
            ]),
            outcome: login
                .principal
                .map_or(Outcome::Denied, |_| Outcome::Success),
            error: None,
            reason: login.principal.err().map(str::to_owned),
        };
        log.record(&event, now);
    }
}

fn without_length(frame: &Frame) -> Bytes {
    let mut bytes = BytesMut::new();
    for part in &frame.parts {
        // The response to a change never contains file slices.
        if let FramePart::Bytes(part) = part {
            bytes.extend_from_slice(part);
        }
    }
    bytes.freeze().slice(4..)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
