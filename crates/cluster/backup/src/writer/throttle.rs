//! Limits the rate and the memory with which a broker copies its ordinary logs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_base::Instant;
use milena_tiered::store::Runtime;

/// The upload of a larger piece holds whole parts in memory, so only a few run at a time.
const SMALL_PIECE_BYTES: u64 = 2 << 20;
const LARGE_PIECES_MAX: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A waiting write notices a new rate after this long.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The running totals of all writes. They are in billionths of a byte, so that no rate is rounded.
struct Debt {
    bytes_per_second: u64,
    requested: u128,
    /// The part of `requested` that the rate had covered at `updated_at`.
    paid: u128,
    updated_at: Instant,
}

pub(super) struct Throttle {
    runtime: Arc<dyn Runtime>,
    debt: Mutex<Debt>,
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
            debt: Mutex::new(Debt {
                bytes_per_second: u64::MAX,
                requested: 0,
                paid: 0,
                updated_at: Instant::ZERO,
            }),
            large_pieces: AtomicUsize::new(0),
        }
    }

    fn current_debt(&self) -> MutexGuard<'_, Debt> {
        let mut debt = self.debt.lock().expect("no panic while held");
        let now = self.runtime.now().mono.max(debt.updated_at);
        let elapsed = now.since(debt.updated_at).as_nanos();
        let covered = elapsed.saturating_mul(debt.bytes_per_second.into());
        debt.paid = debt.paid.saturating_add(covered).min(debt.requested);
        debt.updated_at = now;
        debt
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.current_debt().bytes_per_second = bytes_per_second.max(1);
    }

    pub async fn admit(&self, piece_bytes: u64) -> Option<Permit<'_>> {
        if piece_bytes <= SMALL_PIECE_BYTES {
            return None;
        }
        let add = |count| (count < LARGE_PIECES_MAX).then_some(count + 1);
        loop {
            // The pause comes first, so that the next piece of a backlog does not overtake those that are waiting.
            self.runtime.sleep(POLL_INTERVAL).await;
            let pieces = &self.large_pieces;
            if pieces
                .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .is_ok()
            {
                return Some(Permit(pieces));
            }
        }
    }

    /// Waits until these bytes may be written, which is when all earlier ones are paid for.
    pub async fn pace(&self, bytes: usize) {
        let earlier = {
            let mut debt = self.current_debt();
            let earlier = debt.requested;
            debt.requested += bytes as u128 * NANOS_PER_SECOND;
            earlier
        };
        loop {
            let nanos = {
                let debt = self.current_debt();
                earlier.saturating_sub(debt.paid) / u128::from(debt.bytes_per_second)
            };
            if nanos == 0 {
                return;
            }
            let pause = Duration::from_nanos(nanos.min(PAUSE_MAX.as_nanos()) as u64);
            self.runtime.sleep(pause).await;
        }
    }
}
