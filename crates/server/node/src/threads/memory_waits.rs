//! Reports requests that wait long for memory, in the log and to the doctor. A client only sees a slow broker.

use std::time::Duration;

use milena_base::Instant;
use tracing::warn;

use crate::context::NodeContext;

/// Shorter waits are normal in a burst of large requests.
const REPORTED_WAIT_MIN: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct MemoryWaits {
    next_log_at: Instant,
}

impl MemoryWaits {
    pub(super) fn check(&mut self, node: &NodeContext, now: Instant) {
        let longest = node.memory.longest_wait();
        let Some((wait, pool)) = longest.filter(|(wait, _)| *wait >= REPORTED_WAIT_MIN) else {
            return;
        };
        let counts = &node.broker.view.counts;
        counts.memory_wait_seconds.record(wait.as_secs_f64(), now);
        if now >= self.next_log_at {
            self.next_log_at = now + LOG_INTERVAL;
            warn!(
                pool = pool.name,
                limit_bytes = pool.limit_bytes,
                connections = pool.waiting,
                "large requests have waited for memory for {:.1} s: check for slow disks, busy cores and slow clients, \
                 or raise queued.max.request.bytes or the memory budget",
                wait.as_secs_f64()
            );
        }
    }
}
