//! Parks a fetch, and completes it.
//!
//! A fetch is rechecked by the thread that has changed one of its partitions, or by the thread that handles deadlines.
//! It first measures whether it can be complete (`progress.rs`), and reads only if so. Those threads also serve other
//! clients, so they read only from memory. A fetch that needs a device joins the *read queue* of that log directory,
//! whose threads may block, and stays parked until its turn.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{HeldBytes, Instant};

use super::{Fetch, ReadAttempt, ReadPass};
use crate::dir_index::DirIndex;
use crate::events::reply::{Outbox, Reply};
use crate::waiting::Waiting;
use crate::waiting::available::AvailableBytes;
use crate::waiting::parked::{DelayedOperation, Parked, ParkedSlot};

/// How long a fetch keeps its place in a read queue after its deadline. If it expired there, the client's next fetch
/// would begin at the back again. Clients time out after 30 s by default.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often such a fetch checks whether the directory still responds.
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The memory of a partition that a parked fetch lists: its key, its parameters and its watch.
const PARTITION_BYTES: usize = 384;
/// A connection may always park one fetch of this size.
pub(in crate::api) const SMALL_FETCH_BYTES_MAX: usize = 16 * 1024;
/// How often a client fetches while there is no memory to park its requests.
pub(in crate::api) const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Fetch {
    /// A fetch outside of a session keeps its own list of partitions, which needs memory of a pool. If that is used up,
    /// the connection executes nothing else meanwhile, and a large fetch does not wait for new records.
    pub(super) fn park(
        self,
        waiting: &Waiting,
        attempt: ReadAttempt,
        mut wait: Duration,
        out: &mut Outbox,
    ) -> Reply {
        let view = &waiting.partitions.view;
        let to = self.caller.to;
        let now = self.caller.now.mono;
        let bytes = self.context.requested().len() * PARTITION_BYTES;
        // Producers wait for followers. One without the permission has received its error already.
        let is_counted = bytes > 0 && !self.client.is_follower();
        let held_bytes = is_counted.then(|| {
            let held = view.pools.parked_fetches.try_hold(bytes)?;
            Some(held.held_by_if_scarce(self.caller.client_id()))
        });
        let lacks_memory = matches!(held_bytes, Some(None));

        if lacks_memory && bytes > SMALL_FETCH_BYTES_MAX {
            wait = wait.min(POLL_INTERVAL);
            if !self.needs_device(&attempt) {
                waiting.delay_reply(to, self.respond(waiting, attempt), now + wait, out);
                return Reply::ParkedBlocking;
            }
        }

        let deadline = now + wait;
        let watch_keys = self.watch_keys(view);
        let parked = ParkedFetch::new(self, &attempt, deadline, held_bytes.flatten());
        let due_at = attempt.high_watermark_due_at.unwrap_or(deadline);
        waiting.park(
            parked,
            Some(to.connection),
            watch_keys,
            due_at.min(deadline),
            out,
        );
        if lacks_memory {
            Reply::ParkedBlocking
        } else {
            Reply::Parked
        }
    }
}

struct ParkedFetch {
    fetch: Fetch,
    deadline: Instant,
    /// Whether the first attempt has skipped a partition.
    needs_device: bool,
    queued: Mutex<Option<QueuedRead>>,
    /// What the fetch has measured (`progress.rs`), or `None` if it reads at each wake-up.
    available: Mutex<Option<AvailableBytes>>,
    _held_bytes: Option<HeldBytes>,
}

/// A fetch's place in the read queue of a log directory.
struct QueuedRead {
    dir: DirIndex,
    /// Whether a thread is reading for the fetch, which then no longer expires. In a long queue, every read would
    /// otherwise begin just before its fetch is overdue, and its result would be discarded.
    has_begun: bool,
    /// Whether an event has occurred that the read may not see.
    was_woken: bool,
}

impl ParkedFetch {
    fn new(
        fetch: Fetch,
        first_attempt: &ReadAttempt,
        deadline: Instant,
        held_bytes: Option<HeldBytes>,
    ) -> ParkedFetch {
        let available = fetch
            .should_measure(first_attempt)
            .then(AvailableBytes::default);
        ParkedFetch {
            fetch,
            available: Mutex::new(available),
            deadline,
            needs_device: first_attempt.skipped.dir.is_some(),
            queued: Mutex::default(),
            _held_bytes: held_bytes,
        }
    }

    fn queued(&self) -> MutexGuard<'_, Option<QueuedRead>> {
        self.queued.lock().expect("no panic while held")
    }

    fn available(&self) -> MutexGuard<'_, Option<AvailableBytes>> {
        self.available.lock().expect("no panic while held")
    }

    /// Whether a measurement proves that a read would not complete the fetch. Once this is false, it stays false.
    fn keeps_waiting(&self, slot: &ParkedSlot<'_>) -> bool {
        let mut available = self.available();
        let Some(bytes) = available.as_mut() else {
            return false;
        };

        let is_due = slot.expired || self.must_fetch_now(slot.waiting);
        if is_due || !self.fetch.lacks_bytes(bytes, slot) {
            *available = None;
        }
        available.is_some()
    }

    /// Whether the follower has been asked for a new fetch since this one arrived (`waiting/follower_wakeups.rs`).
    fn must_fetch_now(&self, waiting: &Waiting) -> bool {
        self.fetch.client.fetch_now_at(waiting) != self.fetch.fetch_now_at
    }

    /// Keeps the fetch in a read queue, or adds it to that of `dir`. Returns false if it does not wait for a read.
    fn await_read(&self, dir: Option<DirIndex>, slot: &ParkedSlot<'_>, out: &mut Outbox) -> bool {
        let mut queued = self.queued();
        let Some(dir) = queued.as_ref().map(|read| read.dir).or(dir) else {
            return false;
        };

        let has_begun = queued.as_ref().is_some_and(|read| read.has_begun);
        let is_overdue = !has_begun && slot.expired_at >= Some(self.deadline + QUEUE_WAIT_MAX);
        if is_overdue || slot.waiting.partitions.read_limits[dir].is_hung() {
            return false;
        }

        let read = QueuedRead {
            dir,
            has_begun,
            was_woken: queued.is_some(),
        };
        if queued.replace(read).is_none() {
            slot.queue_read(dir, out);
        }
        if let Some(now) = slot.expired_at {
            slot.postpone(now + QUEUE_CHECK_INTERVAL);
        }
        true
    }

    /// Sends the attempt as the response, unless another thread has responded.
    fn complete(&self, slot: &ParkedSlot<'_>, attempt: ReadAttempt, out: &mut Outbox) {
        if !slot.unpark() {
            return;
        }

        let has_ended_early =
            || self.fetch.is_satisfied_by(&attempt) || self.must_fetch_now(slot.waiting);
        if attempt.high_watermark_due_at.is_none() && (slot.expired || !has_ended_early()) {
            let counts = &slot.waiting.partitions.view.counts.waits;
            if attempt.waits_for_remote {
                counts.expired_remote_fetches.increment();
            } else if self.fetch.client.is_follower() {
                counts.expired_follower_fetches.increment();
            } else {
                counts.expired_consumer_fetches.increment();
            }
        }

        let reply = self.fetch.respond(slot.waiting, attempt);
        out.replies.push((self.fetch.caller.to, reply));
    }
}

impl Parked for ParkedFetch {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if self.keeps_waiting(slot) {
            return;
        }

        let fetch = &self.fetch;
        if !fetch.client.is_follower() && self.await_read(None, slot, out) {
            return;
        }

        let attempt = fetch.attempt_read(slot.waiting, ReadPass::Retry, out);
        if self.must_fetch_now(slot.waiting) {
            return self.complete(slot, attempt, out);
        }

        if let Some(due_at) = attempt.high_watermark_due_at
            && !fetch.is_satisfied_by(&attempt)
        {
            slot.expire_by(due_at, out);
        }
        if fetch.needs_device(&attempt) && self.await_read(attempt.skipped.dir, slot, out) {
            return;
        }
        if slot.expired || fetch.is_satisfied_by(&attempt) {
            self.complete(slot, attempt, out);
        }
    }

    fn read_from_device(
        &self,
        slot: &ParkedSlot<'_>,
        dir: DirIndex,
        now: Instant,
        out: &mut Outbox,
    ) {
        let fetch = &self.fetch;
        if let Some(read) = self.queued().as_mut() {
            read.has_begun = true;
        }

        let attempt = fetch.attempt_read(slot.waiting, ReadPass::Device(dir), out);
        if now >= self.deadline || fetch.is_satisfied_by(&attempt) {
            return self.complete(slot, attempt, out);
        }

        let read = self.queued().take();
        if read.is_some_and(|read| read.was_woken) {
            self.try_complete(slot, out);
        }
    }

    fn may_have_missed_event(&self, waiting: &Waiting) -> bool {
        let fetch = &self.fetch;
        // The first measurement covers all partitions, because some may have had records before the fetch was parked.
        let is_measured = self.available().is_some();
        is_measured
            || self.needs_device
            || fetch.wake_count.is_none()
            || fetch.context.wake_count() != fetch.wake_count
            || self.must_fetch_now(waiting)
    }

    fn operation(&self) -> Option<DelayedOperation> {
        Some(DelayedOperation::Fetch)
    }
}
