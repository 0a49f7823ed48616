//! Threads for slow requests, which must not block network threads: one per log directory and a few for its reads, one
//! or a few per API with cluster-sized responses, and one for Kerberos logins. Each starts on its first request and
//! exits when idle.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use milena_broker::monitoring::WorkLabel;
use milena_broker::requests::{Caller, Deferred, DeviceRead, OffloadQueue, OffloadedReply};
use milena_connection::{IncomingRequest, READ_AHEAD_BYTES};

/// An idle thread exits after this time.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_secs(5);

pub enum OffloadedWork {
    Request(Box<(Caller, IncomingRequest)>),
    Deferred(Box<dyn Deferred>),
    DeviceRead(DeviceRead),
    OffloadedReply(Box<OffloadedReply>),
}

impl OffloadedWork {
    pub(super) fn label(&self) -> WorkLabel {
        match self {
            OffloadedWork::Request(request) => WorkLabel::of(&request.1.api),
            OffloadedWork::Deferred(_) => WorkLabel::of(&format_args!("CoordinatorIo")),
            OffloadedWork::DeviceRead(_) => WorkLabel::of(&format_args!("Fetch")),
            OffloadedWork::OffloadedReply(response) => WorkLabel::of(&response.to.api),
        }
    }
}

#[derive(Default)]
pub(super) struct WorkQueue {
    pub work: VecDeque<OffloadedWork>,
    pub threads: usize,
    /// The threads that wait for work.
    pub idle_threads: usize,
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

    /// Removes the large requests of a queue, except for the oldest ones that fit into `bytes_max`.
    pub(super) fn take_excess(
        &self,
        queue_id: OffloadQueue,
        bytes_max: usize,
    ) -> Vec<(Caller, IncomingRequest)> {
        let mut bytes = 0;
        self.take_requests(queue_id, |_, incoming| {
            let is_large = incoming.body.len() > READ_AHEAD_BYTES;
            bytes += if is_large { incoming.body.len() } else { 0 };
            is_large && bytes > bytes_max
        })
    }

    /// Removes the requests of a queue that match, from the oldest to the newest.
    pub(super) fn take_requests(
        &self,
        queue_id: OffloadQueue,
        mut matches: impl FnMut(&Caller, &IncomingRequest) -> bool,
    ) -> Vec<(Caller, IncomingRequest)> {
        let mut queues = self.queues();
        let mut taken = Vec::new();
        let Some(queue) = queues.get_mut(&queue_id) else {
            return taken;
        };
        for work in std::mem::take(&mut queue.work) {
            match work {
                OffloadedWork::Request(request) if matches(&request.0, &request.1) => {
                    taken.push(*request);
                }
                other => queue.work.push_back(other),
            }
        }
        taken
    }

    /// The next work item, or `None` if the thread should exit.
    pub(super) fn next_work(&self, queue_id: OffloadQueue) -> Option<OffloadedWork> {
        let is_empty = |queues: &mut BTreeMap<OffloadQueue, WorkQueue>| {
            queues
                .get(&queue_id)
                .is_none_or(|queue| queue.work.is_empty())
        };
        let mut queues = self.queues();
        queues.get_mut(&queue_id)?.idle_threads += 1;
        let wait_result = self
            .has_work
            .wait_timeout_while(queues, IDLE_THREAD_TIMEOUT, is_empty);
        let (mut queues, _) = wait_result.expect("no panic while held");
        let queue = queues.get_mut(&queue_id)?;
        let next = queue.work.pop_front();
        queue.idle_threads -= 1;
        queue.threads -= usize::from(next.is_none());
        next
    }
}
