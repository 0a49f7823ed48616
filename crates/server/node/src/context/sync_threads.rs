//! The threads that run the syncs of `flush.messages`. Each log directory has its own queue and threads, so a slow
//! device delays no other. Threads start when syncs are queued, and exit when they are idle.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use milena_base::TopicIdPartition;
use milena_broker::mailbox::{Action, Outbox};
use milena_broker::monitoring::{DiskUse, WorkLabel};
use milena_broker::storage::{DirIndex, LogSync};

use super::NodeContext;
use crate::os::{platform, thread};

/// The maximum number of concurrent syncs in one log directory.
const THREADS_PER_DIR_MAX: usize = 64;
/// An idle thread exits after this time.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A network thread keeps its connections during a sync if the previous one took less than this.
const FAST_SYNC_MAX: Duration = Duration::from_micros(500);
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) struct SyncThreads {
    pools: Vec<DirPool>,
}

#[derive(Default)]
struct DirPool {
    state: Mutex<PoolState>,
    has_work: Condvar,
    /// The number of syncs in progress, including one on a connection's thread.
    running_syncs: AtomicUsize,
    was_last_sync_fast: AtomicBool,
}

#[derive(Default)]
struct PoolState {
    queue: VecDeque<LogSync>,
    threads: usize,
    /// The threads that will take a sync from the queue next: those that are idle or starting.
    available_threads: usize,
    is_stopped: bool,
}

impl SyncThreads {
    pub(super) fn new(dirs: usize) -> SyncThreads {
        SyncThreads {
            pools: (0..dirs).map(|_| DirPool::default()).collect(),
        }
    }
}

impl DirPool {
    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().expect("no panic while held")
    }

    /// Counts one more thread if a queued sync has none, and returns whether the caller has to start it.
    fn reserve_thread(&self) -> bool {
        let mut state = self.state();
        let is_needed =
            state.queue.len() > state.available_threads && state.threads < THREADS_PER_DIR_MAX;
        state.threads += usize::from(is_needed);
        state.available_threads += usize::from(is_needed);
        is_needed
    }

    fn cancel_thread(&self) {
        let mut state = self.state();
        state.threads -= 1;
        state.available_threads -= 1;
    }

    /// Makes the calling thread available again. The next sync of its partition waits behind those of other partitions.
    fn return_thread(&self, next: Option<LogSync>) {
        let mut state = self.state();
        state.available_threads += 1;
        state.queue.extend(next);
    }

    /// The next sync for an available thread, or `None` if the thread has to exit.
    fn next_sync(&self) -> Option<LogSync> {
        let is_idle = |state: &mut PoolState| state.queue.is_empty() && !state.is_stopped;
        let woken = self
            .has_work
            .wait_timeout_while(self.state(), IDLE_THREAD_TIMEOUT, is_idle);
        let (mut state, _) = woken.expect("no panic while held");
        let next = state.queue.pop_front();
        state.available_threads -= 1;
        state.threads -= usize::from(next.is_none());
        next
    }
}

impl NodeContext {
    /// Queues the sync of a partition, unless one is in progress.
    pub fn start_sync(&self, partition: TopicIdPartition) {
        if let Some(sync) = self.broker.waiting.claim_sync(partition) {
            self.queue_sync(sync);
        }
    }

    /// Runs the sync of a partition on the calling network thread, unless its directory has another one in progress.
    /// Returns whether it did.
    ///
    /// Waking a sync thread and then a network thread would take a large part of a lone producer's latency. On a fast
    /// disk, so would handing this thread's connections to another thread.
    pub fn sync_if_alone(&self, partition: TopicIdPartition, out: &mut Outbox) -> bool {
        let Some(sync) = self.broker.waiting.claim_sync(partition) else {
            return false;
        };
        let pool = &self.sync_threads.pools[sync.dir()];
        if pool.running_syncs.load(Ordering::Relaxed) > 0 {
            self.queue_sync(sync);
            return false;
        }
        let next = if pool.was_last_sync_fast.load(Ordering::Relaxed) {
            self.execute_sync(sync, out)
        } else {
            milena_disk::run_blocking(|| self.execute_sync(sync, out))
        };
        if let Some(next) = next {
            self.queue_sync(next);
        }
        true
    }

    /// Starts the threads that could not be started earlier. Fails the queued syncs of an offline directory, because
    /// its threads may be blocked forever.
    pub fn check_sync_queues(&self) {
        let dirs = &self.broker.partitions.dirs;
        for (dir, pool) in dirs.indexes().zip(&self.sync_threads.pools) {
            if dirs.get(dir).is_offline() {
                let queued = std::mem::take(&mut pool.state().queue);
                let mut out = Outbox::default();
                let abandon = |sync| self.broker.waiting.abandon_sync(sync, &mut out);
                let moved = queued.into_iter().filter_map(abandon);
                moved.for_each(|sync| self.queue_sync(sync));
                self.deliver_outbox(&mut out);
            }
            self.start_sync_threads(dir);
        }
    }

    /// Ends a directory's threads, and waits until its logs can be closed. No further sync begins during a shutdown,
    /// and the logs in an unresponsive directory are not closed.
    pub fn stop_sync_threads(&self, dir: DirIndex) {
        let pool = &self.sync_threads.pools[dir];
        pool.state().is_stopped = true;
        pool.has_work.notify_all();
        let health = &self.broker.partitions.dirs.get(dir).health;
        while pool.running_syncs.load(Ordering::SeqCst) > 0 && !health.is_stalled() {
            std::thread::sleep(SHUTDOWN_POLL_INTERVAL);
        }
    }

    fn queue_sync(&self, sync: LogSync) {
        let dir = sync.dir();
        let pool = &self.sync_threads.pools[dir];
        pool.state().queue.push_back(sync);
        pool.has_work.notify_one();
        if !thread::has_low_priority() {
            self.start_sync_threads(dir);
        }
    }

    fn start_sync_threads(&self, dir: DirIndex) {
        let pool = &self.sync_threads.pools[dir];
        while pool.reserve_thread() {
            let spawn = |node: Arc<NodeContext>| {
                thread::try_spawn("sync", move || {
                    node.guard("sync", || node.run_sync_thread(dir))
                })
                .ok()
            };
            if self.to_arc().and_then(spawn).is_none() {
                return pool.cancel_thread();
            }
        }
    }

    fn run_sync_thread(&self, dir: DirIndex) {
        // A sync wakes its thread several times, and each time would interrupt a thread that serves clients.
        platform::disable_wakeup_preemption();
        let pool = &self.sync_threads.pools[dir];
        let mut out = Outbox::default();
        let activities = &self.broker.view.counts.activities;
        let name = format!("sync Directory({dir})");
        let activity = activities.register_temporary(&name, DiskUse::Directory(dir));
        while let Some(sync) = pool.next_sync() {
            activity.begin_step(WorkLabel::of(&format_args!("Sync")), self.clock.mono());
            let mut next = self.execute_sync(sync, &mut out);
            activity.end_step(self.clock.mono());
            if let Some(moved) = next.take_if(|next| next.dir() != dir) {
                self.queue_sync(moved);
            }
            // A response may cause the next request at once, which must not start another thread.
            pool.return_thread(next);
            self.deliver_outbox(&mut out);
        }
    }

    /// Returns the next sync of the partition, if records were appended meanwhile.
    fn execute_sync(&self, sync: LogSync, out: &mut Outbox) -> Option<LogSync> {
        let pool = &self.sync_threads.pools[sync.dir()];
        pool.running_syncs.fetch_add(1, Ordering::SeqCst);
        let started_at = Instant::now();
        let execute = || {
            self.broker
                .waiting
                .execute_sync(sync, self.clock.now(), out)
        };
        let result = catch_unwind(AssertUnwindSafe(execute));
        let is_fast = started_at.elapsed() < FAST_SYNC_MAX;
        pool.was_last_sync_fast.store(is_fast, Ordering::Relaxed);
        pool.running_syncs.fetch_sub(1, Ordering::SeqCst);
        result.unwrap_or_else(|_| {
            out.post(Action::Halt("a sync broke an invariant".into()));
            None
        })
    }
}
