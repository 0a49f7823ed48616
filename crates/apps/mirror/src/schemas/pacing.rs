//! Slows the requests to a schema registry down once its rate limit has rejected one.
//!
//! A managed registry's limit applies to all its clients together, so a mirror that retried at full speed would make
//! the applications' requests fail. After a rejection, all requests wait for `Retry-After`, and then keep a minimum
//! distance. Each further rejection doubles that distance, and each success shortens it slightly.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The time between requests after the first rejection. Each further one doubles it.
const SPACING_MIN: Duration = Duration::from_millis(20);
const SPACING_MAX: Duration = Duration::from_secs(2);
/// Each served request shortens the spacing by this fraction.
const RECOVERY_DIVISOR: u32 = 1_000;
/// For a `Retry-After` that is missing or a date.
const DEFAULT_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(super) struct Pacing(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    spacing: Duration,
    next_at: Option<Instant>,
    paused_until: Option<Instant>,
}

impl Pacing {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Takes the next turn, or returns when to try again.
    fn try_take(&self, now: Instant) -> Result<(), Instant> {
        let mut state = self.lock();
        if let Some(at) = state.next_at.max(state.paused_until).filter(|at| *at > now) {
            return Err(at);
        }
        state.next_at = Some(now + state.spacing);
        Ok(())
    }

    pub async fn wait(&self) {
        while let Err(at) = self.try_take(Instant::now()) {
            sleep_until(at).await;
        }
    }

    pub fn on_served(&self) {
        let mut state = self.lock();
        state.spacing = state.spacing - state.spacing / RECOVERY_DIVISOR;
    }

    pub fn on_limited(&self, retry_after: Option<&str>) {
        let seconds = retry_after.and_then(|text| text.trim().parse().ok());
        let pause = seconds
            .map_or(DEFAULT_PAUSE, Duration::from_secs)
            .min(PAUSE_MAX);
        let mut state = self.lock();
        let now = Instant::now();
        // The requests that were in flight together count as one rejection.
        if state.paused_until.is_none_or(|until| until <= now) {
            state.spacing = (state.spacing * 2).clamp(SPACING_MIN, SPACING_MAX);
        }
        state.paused_until = state.paused_until.max(Some(now + pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_pauses_all_requests_and_spaces_the_following_ones() {
        let pacing = Pacing::default();
        let start = Instant::now();
        assert_eq!(
            [pacing.try_take(start), pacing.try_take(start)],
            [Ok(()), Ok(())]
        );
        pacing.on_limited(Some("200"));
        pacing.on_limited(None);
        let resumes_at = pacing.try_take(start).unwrap_err();
        assert!(resumes_at >= start + Duration::from_secs(200));
        assert_eq!(pacing.try_take(resumes_at), Ok(()));
        assert_eq!(pacing.try_take(resumes_at), Err(resumes_at + SPACING_MIN));
    }
}
