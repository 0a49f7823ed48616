//! Logs what a starting broker waits for, and what the operator can do about it.

use std::time::Duration;

use milena_base::Instant;
use tracing::warn;

use super::lifecycle::state::State;
use crate::broker::Broker;

/// A healthy start is over by then, even if it includes an election.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(4);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct StartupWait {
    broker: Broker,
    started_at: Instant,
    pub report_at: Instant,
    pub has_controller: bool,
}

impl StartupWait {
    pub fn new(broker: Broker, now: Instant) -> StartupWait {
        StartupWait {
            broker,
            started_at: now,
            report_at: now + FIRST_REPORT_DELAY,
            has_controller: false,
        }
    }

    pub fn report_if_due(&mut self, state: &State, now: Instant) {
        if now < self.report_at {
            return;
        }
        self.report_at = now + REPORT_INTERVAL;
        let seconds = now.since(self.started_at).as_secs();
        let dirs = &self.broker.partitions.dirs;
        let settings = &self.broker.view.settings;
        let cause = match state {
            State::ShuttingDown { .. } | State::Stopped | State::Terminated => return,
            _ if dirs.is_reserve_used_up_at(&settings.metadata_dir) => {
                "space for the metadata log. Enlarge its disk, or remove files that do not belong to the node"
            }
            State::Registering(_) if !self.has_controller => {
                "the quorum to elect a controller. Start a majority of the voters, and check that this node reaches \
                 their controller ports. If a majority has lost its disks, run `milena recover-quorum`"
            }
            State::Registering(_) => {
                "the controller to register this broker. Check that a majority of the voters is running and that this \
                 node reaches their controller ports, and see the controller's log"
            }
            State::Registered { .. } => {
                return tracing::info!(
                    "waiting for {seconds} s for the metadata and the logs to be loaded. This needs a majority of the \
                     voters, and takes longer after a crash"
                );
            }
        };
        warn!("waiting for {seconds} s for {cause}");
    }
}
