//! A listener with a thread of its own, so that no page keeps a client of the broker waiting.

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use milena_tls::ServerTls;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use crate::address::is_loopback;
use crate::connection::{self, Served};
use crate::slots::Slots;
use crate::{Request, Response};

/// After an error of the system, for example when no more files can be opened.
const ACCEPT_PAUSE: Duration = Duration::from_millis(500);
/// Answers that are on their way at a stop get this long.
const STOP_MAX: Duration = Duration::from_secs(1);
/// Pages that are written by threads at once.
const WRITERS_MAX: usize = 16;

/// A page in the making. All run on one thread: what takes long belongs into a [`Body`](crate::Body) or a thread.
pub type Answer = Pin<Box<dyn Future<Output = Response>>>;
/// Answers every request. Where the client goes, its answer is dropped.
pub type Site = Arc<dyn Fn(Request) -> Answer + Send + Sync>;
/// The certificate that is valid now, asked for at each connection.
pub type CurrentTls = Arc<dyn Fn() -> Arc<ServerTls> + Send + Sync>;

/// How a listener serves.
#[derive(Clone)]
pub struct Options {
    /// The thread's, for whoever looks at the process.
    pub name: &'static str,
    /// Names under which clients know this machine, beside `localhost` and its addresses. Requests for others are refused.
    pub hosts: Vec<String>,
    /// Whether `hosts` applies to requests for this path.
    pub checks_host: fn(&str) -> bool,
    pub tls: Option<CurrentTls>,
    /// A further connection replaces one of the client that has the most.
    pub connections_max: usize,
}

impl Options {
    /// Without TLS, for clients on this machine or those who know an address.
    pub fn named(name: &'static str) -> Options {
        Options {
            name,
            hosts: Vec::new(),
            checks_host: |_| true,
            tls: None,
            connections_max: 100,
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
    /// Serves on a socket that [`Address::bind`](crate::Address::bind) has made.
    pub fn start(socket: StdListener, options: Options, site: Site) -> io::Result<Server> {
        let address = socket.local_addr()?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name(options.name)
            .max_blocking_threads(WRITERS_MAX)
            .build()?;
        let (stop, stopped) = watch::channel(false);
        let thread = std::thread::Builder::new().name(options.name.into());
        let thread = thread.spawn(move || run(&runtime, socket, options, site, stopped))?;
        Ok(Server {
            address,
            stop,
            thread: Some(thread),
        })
    }

    /// Where it listens, with the port that the system has chosen for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether only this machine reaches it.
    pub fn is_loopback(&self) -> bool {
        is_loopback(self.address.ip())
    }

    /// Closes the port, and waits for answers that are on their way, but not for long.
    pub fn stop(self) {}
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        if let Some(thread) = self.thread.take() {
            // Where it has panicked there is nothing left to stop.
            let _ = thread.join();
        }
    }
}

fn run(
    runtime: &Runtime,
    socket: StdListener,
    options: Options,
    site: Site,
    stopped: watch::Receiver<bool>,
) {
    let tasks = LocalSet::new();
    let mut stop = stopped.clone();
    let served = Rc::new(Served {
        options,
        site,
        stopped,
    });
    tasks.block_on(runtime, async move {
        tokio::select! {
            _ = accept(socket, &served) => {}
            _ = stop.wait_for(|stopped| *stopped) => {}
        }
    });
    // The set completes when every connection has ended.
    runtime.block_on(async {
        let _ = timeout(STOP_MAX, tasks).await;
    });
}

async fn accept(socket: StdListener, served: &Rc<Served>) {
    let slots = Slots::new(served.options.connections_max);
    let name = served.options.name;
    let listener = match TcpListener::from_std(socket) {
        Ok(listener) => listener,
        Err(error) => return tracing::warn!("{name}: the listener can't be used: {error}"),
    };
    let mut has_failed = false;
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                has_failed = false;
                let (peer, served) = (peer.ip().to_canonical(), served.clone());
                let slot = slots.admit(peer);
                spawn_local(async move {
                    tokio::select! {
                        () = connection::serve(stream, peer, &slot, &served) => {}
                        () = slot.evicted() => {}
                    }
                });
                // Lets an evicted connection close, and a new one send its request, before more are accepted.
                yield_now().await;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!("{name}: connections can't be accepted: {error}");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
