//! Starts blocking work in a process that may have reached its limit of threads. Tokio's own `spawn_blocking` then
//! panics, which halts a node.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use milena_base::{LogLimit, WhenFull};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::warn;

const NO_THREAD: &str = "cannot start a thread: check the limits pids.max of the container, TasksMax of the systemd \
                         unit, and `ulimit -u`";

thread_local! {
    static IS_SPAWNING: Cell<bool> = const { Cell::new(false) };
}

/// Like tokio's `spawn_blocking`, but fails and drops `work` if no thread can run it.
pub fn try_spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    spawn_or_return(work).map_err(|_| io::Error::other(NO_THREAD))
}

/// Returns the result of `work`. Fails if no thread can run it, or if it panics.
pub async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    Ok(try_spawn_blocking(work)?.await?)
}

/// Whether the current panic is one that this module turns into an error, so that a panic hook need not report it.
pub fn is_thread_limit_panic() -> bool {
    IS_SPAWNING.get()
}

/// The error has the work, unless a thread that another caller started has taken it meanwhile.
pub(crate) fn spawn_or_return<T, F>(work: F) -> Result<JoinHandle<T>, Option<F>>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    // Tokio keeps a task queued although it has panicked. The work must not stay there, because it can hold permits.
    let slot = Arc::new(Mutex::new(Some(work)));
    let take = move || slot.lock().expect("no panic while held").take();
    let withdraw = take.clone();
    let task = move || match take() {
        Some(work) => work(),
        None => resume_unwind(Box::new("the work was withdrawn")),
    };
    let runtime = Handle::current();
    IS_SPAWNING.set(true);
    let spawned = catch_unwind(AssertUnwindSafe(|| runtime.spawn_blocking(task)));
    IS_SPAWNING.set(false);
    spawned.map_err(|_| {
        log_limit_reached();
        withdraw()
    })
}

fn log_limit_reached() {
    static FIRST_FAILURE: LazyLock<Instant> = LazyLock::new(Instant::now);
    static LIMIT: LazyLock<LogLimit<()>> = LazyLock::new(|| LogLimit::new(1, WhenFull::Log));
    let now = milena_base::Instant::ZERO + FIRST_FAILURE.elapsed();
    if let Some(count) = LIMIT.count((), now) {
        warn!(count, "{NO_THREAD}");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn without_a_thread_only_the_attempt_fails() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        // No address space has room for such a stack.
        builder.enable_all().thread_stack_size(1 << 60);
        builder.build().unwrap().block_on(async {
            let permit = Arc::new(());
            let held = permit.clone();
            let error = run_on_thread(move || drop(held)).await.unwrap_err();
            assert!(error.to_string().contains("pids.max"), "{error}");
            assert_eq!(Arc::strong_count(&permit), 1);

            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let connect = |host| crate::connect_tcp(host, port, Duration::MAX);
            assert_eq!(
                connect("localhost").await.unwrap_err().to_string(),
                NO_THREAD
            );
            connect("127.0.0.1").await.unwrap();
        });
    }
}
