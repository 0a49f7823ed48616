//! The task that serves one client connection. It reads requests, executes them, and sends the responses in order.
//!
//! The crate `connection` frames and orders the requests, and `broker` handles them. This file connects both to the
//! socket. Waking another thread can cost more than a small append, so a request normally runs on the thread that has
//! read it, and record batches are written directly from the read buffer.
//!
//! Start at `ConnectionTask::poll`. One call of it is a *turn*, which is bounded because many connections share a
//! thread. A turn alternates between two steps:
//! 1. `make_progress` executes the requests that have arrived, and sends the responses that are complete. A handler
//!    leaves its other effects, such as replies to the requests that it has woken, in the *outbox*.
//! 2. `poll_event` takes the next event: a reply that another thread has put into this connection's *inbox*, room in
//!    the socket, new bytes, granted memory, or a timer.
//!
//! A node can have very many quiet connections, so a task with nothing in flight shrinks to an `IdleConnection`.

mod responses;
mod timeouts;
mod wrong_port;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use milena_base::{Instant, TopicIdPartition};
use milena_broker::mailbox::Outbox;
use milena_broker::monitoring::{RequestKind, Sender};
use milena_broker::requests::{ClientConnection, Reply, is_served_on_listener};
use milena_broker::settings::ListenerKind;
use milena_connection::{
    Connection, ExpectedFrame, IdleState, IncomingRequest, InputBuffer, NextConnectionStep,
    ProtocolError,
};
use milena_protocol::ApiKey;
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tracing::{debug, warn};

use crate::clients::inbox::{Inbox, Replies};
use crate::clients::memory::{Awaited, ConnectionMemory, MemoryEvent};
use crate::clients::request_log::LoggedRequest;
use crate::clients::request_times::RequestTimes;
use crate::clients::transmit::SendQueue;
use crate::connections::Traffic;
use crate::connections::memory::Contribution;
use crate::connections::retention::Retention;
use crate::context::NodeContext;
use crate::context::offload::OffloadedWork;
use crate::threads::network_threads;
use crate::tls::TlsSession;
use responses::SendBlocker;

/// Before it sends completed responses, a connection reads at most this many more times, and only for requests of at
/// most `PIPELINED_BYTES_MAX`. Of a producer's five requests in flight, three then share a write, and two remain to
/// keep the broker busy while the client handles the responses.
const PIPELINED_READS_MAX: usize = 2;
const PIPELINED_BYTES_MAX: usize = 128 * 1024;

/// A sequence number above that of every request.
const ALL_REQUESTS: u64 = u64::MAX;

/// A connection lets others run after this many reads and other events.
const EVENTS_PER_TURN_MAX: usize = 16;
/// A Produce or Fetch request up to this size takes less time than waking a thread.
const BRIEF_REQUEST_BYTES_MAX: usize = 4096;

/// The state that a connection keeps for as long as it is open, also while it is idle.
pub struct ClientPeer {
    pub stream: TcpStream,
    /// `None` on a listener without TLS.
    pub tls: Option<Box<TlsSession>>,
    pub node: Arc<NodeContext>,
    pub client: ClientConnection,
    /// Whether the next check is that of the authentication deadline, which only listeners with SASL have.
    pub has_login_deadline: bool,
    /// Whether the client still has to authenticate.
    pub is_login_pending: bool,
    /// Bytes were received or sent since the connection was last checked for being idle.
    pub had_activity: bool,
}

impl ClientPeer {
    fn address(&self) -> SocketAddr {
        SocketAddr::new(self.client.host, self.client.port)
    }
}

/// A connection that only waits for its next request.
pub struct IdleConnection {
    peer: ClientPeer,
    state: IdleState,
}

impl IdleConnection {
    pub fn new(peer: ClientPeer) -> IdleConnection {
        let state = IdleState::default();
        IdleConnection { peer, state }
    }

    pub fn into_task(self) -> ConnectionTask {
        let node = &self.peer.node;
        let backlog = node.broker.waiting.produce_backlog.clone();
        ConnectionTask {
            connection: Connection::resume(node.limits, backlog, self.state),
            peer: self.peer,
            memory: ConnectionMemory::default(),
            send_queue: SendQueue::default(),
            blocker: SendBlocker::Nothing,
            queued_responses: None,
            outbox: Outbox::default(),
            requested_syncs: Vec::new(),
            request_times: RequestTimes::default(),
            mute_timer: None,
            retention: Retention::default(),
            awaits_input: true,
        }
    }
}

/// The state of an active connection.
pub struct ConnectionTask {
    peer: ClientPeer,
    connection: Connection,
    /// This connection's share of the node's memory for requests and responses.
    memory: ConnectionMemory,
    send_queue: SendQueue,
    /// What sending waits for, if anything: room in the socket, or a disk.
    blocker: SendBlocker,
    /// The responses that wait for `blocker`, as part of the node's count.
    queued_responses: Option<Contribution>,
    outbox: Outbox,
    /// The partitions whose appends require a sync. The syncs start only after all requests that have arrived are
    /// executed, so that those requests share them.
    requested_syncs: Vec<TopicIdPartition>,
    request_times: RequestTimes,
    /// Wakes the task when its client is no longer throttled.
    mute_timer: Option<Pin<Box<Sleep>>>,
    /// Whether the connection is busy enough to keep its buffers between requests.
    retention: Retention,
    /// Whether all received bytes are in `connection`, and the next ones will wake the task.
    awaits_input: bool,
}

/// One call of [`ConnectionTask::poll`].
struct TurnContext<'a, 'b> {
    context: &'a mut Context<'b>,
    inbox: &'a Inbox,
    traffic: &'a Traffic,
    /// Whether this turn has executed a request yet.
    has_executed: bool,
}

impl ConnectionTask {
    /// Whether [`ConnectionTask::into_idle`] would lose nothing that is needed soon.
    pub fn is_idle(&self) -> bool {
        self.awaits_input
            && !self.retention.is_active()
            && self.connection.is_idle()
            && matches!(self.blocker, SendBlocker::Nothing)
            && self.memory.is_idle()
    }

    /// Whether the polling thread has seen the end of the socket's input.
    pub fn has_client_closed(&self) -> bool {
        let ready = pin!(self.peer.stream.ready(Interest::READABLE));
        let poll = ready.poll(&mut Context::from_waker(Waker::noop()));
        matches!(poll, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    pub fn into_idle(self) -> IdleConnection {
        IdleConnection {
            state: self.connection.idle_state(),
            peer: self.peer,
        }
    }

    /// Ends the connection. Returns the socket if it has to be closed gracefully.
    pub fn finish(mut self, result: io::Result<()>) -> Option<TcpStream> {
        let outcome = "connection closed before the response was sent";
        self.record_timings(ALL_REQUESTS, outcome);
        if let Some(tls) = &mut self.peer.tls {
            tls.close(&self.peer.stream);
        }

        let peer = self.peer.address();
        let reason = self.connection.close_reason().filter(|_| result.is_ok());
        match (result, reason) {
            (Err(error), _) => debug!(%peer, %error, "connection lost"),
            (Ok(()), None) => debug!(%peer, "connection closed"),
            (Ok(()), Some(reason)) => self.log_protocol_error(reason),
        }

        let has_reason = reason.is_some();
        self.leave_node();
        has_reason.then_some(self.peer.stream)
    }

    /// Delivers the remaining effects of the connection's requests, and removes the node's state for the connection.
    pub fn leave_node(&mut self) {
        self.peer.node.deliver_outbox(&mut self.outbox);
        self.start_syncs();
        self.peer.node.close_connection(&self.peer.client);
    }

    /// Serves the connection until it has to wait, or has used up its turn. It is ready when the connection must close.
    pub fn poll(
        &mut self,
        context: &mut Context<'_>,
        inbox: &Inbox,
        traffic: &Traffic,
    ) -> Poll<io::Result<()>> {
        let turn = &mut TurnContext {
            context,
            inbox,
            traffic,
            has_executed: false,
        };

        self.awaits_input = false;
        for _ in 0..EVENTS_PER_TURN_MAX {
            let flow = match self.make_progress(turn)? {
                NextConnectionStep::Execute => continue,
                NextConnectionStep::Close => ControlFlow::Break(()),
                NextConnectionStep::Wait => ready!(self.poll_event(turn))?,
            };
            if flow.is_break() {
                return Poll::Ready(Ok(()));
            }
        }

        // The turn is used up, and work may remain. Yield to other connections, and request another turn.
        network_threads::end_turn();
        turn.context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Executes the requests that have arrived, and sends the responses that are complete.
    fn make_progress(&mut self, turn: &mut TurnContext<'_, '_>) -> io::Result<NextConnectionStep> {
        self.execute_requests(turn);
        self.execute_pipelined(turn)?;

        if !matches!(self.blocker, SendBlocker::Disk(_)) {
            self.send_responses(turn.traffic)?;
        }

        if !self.requested_syncs.is_empty() {
            if matches!(self.blocker, SendBlocker::Nothing) && self.sync_inline() {
                self.send_responses(turn.traffic)?;
            }
            self.start_syncs();
        }

        Ok(match self.blocker {
            SendBlocker::Nothing => self.connection.next_step(),
            SendBlocker::Socket | SendBlocker::Disk(_) => NextConnectionStep::Wait,
        })
    }

    /// Handles the first event that has occurred. Breaks if the connection must be closed.
    fn poll_event(&mut self, turn: &mut TurnContext<'_, '_>) -> Poll<io::Result<ControlFlow<()>>> {
        self.retention.release_if_expired(turn.context);
        let may_read = self.admit_input_or_pause()?;

        let flow = if let Poll::Ready(replies) = turn.inbox.poll_take(turn.context) {
            let replies = replies.map(|replies| self.set_replies(replies));
            replies.map_or(ControlFlow::Break(()), ControlFlow::Continue)
        } else if self.poll_unblocked(turn.context)?.is_ready() {
            ControlFlow::Continue(())
        } else if may_read && let Poll::Ready(count) = self.poll_read(turn)? {
            self.on_read_result(count)
        } else if let Poll::Ready(event) = self.memory.poll_event(turn.context) {
            self.on_memory_event(event, may_read)?
        } else if self.poll_unmuted(turn.context).is_ready() {
            ControlFlow::Continue(())
        } else if turn.inbox.take_due_check() {
            self.check_timeouts(turn.traffic)
        } else {
            self.awaits_input = may_read || self.watch_empty_socket(turn.context);
            return Poll::Pending;
        };
        Poll::Ready(Ok(flow))
    }

    /// Registers the task to be woken by the next bytes, although it may not read now. A thread that later unblocks the
    /// connection then does not have to wake it. Returns false if there are unread bytes already.
    fn watch_empty_socket(&self, context: &mut Context<'_>) -> bool {
        let has_tls_input = self.peer.tls.as_ref().is_some_and(|tls| tls.has_input());
        !has_tls_input && self.peer.stream.poll_read_ready(context).is_pending()
    }

    /// Handles a read of `count` bytes, where 0 is the end of the stream. Breaks if the connection must close at once.
    fn on_read_result(&mut self, count: usize) -> ControlFlow<()> {
        if count == 0 {
            if self.is_controller_listener() {
                return ControlFlow::Break(()); // the quorum must learn immediately that a node is gone
            }
            self.connection.close_input();
        }
        ControlFlow::Continue(())
    }

    /// Reads once. A buffer is allocated when the socket is readable. If nothing arrived, only a busy connection keeps it.
    fn poll_read(&mut self, turn: &mut TurnContext<'_, '_>) -> Poll<io::Result<usize>> {
        let buffer = if self.memory.reads_head_only() {
            InputBuffer::head_buffer
        } else {
            InputBuffer::buffer
        };
        let input = &mut self.connection.input;
        let context = &mut *turn.context;
        let (mut reader, _) = self.peer.stream.split();
        let is_readable = reader.as_ref().poll_read_ready(context)?.is_ready();

        let poll = match &mut self.peer.tls {
            // TLS may have received bytes together with the handshake.
            Some(tls) if is_readable || tls.has_input() => {
                tls.poll_read(&mut reader, context, buffer(input))
            }
            None if is_readable => pin!(reader.read_buf(buffer(input))).poll(context),
            Some(tls) => {
                tls.shrink_read_buffer();
                Poll::Pending
            }
            None => Poll::Pending,
        };

        let Poll::Ready(count) = poll? else {
            if self.retention.is_active() {
                input.reuse_or_release_if_idle();
            } else {
                input.release_if_idle();
            }
            return Poll::Pending;
        };

        turn.traffic.bytes_in.add(count as u64);
        self.request_times.on_read();
        self.memory.on_transfer(count);
        self.peer.had_activity = true;
        Poll::Ready(Ok(count))
    }

    /// Executes the next requests if they are in the socket already, so that several responses share one write. A write
    /// wakes the client, which can cost more than appending a small batch. This never waits for the client.
    fn execute_pipelined(&mut self, turn: &mut TurnContext<'_, '_>) -> io::Result<()> {
        for _ in 0..PIPELINED_READS_MAX {
            let input = &self.connection.input;
            let is_small = input
                .next_frame_length()
                .is_some_and(|bytes| bytes <= PIPELINED_BYTES_MAX);
            if !is_small || !self.admit_input()? || self.memory.reads_head_only() {
                break;
            }
            // The end of the stream can be ignored here, because the read in `poll_event` reports it again.
            if matches!(self.poll_read(turn)?, Poll::Pending | Poll::Ready(0)) {
                break;
            }
            self.execute_requests(turn);
        }
        Ok(())
    }

    /// Like `admit_input`, and also frees the empty read buffers if the connection may not read.
    fn admit_input_or_pause(&mut self) -> io::Result<bool> {
        let may_read = self.admit_input()?;
        if !may_read {
            self.connection.input.release_if_idle();
            if let Some(tls) = &mut self.peer.tls {
                tls.shrink_read_buffer();
            }
        }
        Ok(may_read)
    }

    /// Requests the memory for the next read, and returns whether to read now. Requests of the quorum never wait for
    /// memory.
    fn admit_input(&mut self) -> io::Result<bool> {
        let pools = &self.peer.node.memory;
        if self.connection.is_past_last_request() {
            self.memory.abandon_request(&mut self.connection.input);
        }

        self.connection
            .set_has_reservation(self.memory.has_reservation());
        if !self.connection.accepts_input() || self.memory.must_drain(pools) {
            self.memory.leave_queue();
            return Ok(false);
        }

        if self.peer.is_login_pending {
            self.memory.admit_login(pools, &self.connection.input);
        } else if !self.is_controller_listener() {
            let broker = &self.peer.node.broker;
            let client = &self.peer.client;
            // The client id follows the API key, the version, the correlation id and its own length.
            let is_from_broker = |head: &[u8]| broker.is_from_broker(client, &head[10..]);
            self.memory
                .admit(pools, &mut self.connection.input, is_from_broker);
        }
        Ok(!self.memory.is_waiting())
    }

    /// Accepts the memory that was reserved for a large request, or checks whether a client that holds memory has
    /// stalled. Breaks if the connection must be closed.
    fn on_memory_event(
        &mut self,
        event: MemoryEvent,
        is_reading: bool,
    ) -> io::Result<ControlFlow<()>> {
        let input = &mut self.connection.input;
        let pools = &self.peer.node.memory;
        match event {
            MemoryEvent::Reserved(reservation) => {
                self.memory.on_reserved(reservation, input);
                self.peer.had_activity = true;
                return Ok(ControlFlow::Continue(()));
            }
            MemoryEvent::Check => {}
        }

        let awaited = match self.blocker {
            SendBlocker::Socket => Awaited::SocketSpace,
            _ if is_reading => Awaited::RequestBytes,
            _ => Awaited::Nothing,
        };
        let Some(reason) = self.memory.check(pools, input, awaited) else {
            return Ok(ControlFlow::Continue(()));
        };
        self.log_protocol_error(&ProtocolError::Request(reason.into()));
        Ok(ControlFlow::Break(()))
    }

    fn start_syncs(&mut self) {
        for partition in self.requested_syncs.drain(..) {
            self.peer.node.start_sync(partition);
        }
    }

    /// Runs the sync on this thread if the connection waits for nothing else, which saves a lone producer two thread
    /// wake-ups. Returns whether it did.
    fn sync_inline(&mut self) -> bool {
        let [partition] = self.requested_syncs[..] else {
            return false;
        };
        if self.connection.requests_in_flight() != 1 || self.is_controller_listener() {
            return false;
        }

        network_threads::share_work();
        if !self.peer.node.sync_if_alone(partition, &mut self.outbox) {
            return false;
        }

        self.requested_syncs.clear();
        self.deliver_outbox();
        let sequence = self.connection.first_unsent_sequence();
        if self.connection.has_response(sequence) {
            self.request_times
                .on_response(sequence, &self.peer.node.clock);
        }
        true
    }

    fn deliver_outbox(&mut self) {
        let id = self.peer.client.connection;
        let syncs = &mut self.requested_syncs;
        self.peer
            .node
            .deliver_inline(&mut self.outbox, id, &mut self.connection, syncs);
    }

    /// Logs why the connection is closed, at most once a minute because such clients keep reconnecting.
    fn log_protocol_error(&self, reason: &ProtocolError) {
        let peer = self.peer.address();
        let listener = self.peer.client.listener;
        if self.peer.client.session.has_failed() {
            // The failed login is logged already.
            return debug!(%peer, "connection closed: {reason}");
        }

        let listener = self.peer.node.broker.view.listener_name(listener);
        let cause = self.wrong_port_cause(reason);
        if cause.is_none() {
            self.record_refused_version(reason);
        }
        let cause = cause.unwrap_or_else(|| reason.to_string());
        let node = &self.peer.node;
        let Some(count) = node.client_error_count_to_log(peer.ip(), &[listener, &cause]) else {
            return debug!(%peer, listener, "connection closed: {reason}");
        };
        warn!(%peer, listener, count, "connection closed: {cause}");
    }

    /// Remembers the request for the doctor, if its version was the reason to close the connection.
    fn record_refused_version(&self, reason: &ProtocolError) {
        let client = &self.peer.client;
        let (request, client_id) = match reason {
            ProtocolError::OldVersion {
                api,
                version,
                client_id,
            } => ((*api, *version), client_id.as_str()),
            ProtocolError::Api { key, version } => match ApiKey::from_code(*key) {
                Some(api) if *version > api.max_version() => {
                    ((api, *version), client.session.activity.client_id())
                }
                _ => return,
            },
            _ => return,
        };
        let sender = Sender {
            client_id,
            host: client.host,
        };
        let node = &self.peer.node;
        node.broker
            .view
            .counts
            .client_problems
            .record_refused_version(request, sender, node.clock.mono());
    }

    fn set_replies(&mut self, replies: Replies) {
        self.peer.had_activity = true;
        for (sequence, reply) in replies {
            self.request_times
                .on_response(sequence, &self.peer.node.clock);
            self.connection.set_reply(sequence, reply);
            self.record_login_outcome();
        }
    }

    /// Records the outcome of authentication once.
    fn record_login_outcome(&mut self) {
        let session = &self.peer.client.session;
        if !self.peer.is_login_pending {
            return;
        }

        let is_authenticated = session.expects() == ExpectedFrame::Request;
        let connections = &self.peer.node.connections;
        if session.has_failed() {
            connections.record_failed_login(self.peer.client.listener);
        } else if is_authenticated {
            connections.record_login(self.peer.client.listener);
        }
        self.peer.is_login_pending = !is_authenticated && !session.has_failed();
    }

    fn is_controller_listener(&self) -> bool {
        self.peer
            .node
            .broker
            .view
            .listener_kind(self.peer.client.listener)
            == ListenerKind::Controller
    }

    /// Executes every request that has arrived and may run.
    fn execute_requests(&mut self, turn: &mut TurnContext<'_, '_>) {
        while let Some(incoming) = self.next_request() {
            // Other ready connections wait for one brief request. For anything more, another thread serves them.
            let is_brief = matches!(incoming.api, ApiKey::Produce | ApiKey::Fetch)
                && incoming.body.len() <= BRIEF_REQUEST_BYTES_MAX;
            if std::mem::replace(&mut turn.has_executed, true) || !is_brief {
                network_threads::share_work();
            }
            self.execute_request(incoming, turn.traffic);
        }
    }

    fn next_request(&mut self) -> Option<IncomingRequest> {
        let node = &self.peer.node;
        let client = &self.peer.client;
        if self.memory.must_drain(&node.memory) {
            return None;
        }

        let supports = |api, version| {
            is_served_on_listener(&node.broker.view, client.listener, api, version)
                && client.session.accepts(api, || node.clock.mono())
        };

        self.connection
            .set_has_reservation(self.memory.has_reservation());
        self.connection.set_expected_frame(client.session.expects());
        let mut incoming = self.connection.next_request(supports)?;
        self.memory
            .on_request(&mut incoming, &mut self.connection.input);
        Some(incoming)
    }

    fn record_request(&mut self, sequence: u64, traffic: &Traffic, now: Instant) {
        let slots = &self.peer.node.connections.retention_slots;
        let interval = now.since(traffic.last_request.get());
        self.retention.on_request(slots, sequence, interval);
        traffic.last_request.set(now);
        traffic.requests.add(1);
    }

    /// Runs a request's handler on this thread, or passes the request to another one if the broker names a queue for
    /// it.
    fn execute_request(&mut self, incoming: IncomingRequest, traffic: &Traffic) {
        let sequence = incoming.sequence;
        let now = self.peer.node.clock.now();
        self.record_request(sequence, traffic, now.mono);
        network_threads::set_current_api(incoming.api);

        let counts = &self.peer.node.broker.view.counts;
        let id = self.peer.client.connection.0;
        let caller = self
            .peer
            .node
            .broker
            .caller(&self.peer.client, &incoming, now);
        if incoming.api == ApiKey::DescribeCluster {
            // Brokers probe each other's health with this request. If a probe waited behind clients, a broker that is
            // merely busy would appear to be unhealthy.
            let client_id = caller.client_id.as_deref().unwrap_or_default();
            if self
                .peer
                .node
                .broker
                .is_from_broker(&self.peer.client, client_id.as_bytes())
            {
                network_threads::mark_urgent();
            }
        }

        let logged = LoggedRequest::begin(&caller, &incoming);
        let is_timed =
            self.request_times
                .on_request_start(&counts.requests, &incoming, logged, id, now.mono);

        let connection = &mut self.connection;
        if let Some(queue) = self
            .peer
            .node
            .broker
            .waiting
            .offload_queue(&caller, &incoming)
        {
            connection.set_reply(sequence, Reply::ParkedBlocking);
            return self
                .peer
                .node
                .offload(queue, OffloadedWork::Request(Box::new((caller, incoming))));
        }

        let reply = self
            .peer
            .node
            .handle_request(&caller, incoming, &mut self.outbox);
        connection.set_reply(sequence, reply);
        self.deliver_outbox();

        if is_timed {
            let kind = RequestKind::new(caller.to.api, self.outbox.is_follower_fetch);
            let has_response = self.connection.has_response(sequence);
            let now = self.peer.node.clock.mono();
            self.request_times
                .on_executed(sequence, kind, has_response, now);
        }
        self.record_login_outcome();
    }
}
