//! The recent health of one of this broker's log directories.

use std::time::Duration;

use milena_base::Instant;
use milena_protocol::broker_heartbeat_request::LogDirHealth;

use super::millis;
use super::waits::Waits;
use crate::partitions::dirs::Dir;

/// A write that waits this long is a stall. Linux pauses a writer with too many dirty pages for at most 200 ms at a time.
const STALL_MIN: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    waits: Waits,
    full_since: Option<Instant>,
}

impl DiskHealth {
    /// The time before `running_since` does not count, because the whole process was paused.
    pub fn sample(&mut self, dir: &Dir, running_since: Instant, now: Instant) {
        self.waits.expire(now);
        if let Some(since) = dir.health.writes_blocked_since() {
            self.waits.record(since.max(running_since), now, false);
        }
        self.full_since = dir.is_full().then(|| self.full_since.unwrap_or(now));
    }

    pub fn reset(&mut self) {
        self.waits.clear();
    }

    pub fn report(&self, dir: &Dir, now: Instant) -> LogDirHealth {
        LogDirHealth {
            directory_id: dir.id,
            stalled_ms: millis(self.waits.stalled(STALL_MIN, now)),
            full_ms: self
                .full_since
                .map_or(0, |since| millis(now.since(since)).max(1)),
        }
    }
}
