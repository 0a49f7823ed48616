//! Decides when the scanner reads next.
//!
//! A rate alone does not protect clients, because a slow or busy device may have less to spare. On such a device the
//! scanner's own reads take longer. So it also pauses for a multiple of each read's duration, and thereby never occupies
//! the device for more than a fifth of the time. It saves no credit while it waits.

use std::time::Duration;

use milena_base::Instant;

/// A small read counts as this much, because it costs a seek all the same.
const READ_BYTES_MIN: u64 = 64 << 10;
const PAUSE_FACTOR: u32 = 4;
/// A read also appears slow if the process was suspended.
const PAUSE_MAX: Duration = Duration::from_mins(1);
const SLOW_DIRECTORY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Pace {
    read_at: Instant,
    read_bytes: u64,
    paused_until: Instant,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Pace {
        Pace {
            read_at: now,
            read_bytes: 0,
            paused_until: now,
        }
    }

    /// No further read is due until [`Pace::on_read_ended`].
    pub(super) fn on_read(&mut self, bytes: u64, began_at: Instant) {
        self.read_at = began_at;
        self.read_bytes = bytes.max(READ_BYTES_MIN);
        self.paused_until = Instant::NEVER;
    }

    pub(super) fn on_read_ended(&mut self, now: Instant) {
        self.paused_until = now + (now.since(self.read_at) * PAUSE_FACTOR).min(PAUSE_MAX);
    }

    pub(super) fn on_slow_directory(&mut self, now: Instant) {
        self.paused_until = now + SLOW_DIRECTORY_PAUSE;
    }

    pub(super) fn next_read_at(&self, bytes_per_second: u64) -> Instant {
        let nanos = self
            .read_bytes
            .saturating_mul(1_000_000_000)
            .div_ceil(bytes_per_second);
        self.paused_until
            .max(self.read_at + Duration::from_nanos(nanos))
    }
}
