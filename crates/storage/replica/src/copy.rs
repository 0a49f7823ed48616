//! Moves a partition to another log directory of the same broker (KIP-113). Kafka class: `ReplicaAlterLogDirsThread`.
//!
//! Copying a log takes long, and producers must be able to continue meanwhile. The owner therefore calls `copy_some`
//! repeatedly, without the partition's lock, and the copy trails the log as a follower trails its leader. Once little
//! is left, `replace_log` takes the lock, copies the rest and swaps the two logs.

use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, Now, Offset, reached};
use milena_log::{AppendError, Fault, Log, LogReader, ReadError, SourceLogStart};
use milena_records::check_replicated;

use crate::Partition;
use crate::divergence::{Comparison, compare, is_unverifiable, truncation_point};

/// The maximum lag in bytes at which the copy may replace the log. Producers are blocked while the rest is copied.
const LAST_BYTES_MAX: u32 = 256 * 1024;

/// Why no batches were copied, or why the copy did not replace the log.
#[derive(Debug)]
pub enum CopyError {
    /// The copy is still too far behind.
    Behind,
    /// The partition has no log on this broker any more.
    LogRemoved,
    /// The log has batches that cannot be read.
    Unreadable(String),
    Fault(Fault),
}

impl From<Fault> for CopyError {
    fn from(fault: Fault) -> CopyError {
        if fault.is_log_discarded {
            CopyError::LogRemoved
        } else {
            CopyError::Fault(fault)
        }
    }
}

impl From<AppendError> for CopyError {
    fn from(error: AppendError) -> CopyError {
        match error {
            AppendError::Fault(fault) => CopyError::Fault(fault),
            AppendError::Refused(_, reason) => CopyError::Unreadable(reason),
        }
    }
}

/// Copies about `bytes_max` bytes of batches without the partition's lock, and returns the number of bytes copied.
/// Batches keep their offsets, leader epochs and timestamps. Only the local part of a tiered log is copied.
///
/// If the log was truncated since the last call, the copy is truncated too. As between a leader and a follower, this is
/// detected from the leader epochs. They are compared after the read, so that any truncation before the read is
/// visible.
pub fn copy_some(
    from: &LogReader,
    copy: &mut Log,
    bytes_max: u32,
    now: Now,
) -> Result<u64, CopyError> {
    // Skip the records that the log has deleted, or has only in remote storage. A truncation can also lower its start.
    let start = from.log_start();
    if copy.log_end() < start || start < copy.log_start() {
        copy.truncate_fully_and_start_at(start, now)?;
    }
    if from.is_remote(copy.log_end()) {
        let Some(state) = from.remote_state()? else {
            return Ok(0);
        };
        copy.start_after_remote(&state, now)?;
    }

    let offset = copy.log_end();
    let read = from.read(offset, bytes_max, Offset::MAX, true);
    if copy.is_source_emptied(from) && copy.log_start() < offset {
        reached("a log is emptied while it is copied to another directory");
        copy.truncate_fully_and_start_at(start, now)?;
        return Ok(0);
    }
    if let Some(target) = divergence(from, copy) {
        reached("a log is truncated while it is copied to another directory");
        // A copy has no high watermark, so none of its records counts as verified.
        if is_unverifiable(target, Offset::NONE, start) {
            copy.truncate_fully_and_start_at(start, now)?;
        } else {
            copy.truncate_to(target, now)?;
        }
        return Ok(0);
    }
    copy.advance_log_start(&SourceLogStart(start.min(copy.log_end())));

    let slice = match read {
        Ok(slice) => slice.file,
        // The log was truncated, or its start moved, between the two reads. The next call sees it.
        Err(ReadError::OutOfRange) => None,
        Err(ReadError::Corrupt(reason)) => return Err(CopyError::Unreadable(reason)),
        Err(ReadError::Damaged(hole)) => return Err(CopyError::Unreadable(hole.to_string())),
        Err(ReadError::Fault(fault)) => return Err(fault.into()),
    };
    let Some(slice) = slice else {
        return Ok(0);
    };
    let bytes = slice.read();
    // If the log's disk fails, the copy replaces it without taking over its epochs.
    copy.expect_epochs(from.epochs_for_follower(offset));
    if !slice.still_valid() {
        return Ok(0);
    }

    // Invalid batches may be damage on the disk, so `suspect` requests a verification of their segment.
    let unreadable = |error: &dyn std::fmt::Display| {
        from.suspect(offset);
        CopyError::Unreadable(error.to_string())
    };
    let bytes = Bytes::from(bytes.map_err(|error| unreadable(&error))?);
    let batches = check_replicated(bytes).map_err(|error| unreadable(&error))?;
    copy.adopt_purge_offset(from.purge_offset())?;
    let result = copy
        .append_as_follower(&batches, now)
        .inspect_err(|error| {
            if matches!(error, AppendError::Refused(..)) {
                from.suspect(offset);
            }
        })?;

    if let Some(flush) = result.and_then(|result| result.rolled) {
        flush.run().inspect_err(|fault| copy.flush_failed(fault))?;
        copy.finish_flush(&flush, now.mono);
    }
    Ok(batches.iter().map(|batch| batch.len() as u64).sum())
}

/// The offset to which the copy must be truncated, if it has batches that the log does not have. It may differ below
/// that offset too, which the next call finds.
fn divergence(from: &LogReader, copy: &Log) -> Option<Offset> {
    let last_epoch = copy.reader().latest_epoch().unwrap_or(Epoch::NONE);
    match compare(from, last_epoch, copy.log_end()) {
        Comparison::Prefix => None,
        Comparison::Diverged(divergence) => Some(truncation_point(copy, divergence).0),
        Comparison::UnknownEpoch => divergence_of_last_batch(from, &copy.reader()),
    }
}

/// Like [`divergence`], if the log's history of epochs does not reach the copy's last one. Either a truncation has
/// removed that epoch, or the history is incomplete, as with old message formats. Only the batches show which it is.
fn divergence_of_last_batch(from: &LogReader, copy: &LogReader) -> Option<Offset> {
    let last_offset = Offset(copy.log_end().0 - 1);
    let copied_epoch = batch_epoch(copy, last_offset);
    if copied_epoch.is_some() && copied_epoch != batch_epoch(from, last_offset) {
        let last_epoch = copy.epochs().latest();
        return Some(last_epoch.map_or(copy.log_start(), |it| it.start_offset));
    }
    Some(from.log_end()).filter(|end| *end < copy.log_end())
}

/// The leader epoch in the header of the batch at `offset`, if it can be read.
fn batch_epoch(log: &LogReader, offset: Offset) -> Option<Epoch> {
    let slice = log.read(offset, 1, Offset::MAX, true).ok()?.file?;
    let batches = check_replicated(slice.read().ok()?.into()).ok()?;
    batches.first().map(|batch| batch.header().leader_epoch())
}

/// Whether the log has no batch at or after `offset`.
fn is_gap(log: &LogReader, offset: Offset) -> bool {
    let rest = log.read(offset, 1, Offset::MAX, true);
    rest.is_ok_and(|slice| slice.is_empty())
}

impl Partition {
    /// Replaces the log by its copy, and returns the old log. This happens only when both hold the same batches and the
    /// copy is durable. `swap_dirs` renames the directories. No producer can append meanwhile, so few bytes may be left to
    /// copy.
    pub fn replace_log(
        &self,
        copy: &mut Option<Log>,
        swap_dirs: impl FnOnce(&mut Log, &mut Log) -> Result<(), CopyError>,
        now: Now,
    ) -> Result<Log, CopyError> {
        let mut inner = self.lock();
        let log = inner.log.as_mut().ok_or(CopyError::LogRemoved)?;
        let new_log = copy.as_mut().ok_or(CopyError::LogRemoved)?;

        let reader = log.reader();
        copy_some(&reader, new_log, LAST_BYTES_MAX, now)?;
        let end = new_log.log_end();
        // In a compacted log there may be no batch at the last offsets.
        let has_rest = end < log.log_end() && !is_gap(&reader, end);
        if has_rest || end > log.log_end() || divergence(&reader, new_log).is_some() {
            return Err(CopyError::Behind);
        }
        if end < log.log_end() && reader.hides_batches(end).unwrap_or(true) {
            return Err(CopyError::Unreadable(format!(
                "damage hides the batches from offset {end} on"
            )));
        }

        new_log.take_state_of(log, now)?;
        new_log.flush(now.mono)?;
        new_log.on_high_watermark(self.high_watermark());

        swap_dirs(log, new_log)?;
        self.reader.store(Arc::new(new_log.reader()));
        let old = inner.log.take().ok_or(CopyError::LogRemoved)?;
        inner.log = copy.take();
        Ok(old)
    }
}
