//! Wakes the thread `watch` only if a network thread may be blocked.
//!
//! At a low rate of requests, regular checks would be the most frequent wake-up that no request needs. Instead, a turn
//! sets a timer when it begins. A later turn postpones the timer if it runs alone, which proves that all earlier ones have
//! ended. Every turn is therefore checked within one interval, unless it ends before.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use milena_base::Instant;

use crate::os::clock::Clock;
use crate::os::platform::Timer;
use crate::threads::CHECK_INTERVAL;

/// Postponing takes a system call, so the turns within this time share one.
const POSTPONEMENT_MIN: Duration = Duration::from_millis(10);

/// The thread `watch` does not wait for the timer.
const UNUSED: u64 = u64::MAX;
/// No turn has begun since it began to wait.
const UNSET: u64 = u64::MAX - 1;

pub(super) struct CheckTimer {
    clock: Clock,
    timer: Timer,
    /// [`UNUSED`], [`UNSET`], or the instant at which the timer was last set.
    state: AtomicU64,
}

impl CheckTimer {
    pub(super) fn new() -> io::Result<CheckTimer> {
        Ok(CheckTimer {
            clock: Clock::start(),
            timer: Timer::new()?,
            state: AtomicU64::new(UNUSED),
        })
    }

    /// The calling thread must be visible as busy already.
    pub(super) fn on_turn(&self, is_alone: bool) {
        let next = |state| next_state(state, is_alone, || self.clock.mono());
        let updated = self
            .state
            .try_update(Ordering::SeqCst, Ordering::SeqCst, next);
        if updated.is_ok() {
            self.timer.set(CHECK_INTERVAL);
        }
    }

    /// Waits until a check is due, or for `timeout`. Returns false at once if a turn is in progress, because that one
    /// has not set the timer.
    pub(super) fn wait(&self, timeout: Duration, has_turn: impl FnOnce() -> bool) -> bool {
        // Either a turn sees this store, or `has_turn` sees the turn.
        self.state.store(UNSET, Ordering::SeqCst);
        let may_wait = !has_turn();
        if may_wait {
            self.timer.wait(timeout);
        }
        self.state.store(UNUSED, Ordering::SeqCst);
        may_wait
    }

    pub(super) fn expire(&self) {
        self.timer.set(Duration::ZERO);
    }
}

/// Returns `None` if a turn that begins now leaves the timer as it is.
fn next_state(state: u64, is_alone: bool, now: impl FnOnce() -> Instant) -> Option<u64> {
    match state {
        UNUSED => None,
        UNSET => Some(now().0),
        set_at => {
            let now = is_alone.then(now)?;
            (now.since(Instant(set_at)) >= POSTPONEMENT_MIN).then_some(now.0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_turn_sets_the_timer_but_concurrent_turns_do_not_postpone_it() {
        let now = Instant::from_millis(100);
        let sets = |state| [true, false].map(|is_alone| next_state(state, is_alone, || now));
        assert_eq!(sets(UNUSED), [None, None]);
        assert_eq!(sets(UNSET), [Some(now.0), Some(now.0)]);
        assert_eq!(sets(Instant::from_millis(99).0), [None, None]);
        assert_eq!(sets(Instant::from_millis(90).0), [Some(now.0), None]);
    }
}
