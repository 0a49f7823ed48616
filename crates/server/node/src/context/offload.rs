//! Threads for slow requests, which must not block network threads: one per log directory, one per API with
//! cluster-sized responses, and one for Kerberos logins. Each starts on its first request and exits when idle.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use milena_broker::monitoring::WorkLabel;
use milena_broker::requests::{Caller, Deferred, OffloadQueue, OffloadedReply};
use milena_connection::IncomingRequest;

/// An idle thread exits after this time.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_secs(5);

pub enum OffloadedWork {
    Request(Box<(Caller, IncomingRequest)>),
    Deferred(Box<dyn Deferred>),
    OffloadedReply(Box<OffloadedReply>),
}

impl OffloadedWork {
    pub(super) fn label(&self) -> WorkLabel {
        match self {
            OffloadedWork::Request(request) => WorkLabel::of(&request.1.api),
            OffloadedWork::Deferred(_) => WorkLabel::of(&format_args!("CoordinatorIo")),
            OffloadedWork::OffloadedReply(response) => WorkLabel::of(&response.to.api),
        }
    }
}

#[derive(Default)]
pub(super) struct WorkQueue {
    pub work: VecDeque<OffloadedWork>,
    pub has_thread: bool,
}

#[derive(Default)]
pub struct OffloadThreads {
    queues: Mutex<BTreeMap<OffloadQueue, WorkQueue>>,
    /// Wakes the threads when work arrives.
    pub(super) has_work: Condvar,
}

impl OffloadThreads {
    pub(super) fn queues(&self) -> MutexGuard<'_, BTreeMap<OffloadQueue, WorkQueue>> {
        self.queues.lock().expect("no panic while held")
    }

    pub fn queued_count(&self) -> usize {
        self.queues().values().map(|queue| queue.work.len()).sum()
    }

    /// The next work item, or `None` if the thread should exit.
    pub(super) fn next_work(&self, queue_id: OffloadQueue) -> Option<OffloadedWork> {
        let is_empty = |queues: &mut BTreeMap<OffloadQueue, WorkQueue>| {
            queues
                .get(&queue_id)
                .is_none_or(|queue| queue.work.is_empty())
        };
        let wait_result =
            self.has_work
                .wait_timeout_while(self.queues(), IDLE_THREAD_TIMEOUT, is_empty);
        let (mut queues, _) = wait_result.expect("no panic while held");
        let queue = queues.get_mut(&queue_id)?;
        let next = queue.work.pop_front();
        queue.has_thread = next.is_some();
        next
    }
}
