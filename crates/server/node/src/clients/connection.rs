//! The task of one connection. It reads requests, executes them, and sends the responses in order. Record batches are
//! written directly from the socket's read buffer, without copying.

use std::future::Future;
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use milena_base::TopicIdPartition;
use milena_broker::mailbox::Outbox;
use milena_broker::monitoring::RequestKind;
use milena_broker::requests::{ClientConnection, Reply, is_served_on_listener};
use milena_broker::settings::ListenerKind;
use milena_config::keys;
use milena_connection::{
    Connection, ExpectedFrame, Frame, IncomingRequest, InputBuffer, NextConnectionStep,
    ProtocolError,
};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::clients::memory::{Awaited, ConnectionMemory, MemoryEvent};
use crate::clients::request_log::LoggedRequest;
use crate::clients::request_times::RequestTimes;
use crate::clients::transmit::{SendQueue, WriteOutcome};
use crate::connections::{SequencedReply, Traffic};
use crate::context::NodeContext;
use crate::context::offload::OffloadedWork;
use crate::os::socket::close_gracefully;
use crate::threads::network_threads;
use crate::tls::TlsSession;
use crate::tls::handshake::LOGIN_TIMEOUT;

/// A TLS handshake begins with these bytes, which would be the length of a very large request.
const TLS_HANDSHAKE_PREFIX: [u8; 2] = [0x16, 0x03];

/// Responses wait for at most this many further reads, each for a request of at most this size. With five requests in
/// flight, two remain to keep the broker busy while the client handles the responses.
const PIPELINED_READS_MAX: usize = 2;
const PIPELINED_BYTES_MAX: usize = 128 * 1024;

/// A duration longer than any node runs.
const INFINITE_TIMEOUT: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// A sequence number above that of every request.
const ALL_REQUESTS: u64 = u64::MAX;

pub struct ClientPeer {
    pub address: std::net::SocketAddr,
    pub client: ClientConnection,
    /// The authentication deadline. `None` on a listener without SASL, and after it has been checked.
    pub login_deadline: Option<Instant>,
    pub traffic: Arc<Traffic>,
}

/// Serves one connection until it closes.
pub async fn serve(
    mut stream: TcpStream,
    tls: Option<Box<TlsSession>>,
    peer: ClientPeer,
    node: Arc<NodeContext>,
    mut replies: UnboundedReceiver<SequencedReply>,
) {
    let mut task = ConnectionTask {
        is_login_pending: peer.client.session.has_login(),
        connection: Connection::new(node.limits),
        memory: Box::default(),
        send_queue: SendQueue::default(),
        tls,
        outbox: Outbox::default(),
        requested_syncs: Vec::new(),
        request_times: RequestTimes::default(),
        had_activity: false,
        peer,
        node,
    };
    let result = task.run(&mut stream, &mut replies).await;
    task.record_timings(
        ALL_REQUESTS,
        "connection closed before the response was sent",
    );
    if let Some(tls) = &mut task.tls {
        tls.close(&stream);
    }
    let peer = task.peer.address;
    match (result, task.connection.close_reason()) {
        (Err(error), _) => debug!(%peer, %error, "connection lost"),
        (Ok(()), None) => debug!(%peer, "connection closed"),
        (Ok(()), Some(reason)) => {
            task.log_protocol_error(reason);
            drop(task);
            // Boxed, so that its buffer is not part of every connection's task.
            Box::pin(close_gracefully(stream)).await;
        }
    }
}

/// Why the next response cannot be sent yet.
enum SendBlocker {
    /// There is no response to send.
    Nothing,
    Socket,
    /// Another thread reads bytes into the page cache.
    Disk(Pin<Box<dyn Future<Output = io::Result<()>> + Send>>),
}

impl SendBlocker {
    /// Completes when sending can continue, or never if there is nothing to send. Cancel-safe.
    async fn ready(&mut self, writer: &WriteHalf<'_>) -> io::Result<()> {
        match self {
            SendBlocker::Nothing => std::future::pending().await,
            SendBlocker::Socket => writer.writable().await,
            SendBlocker::Disk(read) => read.await,
        }
    }
}

struct ConnectionTask {
    connection: Connection,
    memory: Box<ConnectionMemory>,
    send_queue: SendQueue,
    /// `None` on a listener without TLS.
    tls: Option<Box<TlsSession>>,
    outbox: Outbox,
    /// The syncs that start after all requests that have arrived are executed, so that these share them.
    requested_syncs: Vec<TopicIdPartition>,
    peer: ClientPeer,
    node: Arc<NodeContext>,
    request_times: RequestTimes,
    /// Whether the client still has to authenticate.
    is_login_pending: bool,
    /// Bytes were received or sent since the connection was last checked for being idle.
    had_activity: bool,
}

/// This also runs after a panic, so that the last request's effects on others, such as responses to parked requests,
/// are still delivered.
impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.node.deliver_outbox(&mut self.outbox);
        self.start_syncs();
        self.node.close_connection(&self.peer.client);
    }
}

impl ConnectionTask {
    async fn run(
        &mut self,
        stream: &mut TcpStream,
        replies: &mut UnboundedReceiver<SequencedReply>,
    ) -> io::Result<()> {
        let (mut reader, writer) = stream.split();
        let mut blocker = SendBlocker::Nothing;
        let idle_timeout = self.idle_timeout();
        let mut idle_timer = pin!(sleep(self.time_until_first_check(idle_timeout)));
        loop {
            self.execute_requests().await;
            self.execute_pipelined(&mut reader).await?;
            if !matches!(blocker, SendBlocker::Disk(_)) {
                blocker = self.send_responses(&writer)?;
            }
            if !self.requested_syncs.is_empty() {
                if matches!(blocker, SendBlocker::Nothing) && self.sync_inline().await {
                    blocker = self.send_responses(&writer)?;
                }
                self.start_syncs();
            }
            if matches!(blocker, SendBlocker::Nothing) {
                match self.connection.next_step() {
                    NextConnectionStep::Execute => continue,
                    NextConnectionStep::Close => return Ok(()),
                    NextConnectionStep::Wait => {}
                }
            }
            let may_read = self.admit_input_or_pause(&reader)?;
            let is_head_only = self.memory.reads_head_only();
            let mute_time = self.remaining_mute_time();
            tokio::select! {
                biased;
                reply = replies.recv() => {
                    let Some(reply) = reply else { return Ok(()) };
                    self.receive_replies(*reply, replies);
                }
                ready = blocker.ready(&writer) => {
                    ready?;
                    blocker = SendBlocker::Nothing;
                    self.had_activity = true;
                }
                read = read_once(&mut reader, &mut self.tls, &mut self.connection, is_head_only), if may_read => {
                    let count = read?;
                    self.record_bytes_read(count);
                    if count == 0 {
                        if self.is_controller_listener() {
                            return Ok(()); // the quorum must learn immediately that a node is gone
                        }
                        self.connection.close_input();
                    }
                }
                event = self.memory.next_event() => {
                    if self.on_memory_event(event, may_read, &blocker, &writer)?.is_break() {
                        return Ok(());
                    }
                }
                () = throttle(mute_time), if mute_time.is_some() => {}
                () = &mut idle_timer => match self.time_until_next_check(idle_timeout) {
                    Duration::ZERO => return Ok(()),
                    remaining => idle_timer.as_mut().reset(Instant::now() + remaining),
                }
            }
        }
    }

    /// Executes the next requests if they are in the socket already, so that several responses share one write. A write
    /// wakes the client, which can cost more than appending a small batch. This never waits for the client.
    async fn execute_pipelined(&mut self, reader: &mut ReadHalf<'_>) -> io::Result<()> {
        for _ in 0..PIPELINED_READS_MAX {
            let input = &self.connection.input;
            let is_small =
                (input.next_frame_length()).is_some_and(|bytes| bytes <= PIPELINED_BYTES_MAX);
            if !is_small || !self.admit_input(reader)? || self.memory.reads_head_only() {
                break;
            }
            let count = tokio::select! {
                biased;
                read = read_once(reader, &mut self.tls, &mut self.connection, false) => read?,
                () = std::future::ready(()) => 0,
            };
            // The next read reports the end of the stream again.
            if count == 0 {
                break;
            }
            self.record_bytes_read(count);
            self.execute_requests().await;
        }
        Ok(())
    }

    fn admit_input_or_pause(&mut self, reader: &ReadHalf<'_>) -> io::Result<bool> {
        let may_read = self.admit_input(reader)?;
        if !may_read && let Some(tls) = &mut self.tls {
            tls.shrink_read_buffer();
        }
        Ok(may_read)
    }

    /// Requests the memory for the next read, and returns whether to read now. Requests of the quorum never wait for
    /// memory. Neither do logins, which have a deadline and a size limit of their own.
    fn admit_input(&mut self, reader: &ReadHalf<'_>) -> io::Result<bool> {
        let pools = &self.node.memory;
        if !self.connection.accepts_input() || self.memory.must_drain(pools) {
            return Ok(false);
        }
        if !self.is_login_pending && !self.is_controller_listener() {
            let (broker, client) = (&self.node.broker, &self.peer.client);
            // The client id follows the API key, the version, the correlation id and its own length.
            let is_from_broker = |head: &[u8]| broker.is_from_broker(client, &head[10..]);
            (self.memory).admit(pools, &mut self.connection.input, is_from_broker);
            self.memory.check_socket(pools, reader.as_ref().as_fd())?;
        }
        Ok(!self.memory.is_waiting())
    }

    /// Takes a reservation, or checks whether the client has stalled. Breaks if the connection must be closed.
    fn on_memory_event(
        &mut self,
        event: MemoryEvent,
        is_reading: bool,
        blocker: &SendBlocker,
        writer: &WriteHalf<'_>,
    ) -> io::Result<ControlFlow<()>> {
        let input = &mut self.connection.input;
        match event {
            MemoryEvent::Reserved(reservation) => {
                self.memory.on_reserved(reservation, input);
                self.had_activity = true;
                return Ok(ControlFlow::Continue(()));
            }
            MemoryEvent::IdleCheck => {
                let socket = writer.as_ref().as_fd();
                self.memory
                    .check_idle(&self.node.memory, socket, is_reading)?;
                return Ok(ControlFlow::Continue(()));
            }
            MemoryEvent::Check => {}
        }
        let awaited = match blocker {
            SendBlocker::Socket => Awaited::SocketSpace,
            _ if is_reading => Awaited::RequestBytes,
            _ => Awaited::Nothing,
        };
        let Some(reason) = self.memory.check(&self.node.memory, input, awaited) else {
            return Ok(ControlFlow::Continue(()));
        };
        self.log_protocol_error(&ProtocolError::Request(reason.into()));
        Ok(ControlFlow::Break(()))
    }

    fn start_syncs(&mut self) {
        for partition in self.requested_syncs.drain(..) {
            self.node.start_sync(partition);
        }
    }

    /// Runs the sync on this thread if the connection waits for nothing else. Returns whether it did.
    async fn sync_inline(&mut self) -> bool {
        let [partition] = self.requested_syncs[..] else {
            return false;
        };
        if self.connection.requests_in_flight() != 1 || self.is_controller_listener() {
            return false;
        }
        let mut has_synced = false;
        let (node, outbox) = (&self.node, &mut self.outbox);
        network_threads::execute(|| has_synced = node.sync_if_alone(partition, outbox)).await;
        if !has_synced {
            return false;
        }
        self.requested_syncs.clear();
        self.deliver_outbox();
        let sequence = self.connection.first_unsent_sequence();
        if self.connection.has_response(sequence) {
            self.request_times.on_response(sequence, &self.node.clock);
        }
        true
    }

    fn deliver_outbox(&mut self) {
        let (id, syncs) = (self.peer.client.connection, &mut self.requested_syncs);
        self.node
            .deliver_inline(&mut self.outbox, id, &mut self.connection, syncs);
    }

    fn record_bytes_read(&mut self, bytes: usize) {
        self.peer.traffic.bytes_in.add(bytes as u64);
        self.request_times.on_read();
        self.memory.on_read(bytes);
        self.had_activity = true;
    }

    /// Logs why the connection is closed, at most once a minute because such clients keep reconnecting.
    fn log_protocol_error(&self, reason: &ProtocolError) {
        let (peer, listener) = (self.peer.address, self.peer.client.listener);
        if self.peer.client.session.has_failed() {
            // The failed login is logged already.
            return debug!(%peer, "connection closed: {reason}");
        }
        let is_tls_handshake = matches!(reason, ProtocolError::FrameLength { announced, .. }
            if announced.to_be_bytes().starts_with(&TLS_HANDSHAKE_PREFIX));
        let listener = self.node.broker.view.listener_name(listener);
        match self.node.client_error_count_to_log(peer.ip()) {
            None => debug!(%peer, listener, "connection closed: {reason}"),
            Some(count) if is_tls_handshake && self.tls.is_none() => {
                warn!(%peer, listener, count, "connection closed: it speaks TLS, and this listener does not");
            }
            Some(count) => warn!(%peer, listener, count, "connection closed: {reason}"),
        }
    }

    /// `connections.max.idle.ms`, or `None` if it is negative.
    fn idle_timeout(&self) -> Option<Duration> {
        let layers = self.node.broker.view.layers();
        let millis = layers.current().get(keys::CONNECTIONS_MAX_IDLE_MS);
        u64::try_from(millis).ok().map(Duration::from_millis)
    }

    fn time_until_first_check(&self, idle_timeout: Option<Duration>) -> Duration {
        let login_timeout = self.peer.login_deadline.map(|it| it - Instant::now());
        login_timeout.or(idle_timeout).unwrap_or(INFINITE_TIMEOUT)
    }

    /// The time until the next check of the connection, or zero if it must be closed now.
    fn time_until_next_check(&mut self, idle_timeout: Option<Duration>) -> Duration {
        // The deadline applies only to the first login, not to a re-authentication in progress.
        if self.peer.login_deadline.take().is_none() || !self.is_login_pending {
            return idle_timeout.map_or(INFINITE_TIMEOUT, |idle_timeout| {
                self.remaining_idle_time(idle_timeout)
            });
        }
        let (peer, listener) = (self.peer.address, self.peer.client.listener);
        if let Some(count) = self.node.client_error_count_to_log(peer.ip()) {
            let (listener, seconds) = (
                self.node.broker.view.listener_name(listener),
                LOGIN_TIMEOUT.as_secs(),
            );
            warn!(%peer, listener, count, "connection closed: the client did not authenticate within {seconds} s");
        }
        Duration::ZERO
    }

    /// The remaining idle time, or zero if the connection has been idle for `idle_timeout`. Only requests are
    /// timestamped, so other bytes count as having just arrived. A client that waits for memory is not idle.
    fn remaining_idle_time(&mut self, idle_timeout: Duration) -> Duration {
        if std::mem::take(&mut self.had_activity) || self.memory.is_waiting() {
            return idle_timeout;
        }
        let idle_time = self
            .node
            .clock
            .now()
            .mono
            .since(self.peer.traffic.last_request.get());
        idle_timeout.saturating_sub(idle_time)
    }

    /// The remaining throttle time, or zero if it has just expired.
    fn remaining_mute_time(&mut self) -> Option<Duration> {
        let now = || self.node.clock.now().mono;
        let is_muted = self.connection.is_muted();
        is_muted.then(|| self.connection.remaining_mute_time(now()))
    }

    fn receive_replies(
        &mut self,
        first: (u64, Reply),
        replies: &mut UnboundedReceiver<SequencedReply>,
    ) {
        self.had_activity = true;
        self.set_reply(first);
        while let Ok(reply) = replies.try_recv() {
            self.set_reply(*reply);
        }
    }

    fn set_reply(&mut self, (sequence, reply): (u64, Reply)) {
        self.request_times.on_response(sequence, &self.node.clock);
        self.connection.set_reply(sequence, reply);
        self.record_login_outcome();
    }

    /// Records the outcome of authentication once.
    fn record_login_outcome(&mut self) {
        let (session, traffic) = (&self.peer.client.session, &self.peer.traffic);
        if !self.is_login_pending {
            return;
        }
        let is_authenticated = session.expects() == ExpectedFrame::Request;
        if session.has_failed() {
            traffic.failed_logins.add(1);
        } else if is_authenticated {
            traffic.logins.add(1);
        }
        self.is_login_pending = !is_authenticated && !session.has_failed();
    }

    fn is_controller_listener(&self) -> bool {
        self.node
            .broker
            .view
            .listener_kind(self.peer.client.listener)
            == ListenerKind::Controller
    }

    /// Executes every request that has arrived and may run.
    async fn execute_requests(&mut self) {
        let Some(first) = self.next_request() else {
            return;
        };
        network_threads::execute(move || {
            self.execute_request(first);
            while let Some(incoming) = self.next_request() {
                self.execute_request(incoming);
            }
        })
        .await;
    }

    fn next_request(&mut self) -> Option<IncomingRequest> {
        let (node, client) = (&self.node, &self.peer.client);
        if self.memory.must_drain(&node.memory) {
            return None;
        }
        let supports = |api, version| {
            is_served_on_listener(&node.broker.view, client.listener, api, version)
                && client.session.accepts(api, || node.clock.now().mono)
        };
        self.connection.set_expected_frame(client.session.expects());
        let mut incoming = self.connection.next_request(supports)?;
        (self.memory).on_request(&mut incoming, &mut self.connection.input);
        Some(incoming)
    }

    fn execute_request(&mut self, incoming: IncomingRequest) {
        let sequence = incoming.sequence;
        let now = self.node.clock.now();
        self.peer.traffic.last_request.set(now.mono);
        self.peer.traffic.requests.add(1);
        network_threads::set_current_api(incoming.api);
        let (counts, id) = (&self.node.broker.view.counts, self.peer.client.connection.0);
        let caller = self.node.broker.caller(&self.peer.client, &incoming, now);
        let logged = LoggedRequest::begin(&caller, &incoming);
        let is_timed = (self.request_times).on_request_start(
            &counts.requests,
            &incoming,
            logged,
            id,
            now.mono,
        );
        let connection = &mut self.connection;
        if let Some(queue) = self.node.broker.waiting.offload_queue(&caller, &incoming) {
            connection.set_reply(sequence, Reply::ParkedBlocking);
            return self
                .node
                .offload(queue, OffloadedWork::Request(Box::new((caller, incoming))));
        }
        let reply = self
            .node
            .handle_request(&caller, incoming, &mut self.outbox);
        connection.set_reply(sequence, reply);
        self.deliver_outbox();
        if is_timed {
            let kind = RequestKind::new(caller.to.api, self.outbox.is_follower_fetch);
            let has_response = self.connection.has_response(sequence);
            let now = self.node.clock.now().mono;
            self.request_times
                .on_executed(sequence, kind, has_response, now);
        }
        self.record_login_outcome();
    }

    /// Takes and counts the next response to send.
    fn next_response(&mut self) -> Option<Frame> {
        let frame = self.connection.poll_transmit()?;
        let (traffic, counts) = (&self.peer.traffic, &self.node.broker.view.counts);
        traffic.responses.add(1);
        traffic.bytes_out.add(frame.wire_length() as u64);
        if let Some((api, error_counts)) = &frame.response_errors {
            let id = self.peer.client.connection.0;
            counts.requests.record_response(*api, error_counts, id);
        }
        let first_unsent = self.connection.first_unsent_sequence();
        self.request_times
            .on_send_start(first_unsent, &frame, &self.node.clock);
        Some(frame)
    }

    /// Completes the timings of the requests before `end_sequence`. `outcome` is the message for the request log.
    fn record_timings(&mut self, end_sequence: u64, outcome: &str) {
        let view = &self.node.broker.view;
        for (timed, timings) in self.request_times.finish(end_sequence, &self.node.clock) {
            if let Some(logged) = &timed.logged {
                let listener = view.listener_name(self.peer.client.listener);
                logged.write(outcome, self.peer.address, listener, &timings);
            }
            if timed.timer.weight == 0 || end_sequence == ALL_REQUESTS {
                continue;
            }
            let counts = &view.counts.requests;
            counts.record_timings(timed.timer.kind, &timings);
            if !self.is_controller_listener() {
                counts.record_busy(timings.local, timed.timer.weight);
            }
        }
    }

    fn record_sent_responses(&mut self) {
        self.record_timings(self.connection.first_unsent_sequence(), "completed request");
    }

    /// Sends as much as possible without blocking.
    fn send_responses(&mut self, writer: &WriteHalf<'_>) -> io::Result<SendBlocker> {
        let blocker = self.write_responses(writer)?;
        let unread_bytes = match blocker {
            SendBlocker::Nothing => 0,
            _ if self.is_controller_listener() => 0,
            _ => self.send_queue.memory_bytes() + self.connection.response_memory_bytes(),
        };
        (self.memory).set_unread_responses(&self.node.memory, unread_bytes);
        Ok(blocker)
    }

    fn write_responses(&mut self, writer: &WriteHalf<'_>) -> io::Result<SendBlocker> {
        loop {
            if self.send_queue.is_empty() {
                self.record_sent_responses();
                let Some(frame) = self.next_response() else {
                    // Requests without a response have just completed.
                    self.record_sent_responses();
                    // TLS may still have buffered the end of the last response, or its own messages.
                    let tls = self.tls.as_mut();
                    let is_flushed = tls.map_or(Ok(true), |tls| tls.flush(writer.as_ref()))?;
                    return Ok(if is_flushed {
                        SendBlocker::Nothing
                    } else {
                        SendBlocker::Socket
                    });
                };
                self.send_queue.push_frame(frame);
                while self.send_queue.has_capacity() {
                    let Some(frame) = self.next_response() else {
                        break;
                    };
                    self.send_queue.push_frame(frame);
                }
            }
            let unsent_bytes = self.send_queue.unsent_bytes();
            let sent = match &mut self.tls {
                None => self.send_queue.write(writer)?,
                Some(tls) => self.send_queue.write_encrypted(tls, writer.as_ref())?,
            };
            (self.memory).on_transfer(unsent_bytes - self.send_queue.unsent_bytes());
            match sent {
                WriteOutcome::AllSent => {}
                WriteOutcome::SocketFull => return Ok(SendBlocker::Socket),
                WriteOutcome::NotCached(slice) => {
                    let read = network_threads::read_uncached(move || slice.read_into_cache());
                    return Ok(SendBlocker::Disk(Box::pin(read)));
                }
            }
        }
    }
}

/// Sleeps while a client is throttled. As a separate async function, it creates no timer unless it is polled.
async fn throttle(time: Option<Duration>) {
    sleep(time.unwrap_or_default()).await;
}

/// Reads once. An idle connection has no buffer: one is allocated when the socket is readable, and freed if nothing
/// arrived.
async fn read_once(
    reader: &mut ReadHalf<'_>,
    tls: &mut Option<Box<TlsSession>>,
    connection: &mut Connection,
    is_head_only: bool,
) -> io::Result<usize> {
    let buffer = if is_head_only {
        InputBuffer::head_buffer
    } else {
        InputBuffer::buffer
    };
    poll_fn(|context| {
        let poll = match (&mut *tls, reader.as_ref().poll_read_ready(context)) {
            // TLS may have received bytes together with the handshake.
            (Some(tls), _) => tls.poll_read(reader, context, buffer(&mut connection.input)),
            (None, Poll::Ready(Ok(()))) => {
                let read = pin!(reader.read_buf(buffer(&mut connection.input)));
                read.poll(context)
            }
            (None, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (None, Poll::Pending) => Poll::Pending,
        };
        if poll.is_pending() {
            connection.input.release_if_idle();
        }
        poll
    })
    .await
}
