//! Time as a value. Only the I/O layer (`node`, `sim`) reads a clock; everything below takes a [`Now`].

use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

/// `first`, doubled this many times, but at most `max`. The caller adds any jitter, from its own source of randomness.
pub fn exponential_backoff(first: Duration, doublings: u32, max: Duration) -> Duration {
    first
        .saturating_mul(2u32.saturating_pow(doublings))
        .min(max)
}

/// Monotonic time since the node's start, in nanoseconds. For timers, leases and elections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    pub const ZERO: Instant = Instant(0);
    /// Later than any instant: a timer that never fires.
    pub const NEVER: Instant = Instant(u64::MAX);

    pub fn from_millis(millis: u64) -> Instant {
        Instant(millis.saturating_mul(1_000_000))
    }

    /// Whole milliseconds since the node's start.
    pub fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// Time since `earlier`, zero if that is later.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, duration: Duration) -> Instant {
        Instant(
            self.0
                .saturating_add(duration.as_nanos().min(u64::MAX as u128) as u64),
        )
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Instant) -> Duration {
        self.since(earlier)
    }
}

/// Wall-clock time in milliseconds since 1970 (UTC), as in records. −1 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    pub const NONE: Timestamp = Timestamp(-1);
}

/// Both clocks, read together by the I/O layer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    pub mono: Instant,
    pub wall: Timestamp,
}

impl Now {
    pub fn from_millis(mono: u64, wall: i64) -> Now {
        Now {
            mono: Instant::from_millis(mono),
            wall: Timestamp(wall),
        }
    }

    /// Milliseconds since a stored wall-clock time. A future time is treated as long ago: the clock was set back, and
    /// callers must not wait for it to catch up.
    pub fn ms_after(&self, written_ms: i64) -> i64 {
        if written_ms > self.wall.0 {
            i64::MAX
        } else {
            self.wall.0.saturating_sub(written_ms)
        }
    }
}
