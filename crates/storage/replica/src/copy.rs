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

use crate::follow::truncation_point;
use crate::{Divergence, Partition};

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
    // Skip the records that the log has deleted, or has only in remote storage.
    let start = from.log_start();
    if copy.log_end() < start {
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
    if let Some(diverges_at) = divergence(from, copy) {
        reached("a log is truncated while it is copied to another directory");
        let (target, _) = truncation_point(copy, diverges_at);
        copy.truncate_to(target, now)?;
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

/// The point from which the copy differs from the log, if the copy has batches that the log does not have.
fn divergence(from: &LogReader, copy: &Log) -> Option<Divergence> {
    let end = copy.log_end();
    let last_epoch = copy.reader().latest_epoch();
    let found = last_epoch.and_then(|last_epoch| from.end_offset_for_epoch(last_epoch));
    let (epoch, end_offset) = found.unwrap_or((Epoch::NONE, from.log_end()));
    let differs = found.is_some() && Some(epoch) != last_epoch || end_offset < end;
    differs.then_some(Divergence { epoch, end_offset })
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
