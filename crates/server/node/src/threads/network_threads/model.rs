//! Runs the scheduler's own code under `shuttle`, which tries many interleavings of its threads and reports a deadlock.
//! There is no thread `watch` here, so nothing makes up for a lost wake-up.

// The scheduler is compiled a second time, and the model does not use all of it.
#[allow(clippy::duplicate_mod, dead_code)]
#[path = "pool.rs"]
mod pool;
#[allow(clippy::duplicate_mod)]
#[path = "task.rs"]
mod task;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use shuttle::sync::mpsc::channel;
use shuttle::thread;

use super::activity::{self, Watchdog};
use sync::Runtime;

const SCHEDULES: usize = 1000;

/// An event loop without sockets, and the threads of `shuttle`.
mod sync {
    use std::future::poll_fn;
    use std::io;
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::Waker;
    use std::time::Duration;

    pub use shuttle::sync::atomic::AtomicU8;
    pub use shuttle::sync::{Condvar, Mutex, MutexGuard};
    pub use shuttle::thread_local;

    #[derive(Default)]
    struct Events {
        ready: Vec<Waker>,
        poller: Option<Waker>,
    }

    #[derive(Clone, Default)]
    pub struct Runtime(Arc<Mutex<Events>>);

    impl Runtime {
        /// Like bytes that arrive on a socket, this wakes a task only once a thread polls.
        pub fn add_event(&self, task: Waker) {
            let mut events = self.0.lock().unwrap();
            events.ready.push(task);
            let poller = events.poller.take();
            drop(events);
            poller.into_iter().for_each(Waker::wake);
        }

        pub fn block_on(&self, future: impl Future<Output = ()>) {
            let mut future = pin!(future);
            shuttle::future::block_on(poll_fn(|context| {
                let mut events = self.0.lock().unwrap();
                events.poller = Some(context.waker().clone());
                let ready = std::mem::take(&mut events.ready);
                drop(events);
                ready.into_iter().for_each(Waker::wake);
                future.as_mut().poll(context)
            }));
        }

        pub fn enter(&self) -> &Runtime {
            self
        }

        pub fn shutdown_timeout(self, _: Duration) {}
    }

    pub async fn yield_now() {}

    pub fn try_spawn(_: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        shuttle::thread::spawn(body);
        Ok(())
    }
}

struct NetworkThreads {
    device_waits: std::sync::atomic::AtomicUsize,
    pool: pool::Pool,
    watchdog: Watchdog,
    runtime: Runtime,
}

fn check(limit: usize, scenario: fn(&Arc<NetworkThreads>)) {
    let run = move || {
        let runtime = Runtime::default();
        let threads = Arc::new(NetworkThreads {
            device_waits: std::sync::atomic::AtomicUsize::new(0),
            pool: pool::Pool::new("model", runtime.clone(), limit, 1),
            watchdog: Watchdog::new().unwrap(),
            runtime,
        });
        pool::start(&threads).unwrap();
        scenario(&threads);
        threads.pool.stop(Duration::from_mins(1));
    };
    let scheduler = shuttle::scheduler::RandomScheduler::new_from_seed(1, SCHEDULES);
    shuttle::Runner::new(scheduler, shuttle::Config::new()).run(run);
}

/// Waits for an event that only a polling thread can deliver.
async fn next_event(runtime: &Runtime) {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        runtime.add_event(context.waker().clone());
        Poll::Pending
    })
    .await;
}

#[test]
fn no_wake_up_is_lost_and_the_limit_holds() {
    check(2, |threads| {
        let running = Arc::new(AtomicUsize::new(0));
        let (done, all_done) = channel();
        for _ in 0..6 {
            let runtime = threads.runtime.clone();
            let running = running.clone();
            let done = done.clone();
            let connection = async move {
                next_event(&runtime).await;
                let others = running.fetch_add(1, Ordering::SeqCst);
                pool::with_current(pool::share_work);
                running.fetch_sub(1, Ordering::SeqCst);
                let (sender, receiver) = tokio::sync::oneshot::channel();
                thread::spawn(move || sender.send(()));
                receiver.await.unwrap();
                done.send(others).unwrap();
            };
            task::spawn(threads.clone(), Box::pin(connection));
        }
        assert!((0..6).all(|_| all_done.recv().unwrap() < 2));
    });
}

/// A request arrives while `long_request` runs, which ends only after the other one was served.
fn serve_beside(threads: &Arc<NetworkThreads>, long_request: fn(&mut dyn FnMut())) {
    let (send_waker, waker) = channel();
    let (served, is_served) = channel();
    let (done, is_done) = channel();
    let mut has_waited = false;
    let other = poll_fn(move |context| {
        if std::mem::replace(&mut has_waited, true) {
            served.send(()).unwrap();
            return Poll::Ready(());
        }
        send_waker.send(context.waker().clone()).unwrap();
        Poll::Pending
    });
    task::spawn(threads.clone(), Box::pin(other));
    let waker = waker.recv().unwrap();
    let runtime = threads.runtime.clone();
    let long = async move {
        next_event(&runtime).await;
        long_request(&mut || {
            runtime.add_event(waker.clone());
            is_served.recv().unwrap();
        });
        done.send(()).unwrap();
    };
    task::spawn(threads.clone(), Box::pin(long));
    is_done.recv().unwrap();
}

#[test]
fn a_long_request_hands_the_polling_over() {
    check(2, |threads| {
        serve_beside(threads, |work| {
            pool::hand_over();
            work();
        });
    });
}

#[test]
fn a_thread_that_waits_for_a_device_is_replaced() {
    check(1, |threads| serve_beside(threads, pool::wait_for_device));
}
