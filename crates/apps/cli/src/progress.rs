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

/// The completed and total work.
#[derive(Debug, Default)]
struct Counts {
    completed: AtomicU64,
    /// 0 if it is unknown.
    total: AtomicU64,
    /// The plural of what is counted, or `None` for bytes.
    unit: Option<&'static str>,
}

/// Shows the progress until it is dropped.
pub struct Progress {
    counts: Arc<Counts>,
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Progress {
    /// Begins to show the progress. `label` is a phrase like `Waiting for localhost:9092`.
    pub fn start(label: &str) -> Progress {
        Progress::with_unit(label, None)
    }

    /// Like [`Progress::start`], for work that is not measured in bytes.
    pub fn counting(label: &str, unit: &'static str) -> Progress {
        Progress::with_unit(label, Some(unit))
    }

    fn with_unit(label: &str, unit: Option<&'static str>) -> Progress {
        let counts = Arc::new(Counts {
            unit,
            ..Counts::default()
        });
        if !std::io::stderr().is_terminal() {
            return Progress {
                counts,
                stop: None,
                thread: None,
            };
        }
        let (stop, stopped) = channel();
        let label = label.to_owned();
        let shared_counts = counts.clone();
        let draw = move || {
            let started_at = Instant::now();
            let mut pause = INITIAL_DELAY;
            while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(pause) {
                pause = REDRAW_INTERVAL;
                show(&line(&label, &shared_counts, started_at.elapsed()));
            }
            hide();
        };
        Progress {
            counts,
            stop: Some(stop),
            thread: Some(std::thread::spawn(draw)),
        }
    }

    /// Sets the completed and total work.
    pub fn set(&self, completed: u64, total: u64) {
        self.counts.total.store(total, Ordering::Relaxed);
        self.counts.completed.store(completed, Ordering::Relaxed);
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
    let _waiting = Progress::start("Waiting for the cluster");
    milena_client::run(future)
}

fn line(label: &str, counts: &Counts, elapsed: Duration) -> String {
    let completed = counts.completed.load(Ordering::Relaxed);
    let total = counts.total.load(Ordering::Relaxed);
    let seconds = elapsed.as_secs();
    match total {
        0 => format!("{label} for {seconds} s"),
        total => {
            let mib = |bytes: u64| bytes as f64 / 1_048_576.0;
            let percent = completed.min(total) * 100 / total;
            let amounts = match counts.unit {
                Some(unit) => format!("{completed} of {total} {unit}"),
                None => format!("{:.0} of {:.0} MiB", mib(completed), mib(total)),
            };
            format!("{label}: {amounts}, {percent} %, {seconds} s")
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
        let counts = Counts::default();
        let after = Duration::from_millis(2300);
        assert_eq!(line("Waiting", &counts, after), "Waiting for 2 s");
        counts.total.store(4 << 20, Ordering::Relaxed);
        counts.completed.store(1 << 20, Ordering::Relaxed);
        assert_eq!(
            line("Reading x", &counts, after),
            "Reading x: 1 of 4 MiB, 25 %, 2 s"
        );
    }
}
