//! The channel to the active controller. This node's requests are sent directly, and client requests are wrapped in an
//! Envelope with the client's principal and address (KIP-590). A request that reaches an inactive controller or loses
//! its connection is retried until it times out. See Kafka's `NodeToControllerChannelManager` and `ForwardingManager`.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, ErrorCode, Instant, Now};
use milena_connection::call;
use milena_controller::ControllerResponse;
use milena_protocol::{ApiKey, EnvelopeRequest};
use tracing::debug;

use crate::broker::Broker;
use crate::events::ask::Ask;
use crate::events::caller::Caller;
use crate::events::mailbox::Mailbox;
use crate::events::metadata::{ActiveController, LifecycleEvent, QuorumEvent, ToControllerEvent};
use crate::events::peers::{
    RawResponse, Asker, Lane, PeerAddress, PeerResponse, PeerCall, PeerRequest, CallError,
};
use crate::events::reply::Outbox;

/// The retry backoff.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The timeout of one attempt (`request.timeout.ms` of Kafka's nodes).
const TRY_MAX: Duration = Duration::from_secs(30);
/// The timeout of an ISR change. It is shorter than that of the requesting mailbox.
const IN_SYNC_MAX: Duration = Duration::from_secs(5);
/// The maximum number of requests waiting for a controller. Further requests are rejected.
const WAITING_MAX: usize = 10_000;

struct Waiting {
    ask: Box<Ask>,
    not_before: Instant,
}

/// The mailbox of requests to the active controller.
pub struct ToController {
    broker: Broker,
    active: Option<ActiveController>,
    /// The node whose controller was active last.
    asked: Option<BrokerId>,
    waiting: VecDeque<Waiting>,
    sent: BTreeMap<u64, Box<Ask>>,
    next_tag: u64,
    stopped: bool,
}

impl ToController {
    pub fn new(broker: Broker) -> ToController {
        ToController {
            broker,
            active: None,
            asked: None,
            waiting: VecDeque::new(),
            sent: BTreeMap::new(),
            next_tag: 0,
            stopped: false,
        }
    }

    fn ask(&mut self, mut ask: Box<Ask>, now: Now, out: &mut Outbox) {
        if self.waiting.len() >= WAITING_MAX {
            return ask.refuse(ErrorCode::RequestTimedOut, out);
        }
        if ask.deadline == Instant::NEVER {
            ask.deadline = now.mono + self.time_limit(&ask);
        }
        let not_before = Instant::ZERO;
        self.waiting.push_back(Waiting { ask, not_before });
        self.send_due(now, out);
    }

    /// The total timeout of a request, including retries.
    fn time_limit(&self, ask: &Ask) -> Duration {
        match (lane(ask.wanted.api()), ask.wanted.api()) {
            // An older heartbeat is useless, because the broker sends a new one.
            (Lane::Heartbeat, _) => self.broker.view.settings.broker_session_timeout / 2,
            (_, ApiKey::AlterPartition) => IN_SYNC_MAX,
            _ => TRY_MAX,
        }
    }

    /// Sends the requests that are due, in arrival order.
    fn send_due(&mut self, now: Now, out: &mut Outbox) {
        let Some(active) = self.active.clone() else {
            return;
        };
        for _ in 0..self.waiting.len() {
            let Some(waiting) = self.waiting.pop_front() else {
                return;
            };
            if waiting.not_before <= now.mono {
                self.send(waiting.ask, &active, now, out)
            } else {
                self.waiting.push_back(waiting)
            }
        }
    }

    fn send(&mut self, ask: Box<Ask>, active: &ActiveController, now: Now, out: &mut Outbox) {
        if active.node == self.broker.view.node() {
            return out.post(QuorumEvent::Ask(ask));
        }
        let tag = self.next_tag;
        self.next_tag += 1;
        let to = PeerAddress::At {
            host: active.host.clone(),
            port: active.port,
        };
        let deadline = ask.deadline.min(now.mono + TRY_MAX);
        let call = match &ask.client {
            Some(client) => {
                let Ok(envelope) = envelope(&ask, &client.caller) else {
                    return ask.refuse(ErrorCode::UnsupportedVersion, out);
                };
                let (lane, asker) = (Lane::Forwarding, Asker::TO_CONTROLLER);
                PeerCall::new(to, lane, envelope, deadline, asker, tag)
            }
            None => PeerCall {
                to,
                lane: lane(ask.wanted.api()),
                request: Box::new(ask.wanted.clone()),
                version_max: i16::MAX,
                deadline,
                asker: Asker::TO_CONTROLLER,
                tag,
            },
        };
        self.sent.insert(tag, ask);
        out.call(call);
    }

    fn on_response(&mut self, peer_response: PeerResponse, now: Now, out: &mut Outbox) {
        let Some(ask) = self.sent.remove(&peer_response.tag) else {
            return;
        };
        let enveloped = ask.client.is_some();
        let taken = match peer_response.result {
            Err(CallError::UnsupportedVersion) => Err(ErrorCode::UnsupportedVersion),
            Err(CallError::Overloaded) => Err(ErrorCode::RequestTimedOut),
            Err(why) => {
                debug!(api = %ask.wanted.api(), ?why, "the controller did not respond");
                return self.again(ask, now, out);
            }
            Ok(raw) if enveloped => open_envelope(raw, &ask),
            Ok(raw) => body(raw, ask.wanted.api()),
        };
        match taken {
            Err(ErrorCode::NotController) => self.again(ask, now, out),
            Err(code) => ask.refuse(code, out),
            Ok((version, body)) => self.hand_back(ask, version, body, now, out),
        }
    }

    /// Delivers the response body to the requesting client or mailbox.
    fn hand_back(
        &mut self,
        mut ask: Box<Ask>,
        version: i16,
        body: Bytes,
        now: Now,
        out: &mut Outbox,
    ) {
        if let (Some(client), None) = (&ask.client, &ask.then)
            && client.amends.is_empty()
            && client.caller.to.throttle_time_ms == 0
            && !may_hold_back(ask.wanted.api())
        {
            let to = client.caller.to;
            let reply = to.respond_with(|w| {
                w.raw(&body);
                Ok(())
            });
            out.replies.push((to, reply));
            return;
        }
        match ControllerResponse::decode(ask.wanted.api(), body, version) {
            Ok(Some(response)) if response.is_not_controller() => self.again(ask, now, out),
            Ok(Some(response)) => {
                ask.hold_back(response.throttle_time_ms());
                ask.respond(response, out);
            }
            Ok(None) | Err(_) => ask.refuse(ErrorCode::UnknownServerError, out),
        }
    }

    /// Resends in-flight requests after a controller change. The previous controller may never respond (a paused
    /// process keeps its connections), and it can no longer commit anything.
    fn leave(&mut self, active: BrokerId) {
        if self.asked == Some(active) {
            return;
        }
        self.asked = Some(active);
        for ask in std::mem::take(&mut self.sent).into_values() {
            let not_before = Instant::ZERO;
            self.waiting.push_back(Waiting { ask, not_before });
        }
    }

    fn again(&mut self, ask: Box<Ask>, now: Now, out: &mut Outbox) {
        if ask.deadline <= now.mono {
            return ask.refuse(ErrorCode::RequestTimedOut, out);
        }
        let not_before = now.mono + RETRY_AFTER;
        self.waiting.push_front(Waiting { ask, not_before });
    }

    fn expire(&mut self, now: Now, out: &mut Outbox) {
        let due = |waiting: &Waiting| waiting.ask.deadline <= now.mono;
        if !self.waiting.iter().any(due) {
            return;
        }
        for waiting in std::mem::take(&mut self.waiting) {
            if due(&waiting) {
                let code = ErrorCode::RequestTimedOut;
                waiting.ask.refuse(code, out);
            } else {
                self.waiting.push_back(waiting)
            }
        }
    }
}

/// Whether the controller mutation quota applies to this API.
fn may_hold_back(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::CreateTopics | ApiKey::DeleteTopics | ApiKey::CreatePartitions
    )
}

fn lane(api: ApiKey) -> Lane {
    match api {
        ApiKey::BrokerRegistration | ApiKey::BrokerHeartbeat | ApiKey::ControllerRegistration => {
            Lane::Heartbeat
        }
        ApiKey::AlterPartition
        | ApiKey::AssignReplicasToDirs
        | ApiKey::AllocateProducerIds
        | ApiKey::UpdateRaftVoter => Lane::Controller,
        _ => Lane::Forwarding,
    }
}

/// Wraps a client request in its original version, with the client's principal and address.
fn envelope(ask: &Ask, client: &Caller) -> Result<EnvelopeRequest, milena_protocol::EncodeError> {
    let (version, correlation_id) = (client.to.version, client.to.correlation_id);
    let frame = ask
        .wanted
        .frame(version, correlation_id, client.client_id.clone())?;
    Ok(EnvelopeRequest {
        request_data: frame.slice(4..),
        request_principal: Some(client.principal.to_bytes()?),
        client_host_address: match client.host {
            IpAddr::V4(host) => Bytes::copy_from_slice(&host.octets()),
            IpAddr::V6(host) => Bytes::copy_from_slice(&host.octets()),
        },
    })
}

fn body(raw: RawResponse, api: ApiKey) -> Result<(i16, Bytes), ErrorCode> {
    let version = raw.version;
    let body = raw.body(api);
    body.map(|body| (version, body))
        .map_err(|_| ErrorCode::UnknownServerError)
}

fn open_envelope(raw: RawResponse, ask: &Ask) -> Result<(i16, Bytes), ErrorCode> {
    let malformed = ErrorCode::UnknownServerError;
    let envelope = raw
        .decode::<EnvelopeRequest>()
        .map_err(|_| malformed)?;
    match ErrorCode::from_code(envelope.error_code) {
        Some(ErrorCode::None) => {}
        Some(code) => return Err(code),
        None => return Err(malformed),
    }
    let response = envelope.response_data.ok_or(malformed)?;
    let version = ask.reply_to().ok_or(malformed)?.version;
    let body = call::body(response, ask.wanted.api(), version);
    body.map(|body| (version, body)).map_err(|_| malformed)
}

impl Mailbox for ToController {
    type Event = ToControllerEvent;

    fn step(&mut self, event: ToControllerEvent, now: Now, out: &mut Outbox) {
        match event {
            ToControllerEvent::Ask(ask) => self.ask(ask, now, out),
            ToControllerEvent::Active(active) => {
                let known = active.is_some();
                if let Some(active) = &active {
                    self.leave(active.node);
                }
                self.active = active;
                self.send_due(now, out);
                if known {
                    out.post(LifecycleEvent::ControllerReady);
                }
            }
            ToControllerEvent::Response(response) => {
                self.on_response(response, now, out);
                self.expire(now, out);
            }
            ToControllerEvent::Stop => self.stopped = true,
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.expire(now, out);
        self.send_due(now, out);
    }

    fn deadline(&self) -> Instant {
        let known = self.active.is_some();
        let due = self.waiting.iter().map(|waiting| {
            if known {
                waiting.not_before.min(waiting.ask.deadline)
            } else {
                waiting.ask.deadline
            }
        });
        due.min().unwrap_or(Instant::NEVER)
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
