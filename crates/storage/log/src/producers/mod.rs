//! The idempotent and transactional producers of a partition. Their state shows batches that are sent twice, and
//! transactions that are still open. Kafka class: `ProducerStateManager`; the log manages its files here.

mod check;
mod entry;
mod snapshot;

use std::collections::BTreeMap;
use std::fmt::Display;

use milena_base::{Offset, Plant, Timestamp, planted};

pub(crate) use check::AppendRejection;
pub use check::{AppendOrigin, BatchCheck, EndMarker, ProducerBatch};
pub use entry::{BATCHES_REMEMBERED, BatchMetadata, ProducerEntry};
pub(crate) use snapshot::SNAPSHOT_BYTES_MAX;
pub use snapshot::{format_snapshot, parse_snapshot, parse_snapshot_entries};

/// A transaction that has ended. Its marker is at `last_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTxn {
    pub producer_id: i64,
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub aborted: bool,
}

/// The producers of one partition.
///
/// Invariant: `ongoing` has one entry for each producer with an open transaction, at its first offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerState {
    producers: BTreeMap<i64, ProducerEntry>,
    /// The producer of each open transaction, by the transaction's first offset.
    ongoing: BTreeMap<Offset, i64>,
    /// Transactions that have ended, but whose marker is not below the high watermark yet: first offset and marker
    /// offset.
    unreplicated: BTreeMap<Offset, Offset>,
    /// All batches below this offset are included.
    end: Offset,
    /// The value of `end` at the last call of [`ProducerState::expire`].
    checked_end: Offset,
}

/// What [`ProducerState::roll_back`] needs to undo some batches.
pub(crate) struct Savepoint {
    /// The offset of the first batch.
    offset: Offset,
    /// The previous entries of the batches' producers.
    entries: Vec<(i64, Option<ProducerEntry>)>,
}

impl ProducerState {
    pub fn starting_at(end: Offset) -> ProducerState {
        ProducerState {
            end,
            ..ProducerState::default()
        }
    }

    /// The state from a snapshot at `end`.
    pub fn from_snapshot(entries: Vec<ProducerEntry>, end: Offset) -> ProducerState {
        let mut state = ProducerState::starting_at(end);
        for entry in entries {
            if let Some(first) = entry.txn_first_offset {
                state.ongoing.insert(first, entry.producer_id);
            }
            state.producers.insert(entry.producer_id, entry);
        }
        state
    }

    /// All batches below this offset are included.
    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn set_end(&mut self, end: Offset) {
        self.end = end;
    }

    /// The producers by id.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &ProducerEntry> + Clone {
        self.producers.values()
    }

    pub fn get(&self, producer_id: i64) -> Option<&ProducerEntry> {
        self.producers.get(&producer_id)
    }

    /// Checks whether a batch can be appended, or was appended before. It changes nothing.
    pub fn check(
        &self,
        batch: &ProducerBatch,
        origin: AppendOrigin,
        partition: &dyn Display,
    ) -> Result<BatchCheck, AppendRejection> {
        match self.producers.get(&batch.producer_id) {
            Some(entry) => check::check(entry, batch, origin, partition),
            None => check::check(
                &ProducerEntry::empty(batch.producer_id),
                batch,
                origin,
                partition,
            ),
        }
    }

    /// Adds an appended batch. Returns the transaction that it ended, if any.
    pub fn apply(&mut self, batch: &ProducerBatch) -> Option<CompletedTxn> {
        let entry = self
            .producers
            .entry(batch.producer_id)
            .or_insert_with(|| ProducerEntry::empty(batch.producer_id));
        entry.enter_epoch(batch.producer_epoch);
        if batch.marker.is_none() || !planted(Plant::Kafka9144) {
            entry.last_timestamp = batch.max_timestamp;
        }
        let Some(marker) = batch.marker else {
            entry.recent.push(BatchMetadata {
                last_sequence: batch.last_sequence,
                last_offset: batch.last_offset,
                offset_delta: (batch.last_offset - batch.base_offset) as i32,
                timestamp: batch.max_timestamp,
            });
            if batch.transactional && entry.txn_first_offset.is_none() {
                entry.txn_first_offset = Some(batch.base_offset);
                self.ongoing.insert(batch.base_offset, batch.producer_id);
            }
            return None;
        };
        entry.coordinator_epoch = marker.coordinator_epoch;
        let first_offset = entry.txn_first_offset.take()?;
        Some(CompletedTxn {
            producer_id: batch.producer_id,
            first_offset,
            last_offset: batch.base_offset,
            aborted: marker.abort,
        })
    }

    /// Saves the entries that applying these batches will change, so the cost does not depend on the other producers.
    pub(crate) fn savepoint(&self, batches: &[ProducerBatch]) -> Savepoint {
        let ids = batches.iter().map(|batch| batch.producer_id);
        Savepoint {
            offset: batches.first().map_or(Offset::MAX, |it| it.base_offset),
            entries: ids.map(|id| (id, self.get(id).copied())).collect(),
        }
    }

    /// Undoes the batches of a savepoint, of which any number may have been applied.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.ongoing.retain(|first, _| *first < savepoint.offset);
        self.unreplicated.retain(|_, last| *last < savepoint.offset);
        for (id, entry) in savepoint.entries {
            let Some(entry) = entry else {
                self.producers.remove(&id);
                continue;
            };
            self.ongoing
                .extend(entry.txn_first_offset.map(|first| (first, id)));
            self.producers.insert(id, entry);
        }
    }

    /// The last stable offset after the end of `txn`, for the transaction index.
    pub fn last_stable_offset(&self, txn: &CompletedTxn) -> Offset {
        let mut others = self
            .ongoing
            .iter()
            .filter(|(_, producer_id)| **producer_id != txn.producer_id);
        others
            .next()
            .map_or(txn.last_offset + 1, |(first, _)| *first)
    }

    /// Ends a transaction. It still holds back the last stable offset until its marker is below the high watermark.
    pub fn complete(&mut self, txn: &CompletedTxn) {
        self.ongoing.remove(&txn.first_offset);
        self.unreplicated.insert(txn.first_offset, txn.last_offset);
    }

    /// Ends a producer's open transaction without a marker.
    pub(crate) fn forget_txn(&mut self, producer_id: i64) {
        let entry = self.producers.get_mut(&producer_id);
        if let Some(first) = entry.and_then(|entry| entry.txn_first_offset.take()) {
            self.ongoing.remove(&first);
        }
    }

    /// The first unstable offset: the first offset of a transaction that is open, or whose marker is not below the high
    /// watermark.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let open = self.ongoing.keys().next();
        let waiting = self.unreplicated.keys().next();
        open.into_iter().chain(waiting).min().copied()
    }

    /// Forgets the ended transactions whose marker is below `offset`. Returns whether there were any.
    pub fn remove_replicated(&mut self, offset: Offset) -> bool {
        let before = self.unreplicated.len();
        self.unreplicated.retain(|_, last| *last >= offset);
        self.unreplicated.len() < before
    }

    pub fn has_unreplicated(&self) -> bool {
        !self.unreplicated.is_empty()
    }

    /// Forgets the producers that have sent nothing for `expiration_ms`, unless they have an open transaction.
    ///
    /// The client chooses a batch's timestamp, which can be days old in a backfill. A batch that was appended or loaded
    /// since the last call therefore keeps its producer, which may still retry it.
    pub fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        let checked_end = std::mem::replace(&mut self.checked_end, self.end);
        self.producers.retain(|_, entry| {
            let last_batch = entry.last_batch();
            entry.txn_first_offset.is_some()
                || last_batch.is_some_and(|batch| batch.last_offset >= checked_end)
                || now.0.saturating_sub(entry.last_timestamp.0) < expiration_ms
        });
    }
}

#[cfg(test)]
mod tests;
