//! The client side of a Kafka connection. Replica fetchers, tools and simulated clients all use [`Link`]. It has no
//! socket and no clock: its owner transfers the bytes and supplies the time.
//!
//! For example, a Metadata request on a new link proceeds as follows:
//!
//! 1. The owner submits the request with [`Link::call`]. The link queues it and returns [`Action::Connect`].
//! 2. The owner opens a socket and calls [`Link::on_connected`]. The first frame to write is ApiVersions.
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
use milena_base::{ErrorCode, Instant, invariant};
use milena_protocol::{
    ApiKey, ApiVersionsRequest, EncodeError, Request, SaslAuthenticateRequest,
    SaslHandshakeRequest, Str,
};

use crate::login::{SaslSession, SaslStep};
use crate::peer::{ExpectedPeer, Samples, VERIFYING_VERSION};
use crate::{
    BlockingLoginWork, CallError, InputBuffer, Login, LoginStep, PeerRequest, PeerVersions,
    READ_AHEAD_BYTES, RawResponse, call,
};

#[cfg(test)]
mod tests;

/// The ApiVersions version that is tried first, unless the link expects a certain node.
const API_VERSIONS_VERSION_MAX: i16 = 4;
/// The SaslHandshake version after which the mechanism's messages are wrapped in SaslAuthenticate.
const SASL_HANDSHAKE_VERSION: i16 = 1;

/// The settings of a link. The default has no limits and no backoff, for owners that have their own timers.
#[derive(Clone, Debug)]
pub struct LinkOptions {
    pub client_id: Option<Str>,
    /// The maximum response size.
    pub response_bytes_max: usize,
    /// The maximum number of queued and in-flight calls. Further calls fail with [`CallError::Overloaded`].
    pub calls_max: usize,
    /// The timeout for connecting, for ApiVersions, and for each authentication message.
    pub setup_timeout: Duration,
    /// The reconnect backoff after a connection fails or closes. It doubles with each failure, up to `backoff_max`.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    /// The idle timeout of a connection.
    pub idle_timeout: Duration,
}

impl Default for LinkOptions {
    fn default() -> LinkOptions {
        LinkOptions {
            client_id: None,
            response_bytes_max: i32::MAX as usize,
            calls_max: usize::MAX,
            setup_timeout: Duration::MAX,
            backoff_min: Duration::ZERO,
            backoff_max: Duration::ZERO,
            idle_timeout: Duration::MAX,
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
    pub waiter: Option<W>,
}

/// An action that the owner of a link must perform.
#[derive(Debug)]
pub enum Action<W> {
    /// Open a connection, then call [`Link::on_connected`] or [`Link::on_disconnected`].
    Connect,
    /// No action is needed. Version negotiation and authentication or re-authentication are complete, so calls are
    /// being sent.
    Opened(Arc<PeerVersions>),
    /// Run this on a thread that may block, then pass the result to [`Link::resume_login`]. If the connection closes first,
    /// the result is not needed.
    RunLoginStep(BlockingLoginWork),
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
    /// The peer is not the expected node (KIP-1242).
    WrongPeer(ExpectedPeer),
    /// The peer keeps returning the errors of another node.
    Suspect,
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
            Closed::WrongPeer(ExpectedPeer { cluster_id, node }) => write!(
                f,
                "it is not node {} of cluster {cluster_id}: its address belongs to another node or cluster",
                node.map_or(-1, |node| node.0)
            ),
            Closed::Suspect => f.write_str("its errors suggest that it is another node"),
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

#[derive(Debug)]
enum LinkState {
    /// Disconnected. No connection is opened before `until`.
    Closed { until: Instant },
    /// The owner is connecting, with this deadline.
    Connecting { until: Instant },
    /// Connected, and ApiVersions is in flight.
    Connected,
    /// Requests can be encoded. They wait while authentication is in progress.
    Open(Arc<PeerVersions>),
}

enum ResponseRecipient<W> {
    Caller(W),
    /// The link itself, during connection setup.
    ApiVersions,
    Handshake,
    Authenticate,
}

struct EncodedCall<W> {
    api: ApiKey,
    correlation_id: i32,
    version: i16,
    deadline: Instant,
    /// `None` if no response is expected.
    recipient: Option<ResponseRecipient<W>>,
    /// Empty once the owner has taken it.
    frame: Bytes,
}

/// The client side of a connection. See the module documentation.
pub struct Link<W> {
    options: LinkOptions,
    session: Option<SaslSession>,
    /// See [`Link::set_forwarded_client`].
    forwarded_client: Option<Bytes>,
    /// See [`Link::expect_peer`].
    expected_peer: Option<ExpectedPeer>,
    samples: Samples,
    state: LinkState,
    input: InputBuffer,
    /// Calls that were submitted before the peer's versions were known.
    queued: VecDeque<Call<W>>,
    /// Requests in wire order.
    in_flight: VecDeque<EncodedCall<W>>,
    /// The number of requests at the front that the owner has taken for writing.
    transmitted_count: usize,
    next_correlation_id: i32,
    actions: VecDeque<Action<W>>,
    /// The last reconnect backoff. It is reset to zero when a connection opens.
    backoff: Duration,
    /// The time of the last call or response, or `None` if no idle timeout applies.
    last_used_at: Option<Instant>,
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
            session: login.map(SaslSession::new),
            forwarded_client: None,
            expected_peer: None,
            samples: Samples::default(),
            state: LinkState::Closed {
                until: Instant::ZERO,
            },
            input: InputBuffer::new(options.response_bytes_max),
            queued: VecDeque::new(),
            in_flight: VecDeque::new(),
            transmitted_count: 0,
            next_correlation_id: 0,
            actions: VecDeque::new(),
            backoff: Duration::ZERO,
            last_used_at: None,
            options,
        }
    }

    /// Sets the login for the next connection. Call this at [`Action::Connect`].
    pub fn set_login(&mut self, login: Option<Box<dyn Login>>) {
        self.session = login.map(SaslSession::new);
    }

    /// Sets the signed claim of a console that the next connection sends in ApiVersions.
    pub fn set_forwarded_client(&mut self, claim: Option<Bytes>) {
        self.forwarded_client = claim;
    }

    /// Makes the link close any connection that reaches another node. Call this before the first call.
    pub fn expect_peer(&mut self, peer: ExpectedPeer) {
        self.expected_peer = Some(peer);
    }

    /// The expected peer, if it can be named in ApiVersions. KIP-1242 requires both ids.
    fn identified_peer(&self) -> Option<&ExpectedPeer> {
        self.expected_peer.as_ref().filter(|it| it.node.is_some())
    }

    /// Submits a call. If no connection is open, the call waits for one.
    pub fn call(&mut self, call: Call<W>, now: Instant) {
        self.last_used_at = Some(now);
        if self.queued.len() + self.in_flight.len() < self.options.calls_max {
            self.queued.push_back(call);
        } else {
            self.complete_call(call.waiter, Err(CallError::Overloaded));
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
        waiter: Option<W>,
        now: Instant,
    ) -> Result<i16, SendError> {
        self.last_used_at = Some(now);
        let encoded = self.enqueue_call(request, version_max, deadline)?;
        encoded.recipient = waiter.map(ResponseRecipient::Caller);
        Ok(encoded.version)
    }

    /// Reports that the connection is established.
    pub fn on_connected(&mut self, now: Instant) {
        self.state = LinkState::Connected;
        let version = match self.identified_peer() {
            Some(_) => VERIFYING_VERSION,
            None => API_VERSIONS_VERSION_MAX,
        };
        self.request_versions(version, now);
    }

    /// The buffer to which received bytes are appended, with room for a sensible read.
    pub fn buffer(&mut self) -> &mut BytesMut {
        self.input.buffer()
    }

    /// Handles new bytes in the buffer.
    pub fn on_bytes_received(&mut self, now: Instant) {
        let mut largest_frame_bytes = 0;
        loop {
            let result = match self.input.next_frame() {
                Ok(None) => break,
                Ok(Some(frame)) => {
                    largest_frame_bytes = largest_frame_bytes.max(frame.len());
                    self.on_response(frame, now)
                }
                Err(error) => Err(Closed::Unexpected(error.to_string())),
            };
            if let Err(reason) = result {
                return self.close(reason, now);
            }
        }
        if largest_frame_bytes > READ_AHEAD_BYTES {
            // The rest of a small buffer is reused, but an idle connection must not keep a large one.
            self.input.release_if_idle();
        }
    }

    /// Resumes authentication with the result of [`Action::RunLoginStep`].
    pub fn resume_login(&mut self, step: Result<LoginStep, String>, now: Instant) {
        if !self
            .session
            .as_ref()
            .is_some_and(SaslSession::is_waiting_for_work)
        {
            return;
        }
        let result = self.continue_login(|session| Ok(session.apply_login_step(step?)), now);
        if let Err(reason) = result {
            self.close(reason, now);
        }
    }

    /// Reports that the connection could not be opened or was closed.
    pub fn on_disconnected(&mut self, reason: CallError, now: Instant) {
        if !matches!(self.state, LinkState::Closed { .. }) {
            self.fail_all_calls(reason, now);
        }
    }

    /// The next action, or `None` if there is none before [`Link::deadline`].
    pub fn poll(&mut self, now: Instant) -> Option<Action<W>> {
        if self.actions.is_empty() && self.deadline() <= now {
            self.handle_timeouts(now);
        }
        self.actions.pop_front()
    }

    /// The next frame to write. Call this while the socket is writable.
    pub fn poll_transmit(&mut self) -> Option<Bytes> {
        let is_logging_in = self.session.as_ref().is_some_and(|s| s.in_progress);
        let next = self.in_flight.get_mut(self.transmitted_count)?;
        if is_logging_in && matches!(next.recipient, Some(ResponseRecipient::Caller(_)) | None) {
            return None;
        }
        let frame = std::mem::take(&mut next.frame);
        match next.recipient {
            Some(_) => self.transmitted_count += 1,
            None => drop(self.in_flight.remove(self.transmitted_count)),
        }
        Some(frame)
    }

    /// The latest time at which [`Link::poll`] must be called.
    pub fn deadline(&self) -> Instant {
        let queued = self.queued.iter().map(|call| call.deadline);
        let in_flight = self.in_flight.iter().map(|in_flight| in_flight.deadline);
        let state = match &self.state {
            LinkState::Closed { until } if !self.queued.is_empty() => *until,
            LinkState::Connecting { until } => *until,
            LinkState::Open(_) => self
                .session
                .as_ref()
                .map_or(Instant::NEVER, SaslSession::deadline),
            LinkState::Closed { .. } | LinkState::Connected => Instant::NEVER,
        };
        let other_deadlines = [state, self.idle_deadline()];
        queued
            .chain(in_flight)
            .chain(other_deadlines)
            .min()
            .expect("two others")
    }

    fn idle_deadline(&self) -> Instant {
        match self.last_used_at {
            Some(at) if self.queued.is_empty() && self.in_flight.is_empty() => {
                at + self.options.idle_timeout
            }
            _ => Instant::NEVER,
        }
    }

    /// Handles expired deadlines.
    fn handle_timeouts(&mut self, now: Instant) {
        if self.in_flight.iter().any(|encoded| encoded.deadline <= now) {
            return self.close(Closed::TimedOut, now);
        }
        self.expire_queued(now);
        match &self.state {
            LinkState::Closed { until } if *until <= now && !self.queued.is_empty() => {
                let until = now + self.options.setup_timeout;
                self.state = LinkState::Connecting { until };
                self.actions.push_back(Action::Connect);
            }
            LinkState::Connecting { until } if *until <= now => self.close(Closed::TimedOut, now),
            LinkState::Open(_) if self.session.as_ref().is_some_and(|s| s.deadline() <= now) => {
                if self
                    .session
                    .as_ref()
                    .is_some_and(SaslSession::is_waiting_for_work)
                {
                    self.close(Closed::TimedOut, now)
                } else {
                    self.start_login(now)
                }
            }
            _ => {}
        }
        if self.idle_deadline() <= now {
            self.close(Closed::Idle, now);
            // This is not a failure.
            self.backoff = Duration::ZERO;
            self.state = LinkState::Closed { until: now };
            self.last_used_at = None;
        }
    }

    fn expire_queued(&mut self, now: Instant) {
        let actions = &mut self.actions;
        self.queued.retain_mut(|call| {
            let is_expired = call.deadline <= now;
            if let Some(waiter) = call.waiter.take_if(|_| is_expired) {
                actions.push_back(Action::Response(waiter, Err(CallError::TimedOut)));
            }
            !is_expired
        });
    }

    fn complete_call(&mut self, waiter: Option<W>, result: Result<RawResponse, CallError>) {
        self.actions
            .extend(waiter.map(|waiter| Action::Response(waiter, result)));
    }

    fn close(&mut self, reason: Closed, now: Instant) {
        self.actions.push_back(Action::Close(reason));
        self.fail_all_calls(CallError::Unreachable, now);
    }

    /// Fails all in-flight and queued calls. Calls past their deadline fail with a timeout.
    fn fail_all_calls(&mut self, reason: CallError, now: Instant) {
        let in_flight = self
            .in_flight
            .drain(..)
            .map(|in_flight| match in_flight.recipient {
                Some(ResponseRecipient::Caller(waiter)) => (Some(waiter), in_flight.deadline),
                _ => (None, in_flight.deadline),
            });
        let queued = self.queued.drain(..);
        let queued = queued.map(|call| (call.waiter, call.deadline));
        self.actions
            .extend(in_flight.chain(queued).filter_map(|(waiter, deadline)| {
                let is_expired = deadline <= now;
                let reason = if is_expired {
                    CallError::TimedOut
                } else {
                    reason
                };
                Some(Action::Response(waiter?, Err(reason)))
            }));
        self.transmitted_count = 0;
        self.input = InputBuffer::new(self.options.response_bytes_max);
        if let Some(session) = &mut self.session {
            session.reset();
        }
        let LinkOptions {
            backoff_min,
            backoff_max,
            ..
        } = self.options;
        self.backoff = (self.backoff * 2).clamp(backoff_min, backoff_max);
        let until = now + self.backoff;
        self.state = LinkState::Closed { until };
    }

    fn send_queued(&mut self) {
        while let LinkState::Open(_) = self.state
            && let Some(call) = self.queued.pop_front()
        {
            match self.enqueue_call(&*call.request, call.version_max, call.deadline) {
                Ok(encoded) => encoded.recipient = call.waiter.map(ResponseRecipient::Caller),
                Err(SendError::Encode(error)) => {
                    // The caller would retry forever, as if the peer were down.
                    let api = call.request.api();
                    invariant!(false, "a {api} request cannot be encoded: {error}");
                    self.complete_call(call.waiter, Err(CallError::Unencodable));
                }
                Err(_) => self.complete_call(call.waiter, Err(CallError::UnsupportedVersion)),
            }
        }
    }

    /// Appends a caller's request to the queue.
    fn enqueue_call(
        &mut self,
        request: &dyn PeerRequest,
        version_max: i16,
        deadline: Instant,
    ) -> Result<&mut EncodedCall<W>, SendError> {
        let LinkState::Open(versions) = &self.state else {
            return Err(SendError::Closed);
        };
        let version = versions.negotiate(request.api(), version_max);
        let version = version.filter(|version| *version >= request.version_min());
        let version = version.ok_or(SendError::Unsupported)?;
        self.enqueue(self.in_flight.len(), request, version, deadline)
            .map_err(SendError::Encode)
    }

    /// Encodes a request and inserts it into the queue.
    fn enqueue(
        &mut self,
        index: usize,
        request: &dyn PeerRequest,
        version: i16,
        deadline: Instant,
    ) -> Result<&mut EncodedCall<W>, EncodeError> {
        let correlation_id = self.next_correlation_id;
        let frame =
            request.encode_frame(version, correlation_id, self.options.client_id.clone())?;
        self.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;
        let encoded = EncodedCall {
            api: request.api(),
            correlation_id,
            version,
            deadline,
            recipient: None,
            frame,
        };
        self.in_flight.insert(index, encoded);
        Ok(&mut self.in_flight[index])
    }

    /// Delivers a response to its waiter.
    fn on_response(&mut self, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let unexpected = |reason: String| Err(Closed::Unexpected(reason));
        let Some(actual) = call::correlation_id(&frame) else {
            return unexpected("it sent a frame without a correlation id".into());
        };
        match self
            .in_flight
            .front()
            .filter(|_| self.transmitted_count > 0)
        {
            Some(first) if first.correlation_id == actual => {}
            Some(first) => {
                let expected = first.correlation_id;
                return unexpected(format!(
                    "it sent correlation id {actual}, but {expected} was expected"
                ));
            }
            None => {
                return unexpected(format!(
                    "it sent correlation id {actual}, but no request was in flight"
                ));
            }
        }
        self.transmitted_count -= 1;
        let encoded = self.in_flight.pop_front().expect("it was just looked at");
        match encoded.recipient {
            Some(ResponseRecipient::Caller(waiter)) => {
                self.last_used_at = Some(now);
                let response = RawResponse::new(encoded.version, frame);
                // Closing the connection must fail no other call.
                let is_suspect = self.expected_peer.is_some()
                    && self.in_flight.is_empty()
                    && self.samples.is_wrong_peer(encoded.api, &response, now);
                self.complete_call(Some(waiter), Ok(response));
                if is_suspect {
                    return Err(Closed::Suspect);
                }
                Ok(())
            }
            Some(ResponseRecipient::ApiVersions) => self.on_versions(encoded.version, frame, now),
            Some(ResponseRecipient::Handshake) => {
                let response = decode::<SaslHandshakeRequest>(frame, encoded.version)?;
                self.continue_login(|session| session.on_handshake(&response, now), now)
            }
            Some(ResponseRecipient::Authenticate) => {
                let response = decode::<SaslAuthenticateRequest>(frame, encoded.version)?;
                self.continue_login(|session| session.on_authenticate(&response, now), now)
            }
            None => Ok(()),
        }
    }

    /// Queues the link's own request ahead of all unsent calls.
    fn send_setup_request(
        &mut self,
        request: &dyn PeerRequest,
        version: i16,
        recipient: ResponseRecipient<W>,
        now: Instant,
    ) {
        let deadline = now + self.options.setup_timeout;
        let encoded = self.enqueue(self.transmitted_count, request, version, deadline);
        encoded
            .expect("a step has a form in every version")
            .recipient = Some(recipient);
    }

    fn request_versions(&mut self, version: i16, now: Instant) {
        let peer = self.identified_peer();
        let request = ApiVersionsRequest {
            cluster_id: peer.map(|peer| peer.cluster_id.clone()),
            node_id: peer.and_then(|peer| peer.node).map_or(-1, |node| node.0),
            client_software_name: "milena".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            forwarded_client: self.forwarded_client.clone(),
        };
        self.send_setup_request(&request, version, ResponseRecipient::ApiVersions, now);
    }

    /// A peer that does not support our ApiVersions version responds in version 0 with its own highest version
    /// (KIP-511).
    fn on_versions(&mut self, version: i16, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let unsupported = ErrorCode::UnsupportedVersion.code().to_be_bytes();
        if version > 0 && frame.get(4..6) == Some(&unsupported) {
            let response = decode::<ApiVersionsRequest>(frame, 0)?;
            let key = ApiKey::ApiVersions.code();
            let peer_api = response.api_keys.iter().find(|api| api.api_key == key);
            let next = peer_api.map_or(0, |api| api.max_version.clamp(0, version - 1));
            self.request_versions(next, now);
            return Ok(());
        }
        let response = decode::<ApiVersionsRequest>(frame, version)?;
        if let Some(peer) = self.identified_peer()
            && response.error_code == ErrorCode::RebootstrapRequired.code()
        {
            return Err(Closed::WrongPeer(peer.clone()));
        }
        if response.error_code != ErrorCode::None.code() {
            return Err(Closed::Rejected(ApiKey::ApiVersions, response.error_code));
        }
        self.samples = Samples::default();
        self.state = LinkState::Open(Arc::new(PeerVersions::new(response)));
        match self.session {
            Some(_) => self.start_login(now),
            None => self.on_opened(),
        }
        self.send_queued();
        Ok(())
    }

    fn on_opened(&mut self) {
        if let LinkState::Open(versions) = &self.state {
            self.backoff = Duration::ZERO;
            self.actions.push_back(Action::Opened(versions.clone()));
        }
    }

    fn start_login(&mut self, now: Instant) {
        if let Some(session) = &mut self.session {
            let request = session.begin_handshake();
            self.send_setup_request(
                &request,
                SASL_HANDSHAKE_VERSION,
                ResponseRecipient::Handshake,
                now,
            );
        }
    }

    /// Sends the mechanism's next message, or releases the waiting calls.
    fn continue_login(
        &mut self,
        next: impl FnOnce(&mut SaslSession) -> Result<SaslStep, String>,
        now: Instant,
    ) -> Result<(), Closed> {
        let (LinkState::Open(versions), Some(session)) = (&self.state, &mut self.session) else {
            return Ok(());
        };
        let version = versions.negotiate(ApiKey::SaslAuthenticate, i16::MAX);
        match next(session).map_err(Closed::Login)? {
            SaslStep::Send(request) => {
                let version = version.ok_or_else(|| {
                    Closed::Login("it does not support SASL authentication".into())
                })?;
                self.send_setup_request(&request, version, ResponseRecipient::Authenticate, now);
            }
            SaslStep::Wait(work) => {
                session.set_work_deadline(now + self.options.setup_timeout);
                self.actions.push_back(Action::RunLoginStep(work));
            }
            SaslStep::Authenticated => self.on_opened(),
        }
        Ok(())
    }
}

fn decode<R: Request>(frame: Bytes, version: i16) -> Result<R::Response, Closed> {
    let decoded = call::decode::<R>(frame, version);
    decoded.map_err(|error| Closed::Malformed(R::API_KEY, error.to_string()))
}
