//! A client connection: a socket around a [`Link`], with typed requests. Several requests may be in flight.
//!
//! Two tasks own the socket's halves. A [`Connection`] is a handle to them, and the socket closes when the last handle
//! is dropped. A response that is no longer awaited is discarded. As in Kafka's clients, a request timeout closes the
//! connection, because the peer may have disappeared. That includes a request whose caller has stopped waiting.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{ErrorCode, Instant};
use milena_connection::{
    Action, BlockingLoginWork, CallError, Closed, ExpectedPeer, Link, LinkOptions, PeerVersions,
    RawResponse, SendError, call,
};
use milena_protocol::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::error::broker_port_advice;
use crate::security::{HandshakeError, Security, tls_cause};
use crate::{Address, ClientConfig, Error};

/// The state shared by both tasks and all handles.
#[derive(Debug)]
struct Shared {
    /// The peer's name in messages: `broker 1 host:9092`.
    peer: String,
    started: tokio::time::Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    link: Link<oneshot::Sender<RawResponse>>,
    has_login: bool,
    /// Blocking authentication work that has not been handed to a thread yet.
    login_work: Option<BlockingLoginWork>,
    /// Notified once requests can be sent.
    opened: Option<oneshot::Sender<Arc<PeerVersions>>>,
    /// The reason why the connection was closed.
    close_reason: Option<Error>,
    /// Whether the connection was closed because of a request timeout.
    timed_out: bool,
    abandoned: Vec<Awaited>,
    /// The connection's tasks. Two of them each own half of the socket, which an unresponsive peer would keep open.
    tasks: Vec<AbortHandle>,
}

/// A request that has no response yet.
#[derive(Debug)]
struct Awaited {
    receiver: oneshot::Receiver<RawResponse>,
    api: ApiKey,
    since: tokio::time::Instant,
    timeout: Duration,
}

/// Hands the request over to the connection if the caller's future is dropped, so that its timeout still applies.
struct AbandonGuard<'a> {
    shared: &'a Shared,
    awaited: Option<Awaited>,
}

impl Drop for AbandonGuard<'_> {
    fn drop(&mut self) {
        if let Some(awaited) = self.awaited.take() {
            let mut state = self.shared.lock();
            state.abandoned.push(awaited);
            state.discard_abandoned_responses();
        }
    }
}

/// Closes the socket if the caller stops waiting for a new connection. An unresponsive peer would keep it open.
struct OpeningGuard<'a>(Option<&'a Shared>);

impl Drop for OpeningGuard<'_> {
    fn drop(&mut self) {
        if let Some(shared) = self.0 {
            shared.disconnect("the connection is no longer needed".into());
        }
    }
}

impl State {
    fn new(
        link: Link<oneshot::Sender<RawResponse>>,
        has_login: bool,
        opened: oneshot::Sender<Arc<PeerVersions>>,
    ) -> State {
        State {
            link,
            has_login,
            login_work: None,
            opened: Some(opened),
            close_reason: None,
            timed_out: false,
            abandoned: Vec::new(),
            tasks: Vec::new(),
        }
    }

    fn discard_abandoned_responses(&mut self) {
        self.abandoned
            .retain_mut(|awaited| matches!(awaited.receiver.try_recv(), Err(TryRecvError::Empty)));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.started.elapsed()
    }

    /// Returns the next frame to write, or how long the writer may sleep.
    fn next_frame(&self) -> Result<Bytes, Duration> {
        let mut state = self.lock();
        let next = state.link.poll_transmit();
        next.ok_or_else(|| state.link.deadline().since(self.now()))
    }

    /// Performs the link's pending actions.
    fn run_actions(&self, state: &mut State) {
        while let Some(action) = state.link.poll(self.now()) {
            match action {
                // The caller may have stopped waiting.
                Action::Response(waiter, Ok(response)) => drop(waiter.send(response)),
                // The caller looks up why the connection closed.
                Action::Response(_, Err(_)) | Action::Connect => {}
                Action::RunLoginStep(work) => state.login_work = Some(work),
                Action::Opened(versions) => {
                    let opened = state.opened.take();
                    drop(opened.map(|opened| opened.send(versions)));
                }
                Action::Close(reason) => self.close(state, self.error(reason)),
            }
        }
        state.discard_abandoned_responses();
    }

    /// Records the reason and closes the socket.
    fn close(&self, state: &mut State, reason: Error) {
        state.close_reason.get_or_insert(reason);
        state.opened = None;
        for task in state.tasks.drain(..) {
            task.abort();
        }
    }

    /// Closes the connection and fails all pending requests.
    fn disconnect(&self, reason: String) {
        self.close_with(self.disconnected(reason));
    }

    /// Closes the connection after a socket error.
    fn fail(&self, error: &std::io::Error) {
        let peer = self.peer.clone();
        self.close_with(match tls_cause(error) {
            Some(reason) => Error::Tls { peer, reason },
            None => self.disconnected(error.to_string()),
        });
    }

    fn close_with(&self, reason: Error) {
        let mut state = self.lock();
        self.close(&mut state, reason);
        state
            .link
            .on_disconnected(CallError::Unreachable, self.now());
        self.run_actions(&mut state);
    }

    /// Closes the connection after a request timeout.
    fn time_out(&self, api: ApiKey, after: Duration) -> Error {
        let error = Error::NoResponse {
            peer: self.peer.clone(),
            api: api.name(),
            after,
        };
        self.lock().timed_out = true;
        self.disconnect(error.to_string());
        error
    }

    /// Closes the connection if an abandoned request that matches still has no response.
    fn time_out_abandoned(&self, matches: impl Fn(&Awaited) -> bool) {
        let state = self.lock();
        let found = state.abandoned.iter().find(|awaited| matches(awaited));
        let found = found.map(|awaited| (awaited.api, awaited.since.elapsed()));
        drop(state);
        if let Some((api, after)) = found {
            self.time_out(api, after);
        }
    }

    /// The error for requests on a closed connection.
    fn closed_error(&self) -> Error {
        let reason = self.lock().close_reason.clone();
        reason.unwrap_or_else(|| self.disconnected("the connection is closed".into()))
    }

    fn disconnected(&self, reason: String) -> Error {
        let peer = self.peer.clone();
        Error::Disconnected { peer, reason }
    }

    fn malformed(&self, api: ApiKey, reason: &str) -> Error {
        Error::Malformed {
            peer: self.peer.clone(),
            description: format!("a malformed {api} response: {reason}"),
        }
    }

    fn error(&self, reason: Closed) -> Error {
        match reason {
            Closed::Rejected(_, code) => {
                let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
                Error::refused(code, None)
            }
            Closed::Malformed(api, reason) => self.malformed(api, &reason),
            Closed::Login(reason) => Error::Login {
                peer: self.peer.clone(),
                reason,
            },
            reason => self.disconnected(reason.to_string()),
        }
    }
}

/// A future that is boxed so that it is compiled once and optimized, and not again in every crate that awaits it.
pub(crate) type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// An open connection whose peer has reported its API versions.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    request_timeout: Duration,
    /// Wakes the writer task, which exits when the last sender is dropped.
    wake: mpsc::Sender<()>,
    versions: Arc<PeerVersions>,
    host: String,
}

impl Connection {
    /// Connects, authenticates and requests the API versions. `label` describes the peer in errors
    /// (`bootstrap server`), and `advertised` is true if the address comes from the cluster's metadata.
    pub async fn open(
        address: &Address,
        label: (&str, bool),
        config: &ClientConfig,
    ) -> Result<Connection, Error> {
        Connection::open_with(address, label, config, &config.security, None).await
    }

    /// Like `open`, with other security settings than the configured ones, or with a node that must be there.
    pub(crate) fn open_with<'a>(
        address: &'a Address,
        label: (&'a str, bool),
        config: &'a ClientConfig,
        security: &'a Security,
        expected: Option<ExpectedPeer>,
    ) -> Call<'a, Connection> {
        Box::pin(Connection::establish(
            address, label, config, security, expected,
        ))
    }

    async fn establish(
        address: &Address,
        (label, advertised): (&str, bool),
        config: &ClientConfig,
        security: &Security,
        expected: Option<ExpectedPeer>,
    ) -> Result<Connection, Error> {
        let failed = |reason: String| Error::Connect {
            address: address.to_string(),
            label: label.to_string(),
            advertised,
            reason,
        };
        security.ready().await?;
        let peer = format!("{label} {address}");
        let connect_timeout = config.connect_timeout;
        let request_timeout = config.request_timeout;
        let stream = config.connect(address).await;
        let stream = stream.map_err(failed)?;
        stream.set_nodelay(true).ok();
        let secured = security
            .secure(stream, &address.host, connect_timeout)
            .await;
        let (reader, writer) = secured.map_err(|reason| match reason {
            HandshakeError::Refused(reason) => Error::Tls {
                peer: peer.clone(),
                reason,
            },
            HandshakeError::Closed(reason) => Error::Disconnected {
                peer: peer.clone(),
                reason: format!("TLS handshake failed: {reason}"),
            },
        })?;
        let (opened, opening) = oneshot::channel();
        let link = connected_link(config, security, &address.host, expected);
        let shared = Arc::new(Shared {
            peer,
            started: tokio::time::Instant::now(),
            state: Mutex::new(State::new(link, security.has_login(), opened)),
        });
        let (wake, wakeups) = mpsc::channel(1);
        let tasks = [
            tokio::spawn(write(writer, wakeups, shared.clone())),
            tokio::spawn(read(reader, wake.downgrade(), shared.clone())),
        ];
        let renewal_task = security
            .renewals()
            .map(|renewals| tokio::spawn(renewals.clone().run()));
        let tasks = tasks.into_iter().chain(renewal_task);
        shared.lock().tasks = tasks.map(|task| task.abort_handle()).collect();
        let mut guard = OpeningGuard(Some(&shared));
        let result = timeout(request_timeout, opening).await;
        guard.0 = None;
        drop(guard);
        match result {
            Ok(Ok(versions)) => Ok(Connection {
                shared,
                request_timeout,
                wake,
                versions,
                host: address.host.clone(),
            }),
            Ok(Err(_)) => Err(shared.closed_error()),
            Err(_) => Err(shared.time_out(ApiVersionsRequest::API_KEY, request_timeout)),
        }
    }

    /// The peer's name in messages: `broker 1 host:9092`.
    pub fn peer(&self) -> &str {
        &self.shared.peer
    }

    /// The peer's ApiVersions response.
    pub fn api_versions(&self) -> &ApiVersionsResponse {
        &self.versions.response
    }

    pub fn is_open(&self) -> bool {
        self.shared
            .time_out_abandoned(|awaited| awaited.since.elapsed() >= awaited.timeout);
        !self.wake.is_closed() && self.shared.lock().close_reason.is_none()
    }

    /// Whether the connection was closed because of a request timeout.
    pub fn has_timed_out(&self) -> bool {
        self.shared.lock().timed_out
    }

    /// Closes the connection if a request that was first awaited at `start` or later was abandoned without a response.
    /// Responses arrive in order, so every further request would wait for that one.
    pub(crate) fn close_if_abandoned_since(&self, start: tokio::time::Instant) {
        self.shared
            .time_out_abandoned(|awaited| awaited.since >= start);
    }

    /// Closes the connection for all handles.
    pub(crate) fn close(&self, reason: &str) {
        self.shared.disconnect(reason.to_string());
    }

    /// The highest version of an API that both sides support, if any.
    pub fn version(&self, api: ApiKey) -> Option<i16> {
        self.versions.negotiate(api, i16::MAX)
    }

    /// Whether the peer is a controller's listener.
    fn is_controller(&self) -> bool {
        self.version(ApiKey::Metadata).is_none() && self.version(ApiKey::Vote).is_some()
    }

    /// Sends a request in the highest common version, at most `version_max`.
    pub fn send_capped<R: Request>(
        &self,
        request: &R,
        version_max: i16,
    ) -> Result<Pending<R>, Error> {
        let (sender, receiver) = oneshot::channel();
        Ok(Pending {
            version: self.enqueue(request, version_max, Some(sender))?,
            shared: self.shared.clone(),
            receiver,
            timeout: self.request_timeout,
            request: PhantomData,
        })
    }

    pub fn send<R: Request>(&self, request: &R) -> Result<Pending<R>, Error> {
        self.send_capped(request, i16::MAX)
    }

    /// Sends a request and waits up to `request.timeout.ms` for the response.
    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        self.send(request)?.response().await
    }

    /// Sends a request that has no response (Produce with acks=0).
    pub fn send_one_way<R: Request>(&self, request: &R) -> Result<(), Error> {
        self.enqueue(request, i16::MAX, None).map(|_| ())
    }

    /// Queues a request and returns its version. The timeout starts when the caller awaits the response, so the link
    /// has none.
    fn enqueue<R: Request>(
        &self,
        request: &R,
        version_max: i16,
        waiter: Option<oneshot::Sender<RawResponse>>,
    ) -> Result<i16, Error> {
        let never = Instant::NEVER;
        let now = self.shared.now();
        let mut state = self.shared.lock();
        let sent = state.link.send(request, version_max, never, waiter, now);
        drop(state);
        let description = match sent {
            Ok(version) => {
                // If the writer has already been woken, it also finds this frame.
                self.wake.try_send(()).ok();
                return Ok(version);
            }
            Err(SendError::Closed) => return Err(self.shared.closed_error()),
            Err(SendError::Unsupported) if self.is_controller() => format!(
                "the API {}, because it is a controller. {}",
                R::API_KEY,
                broker_port_advice(&self.host)
            ),
            Err(SendError::Unsupported) => format!("the API {}", R::API_KEY),
            Err(SendError::Encode(error)) => format!("{} as requested: {error}", R::API_KEY),
        };
        Err(Error::Unsupported {
            peer: self.shared.peer.clone(),
            description,
        })
    }
}

/// Returns the link for a socket that has just been opened.
fn connected_link<W>(
    config: &ClientConfig,
    security: &Security,
    host: &str,
    expected: Option<ExpectedPeer>,
) -> Link<W> {
    let options = LinkOptions {
        client_id: config.client_id.clone(),
        ..LinkOptions::default()
    };
    let mut link = Link::new(options, security.login(host));
    link.set_forwarded_client(config.forwarding.as_ref().map(|sign| sign.0()));
    if let Some(expected) = expected {
        link.expect_peer(expected);
    }
    link.on_connected(Instant::ZERO);
    link
}

/// A pending response.
#[derive(Debug)]
pub struct Pending<R> {
    shared: Arc<Shared>,
    receiver: oneshot::Receiver<RawResponse>,
    version: i16,
    timeout: Duration,
    request: PhantomData<fn() -> R>,
}

impl<R: Request> Pending<R> {
    /// The version that the request was sent in.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Waits at most this long instead of `request.timeout.ms`.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Pending<R> {
        self.timeout = timeout;
        self
    }

    pub async fn response(self) -> Result<R::Response, Error> {
        let raw = receive(&self.shared, self.receiver, R::API_KEY, self.timeout);
        let RawResponse { version, frame } = raw.await?;
        let mut response = call::decode::<R>(frame, version)
            .map_err(|error| self.shared.malformed(R::API_KEY, &error.to_string()))?;
        milena_protocol::fail_redirects(&mut response);
        Ok(response)
    }
}

async fn receive(
    shared: &Shared,
    receiver: oneshot::Receiver<RawResponse>,
    api: ApiKey,
    limit: Duration,
) -> Result<RawResponse, Error> {
    let mut guard = AbandonGuard {
        shared,
        awaited: None,
    };
    let awaited = guard.awaited.insert(Awaited {
        receiver,
        api,
        since: tokio::time::Instant::now(),
        timeout: limit,
    });
    let result = timeout(limit, &mut awaited.receiver).await;
    guard.awaited = None;
    match result {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(_)) => Err(shared.closed_error()),
        Err(_) => Err(shared.time_out(api, limit)),
    }
}

async fn write(
    mut socket: Box<dyn AsyncWrite + Send + Unpin>,
    mut wakeups: mpsc::Receiver<()>,
    shared: Arc<Shared>,
) {
    loop {
        match shared.next_frame() {
            Ok(frame) => {
                let mut written = socket.write_all(&frame).await;
                if written.is_ok() {
                    // TLS may have buffered part of the frame.
                    written = socket.flush().await;
                }
                if let Err(error) = written {
                    return shared.fail(&error);
                }
            }
            Err(wait) => match timeout(wait, wakeups.recv()).await {
                Ok(Some(())) => {}
                Ok(None) => break,
                Err(_) => shared.run_actions(&mut shared.lock()),
            },
        }
    }
    socket.shutdown().await.ok();
}

async fn read(
    mut socket: Box<dyn AsyncRead + Send + Unpin>,
    wake: mpsc::WeakSender<()>,
    shared: Arc<Shared>,
) {
    loop {
        let read = poll_fn(|context| {
            let mut state = shared.lock();
            let read = pin!(socket.read_buf(state.link.buffer()));
            read.poll(context)
        });
        match read.await {
            Ok(0) => return shared.disconnect("it closed the connection".to_string()),
            Ok(_) => {
                let mut state = shared.lock();
                state.link.on_bytes_received(shared.now());
                shared.run_actions(&mut state);
                if let Some(work) = state.login_work.take() {
                    tokio::spawn(log_in(work, wake.clone(), shared.clone()));
                }
                // The response may have produced the next authentication message.
                if (state.has_login || state.opened.is_some())
                    && let Some(wake) = wake.upgrade()
                {
                    wake.try_send(()).ok();
                }
            }
            Err(error) => return shared.fail(&error),
        }
    }
}

/// Continues authentication once an external server, such as a KDC, has responded. The thread is not joined on exit.
async fn log_in(work: BlockingLoginWork, wake: mpsc::WeakSender<()>, shared: Arc<Shared>) {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("login".into());
    let started = thread.spawn(move || drop(sender.send(work.run())));
    let step = match started {
        Ok(_) => receiver.await,
        Err(error) => Ok(Err(format!("cannot start a thread: {error}"))),
    };
    let mut state = shared.lock();
    let step = step.unwrap_or_else(|_| Err("authentication violated an invariant".into()));
    state.link.resume_login(step, shared.now());
    shared.run_actions(&mut state);
    if let Some(wake) = wake.upgrade() {
        wake.try_send(()).ok();
    }
}
