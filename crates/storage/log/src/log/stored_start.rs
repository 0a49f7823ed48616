//! Tracks how much of a deletion would survive a crash.
//!
//! A log start offset within a segment is stored only in a checkpoint that all logs of a directory share. A deletion
//! applies in memory at once, so that it needs no space and holds no lock during a sync. The owner then writes that
//! checkpoint. The *stored start* is the offset that it has, and only that may be acknowledged.
//!
//! Until then, a crash brings the records back. Their leader epochs must return with them, because the batches of a
//! compacted log do not show where each epoch began.

use std::sync::atomic::Ordering;

use milena_base::{Offset, Plant, planted};

use super::Log;
use crate::epochs::LeaderEpochs;
use crate::proof::LogStartProof;
use crate::reader::LogReader;

impl LogReader {
    /// The log start offset that a crash cannot lower.
    pub fn stored_start(&self) -> Offset {
        if planted(Plant::UnstoredDeletion) {
            return self.log_start();
        }
        Offset(self.shared.stored_start.load(Ordering::Acquire))
    }

    /// The log start offset that the checkpoint had when the log was opened, if that was beyond the base of the first
    /// segment, and otherwise 0. Only a deletion causes that, whereas a lost segment also raises the log start offset.
    pub fn recorded_start(&self) -> Offset {
        self.shared.recorded_start.min(self.log_start())
    }

    /// Whether the log start offset has risen since its last checkpoint.
    pub fn has_unstored_start(&self) -> bool {
        self.stored_start() < self.log_start()
    }
}

impl Log {
    /// Like [`Log::advance_log_start`], for an owner that calls [`Log::on_start_stored`] after its next checkpoint.
    pub fn begin_deletion(&mut self, proof: &dyn LogStartProof) {
        // After a crash, a tiered log starts at its first leader epoch, so that file must not lag.
        let keeps_epochs = proof.log_start() > self.log_start() && self.options.tiering.is_none();
        let epochs = keeps_epochs.then(|| self.epochs_to_store());
        if self.advance_log_start(proof) {
            self.epochs_before_deletion = epochs;
        }
    }

    /// Records that the checkpoint has this log start offset.
    pub fn on_start_stored(&mut self, offset: Offset) {
        let offset = offset.min(self.log_start());
        self.shared
            .stored_start
            .fetch_max(offset.0, Ordering::AcqRel);
        if offset == self.log_start() && self.epochs_before_deletion.take().is_some() {
            self.epochs_version.change();
        }
    }

    /// The leader epochs, with those of the records that a crash would bring back.
    pub(super) fn epochs_to_store(&self) -> LeaderEpochs {
        let current = self.shared.epochs.load();
        let Some(mut epochs) = self.epochs_before_deletion.clone() else {
            return LeaderEpochs::clone(&current);
        };
        epochs.truncate_from_end(self.log_start());
        for entry in current.entries() {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        epochs
    }
}
