//! The threads that serve clients. A request is executed on the thread that has received it.
//!
//! The threads take turns at polling sockets and timers. The one that polls leaves that role to run the connections that
//! have become ready, and returns to it when there are none left. It wakes no other thread for a few small requests,
//! because a wake-up costs more than they do. Tokio's multi-threaded scheduler would wake one for any two events, so the
//! runtime here is single-threaded, and connections are tasks of [`pool`].
//!
//! A request may block its thread without warning: an append waits for a device that hangs, or a batch takes long to
//! decompress. Three rules keep the other connections served.
//!
//! 1. All ready connections are in one queue, from which any thread can take them.
//! 2. Before work that may take long, a thread calls another one for the queue ([`share_work`]). Before work that is
//!    known to take long ([`hand_over`]), and before it waits for a device, it also calls one for polling.
//! 3. The thread `watch` raises the limit of running threads by one for each blocked thread, and calls another one.
//!
//! Nothing interrupts a task, so every loop that a peer can keep busy has to yield ([`end_turn`]).

mod activity;
mod check_timer;
#[cfg(test)]
mod model;
mod pool;
mod sync;
mod task;
#[cfg(test)]
mod tests;

use std::future::Ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use milena_protocol::ApiKey;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use crate::os::thread::{STACK_BYTES, spawn_runtime};
use activity::Watchdog;
use pool::Pool;

pub use activity::ThreadStatus;

/// Even with few cores, this many blocked threads are replaced.
const SPARE_THREADS_MIN: usize = 8;

/// The network threads and their runtime. Dropping it stops them.
pub struct NetworkRuntime {
    pub threads: Arc<NetworkThreads>,
    /// Ends the tasks that may be waiting for something other than a socket or a timer.
    stopped: watch::Sender<()>,
}

/// The state that the network threads share with the thread `watch`.
pub struct NetworkThreads {
    pool: Pool,
    watchdog: Watchdog,
    runtime: Handle,
    /// The number of threads that have announced a wait for a device.
    device_waits: AtomicUsize,
}

impl NetworkRuntime {
    /// Starts threads that execute the requests of `concurrency` connections at a time. `read_slots` is the number of
    /// reads that may wait for the log directories together, on network threads and again on others.
    pub fn start(
        name: &'static str,
        concurrency: usize,
        read_slots: usize,
    ) -> io::Result<NetworkRuntime> {
        let spare_threads = concurrency.max(SPARE_THREADS_MIN) + read_slots;
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(spare_threads)
            .thread_name(name)
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()?;
        let threads = Arc::new(NetworkThreads {
            runtime: runtime.handle().clone(),
            pool: Pool::new(name, runtime, concurrency, spare_threads),
            watchdog: Watchdog::new()?,
            device_waits: AtomicUsize::new(0),
        });
        let network = NetworkRuntime {
            threads,
            stopped: watch::Sender::new(()),
        };
        pool::start(&network.threads)?;
        Ok(network)
    }

    /// Spawns a task that runs on the polling thread, so it must never block. Even a log line can.
    pub fn spawn_nonblocking(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.threads.runtime.spawn(task);
    }

    /// Runs a task that may block on a thread of its own, until it ends or the network threads stop.
    pub fn spawn_on_own_thread(
        &self,
        name: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        spawn_runtime(name, Vec::<Ready<()>>::new(), self.until_stopped(task)).map(drop)
    }

    /// Spawns a task that takes turns with the connections.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        task::spawn(self.threads.clone(), Box::pin(self.until_stopped(task)));
    }

    fn until_stopped<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let mut stopped = self.stopped.subscribe();
        async move {
            tokio::select! {
                () = task => {}
                _ = stopped.changed() => {}
            }
        }
    }

    /// Runs a future on the calling thread. The network threads poll its sockets, timers and signals.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.threads.runtime.block_on(future)
    }

    /// Drops all tasks, and waits at most `timeout` for requests that are being executed.
    pub fn stop(self, timeout: Duration) {
        self.stopped.send_replace(());
        self.threads.pool.stop(timeout);
    }
}

impl Drop for NetworkRuntime {
    fn drop(&mut self) {
        self.threads.pool.stop(Duration::ZERO);
        self.threads.watchdog.stop();
    }
}

impl NetworkThreads {
    /// Finds the blocked threads, and lets other threads do their work. `limit` is the configured number of threads that
    /// may run at a time.
    pub fn check_blocked_threads(self: &Arc<NetworkThreads>, limit: usize) -> ThreadStatus {
        let status = self.watchdog.check();
        pool::set_limit(self, limit, status.blocked);
        status
    }

    pub fn has_device_waits(&self) -> bool {
        self.device_waits.load(Ordering::Relaxed) > 0
    }

    /// For each thread that serves a connection: its API, and for how long the watchdog has seen it blocked.
    pub fn executing(&self) -> Vec<(Option<ApiKey>, Duration)> {
        self.watchdog.executing()
    }

    /// Sleeps between two checks. It ends before `duration_max` if a thread may be blocked.
    /// Returns `false` if the node is stopping.
    pub fn sleep_between_checks(&self, duration_max: Duration) -> bool {
        self.watchdog
            .sleep(duration_max, || self.has_device_waits())
    }
}

/// Spawns the task of a connection. It may block if the caller is a network thread, and is a plain task of the current
/// runtime otherwise.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    match pool::with_current(|thread| thread.threads.clone()) {
        Some(threads) => task::spawn(threads, Box::pin(task)),
        None => drop(tokio::spawn(task)),
    }
}

/// Announces work that may take longer than waking a thread. Another one serves the connections that are ready.
pub fn share_work() {
    pool::with_current(pool::share_work);
}

/// Announces work that takes much longer than waking a thread. Another one also polls the sockets meanwhile.
pub fn hand_over() {
    pool::hand_over();
}

/// Announces that the current task will wake itself, because it has used up its turn. The sockets are polled before its
/// next one.
pub fn end_turn() {
    pool::with_current(pool::request_poll);
}

/// From now on, the current task runs ahead of the others when it is woken. It must do little work.
pub fn mark_urgent() {
    pool::with_current(|thread| thread.is_task_urgent.set(true));
}

/// Records the request that this thread begins, for the thread dump.
pub fn set_current_api(api: ApiKey) {
    pool::with_current(|thread| thread.activity.set_api(api));
}
