//! Threads for slow requests, so that they don't block network threads: one for each log directory whose device does not answer, one
//! for answers about a whole cluster, and one for logins by Kerberos. Such a thread starts with its first request, and ends when no
//! further one comes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use milena_broker::{Aside, Caller, Deferred, Large};
use milena_connection::Incoming;

/// A thread without requests ends after this time.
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

/// What waits for each of these threads.
#[derive(Default)]
pub struct AsideThreads {
    queues: Mutex<BTreeMap<Aside, Queue>>,
    /// Wakes the threads when work has come.
    pub(super) has_work: Condvar,
}

impl AsideThreads {
    pub(super) fn queues(&self) -> MutexGuard<'_, BTreeMap<Aside, Queue>> {
        self.queues.lock().expect("no panic while held")
    }

    /// How many requests wait for a thread.
    pub fn waiting(&self) -> usize {
        self.queues().values().map(|queue| queue.work.len()).sum()
    }

    /// The next piece of work; `None` ends the thread.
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
