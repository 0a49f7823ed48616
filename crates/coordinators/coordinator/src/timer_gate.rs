//! Decides which timers of a shard may fire, so that a stall of the coordinator does not expire its clients' sessions.
//!
//! A timer fires only after a tick, which the owner runs after the requests that were already waiting. If the tick is
//! late, clients may also have been unable to send, because they waited for a response. The timers are then suspended
//! for as long as the stall lasted. This happens only once in a row, so timers also fire under a constant overload.

use std::time::Duration;

use milena_base::{Instant, reached};

/// A tick that is this late follows a stall.
const STALL_MIN: Duration = Duration::from_millis(100);
/// Clients send their next heartbeat within this time.
const SUSPENSION_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct TimerGate {
    /// Timers up to this deadline may fire.
    open_until: Instant,
    suspended_until: Option<Instant>,
}

impl TimerGate {
    /// `earliest` is the deadline of the first timer.
    pub(crate) fn on_tick(&mut self, earliest: Option<Instant>, now: Instant) {
        let lateness = earliest.map_or(Duration::ZERO, |deadline| now.since(deadline));
        match self.suspended_until {
            Some(until) if now < until => {}
            None if lateness >= STALL_MIN => {
                reached("a coordinator suspends its timers after a stall");
                self.suspended_until = Some(now + lateness.min(SUSPENSION_MAX));
            }
            Some(_) | None => {
                self.open_until = now;
                self.suspended_until = None;
            }
        }
    }

    /// The latest deadline that may fire. A timer that was just set without a delay needs no tick.
    pub(crate) fn limit(&self, earliest: Option<Instant>, now: Instant) -> Instant {
        if earliest == Some(now) && self.suspended_until.is_none() {
            now
        } else {
            self.open_until
        }
    }

    /// When the next tick is due.
    pub(crate) fn deadline(&self, earliest: Option<Instant>) -> Option<Instant> {
        self.suspended_until.or(earliest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_suspended_only_once_in_a_row() {
        let at = Instant::from_millis;
        let mut gate = TimerGate::default();
        let earliest = Some(at(1_000));
        gate.on_tick(earliest, at(3_000));
        assert!(gate.limit(earliest, at(3_000)) < at(1_000));
        assert_eq!(gate.deadline(earliest), Some(at(5_000)));
        gate.on_tick(earliest, at(60_000));
        assert_eq!(gate.limit(earliest, at(60_001)), at(60_000));
    }
}
