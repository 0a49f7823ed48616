//! The signals that stop a process. As in the JVM, SIGHUP is one of them unless the process inherits it as ignored.

use std::io;
use std::task::Poll;

use libc::{SIGHUP, SIGINT, SIGTERM, c_int, sighandler_t};
use tokio::signal::unix::{SignalKind, signal};

/// Whether SIGHUP is ignored, as under `nohup`. No handler may then be installed for it.
pub fn is_hangup_ignored() -> bool {
    current_handler(SIGHUP) == libc::SIG_IGN
}

fn stop_signals() -> impl Iterator<Item = (c_int, &'static str)> {
    let hangup = (!is_hangup_ignored()).then_some((SIGHUP, "SIGHUP"));
    [(SIGTERM, "SIGTERM"), (SIGINT, "SIGINT")]
        .into_iter()
        .chain(hangup)
}

/// Starts to handle the stop signals. The future returns the name of the first one.
pub(crate) fn listen_for_stop() -> io::Result<impl Future<Output = &'static str> + Send> {
    let mut streams = Vec::new();
    for (number, name) in stop_signals() {
        streams.push((signal(SignalKind::from_raw(number))?, name));
    }
    Ok(std::future::poll_fn(move |context| {
        for (stream, name) in &mut streams {
            if stream.poll_recv(context).is_ready() {
                return Poll::Ready(*name);
            }
        }
        Poll::Pending
    }))
}

/// Makes the stop signals end process 1 as they end any other process, until a command installs its own handler.
/// The kernel drops the signals for which a container's first process has no handler.
pub fn exit_on_signals_as_first_process() {
    if std::process::id() != 1 {
        return;
    }
    for (signal, _) in stop_signals() {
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
