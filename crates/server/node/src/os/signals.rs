//! The signals of a container's first process. The kernel drops those for which such a process has no handler.

use libc::{SIGINT, SIGTERM, c_int, sighandler_t};

/// Makes SIGINT and SIGTERM end process 1 as they end any other process, until a command installs its own handler.
pub fn exit_on_signals_as_first_process() {
    if std::process::id() != 1 {
        return;
    }
    for signal in [SIGINT, SIGTERM] {
        // SAFETY: the handler makes only calls that are allowed in a signal handler.
        unsafe { libc::signal(signal, handler()) };
    }
}

fn handler() -> sighandler_t {
    exit_unless_replaced as extern "C" fn(c_int) as sighandler_t
}

/// Tokio's handler calls the one that it has replaced, which must then leave the signal to the command.
extern "C" fn exit_unless_replaced(signal: c_int) {
    // SAFETY: `sigaction` and `_exit` are async-signal-safe, and all zeros are a valid `sigaction` to write to.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &mut current);
        if current.sa_sigaction == handler() {
            libc::_exit(128 + signal);
        }
    }
}
