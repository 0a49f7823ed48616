//! Reads of a partition, for consumers and followers.
//!
//! Each kind of client has a *bound*, the offset below which it may read. It is the log end offset for a follower, the
//! high watermark for a consumer, and the last stable offset with `read_committed`. A read checks the role, checks that
//! the client's log does not diverge from this one, and locates the batches below the bound. It does that without the
//! partition's lock, so its result is discarded if the leader epoch has changed meanwhile.
//!
//! A follower's fetch also acknowledges the records below its offset. The lock is taken only to record that.

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Now, Offset};
use milena_disk::FileSlice;
use milena_log::{Fault, LogReader, ReadError, ReadExtent};
use milena_records::closing_marker;

use crate::divergence::{Comparison, Divergence, compare};
use crate::{FollowerFetch, FollowerFetchResult, Offsets, Partition, RoleView};

/// The isolation level of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
}

/// Which kind of client reads, and from which replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// A consumer that reads from the leader only.
    Consumer(Isolation),
    /// A consumer that may read from any replica (KIP-392).
    Nearest(Isolation),
    /// A follower, which reads from the leader.
    Replica,
}

impl ReadFrom {
    fn isolation(self) -> Option<Isolation> {
        match self {
            ReadFrom::Replica => None,
            ReadFrom::Consumer(isolation) | ReadFrom::Nearest(isolation) => Some(isolation),
        }
    }

    /// The offset below which this kind of client may read.
    fn bound(self, offsets: Offsets) -> Offset {
        match self.isolation() {
            None => offsets.log_end,
            Some(Isolation::ReadUncommitted) => offsets.high_watermark,
            Some(Isolation::ReadCommitted) => offsets.last_stable,
        }
    }
}

/// One partition of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct PartitionRead {
    pub offset: Offset,
    pub bytes_max: u32,
    /// Return the first batch even if it is larger than `bytes_max`, so that the reader makes progress.
    pub at_least_one: bool,
    /// −1 means that the leader epoch is not checked.
    pub current_leader_epoch: i32,
    /// −1 disables the divergence check.
    pub last_fetched_epoch: i32,
    pub from: ReadFrom,
}

/// The batches of a read, and the offsets of the partition.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// It begins with a complete batch. `None` if there is no batch, or if the first one does not fit.
    pub slice: Option<FileSlice>,
    /// The batch that a follower gets instead, if no stored one follows its offset although the log ends later.
    pub closing_marker: Option<Bytes>,
    pub divergence: Option<Divergence>,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    /// The log start offset. A follower deletes its own records below it, so a follower gets at most
    /// [`LogReader::proven_start`]. Otherwise a leader that has lost its first segments would destroy the other copies.
    pub log_start: Offset,
    /// For read-committed consumers: the aborted transactions between the offsets in `slice`, each with its producer id
    /// and first offset.
    pub aborted: Option<Vec<(i64, Offset)>>,
    /// Whether the requested offset is at or beyond the client's bound, so that there is nothing to read yet.
    pub at_bound: bool,
    /// Whether there is a slice, and the client can also read from a later segment than the slice's.
    pub has_later_segment: bool,
    /// The consumer's bound, if its offset is only in remote storage. The caller then reads from there, up to this
    /// bound.
    pub remote_bound: Option<Offset>,
    /// The log's purge offset, if a follower gets batches or must copy the log again ([`Partition::check_purged`]).
    pub purge_offset: Option<Offset>,
}

/// Why a read failed.
#[derive(Debug)]
pub enum ReadFailure {
    /// Only this read fails, and the client receives this code.
    Code(ErrorCode),
    /// The disk failed, which can take the whole log directory offline.
    Fault(Fault),
}

impl From<ReadError> for ReadFailure {
    fn from(error: ReadError) -> ReadFailure {
        match error {
            ReadError::OutOfRange => ReadFailure::Code(ErrorCode::OffsetOutOfRange),
            ReadError::Corrupt(_) => ReadFailure::Code(ErrorCode::CorruptMessage),
            // This copy lacks intact records that another replica may have. Unlike after CORRUPT_MESSAGE, clients retry after
            // this error, and continue once that replica leads.
            ReadError::Damaged(_) => ReadFailure::Code(ErrorCode::KafkaStorageError),
            ReadError::Fault(fault) if fault.is_log_discarded => {
                ReadFailure::Code(ErrorCode::NotLeaderOrFollower)
            }
            ReadError::Fault(fault) => ReadFailure::Fault(fault),
        }
    }
}

impl From<ErrorCode> for ReadFailure {
    fn from(code: ErrorCode) -> ReadFailure {
        ReadFailure::Code(code)
    }
}

impl Partition {
    /// Reads without a lock.
    pub fn read(&self, request: PartitionRead) -> Result<ReadResult, ReadFailure> {
        let role = self.role_for(request)?;
        self.unless_epoch_changed(role, self.read_log(request))
    }

    /// Measures what [`Partition::read`] would return, so that a parked fetch can check its `min_bytes` without
    /// reading. `previous` is its last measurement, whose positions [`LogReader::measure`] reuses. Returns `None` if
    /// only a read can decide, for example because the client's log diverges from this one.
    pub fn measure(
        &self,
        request: PartitionRead,
        previous: &ReadExtent,
    ) -> Result<Option<ReadExtent>, ReadFailure> {
        self.role_for(request)?;
        let offsets = self.offsets();
        if self.divergence(request, offsets.log_start)?.is_some() {
            return Ok(None);
        }

        let bound = request.from.bound(offsets);
        let reader = self.reader();
        Ok(reader.measure(request.offset, request.bytes_max, bound, previous)?)
    }

    /// The role of this replica, if it may serve the request.
    fn role_for(&self, request: PartitionRead) -> Result<RoleView, ErrorCode> {
        match request.from {
            ReadFrom::Nearest(_) => self.replica_for(request.current_leader_epoch),
            ReadFrom::Consumer(_) | ReadFrom::Replica => {
                self.leader_for(request.current_leader_epoch)
            }
        }
    }

    fn read_log(&self, request: PartitionRead) -> Result<ReadResult, ReadFailure> {
        let offsets = self.offsets();
        let mut result = self.result_without_records(offsets, request.from);
        if let Some(divergence) = self.divergence(request, offsets.log_start)? {
            result.divergence = Some(divergence);
            return Ok(result);
        }
        self.fill(request, offsets, &mut result)?;
        Ok(result)
    }

    /// Reads for a follower and records its fetch: `request.offset` is the follower's log end offset. The returned high
    /// watermark includes this fetch. The fetch is not recorded if its offset is outside the local log, or if the
    /// follower must truncate. The result must pass [`Partition::check_purged`].
    pub fn read_as_follower(
        &self,
        request: PartitionRead,
        fetch: &FollowerFetch,
        now: Now,
    ) -> Result<(ReadResult, FollowerFetchResult), ReadFailure> {
        let role = self.leader_for(request.current_leader_epoch)?;
        let outcome = self.read_and_record(role.leader_epoch, request, fetch, now);
        self.unless_epoch_changed(role, outcome)
    }

    fn read_and_record(
        &self,
        epoch: Epoch,
        request: PartitionRead,
        fetch: &FollowerFetch,
        now: Now,
    ) -> Result<(ReadResult, FollowerFetchResult), ReadFailure> {
        if request.offset < self.reader().local_start() {
            self.on_fetch_before_log(epoch, fetch);
        }

        let offsets = self.offsets();
        let mut result = self.result_without_records(offsets, request.from);
        if let Some(divergence) = self.divergence(request, offsets.log_start)? {
            result.divergence = Some(divergence);
            return Ok((result, FollowerFetchResult::default()));
        }

        if request.offset < offsets.log_start || request.offset > self.reader().log_end() {
            return Err(ErrorCode::OffsetOutOfRange.into());
        }
        if self.reader().is_remote(request.offset) {
            return Err(ErrorCode::OffsetMovedToTieredStorage.into());
        }

        // Recording the fetch can raise the high watermark, so the offsets are loaded again.
        let update = self.on_fetch_in(epoch, fetch, now)?;
        let offsets = self.offsets();
        let mut result = self.result_without_records(offsets, request.from);
        self.fill(request, offsets, &mut result)?;
        Ok((result, update))
    }

    /// A result with only the offsets that this kind of client receives.
    pub fn result_without_records(&self, offsets: Offsets, from: ReadFrom) -> ReadResult {
        let log_start = match from {
            ReadFrom::Replica => offsets.log_start.min(self.reader().proven_start()),
            ReadFrom::Consumer(_) | ReadFrom::Nearest(_) => offsets.log_start,
        };
        ReadResult {
            slice: None,
            closing_marker: None,
            divergence: None,
            high_watermark: offsets.high_watermark,
            last_stable: offsets.last_stable,
            log_start,
            aborted: None,
            at_bound: false,
            has_later_segment: false,
            remote_bound: None,
            purge_offset: None,
        }
    }

    /// Adds the batches below the client's bound to `result`, or notes that they are only in remote storage.
    fn fill(
        &self,
        request: PartitionRead,
        offsets: Offsets,
        result: &mut ReadResult,
    ) -> Result<(), ReadFailure> {
        let reader = self.reader();
        let isolation = request.from.isolation();
        let bound = request.from.bound(offsets);
        let committed = isolation == Some(Isolation::ReadCommitted);
        if committed {
            result.aborted = Some(Vec::new());
        }

        if request.offset < offsets.log_start || request.offset > reader.log_end() {
            return Err(ErrorCode::OffsetOutOfRange.into());
        }
        if request.offset >= bound {
            result.at_bound = true;
            return Ok(());
        }

        match read_local(&reader, request, bound, result) {
            // Remote storage is checked after the read, because the local segment may be deleted during it.
            Err(ReadError::OutOfRange) if reader.is_remote(request.offset) => {
                // Only consumers have an isolation level. A follower does not copy remote records.
                isolation.ok_or(ErrorCode::OffsetMovedToTieredStorage)?;
                result.remote_bound = Some(bound);
                Ok(())
            }
            // A file has vanished. A consumer would reset its position, although another replica may have the records.
            Err(ReadError::OutOfRange)
                if (reader.log_start()..=reader.log_end()).contains(&request.offset) =>
            {
                Err(ErrorCode::KafkaStorageError.into())
            }
            read => Ok(read?),
        }
    }

    /// Returns where the client's log diverges from this one, if it does.
    fn divergence(
        &self,
        request: PartitionRead,
        log_start: Offset,
    ) -> Result<Option<Divergence>, ErrorCode> {
        if request.last_fetched_epoch < 0 {
            return Ok(None);
        }

        if request.offset < log_start {
            return Err(ErrorCode::OffsetOutOfRange);
        }

        let last_epoch = Epoch(request.last_fetched_epoch);
        match compare(&self.reader(), last_epoch, request.offset) {
            Comparison::Prefix => Ok(None),
            Comparison::Diverged(divergence) => Ok(Some(divergence)),
            Comparison::UnknownEpoch => Err(ErrorCode::OffsetOutOfRange),
        }
    }
}

/// Adds the local batches to `result`, and their aborted transactions if it has a list for them.
fn read_local(
    reader: &LogReader,
    request: PartitionRead,
    bound: Offset,
    result: &mut ReadResult,
) -> Result<(), ReadError> {
    // If the response is already full, do not look for the batch. That could cost a read from the device for each
    // remaining partition of the request.
    if request.bytes_max == 0 && !request.at_least_one && request.offset >= reader.local_start() {
        return Ok(());
    }

    let slice = reader.read_sound(
        request.offset,
        request.bytes_max,
        bound,
        request.at_least_one,
    )?;
    // If the first batch does not fit, return nothing instead of a fragment. Java's consumer and kafka-python stop
    // permanently if a partition's records contain no complete batch.
    if slice.is_first_batch_cut() {
        return Ok(());
    }

    let is_empty_for_follower = request.from == ReadFrom::Replica && slice.file.is_none();
    if is_empty_for_follower && !reader.hides_batches(request.offset)? {
        result.closing_marker = marker_before(reader, bound);
    }
    if result.aborted.is_some() && !slice.is_empty() {
        let aborted = reader.aborted_in_slice(request.offset, &slice)?;
        let pairs = aborted
            .iter()
            .map(|txn| (txn.producer_id, txn.first_offset));
        result.aborted = Some(pairs.collect());
    }
    result.has_later_segment = slice.has_later_segment;
    result.slice = slice.file.filter(|file| file.length > 0);
    Ok(())
}

/// A batch that takes a follower to the end of the log. A truncation or a crash can leave a compacted log without a batch
/// at its last offset. The follower could then not join the ISR before the next write, which may need it in the ISR.
fn marker_before(reader: &LogReader, log_end: Offset) -> Option<Bytes> {
    let last = log_end - 1;
    let mut marker = closing_marker(last);
    marker.stamp(last, reader.epoch_for(last)?, None);
    Some(marker.to_bytes())
}
