//! Replicates the start offsets of leader epochs whose first batches compaction has removed.
//!
//! A follower learns an epoch from its first batch. For example, epoch 5 began at offset 100, and compaction has
//! removed the offsets 100 to 149. A follower that copies this log would conclude that epoch 4 ends at 150. If it
//! becomes the leader, a returning replica keeps its unreplicated records of epoch 4 from offset 100 on.
//!
//! The leader therefore sends its epochs with the batches. An empty batch at the start of each epoch would need no such
//! field, but kafka-go cannot read consecutive empty batches. Assuming that an epoch starts with its gap would make
//! consumers and replicas detect truncations that never happened.

use std::ops::Range;

use milena_base::{Epoch, Offset};

use crate::epochs::EpochEntry;
use crate::log::Log;
use crate::reader::LogReader;

/// The limit for one fetch. The latest epochs are sent, because those are the ones that a returning replica asks for.
const EPOCHS_MAX: usize = 1_000;

impl LogReader {
    /// The leader epochs that a follower may be unable to learn from the batches at and after `offset`. Any log
    /// may have gaps: the cleanup policy can change, and a copy of a compacted log has them within its segments.
    pub fn epochs_for_follower(&self, offset: Offset) -> Vec<EpochEntry> {
        let epochs = self.shared.epochs.load();
        let entries = epochs.entries();
        let first = entries.partition_point(|entry| entry.start_offset < offset);
        entries[first.max(entries.len().saturating_sub(EPOCHS_MAX))..].to_vec()
    }
}

impl Log {
    /// Takes the leader's [`LogReader::epochs_for_follower`] for the next [`Log::append_as_follower`]. They apply only
    /// to the gap before a batch of one of these epochs, so those of an outdated response do no harm.
    pub fn expect_epochs(&mut self, epochs: Vec<EpochEntry>) {
        self.expected_epochs = epochs;
    }

    /// Adds the expected epochs that begin in the gap before a batch of `epoch`. Returns whether there are any.
    pub(super) fn assign_epochs_in_gap(&mut self, gap: Range<Offset>, epoch: Epoch) -> bool {
        if gap.is_empty() {
            return false;
        }
        let latest = self
            .shared
            .epochs
            .load()
            .latest()
            .map_or(Epoch::NONE, |latest| latest.epoch);
        let is_same_history =
            |entry: &EpochEntry| entry.epoch == epoch && entry.start_offset <= gap.end;
        if latest >= epoch || !self.expected_epochs.iter().any(is_same_history) {
            return false;
        }

        let mut hidden = self.expected_epochs.clone();
        hidden
            .retain(|it| latest < it.epoch && it.epoch <= epoch && gap.contains(&it.start_offset));
        self.update_epochs(|epochs| {
            for entry in &hidden {
                epochs.assign(entry.epoch, entry.start_offset);
            }
            !hidden.is_empty()
        });
        !hidden.is_empty()
    }
}
