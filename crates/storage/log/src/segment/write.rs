//! The writer's side of a segment: appends, truncations, closing, and rebuilding the indexes.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_base::{Offset, Timestamp, reached};

use crate::error::unless_full;
use crate::names::FileKind;
use crate::options::LogOptions;
use crate::segment::offset_index::{OffsetEntry, OffsetIndex};
use crate::segment::scan::{BatchView, Scan, Step};
use crate::segment::time_index::TimeEntry;
use crate::segment::txn_index::{AbortedTxn, TXN_ENTRY_BYTES, valid_txns_below};
use crate::segment::{OFFSET_ENTRY_BYTES, Segment, TIME_ENTRY_BYTES};
use milena_disk::{File, OpenMode};
use tracing::info;

/// During a recovery, the progress is logged after this many bytes.
const PROGRESS_BYTES: u32 = 256 << 20;

/// The state of the active segment that only the writer needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Appender {
    /// Number of bytes since the last index entry.
    bytes_since_index: u64,
    /// Largest timestamp of the first batch, from which the segment's age follows; `None` if it is unknown yet.
    first_timestamp: Option<Timestamp>,
    /// The time when the segment was created or opened. It gives the age if there are no timestamps.
    created: Timestamp,
    /// When the first batch arrived; `None` if the segment had records when it was opened.
    first_arrival: Option<Timestamp>,
}

/// The fields of an appended batch for the indexes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendedBatch {
    pub size: u32,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: Timestamp,
}

/// The result of [`Segment::check_batches`].
#[must_use = "the segment is unusable until it is sealed"]
pub(crate) struct Checked {
    file: Arc<dyn File>,
    file_bytes: u64,
    /// The positions of the valid batches that were checked.
    valid: Range<u32>,
    /// The offset after the last valid batch.
    pub next: Offset,
    /// The batch that has ended the check, if it is intact, but the indexes cannot hold its offsets.
    pub too_far: Option<BatchView>,
}

impl Checked {
    pub(crate) fn checked_bytes(&self) -> u64 {
        self.file_bytes - u64::from(self.valid.start)
    }

    /// Number of bytes after the last valid batch.
    pub(crate) fn invalid_bytes(&self) -> u64 {
        self.file_bytes - u64::from(self.valid.end)
    }

    /// Whether the indexes were kept up to the start of the check.
    pub(crate) fn are_indexes_kept(&self) -> bool {
        self.valid.start > 0
    }
}

/// The place where a recovery begins.
struct RecoveryStart {
    position: u32,
    /// The smallest offset that the next batch can have.
    next: Offset,
    /// Position of the last batch with an index entry.
    indexed_at: u32,
}

impl Appender {
    pub(crate) fn new(created: Timestamp) -> Appender {
        Appender {
            bytes_since_index: 0,
            first_timestamp: None,
            created,
            first_arrival: None,
        }
    }

    /// Records that the segment is empty at this time, so that its first batch cannot have arrived earlier.
    pub(crate) fn mark_empty(&mut self, now: Timestamp) {
        self.first_arrival = Some(now);
    }

    /// Replaces the estimate of when the first batch arrived.
    pub(crate) fn set_first_arrival(&mut self, time: Timestamp) {
        self.first_arrival = Some(time);
    }

    /// When the first batch of the segment arrived. After a restart, its timestamp is the best estimate.
    pub(crate) fn first_arrival(&self, segment: &Segment) -> io::Result<Timestamp> {
        let first = match self.first_arrival {
            None => segment.first_timestamp()?.filter(|first| first.0 >= 0),
            known => known,
        };
        Ok(first.unwrap_or(self.created).min(segment.written_at()?))
    }

    pub(crate) fn created(&self) -> Timestamp {
        self.created
    }

    /// Whether a batch has to go into a new segment.
    pub(crate) fn should_roll(
        &mut self,
        segment: &Segment,
        options: &LogOptions,
        batch: &AppendedBatch,
        now: Timestamp,
    ) -> io::Result<bool> {
        let size = segment.size();
        if size == 0 {
            self.mark_empty(now);
            return Ok(segment.relative(batch.last_offset).is_none());
        }
        let too_long = u64::from(size) + u64::from(batch.size) > u64::from(options.segment_bytes);
        if too_long
            || segment.relative(batch.last_offset).is_none()
            || segment.indexes_full(options)
        {
            return Ok(true);
        }
        let waited = self.waited_ms(segment, batch.max_timestamp, now)?;
        Ok(waited > options.segment_ms - options.segment_jitter_ms)
    }

    /// The age of the segment. It follows from the timestamps of the records, if there are any.
    fn waited_ms(
        &mut self,
        segment: &Segment,
        newest: Timestamp,
        now: Timestamp,
    ) -> io::Result<i64> {
        if self.first_timestamp.is_none() {
            self.first_timestamp = segment.first_timestamp()?;
        }
        match self.first_timestamp {
            Some(first) if first >= Timestamp(0) => Ok(newest.0.saturating_sub(first.0)),
            _ => Ok(now.0 - self.created.0),
        }
    }
}

impl Segment {
    fn indexes_full(&self, options: &LogOptions) -> bool {
        let offsets_max = options.segment_index_bytes / OFFSET_ENTRY_BYTES as u32;
        let times_max = options.segment_index_bytes / TIME_ENTRY_BYTES as u32;
        self.offsets.count() >= offsets_max || self.times().count() + 1 >= times_max
    }

    /// Appends batches in one write, and then shows them to readers. If the write fails, the file is truncated to its
    /// old size.
    pub(crate) fn append(
        &self,
        appender: &mut Appender,
        index_interval_bytes: u32,
        parts: &[&[u8]],
        batches: &[AppendedBatch],
    ) -> io::Result<()> {
        let Some(last) = batches.last() else {
            return Ok(());
        };
        self.write_index_buffers(batches.len())?;
        let (_, position) = self.end();
        let file = self.log_file()?;
        let written = file.write_all_at(parts, u64::from(position));
        self.log.mark_written();
        if let Err(error) = written {
            reached("a failed write is truncated");
            // The next process must not read the incomplete write as a batch.
            file.set_len(u64::from(position))?;
            return Err(error);
        }
        let appender_before = *appender;
        let offsets_before = self.offsets.count();
        let times_before = self.loaded_times()?.savepoint();
        if let Err(error) = self.index(appender, index_interval_bytes, position, batches) {
            file.set_len(u64::from(position))?;
            *appender = appender_before;
            self.offsets
                .rewind(offsets_before, &*self.offsets_file()?)?;
            self.times().rewind(times_before);
            return Err(error);
        }
        let end = self.recent.extend(position, batches);
        self.store_end(last.last_offset + 1, end);
        Ok(())
    }

    /// Adds appended batches to the indexes. They begin at `position`.
    fn index(
        &self,
        appender: &mut Appender,
        index_interval_bytes: u32,
        position: u32,
        batches: &[AppendedBatch],
    ) -> io::Result<()> {
        let mut at = position;
        let mut times = self.loaded_times()?;
        for batch in batches {
            let relative_offset = (batch.last_offset - self.base) as u32;
            if at == 0 {
                appender.first_timestamp = Some(batch.max_timestamp);
            }
            times.observe(TimeEntry {
                timestamp: batch.max_timestamp,
                relative_offset,
            });
            if appender.bytes_since_index > u64::from(index_interval_bytes) {
                self.offsets.append(OffsetEntry {
                    relative_offset,
                    position: at,
                });
                times.append_largest();
                appender.bytes_since_index = 0;
                if self.offsets.is_buffer_full() {
                    self.offsets.write(&*self.offsets_file()?)?;
                }
            }
            appender.bytes_since_index += u64::from(batch.size);
            at += batch.size;
        }
        Ok(())
    }

    /// Writes the index entries that are only in memory, so that there is room for the next ones. If this fails, the
    /// batch is not in the file yet.
    fn write_index_buffers(&self, batches: usize) -> io::Result<()> {
        if self.offsets.has_unwritten() && !self.offsets.has_capacity_for(batches) {
            self.offsets.write(&*self.offsets_file()?)?;
        }
        let mut times = self.loaded_times()?;
        if times.is_buffer_full() {
            times.write(&*self.times_file()?)?;
        }
        Ok(())
    }

    pub(crate) fn has_unwritten_indexes(&self) -> bool {
        self.offsets.has_unwritten() || self.times().has_unwritten()
    }

    /// Writes the index entries that are only in memory.
    pub(crate) fn write_indexes(&self) -> io::Result<()> {
        if self.offsets.has_unwritten() {
            self.offsets.write(&*self.offsets_file()?)?;
        }
        let mut times = self.times();
        if times.has_unwritten() {
            times.write(&*self.times_file()?)?;
        }
        Ok(())
    }

    /// Completes the segment. The time index gets the largest timestamp, both indexes are written, and preallocated
    /// space is released.
    pub(crate) fn seal(&self) -> io::Result<()> {
        self.recent.clear();
        if self.is_preallocated.swap(false, Ordering::AcqRel) {
            let file = self.log_file()?;
            file.set_len(self.size().into())?;
            self.log.mark_written();
        }
        self.loaded_times()?.append_largest();
        self.write_indexes()?;
        // Short segments have no index entries, and their empty files need no sync.
        if self.offsets.count() > 0 || self.times().count() > 0 {
            self.mark_indexes_written();
        }
        Ok(())
    }

    /// Gives the log file the time of its last write, which is that of the segments from which it was made. The time only
    /// matters for records without timestamps, and some file systems do not let it be set.
    pub(crate) fn set_written_at(&self, time: Timestamp) {
        let env = &self.env;
        let _ = env.change_files(|dir| {
            self.with_path(dir, FileKind::Log, |path| env.disk.set_modified(path, time))
        });
    }

    fn mark_indexes_written(&self) {
        self.offsets_file.mark_written();
        self.times_file.mark_written();
    }

    /// Adds an aborted transaction whose marker is in this segment.
    pub(crate) fn append_aborted(&self, txn: AbortedTxn) -> io::Result<()> {
        let open = || self.open_as(FileKind::TxnIndex, OpenMode::Create);
        let file = self.get_or_open(FileKind::TxnIndex, open)?;
        let length = self.txns_len.load(Ordering::Relaxed);
        let written = file.write_all_at(&[&txn.to_bytes()], u64::from(length));
        self.txns_file.mark_written();
        written?;
        self.txns_len
            .store(length + TXN_ENTRY_BYTES as u32, Ordering::Release);
        // A cleaned segment gets its flag when it replaces the old ones.
        if length == 0 && !self.has_suffix() {
            super::set_abort_flag(&self.env, self.base, true);
        }
        Ok(())
    }

    /// Truncates the segment before the batch that holds `offset`.
    pub(crate) fn truncate_to(&self, offset: Offset) -> io::Result<()> {
        // The lock keeps a concurrent lookup from dating the segment by a removed batch.
        let mut date_check = self.date_check();
        date_check.restart();
        self.truncate_findings(offset);

        let (next, size) = self.end();
        // Emptying the segment needs none of its headers, which may be damaged.
        let position = if offset <= self.base {
            0
        } else {
            self.find(offset, size)?.map_or(size, |it| it.position)
        };
        let relative = self.relative(offset).unwrap_or(u32::MAX);
        self.set_end(next.min(offset), position);
        let file = self.log_file()?;
        file.set_len(u64::from(position))?;
        self.log.mark_written();
        self.offsets.truncate(relative, &*self.offsets_file()?)?;
        self.times().truncate(relative, &*self.times_file()?)?;
        self.mark_indexes_written();
        self.truncate_txns(offset)?;
        self.reload_largest_timestamp(position)
    }

    /// Removes the aborted transactions whose marker is at or after `offset`.
    pub(crate) fn truncate_txns(&self, offset: Offset) -> io::Result<()> {
        let retained_bytes = self
            .aborted_txns()?
            .iter()
            .take_while(|txn| txn.last_offset < offset)
            .count()
            * TXN_ENTRY_BYTES;
        if retained_bytes < self.txns_len.load(Ordering::Relaxed) as usize {
            if retained_bytes == 0 {
                self.remove_abort_flag();
            }
            self.txns_len
                .store(retained_bytes as u32, Ordering::Release);
            let file = self.txns_file()?;
            file.set_len(retained_bytes as u64)?;
            self.txns_file.mark_written();
        }
        Ok(())
    }

    /// Batches after the last entry of the time index may have larger timestamps.
    fn reload_largest_timestamp(&self, size: u32) -> io::Result<()> {
        let indexed = self.loaded_times()?.largest();
        let near = indexed.map_or(self.base, |entry| entry.offset(self.base));
        let mut scan = self.scan_near(near, size)?;
        let mut largest = indexed;
        // Damage must not fail the truncation. Its readers get the error.
        while let Step::Batch(batch) = scan.step()? {
            let seen = largest.map_or(Timestamp::NONE, |entry| entry.timestamp);
            if batch.max_timestamp > seen {
                largest = Some(TimeEntry {
                    timestamp: batch.max_timestamp,
                    relative_offset: (batch.last_offset - self.base) as u32,
                });
            }
        }
        self.times().set_largest(largest);
        Ok(())
    }

    /// Checks the batches and rebuilds the indexes from them, up to the first invalid one. Everything below `from` is
    /// durable, with its indexes. So the check begins shortly before `from`, and the index entries up to there stay.
    /// `visit` gets each valid batch. The log file does not change before [`Segment::cut_and_seal`].
    ///
    /// If the disk is full, the last entries stay in memory, and later batches get none. That only slows searches.
    pub(crate) fn check_batches(
        &self,
        from: Offset,
        index_interval_bytes: u32,
        mut visit: impl FnMut(&Segment, &BatchView) -> io::Result<()>,
    ) -> io::Result<Checked> {
        let file = self.log_file()?;
        // An earlier process wrote the file, and may not have synced it.
        self.log.mark_written();
        let length = file.len()?;
        let scanned = length.min(i32::MAX as u64) as u32;
        let start = self.keep_indexes_below(from, scanned)?;
        let mut scan = Scan::large(Arc::clone(&file), start.position, scanned);
        let mut next = start.next;
        let mut end = start.position;
        let mut indexed_at = start.indexed_at;
        let mut logged_at = start.position;
        let mut too_far = None;
        while let Step::Batch(batch) = scan.step()? {
            let in_order =
                batch.base_offset >= next || batch.magic < 2 && batch.last_offset >= next;
            if !in_order || !scan.is_intact(&batch)? {
                break;
            }
            let Some(relative_offset) = self.relative(batch.last_offset) else {
                too_far = Some(batch);
                break;
            };
            visit(self, &batch)?;
            let mut times = self.times();
            times.observe(TimeEntry {
                timestamp: batch.max_timestamp,
                relative_offset,
            });
            let is_new = batch.last_offset >= from && !self.offsets.is_buffer_full();
            if is_new && batch.position - indexed_at > index_interval_bytes {
                self.offsets.append(OffsetEntry {
                    relative_offset,
                    position: batch.position,
                });
                times.append_largest();
                indexed_at = batch.position;
                if self.offsets.is_buffer_full() && unless_full(times.write(&*self.times_file()?))?
                {
                    unless_full(self.offsets.write(&*self.offsets_file()?))?;
                }
            }
            next = batch.last_offset + 1;
            end = batch.end();
            if end - logged_at >= PROGRESS_BYTES {
                logged_at = end;
                let checked = end >> 20;
                let total = length >> 20;
                info!(log = %self.path(FileKind::Log).display(), "checked {checked} of {total} MiB");
            }
        }
        Ok(Checked {
            file,
            file_bytes: length,
            valid: start.position..end,
            next,
            too_far,
        })
    }

    /// Truncates the log file after the last valid batch, and completes the indexes.
    pub(crate) fn cut_and_seal(&self, checked: Checked) -> io::Result<()> {
        if checked.invalid_bytes() > 0 {
            checked.file.set_len(checked.valid.end.into())?;
        }
        self.set_end(checked.next, checked.valid.end);
        unless_full(self.seal())?;
        self.mark_indexes_written();
        self.clear_findings();
        Ok(())
    }

    /// Keeps the index entries below `from`, up to the last one of the offset index. Returns the place from which the
    /// indexes have to be completed. The entries that stay are not written again. If the new entries are lost, the next
    /// recovery begins at the same place.
    fn keep_indexes_below(&self, from: Offset, end: u32) -> io::Result<RecoveryStart> {
        self.keep_txns_below(from)?;
        let offsets = self.offsets_file()?;
        let times = self.times_file()?;
        let Some((retained_count, batch)) = self.last_indexed_below(from, end)? else {
            self.offsets.reset_to(0, &*offsets)?;
            self.times().reset_to(0, &*times)?;
            return Ok(RecoveryStart {
                position: 0,
                next: self.base,
                indexed_at: 0,
            });
        };
        self.offsets.reset_to(retained_count, &*offsets)?;
        let next = batch.last_offset + 1;
        let relative_end = self.relative(next).unwrap_or(u32::MAX);
        self.times().retain_valid_below(relative_end, &*times)?;
        Ok(RecoveryStart {
            position: batch.end(),
            next,
            indexed_at: batch.position,
        })
    }

    /// The last batch below `from` with an entry in the offset index, and the number of entries up to it.
    fn last_indexed_below(&self, from: Offset, end: u32) -> io::Result<Option<(u32, BatchView)>> {
        let Some(relative) = self.relative(from).filter(|relative| *relative > 0) else {
            return Ok(None);
        };
        let (count, last) = OffsetIndex::valid_entries_below(relative, &*self.offsets_file()?)?;
        let Some(entry) = last.filter(|entry| entry.position < end) else {
            return Ok(None);
        };
        match Scan::small(self.log_file()?, entry.position, end).step()? {
            Step::Batch(batch) if batch.last_offset == entry.offset(self.base) => {
                Ok(Some((count, batch)))
            }
            _ => Ok(None),
        }
    }

    fn keep_txns_below(&self, from: Offset) -> io::Result<()> {
        let length = self.txns_len.load(Ordering::Acquire) as usize;
        if length == 0 {
            return Ok(());
        }
        let file = self.txns_file()?;
        self.txns_file.mark_written();
        // An index that is rebuilt as a whole may be unreadable.
        let mut bytes = Vec::new();
        if from > self.base {
            bytes.resize(length, 0);
            file.read_exact_at(&mut bytes, 0)?;
        }
        let retained_bytes = valid_txns_below(from, &bytes) * TXN_ENTRY_BYTES;
        self.txns_len
            .store(retained_bytes as u32, Ordering::Release);
        file.set_len(retained_bytes as u64)
    }
}
