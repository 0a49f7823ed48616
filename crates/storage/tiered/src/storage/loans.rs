//! Accounts for the memory that responses hold until they are sent.
//!
//! A response borrows an extent of the cache if it can, so any number of readers of one range cost that range once. A
//! borrowed extent stays in memory after its eviction, and then still counts against the cache's limit.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;

/// The totals of all allocations that responses hold.
pub(super) struct Loans {
    bytes_max: usize,
    bytes: AtomicUsize,
    /// The part of `bytes` that is not in the cache.
    uncached: AtomicUsize,
}

/// One allocation, for as long as any response holds a part of it.
pub(super) struct Loan {
    loans: Arc<Loans>,
    size: usize,
    is_uncached: AtomicBool,
}

struct Borrowed {
    bytes: Bytes,
    _loan: Arc<Loan>,
}

impl Loans {
    pub fn new(bytes_max: usize) -> Arc<Loans> {
        Arc::new(Loans {
            bytes_max,
            bytes: AtomicUsize::new(0),
            uncached: AtomicUsize::new(0),
        })
    }

    /// How many more bytes responses may hold.
    pub fn available(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes.load(Relaxed))
    }

    /// The bytes that responses take from the cache's limit. Slow readers never take all of it.
    pub fn charged(&self) -> usize {
        self.uncached.load(Relaxed).min(self.bytes_max)
    }

    /// Opens a loan for an allocation of `size` bytes of which a response needs only `bytes`, unless that takes too
    /// much of the limit. Small slices may hold large allocations only while half of the limit stays available.
    pub fn open_for_slice(self: &Arc<Self>, bytes: usize, size: usize) -> Option<Arc<Loan>> {
        let reserve = if bytes < size / 8 {
            self.bytes_max / 2
        } else {
            0
        };
        (bytes == size || size + reserve <= self.available()).then(|| self.open(size))
    }

    /// Returns a copy of `bytes` that is counted until it is dropped.
    pub fn copy(self: &Arc<Self>, bytes: &[u8]) -> Bytes {
        let loan = self.open(bytes.len());
        loan.mark_uncached();
        loan.attach(Bytes::copy_from_slice(bytes))
    }

    fn open(self: &Arc<Self>, size: usize) -> Arc<Loan> {
        self.bytes.fetch_add(size, Relaxed);
        Arc::new(Loan {
            loans: self.clone(),
            size,
            is_uncached: AtomicBool::new(false),
        })
    }
}

impl Loan {
    pub fn mark_uncached(&self) {
        if !self.is_uncached.swap(true, Relaxed) {
            self.loans.uncached.fetch_add(self.size, Relaxed);
        }
    }

    /// Returns the same bytes, which keep this loan open.
    pub fn attach(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Borrowed { bytes, _loan: self })
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.loans.bytes.fetch_sub(self.size, Relaxed);
        if *self.is_uncached.get_mut() {
            self.loans.uncached.fetch_sub(self.size, Relaxed);
        }
    }
}

impl AsRef<[u8]> for Borrowed {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
