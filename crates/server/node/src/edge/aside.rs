//! Threads for slow requests, which must not block network threads: one per unresponsive log directory, one for
//! cluster-sized responses, and one for Kerberos logins. Each starts on its first request and exits when idle.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use milena_broker::{Aside, Caller, Deferred, Large};
use milena_connection::Incoming;

/// An idle thread exits after this time.
const LINGER: Duration = Duration::from_secs(5);

pub enum Work {
    Request(Box<(Caller, Incoming)>),
    Deferred(Box<dyn Deferred>),
    Large(Box<Large>),
}

#[derive(Default)]
pub(super) struct Queue {
    pub work: VecDeque<Work>,
    pub has_thread: bool,
}

/// The work queues of these threads.
#[derive(Default)]
pub struct AsideThreads {
    queues: Mutex<BTreeMap<Aside, Queue>>,
    /// Wakes the threads when work arrives.
    pub(super) has_work: Condvar,
}

impl AsideThreads {
    pub(super) fn queues(&self) -> MutexGuard<'_, BTreeMap<Aside, Queue>> {
        self.queues.lock().expect("no panic while held")
    }

    /// The number of queued requests.
    pub fn waiting(&self) -> usize {
        self.queues().values().map(|queue| queue.work.len()).sum()
    }

    /// The next work item, or `None` if the thread should exit.
    pub(super) fn next(&self, aside: Aside) -> Option<Work> {
        let is_empty = |queues: &mut BTreeMap<Aside, Queue>| {
            queues.get(&aside).is_none_or(|queue| queue.work.is_empty())
        };
        let waited = self
            .has_work
            .wait_timeout_while(self.queues(), LINGER, is_empty);
        let (mut queues, _) = waited.expect("no panic while held");
        let queue = queues.get_mut(&aside)?;
        let next = queue.work.pop_front();
        queue.has_thread = next.is_some();
        next
    }
}
