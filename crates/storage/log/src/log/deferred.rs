//! On a full disk, a log defers the writes of files that recovery can rebuild from its batches: indexes, producer
//! snapshots and the leader epoch checkpoint. With thousands of partitions, no reserve would be large enough for them.
//!
//! The log keeps their content in memory, and can still be opened, read, flushed, truncated and expired. Two rules keep
//! this safe:
//! - [`Log::recovered_from`] does not pass a deferred write, so the next recovery rebuilds the file. Only the leader
//!   epochs of records that were deleted meanwhile are lost, because a full disk must not prevent a deletion.
//! - A log with deferred writes is not closed completely, so its directory gets no clean shutdown marker.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_base::Offset;

use crate::error::{Fault, unless_full};
use crate::log::{Log, Shared};

/// Like [`unless_full`].
pub(super) fn unless_fault_is_full(result: Result<(), Fault>) -> Result<bool, Fault> {
    match result {
        Err(fault) if fault.is_full() => Ok(false),
        other => other.map(|()| true),
    }
}

impl Shared {
    /// The offset from which recovery has to rebuild files; [`Offset::MAX`] if no flush has deferred a write.
    pub(crate) fn deferred_from(&self) -> Offset {
        Offset(self.deferred_from.load(Ordering::Acquire))
    }

    pub(super) fn set_deferred_from(&self, offset: Offset) {
        self.deferred_from.store(offset.0, Ordering::Release);
    }
}

impl Log {
    /// Whether a flush found no space for a file, or missed the files of a concurrent roll. The next flush tries again.
    pub fn has_deferred_writes(&self) -> bool {
        self.shared.deferred_from() != Offset::MAX
    }

    /// Writes the index entries that closed segments still hold in memory. Returns whether there was space for all.
    pub(super) fn write_deferred_indexes(&mut self) -> Result<bool, Fault> {
        let mut is_complete = true;
        for segment in self.shared.unflushed.with_unwritten_indexes() {
            // A truncation or a failed roll can leave the active segment in the list.
            let written = if Arc::ptr_eq(&segment, &self.active) {
                segment.write_indexes()
            } else {
                segment.seal()
            };
            is_complete &= self.guard(unless_full(written))?;
        }
        Ok(is_complete)
    }

    /// Writes the leader epochs after a truncation, or else before the next append. The old checkpoint would contradict
    /// the next records.
    pub(super) fn write_truncated_epochs(&mut self) -> Result<(), Fault> {
        self.are_epochs_due = !unless_fault_is_full(self.write_epochs())?;
        Ok(())
    }

    /// Writes the files that have to be durable before the next record.
    pub(super) fn write_due_files(&mut self) -> Result<(), Fault> {
        self.write_topic_id()?;
        if let Some(checkpoints) = &self.wrong_checkpoints {
            checkpoints.correct_shortened(self.partition())?;
            self.wrong_checkpoints = None;
        }
        if self.are_epochs_due {
            self.write_epochs()?;
            self.are_epochs_due = false;
        }
        Ok(())
    }
}
