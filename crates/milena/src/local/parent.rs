//! Ties a server to the process that started it, through the pipe on standard input.
//!
//! The kernel closes a pipe when its last writer exits, even after SIGKILL.

use std::io::{BufRead, stdin};
use std::thread;

use rustix::process::{Signal, getpid, kill_process};

/// Passes each line of standard input to `on_line`, on a new thread. If `exits_on_close` is set, the process receives
/// SIGTERM at the end of the input.
pub fn watch_stdin(
    exits_on_close: bool,
    on_line: impl Fn(String) + Send + 'static,
) -> Result<(), String> {
    let watch = move || {
        for line in stdin().lock().split(b'\n').map_while(Result::ok) {
            on_line(String::from_utf8_lossy(&line).into_owned());
        }
        if exits_on_close {
            // A process may always signal itself.
            let _ = kill_process(getpid(), Signal::TERM);
        }
    };
    let thread = thread::Builder::new().name("stdin".into()).spawn(watch);
    thread
        .map(drop)
        .map_err(|error| format!("cannot start a thread: {error}"))
}
