//! Truncates a log: a follower does so where its log diverges from the leader's (KIP-101).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_base::{Now, Offset, Plant, planted, reached};

use crate::error::Fault;
use crate::log::kept_tails::RemovedRecords;
use crate::log::{Log, Segments};
use crate::producers::ProducerState;
use crate::reader::floor;
use crate::segment::{Appender, Segment};

impl Log {
    /// Removes the records at and above `offset`, durably. Returns whether there were any. Slices that were read before
    /// become invalid.
    ///
    /// The recovery point may decrease. The caller writes the recovery point checkpoint before the next append, since
    /// after a crash, records below that offset are not checked.
    pub fn truncate_to(&mut self, offset: Offset, now: Now) -> Result<bool, Fault> {
        self.truncate(offset, RemovedRecords::Delete, now)
    }

    /// Like [`Log::truncate_to`], and can keep the removed records on the disk.
    pub fn truncate(
        &mut self,
        offset: Offset,
        records: RemovedRecords,
        now: Now,
    ) -> Result<bool, Fault> {
        self.check_writable()?;
        if offset >= self.log_end() {
            self.update_epochs(|epochs| epochs.truncate_from_end(offset));
            return Ok(false);
        }
        self.complete_removal(now.mono)?;
        let offset = self.truncation_target(offset);
        if self.reader().is_remote(offset) && offset > self.log_start() {
            return self.truncate_remote_to(offset, now).map(|()| true);
        }
        if offset < self.first_segment_base() {
            if records == RemovedRecords::Keep {
                self.shared.generation.bump();
                let segments = self.shared.segments.load_full();
                self.delete_from_end(&segments, records, now)?;
            }
            self.truncate_fully_and_start_at(offset, now)?;
            return Ok(true);
        }
        // Do first what can fail before anything is removed.
        let segments = self.shared.segments.load_full();
        let last = segments.partition_point(|segment| segment.base() <= offset) - 1;
        let open_files = segments[last].hold_files();
        let _open_files = self.guard(open_files)?;
        let result = self.cut(offset, records, now);
        if result.is_err() {
            // The log may be truncated halfway, so it accepts no more records.
            self.broken
                .get_or_insert_with(|| "a truncation failed".into());
        }
        result.map(|()| true)
    }

    /// The offset to which [`Log::truncate_to`] really truncates.
    ///
    /// - The producer state below the local start offset is unknown, so a truncation to there empties the log, and the
    ///   follower starts from remote storage again. A log without local records has just done so, and would only get the
    ///   same segment again.
    /// - A recovered segment ends at its last batch. If compaction has removed later ones, a truncation to their offsets
    ///   ends there too.
    pub fn truncation_target(&self, offset: Offset) -> Offset {
        let local_start = self.shared.local_start();
        if offset < local_start && local_start < self.log_end() {
            offset.min(self.log_start())
        } else if offset < self.log_end() {
            let segments = self.shared.segments.load();
            offset.min(segments[floor(&segments, offset)].next_offset())
        } else {
            offset
        }
    }

    /// Whether damaged batch headers hide the position at which a truncation to `offset` would cut its segment, or
    /// the batches before it, from which the producer state is rebuilt. That segment is then suspect.
    pub fn is_cut_hidden(&self, offset: Offset) -> bool {
        let offset = self.truncation_target(offset);
        let segments = self.shared.segments.load();
        let segment = &segments[floor(&segments, offset)];
        // The usual truncation is in a sound active segment, which is not worth reading from its start.
        let is_usual = segment.next_offset() == self.log_end() && !segment.has_damaged_batches();
        let from = if is_usual { offset } else { segment.base() };
        // The truncation itself reports a failed disk.
        (segment.base() + 1..self.log_end()).contains(&offset)
            && segment.hides(from, offset).unwrap_or(false)
    }

    fn cut(&mut self, offset: Offset, records: RemovedRecords, now: Now) -> Result<(), Fault> {
        self.shared.generation.bump();
        let mut segments = Segments::clone(&self.shared.segments.load());
        let retained_count = segments.partition_point(|segment| segment.base() <= offset);
        let removed = segments.split_off(retained_count);
        self.lower_end_offsets(offset);
        self.delete_from_end(&removed, records, now)?;
        let last = &mut segments[retained_count - 1];
        if records == RemovedRecords::Keep {
            *last = self.keep_end(last, offset, now.wall)?;
        }
        let active = Arc::clone(last);

        // The truncation has to be durable. Otherwise a power cut could bring the old records back, directly before a
        // segment that begins where they end. No check would notice that they differ from the leader's log.
        let cut = active.truncate_to(offset);
        self.guard(cut)?;
        if !planted(Plant::UnsyncedTruncation) {
            let synced = active.sync_log();
            self.guard(synced)?;
        }
        self.activate(segments, active, now);
        self.update_epochs(|epochs| epochs.truncate_from_end(offset));
        let start = self.log_start().min(offset);
        self.set_log_start(start);
        if !planted(Plant::Kafka12153) {
            let rebuilt = self.rebuild_producers();
            self.guard(rebuilt)?;
        }
        self.publish_first_unstable();
        self.shared.unflushed.dir.mark_changed();
        self.indexes_dirty = true;
        self.check_offset_order();
        self.bump_generation_after_truncation();
        self.write_truncated_epochs()
    }

    /// Removes all records. The log then begins at `offset`.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset, now: Now) -> Result<(), Fault> {
        self.restart_at(offset, offset, now)
    }

    /// Removes all records. The log then begins at `offset`, and its segment at `base`, which may be smaller.
    pub(crate) fn restart_at(
        &mut self,
        base: Offset,
        offset: Offset,
        now: Now,
    ) -> Result<(), Fault> {
        self.check_writable()?;
        reached("a log is emptied and begins at another offset");
        self.delete_all(now)?;

        // After a crash, a tiered log starts at its first stored leader epoch. If the new segment existed before the
        // epochs are cleared, the log would expect all offsets below that segment in remote storage.
        self.shared.tiers.set_epochs_lost(false);
        self.epochs_before_deletion = None;
        self.update_epochs(|epochs| {
            epochs.clear();
            true
        });
        self.write_truncated_epochs()?;

        let env = Arc::clone(&self.shared.env);
        let created = Segment::create(&env, base, &self.options);
        let segment = Arc::new(self.guard(created)?);
        segment.set_next_offset(offset);
        self.shared.unflushed.dir.mark_changed();
        self.lower_end_offsets(offset);
        self.set_log_start(offset);
        self.shared.tiers.clear();
        self.set_recovery_point(offset);
        self.activate(vec![Arc::clone(&segment)], segment, now);
        self.producers = ProducerState::starting_at(offset);
        self.publish_first_unstable();
        self.bump_generation_after_truncation();
        self.shared.restarts.fetch_add(1, Ordering::SeqCst);
        self.sync_file_names()
    }

    /// Removes the files of all segments and producer snapshots.
    pub(super) fn delete_all(&mut self, now: Now) -> Result<(), Fault> {
        self.shared.generation.bump();
        let removed = self.shared.segments.load_full();
        self.delete_from_end(&removed, RemovedRecords::Delete, now)?;
        let cleared = self.snapshots.clear(&self.shared.env);
        self.guard(cleared)
    }

    /// Removes the segments durably, the last one first. So the log on the disk never has a gap, which a recovery would
    /// not notice below the recovery point.
    fn delete_from_end(
        &mut self,
        removed: &[Arc<Segment>],
        records: RemovedRecords,
        now: Now,
    ) -> Result<(), Fault> {
        for segment in removed.iter().rev() {
            if records == RemovedRecords::Keep {
                self.keep_segment(segment, now.wall)?;
            }
            self.delete_files(segment, now.mono)?;
        }
        Ok(())
    }

    /// Lowers the offsets that readers and recovery use, before the records are removed.
    pub(super) fn lower_end_offsets(&mut self, offset: Offset) {
        self.shared.tiers.truncate_to(offset);
        self.shared.record_truncation(offset);
        self.shared.log_end.store(offset.0, Ordering::Release);
        self.indexed_to = self.indexed_to.min(offset);
        if self.recovery_point() > offset {
            self.set_recovery_point(offset);
        }
    }

    /// A slice that was read between the first change of the generation and the truncation may reach too far.
    pub(super) fn bump_generation_after_truncation(&mut self) {
        self.shared.generation.bump();
        self.appender = Appender::new(self.appender.created());
    }
}
