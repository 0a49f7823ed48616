//! One connection to a peer in one lane. It drives a socket for a [`Link`], which holds the protocol logic.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use milena_broker::peers::{CallError, PeerCall, PeerResponse, ReturnAddress};
use milena_connection::{Action, BlockingLoginWork, Closed, Link, LoginStep};
use milena_tls::ClientTls;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tracing::{debug, info, warn};

use super::context::{CallSender, LinkEvent, LinkTarget, LocalMailbox, PeerContext};
use crate::os::clock::{Alarm, Clock};
use crate::os::thread::try_spawn;
use crate::tls::TlsSession;
use crate::tls::handshake::describe_handshake_error;

/// How often an extra lane checks whether it has to give up its connection.
const SURPLUS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Serves the calls to a peer until the connection is idle. Calls that arrive while it is closing go back to the
/// dispatcher through `requeued_calls`.
pub async fn serve(
    context: Arc<dyn PeerContext>,
    requeued_calls: CallSender,
    mailbox: Option<Arc<dyn LocalMailbox>>,
    target: LinkTarget,
    mut calls: UnboundedReceiver<PeerCall>,
) {
    let options = context.link_options(target.channel);
    let mut link = Link::new(options, None);
    link.expect_peer(context.expected_peer(target.node));
    let task = LinkTask {
        clock: context.clock(),
        link,
        socket: Socket::None,
        pending_login_step: None,
        has_logged_status: false,
        has_logged_wrong_peer: false,
        is_open: false,
        pending_calls: 0,
        context,
        mailbox,
        target,
    };
    task.run(&mut calls).await;
    calls.close();
    while let Ok(call) = calls.try_recv() {
        // The dispatcher is gone if the node is stopping.
        requeued_calls.send(Some(call)).ok();
    }
}

struct LinkTask {
    context: Arc<dyn PeerContext>,
    mailbox: Option<Arc<dyn LocalMailbox>>,
    clock: Clock,
    target: LinkTarget,
    link: Link<ReturnAddress>,
    socket: Socket,
    /// The result of a blocking login step that runs on a separate thread.
    pending_login_step: Option<oneshot::Receiver<Result<LoginStep, String>>>,
    /// Whether this peer's current reachability has been logged.
    has_logged_status: bool,
    /// Whether a wrong peer was logged since the last successful connection.
    has_logged_wrong_peer: bool,
    /// Whether it is counted as open.
    is_open: bool,
    pending_calls: usize,
}

impl LinkTask {
    async fn run(mut self, calls: &mut UnboundedReceiver<PeerCall>) {
        self.serve(calls).await;
        self.disconnect();
    }

    async fn serve(&mut self, calls: &mut UnboundedReceiver<PeerCall>) {
        let mut alarm = Alarm::new(self.clock);
        while self.run_actions() {
            self.record_transferred_bytes();
            let mut deadline = self.link.deadline();
            if self.target.channel.is_extra() && self.pending_calls == 0 {
                if self.target.allowed_channel(&*self.context) != self.target.channel {
                    return;
                }
                deadline = deadline.min(self.clock.mono() + SURPLUS_CHECK_INTERVAL);
            }
            tokio::select! {
                call = calls.recv() => match call {
                    Some(call) => self.submit(call),
                    None => return,
                },
                transferred = self.socket.transfer(&mut self.link, self.clock) => if let Err(error) = transferred {
                    self.on_error(&error);
                },
                step = login_result(&mut self.pending_login_step) => {
                    self.pending_login_step = None;
                    self.link.resume_login(step, self.clock.mono());
                }
                () = alarm.sleep_until(deadline) => {}
            }
        }
    }

    /// Executes the link's effects. Returns false if the connection has been idle for too long.
    fn run_actions(&mut self) -> bool {
        while let Some(action) = self.link.poll(self.clock.mono()) {
            match action {
                Action::Connect => self.connect(),
                Action::Opened(versions) => {
                    self.has_logged_status = true;
                    self.is_open = true;
                    self.has_logged_wrong_peer = false;
                    if let Some(peer) = self.target.node {
                        self.context.on_opened(peer, self.target.channel, versions);
                    }
                    self.context
                        .record_link_event(self.target.channel, LinkEvent::Opened);
                }
                Action::RunLoginStep(work) => self.spawn_login_step(work),
                Action::Response(requester, result) => {
                    self.deliver(requester.into_response(result))
                }
                Action::Close(Closed::Idle) => return false,
                Action::Close(reason @ Closed::WrongPeer(_)) if !self.has_logged_wrong_peer => {
                    self.disconnect();
                    self.has_logged_wrong_peer = true;
                    let LinkTarget {
                        host,
                        port,
                        channel,
                        ..
                    } = &self.target;
                    warn!("closed the connection to {host}:{port} ({channel:?}): {reason}");
                }
                Action::Close(reason) => {
                    self.socket.discard_unsent();
                    self.disconnect();
                    self.log_disconnect(&reason);
                }
            }
        }
        true
    }

    fn submit(&mut self, call: PeerCall) {
        self.pending_calls += 1;
        self.context
            .record_link_event(self.target.channel, LinkEvent::Request);
        self.link.call(call.into_call(), self.clock.mono());
    }

    fn deliver(&mut self, response: PeerResponse) {
        self.pending_calls -= 1;
        if response.result.is_err() {
            // It is queued, because a call that fails at once could be repeated forever without a yield.
            return self.context.on_response(response);
        }
        self.context
            .record_link_event(self.target.channel, LinkEvent::Response);
        let Some(mailbox) = &self.mailbox else {
            return self.context.on_response(response);
        };
        // The peer's address may have changed since this connection was opened.
        let has_same_target = |call: &PeerCall| {
            LinkTarget::of(call, &*self.context).is_some_and(|target| target == self.target)
        };
        if let Some(call) = mailbox.on_response(response, &has_same_target) {
            self.submit(*call);
        }
    }

    fn connect(&mut self) {
        let LinkTarget {
            host,
            port,
            channel,
            ..
        } = self.target.clone();
        let options = self.context.socket_options(channel);
        let tls = self.context.tls(channel);
        // Certificates and logins may have changed since the last connection.
        self.link.set_login(self.context.login(&host, channel));
        self.socket = Socket::Opening(Box::pin(async move {
            let stream = options.connect(&host, port).await?;
            let Some(tls) = tls else {
                return Ok((stream, None));
            };
            let name = ClientTls::server_name(&host).map_err(io::Error::other)?;
            let tls_stream = TlsConnector::from(tls.config()).connect(name, stream).await;
            let tls_stream = tls_stream
                .map_err(|error| io::Error::new(error.kind(), describe_handshake_error(&error)))?;
            let (stream, session) = tls_stream.into_inner();
            Ok((stream, Some(Box::new(TlsSession::new(session.into())))))
        }));
    }

    fn spawn_login_step(&mut self, work: BlockingLoginWork) {
        let (sender, receiver) = oneshot::channel();
        self.pending_login_step = Some(receiver);
        // If the thread cannot be started, the receiver gets an error.
        let _ = try_spawn("login", move || drop(sender.send(work.run())));
    }

    fn disconnect(&mut self) {
        self.record_transferred_bytes();
        self.socket = Socket::None;
        self.pending_login_step = None;
        if std::mem::take(&mut self.is_open) {
            self.context
                .record_link_event(self.target.channel, LinkEvent::Closed);
        }
    }

    fn record_transferred_bytes(&mut self) {
        if let Socket::Open(open) = &mut self.socket {
            let (received, sent) = std::mem::take(&mut open.transferred);
            for event in [LinkEvent::Received(received), LinkEvent::Sent(sent)] {
                self.context.record_link_event(self.target.channel, event);
            }
        }
    }

    fn on_error(&mut self, error: &io::Error) {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let is_closed = matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof);
        if let Some(peer) = self.target.node.filter(|_| is_closed && !self.is_open) {
            self.context.on_refused(peer, self.target.channel);
        }
        self.socket.discard_unsent();
        self.disconnect();
        self.log_disconnect(error);
        let reason = match error.kind() {
            io::ErrorKind::ConnectionRefused => CallError::Refused,
            _ => CallError::Unreachable,
        };
        self.link.on_disconnected(reason, self.clock.mono());
    }

    fn log_disconnect(&mut self, reason: &dyn std::fmt::Display) {
        let LinkTarget {
            host,
            port,
            channel,
            ..
        } = &self.target;
        let peer = format_args!("{host}:{port} ({channel:?})");
        if std::mem::replace(&mut self.has_logged_status, true) {
            debug!(peer, "connection ended: {reason}")
        } else {
            info!(peer, "failed to connect: {reason}")
        }
    }
}

/// Waits for the result of a blocking login step. Cancel-safe.
async fn login_result(
    login: &mut Option<oneshot::Receiver<Result<LoginStep, String>>>,
) -> Result<LoginStep, String> {
    match login {
        Some(receiver) => receiver
            .await
            .unwrap_or_else(|_| Err("cannot start a thread for authentication".into())),
        None => std::future::pending().await,
    }
}

type ConnectedStream = (TcpStream, Option<Box<TlsSession>>);

enum Socket {
    None,
    Opening(Pin<Box<dyn Future<Output = io::Result<ConnectedStream>> + Send>>),
    Open(OpenSocket),
}

/// A socket and the unsent rest of the last frame.
struct OpenSocket {
    stream: TcpStream,
    /// `None` for a listener without TLS.
    tls: Option<Box<TlsSession>>,
    unsent: Bytes,
    /// Bytes that were received and sent, and are not counted yet.
    transferred: (usize, usize),
}

impl Socket {
    /// Makes closing reset the connection. The kernel would otherwise keep sending requests that have failed, and deliver
    /// them after their retries.
    fn discard_unsent(&self) {
        if let Socket::Open(open) = self {
            // This fails only if the connection has ended already.
            let _ = set_socket_linger(&open.stream, Some(Duration::ZERO));
        }
    }

    /// Sends and receives, until the link has to be polled again. Cancel-safe.
    async fn transfer(&mut self, link: &mut Link<ReturnAddress>, clock: Clock) -> io::Result<()> {
        match self {
            Socket::None => std::future::pending().await,
            Socket::Opening(opening) => {
                let (stream, tls) = opening.await?;
                let unsent = Bytes::new();
                *self = Socket::Open(OpenSocket {
                    stream,
                    tls,
                    unsent,
                    transferred: (0, 0),
                });
                link.on_connected(clock.mono());
                Ok(())
            }
            Socket::Open(open) => open.transfer(link, clock).await,
        }
    }
}

impl OpenSocket {
    async fn transfer(&mut self, link: &mut Link<ReturnAddress>, clock: Clock) -> io::Result<()> {
        let (mut reader, writer) = self.stream.split();
        let tls = &mut self.tls;
        let unsent = &mut self.unsent;
        let received = &mut self.transferred.0;
        let sent = &mut self.transferred.1;
        loop {
            let is_socket_full = match tls {
                None => write_until_full(writer.as_ref(), unsent, link, sent)?,
                Some(tls) => write_encrypted_until_full(tls, writer.as_ref(), unsent, link, sent)?,
            };
            tokio::select! {
                read = read_once(&mut reader, tls, link) => {
                    let read = read?;
                    *received += read;
                    if read == 0 {
                        let reason = "the peer closed the connection";
                        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
                    }
                    link.on_bytes_received(clock.mono());
                    return Ok(());
                }
                ready = writer.writable(), if is_socket_full => ready?,
            }
        }
    }
}

async fn read_once(
    reader: &mut ReadHalf<'_>,
    tls: &mut Option<Box<TlsSession>>,
    link: &mut Link<ReturnAddress>,
) -> io::Result<usize> {
    match tls {
        None => reader.read_buf(link.buffer()).await,
        Some(tls) => poll_fn(|context| tls.poll_read(reader, context, link.buffer())).await,
    }
}

/// Writes as much as the socket accepts. Returns true if bytes remain.
fn write_until_full(
    socket: &TcpStream,
    unsent: &mut Bytes,
    link: &mut Link<ReturnAddress>,
    sent: &mut usize,
) -> io::Result<bool> {
    loop {
        if !refill_unsent(unsent, link) {
            return Ok(false);
        }
        match socket.try_write(unsent) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                unsent.advance(count);
                *sent += count;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(true),
            Err(error) => return Err(error),
        }
    }
}

/// Like [`write_until_full`], through TLS.
fn write_encrypted_until_full(
    tls: &mut TlsSession,
    socket: &TcpStream,
    unsent: &mut Bytes,
    link: &mut Link<ReturnAddress>,
    sent: &mut usize,
) -> io::Result<bool> {
    loop {
        if !tls.flush(socket)? {
            return Ok(true);
        }
        if !refill_unsent(unsent, link) {
            return Ok(false);
        }
        let count = tls.encrypt(&[IoSlice::new(unsent)])?;
        unsent.advance(count);
        *sent += count;
    }
}

/// Whether there is something to write.
fn refill_unsent(unsent: &mut Bytes, link: &mut Link<ReturnAddress>) -> bool {
    if unsent.is_empty() {
        *unsent = link.poll_transmit().unwrap_or_default();
    }
    !unsent.is_empty()
}
