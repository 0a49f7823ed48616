//! The positions of a segment's last batches. In-sync followers and consumers without lag read from one of them, so
//! their fetches need neither the index nor a batch header from the file.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use milena_base::Offset;

use super::{AppendedBatch, FoundBatch};

/// More than the five batches that an idempotent producer can have in flight.
const BATCHES_MAX: usize = 8;

/// Each batch with its last offset, the oldest first. The lock is never held during I/O.
#[derive(Debug, Default)]
pub(super) struct RecentBatches(Mutex<VecDeque<(FoundBatch, Offset)>>);

impl RecentBatches {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(FoundBatch, Offset)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds batches that were written from `position` on, and returns the position after them.
    pub fn extend(&self, mut position: u32, batches: &[AppendedBatch]) -> u32 {
        let mut recent = self.lock();
        for batch in batches {
            if recent.len() == BATCHES_MAX {
                recent.pop_front();
            }
            let found = FoundBatch {
                base_offset: batch.base_offset,
                position,
                size: batch.size,
            };
            recent.push_back((found, batch.last_offset));
            position += batch.size;
        }
        position
    }

    /// Forgets all batches and frees their memory.
    pub fn clear(&self) {
        *self.lock() = VecDeque::new();
    }

    /// The batch that holds `offset`, if it is a recent one.
    pub fn find(&self, offset: Offset) -> Option<FoundBatch> {
        let recent = self.lock();
        let found = recent
            .iter()
            .rfind(|(batch, last_offset)| (batch.base_offset..=*last_offset).contains(&offset));
        found.map(|(batch, _)| *batch)
    }
}
