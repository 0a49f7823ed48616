//! The threads that serve clients. A request is executed on the thread that has read it, and may block that thread
//! without warning: an append waits for a device that hangs, or a batch takes long to decompress. Three rules keep the
//! other connections served, and they rely only on tokio's documented behavior.
//!
//! 1. Executing requests takes a permit. There is one for each core (or as configured), and the runtime has one
//!    worker more. So one worker is always free to poll sockets and timers.
//! 2. The thread `watch` adds a permit for each blocked thread. If all workers but one are executing requests, further
//!    requests run in [`block_in_place`], which moves the worker to another thread.
//! 3. If a thread stays blocked, all tasks are spawned again, since one may be stuck in its worker ([`crate::threads::respawn`]).

use std::cell::{Cell, OnceCell};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use milena_protocol::ApiKey;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;
use tokio::task::{block_in_place, spawn_blocking};

use crate::threads::CHECK_INTERVAL;
use crate::threads::respawn::RespawnableTasks;

const STACK_BYTES: usize = 1024 * 1024;
/// Even with few cores, this many blocked threads are replaced, and this many responses may read from a device at once.
const SPARE_THREADS_MIN: usize = 8;
/// Tasks are respawned when a thread is blocked for this many checks, which is half a second. That polls every
/// connection, so merely slow requests should not trigger it.
const RESPAWN_AFTER_CHECKS: u32 = 25;

thread_local! {
    /// Empty on threads of other runtimes.
    static THREAD_ACTIVITY: OnceCell<Arc<ThreadActivity>> = const { OnceCell::new() };
    static HAS_PERMIT: Cell<bool> = const { Cell::new(false) };
}

/// The runtime of the network threads.
pub struct NetworkRuntime {
    pub runtime: Runtime,
    pub threads: Arc<NetworkThreads>,
    _watchdog_guard: WatchdogStopGuard,
}

struct WatchdogStopGuard(Arc<NetworkThreads>);

impl Drop for WatchdogStopGuard {
    fn drop(&mut self) {
        self.0.state().has_stopped = true;
        self.0.watchdog_wakeup.notify_all();
    }
}

impl NetworkRuntime {
    /// Starts a runtime that executes the requests of `concurrency` connections at a time.
    pub fn start(name: &str, concurrency: usize) -> io::Result<NetworkRuntime> {
        let spare_threads = concurrency.max(SPARE_THREADS_MIN);
        let threads = Arc::new(NetworkThreads {
            concurrency,
            spare_threads,
            permits: Semaphore::new(concurrency),
            revoked_permits: AtomicUsize::new(0),
            busy_workers: AtomicUsize::new(0),
            uncached_read_permits: Arc::new(Semaphore::new(spare_threads)),
            tasks: RespawnableTasks::default(),
            state: Mutex::new(WatchdogState {
                threads: Vec::new(),
                limit: concurrency,
                permits: concurrency,
                has_stopped: false,
            }),
            is_watchdog_asleep: AtomicBool::new(false),
            watchdog_wakeup: Condvar::new(),
        });
        let watched = threads.clone();
        let runtime = Builder::new_multi_thread()
            .worker_threads(concurrency + 1)
            // For blocked requests, cold reads of responses, handlers that wait for a device, and a raised limit.
            .max_blocking_threads(3 * spare_threads + concurrency)
            .thread_name(name)
            .thread_stack_size(STACK_BYTES)
            .on_thread_start(move || {
                watched.register_current_thread();
                milena_disk::set_blocking_hook(wait_for_device);
            })
            .enable_all()
            .build()?;
        Ok(NetworkRuntime {
            runtime,
            _watchdog_guard: WatchdogStopGuard(threads.clone()),
            threads,
        })
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.threads.tasks.spawn(self.runtime.handle(), task);
    }

    /// Drops all tasks, and waits at most `timeout` for requests that are being executed.
    pub fn stop(self, timeout: Duration) {
        self.runtime.shutdown_timeout(timeout);
    }
}

fn current_network_threads() -> Option<Arc<NetworkThreads>> {
    THREAD_ACTIVITY.with(|cell| cell.get().map(|cell| cell.threads.clone()))
}

/// Spawns a task on the current runtime. On a network thread, it is one that can be spawned again.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    match current_network_threads() {
        Some(threads) => threads.tasks.spawn(&Handle::current(), task),
        None => drop(tokio::spawn(task)),
    }
}

/// Runs `run_requests`, which may block the thread. On a network thread, this waits for a permit first.
pub async fn execute(run_requests: impl FnOnce()) {
    let without_permit = THREAD_ACTIVITY.with(|cell| {
        let threads = &cell.get()?.threads;
        let acquired = threads.permits.try_acquire().map(|permit| permit.forget());
        acquired.is_err().then(|| threads.clone())
    });
    if let Some(threads) = without_permit {
        let permit = threads.permits.acquire().await;
        permit.expect("the semaphore is never closed").forget();
    }
    THREAD_ACTIVITY.with(|cell| match cell.get() {
        Some(activity) => activity.run(run_requests),
        None => run_requests(),
    });
}

/// Records the request that this thread begins, for the thread dump.
pub fn set_current_api(api: ApiKey) {
    THREAD_ACTIVITY.with(|cell| {
        if let Some(activity) = cell.get() {
            activity.api_key.store(api.code(), Ordering::Relaxed);
        }
    });
}

/// Runs `read`, which waits for a device, on another thread.
pub async fn read_uncached(read: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let permit = match current_network_threads() {
        Some(threads) => threads
            .uncached_read_permits
            .clone()
            .acquire_owned()
            .await
            .ok(),
        None => None,
    };
    let reading = spawn_blocking(move || {
        read();
        drop(permit);
    });
    reading.await.map_err(io::Error::other)
}

/// Blocks on a device, after handing the permit and the worker to other connections.
fn wait_for_device(wait: &mut dyn FnMut()) {
    THREAD_ACTIVITY.with(|cell| {
        let Some(activity) = cell.get().filter(|activity| activity.is_busy()) else {
            return block_in_place(wait);
        };
        activity.return_permit();
        activity.toggle_busy();
        block_in_place(wait);
        activity.toggle_busy();
    });
}

/// Whether a network thread executes requests.
struct ThreadActivity {
    /// Grows by one when an execution begins and when it ends, so it is odd while the thread is busy.
    transition_count: AtomicU64,
    /// The API of its latest request, or −1.
    api_key: AtomicI16,
    threads: Arc<NetworkThreads>,
}

/// Ends an execution when it is dropped, also after a panic.
struct ExecutionGuard<'a> {
    activity: &'a ThreadActivity,
    is_on_worker: bool,
}

impl Drop for ExecutionGuard<'_> {
    fn drop(&mut self) {
        if self.is_on_worker {
            let busy_workers = &self.activity.threads.busy_workers;
            busy_workers.fetch_sub(1, Ordering::Release);
        }
        if self.activity.is_busy() {
            self.activity.toggle_busy();
        }
        self.activity.return_permit();
    }
}

impl ThreadActivity {
    /// The caller has taken a permit, which this returns.
    fn run(&self, run_requests: impl FnOnce()) {
        let threads = &self.threads;
        HAS_PERMIT.set(true);
        self.toggle_busy();
        let increment = |count| (count < threads.concurrency).then_some(count + 1);
        let reserved_worker =
            (threads.busy_workers).fetch_update(Ordering::AcqRel, Ordering::Acquire, increment);
        let execution = ExecutionGuard {
            activity: self,
            is_on_worker: reserved_worker.is_ok(),
        };
        if execution.is_on_worker {
            run_requests();
        } else {
            block_in_place(run_requests);
        }
    }

    fn return_permit(&self) {
        let decrement = |count: usize| count.checked_sub(1);
        let revoked = &self.threads.revoked_permits;
        if HAS_PERMIT.replace(false)
            && (revoked.fetch_update(Ordering::AcqRel, Ordering::Acquire, decrement)).is_err()
        {
            self.threads.permits.add_permits(1);
        }
    }

    /// Only the thread itself calls this.
    fn toggle_busy(&self) {
        let next = self.transition_count.load(Ordering::Relaxed) + 1;
        self.transition_count.store(next, Ordering::Relaxed);
        if self.threads.is_watchdog_asleep.load(Ordering::Relaxed) {
            self.threads.wake_watchdog();
        }
    }

    fn is_busy(&self) -> bool {
        self.transition_count.load(Ordering::Relaxed) % 2 == 1
    }
}

struct WatchedThread {
    activity: Weak<ThreadActivity>,
    last_count: u64,
    /// The number of consecutive checks that found the thread in the same execution.
    blocked_checks: u32,
}

struct WatchdogState {
    threads: Vec<WatchedThread>,
    /// The configured number of permits.
    limit: usize,
    /// All permits, including those that were added for blocked threads.
    permits: usize,
    has_stopped: bool,
}

/// The state that the network threads share with the thread `watch`.
pub struct NetworkThreads {
    concurrency: usize,
    /// At most this many permits are added.
    spare_threads: usize,
    permits: Semaphore,
    /// Added permits that are no longer needed, but still in use. They are not returned to the semaphore.
    revoked_permits: AtomicUsize,
    /// Number of workers that execute requests outside of `block_in_place`; at most `concurrency`.
    busy_workers: AtomicUsize,
    uncached_read_permits: Arc<Semaphore>,
    tasks: RespawnableTasks,
    state: Mutex<WatchdogState>,
    /// The thread `watch` sleeps until a request begins.
    is_watchdog_asleep: AtomicBool,
    watchdog_wakeup: Condvar,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadStatus {
    /// Whether a request is executing or was executed since the last check.
    pub is_busy: bool,
    /// The number of threads that are in the same execution as at the last check.
    pub blocked: usize,
}

impl NetworkThreads {
    fn state(&self) -> MutexGuard<'_, WatchdogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn register_current_thread(self: &Arc<NetworkThreads>) {
        let activity = Arc::new(ThreadActivity {
            transition_count: AtomicU64::new(0),
            api_key: AtomicI16::new(-1),
            threads: self.clone(),
        });
        self.state().threads.push(WatchedThread {
            activity: Arc::downgrade(&activity),
            last_count: 0,
            blocked_checks: 0,
        });
        THREAD_ACTIVITY.with(|cell| _ = cell.set(activity));
    }

    /// Sets the number of permits, which the next [`NetworkThreads::check_blocked_threads`] applies. Requests beyond the number of
    /// workers run in [`block_in_place`].
    pub fn set_limit(&self, limit: usize) {
        self.state().limit = limit;
    }

    /// For each thread that executes a request: its API, and for how long the watchdog has seen it blocked.
    pub fn executing(&self) -> Vec<(Option<ApiKey>, Duration)> {
        let describe = |watched: &WatchedThread| {
            let activity = watched.activity.upgrade().filter(|it| it.is_busy())?;
            let api = ApiKey::from_code(activity.api_key.load(Ordering::Relaxed));
            Some((api, CHECK_INTERVAL * watched.blocked_checks))
        };
        self.state().threads.iter().filter_map(describe).collect()
    }

    /// Finds the blocked threads, and lets other threads do their work. Call this from outside of the runtime.
    pub fn check_blocked_threads(&self, runtime: &Handle) -> ThreadStatus {
        let (mut status, mut needs_respawn) = (ThreadStatus::default(), false);
        let mut state = self.state();
        state.threads.retain_mut(|watched| {
            let Some(activity) = watched.activity.upgrade() else {
                return false;
            };
            let count = activity.transition_count.load(Ordering::Relaxed);
            let (is_busy, has_progressed) = (count % 2 == 1, count != watched.last_count);
            watched.last_count = count;
            status.is_busy |= is_busy || has_progressed;
            if is_busy && !has_progressed {
                status.blocked += 1;
                watched.blocked_checks = watched.blocked_checks.saturating_add(1);
                needs_respawn |= watched.blocked_checks == RESPAWN_AFTER_CHECKS;
            } else {
                watched.blocked_checks = 0;
            }
            true
        });
        let needed = state.limit + status.blocked.min(self.spare_threads);
        let before = std::mem::replace(&mut state.permits, needed);
        drop(state);
        if needed > before {
            self.permits.add_permits(needed - before);
        } else if needed < before {
            let in_use = before - needed - self.permits.forget_permits(before - needed);
            self.revoked_permits.fetch_add(in_use, Ordering::AcqRel);
        }
        if status.blocked > 0 {
            // The blocked worker may have been the one that polled the sockets. A new task wakes an idle one.
            runtime.spawn(async {});
        }
        if needs_respawn {
            self.tasks.respawn_all(runtime);
        }
        status
    }

    /// Sleeps between two checks. With `wakes_on_request`, it also wakes when a thread starts a request. Returns `false`
    /// if the node is stopping.
    pub fn sleep_between_checks(&self, duration: Duration, wakes_on_request: bool) -> bool {
        let state = self.state();
        self.is_watchdog_asleep
            .store(wakes_on_request, Ordering::Relaxed);
        let keeps_sleeping = |state: &mut WatchdogState| {
            !state.has_stopped
                && (!wakes_on_request || self.is_watchdog_asleep.load(Ordering::Relaxed))
        };
        let woken = self
            .watchdog_wakeup
            .wait_timeout_while(state, duration, keeps_sleeping);
        let (state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        self.is_watchdog_asleep.store(false, Ordering::Relaxed);
        !state.has_stopped
    }

    fn wake_watchdog(&self) {
        let _state = self.state();
        self.is_watchdog_asleep.store(false, Ordering::Relaxed);
        self.watchdog_wakeup.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::time::Instant;

    use tokio::sync::oneshot;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(20);
    const CONCURRENCY: usize = 2;

    fn network() -> NetworkRuntime {
        NetworkRuntime::start("test", CONCURRENCY).expect("a runtime")
    }

    /// Acts as the thread `watch` until `condition` is true.
    fn watch_until(
        network: &NetworkRuntime,
        description: &str,
        mut condition: impl FnMut(ThreadStatus) -> bool,
    ) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while !condition(
            network
                .threads
                .check_blocked_threads(network.runtime.handle()),
        ) {
            assert!(Instant::now() < deadline, "timed out: {description}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn wait_for_signal(network: &NetworkRuntime, description: &str, receiver: &Receiver<()>) {
        watch_until(network, description, |_| receiver.try_recv().is_ok());
    }

    /// Executes a request that blocks its thread until the returned sender is dropped.
    fn block_a_thread(network: &NetworkRuntime) -> Sender<()> {
        let ((started, has_started), (blocker, released)) = (channel(), channel());
        network.spawn(execute(move || {
            started.send(()).expect("the test waits");
            let _ = released.recv();
        }));
        wait_for_signal(network, "a request begins", &has_started);
        blocker
    }

    fn permits(network: &NetworkRuntime) -> usize {
        let threads = &network.threads;
        let revoked = threads.revoked_permits.load(Ordering::Acquire);
        threads.permits.available_permits().saturating_sub(revoked)
    }

    #[test]
    fn requests_run_while_more_threads_are_blocked_than_there_are_workers() {
        let network = network();
        for _ in 0..20 {
            let blockers: Vec<_> = (0..SPARE_THREADS_MIN)
                .map(|_| block_a_thread(&network))
                .collect();
            let (done, is_done) = channel();
            network.spawn(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                execute(move || _ = done.send(())).await;
            });
            wait_for_signal(&network, "a timer fires and a request runs", &is_done);
            drop(blockers);
            watch_until(&network, "the added permits are gone", |status| {
                !status.is_busy && permits(&network) == CONCURRENCY
            });
        }
    }

    #[test]
    fn the_number_of_permits_follows_the_limit() {
        let network = network();
        for limit in [2 * CONCURRENCY, 1, CONCURRENCY] {
            network.threads.set_limit(limit);
            network
                .threads
                .check_blocked_threads(network.runtime.handle());
            assert_eq!(permits(&network), limit);
        }
    }

    #[test]
    fn a_task_that_a_blocked_thread_has_woken_runs() {
        let network = network();
        let ((waiting, is_waiting), (done, is_done)) = (channel(), channel());
        let ((wake, woken), (_blocker, released)) = (oneshot::channel(), channel::<()>());
        network.spawn(async move {
            waiting.send(()).expect("the test waits");
            let _ = woken.await;
            let _ = done.send(());
        });
        wait_for_signal(&network, "the task begins", &is_waiting);
        network.spawn(execute(move || {
            let _ = wake.send(());
            let _ = released.recv();
        }));
        wait_for_signal(&network, "the woken task runs", &is_done);
    }

    #[test]
    fn a_thread_that_waits_for_a_device_returns_its_permit_at_once() {
        let network = network();
        let (started, has_started) = channel();
        let mut blockers = Vec::new();
        for _ in 0..2 * CONCURRENCY + 1 {
            let (started, (blocker, released)) = (started.clone(), channel::<()>());
            blockers.push(blocker);
            network.spawn(execute(move || {
                milena_disk::run_blocking(|| {
                    started.send(()).expect("the test waits");
                    let _ = released.recv();
                });
            }));
            has_started
                .recv_timeout(TEST_TIMEOUT)
                .expect("a permit is free");
        }
        network
            .threads
            .check_blocked_threads(network.runtime.handle());
        assert_eq!(
            network
                .threads
                .check_blocked_threads(network.runtime.handle()),
            ThreadStatus::default()
        );
        drop(blockers);
        watch_until(&network, "all workers are free", |status| {
            let busy_workers = network.threads.busy_workers.load(Ordering::Acquire);
            !status.is_busy && busy_workers == 0 && permits(&network) == CONCURRENCY
        });
    }

    #[test]
    fn a_panic_returns_the_permit() {
        let network = network();
        for _ in 0..2 * CONCURRENCY {
            let (alive, is_alive) = channel::<()>();
            network.spawn(execute(move || {
                let _alive = alive;
                panic!("a handler has failed");
            }));
            let result = is_alive.recv_timeout(TEST_TIMEOUT);
            assert_eq!(result, Err(std::sync::mpsc::RecvTimeoutError::Disconnected));
        }
    }
}
