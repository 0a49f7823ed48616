//! Reads a log without the partition's lock, so that consumers and producers do not wait for each other.
//!
//! The writer never changes a published list of segments, but replaces it, and the end of a segment is one atomic word.
//! A reader therefore sees only completely written batches.
//!
//! A read returns a range of a file instead of bytes, so that they can be sent without a copy. A truncation could
//! change those bytes before they are sent. Each slice therefore records the log's *generation*, a counter that
//! truncations advance, and is invalid once the counter has changed.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, Offset, Timestamp, TopicPartition};
use milena_disk::FileSlice;
use milena_records::{Batch, LargeBufferPermit, Limits};

use crate::damage::Damage;
use crate::epochs::{EpochEntry, LeaderEpochs};
use crate::error::{Fault, ReadError};
use crate::log::{Segments, Shared};
use crate::segment::scan::{BatchView, Scan, SmallWindow};
use crate::segment::{AbortedTxn, Segment};

/// The largest decompressed size of a batch that a search by timestamp reads.
const BATCH_DECOMPRESSED_BYTES_MAX: u64 = 1 << 31;

/// A reader of one partition's log.
#[derive(Clone, Debug)]
pub struct LogReader {
    pub(crate) shared: Arc<Shared>,
}

/// Batches in the file of one segment. The first batch holds the requested offset, or the next offset that exists. The
/// last batch may be incomplete.
#[derive(Clone, Debug)]
pub struct Slice {
    /// `None` if there is no batch to read at the offset.
    pub file: Option<FileSlice>,
    /// Base offset of the first batch, or the requested offset if there is no batch.
    pub first_offset: Offset,
    /// Size of the first batch; 0 if there is none.
    pub first_batch_bytes: u32,
    /// Base offset of the segment.
    pub segment_base: Offset,
    /// Where the first batch begins in the segment's file.
    pub position: u32,
    /// Whether a later segment begins below the read's upper bound. Appends then cannot make this slice larger.
    pub has_later_segment: bool,
    /// The segments at the time of the read. The positions belong to their files, which a cleaning may replace.
    view: Option<Arc<Segments>>,
}

impl Slice {
    fn empty(offset: Offset) -> Slice {
        Slice {
            file: None,
            first_offset: offset,
            first_batch_bytes: 0,
            segment_base: offset,
            position: 0,
            has_later_segment: false,
            view: None,
        }
    }

    pub(crate) fn segment(&self) -> Option<Arc<Segment>> {
        let segments = self.view.as_ref()?;
        Some(Arc::clone(&segments[floor(segments, self.segment_base)]))
    }

    /// Size of the slice in bytes.
    pub fn len(&self) -> u32 {
        self.file.as_ref().map_or(0, |file| file.length)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether even the first batch is incomplete.
    pub fn is_first_batch_cut(&self) -> bool {
        self.len() < self.first_batch_bytes
    }
}

/// The result of a search by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    pub offset: Offset,
    /// The record's timestamp; −1 if the search was not for a timestamp.
    pub timestamp: Timestamp,
    /// Leader epoch of the record, if it is known.
    pub leader_epoch: Option<Epoch>,
}

impl LogReader {
    pub(crate) fn new(shared: Arc<Shared>) -> LogReader {
        LogReader { shared }
    }

    pub fn partition(&self) -> &TopicPartition {
        &self.shared.partition
    }

    /// Whether the replica was removed, or a copy in another log directory has replaced this log.
    pub fn is_discarded(&self) -> bool {
        self.shared.env.is_discarded()
    }

    /// The log start offset: the first one that can be read.
    pub fn log_start(&self) -> Offset {
        self.shared.log_start()
    }

    /// The log end offset: the next record gets it.
    pub fn log_end(&self) -> Offset {
        self.shared.log_end()
    }

    /// The recovery point: all records below it are on the disk.
    pub fn recovery_point(&self) -> Offset {
        self.shared.recovery_point()
    }

    /// Like [`Log::recovered_from`](crate::Log::recovered_from), but never within the active segment.
    pub fn recovered_from(&self) -> Offset {
        let complete = self.segment_base_of(Offset::MAX);
        let flushed = self.recovery_point().min(complete);
        flushed.min(self.shared.deferred_from())
    }

    /// The first unstable offset: the first offset of a transaction that is open, or whose marker is not below the high
    /// watermark.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        self.shared.first_unstable()
    }

    /// The last stable offset, up to which a `read_committed` consumer can read. Load the high watermark before this
    /// call.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        match self.first_unstable_offset() {
            Some(first) => first.min(high_watermark),
            None => high_watermark,
        }
    }

    /// Size of all log files.
    pub fn size_bytes(&self) -> u64 {
        let segments = self.shared.segments.load();
        segments
            .iter()
            .map(|segment| u64::from(segment.size()))
            .sum()
    }

    /// Number of segments, with the active one.
    pub fn segment_count(&self) -> usize {
        self.shared.segments.load().len()
    }

    /// Base offset and size of each segment, the oldest first.
    pub fn segment_sizes(&self) -> Vec<(Offset, u32)> {
        let segments = self.shared.segments.load();
        segments
            .iter()
            .map(|segment| (segment.base(), segment.size()))
            .collect()
    }

    /// Base offset of the segment that holds `offset`.
    pub fn segment_base_of(&self, offset: Offset) -> Offset {
        let segments = self.shared.segments.load();
        segments[floor(&segments, offset)].base()
    }

    /// Base offset of the segment after the one that holds `offset`, unless that is the active one.
    pub fn next_segment_base(&self, offset: Offset) -> Option<Offset> {
        let segments = self.shared.segments.load();
        segments
            .get(floor(&segments, offset) + 1)
            .map(|next| next.base())
    }

    /// Size of the log files of the closed segments.
    pub fn closed_bytes(&self) -> u64 {
        let segments = self.shared.segments.load();
        let closed = segments.iter().rev().skip(1);
        closed.map(|segment| u64::from(segment.size())).sum()
    }

    /// Reads batches from `offset` on, at most `bytes_max` bytes and below `upper_bound`. With `at_least_one`, the
    /// first batch is complete even if it is larger. Offsets below the local start offset are out of range.
    pub fn read(
        &self,
        offset: Offset,
        bytes_max: u32,
        upper_bound: Offset,
        at_least_one: bool,
    ) -> Result<Slice, ReadError> {
        // Load the generation first. Then a truncation during this read makes the slice invalid.
        let taken_at = self.shared.generation.current();
        self.checked(self.shared.generation.check_readable())?;

        let log_end = self.log_end();
        if offset < self.log_start() || offset > log_end {
            return Err(ReadError::OutOfRange);
        }
        if offset >= upper_bound || offset == log_end {
            return Ok(Slice::empty(offset));
        }

        let segments = self.shared.segments.load_full();
        // The local start offset rises before segments are removed. Checking it after the list was loaded therefore
        // detects an offset whose segment is no longer in the list.
        if offset < self.local_start() {
            return Err(ReadError::OutOfRange);
        }

        for (index, segment) in segments.iter().enumerate().skip(floor(&segments, offset)) {
            let end = self.checked(end_below(segment, upper_bound))?;
            let Some(first) = self.checked(segment.find(offset, end))? else {
                // Compaction leaves gaps, so the read continues in the next segment, unless `check_gap` finds that
                // records have been lost here.
                if let Some(next) = segments
                    .get(index + 1)
                    .filter(|_| segment.base() < upper_bound)
                {
                    self.check_gap(segment, offset, next.base())?;
                }
                continue;
            };

            let bytes = if at_least_one {
                bytes_max.max(first.size)
            } else {
                bytes_max
            };
            let length = bytes.min(end - first.position);
            let file = self.checked(segment.log_file())?;
            let position = u64::from(first.position);
            let generation = &self.shared.generation;
            return Ok(Slice {
                file: Some(FileSlice::new(file, position, length, generation, taken_at)),
                first_offset: first.base_offset,
                first_batch_bytes: first.size,
                segment_base: segment.base(),
                position: first.position,
                has_later_segment: has_later_segment(&segments, index, upper_bound.min(log_end)),
                view: Some(Arc::clone(&segments)),
            });
        }
        Ok(Slice::empty(offset))
    }

    /// Whether damaged headers may hide batches from `offset` on. Otherwise, an empty read proves that there are none.
    pub fn hides_batches(&self, offset: Offset) -> Result<bool, ReadError> {
        let segments = self.shared.segments.load_full();
        for segment in &segments[floor(&segments, offset)..] {
            if self.checked(segment.hides(offset, offset))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Converts an I/O error of a read. A missing file is no fault of the disk: its segment was deleted or truncated
    /// after the list of segments was loaded, so its records are out of range. That does not hold for a discarded log,
    /// whose records other replicas still have.
    pub(crate) fn checked<T>(&self, result: io::Result<T>) -> Result<T, ReadError> {
        result.map_err(|error| match error.kind() {
            _ if self.is_discarded() => ReadError::Fault(self.shared.env.fault(error)),
            io::ErrorKind::NotFound => ReadError::OutOfRange,
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                match error.downcast::<Damage>() {
                    Ok(damage) => ReadError::Damaged(damage),
                    Err(error) => {
                        ReadError::Corrupt(format!("{}: {error}", self.shared.env.dir().display()))
                    }
                }
            }
            _ => ReadError::Fault(self.shared.env.fault(error)),
        })
    }

    /// Turns a failed read of a segment into `None` if retention has deleted that segment meanwhile.
    pub(crate) fn unless_deleted<T, E>(
        &self,
        segment: &Segment,
        result: Result<T, E>,
    ) -> Result<Option<T>, E> {
        match result {
            Err(_) if segment.base() < self.segment_base_of(Offset::ZERO) => Ok(None),
            result => result.map(Some),
        }
    }

    pub(crate) fn fault<T>(&self, result: io::Result<T>) -> Result<T, Fault> {
        result.map_err(|error| self.shared.env.fault(error))
    }

    /// The aborted transactions in `slice`, which was read from `offset`. A `read_committed` consumer skips their
    /// records.
    pub fn aborted_in_slice(
        &self,
        offset: Offset,
        slice: &Slice,
    ) -> Result<Vec<AbortedTxn>, ReadError> {
        let Some(segments) = &slice.view else {
            return Ok(Vec::new());
        };

        // The slice's last offset is unknown without reading it, so use an upper bound: from the offset index, or else
        // the end of the segment.
        let index = floor(segments, slice.segment_base);
        let slice_end = u64::from(slice.position) + u64::from(slice.len());
        let indexed = self.checked(segments[index].upper_bound_at(slice_end))?;
        let next = segments.get(index + 1).map(|next| next.base());
        let upper_bound = indexed.or(next).unwrap_or(self.log_end());
        self.checked(aborted_between(segments, offset, upper_bound))
    }

    /// The aborted transactions with records between `from` and `to`.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTxn>, ReadError> {
        let segments = self.shared.segments.load();
        self.checked(aborted_between(&segments, from, to))
    }

    /// The first record at or after the log start offset with at least this timestamp.
    pub fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
    ) -> Result<Option<FoundOffset>, ReadError> {
        let segments = self.shared.segments.load();
        for segment in segments.iter() {
            let found = self.search_segment(segment, timestamp);
            if let Some(found) = self.unless_deleted(segment, found)?.flatten() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn search_segment(
        &self,
        segment: &Segment,
        timestamp: Timestamp,
    ) -> Result<Option<FoundOffset>, ReadError> {
        // Skip an empty segment first, because its `age_timestamp` would cost a `stat`.
        if segment.size() == 0 || self.checked(segment.age_timestamp())? < timestamp {
            return Ok(None);
        }
        let start = self.log_start();
        let scan = self.checked(segment.scan_for_timestamp(timestamp, start))?;
        let is_match = |at: Timestamp, offset: Offset| at >= timestamp && offset >= start;
        self.find_record(scan, timestamp, is_match)
            .inspect_err(|error| suspect_if_corrupt(segment, error))
    }

    /// The first record with the largest timestamp.
    pub fn max_timestamp(&self) -> Result<Option<FoundOffset>, ReadError> {
        self.max_timestamp_before(Offset::MAX)
    }

    /// The first record with the largest timestamp in the batches that end before `end`.
    pub fn max_timestamp_before(&self, end: Offset) -> Result<Option<FoundOffset>, ReadError> {
        let segments = self.shared.segments.load();
        let mut candidates = Vec::new();
        for segment in segments.iter().filter(|segment| segment.base() < end) {
            let largest = self.checked(segment.largest_timestamp());
            if let Some((timestamp, offset)) = self.unless_deleted(segment, largest)?.flatten() {
                candidates.push((timestamp, offset, segment));
            }
        }
        candidates.sort_by_key(|(timestamp, ..)| Reverse(*timestamp));

        let rank = |found: &FoundOffset| (found.timestamp, Reverse(found.offset));
        let mut best: Option<FoundOffset> = None;
        for (timestamp, offset, segment) in candidates {
            if best.is_some_and(|best| rank(&best) > (timestamp, Reverse(segment.base()))) {
                break;
            }
            let found = self
                .newest_record(segment, timestamp, offset, end)
                .inspect_err(|error| suspect_if_corrupt(segment, error));
            let found = self.unless_deleted(segment, found)?.flatten();
            best = best.into_iter().chain(found).max_by_key(rank);
        }
        Ok(best)
    }

    /// The first record before `end` with the largest timestamp in a segment, whose batch at `offset` has the largest
    /// `timestamp`.
    fn newest_record(
        &self,
        segment: &Segment,
        timestamp: Timestamp,
        offset: Offset,
        end: Offset,
    ) -> Result<Option<FoundOffset>, ReadError> {
        let find = |timestamp: Timestamp, offset: Offset| {
            let scan = self.checked(segment.scan_from(offset))?;
            self.find_record(scan, timestamp, |at, _| at == timestamp)
        };
        if offset < end
            && let Some(found) = find(timestamp, offset)?.filter(|it| it.offset < end)
        {
            return Ok(Some(found));
        }

        // Compaction keeps a producer's last batch even without records, and that batch keeps its timestamp.
        let is_candidate = |batch: &BatchView| batch.last_offset < end && batch.has_records();
        // The result is at least as new as a batch near the end, so the time index can skip the older ones.
        let near_end = self.checked(segment.scan_from(offset.min(end - 1)))?.next();
        let mut scan = self.checked(match self.checked(near_end)?.filter(is_candidate) {
            Some(batch) => segment.scan_for_timestamp(batch.max_timestamp, segment.base()),
            None => segment.scan_from(segment.base()),
        })?;
        let mut newest = None;
        while let Some(batch) = self.checked(scan.next())?.filter(|it| it.last_offset < end) {
            if batch.has_records() && batch.max_timestamp > Timestamp::NONE {
                newest = newest.max(Some((batch.max_timestamp, Reverse(batch.base_offset))));
            }
        }
        match newest {
            Some((timestamp, Reverse(offset))) => find(timestamp, offset),
            None => Ok(None),
        }
    }

    /// The first record that satisfies `is_match`, in a batch whose largest timestamp is at least `timestamp`.
    fn find_record(
        &self,
        mut scan: Scan<SmallWindow>,
        timestamp: Timestamp,
        is_match: impl Fn(Timestamp, Offset) -> bool,
    ) -> Result<Option<FoundOffset>, ReadError> {
        while let Some(batch) = self.checked(scan.next())? {
            if batch.max_timestamp < timestamp {
                continue;
            }
            let _permit = LargeBufferPermit::for_buffer(batch.size as usize);
            let bytes = self.checked(scan.batch_bytes(&batch))?;
            if let Some((at, offset)) = self.record_in(bytes, &is_match)? {
                return Ok(Some(FoundOffset {
                    offset,
                    timestamp: at,
                    leader_epoch: (batch.leader_epoch >= Epoch::ZERO).then_some(batch.leader_epoch),
                }));
            }
        }
        Ok(None)
    }

    fn record_in(
        &self,
        bytes: Vec<u8>,
        is_match: &impl Fn(Timestamp, Offset) -> bool,
    ) -> Result<Option<(Timestamp, Offset)>, ReadError> {
        let corrupt = |error: &dyn std::fmt::Display| {
            ReadError::Corrupt(format!("{}: {error}", self.shared.env.dir().display()))
        };
        let batch = Batch::parse(Bytes::from(bytes)).map_err(|error| corrupt(&error))?;
        let limits = Limits {
            record_bytes_max: u32::MAX,
            batch_bytes_max: BATCH_DECOMPRESSED_BYTES_MAX,
        };

        for record in batch.scan(limits) {
            let record = record.map_err(|error| corrupt(&error))?;
            if is_match(record.timestamp, record.offset) {
                return Ok(Some((record.timestamp, record.offset)));
            }
        }
        Ok(None)
    }

    /// The log start offset and the leader epoch of its record (ListOffsets −2).
    pub fn earliest(&self) -> FoundOffset {
        let offset = self.log_start();
        let earliest = self.shared.epochs.load().earliest();
        FoundOffset {
            offset,
            timestamp: Timestamp::NONE,
            leader_epoch: earliest
                .filter(|entry| entry.start_offset <= offset)
                .map(|entry| entry.epoch),
        }
    }

    /// The latest leader epoch. It may have no record yet.
    pub fn latest_epoch(&self) -> Option<Epoch> {
        self.shared.epochs.load().latest().map(|entry| entry.epoch)
    }

    /// All leader epochs, in ascending order.
    pub fn epoch_entries(&self) -> Vec<EpochEntry> {
        self.shared.epochs.load().entries().to_vec()
    }

    /// The leader epochs, including those of the records in remote storage.
    pub fn epochs(&self) -> Arc<LeaderEpochs> {
        self.shared.epochs.load_full()
    }

    /// The leader epoch of the record at `offset`.
    pub fn epoch_for(&self, offset: Offset) -> Option<Epoch> {
        self.shared.epochs.load().epoch_for(offset)
    }

    /// The largest leader epoch up to `epoch`, and its end offset (OffsetForLeaderEpoch).
    pub fn end_offset_for_epoch(&self, epoch: Epoch) -> Option<(Epoch, Offset)> {
        self.shared
            .epochs
            .load()
            .end_offset_for(epoch, self.log_end())
    }

    /// The largest timestamp of each segment, the oldest first.
    pub fn segment_timestamps(&self) -> Result<Vec<(Offset, Timestamp)>, Fault> {
        let segments = self.shared.segments.load();
        let stamped = segments
            .iter()
            .map(|segment| Ok((segment.base(), segment.age_timestamp()?)));
        self.fault(stamped.collect())
    }
}

/// The aborted transactions with records between `from` and `to`, from the transaction indexes of these segments.
pub(crate) fn aborted_between(
    segments: &[Arc<Segment>],
    from: Offset,
    to: Offset,
) -> io::Result<Vec<AbortedTxn>> {
    let mut aborted = Vec::new();
    for segment in &segments[floor(segments, from)..] {
        let collected = segment.collect_aborted(from..to, &mut aborted);
        if collected
            .map_err(|error| segment.txn_index_error(error))?
            .is_break()
        {
            break;
        }
    }
    Ok(aborted)
}

/// Requests a verification of the segment if a read has found invalid bytes in it.
fn suspect_if_corrupt(segment: &Segment, error: &ReadError) {
    if matches!(error, ReadError::Corrupt(_)) {
        segment.suspect();
    }
}

/// The index of the last segment that begins at or before `offset`, or 0 if there is none.
pub(crate) fn floor(segments: &[Arc<Segment>], offset: Offset) -> usize {
    segments
        .partition_point(|segment| segment.base() <= offset)
        .saturating_sub(1)
}

/// Whether the segment after the one at `index` begins below `upper_bound`.
pub(crate) fn has_later_segment(
    segments: &[Arc<Segment>],
    index: usize,
    upper_bound: Offset,
) -> bool {
    segments
        .get(index + 1)
        .is_some_and(|next| next.base() < upper_bound)
}

/// The position in the segment's file where the batches below `upper_bound` end.
pub(crate) fn end_below(segment: &Segment, upper_bound: Offset) -> io::Result<u32> {
    let (next, size) = segment.end();
    if upper_bound >= next {
        return Ok(size);
    }
    Ok(segment
        .find(upper_bound, size)?
        .map_or(size, |batch| batch.position))
}
