//! Shows the progress of work that takes longer than a second. The line is on standard
//! error, and only if that is a terminal. The tool's next output replaces it.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Nothing is shown before this time.
const INITIAL_DELAY: Duration = Duration::from_secs(1);
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

/// Whether the line is on the terminal now. The lock is held while it is printed.
static DRAWN: Mutex<bool> = Mutex::new(false);

/// The completed and total bytes.
#[derive(Debug, Default)]
struct ByteCounts {
    done: AtomicU64,
    /// 0 if it is unknown.
    all: AtomicU64,
}

/// Shows the progress until it is dropped.
pub struct Progress {
    done: Arc<ByteCounts>,
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Progress {
    /// Begins to show the progress. `what` is a phrase like `Waiting for localhost:9092`.
    pub fn of(what: &str) -> Progress {
        let done = Arc::new(ByteCounts::default());
        if !std::io::stderr().is_terminal() {
            return Progress {
                done,
                stop: None,
                thread: None,
            };
        }
        let (stop, stopped) = channel();
        let (what, seen) = (what.to_owned(), done.clone());
        let draw = move || {
            let begun = Instant::now();
            let mut pause = INITIAL_DELAY;
            while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(pause) {
                pause = REDRAW_INTERVAL;
                show(&line(&what, &seen, begun.elapsed()));
            }
            hide();
        };
        Progress {
            done,
            stop: Some(stop),
            thread: Some(std::thread::spawn(draw)),
        }
    }

    /// Sets the completed and total bytes.
    pub fn at(&self, done: u64, all: u64) {
        self.done.all.store(all, Ordering::Relaxed);
        self.done.done.store(done, Ordering::Relaxed);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // A panic in this thread is harmless.
            let _ = thread.join();
        }
    }
}

/// Runs a request to a cluster, and shows on the terminal how long it takes.
pub fn run<F: Future>(future: F) -> F::Output {
    let _waiting = Progress::of("Waiting for the cluster");
    milena_client::run(future)
}

fn line(what: &str, done: &ByteCounts, since: Duration) -> String {
    let (at, all) = (
        done.done.load(Ordering::Relaxed),
        done.all.load(Ordering::Relaxed),
    );
    let seconds = since.as_secs();
    match all {
        0 => format!("{what} for {seconds} s"),
        all => {
            let mib = |bytes: u64| bytes as f64 / 1_048_576.0;
            let percent = at.min(all) * 100 / all;
            format!(
                "{what}: {:.0} of {:.0} MiB, {percent} %, {seconds} s",
                mib(at),
                mib(all)
            )
        }
    }
}

/// Draws a line that the next output replaces. Standard error must be a terminal.
pub fn show(line: &str) {
    let mut drawn = DRAWN.lock().expect("the lock is not poisoned");
    *drawn = true;
    let mut stderr = std::io::stderr();
    let _ = write!(stderr, "\r\x1b[K{line}").and_then(|()| stderr.flush());
}

/// Removes the line, before other output.
pub fn hide() {
    let mut drawn = DRAWN.lock().expect("the lock is not poisoned");
    if std::mem::take(&mut *drawn) {
        let mut stderr = std::io::stderr();
        let _ = write!(stderr, "\r\x1b[K").and_then(|()| stderr.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_shows_the_progress() {
        let done = ByteCounts::default();
        let after = Duration::from_millis(2300);
        assert_eq!(line("Waiting", &done, after), "Waiting for 2 s");
        done.all.store(4 << 20, Ordering::Relaxed);
        done.done.store(1 << 20, Ordering::Relaxed);
        assert_eq!(
            line("Reading x", &done, after),
            "Reading x: 1 of 4 MiB, 25 %, 2 s"
        );
    }
}
