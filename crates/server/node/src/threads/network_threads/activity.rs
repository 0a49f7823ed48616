//! What each network thread is doing, as the thread `watch` sees it.

use std::io;
use std::sync::atomic::{AtomicI16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use milena_protocol::ApiKey;

use super::check_timer::CheckTimer;
use crate::threads::CHECK_INTERVAL;

const NO_API: i16 = -1;

/// Whether a network thread serves a connection. Only the thread itself changes it.
pub(super) struct ThreadActivity {
    /// Grows by one when a turn begins and when it ends, so it is odd while the thread is busy.
    transition_count: AtomicU64,
    /// The API of its latest request in this turn.
    api_key: AtomicI16,
}

impl ThreadActivity {
    pub(super) fn set_api(&self, api: ApiKey) {
        self.api_key.store(api.code(), Ordering::Relaxed);
    }

    pub(super) fn clear_api(&self) {
        self.api_key.store(NO_API, Ordering::Relaxed);
    }

    pub(super) fn is_busy(&self) -> bool {
        self.transition_count.load(Ordering::SeqCst) % 2 == 1
    }

    pub(super) fn end_turn(&self) {
        let next = self.transition_count.load(Ordering::Relaxed) + 1;
        self.transition_count.store(next, Ordering::Release);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadStatus {
    /// Whether a connection is being served, or was since the last check.
    pub is_busy: bool,
    /// Whether a connection is being served.
    pub has_turn: bool,
    /// The number of threads that are in the same turn as at the last check.
    pub blocked: usize,
}

struct WatchedThread {
    activity: Weak<ThreadActivity>,
    last_count: u64,
    /// The number of consecutive checks that found the thread in the same turn.
    blocked_checks: u32,
}

#[derive(Default)]
struct WatchdogState {
    threads: Vec<WatchedThread>,
    has_stopped: bool,
}

pub(super) struct Watchdog {
    state: Mutex<WatchdogState>,
    timer: CheckTimer,
}

impl Watchdog {
    pub(super) fn new() -> io::Result<Watchdog> {
        Ok(Watchdog {
            state: Mutex::default(),
            timer: CheckTimer::new()?,
        })
    }

    fn state(&self) -> MutexGuard<'_, WatchdogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches a thread until the result is dropped.
    pub(super) fn register(&self) -> Arc<ThreadActivity> {
        let activity = Arc::new(ThreadActivity {
            transition_count: AtomicU64::new(0),
            api_key: AtomicI16::new(NO_API),
        });
        self.state().threads.push(WatchedThread {
            activity: Arc::downgrade(&activity),
            last_count: 0,
            blocked_checks: 0,
        });
        activity
    }

    /// Records that a thread has become busy. `is_alone` means that no other one runs a task or waits for a device.
    pub(super) fn begin_turn(&self, activity: &ThreadActivity, is_alone: bool) {
        activity.transition_count.fetch_add(1, Ordering::SeqCst);
        self.timer.on_turn(is_alone);
    }

    pub(super) fn executing(&self) -> Vec<(Option<ApiKey>, Duration)> {
        let describe = |watched: &WatchedThread| {
            let activity = watched.activity.upgrade().filter(|it| it.is_busy())?;
            let api = ApiKey::from_code(activity.api_key.load(Ordering::Relaxed));
            Some((api, CHECK_INTERVAL * watched.blocked_checks))
        };
        self.state().threads.iter().filter_map(describe).collect()
    }

    pub(super) fn check(&self) -> ThreadStatus {
        let mut status = ThreadStatus::default();
        self.state().threads.retain_mut(|watched| {
            let Some(activity) = watched.activity.upgrade() else {
                return false;
            };
            let count = activity.transition_count.load(Ordering::Relaxed);
            let is_busy = count % 2 == 1;
            let has_progressed = count != watched.last_count;
            watched.last_count = count;
            status.has_turn |= is_busy;
            status.is_busy |= is_busy || has_progressed;
            if is_busy && !has_progressed {
                status.blocked += 1;
                watched.blocked_checks = watched.blocked_checks.saturating_add(1);
            } else {
                watched.blocked_checks = 0;
            }
            true
        });
        status
    }

    /// Returns `false` after [`Watchdog::stop`].
    pub(super) fn sleep(
        &self,
        duration_max: Duration,
        has_device_waits: impl FnOnce() -> bool,
    ) -> bool {
        let has_turn = || !self.executing().is_empty() || has_device_waits();
        if duration_max <= CHECK_INTERVAL || !self.timer.wait(duration_max, has_turn) {
            std::thread::sleep(CHECK_INTERVAL);
        }
        !self.state().has_stopped
    }

    pub(super) fn stop(&self) {
        self.state().has_stopped = true;
        self.timer.expire();
    }
}
