//! Limits the rate and the memory with which a broker copies its ordinary logs.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::Instant;
use milena_tiered::store::Runtime;

/// The upload of a larger piece holds whole parts in memory, so only a few run at a time.
const SMALL_PIECE_BYTES: u64 = 2 << 20;
const LARGE_PIECES_MAX: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Throttle {
    runtime: Arc<dyn Runtime>,
    bytes_per_second: AtomicU64,
    next_write: Mutex<Instant>,
    large_pieces: AtomicUsize,
}

/// The right to upload a large piece.
pub(super) struct Permit<'a>(&'a AtomicUsize);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Throttle {
    pub fn new(runtime: Arc<dyn Runtime>) -> Throttle {
        Throttle {
            runtime,
            bytes_per_second: AtomicU64::new(u64::MAX),
            next_write: Mutex::new(Instant::ZERO),
            large_pieces: AtomicUsize::new(0),
        }
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.bytes_per_second
            .store(bytes_per_second.max(1), Ordering::Relaxed);
    }

    pub async fn admit(&self, piece_bytes: u64) -> Option<Permit<'_>> {
        if piece_bytes <= SMALL_PIECE_BYTES {
            return None;
        }
        let add = |count| (count < LARGE_PIECES_MAX).then_some(count + 1);
        while self
            .large_pieces
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .is_err()
        {
            self.runtime.sleep(POLL_INTERVAL).await;
        }
        Some(Permit(&self.large_pieces))
    }

    /// Waits until these bytes may be written.
    pub async fn pace(&self, bytes: usize) {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        let now = self.runtime.now().mono;
        let wait = {
            let mut next_write = self.next_write.lock().expect("no panic while held");
            let start = now.max(*next_write);
            *next_write = start + Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate);
            start.since(now)
        };
        if !wait.is_zero() {
            self.runtime.sleep(wait).await;
        }
    }
}
