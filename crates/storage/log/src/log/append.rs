//! Appends batches to the active segment.
//!
//! A leader assigns the offsets and checks the producer's sequence numbers. A follower keeps the leader's offsets, and
//! checks only that they increase. Both then roll to a new segment if necessary, write the batches, and update the
//! indexes and the producer state.
//!
//! Readers take no lock, and a write can fail, for example on a full disk. The new log end offset is therefore
//! published last, and a failed write leaves the producer state as it was, so that a retry is not mistaken for a
//! duplicate. An append does not sync its records: its result states whether the caller must.

use milena_base::{Epoch, ErrorCode, Now, Offset, Plant, Timestamp, planted, reached};
use milena_records::{BatchHeader, ValidBatch};

use crate::error::{AppendError, Fault};
use crate::log::{Flush, Log, refused};
use crate::marker;
use crate::producers::{AppendOrigin, BatchCheck, BatchMetadata, CompletedTxn, ProducerBatch};
use crate::segment::{AbortedTxn, AppendedBatch};

/// The result of an append.
#[derive(Debug)]
pub struct LogAppended {
    /// Offset of the first record.
    pub first: Offset,
    /// Offset of the last record.
    pub last: Offset,
    /// Epoch stamped into the batch.
    pub leader_epoch: Epoch,
    /// The timestamp of the records if `message.timestamp.type` is `LogAppendTime`, otherwise −1. For a repeated batch,
    /// its largest timestamp, as in Kafka.
    pub log_append_time: Timestamp,
    pub log_start: Offset,
    pub log_end: Offset,
    /// Whether the producer sent one of its last batches again, so that nothing was appended.
    pub duplicate: bool,
    /// Whether `flush.messages` requires a flush. Then the append can be acknowledged when the recovery point is above
    /// `last`.
    pub flush_due: bool,
    /// The flush of a segment that this append closed. It can run later.
    pub rolled: Option<Flush>,
}

impl Log {
    /// Appends a batch as the leader of `epoch`, and sets its offsets, its leader epoch and, if the topic asks for it,
    /// its timestamp.
    pub fn append_as_leader(
        &mut self,
        mut batch: ValidBatch,
        epoch: Epoch,
        origin: AppendOrigin,
        now: Now,
    ) -> Result<LogAppended, AppendError> {
        self.check_writable()?;
        self.write_due_files()?;
        self.adopt_purge_offset(Offset::ZERO)?;

        let log_append_time = self.options.log_append_time.then_some(now.wall);
        batch.stamp(self.log_end(), epoch, log_append_time);
        let header = batch.header();
        // The two parts are the header and the records.
        let parts = batch.parts();
        let size = batch.len() as u32;

        // The leader epoch begins even if its first batch is refused, as in Kafka.
        self.assign_epoch_of(epoch, header.base_offset());
        self.check_size(size)?;
        let producer = producer_batch(header, parts[1]);
        let duplicate = self.check_producer(producer.as_ref(), header.base_timestamp(), origin)?;
        if let Some(duplicate) = duplicate {
            return Ok(self.duplicate_result(epoch, duplicate));
        }

        let appended = AppendedBatch {
            size,
            base_offset: header.base_offset(),
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp(),
        };
        let rolled = self.roll_for(&appended, now)?;
        self.write(&parts, &[appended], producer.as_slice())?;

        Ok(LogAppended {
            first: header.base_offset(),
            last: header.last_offset(),
            leader_epoch: epoch,
            log_append_time: log_append_time.unwrap_or(Timestamp::NONE),
            log_start: self.log_start(),
            log_end: self.log_end(),
            duplicate: false,
            flush_due: self.is_flush_due(),
            rolled,
        })
    }

    /// Appends batches of the leader's log, with their offsets, leader epochs and timestamps. Each batch has to begin
    /// after the end of the one before. In an empty log, the first batch can begin before the log start offset. Returns
    /// `None` if there are no batches.
    pub fn append_as_follower(
        &mut self,
        batches: &[ValidBatch],
        now: Now,
    ) -> Result<Option<LogAppended>, AppendError> {
        self.check_writable()?;
        let Some((first, last)) = batches.first().zip(batches.last()) else {
            return Ok(None);
        };
        self.write_due_files()?;

        let first = *first.header();
        let last = *last.header();
        if self.is_start_within(&first) {
            self.check_offsets(batches, first.base_offset())?;
            self.prepare_segment_before_start(first.base_offset(), now)?;
        } else {
            self.check_offsets(batches, self.log_end())?;
        }

        // One write goes into one segment, so batches that together exceed its size or its range of offsets are
        // written one by one.
        let total: usize = batches.iter().map(ValidBatch::len).sum();
        let mut rolled = None;
        let span = last.last_offset() - lowest_offset(&first).max(self.log_end());
        if total as u64 <= u64::from(self.options.segment_bytes) && span <= i64::from(i32::MAX) {
            rolled = self.append_together(batches, now)?;
        } else {
            for batch in batches {
                let flush = self.append_together(std::slice::from_ref(batch), now)?;
                rolled = flush.or(rolled);
            }
        }
        self.expected_epochs = Vec::new();

        Ok(Some(LogAppended {
            first: first.base_offset(),
            last: last.last_offset(),
            leader_epoch: last.leader_epoch(),
            log_append_time: Timestamp::NONE,
            log_start: self.log_start(),
            log_end: self.log_end(),
            duplicate: false,
            flush_due: self.is_flush_due(),
            rolled,
        }))
    }

    /// Whether the log is empty and its log start offset lies within this batch. DeleteRecords can set the log start
    /// offset to the middle of a batch. A copy that begins at this offset gets the whole batch.
    fn is_start_within(&self, batch: &BatchHeader) -> bool {
        let start = self.log_start();
        self.log_end() == start && batch.base_offset() < start && start <= batch.last_offset()
    }

    /// Prepares the segment of an empty log for a batch that begins at `base`, before the log start offset, which stays
    /// the same. (Kafka: `UnexpectedAppendOffsetException`.)
    fn prepare_segment_before_start(&mut self, base: Offset, now: Now) -> Result<(), Fault> {
        reached("the first batch of a copy begins before the log start");
        let is_reusable = self.active.size() == 0 && self.active.base() <= base;
        if is_reusable {
            // An earlier append may have prepared this segment and then failed.
            Ok(())
        } else {
            self.restart_at(base, self.log_start(), now)
        }
    }

    /// Checks that each batch begins after the end of the one before, and the first one at or after `next`.
    fn check_offsets(&self, batches: &[ValidBatch], mut next: Offset) -> Result<(), AppendError> {
        for batch in batches {
            let header = batch.header();
            if header.base_offset() < next || header.last_offset() < header.base_offset() {
                let message = format!(
                    "Unexpected offset in append to {}: batch from {} to {}, next offset {next}",
                    self.shared.partition,
                    header.base_offset(),
                    header.last_offset()
                );
                return Err(refused(ErrorCode::UnknownServerError, message));
            }
            next = header.last_offset() + 1;
        }
        Ok(())
    }

    /// Appends a follower's batches to one segment with one write. Returns the flush of the segment that it closed, if
    /// any.
    fn append_together(
        &mut self,
        batches: &[ValidBatch],
        now: Now,
    ) -> Result<Option<Flush>, AppendError> {
        let epochs_before = self.shared.epochs.load_full();
        let mut parts = Vec::with_capacity(batches.len() * 2);
        let mut appended = Vec::with_capacity(batches.len());
        let mut producers = Vec::new();
        for batch in batches {
            let header = batch.header();
            let batch_parts = batch.parts();
            appended.push(AppendedBatch {
                size: batch.len() as u32,
                base_offset: header.base_offset(),
                last_offset: header.last_offset(),
                max_timestamp: header.max_timestamp(),
            });
            producers.extend(producer_batch(header, batch_parts[1]));
            parts.extend(batch_parts);
        }

        // The decision to roll treats all batches as one.
        let combined = AppendedBatch {
            size: appended.iter().map(|batch| batch.size).sum(),
            base_offset: batches
                .first()
                .map_or(self.log_end(), |batch| lowest_offset(batch.header())),
            last_offset: appended
                .last()
                .map_or(self.log_end(), |batch| batch.last_offset),
            max_timestamp: appended
                .iter()
                .map(|batch| batch.max_timestamp)
                .max()
                .unwrap_or_default(),
        };

        let end = self.log_end();
        let written = self.assign_epochs_of(batches).and_then(|()| {
            let rolled = self.roll_for(&combined, now)?;
            self.write(&parts, &appended, &producers)?;
            Ok(rolled)
        });
        if written.is_err() {
            // If a later epoch stayed, the retry would move the start of its first batch's epoch up to that batch.
            self.set_epochs(&epochs_before);
        }
        if written.is_err() && self.log_end() > end {
            // The roll has moved the log end offset over a gap, to the base offset of the batch that was not written.
            // No other replica could fetch up to there, so the roll is undone.
            self.truncate_to(end, now)?;
        }
        Ok(written?)
    }

    fn check_size(&self, size: u32) -> Result<(), AppendError> {
        if size <= self.options.segment_bytes {
            return Ok(());
        }
        let message = format!(
            "Message batch size is {size} bytes in append to partition {}, which exceeds the maximum configured \
             segment size of {}.",
            self.shared.partition, self.options.segment_bytes
        );
        Err(refused(ErrorCode::RecordListTooLarge, message))
    }

    /// Checks the producer's epoch and sequence number. Returns the original batch if this one is a retry of it.
    fn check_producer(
        &self,
        batch: Option<&ProducerBatch>,
        base_timestamp: Timestamp,
        origin: AppendOrigin,
    ) -> Result<Option<BatchMetadata>, AppendError> {
        let Some(batch) = batch else {
            return Ok(None);
        };
        match self.producers.check(batch, origin, &self.shared.partition) {
            Ok(BatchCheck::Append) => Ok(None),
            Ok(BatchCheck::Duplicate(earlier)) => Ok(Some(earlier)),
            Err((code, message)) => {
                // The producer state remembers only the last few batches, so the retry of an older one appears to be
                // out of order. Its original may still be found in the log.
                let repeated = match code {
                    ErrorCode::OutOfOrderSequenceNumber => {
                        self.find_duplicate(batch, base_timestamp)
                    }
                    _ => Ok(None),
                };
                let repeated = repeated.map_err(|source| self.shared.env.fault(source))?;
                repeated.map(Some).ok_or_else(|| refused(code, message))
            }
        }
    }

    fn duplicate_result(&self, epoch: Epoch, earlier: BatchMetadata) -> LogAppended {
        LogAppended {
            first: earlier.first_offset(),
            last: earlier.last_offset,
            leader_epoch: epoch,
            log_append_time: earlier.timestamp,
            log_start: self.log_start(),
            log_end: self.log_end(),
            duplicate: true,
            flush_due: self.options.flush_messages == 1
                && self.recovery_point() <= earlier.last_offset,
            rolled: None,
        }
    }

    /// Records the leader epochs of a follower's next batches.
    fn assign_epochs_of(&mut self, batches: &[ValidBatch]) -> Result<(), Fault> {
        let mut next = self.log_end();
        let mut has_epoch_in_gap = false;
        for header in batches.iter().map(ValidBatch::header) {
            let start = header.base_offset().max(self.log_start());
            if header.is_old() {
                self.clear_epochs();
            } else {
                has_epoch_in_gap |= self.assign_epochs_in_gap(next..start, header.leader_epoch());
                self.assign_epoch_of(header.leader_epoch(), start);
            }
            next = header.next_offset();
        }
        if has_epoch_in_gap {
            // A recovery could not learn these epochs from the batches.
            self.write_epochs()?;
        }
        Ok(())
    }

    /// Records that `epoch` begins at `start`, unless it is already the latest one. This must precede the write of the
    /// epoch's first batch, so that the list of epochs never contradicts a batch in the segment.
    fn assign_epoch_of(&mut self, epoch: Epoch, start: Offset) {
        let latest = self.shared.epochs.load().latest();
        if epoch >= Epoch::ZERO && latest.is_none_or(|latest| latest.epoch != epoch) {
            self.update_epochs(|epochs| epochs.assign(epoch, start));
        }
    }

    /// Messages of formats 0 and 1 have no leader epoch. Earlier epochs would wrongly suggest that this log matches the
    /// leader's, so they are cleared, as in Kafka.
    fn clear_epochs(&mut self) {
        if self.shared.epochs.load().latest().is_some() {
            self.update_epochs(|epochs| {
                epochs.clear();
                true
            });
        }
    }

    /// Starts a new segment if the active one cannot take `batch`. Returns the flush of the closed segment.
    fn roll_for(&mut self, batch: &AppendedBatch, now: Now) -> Result<Option<Flush>, Fault> {
        let roll = self
            .appender
            .should_roll(&self.active, &self.options, batch, now.wall);
        if self.guard(roll)? {
            self.roll_at(batch.base_offset, now)
        } else {
            Ok(None)
        }
    }

    /// Writes batches and makes them visible to readers. `parts` are their bytes, `appended` describes each batch for
    /// the indexes, and `producers` describes those that have a producer id.
    fn write(
        &mut self,
        parts: &[&[u8]],
        appended: &[AppendedBatch],
        producers: &[ProducerBatch],
    ) -> Result<(), Fault> {
        let has_abort_marker = producers
            .iter()
            .any(|batch| batch.marker.is_some_and(|marker| marker.abort));
        if has_abort_marker {
            return self.write_with_aborts(parts, appended, producers);
        }

        self.write_batches(parts, appended)?;
        for batch in producers {
            self.apply(batch);
        }
        self.finish_append();
        Ok(())
    }

    /// Like `write`, for batches that include an abort marker.
    ///
    /// A marker without its entry in the transaction index would let `read_committed` consumers read the aborted
    /// records. The entry is therefore written first. If either write fails, the index and the producer state are
    /// rolled back.
    fn write_with_aborts(
        &mut self,
        parts: &[&[u8]],
        appended: &[AppendedBatch],
        producers: &[ProducerBatch],
    ) -> Result<(), Fault> {
        let before = self.producers.savepoint(producers);
        if planted(Plant::Kafka7866) {
            self.write_batches(parts, appended)?;
        }

        for batch in producers {
            let Some(txn) = self.apply(batch).filter(|txn| txn.aborted) else {
                continue;
            };
            let entry = AbortedTxn::of(&txn, self.producers.last_stable_offset(&txn));
            let indexed = self.active.append_aborted(entry);
            if let Err(fault) = self.guard(indexed) {
                self.roll_back(before);
                return Err(fault);
            }
        }

        if !planted(Plant::Kafka7866)
            && let Err(fault) = self.write_batches(parts, appended)
        {
            self.roll_back(before);
            return Err(fault);
        }

        self.finish_append();
        Ok(())
    }

    fn roll_back(&mut self, before: crate::producers::Savepoint) {
        self.producers.roll_back(before);
        let cut = self.active.truncate_txns(self.log_end());
        // If this truncation fails, the log is broken. The caller gets the first failure.
        let _ = self.guard(cut);
    }

    fn write_batches(&mut self, parts: &[&[u8]], appended: &[AppendedBatch]) -> Result<(), Fault> {
        let is_first = self.active.size() == 0;
        let interval = self.options.index_interval_bytes;
        let written = self
            .active
            .append(&mut self.appender, interval, parts, appended);
        if is_first {
            self.shared.unflushed.dir.mark_changed(); // the append may have created the segment's files
        }
        self.guard(written)
    }

    /// Applies a batch to the producer state. Returns the transaction that it ends, if any.
    fn apply(&mut self, batch: &ProducerBatch) -> Option<CompletedTxn> {
        if batch.transactional {
            self.transactional_end = batch.last_offset + 1;
        }
        let ended = self.producers.apply(batch)?;
        self.producers.complete(&ended);
        Some(ended)
    }

    /// Publishes the written batches to readers.
    fn finish_append(&mut self) {
        // Publish the first unstable offset before the log end offset, so that no read-committed consumer reads too
        // far.
        if self.producers.first_unstable_offset() != self.shared.first_unstable() {
            self.publish_first_unstable();
        }

        self.indexes_dirty = true;
        if std::mem::take(&mut self.has_no_append) {
            self.epochs_version.change();
        }

        let previous_end = self.log_end();
        self.publish_log_end();
        milena_base::invariant!(
            self.log_end() >= previous_end,
            "an append lowers the end of {} below {previous_end}",
            self.shared.partition
        );
        self.check_offset_order();
        self.producers.set_end(self.log_end());
    }
}

/// A lower bound for the batch's first offset, which names a segment that begins with this batch. A compressed message
/// of format 0 or 1 states only its last offset, so the bound assumes the largest possible span, as in Kafka.
fn lowest_offset(header: &BatchHeader) -> Offset {
    if header.is_old() {
        header.last_offset() - i64::from(i32::MAX)
    } else {
        header.base_offset()
    }
}

/// The part of a batch that matters for the producer state; `None` if the batch has no producer id.
pub(crate) fn producer_batch(header: &BatchHeader, records: &[u8]) -> Option<ProducerBatch> {
    if !header.has_producer_id() {
        return None;
    }
    let marker = if header.is_control() {
        Some(marker::parse(records)?)
    } else {
        None
    };
    Some(ProducerBatch {
        producer_id: header.producer_id(),
        producer_epoch: header.producer_epoch(),
        base_sequence: header.base_sequence(),
        last_sequence: header.last_sequence(),
        base_offset: header.base_offset(),
        last_offset: header.last_offset(),
        max_timestamp: header.max_timestamp(),
        transactional: header.is_transactional(),
        marker,
    })
}
