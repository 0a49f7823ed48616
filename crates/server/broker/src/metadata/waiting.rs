//! Logs what a starting broker waits for, and what the operator can do about it.

use std::time::Duration;

use milena_base::Instant;
use tracing::warn;

use super::lifecycle::LifecycleState;

/// A healthy start is over by then, even if it includes an election.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(4);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct StartupWait {
    started_at: Instant,
    pub report_at: Instant,
    pub has_controller: bool,
}

impl StartupWait {
    pub fn new(now: Instant) -> StartupWait {
        StartupWait {
            started_at: now,
            report_at: now + FIRST_REPORT_DELAY,
            has_controller: false,
        }
    }

    pub fn report_if_due(&mut self, state: LifecycleState, now: Instant) {
        if now < self.report_at {
            return;
        }
        self.report_at = now + REPORT_INTERVAL;
        let seconds = now.since(self.started_at).as_secs();
        let cause = match state {
            LifecycleState::Starting if !self.has_controller => {
                "the quorum to elect a controller. Start a majority of the voters, and check that this node reaches \
                 their controller ports. If a majority has lost its disks, run `milena recover-quorum`"
            }
            LifecycleState::Starting => {
                "the controller to register this broker. Check that a majority of the voters is running and that this \
                 node reaches their controller ports, and see the controller's log"
            }
            LifecycleState::CatchingUp | LifecycleState::Fenced | LifecycleState::Running => {
                return tracing::info!(
                    "waiting for {seconds} s for the metadata and the logs to be loaded. This needs a majority of the \
                     voters, and takes longer after a crash"
                );
            }
            LifecycleState::ShuttingDown | LifecycleState::Stopped => return,
        };
        warn!("waiting for {seconds} s for {cause}");
    }
}
