//! Starts threads and sets their priority.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::thread::{Builder, JoinHandle};

pub const STACK_BYTES: usize = 1024 * 1024;

thread_local! {
    static HAS_LOW_PRIORITY: Cell<bool> = const { Cell::new(false) };
}

pub fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    try_spawn(name, body).expect("a thread can be started")
}

/// Starts a thread that the node can do without.
pub fn try_spawn(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    let builder = Builder::new().name(name.into()).stack_size(STACK_BYTES);
    builder.spawn(body)
}

/// Runs tasks on a dedicated thread until `main` completes.
pub fn spawn_runtime<F>(
    name: &str,
    background: Vec<F>,
    main: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<JoinHandle<()>>
where
    F: Future<Output = ()> + Send + 'static,
{
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok(spawn(name, move || {
        runtime.block_on(async {
            for task in background {
                tokio::spawn(task);
            }
            // Spawn it as a task: waking a task is free, while waking the future in `block_on` costs a system call.
            let _ = tokio::spawn(main).await;
        });
        runtime.shutdown_background();
    }))
}

/// Runs a task, and calls `on_panic` if it panics. The runtime would only drop it.
pub async fn guard_task(task: impl Future<Output = ()>, on_panic: impl FnOnce()) {
    let mut task = pin!(task);
    let has_panicked = poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context)));
        polled.map_or(Poll::Ready(true), |poll| poll.map(|()| false))
    });
    if has_panicked.await {
        on_panic();
    }
}

/// Lowers this thread's priority.
pub fn lower_priority() {
    HAS_LOW_PRIORITY.set(true);
    super::platform::lower_thread_priority();
}

/// Whether this thread has lowered its priority. The threads that it starts inherit the priority, and cannot raise it.
pub fn has_low_priority() -> bool {
    HAS_LOW_PRIORITY.get()
}
