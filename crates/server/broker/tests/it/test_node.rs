//! A complete node without an I/O layer. Its mailboxes run on the test's thread, and the test controls its clock.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use milena_auth::{NoKerberos, Principal};
use milena_base::{Instant, Now, Prng, Timestamp};
use milena_broker::start::{HostInfo, Parts, start};
use milena_broker::{
    RawResponse, Authorizer, Caller, ClientConnection, ConnectionId, Mailbox, Outbox, PeerCall, Action, Reply,
    StripedArc, CallError, each_mailbox,
};
use milena_config::{NodeConfig, Properties};
use milena_connection::{Frame, Incoming, Part, call};
use milena_disk::{Disk, OsDisk};
use milena_node_dirs::format::{FormatRequest, format};
use milena_protocol::{ApiKey, Request, Str, Writer};
use milena_testkit::temp_dir;

use crate::replica::{CLUSTER, at};

/// The limits on a response's latency and on the number of posts that one event may cause.
const RESPONSE_MS_MAX: u64 = 10_000;
const ACTIONS_MAX: usize = 1_000_000;

/// A complete node without an I/O layer.
pub struct TestNode {
    pub parts: Parts,
    pub now: Now,
    actions: VecDeque<Action>,
    responses: BTreeMap<(ConnectionId, u64), Frame>,
    connections: u64,
    requests: u64,
    serves: bool,
    /// The requests sent to other nodes, with their times.
    pub calls: Vec<(Now, PeerCall)>,
    /// Produces the responses of other nodes. By default, they are unreachable.
    pub peers: fn(&PeerCall) -> Result<RawResponse, CallError>,
    /// The listener of its clients: the first is the broker's, and the second the controller's.
    pub listener: usize,
    pub client_id: Str,
    /// The local address that clients connect to.
    pub arrived_at: IpAddr,
    /// The authorizer for clients.
    pub authorizer: Option<Arc<dyn Authorizer>>,
    /// The clients' principal, or `None` if they are unauthenticated.
    pub principal: Option<Principal>,
    _dir: Option<tempfile::TempDir>,
}

impl TestNode {
    /// Formats a directory and starts a combined broker and controller. `more` holds additional property lines.
    pub fn start(more: &str) -> TestNode {
        let dir = temp_dir();
        let mut node = TestNode::on(Arc::new(OsDisk), dir.path(), more);
        node._dir = Some(dir);
        node
    }

    /// Like `start`, on a disk that may hold data from an earlier run.
    pub fn on(disk: Arc<dyn Disk>, dir: &Path, more: &str) -> TestNode {
        let mut node = TestNode::begin(disk, dir, more);
        node.pass(RESPONSE_MS_MAX);
        assert!(node.serves, "the broker is not let in");
        node
    }

    /// Like `on`, without waiting until the node serves.
    pub fn begin(disk: Arc<dyn Disk>, dir: &Path, more: &str) -> TestNode {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@n1:9093\nlog.dirs={}\n{more}",
            dir.display()
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, _) = NodeConfig::from_properties(&properties).unwrap();
        let mut request = FormatRequest::new(&config, CLUSTER);
        request.ignore_formatted = true;
        format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
        let bound = HostInfo {
            ports: vec![9092, 9093],
            host: "n1".to_owned(),
            cores: 1,
            random: [1; 32],
            kerberos: Arc::new(NoKerberos),
            remote_storage: None,
        };
        let mut out = Outbox::default();
        let parts = start(config, &bound, disk, 1, at(0), &mut out).unwrap();
        let mut node = TestNode {
            parts,
            now: at(0),
            actions: VecDeque::new(),
            responses: BTreeMap::new(),
            connections: 0,
            requests: 0,
            serves: false,
            calls: Vec::new(),
            peers: |_| Err(CallError::Unknown),
            listener: 0,
            client_id: "lone".into(),
            arrived_at: IpAddr::V4(Ipv4Addr::LOCALHOST),
            authorizer: None,
            principal: None,
            _dir: None,
        };
        node.take(out);
        node
    }

    /// Executes the effects in an outbox, and any that they cause.
    fn take(&mut self, out: Outbox) {
        self.keep(out);
        for _ in 0..ACTIONS_MAX {
            let Some(action) = self.actions.pop_front() else {
                return;
            };
            let mut out = Outbox::default();
            self.step(action, &mut out);
            self.keep(out);
        }
        panic!("one thing leads to another without end");
    }

    fn keep(&mut self, out: Outbox) {
        for (to, reply) in out.replies {
            match reply {
                Reply::Now(frame) => drop(self.responses.insert((to.connection, to.sequence), frame)),
                Reply::Parked | Reply::Held | Reply::Silent(_) => {}
                Reply::Close(reason) => panic!("the connection is closed: {reason}"),
            }
        }
        self.actions.extend(out.actions);
    }

    fn step(&mut self, action: Action, out: &mut Outbox) {
        let (parts, now) = (&mut self.parts, self.now);
        macro_rules! step {
            ($($field:ident: $mailbox:ty { action: $action:ident($event:ty), $($rest:tt)* })*) => {
                match action {
                    $(Action::$action(event) => parts.$field.step(event, now, out),)*
                    effect => self.carry_out(effect, out),
                }
            };
        }
        each_mailbox!(step);
    }

    fn carry_out(&mut self, effect: Action, out: &mut Outbox) {
        let (parts, now) = (&self.parts, self.now);
        match effect {
            Action::Call(call) => {
                out.post(call.end((self.peers)(&call)).into_action());
                self.calls.push((now, *call));
            }
            Action::Deferred(work) => work.carry_out(now, out),
            Action::LargeReply(reply) => reply.send(out),
            Action::BrokerEpoch(epoch) => parts.broker.view.set_broker_epoch(epoch),
            Action::Unfenced => self.serves = true,
            Action::WaiterDeadline | Action::ShutdownApproved => {}
            Action::Halt(reason) => panic!("the node halts: {reason}"),
            action => unreachable!("{action:?} is for a mailbox"),
        }
    }

    /// Posts an event to a mailbox.
    pub fn post(&mut self, action: impl Into<Action>) {
        let mut out = Outbox::default();
        out.post(action);
        self.take(out);
    }

    /// Advances the clock, running everything that becomes due.
    pub fn pass(&mut self, millis: u64) {
        let end = self.now.mono.as_millis() + millis;
        loop {
            let due = self.next_deadline().0.div_ceil(1_000_000);
            let next = due.max(self.now.mono.as_millis() + 1);
            self.now = at(next.min(end));
            if next > end {
                return;
            }
            self.tick();
        }
    }

    fn next_deadline(&self) -> Instant {
        let parts = &self.parts;
        let mut next = parts.broker.waiting.deadline().unwrap_or(Instant::NEVER);
        macro_rules! look {
            ($($mailbox:ident: $type:ty { $($rest:tt)* })*) => {
                $(next = next.min(parts.$mailbox.deadline());)*
            };
        }
        each_mailbox!(look);
        next
    }

    fn tick(&mut self) {
        let now = self.now;
        let mut out = Outbox::default();
        self.parts.broker.waiting.expire(now, &mut out);
        self.take(out);
        macro_rules! tick {
            ($($mailbox:ident: $type:ty { $($rest:tt)* })*) => {$(
                if self.parts.$mailbox.deadline() <= now.mono {
                    let mut out = Outbox::default();
                    self.parts.$mailbox.tick(now, &mut out);
                    self.take(out);
                }
            )*};
        }
        each_mailbox!(tick);
    }

    /// Opens a client connection.
    pub fn connect(&mut self) -> ConnectionId {
        self.connections += 1;
        ConnectionId(self.connections)
    }

    pub fn hang_up(&mut self, connection: ConnectionId) {
        self.parts.broker.hung_up(connection);
        let mut out = Outbox::default();
        out.actions
            .extend(self.parts.broker.shares.hung_up(connection));
        self.take(out);
    }

    /// Sends a request without waiting for its response.
    pub fn send<R: Request>(&mut self, on: ConnectionId, version: i16, request: &R) -> u64 {
        let out = self.hand_in(on, version, request);
        self.take(out);
        self.requests
    }

    /// Sends a request and disconnects before any of its effects run.
    pub fn send_and_go<R: Request>(&mut self, on: ConnectionId, version: i16, request: &R) {
        let out = self.hand_in(on, version, request);
        self.hang_up(on);
        self.take(out);
    }

    /// Handles a request, and returns its effects without running them.
    pub fn hand_in<R: Request>(&mut self, on: ConnectionId, version: i16, request: &R) -> Outbox {
        let mut writer = Writer::new();
        request.encode(&mut writer, version).unwrap();
        self.requests += 1;
        let body = writer.into_bytes().unwrap();
        let (caller, incoming) = self.request(on, R::API_KEY, version, body);
        let mut out = Outbox::default();
        let reply = milena_broker::handle(&self.parts.broker, &caller, incoming, &mut out);
        out.replies.push((caller.to, reply));
        out
    }

    /// Builds a request as the I/O layer delivers it.
    fn request(
        &self,
        on: ConnectionId,
        api: ApiKey,
        version: i16,
        body: Bytes,
    ) -> (Caller, Incoming) {
        let incoming = Incoming {
            sequence: self.requests,
            api,
            version,
            correlation_id: 0,
            client_id: Some(self.client_id.clone()),
            unsupported_version: false,
            body,
        };
        let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let client = ClientConnection {
            connection: on,
            host,
            port: 0,
            arrived_at: self.arrived_at,
            listener: self.listener,
            session: self.parts.broker.view.begin_session(
                self.listener,
                host,
                self.principal.clone(),
            ),
        };
        let mut caller = self.parts.broker.caller(&client, &incoming, self.now);
        if self.authorizer.is_some() {
            caller.authorizer = self.authorizer.clone().map(StripedArc::new);
        }
        (caller, incoming)
    }

    /// Records the processing time of a client request, as the I/O layer would.
    pub fn busy(&mut self, time: Duration) {
        let on = self.connect();
        let (caller, incoming) = self.request(on, ApiKey::Metadata, 0, Bytes::new());
        let quotas = &self.parts.broker.view.quotas;
        let share = quotas.timed(&caller, &incoming).expect("it has a quota");
        quotas.record_time(&share, time, self.now.mono);
    }

    /// Drops uncollected results.
    pub fn forget(&mut self) {
        self.responses.clear();
        self.calls.clear();
    }

    /// The response to a request, if it is ready.
    pub fn response<R: Request>(
        &mut self,
        on: ConnectionId,
        sequence: u64,
        version: i16,
    ) -> Option<R::Response> {
        let bytes = self.response_bytes(on, sequence)?;
        Some(call::decode::<R>(bytes, version).unwrap())
    }

    /// The response to a request as the client receives it, if it is ready.
    pub fn response_bytes(&mut self, on: ConnectionId, sequence: u64) -> Option<Bytes> {
        self.responses.remove(&(on, sequence)).as_ref().map(bytes_of)
    }

    /// Sends a request and waits for its response.
    pub fn request<R: Request>(&mut self, on: ConnectionId, version: i16, request: &R) -> R::Response {
        let sequence = self.send(on, version, request);
        for _ in 0..RESPONSE_MS_MAX {
            if let Some(response) = self.response::<R>(on, sequence, version) {
                return response;
            }
            self.pass(1);
        }
        panic!("no answer to {:?}", R::API_KEY);
    }
}

/// A response without its length prefix.
fn bytes_of(frame: &Frame) -> Bytes {
    let mut bytes = BytesMut::new();
    for part in &frame.parts {
        match part {
            Part::Bytes(part) => bytes.put_slice(part),
            Part::Slice(slice) => bytes.put_slice(&slice.read().unwrap()),
        }
    }
    bytes.freeze().slice(4..)
}
