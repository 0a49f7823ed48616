//! Bounds the memory that many owners hold together.
//!
//! An owner keeps its [`HeldBytes`] beside the data that they stand for, so the count falls however that data is
//! dropped. Nothing waits for a pool: the caller decides what a client sees if it is full. Clients retry most of those
//! errors silently, so the pool counts each refusal, and can name its largest holder to the operator.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A longer name of a holder is shortened, because the pool does not count its own copy.
const HOLDER_BYTES_MAX: usize = 200;

/// A count of bytes with a limit. Its clones share the count.
#[derive(Clone, Debug)]
pub struct BytePool(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    limit_bytes: u64,
    used_bytes: AtomicU64,
    refusals: AtomicU64,
    /// The bytes of each named holder. Invariant: none is 0.
    holders: Mutex<BTreeMap<Arc<str>, u64>>,
}

/// A part of a [`BytePool`], which is returned when this is dropped.
#[derive(Debug)]
pub struct HeldBytes {
    pool: BytePool,
    bytes: u64,
    holder: Option<Arc<str>>,
}

/// Decides which clients a pool refuses first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// May not use the last eighth of the pool.
    Newcomer,
    /// Is served already, or returns. It may use the whole pool.
    Established,
}

impl Standing {
    pub fn established_if(is_established: bool) -> Standing {
        if is_established {
            Standing::Established
        } else {
            Standing::Newcomer
        }
    }
}

impl BytePool {
    pub fn new(limit_bytes: u64) -> BytePool {
        BytePool(Arc::new(Counts {
            limit_bytes,
            ..Counts::default()
        }))
    }

    pub fn used_bytes(&self) -> u64 {
        self.0.used_bytes.load(Ordering::Relaxed)
    }

    pub fn limit_bytes(&self) -> u64 {
        self.0.limit_bytes
    }

    /// How often a caller has found no room.
    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Ordering::Relaxed)
    }

    /// The name and the bytes of the largest named holder. Visits all of them.
    pub fn largest_holder(&self) -> Option<(Arc<str>, u64)> {
        let holders = self.holders();
        let (name, bytes) = holders.iter().max_by_key(|(_, bytes)| **bytes)?;
        Some((name.clone(), *bytes))
    }

    /// Whether a client may add this much, for an owner that calls [`BytePool::hold`] later. No growth always fits.
    #[must_use]
    pub fn admit(&self, growth_bytes: usize, standing: Standing) -> bool {
        let reserved_bytes = match standing {
            Standing::Newcomer => self.limit_bytes() / 8,
            Standing::Established => 0,
        };
        let total_bytes = self.used_bytes().saturating_add(growth_bytes as u64);
        self.count_decision(growth_bytes == 0 || total_bytes <= self.limit_bytes() - reserved_bytes)
    }

    /// Takes the bytes even beyond the limit, for what cannot be refused.
    pub fn hold(&self, bytes: usize) -> HeldBytes {
        let bytes = bytes as u64;
        self.0.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        HeldBytes {
            pool: self.clone(),
            bytes,
            holder: None,
        }
    }

    /// Fails if the bytes do not fit.
    pub fn try_hold(&self, bytes: usize) -> Option<HeldBytes> {
        let mut held = self.hold(0);
        held.try_resize(bytes).then_some(held)
    }

    /// Fails only if the limit is reached already, so that an item that is larger than the pool gets its turn too.
    pub fn hold_unless_full(&self, bytes: usize) -> Option<HeldBytes> {
        let has_room = self.count_decision(self.used_bytes() < self.limit_bytes());
        has_room.then(|| self.hold(bytes))
    }

    /// Counts a refusal, for an owner that has its own rule for when the pool is full.
    pub fn count_refusal(&self) {
        self.0.refusals.fetch_add(1, Ordering::Relaxed);
    }

    /// Every decision passes through here, so that no refusal is silent.
    fn count_decision(&self, has_room: bool) -> bool {
        if !has_room {
            self.count_refusal();
        }
        has_room
    }

    fn holders(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, u64>> {
        let holders = self.0.holders.lock();
        holders.unwrap_or_else(PoisonError::into_inner)
    }
}

impl HeldBytes {
    /// Attributes the bytes to a holder, such as a group. That takes a lock now and at each change, so it suits only
    /// what is held for long.
    #[must_use]
    pub fn held_by(mut self, holder: &str) -> HeldBytes {
        debug_assert!(self.holder.is_none(), "bytes have one holder");
        let name = &holder[..holder.floor_char_boundary(HOLDER_BYTES_MAX)];
        self.holder = Some(name.into());
        self.update_holder(0, self.bytes);
        self
    }

    /// Like [`HeldBytes::held_by`], but only if more than half of the pool is used. This suits what every request may
    /// hold for a moment: it costs no lock in normal operation, and most bytes have a holder when the pool is full.
    #[must_use]
    pub fn held_by_if_scarce(self, holder: &str) -> HeldBytes {
        if self.bytes > 0 && self.pool.used_bytes() > self.pool.limit_bytes() / 2 {
            self.held_by(holder)
        } else {
            self
        }
    }

    /// Returns false and changes nothing if the growth does not fit. Shrinking always succeeds.
    #[must_use]
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let resize = |used: u64| {
            let total = used - self.bytes + bytes;
            (total <= self.pool.limit_bytes().max(used)).then_some(total)
        };
        let used_bytes = &self.pool.0.used_bytes;
        let result = used_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, resize);
        if result.is_ok() {
            self.update_holder(self.bytes, bytes);
            self.bytes = bytes;
        }
        self.pool.count_decision(result.is_ok())
    }

    fn update_holder(&self, old_bytes: u64, new_bytes: u64) {
        let Some(holder) = &self.holder else {
            return;
        };
        let mut holders = self.pool.holders();
        let total = holders.entry(holder.clone()).or_default();
        *total = *total - old_bytes + new_bytes;
        if *total == 0 {
            holders.remove(holder);
        }
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.update_holder(self.bytes, 0);
        let used_bytes = &self.pool.0.used_bytes;
        used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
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
        assert!(pool.admit(0, Standing::Newcomer));
        assert_eq!(pool.refusals(), 3);

        drop(oversized);
        assert!(first.try_resize(100));
        drop(first);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn newcomers_are_refused_first() {
        let pool = BytePool::new(800);
        let _held = pool.hold(600);
        assert!(pool.admit(100, Standing::Newcomer) && !pool.admit(101, Standing::Newcomer));
        assert!(pool.admit(200, Standing::Established) && !pool.admit(201, Standing::Established));
        assert_eq!(pool.refusals(), 2);
    }

    #[test]
    fn brief_holders_are_named_only_above_half_of_the_pool() {
        let pool = BytePool::new(100);
        let _early = pool.hold(50).held_by_if_scarce("a");
        assert_eq!(pool.largest_holder(), None);

        let _late = pool.hold(10).held_by_if_scarce("b");
        assert_eq!(pool.largest_holder(), Some(("b".into(), 10)));
    }

    #[test]
    fn the_parts_of_a_holder_add_up() {
        let pool = BytePool::new(1000);
        let _unnamed = pool.hold(500);
        let mut single = pool.hold(50).held_by("a");
        let parts = [30, 30].map(|bytes| pool.hold(bytes).held_by("b"));
        assert_eq!(pool.largest_holder(), Some(("b".into(), 60)));

        assert!(single.try_resize(70));
        assert_eq!(pool.largest_holder(), Some(("a".into(), 70)));
        drop((single, parts));
        assert_eq!(pool.largest_holder(), None);
    }
}
