//! A ZooKeeper session. It outlives its connections: within its timeout it can resume on any server and keeps its
//! ephemeral znodes. The owner transfers the bytes and supplies the time:
//!
//! ```text
//! while let Some(next) = session.poll(now) { connect, write, close, or deliver a response }
//! wait for bytes, for a request, or until session.deadline()
//! ```
//!
//! - Every request completes exactly once. Requests in flight when a connection closes fail with
//!   [`Code::ConnectionLoss`], and their outcome is unknown.
//! - Watches are not restored on a new connection. After [`Action::Started`] and [`Action::Resumed`], the owner must
//!   reread the znodes that it watches.

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;

use crate::address::Address;
use crate::code::Code;
use crate::jute::{Malformed, Reader, Writer, next_frame};
use crate::message::{CLOSE, Change, PING, Request, Response, SASL, strip_chroot};

/// The Java client's limit (`jute.maxbuffer`).
const FRAME_BYTES_MAX: usize = 4 << 20;
const PASSWORD_BYTES: usize = 16;
const NOTIFICATION_XID: i32 = -1;
const PING_XID: i32 = -2;
/// The backoff after all servers have been tried.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(500);
/// The initial timeout for the server's greeting. A starting ZooKeeper accepts connections that it never serves, so
/// the first retry must come early. The timeout doubles with each retry, so that a slow server is still reached.
const HANDSHAKE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// After each server has closed the connection this many times without a handshake, the servers are assumed to have
/// lost their data.
const REJECTIONS_MAX: usize = 2;

/// An action that the owner must perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Open a connection to this server, then call [`Session::connected`] or [`Session::disconnected`].
    Connect(String, u16),
    Write(Vec<u8>),
    /// Close the connection, for this reason.
    Close(String),
    /// A SASL challenge from the server on this host, or `None` at the start. Respond with [`Session::authenticate`].
    Authenticate(String, Option<Vec<u8>>),
    /// The response to the request with this tag.
    Response(u64, Result<Response, Code>),
    Changed(Change),
    /// A new session has started. The ephemeral znodes of the previous one are or will be deleted.
    Started,
    /// The session has resumed on a new connection.
    Resumed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Disconnected {
        until: Instant,
    },
    Connecting {
        since: Instant,
    },
    Handshaking {
        since: Instant,
    },
    /// The handshake is complete, and authentication is in progress.
    Authenticating {
        since: Instant,
    },
    Open,
    Closed,
}

#[derive(Debug)]
struct InFlight {
    xid: i32,
    tag: u64,
    operation: i32,
}

/// A ZooKeeper session; see the module documentation.
#[derive(Debug)]
pub struct Session {
    address: Address,
    /// The server to try next.
    server_index: usize,
    /// The requested session timeout, and later the negotiated one.
    timeout: Duration,
    id: i64,
    password: Vec<u8>,
    last_zxid: i64,
    /// The number of consecutive connections that closed before the handshake.
    rejections: usize,
    handshake_timeout: Duration,
    state: State,
    input: Vec<u8>,
    queued: VecDeque<(u64, Request)>,
    in_flight: VecDeque<InFlight>,
    next_xid: i32,
    last_sent: Instant,
    last_received: Instant,
    out: VecDeque<Action>,
    uses_sasl: bool,
    sets_acl: bool,
    /// Whether the connection resumes an existing session.
    is_resuming: bool,
}

impl Session {
    /// `server_index` selects the first server, to spread clients over the ensemble.
    pub fn new(address: Address, timeout: Duration, server_index: usize) -> Session {
        Session {
            address,
            server_index,
            timeout,
            id: 0,
            password: vec![0; PASSWORD_BYTES],
            last_zxid: 0,
            rejections: 0,
            handshake_timeout: HANDSHAKE_TIMEOUT_MIN,
            state: State::Disconnected {
                until: Instant::ZERO,
            },
            input: Vec::new(),
            queued: VecDeque::new(),
            in_flight: VecDeque::new(),
            next_xid: 1,
            last_sent: Instant::ZERO,
            last_received: Instant::ZERO,
            out: VecDeque::new(),
            uses_sasl: false,
            sets_acl: false,
            is_resuming: false,
        }
    }

    /// Enables SASL authentication, which precedes all requests from the next connection on.
    pub fn enable_sasl(&mut self) {
        self.uses_sasl = true;
    }

    /// Enables `zookeeper.set.acl`: only this client's identity may modify the znodes that it creates from now on.
    pub fn enable_acls(&mut self) {
        self.sets_acl = true;
    }

    /// The session id, or 0 before the first session.
    pub fn id(&self) -> i64 {
        self.id
    }

    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Sets the chroot and returns the previous one.
    pub fn set_chroot(&mut self, chroot: String) -> String {
        std::mem::replace(&mut self.address.chroot, chroot)
    }

    /// Sends a request, or queues it until there is a connection.
    pub fn call(&mut self, tag: u64, request: Request, now: Instant) {
        match self.state {
            State::Open => self.send(tag, &request, now),
            _ => self.queued.push_back((tag, request)),
        }
    }

    /// Cancels a request that is waiting for a connection.
    pub fn cancel(&mut self, tag: u64) {
        self.queued.retain(|(waiting, _)| *waiting != tag);
    }

    /// Closes the session, which deletes its ephemeral znodes.
    pub fn close(&mut self) {
        if self.state == State::Open {
            let mut message = Writer::new();
            message.int(0).int(CLOSE);
            self.out.push_back(Action::Write(message.frame()));
        }
        self.state = State::Closed;
    }

    fn send(&mut self, tag: u64, request: &Request, now: Instant) {
        let xid = self.next_xid;
        let operation = request.operation();
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        let mut message = Writer::new();
        message.int(xid).int(operation);
        request.write(&self.address.chroot, self.sets_acl, &mut message);
        self.out.push_back(Action::Write(message.frame()));
        self.in_flight.push_back(InFlight {
            xid,
            tag,
            operation,
        });
        self.last_sent = now;
    }

    pub fn connected(&mut self, now: Instant) {
        if !matches!(self.state, State::Connecting { .. }) {
            return;
        }
        self.input.clear();
        self.state = State::Handshaking { since: now };
        let mut message = Writer::new();
        message.int(0).long(self.last_zxid);
        message.int(self.timeout.as_millis().min(i32::MAX as u128) as i32);
        message.long(self.id).buffer(Some(&self.password));
        self.out.push_back(Action::Write(message.frame()));
    }

    /// Reports that the connection was refused or closed.
    pub fn disconnected(&mut self, now: Instant) {
        if self.state == State::Closed {
            return;
        }
        self.rejections += usize::from(matches!(self.state, State::Handshaking { .. }));
        if self.rejections >= REJECTIONS_MAX * self.address.servers.len() {
            // A server rejects clients that have seen a later zxid, so a server with an empty volume would reject this
            // one forever.
            self.last_zxid = 0;
        }
        self.server_index = self.server_index.wrapping_add(1);
        let all_tried = self.server_index.is_multiple_of(self.address.servers.len());
        let pause = if all_tried {
            RECONNECT_BACKOFF
        } else {
            Duration::ZERO
        };
        self.state = State::Disconnected { until: now + pause };
        for sent in std::mem::take(&mut self.in_flight) {
            let lost = Action::Response(sent.tag, Err(Code::ConnectionLoss));
            self.out.push_back(lost);
        }
    }

    fn disconnect(&mut self, reason: &str, now: Instant) {
        self.out.push_back(Action::Close(reason.to_owned()));
        self.disconnected(now);
    }

    /// Handles bytes received on the connection.
    pub fn received(&mut self, bytes: &[u8], now: Instant) {
        self.input.extend_from_slice(bytes);
        while matches!(
            self.state,
            State::Handshaking { .. } | State::Authenticating { .. } | State::Open
        ) {
            let frame = match next_frame(&mut self.input, FRAME_BYTES_MAX) {
                Ok(Some(frame)) => frame,
                Ok(None) => return,
                Err(reason) => return self.disconnect(reason.0, now),
            };
            self.last_received = now;
            let result = match self.state {
                State::Open => self.on_frame(&frame),
                State::Authenticating { .. } => self.on_challenge(&frame),
                _ => self.on_handshake(&frame, now),
            };
            if let Err(reason) = result {
                return self.disconnect(reason.0, now);
            }
        }
    }

    fn on_handshake(&mut self, frame: &[u8], now: Instant) -> Result<(), Malformed> {
        let mut reader = Reader(frame);
        reader.int()?;
        let timeout = reader.int()?;
        let id = reader.long()?;
        let password = reader.buffer()?.unwrap_or_default();
        self.rejections = 0;
        self.handshake_timeout = HANDSHAKE_TIMEOUT_MIN;
        let Some(timeout) = u64::try_from(timeout).ok().filter(|ms| *ms > 0 && id != 0) else {
            // The session has expired. The next handshake requests a new one from the same server.
            self.id = 0;
            self.password = vec![0; PASSWORD_BYTES];
            for (tag, _) in std::mem::take(&mut self.queued) {
                let expired = Action::Response(tag, Err(Code::SessionExpired));
                self.out.push_back(expired);
            }
            self.out
                .push_back(Action::Close("the session has expired".to_owned()));
            self.state = State::Disconnected { until: now };
            return Ok(());
        };
        self.is_resuming = id == self.id;
        self.id = id;
        self.password = password;
        self.timeout = Duration::from_millis(timeout);
        if self.uses_sasl {
            self.state = State::Authenticating { since: now };
            self.out.push_back(self.authenticate_action(None));
            return Ok(());
        }
        self.open(now);
        Ok(())
    }

    fn authenticate_action(&self, challenge: Option<Vec<u8>>) -> Action {
        let servers = &self.address.servers;
        let host = servers[self.server_index % servers.len()].0.clone();
        Action::Authenticate(host, challenge)
    }

    /// Sends the next SASL message. `None` means that both sides are authenticated.
    pub fn authenticate(&mut self, message: Option<&[u8]>, now: Instant) {
        if !matches!(self.state, State::Authenticating { .. }) {
            return;
        }
        let Some(message) = message else {
            return self.open(now);
        };
        let xid = self.next_xid;
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        let mut frame = Writer::new();
        frame.int(xid).int(SASL).buffer(Some(message));
        self.out.push_back(Action::Write(frame.frame()));
    }

    /// Handles the server's response to a SASL message.
    fn on_challenge(&mut self, frame: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader(frame);
        let _xid = reader.int()?;
        let _zxid = reader.long()?;
        let code = reader.int()?;
        if code != 0 {
            return Err(Malformed("authentication failed"));
        }
        let challenge = reader.buffer()?.unwrap_or_default();
        self.out
            .push_back(self.authenticate_action(Some(challenge)));
        Ok(())
    }

    fn open(&mut self, now: Instant) {
        self.out.push_back(if self.is_resuming {
            Action::Resumed
        } else {
            Action::Started
        });
        self.state = State::Open;
        self.last_sent = now;
        for (tag, request) in std::mem::take(&mut self.queued) {
            self.send(tag, &request, now);
        }
    }

    fn on_frame(&mut self, frame: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader(frame);
        let xid = reader.int()?;
        let zxid = reader.long()?;
        let code = reader.int()?;
        self.last_zxid = self.last_zxid.max(zxid);
        match xid {
            PING_XID => return Ok(()),
            NOTIFICATION_XID => {
                reader.int()?;
                reader.int()?;
                let path = strip_chroot(&self.address.chroot, reader.string()?);
                self.out.push_back(Action::Changed(Change { path }));
                return Ok(());
            }
            _ => {}
        }
        let sent = self.in_flight.pop_front().filter(|sent| sent.xid == xid);
        let sent = sent.ok_or(Malformed("a response does not match its request"))?;
        let response = match code {
            0 => Response::read(sent.operation, &self.address.chroot, &mut reader),
            code => Ok(Err(Code::from_number(code))),
        };
        // The caller gets a result even if the response is malformed.
        let result = response.clone().unwrap_or(Err(Code::ConnectionLoss));
        self.out.push_back(Action::Response(sent.tag, result));
        match response? {
            Err(Code::SessionExpired) => Err(Malformed("the session has expired")),
            _ => Ok(()),
        }
    }

    /// The next action. Call this until it returns `None`.
    pub fn poll(&mut self, now: Instant) -> Option<Action> {
        if let Some(next) = self.out.pop_front() {
            return Some(next);
        }
        if now < self.deadline() {
            return None;
        }
        match self.state {
            State::Disconnected { .. } => {
                let servers = &self.address.servers;
                let (host, port) = servers[self.server_index % servers.len()].clone();
                self.state = State::Connecting { since: now };
                return Some(Action::Connect(host, port));
            }
            State::Handshaking { since } => {
                self.handshake_timeout = self.timeout.min(2 * self.handshake_timeout);
                // A timeout is no sign of lost data, so it must not count in `rejections`.
                self.state = State::Connecting { since };
                self.disconnect("the server did not respond in time", now);
            }
            State::Connecting { .. } | State::Authenticating { .. } => {
                self.disconnect("the server did not respond in time", now);
            }
            State::Open if now >= self.read_deadline() => {
                self.disconnect("the server stopped responding", now);
            }
            State::Open => {
                let mut message = Writer::new();
                message.int(PING_XID).int(PING);
                self.last_sent = now;
                return Some(Action::Write(message.frame()));
            }
            State::Closed => {}
        }
        self.out.pop_front()
    }

    /// Give up after two thirds of the timeout, leaving the rest to reach another server.
    fn read_deadline(&self) -> Instant {
        self.last_received + self.timeout * 2 / 3
    }

    /// When [`Session::poll`] must next be called if no bytes arrive.
    pub fn deadline(&self) -> Instant {
        if !self.out.is_empty() {
            return Instant::ZERO;
        }
        let per_server = self.timeout / self.address.servers.len() as u32;
        match self.state {
            State::Disconnected { until } => until,
            State::Connecting { since } | State::Authenticating { since } => since + per_server,
            State::Handshaking { since } => since + per_server.min(self.handshake_timeout),
            State::Open => self.read_deadline().min(self.last_sent + self.timeout / 3),
            State::Closed => Instant::NEVER,
        }
    }
}
