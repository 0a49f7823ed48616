//! The client side of a Kafka connection. Replica fetchers, tools and simulated clients all use [`Link`]. It has no
//! socket and no clock: its owner transfers the bytes and supplies the time.
//!
//! For example, a Metadata request on a new link proceeds as follows:
//!
//! 1. The owner submits the request with [`Link::call`]. The link queues it and returns [`Action::Connect`].
//! 2. The owner opens a socket and calls [`Link::connected`]. The first frame to write is ApiVersions.
//! 3. The response arrives in [`Link::buffer`]: the broker supports Metadata up to version 12, and we support 13. The
//!    next frame to write is the Metadata request in version 12, with a correlation id.
//! 4. The response with this id arrives, and the link returns [`Action::Response`].
//!
//! The owner runs this loop:
//!
//! ```text
//! while let Some(next) = link.poll(now) { connect, close, or deliver a response }
//! while the socket is writable { write link.poll_transmit() }
//! wait for bytes, for a call, or until link.deadline()
//! ```
//!
//! Guarantees:
//! - Every call completes exactly once, no later than its deadline. The link never retries; that is the caller's
//!   decision.
//! - Requests are sent in call order, several may be in flight, and responses arrive in the same order. Any other
//!   response closes the connection.
//! - A request timeout closes the connection, as in Kafka's `NetworkClient`, because later responses could be delayed
//!   indefinitely.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use milena_base::{ErrorCode, Instant};
use milena_protocol::{
    ApiKey, ApiVersionsRequest, EncodeError, Request, SaslAuthenticateRequest,
    SaslHandshakeRequest, Str,
};

use crate::login::{NextStep, Session};
use crate::{
    RawResponse, Input, Login, LoginStep, LoginWork, PeerRequest, READ_AHEAD_BYTES, CallError,
    Versions, call,
};

#[cfg(test)]
mod tests;

/// The ApiVersions version that is tried first. Version 5 and later carry the cluster id and node id.
const API_VERSIONS_MAX: i16 = 4;
/// The SaslHandshake version after which the mechanism's messages are wrapped in SaslAuthenticate.
const HANDSHAKE_VERSION: i16 = 1;

/// The settings of a link. The default has no limits and no backoff, for owners that have their own timers.
#[derive(Clone, Debug)]
pub struct LinkOptions {
    pub client_id: Option<Str>,
    /// The maximum response size.
    pub response_bytes_max: usize,
    /// The maximum number of queued and in-flight calls. Further calls fail with [`CallError::Overloaded`].
    pub calls_max: usize,
    /// The timeout for connecting, for ApiVersions, and for each authentication message.
    pub step_max: Duration,
    /// The reconnect backoff after a connection fails or closes. It doubles with each failure, up to `pause_max`.
    pub pause_min: Duration,
    pub pause_max: Duration,
    /// The idle timeout of a connection.
    pub unused_max: Duration,
}

impl Default for LinkOptions {
    fn default() -> LinkOptions {
        LinkOptions {
            client_id: None,
            response_bytes_max: i32::MAX as usize,
            calls_max: usize::MAX,
            step_max: Duration::MAX,
            pause_min: Duration::ZERO,
            pause_max: Duration::ZERO,
            unused_max: Duration::MAX,
        }
    }
}

/// A request and its waiter. `W` is opaque to the link.
#[derive(Debug)]
pub struct Call<W> {
    pub request: Box<dyn PeerRequest>,
    /// The highest version to use; `i16::MAX` leaves it to negotiation.
    pub version_max: i16,
    /// The deadline for the response.
    pub deadline: Instant,
    /// `None` for a request without a response (Produce with acks=0).
    pub waits: Option<W>,
}

/// An action that the owner of a link must perform.
#[derive(Debug)]
pub enum Action<W> {
    /// Open a connection, then call [`Link::connected`] or [`Link::ended`].
    Connect,
    /// No action is needed. Version negotiation and authentication or re-authentication are complete, so calls are
    /// being sent.
    Opened(Arc<Versions>),
    /// Run this on a thread that may block, then pass the result to [`Link::go_on`]. If the connection closes first,
    /// the result is not needed.
    LogIn(LoginWork),
    Response(W, Result<RawResponse, CallError>),
    /// Close the connection, if there is one. In-flight calls are completed after this.
    Close(Closed),
}

/// Why a link closes its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The idle timeout expired. The link holds no state and may be dropped.
    Idle,
    /// A request or the connection attempt timed out.
    TimedOut,
    /// An API that the connection setup requires returned this error code.
    Rejected(ApiKey, i16),
    /// The response to this API is malformed.
    Malformed(ApiKey, String),
    /// The response does not match the request.
    Unexpected(String),
    /// Authentication failed.
    Login(String),
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Closed::Idle => f.write_str("the connection was idle for too long"),
            Closed::TimedOut => f.write_str("it did not respond in time"),
            Closed::Rejected(api, code) => write!(f, "it responded to {api} with error {code}"),
            Closed::Malformed(api, reason) => {
                write!(f, "it sent a malformed {api} response: {reason}")
            }
            Closed::Unexpected(reason) | Closed::Login(reason) => f.write_str(reason),
        }
    }
}

/// Why [`Link::send`] does not send a request.
#[derive(Debug)]
pub enum SendError {
    /// The connection is not open.
    Closed,
    /// The peer does not support the API in any version that we support.
    Unsupported,
    /// The negotiated version cannot represent the request.
    Encode(EncodeError),
}

/// The connection state.
#[derive(Debug)]
enum State {
    /// Disconnected. No connection is opened before `until`.
    Closed { until: Instant },
    /// The owner is connecting, with this deadline.
    Connecting { until: Instant },
    /// Connected, and ApiVersions is in flight.
    Connected,
    /// Requests can be encoded. They wait while authentication is in progress.
    Open(Arc<Versions>),
}

/// The recipient of a response.
enum Recipient<W> {
    Caller(W),
    /// The link itself, during connection setup.
    Versions,
    Handshake,
    Authenticate,
}

/// An encoded request.
struct FramedCall<W> {
    correlation_id: i32,
    version: i16,
    deadline: Instant,
    /// `None` if no response is expected.
    by: Option<Recipient<W>>,
    /// Empty once the owner has taken it.
    frame: Bytes,
}

/// The client side of a connection. See the module documentation.
pub struct Link<W> {
    options: LinkOptions,
    session: Option<Session>,
    /// See [`Link::forward`].
    forwarded_client: Option<Bytes>,
    state: State,
    input: Input,
    /// Calls that were submitted before the peer's versions were known.
    queued: VecDeque<Call<W>>,
    /// Requests in wire order.
    in_flight: VecDeque<FramedCall<W>>,
    /// The number of requests at the front that the owner has taken for writing.
    taken: usize,
    next_correlation_id: i32,
    to_do: VecDeque<Action<W>>,
    /// The last reconnect backoff. It is reset to zero when a connection opens.
    pause: Duration,
    /// The time of the last call or response, or `None` if no idle timeout applies.
    used: Option<Instant>,
}

impl<W> fmt::Debug for Link<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut link = f.debug_struct("Link");
        link.field("state", &self.state).finish_non_exhaustive()
    }
}

impl<W> Link<W> {
    /// With a `login`, no call is sent before authentication succeeds.
    pub fn new(options: LinkOptions, login: Option<Box<dyn Login>>) -> Link<W> {
        Link {
            session: login.map(Session::new),
            forwarded_client: None,
            state: State::Closed {
                until: Instant::ZERO,
            },
            input: Input::new(options.response_bytes_max),
            queued: VecDeque::new(),
            in_flight: VecDeque::new(),
            taken: 0,
            next_correlation_id: 0,
            to_do: VecDeque::new(),
            pause: Duration::ZERO,
            used: None,
            options,
        }
    }

    /// Sets the login for the next connection. Call this at [`Action::Connect`].
    pub fn log_in_by(&mut self, login: Option<Box<dyn Login>>) {
        self.session = login.map(Session::new);
    }

    /// Sets the signed claim of a console that the next connection sends in ApiVersions.
    pub fn forward(&mut self, claim: Option<Bytes>) {
        self.forwarded_client = claim;
    }

    /// Submits a call. If no connection is open, the call waits for one.
    pub fn call(&mut self, call: Call<W>, now: Instant) {
        self.used = Some(now);
        if self.queued.len() + self.in_flight.len() < self.options.calls_max {
            self.queued.push_back(call);
        } else {
            self.complete_call(call.waits, Err(CallError::Overloaded));
        }
        self.send_queued();
    }

    /// Like [`Link::call`], but for an open connection. It borrows the request and immediately returns the version
    /// used, or the reason for not sending. The caller limits the number of in-flight requests.
    pub fn send(
        &mut self,
        request: &dyn PeerRequest,
        version_max: i16,
        deadline: Instant,
        waits: Option<W>,
        now: Instant,
    ) -> Result<i16, SendError> {
        self.used = Some(now);
        let framed = self.put_call(request, version_max, deadline)?;
        framed.by = waits.map(Recipient::Caller);
        Ok(framed.version)
    }

    /// Reports that the connection is established.
    pub fn connected(&mut self, now: Instant) {
        self.state = State::Connected;
        self.request_versions(API_VERSIONS_MAX, now);
    }

    /// The buffer to which received bytes are appended, with room for a sensible read.
    pub fn buffer(&mut self) -> &mut BytesMut {
        self.input.buffer()
    }

    /// Handles new bytes in the buffer.
    pub fn received(&mut self, now: Instant) {
        let mut largest = 0;
        loop {
            let taken = match self.input.next_frame() {
                Ok(None) => break,
                Ok(Some(frame)) => {
                    largest = largest.max(frame.len());
                    self.take(frame, now)
                }
                Err(refused) => Err(Closed::Unexpected(refused.to_string())),
            };
            if let Err(reason) = taken {
                return self.close(reason, now);
            }
        }
        if largest > READ_AHEAD_BYTES {
            // The rest of a small buffer is reused, but an idle connection must not keep a large one.
            self.input.release_if_idle();
        }
    }

    /// Resumes authentication with the result of [`Action::LogIn`].
    pub fn go_on(&mut self, step: Result<LoginStep, String>, now: Instant) {
        if !self.session.as_ref().is_some_and(Session::is_waiting) {
            return;
        }
        let result = self.go_on_with_login(|session| Ok(session.next(step?)), now);
        if let Err(reason) = result {
            self.close(reason, now);
        }
    }

    /// Reports that the connection could not be opened or was closed.
    pub fn ended(&mut self, reason: CallError, now: Instant) {
        if !matches!(self.state, State::Closed { .. }) {
            self.end(reason, now);
        }
    }

    /// The next action, or `None` if there is none before [`Link::deadline`].
    pub fn poll(&mut self, now: Instant) -> Option<Action<W>> {
        if self.to_do.is_empty() && self.deadline() <= now {
            self.on_time(now);
        }
        self.to_do.pop_front()
    }

    /// The next frame to write. Call this while the socket is writable.
    pub fn poll_transmit(&mut self) -> Option<Bytes> {
        let logs_in = self.session.as_ref().is_some_and(|s| s.under_way);
        let next = self.in_flight.get_mut(self.taken)?;
        if logs_in && matches!(next.by, Some(Recipient::Caller(_)) | None) {
            return None;
        }
        let frame = std::mem::take(&mut next.frame);
        match next.by {
            Some(_) => self.taken += 1,
            None => drop(self.in_flight.remove(self.taken)),
        }
        Some(frame)
    }

    /// The latest time at which [`Link::poll`] must be called.
    pub fn deadline(&self) -> Instant {
        let queued = self.queued.iter().map(|call| call.deadline);
        let in_flight = self.in_flight.iter().map(|in_flight| in_flight.deadline);
        let state = match &self.state {
            State::Closed { until } if !self.queued.is_empty() => *until,
            State::Connecting { until } => *until,
            State::Open(_) => self.session.as_ref().map_or(Instant::NEVER, Session::due),
            State::Closed { .. } | State::Connected => Instant::NEVER,
        };
        let others = [state, self.unused_at()];
        queued.chain(in_flight).chain(others).min().expect("two others")
    }

    fn unused_at(&self) -> Instant {
        match self.used {
            Some(at) if self.queued.is_empty() && self.in_flight.is_empty() => {
                at + self.options.unused_max
            }
            _ => Instant::NEVER,
        }
    }

    /// Handles expired deadlines.
    fn on_time(&mut self, now: Instant) {
        if self.in_flight.iter().any(|framed| framed.deadline <= now) {
            return self.close(Closed::TimedOut, now);
        }
        self.expire_queued(now);
        match &self.state {
            State::Closed { until } if *until <= now && !self.queued.is_empty() => {
                let until = now + self.options.step_max;
                self.state = State::Connecting { until };
                self.to_do.push_back(Action::Connect);
            }
            State::Connecting { until } if *until <= now => self.close(Closed::TimedOut, now),
            State::Open(_) if self.session.as_ref().is_some_and(|s| s.due() <= now) => {
                if self.session.as_ref().is_some_and(Session::is_waiting) {
                    self.close(Closed::TimedOut, now)
                } else {
                    self.log_in(now)
                }
            }
            _ => {}
        }
        if self.unused_at() <= now {
            self.close(Closed::Idle, now);
            // This is not a failure.
            self.pause = Duration::ZERO;
            self.state = State::Closed { until: now };
            self.used = None;
        }
    }

    fn expire_queued(&mut self, now: Instant) {
        let to_do = &mut self.to_do;
        self.queued.retain_mut(|call| {
            let is_late = call.deadline <= now;
            if let Some(waits) = call.waits.take_if(|_| is_late) {
                to_do.push_back(Action::Response(waits, Err(CallError::TimedOut)));
            }
            !is_late
        });
    }

    fn complete_call(&mut self, waits: Option<W>, result: Result<RawResponse, CallError>) {
        self.to_do
            .extend(waits.map(|waits| Action::Response(waits, result)));
    }

    fn close(&mut self, reason: Closed, now: Instant) {
        self.to_do.push_back(Action::Close(reason));
        self.end(CallError::Unreachable, now);
    }

    /// Fails all in-flight and queued calls. Calls past their deadline fail with a timeout.
    fn end(&mut self, reason: CallError, now: Instant) {
        let in_flight = self.in_flight.drain(..).map(|in_flight| match in_flight.by {
            Some(Recipient::Caller(waits)) => (Some(waits), in_flight.deadline),
            _ => (None, in_flight.deadline),
        });
        let queued = self.queued.drain(..);
        let queued = queued.map(|call| (call.waits, call.deadline));
        self.to_do
            .extend(in_flight.chain(queued).filter_map(|(waits, deadline)| {
                let is_late = deadline <= now;
                let reason = if is_late { CallError::TimedOut } else { reason };
                Some(Action::Response(waits?, Err(reason)))
            }));
        self.taken = 0;
        self.input = Input::new(self.options.response_bytes_max);
        if let Some(session) = &mut self.session {
            session.reset();
        }
        let LinkOptions {
            pause_min,
            pause_max,
            ..
        } = self.options;
        self.pause = (self.pause * 2).clamp(pause_min, pause_max);
        let until = now + self.pause;
        self.state = State::Closed { until };
    }

    fn send_queued(&mut self) {
        while let State::Open(_) = self.state
            && let Some(call) = self.queued.pop_front()
        {
            match self.put_call(&*call.request, call.version_max, call.deadline) {
                Ok(framed) => framed.by = call.waits.map(Recipient::Caller),
                Err(_) => self.complete_call(call.waits, Err(CallError::UnsupportedVersion)),
            }
        }
    }

    /// Appends a caller's request to the queue.
    fn put_call(
        &mut self,
        request: &dyn PeerRequest,
        version_max: i16,
        deadline: Instant,
    ) -> Result<&mut FramedCall<W>, SendError> {
        let State::Open(versions) = &self.state else {
            return Err(SendError::Closed);
        };
        let version = versions.common(request.api(), version_max);
        let version = version.ok_or(SendError::Unsupported)?;
        self.put(self.in_flight.len(), request, version, deadline)
            .map_err(SendError::Encode)
    }

    /// Encodes a request and inserts it into the queue.
    fn put(
        &mut self,
        place: usize,
        request: &dyn PeerRequest,
        version: i16,
        deadline: Instant,
    ) -> Result<&mut FramedCall<W>, EncodeError> {
        let correlation_id = self.next_correlation_id;
        let frame = request.frame(version, correlation_id, self.options.client_id.clone())?;
        self.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;
        let framed = FramedCall {
            correlation_id,
            version,
            deadline,
            by: None,
            frame,
        };
        self.in_flight.insert(place, framed);
        Ok(&mut self.in_flight[place])
    }

    /// Delivers a response to its waiter.
    fn take(&mut self, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let wrong = |reason: String| Err(Closed::Unexpected(reason));
        let Some(got) = call::correlation_id(&frame) else {
            return wrong("it sent a frame without a correlation id".into());
        };
        match self.in_flight.front().filter(|_| self.taken > 0) {
            Some(first) if first.correlation_id == got => {}
            Some(first) => {
                let expected = first.correlation_id;
                return wrong(format!(
                    "it sent correlation id {got}, but {expected} was expected"
                ));
            }
            None => {
                return wrong(format!(
                    "it sent correlation id {got}, but no request was in flight"
                ));
            }
        }
        self.taken -= 1;
        let framed = self.in_flight.pop_front().expect("it was just looked at");
        match framed.by {
            Some(Recipient::Caller(waits)) => {
                self.used = Some(now);
                self.complete_call(Some(waits), Ok(RawResponse::new(framed.version, frame)));
                Ok(())
            }
            Some(Recipient::Versions) => self.on_versions(framed.version, frame, now),
            Some(Recipient::Handshake) => {
                let response = decode::<SaslHandshakeRequest>(frame, framed.version)?;
                self.go_on_with_login(|session| session.on_handshake(&response, now), now)
            }
            Some(Recipient::Authenticate) => {
                let response = decode::<SaslAuthenticateRequest>(frame, framed.version)?;
                self.go_on_with_login(|session| session.on_authenticate(&response, now), now)
            }
            None => Ok(()),
        }
    }

    /// Queues the link's own request ahead of all unsent calls.
    fn step(&mut self, request: &dyn PeerRequest, version: i16, by: Recipient<W>, now: Instant) {
        let deadline = now + self.options.step_max;
        let framed = self.put(self.taken, request, version, deadline);
        framed.expect("a step has a form in every version").by = Some(by);
    }

    fn request_versions(&mut self, version: i16, now: Instant) {
        let request = ApiVersionsRequest {
            client_software_name: "milena".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            forwarded_client: self.forwarded_client.clone(),
            ..ApiVersionsRequest::default()
        };
        self.step(&request, version, Recipient::Versions, now);
    }

    /// A peer that does not support our ApiVersions version responds in version 0 with its own highest version
    /// (KIP-511).
    fn on_versions(&mut self, version: i16, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let unsupported = ErrorCode::UnsupportedVersion.code().to_be_bytes();
        if version > 0 && frame.get(4..6) == Some(&unsupported) {
            let response = decode::<ApiVersionsRequest>(frame, 0)?;
            let key = ApiKey::ApiVersions.code();
            let theirs = response.api_keys.iter().find(|api| api.api_key == key);
            let next = theirs.map_or(0, |api| api.max_version.clamp(0, version - 1));
            self.request_versions(next, now);
            return Ok(());
        }
        let response = decode::<ApiVersionsRequest>(frame, version)?;
        if response.error_code != ErrorCode::None.code() {
            return Err(Closed::Rejected(ApiKey::ApiVersions, response.error_code));
        }
        self.state = State::Open(Arc::new(Versions::new(response)));
        match self.session {
            Some(_) => self.log_in(now),
            None => self.opened(),
        }
        self.send_queued();
        Ok(())
    }

    fn opened(&mut self) {
        if let State::Open(versions) = &self.state {
            self.pause = Duration::ZERO;
            self.to_do.push_back(Action::Opened(versions.clone()));
        }
    }

    fn log_in(&mut self, now: Instant) {
        if let Some(session) = &mut self.session {
            let request = session.begin();
            self.step(&request, HANDSHAKE_VERSION, Recipient::Handshake, now);
        }
    }

    /// Sends the mechanism's next message, or releases the waiting calls.
    fn go_on_with_login(
        &mut self,
        next: impl FnOnce(&mut Session) -> Result<NextStep, String>,
        now: Instant,
    ) -> Result<(), Closed> {
        let (State::Open(versions), Some(session)) = (&self.state, &mut self.session) else {
            return Ok(());
        };
        let version = versions.common(ApiKey::SaslAuthenticate, i16::MAX);
        match next(session).map_err(Closed::Login)? {
            NextStep::Send(request) => {
                let version = version.ok_or_else(|| {
                    Closed::Login("it does not support SASL authentication".into())
                })?;
                self.step(&request, version, Recipient::Authenticate, now);
            }
            NextStep::Wait(work) => {
                session.wait_until(now + self.options.step_max);
                self.to_do.push_back(Action::LogIn(work));
            }
            NextStep::Authenticated => self.opened(),
        }
        Ok(())
    }
}

fn decode<R: Request>(frame: Bytes, version: i16) -> Result<R::Response, Closed> {
    let decoded = call::decode::<R>(frame, version);
    decoded.map_err(|error| Closed::Malformed(R::API_KEY, error.to_string()))
}
