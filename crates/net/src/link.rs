//! The end of a Kafka connection that asks. A broker that fetches from another one, a tool, and a client in the simulator use
//! the same [`Link`]. It has no socket and no clock: its owner moves bytes and tells the time, and the link decides the rest.
//!
//! The way of one call, a Metadata request to a broker that this link has not spoken to yet:
//!
//! 1. The owner hands in the request by [`Link::call`]. The link keeps it and says [`Do::Connect`].
//! 2. The owner opens a socket and says [`Link::connected`]. The first frame to write is ApiVersions.
//! 3. The answer arrives in [`Link::buffer`]: the broker serves Metadata up to version 12, and we know 13. The next frame to
//!    write is the Metadata request in version 12, with a correlation id.
//! 4. The answer with this id arrives, and the link says [`Do::Answer`].
//!
//! An owner is a loop:
//!
//! ```text
//! while let Some(next) = link.poll(now) { connect, close, or give an answer to whoever waits }
//! while the socket takes more           { write link.poll_transmit() }
//! wait for bytes, for a call, or until link.deadline()
//! ```
//!
//! What holds for every call:
//! - It is answered exactly once, at its deadline at the latest. Whether to try again is the caller's decision: nothing is sent
//!   twice.
//! - Requests go out in the order of their calls, several may be under way, and answers come in the same order. Any other
//!   answer ends the connection.
//! - An answer that does not come in time ends the connection, as in Kafka's `NetworkClient`: nobody knows how long the answers
//!   behind it would take.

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
    Answered, Input, Login, LoginStep, LoginWork, PeerRequest, READ_AHEAD_BYTES, Unanswered,
    Versions, call,
};

#[cfg(test)]
mod tests;

/// The version of ApiVersions that is tried first; from version 5 on it names cluster and node.
const API_VERSIONS_MAX: i16 = 4;
/// The version of SaslHandshake behind which the mechanism's messages come in SaslAuthenticate.
const HANDSHAKE_VERSION: i16 = 1;

/// What differs between the owners of links. The default has no limits and no pauses, for an owner with timers of its own.
#[derive(Clone, Debug)]
pub struct LinkOptions {
    pub client_id: Option<Str>,
    /// The largest answer that is taken.
    pub answer_bytes_max: usize,
    /// Calls that may wait or be under way; a further one is [`Unanswered::Overloaded`].
    pub calls_max: usize,
    /// Connecting may take this long, and so may ApiVersions and each message of a login.
    pub step_max: Duration,
    /// The pause before the next connection once one has failed or ended. Each further failure doubles it, up to `pause_max`.
    pub pause_min: Duration,
    pub pause_max: Duration,
    /// A connection that nobody has used for this long is closed.
    pub unused_max: Duration,
}

impl Default for LinkOptions {
    fn default() -> LinkOptions {
        LinkOptions {
            client_id: None,
            answer_bytes_max: i32::MAX as usize,
            calls_max: usize::MAX,
            step_max: Duration::MAX,
            pause_min: Duration::ZERO,
            pause_max: Duration::ZERO,
            unused_max: Duration::MAX,
        }
    }
}

/// A request, and who waits for its answer: `W` means something to the link's owner alone.
#[derive(Debug)]
pub struct Call<W> {
    pub request: Box<dyn PeerRequest>,
    /// The highest version to use; `i16::MAX` where the two ends settle it.
    pub version_max: i16,
    /// No answer is awaited longer.
    pub deadline: Instant,
    /// `None` for a request that has no answer (Produce with acks=0).
    pub waits: Option<W>,
}

/// What the owner of a link has to do.
#[derive(Debug)]
pub enum Do<W> {
    /// Open a connection, then say [`Link::connected`] or [`Link::ended`].
    Connect,
    /// Nothing. The peer has said which versions it serves and has let us in, at first or once more: calls go out.
    Opened(Arc<Versions>),
    /// Let a thread that may wait carry this out, then say [`Link::go_on`] with what came of it. If the connection ends before,
    /// nobody waits for it any more.
    LogIn(LoginWork),
    Answer(W, Result<Answered, Unanswered>),
    /// Close the connection, if there is one. What was under way is answered behind this.
    Close(Closed),
}

/// Why a link closes its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closed {
    /// Nobody has called for long. The link may be dropped, too: it remembers nothing.
    Unused,
    /// An answer, or the connection itself, did not come in time.
    Silent,
    /// This API was answered with this error code, and without it there is no connection.
    Refused(ApiKey, i16),
    /// The answer to this API can't be read.
    Malformed(ApiKey, String),
    /// What came is no answer to what was asked.
    Unexpected(String),
    /// The login failed.
    Login(String),
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Closed::Unused => f.write_str("the connection was idle for too long"),
            Closed::Silent => f.write_str("it did not respond in time"),
            Closed::Refused(api, code) => write!(f, "it responded to {api} with error {code}"),
            Closed::Malformed(api, why) => {
                write!(f, "it sent a malformed {api} response: {why}")
            }
            Closed::Unexpected(why) | Closed::Login(why) => f.write_str(why),
        }
    }
}

/// Why [`Link::send`] does not send a request.
#[derive(Debug)]
pub enum NotSent {
    /// The connection is not open.
    Closed,
    /// The peer does not serve the API, or in no version that we know.
    Unsupported,
    /// The version that both know can't carry what the request says.
    Form(EncodeError),
}

/// How far a connection is.
#[derive(Debug)]
enum State {
    /// There is none, and none is opened before `until`.
    Closed { until: Instant },
    /// The owner connects, until this time at the latest.
    Connecting { until: Instant },
    /// Bytes can flow, and ApiVersions is under way.
    Connected,
    /// Requests can be put into frames. While a login is under way they wait for its end.
    Open(Arc<Versions>),
}

/// Who gets an answer.
enum By<W> {
    Caller(W),
    /// The link itself: these are the steps of a connection.
    Versions,
    Handshake,
    Authenticate,
}

/// A request in its frame.
struct FramedCall<W> {
    correlation_id: i32,
    version: i16,
    deadline: Instant,
    /// `None` where no answer comes.
    by: Option<By<W>>,
    /// Empty once the owner has it.
    frame: Bytes,
}

/// See the module's words.
pub struct Link<W> {
    options: LinkOptions,
    session: Option<Session>,
    state: State,
    input: Input,
    /// Calls that came before the peer's versions were known.
    queued: VecDeque<Call<W>>,
    /// Requests in the order in which they go over the connection.
    asked: VecDeque<FramedCall<W>>,
    /// How many of them, from the front, the owner has taken to write them.
    taken: usize,
    next_correlation_id: i32,
    to_do: VecDeque<Do<W>>,
    /// The last pause after a failure; zero since a connection was open.
    pause: Duration,
    /// When a call or an answer last came; `None` where there is nothing that could be unused.
    used: Option<Instant>,
}

impl<W> fmt::Debug for Link<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut link = f.debug_struct("Link");
        link.field("state", &self.state).finish_non_exhaustive()
    }
}

impl<W> Link<W> {
    /// With a `login` no call goes out before the peer has let us in.
    pub fn new(options: LinkOptions, login: Option<Box<dyn Login>>) -> Link<W> {
        Link {
            session: login.map(Session::new),
            state: State::Closed {
                until: Instant::ZERO,
            },
            input: Input::new(options.answer_bytes_max),
            queued: VecDeque::new(),
            asked: VecDeque::new(),
            taken: 0,
            next_correlation_id: 0,
            to_do: VecDeque::new(),
            pause: Duration::ZERO,
            used: None,
            options,
        }
    }

    /// The next connection logs in by this: said when it is opened, at [`Do::Connect`].
    pub fn log_in_by(&mut self, login: Option<Box<dyn Login>>) {
        self.session = login.map(Session::new);
    }

    /// Takes a call. Where no connection is open, it waits for one.
    pub fn call(&mut self, call: Call<W>, now: Instant) {
        self.used = Some(now);
        match self.queued.len() + self.asked.len() < self.options.calls_max {
            true => self.queued.push_back(call),
            false => self.answer(call.waits, Err(Unanswered::Overloaded)),
        }
        self.send_queued();
    }

    /// As [`Link::call`], for a connection that is open: the request is only borrowed, and the caller learns at once in which
    /// version it goes, or why it does not. How many are under way is up to the caller.
    pub fn send(
        &mut self,
        request: &dyn PeerRequest,
        version_max: i16,
        deadline: Instant,
        waits: Option<W>,
        now: Instant,
    ) -> Result<i16, NotSent> {
        self.used = Some(now);
        let asked = self.put_call(request, version_max, deadline)?;
        asked.by = waits.map(By::Caller);
        Ok(asked.version)
    }

    /// The connection stands: bytes can flow.
    pub fn connected(&mut self, now: Instant) {
        self.state = State::Connected;
        self.ask_versions(API_VERSIONS_MAX, now);
    }

    /// The buffer to which received bytes are appended, with room for a sensible read.
    pub fn buffer(&mut self) -> &mut BytesMut {
        self.input.buffer()
    }

    /// There are new bytes in the buffer.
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
            if let Err(why) = taken {
                return self.close(why, now);
            }
        }
        if largest > READ_AHEAD_BYTES {
            // What is left of a small block is used again; a large one must not stay with an idle connection.
            self.input.release_if_idle();
        }
    }

    /// What the login waited for has come ([`Do::LogIn`]).
    pub fn go_on(&mut self, step: Result<LoginStep, String>, now: Instant) {
        if !self.session.as_ref().is_some_and(Session::is_waiting) {
            return;
        }
        let gone_on = self.go_on_with_login(|session| Ok(session.next(step?)), now);
        if let Err(why) = gone_on {
            self.close(why, now);
        }
    }

    /// The connection could not be opened, or has ended.
    pub fn ended(&mut self, why: Unanswered, now: Instant) {
        if !matches!(self.state, State::Closed { .. }) {
            self.end(why, now);
        }
    }

    /// The next thing to do; `None` where there is nothing before [`Link::deadline`].
    pub fn poll(&mut self, now: Instant) -> Option<Do<W>> {
        if self.to_do.is_empty() && self.deadline() <= now {
            self.on_time(now);
        }
        self.to_do.pop_front()
    }

    /// The next frame to write, for an owner whose socket takes more.
    pub fn poll_transmit(&mut self) -> Option<Bytes> {
        let logs_in = self.session.as_ref().is_some_and(|s| s.under_way);
        let next = self.asked.get_mut(self.taken)?;
        if logs_in && matches!(next.by, Some(By::Caller(_)) | None) {
            return None;
        }
        let frame = std::mem::take(&mut next.frame);
        match next.by {
            Some(_) => self.taken += 1,
            None => drop(self.asked.remove(self.taken)),
        }
        Some(frame)
    }

    /// When [`Link::poll`] has to be called at the latest.
    pub fn deadline(&self) -> Instant {
        let queued = self.queued.iter().map(|call| call.deadline);
        let asked = self.asked.iter().map(|asked| asked.deadline);
        let state = match &self.state {
            State::Closed { until } if !self.queued.is_empty() => *until,
            State::Connecting { until } => *until,
            State::Open(_) => self.session.as_ref().map_or(Instant::NEVER, Session::due),
            State::Closed { .. } | State::Connected => Instant::NEVER,
        };
        let others = [state, self.unused_at()];
        queued.chain(asked).chain(others).min().expect("two others")
    }

    fn unused_at(&self) -> Instant {
        match self.used {
            Some(at) if self.queued.is_empty() && self.asked.is_empty() => {
                at + self.options.unused_max
            }
            _ => Instant::NEVER,
        }
    }

    /// Does what is due: a deadline has come.
    fn on_time(&mut self, now: Instant) {
        if self.asked.iter().any(|asked| asked.deadline <= now) {
            return self.close(Closed::Silent, now);
        }
        self.expire_queued(now);
        match &self.state {
            State::Closed { until } if *until <= now && !self.queued.is_empty() => {
                let until = now + self.options.step_max;
                self.state = State::Connecting { until };
                self.to_do.push_back(Do::Connect);
            }
            State::Connecting { until } if *until <= now => self.close(Closed::Silent, now),
            State::Open(_) if self.session.as_ref().is_some_and(|s| s.due() <= now) => {
                match self.session.as_ref().is_some_and(Session::is_waiting) {
                    true => self.close(Closed::Silent, now),
                    false => self.log_in(now),
                }
            }
            _ => {}
        }
        if self.unused_at() <= now {
            self.close(Closed::Unused, now);
            // That was no failure.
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
                to_do.push_back(Do::Answer(waits, Err(Unanswered::TimedOut)));
            }
            !is_late
        });
    }

    fn answer(&mut self, waits: Option<W>, result: Result<Answered, Unanswered>) {
        self.to_do
            .extend(waits.map(|waits| Do::Answer(waits, result)));
    }

    fn close(&mut self, why: Closed, now: Instant) {
        self.to_do.push_back(Do::Close(why));
        self.end(Unanswered::Unreachable, now);
    }

    /// Answers everything that was asked on the connection or waits for it; what has run out of time is told that.
    fn end(&mut self, why: Unanswered, now: Instant) {
        let asked = self.asked.drain(..).map(|asked| match asked.by {
            Some(By::Caller(waits)) => (Some(waits), asked.deadline),
            _ => (None, asked.deadline),
        });
        let queued = self.queued.drain(..);
        let queued = queued.map(|call| (call.waits, call.deadline));
        self.to_do
            .extend(asked.chain(queued).filter_map(|(waits, deadline)| {
                let is_late = deadline <= now;
                let why = if is_late { Unanswered::TimedOut } else { why };
                Some(Do::Answer(waits?, Err(why)))
            }));
        self.taken = 0;
        self.input = Input::new(self.options.answer_bytes_max);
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
                Ok(asked) => asked.by = call.waits.map(By::Caller),
                Err(_) => self.answer(call.waits, Err(Unanswered::UnsupportedVersion)),
            }
        }
    }

    /// Puts a caller's request behind all others.
    fn put_call(
        &mut self,
        request: &dyn PeerRequest,
        version_max: i16,
        deadline: Instant,
    ) -> Result<&mut FramedCall<W>, NotSent> {
        let State::Open(versions) = &self.state else {
            return Err(NotSent::Closed);
        };
        let version = versions.common(request.api(), version_max);
        let version = version.ok_or(NotSent::Unsupported)?;
        self.put(self.asked.len(), request, version, deadline)
            .map_err(NotSent::Form)
    }

    /// Puts a request into a frame, and the frame into its place.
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
        let asked = FramedCall {
            correlation_id,
            version,
            deadline,
            by: None,
            frame,
        };
        self.asked.insert(place, asked);
        Ok(&mut self.asked[place])
    }

    /// Hands an answer to whoever waits for it.
    fn take(&mut self, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let wrong = |why: String| Err(Closed::Unexpected(why));
        let Some(got) = call::correlation_id(&frame) else {
            return wrong("it sent a frame without a correlation id".into());
        };
        match self.asked.front().filter(|_| self.taken > 0) {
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
        let asked = self.asked.pop_front().expect("it was just looked at");
        match asked.by {
            Some(By::Caller(waits)) => {
                self.used = Some(now);
                self.answer(Some(waits), Ok(Answered::new(asked.version, frame)));
                Ok(())
            }
            Some(By::Versions) => self.on_versions(asked.version, frame, now),
            Some(By::Handshake) => {
                let answer = decode::<SaslHandshakeRequest>(frame, asked.version)?;
                self.go_on_with_login(|session| session.on_handshake(&answer, now), now)
            }
            Some(By::Authenticate) => {
                let answer = decode::<SaslAuthenticateRequest>(frame, asked.version)?;
                self.go_on_with_login(|session| session.on_authenticate(&answer, now), now)
            }
            None => Ok(()),
        }
    }

    /// Asks for the link itself, before every call that has not gone out yet.
    fn step(&mut self, request: &dyn PeerRequest, version: i16, by: By<W>, now: Instant) {
        let deadline = now + self.options.step_max;
        let asked = self.put(self.taken, request, version, deadline);
        asked.expect("a step has a form in every version").by = Some(by);
    }

    fn ask_versions(&mut self, version: i16, now: Instant) {
        let request = ApiVersionsRequest {
            client_software_name: "milena".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..ApiVersionsRequest::default()
        };
        self.step(&request, version, By::Versions, now);
    }

    /// A peer that does not know our version of ApiVersions answers in version 0, and names its own highest one (KIP-511).
    fn on_versions(&mut self, version: i16, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let unsupported = ErrorCode::UnsupportedVersion.code().to_be_bytes();
        if version > 0 && frame.get(4..6) == Some(&unsupported) {
            let answer = decode::<ApiVersionsRequest>(frame, 0)?;
            let key = ApiKey::ApiVersions.code();
            let theirs = answer.api_keys.iter().find(|api| api.api_key == key);
            let next = theirs.map_or(0, |api| api.max_version.clamp(0, version - 1));
            self.ask_versions(next, now);
            return Ok(());
        }
        let answer = decode::<ApiVersionsRequest>(frame, version)?;
        if answer.error_code != ErrorCode::None.code() {
            return Err(Closed::Refused(ApiKey::ApiVersions, answer.error_code));
        }
        self.state = State::Open(Arc::new(Versions::new(answer)));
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
            self.to_do.push_back(Do::Opened(versions.clone()));
        }
    }

    fn log_in(&mut self, now: Instant) {
        if let Some(session) = &mut self.session {
            let request = session.begin();
            self.step(&request, HANDSHAKE_VERSION, By::Handshake, now);
        }
    }

    /// Sends what the mechanism says next, or opens the way for calls.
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
            NextStep::Ask(request) => {
                let version = version.ok_or_else(|| {
                    Closed::Login("it does not support SASL authentication".into())
                })?;
                self.step(&request, version, By::Authenticate, now);
            }
            NextStep::Wait(work) => {
                session.wait_until(now + self.options.step_max);
                self.to_do.push_back(Do::LogIn(work));
            }
            NextStep::In => self.opened(),
        }
        Ok(())
    }
}

fn decode<R: Request>(frame: Bytes, version: i16) -> Result<R::Response, Closed> {
    let decoded = call::decode::<R>(frame, version);
    decoded.map_err(|error| Closed::Malformed(R::API_KEY, error.to_string()))
}
