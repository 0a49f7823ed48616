//! The threads of tiered storage.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use futures_util::FutureExt;
use milena_base::Now;
use milena_tiered::store::{BoxFuture, Runtime};
use tokio::runtime::{Builder, Handle};

/// Bounds the CPU time that compression, encryption and TLS can take from clients.
const WORKERS_MAX: usize = 4;
/// Threads that wait for the file store or for name lookups.
const BLOCKING_THREADS_MAX: usize = 16;

type Clock = Box<dyn Fn() -> Now + Send + Sync>;
type PanicHandler = Arc<OnceLock<Box<dyn Fn() + Send + Sync>>>;

pub(crate) struct Threads {
    runtime: Option<tokio::runtime::Runtime>,
    handle: Handle,
    pub on_panic: PanicHandler,
}

impl Threads {
    pub fn start(on_thread_start: fn()) -> io::Result<Threads> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads(cores.clamp(2, WORKERS_MAX))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("remote")
            .on_thread_start(on_thread_start)
            .enable_all()
            .build()?;
        Ok(Threads {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            on_panic: Arc::default(),
        })
    }

    pub fn port(&self, clock: Clock) -> Arc<dyn Runtime> {
        Arc::new(TokioRuntime {
            handle: self.handle.clone(),
            clock,
            on_panic: self.on_panic.clone(),
        })
    }

    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.handle.block_on(future)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

struct TokioRuntime {
    handle: Handle,
    clock: Clock,
    on_panic: PanicHandler,
}

impl Runtime for TokioRuntime {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let on_panic = self.on_panic.clone();
        self.handle.spawn(async move {
            if AssertUnwindSafe(task).catch_unwind().await.is_err()
                && let Some(on_panic) = on_panic.get()
            {
                on_panic();
            }
        });
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration.is_zero() {
            return Box::pin(tokio::task::yield_now());
        }
        let _context = self.handle.enter();
        Box::pin(tokio::time::sleep(duration))
    }

    fn now(&self) -> Now {
        (self.clock)()
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the system provides random bytes");
    }
}

impl fmt::Debug for TokioRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runtime")
    }
}

pub(crate) fn random() -> u64 {
    getrandom::u64().expect("the system provides random bytes")
}
