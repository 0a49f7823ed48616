//! The node's clock. Crates below `node` receive the time as an argument.

use std::pin::Pin;
use std::time::{Duration, Instant as OsInstant, SystemTime, UNIX_EPOCH};

use milena_base::{Instant, Now, Timestamp};
use tokio::time::{Sleep, sleep};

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
        at => sleep(clock.duration_until(at)).await,
    }
}

/// A timer for a deadline that moves with every request. It is only set again when it would ring too late.
pub struct Alarm {
    clock: Clock,
    timer: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Alarm {
    pub fn new(clock: Clock) -> Alarm {
        Alarm { clock, timer: None }
    }

    /// Sleeps until `at`, or until an earlier deadline of a cancelled call.
    pub async fn sleep_until(&mut self, at: Instant) {
        let rings_at = self.timer.as_ref().map_or(Instant::NEVER, |(at, _)| *at);
        if at < rings_at {
            self.timer = Some((at, Box::pin(sleep(self.clock.duration_until(at)))));
        }
        match &mut self.timer {
            Some((_, timer)) => timer.await,
            None => std::future::pending().await,
        }
        self.timer = None;
    }
}
