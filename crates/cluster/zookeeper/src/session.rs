//! A session with a ZooKeeper. It outlives its connections: within its timeout it goes on at any server, and its ephemeral nodes
//! stay. The owner moves the bytes and tells the time:
//!
//! ```text
//! while let Some(next) = session.poll(now) { connect, write, close, or give an answer to whoever waits }
//! wait for bytes, for a request, or until session.deadline()
//! ```
//!
//! - Every request is answered once. What was under way when a connection ended is answered with [`Code::ConnectionLoss`], and
//!   nobody knows whether it was carried out.
//! - Watches belong to a connection here: after [`Do::Began`] and [`Do::Resumed`] the owner reads again what it watches.

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;

use crate::address::Address;
use crate::code::Code;
use crate::jute::{Malformed, Reader, Writer, next_frame};
use crate::message::{Answer, CLOSE, Change, PING, Request, SASL, within};

/// What Java's client takes (`jute.maxbuffer`).
const FRAME_BYTES_MAX: usize = 4 << 20;
const PASSWORD_BYTES: usize = 16;
const NOTIFICATION_XID: i32 = -1;
const PING_XID: i32 = -2;
/// Before the next server is tried once all have been.
const PAUSE: Duration = Duration::from_millis(500);

/// So often each server may close the connection instead of a greeting, before it counts as one that has lost its data.
const TURNED_AWAY_MAX: usize = 2;

/// What the owner has to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Do {
    /// Open a connection to this server, then say [`Session::connected`] or [`Session::ended`].
    Connect(String, u16),
    Write(Vec<u8>),
    /// Close the connection, for this reason.
    Close(String),
    /// The server, on this host, has said this of a login; nothing where it begins. Answer by [`Session::prove`].
    Prove(String, Option<Vec<u8>>),
    /// The answer to the request with this tag.
    Answer(u64, Result<Answer, Code>),
    Changed(Change),
    /// A new session: ephemeral nodes of an earlier one are gone, or will be.
    Began,
    /// The same session at another connection.
    Resumed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Apart {
        until: Instant,
    },
    Connecting {
        since: Instant,
    },
    Greeting {
        since: Instant,
    },
    /// The server has greeted, and wants to know who this is.
    Proving {
        since: Instant,
    },
    Open,
    Over,
}

#[derive(Debug)]
struct Sent {
    xid: i32,
    tag: u64,
    operation: i32,
}

/// See the module's words.
#[derive(Debug)]
pub struct Session {
    address: Address,
    /// The server to try next.
    turn: usize,
    /// What is wanted, and then what ZooKeeper grants.
    timeout: Duration,
    id: i64,
    password: Vec<u8>,
    last_zxid: i64,
    /// Connections in a row that ended before the server's greeting.
    turned_away: usize,
    state: State,
    input: Vec<u8>,
    waiting: VecDeque<(u64, Request)>,
    sent: VecDeque<Sent>,
    next_xid: i32,
    last_sent: Instant,
    last_heard: Instant,
    out: VecDeque<Do>,
    logs_in: bool,
    owns: bool,
    /// Whether the connection goes on with an earlier session.
    resumes: bool,
}

impl Session {
    /// `turn` chooses the first server, so that not all begin with the same one.
    pub fn new(address: Address, timeout: Duration, turn: usize) -> Session {
        Session {
            address,
            turn,
            timeout,
            id: 0,
            password: vec![0; PASSWORD_BYTES],
            last_zxid: 0,
            turned_away: 0,
            state: State::Apart {
                until: Instant::ZERO,
            },
            input: Vec::new(),
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            next_xid: 1,
            last_sent: Instant::ZERO,
            last_heard: Instant::ZERO,
            out: VecDeque::new(),
            logs_in: false,
            owns: false,
            resumes: false,
        }
    }

    /// From the next connection on a login by SASL comes before everything else.
    pub fn log_in(&mut self) {
        self.logs_in = true;
    }

    /// `zookeeper.set.acl`: from now on only this client may change what it makes.
    pub fn own_nodes(&mut self) {
        self.owns = true;
    }

    /// 0 before the first one.
    pub fn id(&self) -> i64 {
        self.id
    }

    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Another path under which everything is; returns the one before.
    pub fn set_chroot(&mut self, chroot: String) -> String {
        std::mem::replace(&mut self.address.chroot, chroot)
    }

    /// Asks; where there is no connection, as soon as there is one.
    pub fn call(&mut self, tag: u64, request: Request, now: Instant) {
        match self.state {
            State::Open => self.send(tag, &request, now),
            _ => self.waiting.push_back((tag, request)),
        }
    }

    /// Takes back what waits for a connection.
    pub fn forget(&mut self, tag: u64) {
        self.waiting.retain(|(waiting, _)| *waiting != tag);
    }

    /// Ends the session, and its ephemeral nodes with it.
    pub fn close(&mut self) {
        if self.state == State::Open {
            let mut message = Writer::new();
            message.int(0).int(CLOSE);
            self.out.push_back(Do::Write(message.frame()));
        }
        self.state = State::Over;
    }

    fn send(&mut self, tag: u64, request: &Request, now: Instant) {
        let (xid, operation) = (self.next_xid, request.operation());
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        let mut message = Writer::new();
        message.int(xid).int(operation);
        request.write(&self.address.chroot, self.owns, &mut message);
        self.out.push_back(Do::Write(message.frame()));
        self.sent.push_back(Sent {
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
        self.state = State::Greeting { since: now };
        let mut message = Writer::new();
        message.int(0).long(self.last_zxid);
        message.int(self.timeout.as_millis().min(i32::MAX as u128) as i32);
        message.long(self.id).buffer(Some(&self.password));
        self.out.push_back(Do::Write(message.frame()));
    }

    /// The connection was refused, or has ended.
    pub fn ended(&mut self, now: Instant) {
        if self.state == State::Over {
            return;
        }
        self.turned_away += usize::from(matches!(self.state, State::Greeting { .. }));
        if self.turned_away >= TURNED_AWAY_MAX * self.address.servers.len() {
            // A server turns away every client that has seen more than it has: one with an empty volume would do so for ever.
            self.last_zxid = 0;
        }
        self.turn = self.turn.wrapping_add(1);
        let all_tried = self.turn.is_multiple_of(self.address.servers.len());
        let pause = if all_tried { PAUSE } else { Duration::ZERO };
        self.state = State::Apart { until: now + pause };
        for sent in std::mem::take(&mut self.sent) {
            let lost = Do::Answer(sent.tag, Err(Code::ConnectionLoss));
            self.out.push_back(lost);
        }
    }

    fn give_up(&mut self, why: &str, now: Instant) {
        self.out.push_back(Do::Close(why.to_owned()));
        self.ended(now);
    }

    /// Bytes have come over the connection.
    pub fn received(&mut self, bytes: &[u8], now: Instant) {
        self.input.extend_from_slice(bytes);
        while matches!(
            self.state,
            State::Greeting { .. } | State::Proving { .. } | State::Open
        ) {
            let frame = match next_frame(&mut self.input, FRAME_BYTES_MAX) {
                Ok(Some(frame)) => frame,
                Ok(None) => return,
                Err(why) => return self.give_up(why.0, now),
            };
            self.last_heard = now;
            let read = match self.state {
                State::Open => self.hear(&frame),
                State::Proving { .. } => self.be_challenged(&frame),
                _ => self.be_greeted(&frame, now),
            };
            if let Err(why) = read {
                return self.give_up(why.0, now);
            }
        }
    }

    fn be_greeted(&mut self, frame: &[u8], now: Instant) -> Result<(), Malformed> {
        let mut from = Reader(frame);
        from.int()?;
        let (timeout, id) = (from.int()?, from.long()?);
        let password = from.buffer()?.unwrap_or_default();
        self.turned_away = 0;
        let Some(timeout) = u64::try_from(timeout).ok().filter(|ms| *ms > 0 && id != 0) else {
            // The session is over: the next greeting asks for a new one, at the same server.
            (self.id, self.password) = (0, vec![0; PASSWORD_BYTES]);
            for (tag, _) in std::mem::take(&mut self.waiting) {
                let expired = Do::Answer(tag, Err(Code::SessionExpired));
                self.out.push_back(expired);
            }
            self.out
                .push_back(Do::Close("the session has expired".to_owned()));
            self.state = State::Apart { until: now };
            return Ok(());
        };
        self.resumes = id == self.id;
        (self.id, self.password) = (id, password);
        self.timeout = Duration::from_millis(timeout);
        if self.logs_in {
            self.state = State::Proving { since: now };
            self.out.push_back(self.asks_for_proof(None));
            return Ok(());
        }
        self.open(now);
        Ok(())
    }

    fn asks_for_proof(&self, challenge: Option<Vec<u8>>) -> Do {
        let servers = &self.address.servers;
        let host = servers[self.turn % servers.len()].0.clone();
        Do::Prove(host, challenge)
    }

    /// The next message of a login; `None` where the server has let us in, and is who it has to be.
    pub fn prove(&mut self, message: Option<&[u8]>, now: Instant) {
        if !matches!(self.state, State::Proving { .. }) {
            return;
        }
        let Some(message) = message else {
            return self.open(now);
        };
        let xid = self.next_xid;
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        let mut frame = Writer::new();
        frame.int(xid).int(SASL).buffer(Some(message));
        self.out.push_back(Do::Write(frame.frame()));
    }

    /// The server's answer to a message of the login.
    fn be_challenged(&mut self, frame: &[u8]) -> Result<(), Malformed> {
        let mut from = Reader(frame);
        let (_, _, code) = (from.int()?, from.long()?, from.int()?);
        if code != 0 {
            return Err(Malformed("it has refused the login"));
        }
        let challenge = from.buffer()?.unwrap_or_default();
        self.out.push_back(self.asks_for_proof(Some(challenge)));
        Ok(())
    }

    fn open(&mut self, now: Instant) {
        self.out.push_back(match self.resumes {
            true => Do::Resumed,
            false => Do::Began,
        });
        self.state = State::Open;
        self.last_sent = now;
        for (tag, request) in std::mem::take(&mut self.waiting) {
            self.send(tag, &request, now);
        }
    }

    fn hear(&mut self, frame: &[u8]) -> Result<(), Malformed> {
        let mut from = Reader(frame);
        let (xid, zxid, code) = (from.int()?, from.long()?, from.int()?);
        self.last_zxid = self.last_zxid.max(zxid);
        match xid {
            PING_XID => return Ok(()),
            NOTIFICATION_XID => {
                from.int()?;
                from.int()?;
                let path = within(&self.address.chroot, from.string()?);
                self.out.push_back(Do::Changed(Change { path }));
                return Ok(());
            }
            _ => {}
        }
        let sent = self.sent.pop_front().filter(|sent| sent.xid == xid);
        let sent = sent.ok_or(Malformed("an answer to what was not asked"))?;
        let answer = match code {
            0 => Answer::read(sent.operation, &self.address.chroot, &mut from),
            code => Ok(Err(Code::of(code))),
        };
        // Whoever waits is answered also where that can't be read.
        let told = answer.clone().unwrap_or(Err(Code::ConnectionLoss));
        self.out.push_back(Do::Answer(sent.tag, told));
        match answer? {
            Err(Code::SessionExpired) => Err(Malformed("the session has expired")),
            _ => Ok(()),
        }
    }

    /// What is to be done next; ask until there is nothing more.
    pub fn poll(&mut self, now: Instant) -> Option<Do> {
        if let Some(next) = self.out.pop_front() {
            return Some(next);
        }
        if now < self.deadline() {
            return None;
        }
        match self.state {
            State::Apart { .. } => {
                let servers = &self.address.servers;
                let (host, port) = servers[self.turn % servers.len()].clone();
                self.state = State::Connecting { since: now };
                return Some(Do::Connect(host, port));
            }
            State::Connecting { .. } | State::Greeting { .. } | State::Proving { .. } => {
                self.give_up("the server did not answer in time", now);
            }
            State::Open if now >= self.silent_at() => {
                self.give_up("the server has fallen silent", now);
            }
            State::Open => {
                let mut message = Writer::new();
                message.int(PING_XID).int(PING);
                self.last_sent = now;
                return Some(Do::Write(message.frame()));
            }
            State::Over => {}
        }
        self.out.pop_front()
    }

    /// Two thirds of the timeout: the last one is for another server.
    fn silent_at(&self) -> Instant {
        self.last_heard + self.timeout * 2 / 3
    }

    /// When [`Session::poll`] has something to say without having heard anything.
    pub fn deadline(&self) -> Instant {
        if !self.out.is_empty() {
            return Instant::ZERO;
        }
        let each = self.timeout / self.address.servers.len() as u32;
        match self.state {
            State::Apart { until } => until,
            State::Connecting { since } | State::Greeting { since } | State::Proving { since } => {
                since + each
            }
            State::Open => self.silent_at().min(self.last_sent + self.timeout / 3),
            State::Over => Instant::NEVER,
        }
    }
}
