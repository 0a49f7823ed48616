//! Logs what a slow shutdown is waiting for.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use tracing::info;

use crate::os::thread;

const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Logs until it is dropped.
pub struct ShutdownProgress(Option<Sender<&'static str>>);

impl ShutdownProgress {
    /// `first_stage` describes the first stage.
    pub fn begin(first_stage: &'static str) -> ShutdownProgress {
        let (sender, stages) = channel();
        let log_progress = move || {
            let mut stage = first_stage;
            loop {
                match stages.recv_timeout(LOG_INTERVAL) {
                    Ok(next) => stage = next,
                    Err(RecvTimeoutError::Timeout) => info!("still stopping: waiting for {stage}"),
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        // If the thread cannot be started, nothing is logged.
        let spawned = thread::try_spawn("stopping", log_progress);
        ShutdownProgress(spawned.is_ok().then_some(sender))
    }

    pub fn set_stage(&self, stage: &'static str) {
        if let Some(sender) = &self.0 {
            // The thread ends when the sender is dropped.
            let _ = sender.send(stage);
        }
    }
}
