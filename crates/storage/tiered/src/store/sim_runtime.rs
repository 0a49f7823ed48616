//! A deterministic runtime. Tasks run, and time passes, only when the caller advances it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use milena_base::{Instant, Now, Prng, Timestamp};

use super::{BoxFuture, Runtime, lock};

/// Runs tasks in the order of their creation on the thread that calls [`SimRuntime::advance`].
pub struct SimRuntime {
    state: Arc<Mutex<State>>,
    ready: Arc<Mutex<BTreeSet<u64>>>,
}

struct State {
    now: Now,
    prng: Prng,
    next_id: u64,
    tasks: BTreeMap<u64, BoxFuture<'static, ()>>,
    timers: BTreeMap<(Instant, u64), Waker>,
}

struct TaskWaker {
    id: u64,
    ready: Arc<Mutex<BTreeSet<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.ready).insert(self.id);
    }
}

impl SimRuntime {
    pub fn new(seed: u64, now: Now) -> Arc<SimRuntime> {
        let state = State {
            now,
            prng: Prng::new(seed),
            next_id: 0,
            tasks: BTreeMap::new(),
            timers: BTreeMap::new(),
        };
        Arc::new(SimRuntime {
            state: Arc::new(Mutex::new(state)),
            ready: Arc::default(),
        })
    }

    /// Sets the time, fires the timers that are due, and runs tasks until all of them wait.
    pub fn advance(&self, now: Now) {
        lock(&self.state).now = now;
        loop {
            self.fire_timers();
            let Some(id) = lock(&self.ready).pop_first() else {
                return;
            };
            self.poll(id);
        }
    }

    /// Lets `duration` pass, and runs each timer at its own time.
    pub fn advance_by(&self, duration: Duration) {
        let end = self.now().mono + duration;
        while let Some(deadline) = self.next_deadline().filter(|deadline| *deadline < end) {
            self.advance_to(deadline);
        }
        self.advance_to(end);
    }

    /// When [`SimRuntime::advance`] has work next. It is the current time if a task is ready.
    pub fn next_deadline(&self) -> Option<Instant> {
        let is_ready = !lock(&self.ready).is_empty();
        let state = lock(&self.state);
        if is_ready {
            return Some(state.now.mono);
        }
        state.timers.keys().next().map(|(deadline, _)| *deadline)
    }

    /// Runs a future and all other tasks until the future completes, skipping ahead to each timer.
    ///
    /// # Panics
    ///
    /// If the future waits for something that no task or timer can cause.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        loop {
            let mut context = Context::from_waker(Waker::noop());
            if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
                return output;
            }
            self.advance_to(self.next_deadline().expect("the future waits forever"));
        }
    }

    /// Drops all tasks, as a crash does. Tasks refer to their runtime, so this is also needed to free it.
    pub fn clear(&self) {
        let tasks = std::mem::take(&mut lock(&self.state).tasks);
        drop(tasks);
        lock(&self.state).timers.clear();
        lock(&self.ready).clear();
    }

    fn advance_to(&self, mono: Instant) {
        let before = self.now();
        let mono = mono.max(before.mono);
        let passed = mono.as_millis() - before.mono.as_millis();
        let wall = Timestamp(before.wall.0 + passed as i64);
        self.advance(Now { mono, wall });
    }

    fn fire_timers(&self) {
        let mut state = lock(&self.state);
        let later = (Instant(state.now.mono.0.saturating_add(1)), 0);
        let later = state.timers.split_off(&later);
        let due = std::mem::replace(&mut state.timers, later);
        drop(state);
        due.into_values().for_each(Waker::wake);
    }

    fn poll(&self, id: u64) {
        let Some(mut task) = lock(&self.state).tasks.remove(&id) else {
            return;
        };
        let ready = self.ready.clone();
        let waker = Waker::from(Arc::new(TaskWaker { id, ready }));
        let mut context = Context::from_waker(&waker);
        if task.as_mut().poll(&mut context).is_pending() {
            lock(&self.state).tasks.insert(id, task);
        }
    }

    fn new_id(&self) -> u64 {
        let mut state = lock(&self.state);
        state.next_id += 1;
        state.next_id
    }
}

impl Runtime for SimRuntime {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let id = self.new_id();
        lock(&self.state).tasks.insert(id, task);
        lock(&self.ready).insert(id);
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let state = self.state.clone();
        let id = self.new_id();
        let deadline = self.now().mono + duration;
        Box::pin(poll_fn(move |context| {
            let mut state = lock(&state);
            if state.now.mono >= deadline {
                return Poll::Ready(());
            }
            state.timers.insert((deadline, id), context.waker().clone());
            Poll::Pending
        }))
    }

    fn now(&self) -> Now {
        lock(&self.state).now
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        lock(&self.state).prng.fill(bytes);
    }
}

impl fmt::Debug for SimRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimRuntime")
    }
}
