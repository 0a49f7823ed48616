//! The node's clock. Crates below `node` receive the time as an argument.

use std::time::{Duration, Instant as OsInstant, SystemTime, UNIX_EPOCH};

use milena_base::{Instant, Now, Timestamp};

/// Reads the operating system's clocks. Monotonic time starts at the clock's creation.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: OsInstant,
}

impl Clock {
    pub fn start() -> Clock {
        Clock {
            start: OsInstant::now(),
        }
    }

    pub fn now(&self) -> Now {
        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_millis() as i64);
        Now {
            mono: self.mono(),
            wall: Timestamp(wall),
        }
    }

    pub fn mono(&self) -> Instant {
        Instant(self.start.elapsed().as_nanos() as u64)
    }

    /// How long from now until `at`; zero if it has passed.
    pub fn duration_until(&self, at: Instant) -> Duration {
        at.since(self.mono())
    }
}

/// Sleeps until an instant of the node's clock.
pub async fn sleep_until(clock: Clock, at: Instant) {
    match at {
        Instant::NEVER => std::future::pending().await,
        at => tokio::time::sleep(clock.duration_until(at)).await,
    }
}
