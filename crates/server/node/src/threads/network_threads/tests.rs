use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::task::Poll;
use std::time::Instant;

use tokio::sync::oneshot;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENCY: usize = 2;

fn network() -> NetworkRuntime {
    NetworkRuntime::start("test", CONCURRENCY, 0).expect("a runtime")
}

/// Acts as the thread `watch` until the receiver has a message.
fn watch_until_signal(network: &NetworkRuntime, limit: usize, receiver: &Receiver<()>) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while receiver.recv_timeout(Duration::from_millis(1)).is_err() {
        assert!(Instant::now() < deadline, "timed out");
        network.threads.check_blocked_threads(limit);
    }
}

/// Runs a task that blocks its thread until the returned sender is dropped.
fn block_a_thread(network: &NetworkRuntime) -> Sender<()> {
    let (started, has_started) = channel();
    let (blocker, released) = channel();
    network.spawn(async move {
        started.send(()).expect("the test waits");
        let _ = released.recv();
    });
    watch_until_signal(network, CONCURRENCY, &has_started);
    blocker
}

/// Spawns a task that signals after a timer, which fires only if a thread polls.
fn signal_after_timer(network: &NetworkRuntime) -> Receiver<()> {
    let (done, is_done) = channel();
    network.spawn(async move {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let _ = done.send(());
    });
    is_done
}

#[test]
fn tasks_run_while_more_threads_are_blocked_than_the_limit() {
    let network = network();
    for _ in 0..20 {
        let blockers: Vec<_> = (0..SPARE_THREADS_MIN)
            .map(|_| block_a_thread(&network))
            .collect();
        watch_until_signal(&network, CONCURRENCY, &signal_after_timer(&network));
        drop(blockers);
    }
}

#[test]
fn a_blocked_thread_ends_the_sleep_between_checks() {
    let network = network();
    let threads = network.threads.clone();
    std::thread::spawn(move || {
        while threads.sleep_between_checks(100 * TEST_TIMEOUT) {
            threads.check_blocked_threads(1);
        }
    });
    pool::set_limit(&network.threads, 1, 0);
    for pause_ms in [100, 0, 10, 20, 30, 100] {
        std::thread::sleep(Duration::from_millis(pause_ms));
        let (_blocker, released) = channel::<()>();
        network.spawn(async move {
            let _ = released.recv();
        });
        let result = signal_after_timer(&network).recv_timeout(TEST_TIMEOUT);
        result.expect("the blocked thread is replaced");
    }
}

#[test]
fn timers_fire_while_all_threads_that_may_run_are_blocked() {
    let network = network();
    let _blockers: Vec<_> = (0..CONCURRENCY + SPARE_THREADS_MIN)
        .map(|_| block_a_thread(&network))
        .collect();
    let (done, is_done) = channel();
    network.spawn_nonblocking(async move {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let _ = done.send(());
    });
    watch_until_signal(&network, CONCURRENCY, &is_done);
}

#[test]
fn as_many_tasks_run_at_a_time_as_the_limit_allows() {
    let network = network();
    for limit in [2 * CONCURRENCY, 1, CONCURRENCY] {
        let threads = &network.threads;
        pool::set_limit(threads, limit, 0);
        let running = Arc::new(AtomicUsize::new(0));
        let running_max = Arc::new(AtomicUsize::new(0));
        let (done, all_done) = channel::<()>();
        for _ in 0..50 {
            let running = running.clone();
            let running_max = running_max.clone();
            let done = done.clone();
            network.spawn(async move {
                running_max.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                let deadline = Instant::now() + TEST_TIMEOUT;
                while running_max.load(Ordering::SeqCst) < limit && Instant::now() < deadline {
                    share_work();
                    std::thread::sleep(Duration::from_millis(1));
                }
                std::thread::sleep(Duration::from_millis(1));
                running.fetch_sub(1, Ordering::SeqCst);
                drop(done);
            });
        }
        drop(done);
        let result = all_done.recv_timeout(TEST_TIMEOUT);
        assert_eq!(result, Err(RecvTimeoutError::Disconnected));
        assert_eq!(running_max.load(Ordering::SeqCst), limit);
    }
}

#[test]
fn a_task_that_a_blocked_thread_has_woken_runs() {
    let network = network();
    let (waiting, is_waiting) = channel();
    let (done, is_done) = channel();
    let (wake, woken) = oneshot::channel();
    let (_blocker, released) = channel::<()>();
    network.spawn(async move {
        waiting.send(()).expect("the test waits");
        let _ = woken.await;
        let _ = done.send(());
    });
    watch_until_signal(&network, CONCURRENCY, &is_waiting);
    network.spawn(async move {
        let _ = wake.send(());
        let _ = released.recv();
    });
    watch_until_signal(&network, CONCURRENCY, &is_done);
}

#[test]
fn a_thread_that_waits_for_a_device_is_replaced_at_once() {
    let network = network();
    let (started, has_started) = channel();
    let mut blockers = Vec::new();
    for _ in 0..2 * CONCURRENCY + 1 {
        let started = started.clone();
        let (blocker, released) = channel::<()>();
        blockers.push(blocker);
        network.spawn(async move {
            milena_disk::run_blocking(|| {
                started.send(()).expect("the test waits");
                let _ = released.recv();
            });
        });
        let result = has_started.recv_timeout(TEST_TIMEOUT);
        result.expect("a thread is free");
    }
    let result = signal_after_timer(&network).recv_timeout(TEST_TIMEOUT);
    result.expect("a thread polls");
}

#[test]
fn tasks_that_never_wait_do_not_starve_the_timers() {
    let network = network();
    let is_over = Arc::new(AtomicBool::new(false));
    for _ in 0..2 * CONCURRENCY {
        let is_over = is_over.clone();
        let spin = poll_fn(move |context| {
            if is_over.load(Ordering::SeqCst) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        });
        network.spawn(spin);
    }
    let result = signal_after_timer(&network).recv_timeout(TEST_TIMEOUT);
    is_over.store(true, Ordering::SeqCst);
    result.expect("a thread polls");
}

#[test]
fn no_wake_up_from_another_thread_is_lost() {
    let network = network();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let (requests, mut incoming) = tokio::sync::mpsc::unbounded_channel();
            let (respond, responses) = channel();
            network.spawn(async move {
                while let Some(number) = incoming.recv().await {
                    let _ = respond.send(number);
                }
            });
            scope.spawn(move || {
                for number in 0..2000 {
                    requests.send(number).expect("the task is alive");
                    assert_eq!(responses.recv_timeout(TEST_TIMEOUT), Ok(number));
                }
            });
        }
    });
}

#[test]
fn a_panic_ends_only_its_task() {
    let network = network();
    for _ in 0..2 * CONCURRENCY {
        let (alive, is_alive) = channel::<()>();
        network.spawn(async move {
            let _alive = alive;
            panic!("a handler has failed");
        });
        let result = is_alive.recv_timeout(TEST_TIMEOUT);
        assert_eq!(result, Err(RecvTimeoutError::Disconnected));
    }
}

#[test]
fn stopping_drops_the_waiting_tasks_although_a_thread_is_blocked() {
    let network = network();
    let _blocker = block_a_thread(&network);
    let (alive, is_alive) = channel();
    let connection = async move {
        let mut timer = std::pin::pin!(tokio::time::sleep(100 * TEST_TIMEOUT));
        let waits = poll_fn(|context| {
            let poll = timer.as_mut().poll(context);
            let _ = alive.send(());
            poll
        });
        waits.await;
    };
    task::spawn(network.threads.clone(), Box::pin(connection));
    watch_until_signal(&network, CONCURRENCY, &is_alive);
    let deadline = Instant::now() + TEST_TIMEOUT;
    while network.threads.executing().len() > 1 {
        assert!(Instant::now() < deadline, "the task does not wait");
        std::thread::yield_now();
    }
    network.stop(Duration::from_millis(100));
    let result = is_alive.recv_timeout(TEST_TIMEOUT);
    assert_eq!(result, Err(RecvTimeoutError::Disconnected));
}

#[test]
fn an_urgent_task_runs_ahead_of_those_that_were_woken_earlier() {
    let network = NetworkRuntime::start("test", 1, 0).expect("a runtime");
    let (ran, order) = channel();
    let (wake, woken) = oneshot::channel();
    let urgent = ran.clone();
    network.spawn(async move {
        mark_urgent();
        urgent.send("waiting").expect("the test waits");
        let _ = woken.await;
        urgent.send("urgent").expect("the test waits");
    });
    assert_eq!(order.recv_timeout(TEST_TIMEOUT), Ok("waiting"));
    network.spawn(async move {
        spawn(async move { ran.send("ordinary").expect("the test waits") });
        wake.send(()).expect("the urgent task waits");
    });
    assert_eq!(order.recv_timeout(TEST_TIMEOUT), Ok("urgent"));
    assert_eq!(order.recv_timeout(TEST_TIMEOUT), Ok("ordinary"));
}
