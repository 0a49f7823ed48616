//! Deletes the oldest records: by age, by size, and below the log start offset. Only whole segments are deleted. A
//! segment first disappears for readers, then its files are renamed ([`removal`](super::removal)), and after a delay they
//! are removed.
//!
//! In a tiered log, local retention deletes only uploaded segments, and the log start offset stays.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{Instant, Now, Offset, Timestamp};

use crate::error::Fault;
use crate::log::removal::EpochsNeed;
use crate::log::{Deletion, Flush, Log, SegmentRemoval, Segments};
use crate::options::Cleanup;
use crate::proof::LogStartProof;
use crate::segment::Segment;

/// A timestamp is reported only if it is further ahead than this. Records arrive while a check of many logs is running,
/// and the clocks of producers differ a little.
const FUTURE_TOLERANCE_MS: i64 = 60_000;
/// One retention check reads the headers of about this many bytes of batches to confirm the dates of segments.
const DATE_CHECK_BYTES_MAX: u32 = 4 << 20;
/// One retention check deletes at most this many segments, because each takes a sync.
const SEGMENTS_PER_CHECK_MAX: usize = 32;

/// The result of a retention check.
#[derive(Debug, Default)]
pub struct RetentionResult {
    /// Number of deleted segments.
    pub segments: usize,
    /// Size of their log files.
    pub bytes: u64,
    /// The flush of the active segment, if it was closed because all segments had to go.
    pub rolled: Option<Flush>,
    /// What [`Log::begin_retention`] leaves to its caller.
    pub removal: Option<Arc<SegmentRemoval>>,
    /// The log start offset after the deletion.
    pub log_start: Offset,
    /// Why the segments were deleted: the configuration key and its limit.
    pub reasons: Vec<String>,
    /// The newest timestamp in the segments that were deleted for their age.
    pub newest_expired: Option<Timestamp>,
    /// A timestamp in the oldest segment that lies in the future. It is reported once for each segment.
    pub future_timestamp: Option<Timestamp>,
    /// Whether further checks are needed, to delete more segments or to confirm the date of one.
    pub is_unfinished: bool,
}

/// A segment that was dropped for its room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dropped {
    pub first: Offset,
    pub last: Offset,
    pub bytes: u64,
    /// Whether its records are still in remote storage.
    pub is_uploaded: bool,
}

/// What the deletion of a segment removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    /// The records: the log start offset rises.
    Records,
    /// The local copy of uploaded records: only the local start offset rises.
    LocalCopy,
}

/// The parameters of one retention check.
#[derive(Clone, Copy)]
struct Check {
    now: Now,
    high_watermark: Offset,
    removal: Removal,
}

impl Log {
    /// The age of the oldest segment, if [`Log::drop_oldest_segment`] would drop it.
    pub fn oldest_droppable(&self, high_watermark: Offset) -> Result<Option<Timestamp>, Fault> {
        let segments = self.shared.segments.load();
        let should_delete = segments.len() > 1 && segments[1].base() <= high_watermark;
        let Cleanup { delete, compact } = self.options.cleanup;
        let is_allowed = if self.options.tiering.is_some() {
            should_delete && self.is_uploaded_below(segments[1].base())
        } else {
            should_delete && delete && !compact
        };
        if !is_allowed {
            return Ok(None);
        }
        let age = segments[0].age_timestamp();
        let age = age.map_err(|error| self.shared.env.fault(error));
        age.map(Some)
    }

    /// Drops the oldest segment, however young it is. The active one stays, and so does one with records at or above the high watermark, and
    /// everything in a compacted log. A tiered log drops only the local copy of an uploaded segment.
    pub fn drop_oldest_segment(
        &mut self,
        now: Now,
        high_watermark: Offset,
    ) -> Result<Option<Dropped>, Fault> {
        self.check_writable()?;
        self.complete_removal(now.mono)?;
        if self.oldest_droppable(high_watermark)?.is_none() {
            return Ok(None);
        }
        let segments = self.shared.segments.load_full();
        let dropped = Dropped {
            first: self.log_start().max(segments[0].base()),
            last: segments[1].base() - 1,
            bytes: u64::from(segments[0].size()),
            is_uploaded: self.options.tiering.is_some(),
        };
        let removal = if dropped.is_uploaded {
            Removal::LocalCopy
        } else {
            Removal::Records
        };
        self.drop_oldest(1, removal)?;
        self.complete_removal(now.mono)?;
        Ok(Some(dropped))
    }

    /// Deletes the segments below the log start offset. If `cleanup.policy` has `delete`, also deletes the segments
    /// that are too old, or too many. A segment with records at or above the high watermark always stays.
    pub fn retention(
        &mut self,
        now: Now,
        high_watermark: Offset,
    ) -> Result<RetentionResult, Fault> {
        self.check_writable()?;
        self.complete_removal(now.mono)?;
        let result = self.drop_due(now, high_watermark)?;
        self.complete_removal(now.mono)?;
        Ok(result)
    }

    /// Like [`Log::retention`], but the caller renames the log files, without the partition's lock. While an earlier
    /// removal is unfinished, this only returns that one.
    pub fn begin_retention(
        &mut self,
        now: Now,
        high_watermark: Offset,
    ) -> Result<RetentionResult, Fault> {
        self.check_writable()?;
        let mut result = match self.removal {
            Some(_) => RetentionResult {
                is_unfinished: true,
                ..RetentionResult::default()
            },
            None => self.drop_due(now, high_watermark)?,
        };
        result.removal.clone_from(&self.removal);
        Ok(result)
    }

    fn drop_due(&mut self, now: Now, high_watermark: Offset) -> Result<RetentionResult, Fault> {
        let mut result = RetentionResult::default();
        let start = self.log_start();
        let reason = || format!("they are below the log start offset {start}");
        let mut check = Check {
            now,
            high_watermark,
            removal: Removal::Records,
        };
        self.drop_while(&mut result, check, reason, |_, next| {
            Ok(next.is_some_and(|next| next <= start))
        })?;
        let options = &self.options;
        let (prefix, bytes_max, ms_max) = match options.tiering {
            Some(local) if !local.is_copy_disabled => {
                check.removal = Removal::LocalCopy;
                (
                    "local.",
                    local.local_retention_bytes,
                    local.local_retention_ms,
                )
            }
            Some(_) if options.retention_permit.is_none() => return Ok(result),
            _ if options.cleanup.delete => ("", options.retention_bytes, options.retention_ms),
            _ => return Ok(result),
        };
        if let Some(bytes_max) = bytes_max {
            let mut excess = self.size_bytes().saturating_sub(bytes_max);
            let reason = || format!("{prefix}retention.bytes is {bytes_max}");
            self.drop_while(&mut result, check, reason, |segment, _| {
                let size = u64::from(segment.size());
                let should_delete = excess >= size && excess > 0;
                excess = excess.saturating_sub(size);
                Ok(should_delete)
            })?;
        }
        if let Some(ms_max) = ms_max {
            let reason = || format!("{prefix}retention.ms is {ms_max}");
            self.drop_expired(&mut result, check, reason, ms_max)?;
        }
        Ok(result)
    }

    /// Deletes the segments that are older than `ms_max`.
    fn drop_expired(
        &mut self,
        result: &mut RetentionResult,
        check: Check,
        reason: impl FnOnce() -> String,
        ms_max: i64,
    ) -> Result<(), Fault> {
        let now = check.now;
        let mut future_timestamp = None;
        // Records with old timestamps would otherwise become a remote segment at every check.
        let arrival = match check.removal {
            Removal::LocalCopy => self.first_arrival()?,
            Removal::Records => Timestamp::NONE,
        };
        let deleted_before = result.segments;
        let mut timestamps = Vec::new();
        let mut is_expired = |segment: &Segment, next: Option<Offset>| -> std::io::Result<bool> {
            let newest = segment.presumed_age_timestamp()?;
            let time = if newest > now.wall {
                future_timestamp = Some((segment.base(), newest));
                segment.written_at()?
            } else {
                newest
            };
            let time = if next.is_none() {
                time.max(arrival)
            } else {
                time
            };
            Ok(now.wall.0.saturating_sub(time.0) > ms_max)
        };

        let mut budget_bytes = DATE_CHECK_BYTES_MAX;
        let mut is_unfinished = false;
        self.drop_while(result, check, reason, |segment, next| {
            if !is_expired(segment, next)? {
                return Ok(false);
            }
            is_unfinished = !segment.confirm_date(&mut budget_bytes)?;
            timestamps.push(segment.presumed_age_timestamp()?);
            Ok(!is_unfinished && is_expired(segment, next)?)
        })?;

        result.is_unfinished |= is_unfinished;
        timestamps.truncate(result.segments - deleted_before);
        result.newest_expired = timestamps.into_iter().max();
        result.future_timestamp = future_timestamp
            .filter(|(_, time)| time.0.saturating_sub(now.wall.0) > FUTURE_TOLERANCE_MS)
            .filter(|(base, _)| self.reported_future.replace(*base) != Some(*base))
            .map(|(_, time)| time);
        Ok(())
    }

    /// Size of all log files.
    pub fn size_bytes(&self) -> u64 {
        let segments = self.shared.segments.load();
        segments
            .iter()
            .map(|segment| u64::from(segment.size()))
            .sum()
    }

    /// Deletes the oldest segments while `should_delete` returns `true`. It gets a segment and the base offset of the next one.
    fn drop_while(
        &mut self,
        result: &mut RetentionResult,
        check: Check,
        reason: impl FnOnce() -> String,
        mut should_delete: impl FnMut(&Segment, Option<Offset>) -> std::io::Result<bool>,
    ) -> Result<(), Fault> {
        let segments = self.shared.segments.load_full();
        let Check {
            now,
            high_watermark,
            removal,
        } = check;
        let mut count = 0;
        for (index, segment) in segments.iter().enumerate() {
            let next = segments.get(index + 1).map(|next| next.base());
            let empty_active = next.is_none() && segment.size() == 0;
            let end = next.unwrap_or(self.log_end());
            if empty_active || high_watermark < end {
                break;
            }
            if result.segments + count == SEGMENTS_PER_CHECK_MAX {
                result.is_unfinished = true;
                break;
            }
            let should_delete = should_delete(segment, next);
            if !self.guard(should_delete)? {
                break;
            }
            if removal == Removal::LocalCopy && !self.is_uploaded_below(end) {
                if next.is_none() {
                    // Only a closed segment is uploaded. On a full disk, the others make room for that first.
                    match self.roll(now) {
                        Err(fault) if fault.is_full() && count > 0 => {}
                        rolled => result.rolled = rolled?,
                    }
                }
                break;
            }
            count += 1;
        }
        if count == 0 {
            return Ok(());
        }
        if count == segments.len() {
            let rolled = match removal {
                Removal::Records => self.roll_for_deletion(now),
                Removal::LocalCopy => self.roll(now), // the snapshot replaces the local records
            };
            match rolled {
                // A file does not fit, so the active segment stays until the others have made room.
                Err(fault) if fault.is_full() && count > 1 => count -= 1,
                rolled => result.rolled = rolled?,
            }
        }
        result.reasons.push(reason());
        result.segments += count;
        result.bytes += segments[..count]
            .iter()
            .map(|segment| u64::from(segment.size()))
            .sum::<u64>();
        self.drop_oldest(count, removal)?;
        result.log_start = self.log_start();
        Ok(())
    }

    fn drop_oldest(&mut self, count: usize, removal: Removal) -> Result<(), Fault> {
        self.complete_swap()?;
        let mut segments = Segments::clone(&self.shared.segments.load());
        let removed: Segments = segments.drain(..count).collect();
        let start = segments
            .first()
            .map_or(self.log_end(), |segment| segment.base());
        let hole = removed
            .last()
            .and_then(|last| self.hole_before(last, start));
        let epochs_need = self.epochs_need(start, removal);
        match removal {
            Removal::Records => {
                self.keep_epochs_until_stored(start);
                match hole {
                    // The missing records are newer than the expired ones, so other replicas must keep them.
                    Some(hole) => self.start_after_hole(hole.offsets),
                    None => self.raise_log_start(start),
                }
            }
            Removal::LocalCopy => self.raise_local_start(start)?,
        }
        self.shared.segments.store(Arc::new(segments));
        self.plan_removal(removed, epochs_need);
        Ok(())
    }

    /// A recovery takes the latest leader epochs from the batches, which are about to be deleted. And after a crash, a
    /// tiered log starts at its first leader epoch, and expects all records from there on in remote storage.
    fn epochs_need(&self, start: Offset, removal: Removal) -> EpochsNeed {
        match removal {
            Removal::LocalCopy => EpochsNeed::Required,
            _ if self.may_be_tiered() || start > self.recovered_from() => EpochsNeed::Preferred,
            _ => EpochsNeed::None,
        }
    }

    fn may_be_tiered(&self) -> bool {
        self.options.may_be_tiered || self.options.tiering.is_some()
    }

    /// Until the files are renamed, a crash brings the records back, and their leader epochs must return with them.
    fn keep_epochs_until_stored(&mut self, start: Offset) {
        if start > self.log_start() && !self.may_be_tiered() {
            self.epochs_before_deletion = Some(self.epochs_to_store());
        }
    }

    /// Raises the log start offset. The caller knows that the new one is not above the high watermark. Returns whether
    /// the log start offset moved; it never decreases.
    pub fn advance_log_start(&mut self, proof: &dyn LogStartProof) -> bool {
        let offset = proof.log_start();
        self.raise_proven_start(offset);
        let moves = offset > self.log_start();
        if moves {
            self.raise_log_start(offset);
        }
        moves
    }

    pub(super) fn raise_log_start(&mut self, offset: Offset) {
        if offset > self.log_start() {
            self.apply_log_start(offset);
        }
    }

    /// Sets the log start offset, and forgets the epochs and the ended transactions below it.
    pub(super) fn apply_log_start(&mut self, offset: Offset) {
        self.set_log_start(offset);
        self.update_epochs(|epochs| epochs.truncate_from_start(offset));
        self.producers.remove_replicated(offset);
        if self.producers.end() < offset {
            self.producers.set_end(offset);
        }
        if self.producers.entries().len() == 0 {
            self.snapshots.set_start(offset);
        }
        self.publish_first_unstable();
    }

    /// Takes the renamed files whose delay has ended. The caller removes them, without the lock. After a crash, the
    /// next start removes those that are left.
    pub fn take_due_deletions(&mut self, now: Instant) -> Vec<PathBuf> {
        let (due, later) = std::mem::take(&mut self.deletions)
            .into_iter()
            .partition(|deletion: &Deletion| deletion.due <= now);
        self.deletions = later;
        due.into_iter()
            .flat_map(|deletion| deletion.paths)
            .collect()
    }

    /// Closes durable files that were not used since the last call.
    pub fn close_idle_files(&self) {
        for segment in self.shared.segments.load().iter() {
            segment.close_idle_files();
        }
    }
}
