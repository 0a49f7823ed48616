//! Compaction: a cleaning keeps only the newest record of each key.
//!
//! For example, the closed segments of a log have these records:
//!
//! | Offset | 0 | 1 | 2 | 3 |
//! |---|---|---|---|---|
//! | Record | `a=1` | `b=1` | `a=2` | `b` without a value (a tombstone) |
//!
//! 1. The first pass reads the dirty segments into a map from each key to its newest offset: `a` → 2, `b` → 3.
//! 2. The second pass copies the records into new segments. It leaves out offsets 0 and 1, since the map has a newer
//!    offset for their keys. Offset 2 stays. The tombstone at 3 stays for another `delete.retention.ms`; a later
//!    cleaning removes it.
//! 3. The new segment replaces the old ones. Its records still have the offsets 2 and 3, and the log now has a gap
//!    before them.
//!
//! A map that is full ends the first pass early. Then the log is clean up to the last offset in the map, and the next
//! cleaning begins there.
//!
//! A cleaning works in short steps, on closed segments. Only a truncation changes those, and it ends the cleaning. The
//! owner holds the partition's lock only for [`Log::begin_cleaning`] and for [`Log::replace_segments`], and can pause or
//! abandon the cleaning between two steps. Readers that still use the old segments keep their files.

mod dirty;
mod filter;
mod groups;
mod keys;
mod markers;
mod newest;
mod offset_map;
mod source;
mod superseded;
mod swap;
mod transactions;

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Offset, Timestamp};
use milena_records::{Batch, BatchHeader};

use crate::error::Fault;
use crate::log::{FileSwap, Log, Segments};
use crate::options::LogOptions;
use crate::reader::{LogReader, aborted_between, floor};
use crate::segment::{AppendedBatch, Appender, Env, Segment};
pub use dirty::Cleanable;
use filter::{CleaningRules, Counts, LastBatch, RetainedPart};
use markers::MarkerCheck;
use newest::NewestRecords;
use source::SegmentReader;
use transactions::Transactions;

/// Limits of one cleaning.
#[derive(Clone, Copy, Debug)]
pub struct CleanerOptions {
    /// Size of the map in bytes, with 24 bytes for each key (`log.cleaner.dedupe.buffer.size`, divided by the number of
    /// cleaners). The bits for superseded offsets add at most one byte to each 24.
    pub dedupe_buffer_bytes: u64,
    /// The part of the map that can be filled (`log.cleaner.io.buffer.load.factor`).
    pub dedupe_buffer_load_factor: f64,
    /// Number of bytes to read or write at a time. A larger batch is read as a whole.
    pub io_buffer_bytes: usize,
    /// The key of the hash function. A client that can predict it can choose two record keys with the same hash.
    pub secret: [u8; 16],
}

/// Why a cleaning ended early. Segments that were replaced before stay replaced.
#[derive(Debug)]
pub enum CleanError {
    /// The log was truncated or deleted, or its log start offset has moved, or one of its segments is being repaired.
    LogChanged,
    /// The log has batches that can never be cleaned. The text identifies them.
    Uncleanable(String),
    Fault(Fault),
}

impl fmt::Display for CleanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CleanError::LogChanged => f.write_str("the log changed while it was cleaned"),
            CleanError::Uncleanable(reason) => f.write_str(reason),
            CleanError::Fault(fault) => fault.fmt(f),
        }
    }
}

impl std::error::Error for CleanError {}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanStep {
    /// The step has read and written this many bytes. There is more to do.
    Worked { bytes: u64 },
    /// A new segment is durable, or its files have replaced the old ones. [`Log::replace_segments`] has to follow.
    Ready,
    /// The cleaning is complete. The log is clean below this offset, which belongs into the checkpoint.
    Done { cleaned_to: Offset },
}

/// The numbers of a cleaning so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanStats {
    /// Number of keys in the map.
    pub keys: u64,
    pub map_bytes_read: u64,
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub records_read: u64,
    pub records_kept: u64,
    /// Records without a key, which were removed.
    pub keyless: u64,
    /// Expired tombstones and markers that were kept ([`Cleaning::hold_tombstones_from`]), and the offset after the
    /// last of them.
    pub held: u64,
    pub held_end: Offset,
    pub segments_before: u64,
    pub segments_after: u64,
}

/// The cleaning of one log.
pub struct Cleaning {
    reader: LogReader,
    env: Arc<Env>,
    view: Arc<Segments>,
    options: LogOptions,
    first_dirty: Offset,
    first_uncleanable: Offset,
    io_buffer_bytes: usize,
    newest: NewestRecords,
    rules: CleaningRules,
    /// The transactions that the second pass has met.
    transactions: Transactions,
    /// The check of the current pass.
    markers: MarkerCheck,
    phase: Phase,
    /// The swap whose files the next step renames.
    swap: Option<Arc<FileSwap>>,
    stats: CleanStats,
    /// Keeps repairs from beginning.
    _registration: Arc<()>,
}

enum Phase {
    Mapping(Mapping),
    /// The map is complete. The first pass continues in this segment, to find the markers of the mapped transactions.
    Confirming {
        segment: usize,
        source: Option<SegmentReader>,
    },
    Copying {
        groups: VecDeque<Range<usize>>,
        current: Option<Copying>,
    },
    Finished,
}

/// The first pass, which fills the map.
struct Mapping {
    /// The dirty segments that are left to read.
    segments: Range<usize>,
    source: Option<SegmentReader>,
    transactions: Transactions,
}

/// A group of segments that becomes one segment.
struct Copying {
    group: Range<usize>,
    next: usize,
    source: Option<SegmentReader>,
    target: Arc<Segment>,
    appender: Appender,
    /// The offset after the last tombstone or marker that the new segment lacks.
    purge_offset: Option<Offset>,
    is_ready: bool,
}

impl Log {
    /// Begins to clean the part that [`Log::cleanable`] has found. The high watermark and the time are the same as
    /// there.
    pub fn begin_cleaning(
        &mut self,
        cleanable: &Cleanable,
        high_watermark: Offset,
        now: Timestamp,
        cleaner: &CleanerOptions,
    ) -> Result<Cleaning, CleanError> {
        self.check_writable().map_err(CleanError::Fault)?;
        if self.shared.is_repairing() {
            return Err(CleanError::LogChanged);
        }
        self.complete_swap().map_err(CleanError::Fault)?;
        let view = self.shared.segments.load_full();
        let env = Arc::clone(&self.shared.env);
        let producers = self.producers.entries().map(|entry| {
            let last = LastBatch {
                data: entry.last_batch().map(|batch| batch.last_offset),
                epoch: entry.producer_epoch,
            };
            (entry.producer_id, last)
        });
        let rules = CleaningRules {
            producers: producers.collect(),
            high_watermark,
            now,
            delete_retention_ms: self.options.delete_retention_ms,
            held_from: Offset::MAX,
            first_dirty: cleanable.first_dirty,
        };
        let dirty = cleanable.first_dirty..cleanable.first_uncleanable;
        let mut cleaning = Cleaning {
            reader: self.reader(),
            markers: MarkerCheck::new(self.reader(), Arc::clone(&view), cleanable.first_dirty),
            env,
            view,
            options: self.options.clone(),
            first_dirty: cleanable.first_dirty,
            first_uncleanable: cleanable.first_uncleanable,
            io_buffer_bytes: cleaner.io_buffer_bytes.max(1),
            newest: NewestRecords::new(dirty, cleaner),
            rules,
            transactions: Transactions::default(),
            phase: Phase::Finished,
            swap: None,
            stats: CleanStats::default(),
            _registration: Arc::clone(&self.shared.cleanings),
        };
        let mapping = cleaning.begin_mapping();
        cleaning.phase = Phase::Mapping(cleaning.checked(mapping)?);
        Ok(cleaning)
    }
}

impl Cleaning {
    pub fn stats(&self) -> CleanStats {
        self.stats
    }

    /// Keeps the tombstones and transaction markers at and above `offset`, even after `delete.retention.ms`. A replica
    /// that never fetches one keeps the records that it deletes or aborts. Call this before the first step.
    pub fn hold_tombstones_from(&mut self, offset: Offset) {
        self.rules.held_from = offset;
    }

    /// Whether the segment that is ready lacks a tombstone or marker. The [purge offset](LogReader::purge_offset) already
    /// covers it.
    pub fn is_purging(&self) -> bool {
        matches!(&self.phase, Phase::Copying { current: Some(it), .. } if it.purge_offset.is_some())
    }

    /// Whether the next step renames the files of a swap.
    pub fn is_swapping(&self) -> bool {
        self.swap.is_some()
    }

    /// Whether a truncation has removed records that this cleaning covers. Other records can have their offsets now,
    /// even in the same segment, so neither the map nor the copies are valid.
    pub fn is_outdated(&self) -> bool {
        self.reader.shared.truncated_to() < self.first_uncleanable
    }

    /// Reads about one buffer, and writes the records that stay. It needs no lock.
    pub fn step(&mut self) -> Result<CleanStep, CleanError> {
        if self.is_outdated() {
            return Err(CleanError::LogChanged);
        }
        if let Some(swap) = &self.swap {
            swap.run();
            return Ok(CleanStep::Ready);
        }
        let before = self.stats;
        let stepped = self.try_step();
        if let Some(step) = self.checked(stepped)? {
            return Ok(step);
        }
        let now = self.stats;
        let bytes = now.map_bytes_read + now.bytes_read + now.bytes_written;
        let bytes_before = before.map_bytes_read + before.bytes_read + before.bytes_written;
        Ok(CleanStep::Worked {
            bytes: bytes - bytes_before,
        })
    }

    /// Abandons the cleaning and removes its incomplete files. Those of a swap that has begun are renamed instead.
    pub fn abandon(self) -> Result<(), Fault> {
        if let Some(swap) = &self.swap {
            swap.run();
        }
        match self.phase {
            Phase::Copying {
                current: Some(current),
                ..
            } => current
                .target
                .remove_cleaned()
                .map_err(|error| self.env.fault(error)),
            _ => Ok(()),
        }
    }

    fn checked<T>(&self, result: io::Result<T>) -> Result<T, CleanError> {
        result.map_err(|error| match error.kind() {
            _ if self.env.is_discarded() || self.is_outdated() => CleanError::LogChanged,
            io::ErrorKind::NotFound => CleanError::LogChanged,
            // Markers and transaction indexes are also read beyond the cleaned range.
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                if self.reader.shared.truncated_to() < Offset::MAX =>
            {
                CleanError::LogChanged
            }
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                CleanError::Uncleanable(format!("{}: {error}", self.env.dir().display()))
            }
            _ => CleanError::Fault(self.env.fault(error)),
        })
    }

    /// Adds the offsets that an operator needs to find the batch, or to delete its segment.
    fn locate(&self, batch: &Batch, error: io::Error) -> io::Error {
        let offset = batch.header().base_offset();
        let next = self.view.get(floor(&self.view, offset) + 1);
        let end = next.map_or(self.first_uncleanable, |next| next.base());
        source::invalid(format!(
            "{error} (in the batch at offset {offset}; the next segment begins at {end})"
        ))
    }

    fn try_step(&mut self) -> io::Result<Option<CleanStep>> {
        match std::mem::replace(&mut self.phase, Phase::Finished) {
            Phase::Mapping(mut mapping) => {
                let is_mapped = self.map_next(&mut mapping)?;
                self.phase = if is_mapped {
                    self.begin_confirming()
                } else {
                    Phase::Mapping(mapping)
                };
                Ok(None)
            }
            Phase::Confirming { segment, source } => {
                self.phase = self.confirm_next(segment, source)?;
                Ok(None)
            }
            Phase::Copying { groups, current } => self.copy_next(groups, current),
            Phase::Finished => Ok(Some(CleanStep::Done {
                cleaned_to: self.cleaned_to(),
            })),
        }
    }

    /// The log is clean below this offset: the map has every key up to here.
    fn cleaned_to(&self) -> Offset {
        self.newest.latest() + 1
    }

    fn begin_mapping(&self) -> io::Result<Mapping> {
        let from = self.first_dirty;
        let to = self.first_uncleanable;
        let end = self.view.partition_point(|segment| segment.base() < to);
        let first = self.view.partition_point(|segment| segment.base() <= from);
        let mut transactions = Transactions::default();
        transactions.add(aborted_between(&self.view, from, to)?);
        Ok(Mapping {
            segments: first.saturating_sub(1).min(end)..end,
            source: None,
            transactions,
        })
    }

    /// Reads one buffer into the map. Returns whether the map is complete or full.
    fn map_next(&mut self, mapping: &mut Mapping) -> io::Result<bool> {
        let Some(segment) = self.view.get(mapping.segments.start) else {
            return Ok(true);
        };
        if mapping.segments.is_empty() {
            return Ok(true);
        }
        let mut source = match mapping.source.take() {
            Some(source) => source,
            None => SegmentReader::new(segment, segment.position_near(self.first_dirty)?)?,
        };
        if !source.is_at_end() {
            for batch in source.next(self.io_buffer_bytes)? {
                if !self.map_batch(&batch, mapping)? {
                    return Ok(true);
                }
            }
            mapping.source = Some(source);
            return Ok(false);
        }
        mapping.segments.start += 1;
        let next = if mapping.segments.is_empty() {
            self.first_uncleanable
        } else {
            self.view[mapping.segments.start].base()
        };
        self.newest.set_latest(next + -1);
        Ok(mapping.segments.is_empty())
    }

    /// Returns `false` if the map is full.
    fn map_batch(&mut self, batch: &Batch, mapping: &mut Mapping) -> io::Result<bool> {
        let last_offset = batch.header().last_offset();
        self.stats.map_bytes_read += batch.bytes().len() as u64;
        let role = mapping.transactions.on_batch(batch.header(), batch.bytes());
        self.markers
            .on_batch(batch, mapping.transactions.entry_of(batch.header()))?;
        let has_values = !batch.header().is_control() && !role.discardable;
        let is_complete = !has_values
            || self
                .newest
                .add(batch)
                .map_err(|error| self.locate(batch, error))?;
        self.stats.keys = self.newest.keys() as u64;
        if !is_complete {
            return Ok(false);
        }
        if last_offset >= self.first_dirty {
            self.newest.set_latest(last_offset);
        }
        Ok(true)
    }

    fn begin_confirming(&mut self) -> Phase {
        if self.markers.is_complete() {
            return self.begin_copying();
        }
        Phase::Confirming {
            segment: floor(&self.view, self.cleaned_to()),
            source: None,
        }
    }

    /// Checks the markers in one buffer, and returns the next phase.
    fn confirm_next(&mut self, index: usize, source: Option<SegmentReader>) -> io::Result<Phase> {
        let Some(segment) = self.view.get(index).filter(|_| !self.markers.is_complete()) else {
            return Ok(self.begin_copying());
        };
        let from = self.cleaned_to();
        let mut source = match source {
            Some(source) => source,
            None => SegmentReader::new(segment, segment.position_near(from)?)?,
        };
        if source.is_at_end() {
            return Ok(Phase::Confirming {
                segment: index + 1,
                source: None,
            });
        }

        for batch in source.next(self.io_buffer_bytes)? {
            self.stats.map_bytes_read += batch.bytes().len() as u64;
            if batch.header().base_offset() >= from {
                self.markers.check_if_marker(&batch)?;
            }
        }
        Ok(Phase::Confirming {
            segment: index,
            source: Some(source),
        })
    }

    fn begin_copying(&mut self) -> Phase {
        let view = Arc::clone(&self.view);
        self.markers = MarkerCheck::new(self.reader.clone(), view, self.reader.log_start());

        let cleaned_to = self.cleaned_to();
        let end = self
            .view
            .partition_point(|segment| segment.base() < cleaned_to);
        let groups = groups::group(&self.view[..end], &self.options, self.first_uncleanable);
        Phase::Copying {
            groups: groups.into(),
            current: None,
        }
    }

    fn copy_next(
        &mut self,
        mut groups: VecDeque<Range<usize>>,
        current: Option<Copying>,
    ) -> io::Result<Option<CleanStep>> {
        let mut copying = match current {
            Some(copying) => copying,
            None => match groups.pop_front() {
                Some(group) => self.begin_group(group)?,
                None => return Ok(None),
            },
        };
        let copied = self.copy_buffer(&mut copying);
        let is_ready = copying.is_ready;
        // The phase is restored even after a failure, so that [`Cleaning::abandon`] can remove the incomplete files.
        self.phase = Phase::Copying {
            groups,
            current: Some(copying),
        };
        copied?;
        Ok(is_ready.then_some(CleanStep::Ready))
    }

    fn begin_group(&mut self, group: Range<usize>) -> io::Result<Copying> {
        if self.stats.segments_after == 0 {
            // If a power cut left a `.swap` file of an earlier cleaning beside a `.cleaned` file of this one, the next
            // start would take the `.swap` file for incomplete and remove it.
            let names = &self.reader.shared.unflushed.dir;
            self.env
                .change_files(|dir| names.sync_if_changed(|| self.env.sync_dir(dir)))?;
        }
        let base = self.view[group.start].base();
        self.stats.segments_before += group.len() as u64;
        self.stats.segments_after += 1;
        Ok(Copying {
            next: group.start,
            group,
            source: None,
            target: Arc::new(Segment::create_cleaned(&self.env, base)?),
            appender: Appender::new(self.rules.now),
            purge_offset: None,
            is_ready: false,
        })
    }

    /// Copies the records of one buffer that stay. At the end of the group, it makes the new segment durable.
    fn copy_buffer(&mut self, copying: &mut Copying) -> io::Result<()> {
        if copying.is_ready {
            return Ok(());
        }
        let Some(mut source) = copying.source.take() else {
            if copying.next < copying.group.end {
                copying.source = Some(self.begin_source(copying.next)?);
                copying.next += 1;
                return Ok(());
            }
            return self.finish_group(copying);
        };
        if source.is_at_end() {
            return Ok(());
        }
        let mut retained = RetainedBatches::default();
        for batch in source.next(self.io_buffer_bytes)? {
            self.copy_batch(&batch, copying, &mut retained)?;
            // A batch can grow when it is compressed again.
            if retained.bytes > 2 * self.io_buffer_bytes {
                self.write_retained(copying, std::mem::take(&mut retained))?;
            }
        }
        copying.source = Some(source);
        self.write_retained(copying, retained)
    }

    fn write_retained(
        &mut self,
        copying: &mut Copying,
        retained: RetainedBatches,
    ) -> io::Result<()> {
        // Compressing again can grow a group beyond the positions that an index and a recovery support (KAFKA-20036).
        if i32::try_from(copying.target.size() as usize + retained.bytes).is_err() {
            return Err(source::invalid("a cleaned segment would exceed 2 GiB"));
        }
        self.stats.bytes_written += retained.bytes as u64;
        let parts: Vec<&[u8]> = retained.parts.iter().map(|part| &part[..]).collect();
        let interval = self.options.index_interval_bytes;
        copying
            .target
            .append(&mut copying.appender, interval, &parts, &retained.appended)
    }

    fn begin_source(&mut self, index: usize) -> io::Result<SegmentReader> {
        let segment = &self.view[index];
        let next = self.view.get(index + 1).map(|next| next.base());
        let to = next.unwrap_or(segment.next_offset());
        // A cleaning allows gaps, so it would turn a hole into a valid one.
        let is_gap_allowed = self.reader.shared.holes.is_gap_allowed_before(to);
        if (!is_gap_allowed || segment.known_hole_before(to).is_some())
            && let Some(hole) = self.reader.find_hole(segment, to - 1, to)?
        {
            return Err(source::invalid(hole));
        }

        // Unlike in Kafka, this includes transactions below the log start offset. A crash can lower that offset again,
        // and their records would then look committed.
        let aborted = aborted_between(&self.view, segment.base(), to)?;
        self.transactions.add(aborted);
        SegmentReader::new(segment, 0)
    }

    fn copy_batch(
        &mut self,
        batch: &Batch,
        copying: &mut Copying,
        retained: &mut RetainedBatches,
    ) -> io::Result<()> {
        self.stats.bytes_read += batch.bytes().len() as u64;
        let role = self.transactions.on_batch(batch.header(), batch.bytes());
        self.markers
            .on_batch(batch, self.transactions.entry_of(batch.header()))?;
        if let Some(txn) = role.aborts {
            copying.target.append_aborted(txn)?;
        }
        let mut counts = Counts::default();
        let retained_part = self
            .rules
            .retained_part_of(batch, role, &self.newest, &mut counts)
            .map_err(|error| self.locate(batch, error))?;
        self.stats.records_read += counts.read;
        self.stats.records_kept += counts.retained;
        self.stats.keyless += counts.keyless;
        if counts.held > 0 {
            self.stats.held += counts.held;
            self.stats.held_end = batch.header().next_offset();
        }
        if counts.has_purged {
            copying.purge_offset = Some(batch.header().next_offset());
        }
        let bytes = match retained_part {
            RetainedPart::Nothing => return Ok(()),
            RetainedPart::WholeBatch => batch.bytes().clone(),
            RetainedPart::SomeRecords(bytes) => bytes,
        };
        retained.push(bytes);
        Ok(())
    }

    fn finish_group(&mut self, copying: &mut Copying) -> io::Result<()> {
        copying.target.seal()?;
        let newest = &self.view[copying.group.end - 1];
        copying.target.set_written_at(newest.written_at()?);
        // The next cleaning writes a new copy.
        let synced = copying.target.sync();
        synced.map_err(milena_disk::retryable_if_full)?;
        if let Some(offset) = copying.purge_offset {
            self.reader.shared.purge.raise(&self.env, offset)?;
        }
        copying.is_ready = true;
        Ok(())
    }
}

/// The batches that stay, which are written together.
#[derive(Default)]
struct RetainedBatches {
    parts: Vec<Bytes>,
    appended: Vec<AppendedBatch>,
    bytes: usize,
}

impl RetainedBatches {
    fn push(&mut self, bytes: Bytes) {
        let header = BatchHeader::parse(&bytes).expect("a batch has a header");
        self.appended.push(AppendedBatch {
            size: bytes.len() as u32,
            base_offset: header.base_offset(),
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp(),
        });
        self.bytes += bytes.len();
        self.parts.push(bytes);
    }
}
