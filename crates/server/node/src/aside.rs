//! Threads for slow requests, which must not block network threads: one per unresponsive log directory, one for
//! cluster-sized responses, and one for Kerberos logins. Each starts on its first request and exits when idle.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use milena_broker::{Append, Aside, Caller, Large, Outbox};
use milena_connection::Incoming;

use crate::edge::Edge;
use crate::threads;

/// An idle thread exits after this time.
const LINGER: Duration = Duration::from_secs(5);

pub enum Work {
    Request(Box<(Caller, Incoming)>),
    Append(Box<dyn Append>),
    Large(Box<Large>),
}

#[derive(Default)]
struct Queue {
    work: VecDeque<Work>,
    has_thread: bool,
}

/// The work queues of these threads.
#[derive(Default)]
pub struct AsideThreads {
    queues: Mutex<BTreeMap<Aside, Queue>>,
    /// Wakes the threads when work arrives.
    has_work: Condvar,
}

impl AsideThreads {
    fn queues(&self) -> MutexGuard<'_, BTreeMap<Aside, Queue>> {
        self.queues.lock().expect("no panic while held")
    }

    /// The number of queued requests.
    pub fn waiting(&self) -> usize {
        self.queues().values().map(|queue| queue.work.len()).sum()
    }

    /// The next work item, or `None` if the thread should exit.
    fn next(&self, aside: Aside) -> Option<Work> {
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

impl Edge {
    /// Queues work on the given thread, starting it if necessary.
    pub fn run_aside(&self, aside: Aside, work: Work) {
        let mut queues = self.aside.queues();
        let queue = queues.entry(aside).or_default();
        queue.work.push_back(work);
        if !queue.has_thread {
            // If the thread cannot be started now, `watch` retries.
            queue.has_thread = self.start_thread(aside);
        }
        self.aside.has_work.notify_all();
    }

    /// Replaces the thread of a directory that went offline, because the old one may be blocked forever.
    pub fn replace_lost_threads(&self) {
        for (aside, queue) in self.aside.queues().iter_mut() {
            let is_lost = match aside {
                Aside::Directory(dir) => self.broker.partitions.dirs.get(*dir).is_offline(),
                Aside::Large | Aside::Logins => false,
            };
            if !queue.work.is_empty() && (is_lost || !queue.has_thread) {
                queue.has_thread |= self.start_thread(*aside);
            }
        }
    }

    fn start_thread(&self, aside: Aside) -> bool {
        let Some(edge) = self.itself() else {
            return false; // the node is stopping
        };
        let work = move || {
            if aside == Aside::Large {
                threads::yield_cores();
            }
            let mut out = Outbox::default();
            while let Some(work) = edge.aside.next(aside) {
                edge.do_aside(work, &mut out);
            }
        };
        threads::try_spawn("aside", work).is_ok()
    }

    fn do_aside(&self, work: Work, out: &mut Outbox) {
        match work {
            Work::Request(request) => {
                let (caller, incoming) = *request;
                let reply = self.handle(&caller, incoming, out);
                self.answer(caller.to, reply);
                if !self.connections.has(caller.to.connection) {
                    // The connection closed before the request was parked.
                    self.broker.hung_up(caller.to.connection);
                }
            }
            Work::Append(append) => append.carry_out(self.clock.now(), out),
            Work::Large(answer) => answer.send(out),
        }
        self.deliver(out);
    }
}
