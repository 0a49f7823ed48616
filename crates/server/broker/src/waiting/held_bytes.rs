//! Bounds the memory of produces that wait for a transaction coordinator.
//!
//! Such a produce keeps its request buffer until the coordinator has verified its transaction, and the coordinator may
//! itself be waiting for its followers. Without a bound, these buffers could use up the memory for requests, and stop
//! all other producers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_connection::READ_AHEAD_BYTES;

#[derive(Default)]
pub(crate) struct HeldBytes(Arc<AtomicU64>);

/// A part of [`HeldBytes`], which is subtracted when it is dropped.
pub(crate) struct HeldBytesGuard {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl HeldBytes {
    /// Fails if `bytes_max` are held already. Small requests take no shared memory, and always succeed.
    pub fn try_hold(&self, bytes: usize, bytes_max: u64) -> Option<HeldBytesGuard> {
        let bytes = if bytes > READ_AHEAD_BYTES {
            bytes as u64
        } else {
            0
        };
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        let guard = HeldBytesGuard {
            total: self.0.clone(),
            bytes,
        };
        (bytes == 0 || before < bytes_max).then_some(guard)
    }
}

impl Drop for HeldBytesGuard {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_requests_are_refused_at_the_limit() {
        let held = HeldBytes::default();
        let first = held.try_hold(200_000, 100_000);
        assert!(first.is_some() && held.try_hold(20_000, 100_000).is_none());
        assert!(held.try_hold(1000, 100_000).is_some());
        drop(first);
        assert!(held.try_hold(20_000, 1).is_some());
    }
}
