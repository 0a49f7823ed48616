//! How busy the two mailboxes are that work on metadata, as their threads measure it.

use std::time::Duration;

use milena_base::Instant;
use milena_metrics::{Histogram, Recent};

#[derive(Debug, Default)]
pub struct MailboxCounts {
    /// Microseconds that an event took.
    pub(crate) events: Histogram,
    /// Seconds of work.
    busy: Recent,
}

impl MailboxCounts {
    pub fn worked(&self, took: Duration, now: Instant) {
        self.events.record(took.as_micros() as u64);
        self.busy.record(took.as_secs_f64(), now);
    }

    /// The part of the last minute in which there was nothing to do.
    pub(crate) fn idle(&self, now: Instant) -> f64 {
        (1.0 - self.busy.per_second(now)).clamp(0.0, 1.0)
    }
}
