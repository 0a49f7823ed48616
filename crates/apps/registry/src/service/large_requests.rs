//! Evaluates the requests that need much memory, one at a time.
//!
//! Parsing a schema of a few megabytes takes over a hundred, so several at once could end the broker that shares the
//! process. Taking turns is not enough: the allocator keeps freed memory for the thread that used it, so the peaks of
//! different threads would still add up. All large requests therefore run on one thread.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::{mpsc, oneshot};

type Job = Box<dyn FnOnce() + Send>;

/// The handle of the thread, which ends when the handle is dropped.
pub struct LargeRequests {
    jobs: mpsc::Sender<Job>,
}

impl LargeRequests {
    pub fn start() -> io::Result<LargeRequests> {
        let (jobs, mut queue) = mpsc::channel::<Job>(1);
        let thread = std::thread::Builder::new().name("schema-large".into());
        thread.spawn(move || {
            while let Some(job) = queue.blocking_recv() {
                // A panic drops the job's sender, which fails only its request.
                let _ = catch_unwind(AssertUnwindSafe(job));
            }
        })?;
        Ok(LargeRequests { jobs })
    }

    /// Runs the work that `prepare` returns. It is called once the work is next, so that waiting requests hold no copies.
    pub async fn run<T, Work>(&self, prepare: impl FnOnce() -> Work) -> io::Result<T>
    where
        T: Send + 'static,
        Work: FnOnce() -> T + Send + 'static,
    {
        let slot = self.jobs.reserve().await.map_err(io::Error::other)?;
        let work = prepare();
        let (sender, result) = oneshot::channel();
        slot.send(Box::new(move || {
            if !sender.is_closed() {
                let _ = sender.send(work());
            }
        }));
        result
            .await
            .map_err(|_| io::Error::other("evaluating the request panicked"))
    }
}
