//! Makes a follower copy the log again if it may have missed a tombstone or a transaction marker.
//!
//! For example, a follower has the value `a=1` at offset 10, and its log ends at 20. The leader had a tombstone for `a`
//! at 30, and compaction has removed both records. If the follower continued at 20, it would keep the value forever.
//!
//! Each log therefore knows its [purge offset](milena_log::LogReader::purge_offset), which is 31 here. A follower may
//! fetch below it only while it makes a *continuous copy*: all its records below that offset come from this leader,
//! which has removed no tombstone or marker ahead of it since. The leader keeps that fact in memory
//! (`role/continuous_copies.rs`), and postpones such removals while a copy is running. Any other follower gets a
//! diverging epoch that ends at offset 0, which Apache Kafka's followers obey too.
//!
//! The purge offset covers only committed records, so an in-sync or eligible replica is never below it. Neither is a
//! replica that was only offline, because the owner keeps the tombstones that an assigned replica lacks.

use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, Plant, planted, reached};
use milena_log::Log;
use milena_records::ValidBatch;

use crate::fetcher::FetchPosition;
use crate::role::{Role, Standing};
use crate::{
    AppendFailure, Divergence, FollowerFetch, Partition, PartitionRead, ReadFrom, ReadResult,
};

/// What a leader's response states about the batches in it.
#[derive(Clone, Copy, Debug)]
pub struct CopySource {
    /// `None` if the leader is Apache Kafka or an older version, or if its log was never compacted.
    pub purge_offset: Option<Offset>,
    pub log_start: Offset,
    pub high_watermark: Offset,
}

impl Partition {
    /// Decides whether a follower may get the `result` of its read, and adds the purge offset. Call this after the read,
    /// because a cleaning can replace segments during it.
    ///
    /// Errors: OFFSET_NOT_AVAILABLE if the follower may neither continue nor drop its log yet.
    pub fn check_purged(
        &self,
        request: PartitionRead,
        fetch: &FollowerFetch,
        mut result: ReadResult,
    ) -> Result<ReadResult, ErrorCode> {
        let purge_offset = self.reader().purge_offset();
        if result.slice.is_none() && result.closing_marker.is_none() {
            return Ok(result);
        }
        result.purge_offset = Some(purge_offset);
        if fetch.offset >= purge_offset || planted(Plant::MissedPurge) {
            return Ok(result);
        }

        let offsets = self.offsets();
        let (standing, leader_epoch) = match &self.lock().role {
            Role::Leader(leader) => (leader.standing(fetch, offsets), leader.epoch),
            Role::Follower(_) | Role::Offline => return Err(ErrorCode::NotLeaderOrFollower),
        };
        match standing {
            Standing::Continue => Ok(result),
            Standing::Wait => Err(ErrorCode::OffsetNotAvailable),
            Standing::CopyAgain => {
                reached("a follower may have missed a removed tombstone or marker");
                // A follower looks the epoch up in its own log, and truncates less if it lacks that epoch.
                let last_epoch = Some(Epoch(request.last_fetched_epoch));
                let divergence = Divergence {
                    epoch: last_epoch.filter(|it| it.0 >= 0).unwrap_or(leader_epoch),
                    end_offset: Offset::ZERO,
                };
                Ok(ReadResult {
                    divergence: Some(divergence),
                    purge_offset: Some(purge_offset),
                    ..self.result_without_records(offsets, ReadFrom::Replica)
                })
            }
        }
    }

    /// Records the fetch of a follower below the local log. It gets an error, on which it drops all its records.
    pub(crate) fn on_fetch_before_log(&self, epoch: Epoch, fetch: &FollowerFetch) {
        if let Role::Leader(leader) = &mut self.lock().role
            && leader.epoch == epoch
        {
            leader.begin_continuous_copy(fetch);
        }
    }

    /// The offset from which a cleaning must keep tombstones and markers, so that no running copy has to begin again.
    pub fn held_for_copies(&self, now: Instant) -> Offset {
        let lowest = match &self.lock().role {
            Role::Leader(leader) => leader.lowest_running_copy(now),
            Role::Follower(_) | Role::Offline => Offset::MAX,
        };
        // Below the purge offset, any removal ends a continuous copy.
        if lowest < self.reader().purge_offset() {
            Offset::ZERO
        } else {
            lowest
        }
    }

    /// Like [`Partition::with_log`], for a `body` that removes tombstones or markers below the purge offset. Also returns
    /// `None` if a copy that has begun during the cleaning still needs them.
    pub fn with_log_for_purge<T>(
        &self,
        now: Instant,
        body: impl FnOnce(&mut Log) -> T,
    ) -> Option<T> {
        let mut inner = self.lock();
        let purge_offset = self.reader().purge_offset();
        if let Role::Leader(leader) = &mut inner.role {
            if leader.lowest_running_copy(now) < purge_offset {
                reached("a cleaning is abandoned for a follower's copy");
                return None;
            }
            leader.end_continuous_copies_below(purge_offset);
        }
        inner.log.as_mut().map(body)
    }

    /// Drops all records of this follower, after its leader has found it below the purge offset.
    pub fn copy_again(
        &self,
        position: FetchPosition,
        leader_log_start: Offset,
        now: Now,
    ) -> Result<(), AppendFailure> {
        let mut inner = self.lock();
        self.unchanged_log(&mut inner, position)?;
        self.lower_high_watermark(&mut inner, leader_log_start);
        self.unchanged_log(&mut inner, position)?
            .truncate_fully_and_start_at(leader_log_start, now)?;
        self.raise_high_watermark(&mut inner, leader_log_start);
        Ok(())
    }

    /// Takes over the leader's purge offset, before this follower appends `batches`. The result lacks the same
    /// tombstones and markers as the leader's log, which matters once this replica leads.
    pub fn adopt_purge_offset(
        &self,
        leader_epoch: Epoch,
        batches: &[ValidBatch],
        source: CopySource,
        now: Now,
    ) -> Result<(), AppendFailure> {
        if batches.is_empty() {
            return Ok(());
        }
        let mut inner = self.lock();
        let log = self.follower_log(&mut inner, leader_epoch)?;
        let end = log.log_end();
        let Some(purge_offset) = source.purge_offset else {
            return Ok(log.assume_purged_gap(last_gap_end(end, batches), source.high_watermark)?);
        };

        // A copy from the leader's log start is continuous, because the earlier records are deleted. But their open
        // transactions would wait for markers that may be gone.
        let has_open_txn = |log: &Log| {
            log.active_producers()
                .any(|it| it.txn_first_offset.is_some())
        };
        if end == source.log_start && end < purge_offset && has_open_txn(log) {
            reached("a follower forgets the transactions of deleted records");
            log.truncate_fully_and_start_at(end, now)?;
        }
        Ok(log.adopt_purge_offset(purge_offset)?)
    }
}

/// The offset after the last gap before or within `batches`, which continue a log that ends at `end`; 0 without a gap.
fn last_gap_end(mut end: Offset, batches: &[ValidBatch]) -> Offset {
    let mut gap_end = Offset::ZERO;
    for header in batches.iter().map(ValidBatch::header) {
        if !header.is_dense() {
            gap_end = header.next_offset();
        } else if header.base_offset() > end {
            gap_end = header.base_offset();
        }
        end = header.next_offset();
    }
    gap_end
}
