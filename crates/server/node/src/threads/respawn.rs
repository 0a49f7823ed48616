//! Tasks that can be spawned again without losing their state.
//!
//! Tokio documents that a task that is woken by another one goes into the LIFO slot of that task's worker, and that
//! other workers cannot steal it from there. If the worker then blocks on a device, the woken task waits as long as the
//! device does. So the future of each task is kept outside of it, and can be moved to a new task.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;

type BoxedFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type TaskTable = Mutex<HashMap<u64, Weak<TaskEntry>>>;

/// The tasks of one runtime that can be spawned again.
#[derive(Default)]
pub struct RespawnableTasks {
    table: Arc<TaskTable>,
    last_id: AtomicU64,
}

struct TaskEntry {
    id: u64,
    table: Arc<TaskTable>,
    /// Locked while the future is polled.
    state: Mutex<TaskState>,
}

struct TaskState {
    /// `None` after the future has completed or panicked.
    work: Option<BoxedFuture>,
    /// Only the latest task may poll the future, which wakes only the task that polled it last.
    generation: u64,
    task: Option<AbortHandle>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RespawnableTasks {
    pub fn spawn(&self, runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
        let entry = Arc::new(TaskEntry {
            id: self.last_id.fetch_add(1, Ordering::Relaxed),
            table: self.table.clone(),
            state: Mutex::new(TaskState {
                work: Some(Box::pin(work)),
                generation: 0,
                task: None,
            }),
        });
        lock(&self.table).insert(entry.id, Arc::downgrade(&entry));
        entry.start(runtime, &mut lock(&entry.state));
    }

    /// Moves every future that is not being polled to a new task. Call this from outside of the runtime, so that the
    /// new tasks go into the global queue.
    pub fn respawn_all(&self, runtime: &Handle) {
        let entries: Vec<Weak<TaskEntry>> = lock(&self.table).values().cloned().collect();
        for entry in entries.iter().filter_map(Weak::upgrade) {
            if let Ok(mut state) = entry.state.try_lock() {
                entry.start(runtime, &mut state);
            }
        }
    }
}

impl TaskEntry {
    fn start(self: &Arc<TaskEntry>, runtime: &Handle, state: &mut TaskState) {
        state.generation += 1;
        let (entry, generation) = (self.clone(), state.generation);
        let task = runtime.spawn(poll_fn(move |context| {
            let mut state = lock(&entry.state);
            if state.generation != generation {
                return Poll::Ready(());
            }
            // The future is taken out, so that a panic drops it.
            if let Some(mut work) = state.work.take()
                && work.as_mut().poll(context).is_pending()
            {
                state.work = Some(work);
                return Poll::Pending;
            }
            Poll::Ready(())
        }));
        if let Some(previous_task) = state.task.replace(task.abort_handle()) {
            previous_task.abort();
        }
    }
}

impl Drop for TaskEntry {
    fn drop(&mut self) {
        lock(&self.table).remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_future_keeps_its_state_and_leaves_nothing_behind() {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let run_until_idle = || {
            for _ in 0..10 {
                runtime.block_on(tokio::task::yield_now());
            }
        };
        let tasks = RespawnableTasks::default();
        let ((send, received), (reply, mut replied)) = (oneshot::channel(), oneshot::channel());
        tasks.spawn(runtime.handle(), async move {
            let _ = reply.send(received.await);
        });
        for _ in 0..3 {
            run_until_idle();
            tasks.respawn_all(runtime.handle());
        }
        run_until_idle();
        assert_eq!(runtime.metrics().num_alive_tasks(), 1);
        send.send(7).expect("the future is alive");
        run_until_idle();
        assert_eq!(replied.try_recv(), Ok(Ok(7)));
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
        assert!(lock(&tasks.table).is_empty());
    }
}
