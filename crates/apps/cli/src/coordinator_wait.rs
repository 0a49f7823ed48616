//! A cluster's first group waits until the offsets topic is created, and any group waits while its coordinator moves. That
//! deserves a warning only if it lasts.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use milena_base::ErrorCode;
use milena_client::Error;

const ROUTINE_WAIT_MAX: Duration = Duration::from_secs(3);
/// Retries are much more frequent, so an error after this pause begins another wait.
const PAUSE_MIN: Duration = Duration::from_mins(1);

/// The times of the first and the latest error.
struct Wait(Option<(Instant, Instant)>);

impl Wait {
    fn is_routine(&mut self, now: Instant) -> bool {
        let current = self.0.filter(|(_, latest)| now < *latest + PAUSE_MIN);
        let first = current.map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        now < first + ROUTINE_WAIT_MAX
    }
}

pub fn is_routine(error: &Error) -> bool {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    static WAIT: Mutex<Wait> = Mutex::new(Wait(None));
    matches!(
        error.code(),
        Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
    ) && WAIT
        .lock()
        .expect("the lock is not poisoned")
        .is_routine(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginning_of_each_wait_is_routine() {
        let mut wait = Wait(None);
        let start = Instant::now();
        let are_routine =
            [0, 2, 3, 50, 200].map(|seconds| wait.is_routine(start + Duration::from_secs(seconds)));
        assert_eq!(are_routine, [true, true, false, false, true]);
    }
}
