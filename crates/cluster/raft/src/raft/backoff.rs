//! Lengthens the timeouts while one epoch after another ends in a timeout.
//!
//! On an overloaded machine, a new leader may need longer than the fetch timeout for its first work, such as replaying
//! the log or fencing a broker with many partitions. Its successor would begin the same work and be deposed in the same
//! way. With growing timeouts, one of them finishes.

use std::time::Duration;

use milena_base::{Epoch, Instant, reached};

use super::Raft;
use crate::role::Role;

/// The number of epochs that may end in a timeout before the timeouts grow. Ordinary failures also cause a few.
const EPOCHS_TOLERATED: u32 = 2;
/// The timeouts are doubled at most this often.
const DOUBLINGS_MAX: u32 = 3;
/// The configured timeouts apply again if none has expired for this many fetch timeouts.
const STABLE_FETCH_TIMEOUTS: u32 = 30;

#[derive(Debug, Default)]
pub(super) struct TimeoutBackoff {
    /// The number of recent epochs in which a timeout expired.
    epochs: u32,
    /// The last of these epochs, and when its first timeout expired.
    last: Option<(Epoch, Instant)>,
}

impl Raft {
    /// The current value of a configured timeout.
    pub(super) fn scaled(&self, timeout: Duration) -> Duration {
        let doublings = self.backoff.epochs.saturating_sub(EPOCHS_TOLERATED);
        timeout * (1 << doublings.min(DOUBLINGS_MAX))
    }

    /// The current timeout of requests to other replicas.
    pub fn request_timeout(&self) -> Duration {
        self.scaled(self.config.request_timeout)
    }

    /// Records that the leader, the followers or an election timed out. Each epoch counts once, so a replica that is
    /// cut off from the others keeps its timeouts.
    pub(super) fn on_timeout(&mut self, now: Instant) {
        if self
            .backoff
            .last
            .is_none_or(|(epoch, _)| epoch != self.epoch)
        {
            self.backoff.epochs += 1;
            self.backoff.last = Some((self.epoch, now));
            if self.backoff.epochs > EPOCHS_TOLERATED {
                reached("the timeouts of the quorum are lengthened");
            }
            self.apply_timeouts();
        }
    }

    pub(super) fn end_backoff_if_stable(&mut self, now: Instant) {
        let stable = self.config.fetch_timeout * STABLE_FETCH_TIMEOUTS;
        if let Some((_, since)) = self.backoff.last
            && now.since(since) >= stable
        {
            self.backoff = TimeoutBackoff::default();
            self.apply_timeouts();
        }
    }

    fn apply_timeouts(&mut self) {
        self.peers.set_request_timeout(self.request_timeout());
        let fetch_timeout = self.scaled(self.config.fetch_timeout);
        if let Role::Leader(leader) = &mut self.role {
            leader.set_fetch_timeout(fetch_timeout);
        }
    }
}
