//! A blocking ZooKeeper client over a socket.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::time::Duration;

use milena_base::Instant;
use milena_zk_migration::{AccessError, ConnectError, MembershipError, ZooKeeperStart};
use milena_zookeeper::{Action, Address, Code, Request, Response, Session, Tree};

use super::security::{Security, Socket};
use crate::os::clock::Clock;

/// Sockets do not accept a timeout of zero.
const SOCKET_TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// How long to poll for data that has already arrived.
const POLL_TIMEOUT: Duration = Duration::from_millis(1);
const READ_BYTES: usize = 16 * 1024;

/// The maximum number of pipelined requests. More could fill the connection while no responses are being read.
const IN_FLIGHT_MAX: usize = 500;

/// A ZooKeeper session and its connection.
pub struct Client {
    session: Session,
    socket: Option<Socket>,
    /// The TLS and SASL settings, or the reason why they are invalid.
    security: Result<Security, String>,
    clock: Clock,
    pub request_timeout: Duration,
    /// The call ids of the in-flight requests, and the responses so far.
    in_flight: Range<u64>,
    responses: BTreeMap<u64, Result<Response, Code>>,
    has_changed: bool,
    /// The last connection error, and the number of failures since the last success.
    last_error: String,
    failures: usize,
    /// Whether any connection has failed, so that ZooKeeper may have started only now.
    pub was_unreachable: bool,
    /// The local address of the last connection.
    local_address: Option<IpAddr>,
}

impl Client {
    pub fn new(address: Address, startup: &ZooKeeperStart, clock: Clock, seed: u64) -> Client {
        let first_server = seed as usize % address.servers.len();
        let mut session = Session::new(address, startup.session_timeout, first_server);
        let security = Security::read(startup);
        if let Ok(security) = &security {
            if security.has_login() {
                session.enable_sasl();
            }
            if security.sets_acls {
                session.enable_acls();
            }
        }
        Client {
            session,
            socket: None,
            security,
            clock,
            request_timeout: startup.session_timeout,
            in_flight: 0..0,
            responses: BTreeMap::new(),
            has_changed: false,
            last_error: "the server did not respond in time".to_owned(),
            failures: 0,
            was_unreachable: false,
            local_address: None,
        }
    }

    fn now(&self) -> Instant {
        self.clock.now().mono
    }

    /// Waits for a connection until `timeout` has passed or each server has been tried `attempts_per_server` times.
    pub fn connect(
        &mut self,
        timeout: Duration,
        attempts_per_server: usize,
    ) -> Result<(), ConnectError> {
        if let Err(reason) = &self.security {
            return Err(ConnectError::InvalidSecurity(reason.clone()));
        }
        let deadline = self.now() + timeout;
        let failures_max = attempts_per_server.saturating_mul(self.session.address().servers.len());
        while !self.session.is_open() {
            if self.now() >= deadline || self.failures >= failures_max {
                return Err(ConnectError::Failed {
                    address: self.address().clone(),
                    reason: self.last_error.clone(),
                });
            }
            self.step(deadline);
        }
        Ok(())
    }

    /// Creates the chroot path, as Kafka's brokers do.
    pub fn create_chroot(&mut self) -> Result<(), Code> {
        let chroot = self.session.set_chroot(String::new());
        let created = if chroot.is_empty() {
            Ok(())
        } else {
            self.ensure_path(&chroot)
        };
        self.session.set_chroot(chroot);
        created
    }

    pub fn address(&self) -> &Address {
        self.session.address()
    }

    /// Adds this ZooKeeper's address to an error, whose message refers to ZooKeeper only as "it" or "there".
    pub fn error_with_address(&self, error: MembershipError) -> AccessError {
        AccessError::Membership {
            address: self.address().clone(),
            source: Box::new(error),
        }
    }

    /// The address by which ZooKeeper's network sees this node.
    pub fn local_address(&self) -> Option<IpAddr> {
        self.local_address
    }

    /// Keeps the session alive and processes received data.
    pub fn poll(&mut self) {
        let deadline = self.now() + POLL_TIMEOUT;
        self.step(deadline);
    }

    /// Ends the session.
    pub fn close(mut self) {
        self.session.close();
        self.poll();
    }

    /// Executes the session's effects, then waits for data once.
    fn step(&mut self, deadline: Instant) {
        let was_open = self.session.is_open();
        while let Some(action) = self.session.poll(self.now()) {
            self.run_action(action);
        }
        if self.session.is_open() && !was_open {
            return; // a login has completed, which the caller may be waiting for
        }
        if !self.in_flight.is_empty() && self.has_all_responses() {
            return;
        }
        let deadline = deadline.min(self.session.deadline());
        let wait = self.clock.duration_until(deadline).max(SOCKET_TIMEOUT_MIN);
        let Some(socket) = &mut self.socket else {
            return std::thread::sleep(wait);
        };
        let mut bytes = [0; READ_BYTES];
        let read = socket
            .tcp()
            .set_read_timeout(Some(wait))
            .and_then(|()| socket.read(&mut bytes));
        match read {
            Ok(0) => self.on_connection_lost(&"the server has closed the connection"),
            Ok(count) => {
                let now = self.now();
                self.session.received(&bytes[..count], now);
            }
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted => {}
                _ => self.on_connection_lost(&error),
            },
        }
    }

    fn has_all_responses(&self) -> bool {
        self.responses.len() as u64 == self.in_flight.end - self.in_flight.start
    }

    fn send_batch(
        &mut self,
        requests: impl Iterator<Item = Request>,
        responses: &mut Vec<Result<Response, Code>>,
    ) {
        self.responses.clear();
        self.in_flight = self.in_flight.end..self.in_flight.end;
        let now = self.now();
        for request in requests {
            self.session.call(self.in_flight.end, request, now);
            self.in_flight.end += 1;
        }
        let deadline = now + self.request_timeout;
        while !self.has_all_responses() && self.now() < deadline {
            self.step(deadline);
        }
        for call_id in self.in_flight.clone() {
            responses.push(self.responses.remove(&call_id).unwrap_or_else(|| {
                self.session.cancel(call_id);
                Err(Code::TimedOut)
            }));
        }
        // Late responses to these requests are discarded.
        self.in_flight.start = self.in_flight.end;
    }

    fn on_connection_lost(&mut self, reason: &dyn std::fmt::Display) {
        self.last_error = reason.to_string();
        self.failures += 1;
        self.was_unreachable = true;
        self.socket = None;
        let now = self.now();
        self.session.disconnected(now);
    }

    fn run_action(&mut self, action: Action) {
        match action {
            Action::Connect(host, port) => match self.open(&host, port) {
                Ok(socket) => {
                    self.local_address = socket.tcp().local_addr().ok().map(|address| address.ip());
                    self.socket = Some(socket);
                    let now = self.now();
                    self.session.connected(now);
                }
                Err(error) => self.on_connection_lost(&error),
            },
            Action::Write(bytes) => {
                let written = self.socket.as_mut().map(|socket| {
                    socket.write_all(&bytes)?;
                    socket.flush()
                });
                if let Some(Err(error)) = written {
                    self.on_connection_lost(&error);
                }
            }
            Action::Close(reason) => {
                self.last_error = reason;
                self.socket = None;
            }
            Action::Authenticate(host, challenge) => self.authenticate(&host, challenge.as_deref()),
            // A late response is discarded.
            Action::Response(call_id, response) if self.in_flight.contains(&call_id) => {
                self.responses.insert(call_id, response);
            }
            Action::Response(..) => {}
            Action::Changed(_) => self.has_changed = true,
            Action::Started | Action::Resumed => {
                self.has_changed = true;
                self.failures = 0;
            }
        }
    }

    fn authenticate(&mut self, host: &str, challenge: Option<&[u8]>) {
        let Ok(security) = &mut self.security else {
            return;
        };
        match security.authenticate(host, challenge) {
            Ok(message) => {
                let now = self.now();
                self.session.authenticate(message.as_deref(), now);
            }
            Err(reason) => self.on_connection_lost(&format!("authentication failed: {reason}")),
        }
    }

    fn open(&self, host: &str, port: u16) -> std::io::Result<Socket> {
        let security = self
            .security
            .as_ref()
            .map_err(|reason| std::io::Error::other(reason.clone()))?;
        let mut last_error = ErrorKind::NotFound.into();
        let mut addresses = (host, port).to_socket_addrs()?;
        while let Some(address) = addresses.next() {
            let remaining = self
                .clock
                .duration_until(self.session.deadline())
                .max(SOCKET_TIMEOUT_MIN);
            // Split the timeout, so that an unresponsive address leaves time for the others.
            let timeout = remaining / (addresses.len() as u32 + 1);
            match TcpStream::connect_timeout(&address, timeout.max(SOCKET_TIMEOUT_MIN)) {
                Ok(socket) => {
                    socket.set_nodelay(true)?;
                    socket.set_write_timeout(Some(remaining))?;
                    socket.set_read_timeout(Some(remaining))?;
                    return security.wrap_in_tls(host, socket);
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

impl Tree for Client {
    fn call(&mut self, request: Request) -> Result<Response, Code> {
        let mut responses = self.call_all(vec![request]);
        responses.pop().expect("each request has a response")
    }

    fn call_all(&mut self, requests: Vec<Request>) -> Vec<Result<Response, Code>> {
        let mut responses = Vec::with_capacity(requests.len());
        let mut requests = requests.into_iter();
        while requests.len() > 0 {
            self.send_batch(requests.by_ref().take(IN_FLIGHT_MAX), &mut responses);
        }
        responses
    }

    fn session(&self) -> i64 {
        self.session.id()
    }

    fn has_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }
}
