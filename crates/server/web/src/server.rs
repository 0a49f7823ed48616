//! An HTTP listener on a dedicated thread, so that pages never delay the broker's clients.

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use milena_base::address::is_loopback_ip;
use milena_tls::ServerTls;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use crate::connection::{self, ListenerState};
use crate::large_heads::SMALL_HEAD_BYTES_MAX;
use crate::slots::Slots;
use crate::sockets::Acceptor;
use crate::{Request, Response, Sockets};

/// The backoff after a failed accept, for example if the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(500);
/// How long a shutdown waits for responses in progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of threads that write bodies concurrently.
const WRITERS_MAX: usize = 16;

/// A pending response. All of them run on one thread, so slow work belongs in a [`Body`](crate::Body) or another
/// thread.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response>>>;
/// Handles every request. If the client disconnects, the future is dropped.
pub type Handler = Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>;
/// Returns the current TLS configuration. It is called for each connection.
pub type CurrentTls = Arc<dyn Fn() -> Arc<ServerTls> + Send + Sync>;

/// The settings of a listener.
#[derive(Clone)]
pub struct Options {
    /// The name of the thread.
    pub name: &'static str,
    /// The accepted host names, in addition to `localhost` and IP addresses. Requests for other names are rejected.
    pub hosts: Vec<String>,
    /// Whether `hosts` applies to requests for this path.
    pub checks_host: fn(&str) -> bool,
    pub tls: Option<CurrentTls>,
    /// Above this limit, a new connection evicts one from the client that has the most.
    pub connections_max: usize,
    /// The limit on the request line and the headers. It must be at least 8 KiB.
    pub head_bytes_max: usize,
    /// Like `connections_max`, for the connections that have received a head of more than about 32 KiB.
    pub large_heads_max: usize,
}

impl Options {
    /// Default options: no TLS, and only `localhost` and IP addresses are accepted as hosts.
    pub fn named(name: &'static str) -> Options {
        Options {
            name,
            hosts: Vec::new(),
            checks_host: |_| true,
            tls: None,
            connections_max: 100,
            head_bytes_max: SMALL_HEAD_BYTES_MAX,
            large_heads_max: 128,
        }
    }
}

/// A listener that serves until it is stopped or dropped.
pub struct Server {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts serving on a socket from [`Address::bind`](crate::Address::bind).
    pub fn start(socket: Sockets, options: Options, handler: Handler) -> io::Result<Server> {
        let address = socket.local_addr()?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name(options.name)
            .max_blocking_threads(WRITERS_MAX)
            .build()?;
        let (stop, stopped) = watch::channel(false);
        let thread = std::thread::Builder::new().name(options.name.into());
        let thread = thread.spawn(move || {
            run(&runtime, socket, options, handler, stopped);
            // Dropping the runtime would wait for the writer of a page, which may be blocked forever.
            runtime.shutdown_background();
        })?;
        Ok(Server {
            address,
            stop,
            thread: Some(thread),
        })
    }

    /// The bound address, including the port that the system chose for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether the listener is reachable only from this machine.
    pub fn is_loopback(&self) -> bool {
        is_loopback_ip(self.address.ip())
    }

    /// Closes the port, and briefly waits for responses in progress.
    pub fn stop(self) {}
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, there is nothing left to stop.
            let _ = thread.join();
        }
    }
}

fn run(
    runtime: &Runtime,
    socket: Sockets,
    options: Options,
    handler: Handler,
    stopped: watch::Receiver<bool>,
) {
    let tasks = LocalSet::new();
    let mut stop = stopped.clone();
    let state = Rc::new(ListenerState {
        large_heads: Rc::new(Slots::new(options.large_heads_max)),
        options,
        handler,
        stopped,
    });
    let name = state.options.name;
    let mut listener = match runtime.block_on(async { socket.into_acceptor() }) {
        Ok(listener) => listener,
        Err(error) => return tracing::warn!("{name}: the listener can't be used: {error}"),
    };
    let mut serve = || {
        tasks.block_on(runtime, async {
            tokio::select! {
                _ = accept(&mut listener, &state) => {}
                _ = stop.wait_for(|stopped| *stopped) => {}
            }
        })
    };
    // A panic in a connection's task only closes that connection.
    while catch_unwind(AssertUnwindSafe(&mut serve)).is_err() {
        tracing::error!("{name}: the listener panicked, and accepts connections again");
        std::thread::sleep(ACCEPT_BACKOFF);
    }
    drop(listener);
    // The set completes when every connection has ended.
    runtime.block_on(async {
        let _ = timeout(STOP_TIMEOUT, tasks).await;
    });
}

async fn accept(listener: &mut Acceptor, state: &Rc<ListenerState>) {
    let slots = Slots::new(state.options.connections_max);
    let name = state.options.name;
    let mut has_failed = false;
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                has_failed = false;
                let peer = peer.ip().to_canonical();
                let state = state.clone();
                let slot = slots.admit(peer);
                spawn_local(async move {
                    tokio::select! {
                        // An evicted connection must not read any more.
                        biased;
                        () = slot.evicted() => {}
                        () = connection::serve(stream, peer, &slot, &state) => {}
                    }
                });
                // Lets an evicted connection close, and a new one send its request, before more are accepted.
                yield_now().await;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!("{name}: connections can't be accepted: {error}");
                }
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}
