//! Logs what a node waits for before it has a cluster. A thread does that, because a name lookup, a connection attempt
//! or a request can block for many seconds.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use tracing::{info, warn};

use crate::os::thread;

/// A shorter wait is normal if nodes start together. It is also the minimum time between two lines.
const DELAY: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(4);

/// Repeats the latest reason until it is dropped.
pub(super) struct WaitLog(Sender<String>);

impl WaitLog {
    pub fn start(reason: String) -> std::io::Result<WaitLog> {
        let (sender, reasons) = channel();
        thread::try_spawn("wait-log", move || run(reason, &reasons))?;
        Ok(WaitLog(sender))
    }

    pub fn set_reason(&self, reason: String) {
        // The thread ends only after the sender is dropped.
        let _ = self.0.send(reason);
    }
}

fn run(mut reason: String, reasons: &Receiver<String>) {
    let started_at = Instant::now();
    let mut logged = String::new();
    let mut logged_at = started_at;
    loop {
        let interval = if reason == logged {
            REPEAT_INTERVAL
        } else {
            DELAY
        };
        if let Some(remaining) = interval.checked_sub(logged_at.elapsed()) {
            match reasons.recv_timeout(remaining) {
                Ok(latest) => reason = latest,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            continue;
        }
        if started_at.elapsed() < REPEAT_INTERVAL {
            info!("waiting: {reason}");
        } else {
            warn!("waiting: {reason}");
        }
        logged = reason.clone();
        logged_at = Instant::now();
    }
}
