//! Decides which records of a batch a cleaning keeps (Kafka's `Cleaner.cleanInto`, `MemoryRecords.filterTo`).
//!
//! A record stays if it is the newest one of its key. A tombstone (a record without a value) stays for another
//! `delete.retention.ms`, so that a slow consumer sees the deletion. The time begins with the first cleaning that keeps
//! the tombstone, which writes the end of the time into the batch (its delete horizon). The owner can keep
//! tombstones and transaction markers beyond that time, until all replicas have them.
//!
//! A horizon in the dirty part does not count, and is written again. It comes from the leader's cleaning, and may have
//! passed while this replica was offline. The value and its tombstone would then go together, so a consumer that has
//! just read the value here would miss the deletion.
//!
//! Messages of formats 0 and 1 become batches of format 2, as in Kafka 4.
//!
//! A batch without records stays as an empty batch if it is the last one of its producer. The producer's epoch and last
//! sequence number are read from it after a crash.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use milena_base::{Offset, Timestamp};
use milena_records::{Batch, BatchHeader, Limits, RecordOutline, emptied_batch, retain_records};

use super::newest::NewestRecords;
use super::source::invalid;
use super::transactions::TransactionRole;

/// The last batch of a producer, from which the producer's state can be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastBatch {
    /// Offset of its last record; `None` if only transaction markers are known.
    pub data: Option<Offset>,
    pub epoch: i16,
}

/// The rules of one cleaning.
pub(super) struct CleaningRules {
    pub producers: BTreeMap<i64, LastBatch>,
    pub high_watermark: Offset,
    pub now: Timestamp,
    pub delete_retention_ms: i64,
    /// Tombstones and markers at and above this offset stay after their delete horizon.
    pub held_from: Offset,
    pub first_dirty: Offset,
}

/// The part of a batch that stays.
pub(super) enum RetainedPart {
    Nothing,
    /// The whole batch, byte for byte.
    WholeBatch,
    SomeRecords(Bytes),
}

/// Counts of one batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub read: u64,
    pub retained: u64,
    /// Records without a key, which a compacted log cannot keep.
    pub keyless: u64,
    /// Expired tombstones and markers that stay because of [`CleaningRules::held_from`].
    pub held: u64,
    /// Whether a marker is removed, or a tombstone that no later record replaces.
    pub has_purged: bool,
}

impl CleaningRules {
    pub(super) fn retained_part_of(
        &self,
        batch: &Batch,
        role: TransactionRole,
        newest: &NewestRecords,
        counts: &mut Counts,
    ) -> io::Result<RetainedPart> {
        let header = batch.header();
        let discarded = role.discardable && self.can_be_removed_now(header);
        let kept_when_empty =
            self.is_last_of_producer(header) || header.next_offset() == self.high_watermark;
        if discarded || newest.is_batch_superseded(header) {
            counts.read += u64::try_from(header.count()).unwrap_or(0);
            counts.has_purged = header.is_control() && header.count() > 0;
            return Ok(without_records(header, kept_when_empty));
        }
        let selected = self.select_records(batch, newest, counts)?;
        let records = selected.keep.len() as u64;
        counts.read += records;
        if selected.retained == 0 {
            return Ok(without_records(header, kept_when_empty));
        }
        counts.retained += selected.retained;
        let empty_txn = role.discardable && header.is_control();
        if self.is_expired(header) && self.is_held(header) {
            counts.held += selected.tombstones + u64::from(empty_txn);
        }
        let horizon = if selected.tombstones > 0 || empty_txn {
            let new = Timestamp(self.now.0.saturating_add(self.delete_retention_ms));
            self.own_horizon(header).or(Some(new))
        } else if header.is_control() {
            self.own_horizon(header)
        } else {
            header.delete_horizon()
        };
        if selected.retained == records && horizon == header.delete_horizon() && !header.is_old() {
            return Ok(RetainedPart::WholeBatch);
        }
        let retained = retain_records(batch, &selected.keep, horizon, Limits::default());
        retained.map(RetainedPart::SomeRecords).map_err(invalid)
    }

    /// Whether a batch of no use can be removed now. A transaction marker stays for another `delete.retention.ms` after
    /// the last record of its transaction, so that a slow consumer sees the end of the transaction.
    fn can_be_removed_now(&self, header: &BatchHeader) -> bool {
        !header.is_control() || (self.is_expired(header) && !self.is_held(header))
    }

    fn is_expired(&self, header: &BatchHeader) -> bool {
        self.own_horizon(header).is_some_and(|at| at <= self.now)
    }

    /// The delete horizon of a batch, if an earlier cleaning of this log has passed it.
    fn own_horizon(&self, header: &BatchHeader) -> Option<Timestamp> {
        let is_clean = header.last_offset() < self.first_dirty;
        header.delete_horizon().filter(|_| is_clean)
    }

    fn is_held(&self, header: &BatchHeader) -> bool {
        header.last_offset() >= self.held_from
    }

    /// Whether the state of the batch's producer would be lost with the batch.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        if !header.has_producer_id() {
            return false;
        }
        let last = self.producers.get(&header.producer_id());
        last.is_some_and(|last| match last.data {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch() == last.epoch,
        })
    }

    fn select_records(
        &self,
        batch: &Batch,
        newest: &NewestRecords,
        counts: &mut Counts,
    ) -> io::Result<SelectedRecords> {
        let mut selected = SelectedRecords::default();
        let header = batch.header();
        newest.for_each_record(batch, |record, is_superseded| {
            let keep = header.is_control()
                || record.offset > newest.latest()
                || (!is_superseded && self.is_needed(header, record));
            selected.keep.push(keep);
            if keep {
                selected.retained += 1;
                selected.tombstones += u64::from(record.value_bytes < 0);
            } else if record.key_bytes < 0 {
                counts.keyless += 1;
            } else if !is_superseded {
                counts.has_purged = true;
            }
        })?;
        Ok(selected)
    }

    /// Whether the record has a key, and is not a tombstone that can be removed.
    fn is_needed(&self, header: &BatchHeader, record: &RecordOutline) -> bool {
        let is_removable = || self.is_expired(header) && !self.is_held(header);
        record.key_bytes >= 0 && (record.value_bytes >= 0 || !is_removable())
    }
}

/// The records of a batch that stay.
#[derive(Default)]
struct SelectedRecords {
    keep: Vec<bool>,
    retained: u64,
    tombstones: u64,
}

fn without_records(header: &BatchHeader, keep_empty: bool) -> RetainedPart {
    if keep_empty {
        RetainedPart::SomeRecords(emptied_batch(header))
    } else {
        RetainedPart::Nothing
    }
}
