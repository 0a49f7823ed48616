//! The clock of locks and delays, and an index of the available records by the time at which they are due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{Instant, Now};

use super::cell::{DUE, NEW};
use super::runs::block_of;

/// Locks and delays are rounded up to a tick, so that records that expire together form one run.
const TICK_MS: i64 = 100;
const TICK_NANOS: u64 = TICK_MS as u64 * 1_000_000;

/// Rounds an instant up to the end of its tick.
pub(super) fn tick_end(at: Instant) -> Instant {
    Instant(at.0.div_ceil(TICK_NANOS).saturating_mul(TICK_NANOS))
}

/// The last tick that has begun.
pub(super) fn tick(at: Instant) -> u32 {
    u32::try_from(at.0 / TICK_NANOS).unwrap_or(u32::MAX)
}

/// The `due` value of a record that must wait for `delay`.
pub(super) fn due_after(delay: Duration, now: Now) -> u32 {
    if delay.is_zero() {
        NEW
    } else {
        tick(tick_end(now.mono + delay)).max(DUE + 1)
    }
}

/// Converts ticks to wall-clock time, which is what the next leader can interpret.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TickClock {
    /// The wall-clock time of tick 0, in milliseconds since the epoch.
    origin_ms: i64,
}

impl TickClock {
    /// Follows jumps of the wall clock but not its jitter, so that equal ticks get equal timestamps and their batches
    /// merge.
    pub fn adjust(&mut self, now: Now) {
        let origin_ms = now.wall.0.saturating_sub(now.mono.as_millis() as i64);
        if origin_ms.abs_diff(self.origin_ms) > TICK_MS as u64 {
            self.origin_ms = origin_ms;
        }
    }

    pub fn timestamp(&self, tick: u32) -> i64 {
        self.origin_ms.saturating_add(i64::from(tick) * TICK_MS)
    }
}

/// Says which blocks of offsets to search for available records. An entry per block rather than per record keeps
/// the index small. An entry may be stale, in which case the search finds nothing and removes it.
#[derive(Clone, Debug, Default)]
pub(super) struct DueIndex {
    /// For each block, the lowest offset at which a ready run may begin.
    ready: BTreeMap<i64, i64>,
    /// For each block, the earliest tick for which a run that begins in it may wait.
    earliest: BTreeMap<i64, u32>,
    /// The same entries, ordered by tick.
    by_tick: BTreeSet<(u32, i64)>,
}

impl DueIndex {
    /// Registers an available run that begins at `first`.
    pub fn add(&mut self, first: i64, due: u32) {
        let block = block_of(first);
        if due <= DUE {
            let lowest = self.ready.entry(block).or_insert(first);
            *lowest = first.min(*lowest);
        } else if self.earliest.get(&block).is_none_or(|known| due < *known) {
            if let Some(later) = self.earliest.insert(block, due) {
                self.by_tick.remove(&(later, block));
            }
            self.by_tick.insert((due, block));
        }
    }

    /// Removes and returns the lowest offset at which a ready run may begin. The caller must search the rest of that
    /// block and register what it finds.
    pub fn pop_ready(&mut self) -> Option<i64> {
        self.ready.pop_first().map(|(_, offset)| offset)
    }

    /// Removes and returns a block in which a run may have become due. The caller must register the runs that still
    /// wait.
    pub fn pop_expired(&mut self, now: u32) -> Option<i64> {
        let (due, block) = *self.by_tick.first().filter(|(due, _)| *due <= now)?;
        self.by_tick.remove(&(due, block));
        self.earliest.remove(&block);
        Some(block)
    }

    pub fn deadline(&self) -> Instant {
        let first = self.by_tick.first();
        first.map_or(Instant::NEVER, |(due, _)| {
            Instant(u64::from(*due) * TICK_NANOS)
        })
    }
}
