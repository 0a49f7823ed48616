//! Bounds the memory that many owners hold together.
//!
//! An owner keeps its [`HeldBytes`] beside the data that they stand for, so the count falls however that data is
//! dropped. Nothing waits for a pool: the caller decides what a client sees if it is full.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A count of bytes with a limit. Its clones share the count.
#[derive(Clone, Debug)]
pub struct BytePool {
    used_bytes: Arc<AtomicU64>,
    limit_bytes: u64,
}

/// A part of a [`BytePool`], which is returned when this is dropped.
#[derive(Debug)]
pub struct HeldBytes {
    pool: BytePool,
    bytes: u64,
}

impl BytePool {
    pub fn new(limit_bytes: u64) -> BytePool {
        BytePool {
            used_bytes: Arc::default(),
            limit_bytes,
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// Takes the bytes even beyond the limit, for what cannot be refused.
    pub fn hold(&self, bytes: usize) -> HeldBytes {
        let bytes = bytes as u64;
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        HeldBytes {
            pool: self.clone(),
            bytes,
        }
    }

    /// Fails if the bytes do not fit.
    pub fn try_hold(&self, bytes: usize) -> Option<HeldBytes> {
        let mut held = self.hold(0);
        held.try_resize(bytes).then_some(held)
    }

    /// Fails only if the limit is reached already, so that an item that is larger than the pool gets its turn too.
    pub fn hold_unless_full(&self, bytes: usize) -> Option<HeldBytes> {
        (self.used_bytes() < self.limit_bytes).then(|| self.hold(bytes))
    }
}

impl HeldBytes {
    /// Returns false and changes nothing if the growth does not fit. Shrinking always succeeds.
    #[must_use]
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let resize = |used: u64| {
            let total = used - self.bytes + bytes;
            (total <= self.pool.limit_bytes.max(used)).then_some(total)
        };
        let used_bytes = &self.pool.used_bytes;
        let result = used_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, resize);
        if result.is_ok() {
            self.bytes = bytes;
        }
        result.is_ok()
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.pool
            .used_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_pool_refuses_only_growth() {
        let pool = BytePool::new(100);
        let mut first = pool.try_hold(60).unwrap();
        assert!(pool.try_hold(41).is_none());
        let oversized = pool.hold_unless_full(200).unwrap();
        assert!(pool.hold_unless_full(1).is_none());
        assert!(!first.try_resize(61) && first.try_resize(50));

        drop(oversized);
        assert!(first.try_resize(100));
        drop(first);
        assert_eq!(pool.used_bytes(), 0);
    }
}
