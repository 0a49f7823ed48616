//! The queue of ready connections, and the roles of the network threads: running a task, polling, or sleeping.
//!
//! Every thread that is not asleep returns to the queue and then to polling, so no event needs a call to be handled.
//! Calling another thread only keeps the events from waiting for the running tasks.

use std::cell::{Cell, OnceCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::NetworkThreads;
use super::activity::ThreadActivity;
use super::sync::{self, Condvar, Mutex, MutexGuard, Runtime, try_spawn, yield_now};
use super::task::Task;
use crate::os::thread::has_low_priority;

/// A running thread leaves this many ready tasks in the queue without calling another thread.
const UNSHARED_TASKS_MAX: usize = 3;
/// Tasks that wake each other never empty the queue, so the sockets are also polled after this many.
const TURNS_BETWEEN_POLLS_MAX: usize = 64;
/// A thread that was started to replace a blocked one exits after it has slept for this long.
const SPARE_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling thread waits for no disk, so it returns the runtime as soon as it is scheduled.
const POLLER_STOP_TIMEOUT: Duration = Duration::from_secs(10);

sync::thread_local! {
    /// Empty on other threads than those of a pool.
    static CURRENT: OnceCell<PoolThread> = const { OnceCell::new() };
}

pub(super) struct PoolThread {
    pub threads: Arc<NetworkThreads>,
    pub activity: Arc<ThreadActivity>,
    is_polling: Cell<bool>,
    /// Set by the running task.
    pub is_task_urgent: Cell<bool>,
}

/// Returns `None` unless the caller is a network thread.
pub(super) fn with_current<T>(body: impl FnOnce(&PoolThread) -> T) -> Option<T> {
    let result = CURRENT.try_with(|current| current.get().map(body));
    result.ok().flatten()
}

pub(super) struct Pool {
    name: &'static str,
    /// At most this many blocked threads are replaced.
    spare_threads: usize,
    state: Mutex<State>,
    called: Condvar,
    /// Signals that a thread has exited.
    exited: Condvar,
}

struct State {
    ready: VecDeque<Arc<Task>>,
    /// `None` while a thread polls.
    runtime: Option<Box<Runtime>>,
    /// Ends the wait of the polling thread. `None` once that thread has been called.
    poller: Option<Waker>,
    turns_since_poll: usize,
    /// The threads that run a task, except those that wait for a device.
    running: usize,
    /// The configured maximum of `running`, and the number of blocked threads by which it is raised.
    limit: usize,
    blocked: usize,
    threads: usize,
    /// The threads that sleep and have not been called.
    sleeping: usize,
    /// The threads that were called, and have not looked for work yet.
    called: usize,
    /// The threads that were started, and have not looked for work yet.
    starting: usize,
    has_stopped: bool,
}

impl State {
    fn has_runnable_task(&self) -> bool {
        !self.ready.is_empty() && self.running < self.limit + self.blocked
    }

    fn has_poller(&self) -> bool {
        self.runtime.is_none()
    }
}

impl Pool {
    pub(super) fn new(
        name: &'static str,
        runtime: Runtime,
        limit: usize,
        spare_threads: usize,
    ) -> Pool {
        let state = State {
            ready: VecDeque::new(),
            runtime: Some(Box::new(runtime)),
            poller: None,
            turns_since_poll: 0,
            running: 0,
            limit,
            blocked: 0,
            threads: 0,
            sleeping: 0,
            called: 0,
            starting: 0,
            has_stopped: false,
        };
        Pool {
            name,
            spare_threads,
            state: Mutex::new(state),
            called: Condvar::new(),
            exited: Condvar::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the threads and drops all tasks. Those that are still running after `timeout` are left to their threads.
    pub(super) fn stop(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        let mut state = self.state();
        if std::mem::replace(&mut state.has_stopped, true) {
            return;
        }
        self.called.notify_all();
        if let Some(poller) = state.poller.take() {
            poller.wake();
        }
        let waited = self
            .exited
            .wait_timeout_while(state, timeout, |state| state.threads > 0);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let is_polling = |state: &mut State| state.has_poller();
        let waited = self
            .exited
            .wait_timeout_while(state, POLLER_STOP_TIMEOUT, is_polling);
        let runtime = waited
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .runtime
            .take();
        if let Some(runtime) = runtime {
            // This wakes every task that waits for a socket or a timer.
            runtime.shutdown_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        while let Some(task) = self.take_ready_task() {
            task.cancel();
        }
    }

    fn take_ready_task(&self) -> Option<Arc<Task>> {
        self.state().ready.pop_front()
    }

    fn poll_runnable_task(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.has_runnable_task() || state.has_stopped {
            return Poll::Ready(());
        }
        state.poller = Some(context.waker().clone());
        Poll::Pending
    }

    /// Polls sockets and timers until a task can run, or once if one can already.
    fn poll_events<'a>(
        &'a self,
        thread: &PoolThread,
        mut state: MutexGuard<'a, State>,
    ) -> MutexGuard<'a, State> {
        let Some(runtime) = state.runtime.take() else {
            return state;
        };
        let has_task = state.has_runnable_task();
        drop(state);
        thread.is_polling.set(true);
        if has_task {
            runtime.block_on(yield_now());
        } else {
            runtime.block_on(poll_fn(|context| self.poll_runnable_task(context)));
        }
        thread.is_polling.set(false);
        let mut state = self.state();
        state.runtime = Some(runtime);
        state.poller = None;
        state.turns_since_poll = 0;
        state
    }

    /// Sleeps until this thread is called. Also returns whether it is still needed.
    fn sleep<'a>(&'a self, mut state: MutexGuard<'a, State>) -> (MutexGuard<'a, State>, bool) {
        state.sleeping += 1;
        let is_spare = state.threads > state.limit + 1;
        let timeout = if is_spare {
            SPARE_IDLE_TIMEOUT
        } else {
            Duration::MAX
        };
        let is_asleep = |state: &mut State| state.called == 0 && !state.has_stopped;
        let woken = self.called.wait_timeout_while(state, timeout, is_asleep);
        let (mut state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        if state.called > 0 {
            state.called -= 1;
            return (state, true);
        }
        state.sleeping -= 1;
        let is_needed = state.threads <= state.limit + 1;
        (state, is_needed)
    }
}

/// Starts the permanent threads: those that may run at a time, and one that polls meanwhile.
pub(super) fn start(threads: &Arc<NetworkThreads>) -> io::Result<()> {
    let mut state = threads.pool.state();
    (0..=state.limit).try_for_each(|_| start_thread(threads, &mut state))
}

fn start_thread(threads: &Arc<NetworkThreads>, state: &mut State) -> io::Result<()> {
    let owned = threads.clone();
    try_spawn(threads.pool.name, move || {
        let _runtime = owned.runtime.enter();
        milena_disk::set_blocking_hook(wait_for_device);
        milena_disk::set_long_work_hook(hand_over);
        CURRENT.with(|current| {
            serve(current.get_or_init(|| PoolThread {
                activity: owned.watchdog.register(),
                threads: owned.clone(),
                is_polling: Cell::new(false),
                is_task_urgent: Cell::new(false),
            }));
        });
    })?;
    state.threads += 1;
    state.starting += 1;
    Ok(())
}

fn serve(thread: &PoolThread) {
    let pool = &thread.threads.pool;
    let mut state = pool.state();
    let mut is_needed = true;
    state.starting -= 1;
    while is_needed && !state.has_stopped {
        let is_poll_due = state.turns_since_poll >= TURNS_BETWEEN_POLLS_MAX;
        if !state.has_poller() && (is_poll_due || !state.has_runnable_task()) {
            state = pool.poll_events(thread, state);
        } else if state.has_runnable_task() {
            state = run_next_task(thread, state);
        } else {
            (state, is_needed) = pool.sleep(state);
        }
    }
    state.threads -= 1;
    pool.exited.notify_all();
}

fn run_next_task<'a>(
    thread: &'a PoolThread,
    mut state: MutexGuard<'a, State>,
) -> MutexGuard<'a, State> {
    let threads = &thread.threads;
    let Some(task) = state.ready.pop_front() else {
        return state;
    };
    state.running += 1;
    let is_alone = state.running == 1 && threads.device_waits.load(Ordering::Relaxed) == 0;
    state.turns_since_poll = state.turns_since_poll.saturating_add(1);
    if state.ready.len() > UNSHARED_TASKS_MAX && state.has_runnable_task() {
        call_thread(threads, state);
    } else {
        drop(state);
    }
    thread.activity.clear_api();
    threads.watchdog.begin_turn(&thread.activity, is_alone);
    let woken_again = task.run();
    thread.activity.end_turn();
    let mut state = threads.pool.state();
    state.running -= 1;
    state.ready.extend(woken_again);
    state
}

/// Makes another thread look for work, unless one is about to. The caller has checked that there is some.
fn call_thread(threads: &Arc<NetworkThreads>, mut state: MutexGuard<'_, State>) {
    let pool = &threads.pool;
    if state.called + state.starting > 0 || state.has_stopped {
        return;
    }
    if state.sleeping > 0 {
        state.sleeping -= 1;
        state.called = 1;
        drop(state);
        pool.called.notify_one();
    } else if state.has_poller() {
        call_poller(state);
    } else if state.threads <= state.limit + 3 * pool.spare_threads && !has_low_priority() {
        // If it cannot be started now, the next check of the thread `watch` tries again.
        let _ = start_thread(threads, &mut state);
    }
}

fn call_poller(mut state: MutexGuard<'_, State>) {
    let poller = state.poller.take();
    drop(state);
    poller.into_iter().for_each(Waker::wake);
}

/// Queues a task that was woken.
pub(super) fn schedule(threads: &Arc<NetworkThreads>, task: Arc<Task>) {
    let own_role = |thread: &PoolThread| {
        Arc::ptr_eq(&thread.threads, threads).then(|| thread.is_polling.get())
    };
    let is_polling = with_current(own_role).flatten();
    let mut state = threads.pool.state();
    if task.is_urgent() {
        state.ready.push_front(task);
    } else {
        state.ready.push_back(task);
    }
    if !state.has_runnable_task() {
        return;
    }
    match is_polling {
        Some(true) => call_poller(state),
        Some(false) if state.ready.len() <= UNSHARED_TASKS_MAX => {}
        // The poller is preferred, because it has run last and its caches are warm.
        None if state.poller.is_some() => call_poller(state),
        Some(false) | None => call_thread(threads, state),
    }
}

pub(super) fn share_work(thread: &PoolThread) {
    let state = thread.threads.pool.state();
    if state.has_runnable_task() {
        call_thread(&thread.threads, state);
    }
}

pub(super) fn hand_over() {
    with_current(|thread| {
        let state = thread.threads.pool.state();
        if state.has_runnable_task() || !state.has_poller() {
            call_thread(&thread.threads, state);
        }
    });
}

/// Has the sockets polled by another thread if one may run, and otherwise before the next turn.
pub(super) fn request_poll(thread: &PoolThread) {
    let mut state = thread.threads.pool.state();
    if state.has_poller() {
        return;
    }
    state.turns_since_poll = TURNS_BETWEEN_POLLS_MAX;
    if state.running < state.limit + state.blocked {
        call_thread(&thread.threads, state);
    }
}

pub(super) fn set_limit(threads: &Arc<NetworkThreads>, limit: usize, blocked: usize) {
    let mut state = threads.pool.state();
    state.limit = limit;
    state.blocked = blocked.min(threads.pool.spare_threads);
    if !state.has_poller() {
        // If each turn takes long, an urgent task would otherwise not be noticed for seconds.
        state.turns_since_poll = TURNS_BETWEEN_POLLS_MAX;
    }
    let lacks_poller = !state.has_poller() && (blocked > 0 || state.running == 0);
    if state.has_runnable_task() || lacks_poller {
        call_thread(threads, state);
    }
}

/// Blocks on a device. Another thread takes this one's place meanwhile.
pub(super) fn wait_for_device(wait: &mut dyn FnMut()) {
    let is_replaced = with_current(|thread| {
        let threads = &thread.threads;
        if !thread.activity.is_busy() {
            return false;
        }
        threads.device_waits.fetch_add(1, Ordering::Relaxed);
        thread.activity.end_turn();
        let mut state = threads.pool.state();
        state.running -= 1;
        if state.has_runnable_task() || !state.has_poller() {
            call_thread(threads, state);
        }
        true
    });
    let _resumes = (is_replaced == Some(true)).then(|| ResumeGuard);
    wait();
}

/// Counts the thread as running again when it is dropped, also after a panic.
struct ResumeGuard;

impl Drop for ResumeGuard {
    fn drop(&mut self) {
        with_current(|thread| {
            thread.threads.device_waits.fetch_sub(1, Ordering::Relaxed);
            thread.threads.pool.state().running += 1;
            thread.threads.watchdog.begin_turn(&thread.activity, false);
        });
    }
}
