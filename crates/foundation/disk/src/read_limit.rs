//! Limits the threads that wait for one device. A read from a device that hangs cannot be cancelled, so without a limit
//! each further client of that device would block another thread.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::blocking::{run_blocking, without_blocking};

/// The wait for a free slot on a busy device.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(10);
/// The wait before another attempt on a device whose reads hang.
pub const HUNG_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The slots for the reads of one device that may block.
#[derive(Debug)]
pub struct ReadLimit {
    /// Each number grows by one when a read begins and when it ends, so it is odd while its slot is in use.
    slots: Box<[AtomicU64]>,
    is_hung: AtomicBool,
    /// The threads in [`ReadLimit::run_unless_hung`] that wait for a slot.
    waiters: AtomicUsize,
    wait_lock: Mutex<()>,
    has_changed: Condvar,
}

/// A slot of a [`ReadLimit`], which is in use until this is dropped.
#[derive(Debug)]
pub struct ReadSlot<'a> {
    limit: &'a ReadLimit,
    count: &'a AtomicU64,
}

impl Drop for ReadSlot<'_> {
    fn drop(&mut self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.limit.wake_waiters();
    }
}

impl ReadLimit {
    pub fn new(slots: usize) -> ReadLimit {
        ReadLimit {
            slots: (0..slots).map(|_| AtomicU64::new(0)).collect(),
            is_hung: AtomicBool::new(false),
            waiters: AtomicUsize::new(0),
            wait_lock: Mutex::new(()),
            has_changed: Condvar::new(),
        }
    }

    pub fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// With this many slots in use, the others are left to callers that cannot wait in a queue.
    pub fn busy_slot_count(&self) -> usize {
        self.slot_count().div_ceil(2)
    }

    /// Takes a slot, unless all are in use.
    pub fn try_begin(&self) -> Option<ReadSlot<'_>> {
        self.try_begin_from(0)
    }

    /// Takes a slot to send many records to a consumer. If the page cache cannot be checked, every read needs a slot, so
    /// these leave a quarter to followers, lookups and small responses.
    pub fn try_begin_bulk(&self) -> Option<ReadSlot<'_>> {
        self.try_begin_from(self.slot_count() / 4)
    }

    fn try_begin_from(&self, first_slot: usize) -> Option<ReadSlot<'_>> {
        let begin = |count: u64| count.is_multiple_of(2).then_some(count + 1);
        let mut slots = self.slots[first_slot..].iter();
        let taken = slots.find(|slot| {
            slot.try_update(Ordering::SeqCst, Ordering::SeqCst, begin)
                .is_ok()
        });
        taken.map(|count| ReadSlot { limit: self, count })
    }

    /// Runs `read` from the page cache, and if that is not enough, again with a slot. Returns `None` if there is none.
    /// A call of `read` that fails must have no effect.
    pub fn run<T, E>(&self, mut read: impl FnMut() -> Result<T, E>) -> Option<Result<T, E>> {
        without_blocking(&mut read).or_else(|| {
            let _slot = self.try_begin()?;
            Some(read())
        })
    }

    /// Like [`ReadLimit::run`], for a caller that can wait in a queue instead ([`ReadLimit::busy_slot_count`]).
    pub fn run_unless_busy<T, E>(
        &self,
        mut read: impl FnMut() -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        without_blocking(&mut read).or_else(|| {
            let _slot = self.try_begin()?;
            (self.reads_in_progress().count() <= self.busy_slot_count()).then(read)
        })
    }

    /// Like [`ReadLimit::run`], for a caller that cannot try again later. It waits for a slot, and returns
    /// `None` only if the reads hang.
    pub fn run_unless_hung<T, E>(
        &self,
        mut read: impl FnMut() -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        self.run(&mut read).or_else(|| {
            let _slot = run_blocking(|| self.wait_for_slot())?;
            Some(read())
        })
    }

    fn wait_for_slot(&self) -> Option<ReadSlot<'_>> {
        let mut guard = self
            .wait_lock
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        self.waiters.fetch_add(1, Ordering::SeqCst);
        let mut slot = self.try_begin();
        while slot.is_none() && !self.is_hung() {
            let woken = self.has_changed.wait(guard);
            guard = woken.unwrap_or_else(PoisonError::into_inner);
            slot = self.try_begin();
        }
        self.waiters.fetch_sub(1, Ordering::SeqCst);
        drop(guard);
        slot
    }

    fn wake_waiters(&self) {
        if self.waiters.load(Ordering::SeqCst) > 0 {
            // A waiter holds the lock from its check until it sleeps.
            let _guard = self.wait_lock.lock();
            self.has_changed.notify_all();
        }
    }

    /// Identifies the reads in progress. No later read has the same value.
    pub fn reads_in_progress(&self) -> impl Iterator<Item = (usize, u64)> {
        let counts = self.slots.iter().map(|slot| slot.load(Ordering::Relaxed));
        counts.enumerate().filter(|(_, count)| count % 2 == 1)
    }

    /// Records whether a read has been in progress for so long that no slot is expected to be free soon.
    pub fn set_hung(&self, is_hung: bool) {
        self.is_hung.store(is_hung, Ordering::SeqCst);
        if is_hung {
            self.wake_waiters();
        }
    }

    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::SeqCst)
    }

    /// How long a caller that got no slot should wait before it tries again.
    pub fn retry_delay(&self) -> Duration {
        if self.is_hung() {
            HUNG_RETRY_DELAY
        } else {
            BUSY_RETRY_DELAY
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_reads_leave_a_quarter_of_the_slots() {
        let limit = ReadLimit::new(8);
        let bulk = Vec::from_iter((0..8).filter_map(|_| limit.try_begin_bulk()));
        let others = Vec::from_iter((0..8).filter_map(|_| limit.try_begin()));
        assert_eq!([bulk.len(), others.len()], [6, 2]);
    }
}
