//! The utilization of the two metadata mailboxes, as measured by their threads.

use std::time::Duration;

use milena_base::Instant;
use milena_metrics::{Histogram, WindowedStat};

#[derive(Debug, Default)]
pub struct MailboxCounts {
    /// Event processing time in microseconds.
    pub(crate) event_time_micros: Histogram,
    /// Seconds of work.
    busy_seconds: WindowedStat,
}

impl MailboxCounts {
    pub fn record_event(&self, elapsed: Duration, now: Instant) {
        self.event_time_micros.record(elapsed.as_micros() as u64);
        self.busy_seconds.record(elapsed.as_secs_f64(), now);
    }

    /// The idle fraction of the last minute.
    pub(crate) fn idle_ratio(&self, now: Instant) -> f64 {
        (1.0 - self.busy_seconds.per_second(now)).clamp(0.0, 1.0)
    }
}
