//! The task of a connection. Waking it puts it into the queue of the network threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use super::sync::{AtomicU8, Mutex};
use super::{NetworkThreads, pool};

type BoxedFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The task was woken since its last poll began.
const WOKEN: u8 = 1;
/// The task is being polled, or has ended. A wake-up does not queue it.
const RUNNING: u8 = 2;

pub(super) struct Task {
    threads: Arc<NetworkThreads>,
    flags: AtomicU8,
    /// Whether a wake-up puts it at the front of the queue.
    is_urgent: AtomicBool,
    /// `None` after the task has ended. The lock is never contended, because the task is queued only once.
    future: Mutex<Option<BoxedFuture>>,
}

pub(super) fn spawn(threads: Arc<NetworkThreads>, future: BoxedFuture) {
    let task = Task {
        threads,
        flags: AtomicU8::new(0),
        is_urgent: AtomicBool::new(false),
        future: Mutex::new(Some(future)),
    };
    Arc::new(task).wake();
}

impl Task {
    /// Polls the task once, and returns it if it has to be queued again. A panic only ends the task.
    pub(super) fn run(self: Arc<Task>) -> Option<Arc<Task>> {
        self.flags.swap(RUNNING, Ordering::AcqRel);
        let waker = Waker::from(self.clone());
        let mut future = self.future.lock().unwrap_or_else(PoisonError::into_inner);
        let pinned = future.as_mut()?.as_mut();
        let poll = AssertUnwindSafe(|| pinned.poll(&mut Context::from_waker(&waker)));
        let is_pending = matches!(catch_unwind(poll), Ok(Poll::Pending));
        drop(future);
        if pool::with_current(|thread| thread.is_task_urgent.take()) == Some(true) {
            self.is_urgent.store(true, Ordering::Relaxed);
        }
        if !is_pending {
            self.cancel();
            return None;
        }
        let flags = self.flags.fetch_and(!RUNNING, Ordering::AcqRel);
        (flags & WOKEN != 0).then_some(self)
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
    }

    /// Drops the future. Its wakers may outlive it.
    pub(super) fn cancel(&self) {
        let future = self
            .future
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        // The panic is logged, and this thread has other connections to serve.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(future)));
    }
}

impl Wake for Task {
    fn wake(self: Arc<Task>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Task>) {
        if self.flags.fetch_or(WOKEN, Ordering::AcqRel) == 0 {
            pool::schedule(&self.threads, self.clone());
        }
    }
}
