//! Decides which signals stop a process, for the server and the tools alike. What a stop does is up to the caller.
//! Start at [`StopSignals`]. [`spawn_listener`] handles signals while the other threads may be blocked.
//!
//! The stop signals are SIGINT and SIGTERM. As in the JVM, SIGHUP is one too, unless the process inherits it as
//! ignored, as under `nohup`.
//!
//! Some commands give up their clean stop on a second signal. However, one request to stop often arrives as several
//! signals: `timeout` signals both its child and its process group, and both the shell and the kernel send SIGHUP when
//! a terminal is closed. [`StopSignals::next_deliberate`] therefore ignores such copies.

use std::io;
use std::task::Poll;
use std::time::Duration;

use libc::{SIGHUP, SIGINT, SIGTERM, c_int, sighandler_t};
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A signal within this time after another one is a copy of it.
const COPY_WINDOW: Duration = Duration::from_secs(1);

/// Receives the stop signals. Every instance receives each signal.
pub struct StopSignals(Vec<(c_int, Signal)>);

impl StopSignals {
    /// Starts to handle the signals, which then no longer end the process. It must be called in a Tokio runtime.
    pub fn register() -> io::Result<StopSignals> {
        let mut streams = Vec::new();
        for number in stop_signals() {
            streams.push((number, signal(SignalKind::from_raw(number))?));
        }
        Ok(StopSignals(streams))
    }

    /// Waits for a signal, and returns its number. It can be cancelled without losing one.
    pub async fn next(&mut self) -> i32 {
        std::future::poll_fn(|context| {
            for (number, stream) in &mut self.0 {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*number);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Waits for a signal, and returns its name.
    pub async fn next_name(&mut self) -> &'static str {
        match self.next().await {
            SIGINT => "SIGINT",
            SIGHUP => "SIGHUP",
            _ => "SIGTERM",
        }
    }

    /// Waits for a further signal that is not a copy of the one that the caller has just received.
    pub async fn next_deliberate(&mut self) {
        let copies_end = tokio::time::Instant::now() + COPY_WINDOW;
        while tokio::time::timeout_at(copies_end, self.next())
            .await
            .is_ok()
        {}
        while self.next().await == SIGHUP {}
    }
}

/// Handles signals on a thread of its own. `register` runs on the calling thread, but in the Tokio runtime of the new
/// one, so its handlers are installed when this returns. The thread then runs the future that `register` has returned.
pub fn spawn_listener<F>(name: &str, register: impl FnOnce() -> io::Result<F>) -> io::Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let context = runtime.enter();
    let listen = register()?;
    drop(context);

    let thread = std::thread::Builder::new().name(name.into());
    thread.spawn(move || runtime.block_on(listen)).map(drop)
}

fn stop_signals() -> impl Iterator<Item = c_int> {
    let stops_on_hangup = current_handler(SIGHUP) != libc::SIG_IGN;
    [SIGINT, SIGTERM]
        .into_iter()
        .chain(stops_on_hangup.then_some(SIGHUP))
}

/// Makes the stop signals end process 1 as they end any other process, until a command installs its own handler.
/// The kernel drops the signals for which a container's first process has no handler.
pub fn exit_on_signals_as_first_process() {
    if std::process::id() != 1 {
        return;
    }
    for signal in stop_signals() {
        // SAFETY: the handler makes only calls that are allowed in a signal handler.
        unsafe { libc::signal(signal, handler()) };
    }
}

fn handler() -> sighandler_t {
    exit_unless_replaced as extern "C" fn(c_int) as sighandler_t
}

/// Tokio's handler calls the one that it has replaced, which must then leave the signal to the command.
extern "C" fn exit_unless_replaced(signal: c_int) {
    if current_handler(signal) == handler() {
        // SAFETY: `_exit` is async-signal-safe.
        unsafe { libc::_exit(128 + signal) };
    }
}

fn current_handler(signal: c_int) -> sighandler_t {
    // SAFETY: `sigaction` is async-signal-safe, and all zeros are a valid `sigaction` to write to.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &mut current);
        current.sa_sigaction
    }
}
