//! Appends and truncations on a follower, which apply the leader's responses to the local log.
//!
//! A response is valid only for the state from which it was requested, and that state can change while the request is
//! in flight. Each call therefore names the leader epoch and the position of its fetch, which are checked under the
//! partition's lock. After another election, the call fails with FENCED_LEADER_EPOCH. If the log has changed, which can
//! happen because two fetchers may briefly copy the same partition, it fails with OFFSET_OUT_OF_RANGE.

use milena_base::{Epoch, ErrorCode, Now, Offset, reached};
use milena_log::{Flush, Log, RemoteState, RemovedRecords, SourceLogStart};
use milena_records::ValidBatch;

use crate::append::rejection;
use crate::divergence::{is_unverifiable, truncation_point};
use crate::fetcher::FetchPosition;
use crate::partition::Inner;
use crate::role::Role;
use crate::{AppendFailure, Divergence, Partition};

/// The result of a follower's append.
#[derive(Debug)]
pub struct Replicated {
    /// The log end offset, from which the next fetch begins. That fetch has to wait while
    /// [`Partition::is_sync_pending_below`] is true for this offset.
    pub log_end: Offset,
    /// Whether the high watermark advanced, in which case fetches that wait on this replica may complete.
    pub high_watermark_moved: bool,
    /// The flush of a segment that this append closed. It can run later.
    pub rolled: Option<Flush>,
}

/// The result of a truncation to the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// The log end offset after the truncation.
    pub log_end: Offset,
    /// Whether the logs match below that offset. If not, the next fetch finds an earlier divergence.
    pub complete: bool,
}

impl Partition {
    /// Appends the batches of a fetch from `fetched_from`, and adopts the leader's high watermark and log start offset,
    /// capped at this log's end. Batches with a later epoch than `leader_epoch` are skipped (KAFKA-18723).
    pub fn append_as_follower(
        &self,
        leader_epoch: Epoch,
        fetched_from: Offset,
        batches: &[ValidBatch],
        leader_high_watermark: Offset,
        leader_log_start: Offset,
        now: Now,
    ) -> Result<Replicated, AppendFailure> {
        let mut inner = self.lock();
        let log = self.follower_log(&mut inner, leader_epoch)?;
        if fetched_from != log.log_end() {
            reached("a fetch answer arrives after the follower's log has changed");
            let reason = format!(
                "fetched from {fetched_from}, the log ends at {}",
                log.log_end()
            );
            return Err(AppendFailure::Rejected(ErrorCode::OffsetOutOfRange, reason));
        }

        inherit_missing_start(&mut inner, leader_epoch, leader_log_start);
        let offsets = (leader_high_watermark, leader_log_start);
        let mut high_watermark_moved = false;
        if leader_log_start == fetched_from {
            self.drop_unverified_records(&mut inner, leader_epoch, leader_log_start, now)?;
            // The leader has deleted all records that this log holds, and its first batch may begin before its log
            // start offset. This log must have the same start offset before it can accept that batch.
            high_watermark_moved = self.adopt_offsets(&mut inner, leader_epoch, offsets)?;
        }

        let log = self.follower_log(&mut inner, leader_epoch)?;
        let accepted = batches
            .iter()
            .take_while(|batch| batch.header().leader_epoch() <= leader_epoch);
        let accepted = accepted.count();
        if accepted < batches.len() {
            reached("a leader sends batches of a later epoch than its own");
        }

        if accepted > 0 {
            self.sync_state
                .require_in_advance(log, &batches[..accepted]);
        }
        let result = log.append_as_follower(&batches[..accepted], now);
        // A failed append may have written some of the batches, so the sync is required before the error is returned.
        self.sync_state.require_if_due(log);
        let result = result?;

        let log_end = log.log_end();
        self.check_replacement(&mut inner, &batches[..accepted]);
        high_watermark_moved |= self.adopt_offsets(&mut inner, leader_epoch, offsets)?;
        Ok(Replicated {
            log_end,
            high_watermark_moved,
            rolled: result.and_then(|result| result.rolled),
        })
    }

    /// Empties a log whose records the leader has all deleted, if they may differ from the leader's.
    fn drop_unverified_records(
        &self,
        inner: &mut Inner,
        leader_epoch: Epoch,
        leader_log_start: Offset,
        now: Now,
    ) -> Result<(), AppendFailure> {
        let log = self.follower_log(inner, leader_epoch)?;
        let end = log.log_end();
        // Above the high watermark, this log may have an earlier leader's records.
        let has_fetched = log.reader().latest_epoch() >= Some(leader_epoch);
        if !has_fetched && is_unverifiable(end, self.high_watermark(), leader_log_start) {
            reached("a follower drops unverified records that the leader has deleted");
            log.truncate_fully_and_start_at(end, now)?;
        }
        Ok(())
    }

    /// Deletes the records below the log start offset of other replicas, while the partition has no leader. That offset
    /// also proves that they were committed.
    pub fn adopt_deletion(&self, leader_epoch: Epoch, start: Offset) -> Result<(), AppendFailure> {
        self.adopt_offsets(&mut self.lock(), leader_epoch, (start, start))
            .map(drop)
    }

    /// Adopts the leader's high watermark and log start offset, capped at this log's end. Returns whether the high
    /// watermark advanced.
    fn adopt_offsets(
        &self,
        inner: &mut Inner,
        leader_epoch: Epoch,
        (high_watermark, log_start): (Offset, Offset),
    ) -> Result<bool, AppendFailure> {
        let log_end = self.follower_log(inner, leader_epoch)?.log_end();
        let moved = self.raise_high_watermark(inner, high_watermark.min(log_end));
        let start = log_start.min(self.high_watermark());
        self.follower_log(inner, leader_epoch)?
            .begin_deletion(&SourceLogStart(start));
        Ok(moved)
    }

    /// Truncates to the point where this log diverges from the leader's. The leader reports that point as its largest
    /// epoch up to the requested one, and that epoch's end offset (KIP-101, KIP-279, KIP-595).
    ///
    /// A leader reports no point below its log start offset, because it has forgotten those epochs. A log that is cut
    /// there may still differ above its high watermark. It is then emptied, since it may lead before its next fetch.
    pub fn truncate_to_divergence(
        &self,
        position: FetchPosition,
        divergence: Divergence,
        leader_log_start: Offset,
        now: Now,
    ) -> Result<Truncation, AppendFailure> {
        let mut inner = self.lock();
        let log = self.unchanged_log(&mut inner, position)?;
        let (target, complete) = truncation_point(log, divergence);
        check_cut(log, target)?;
        let records = self.check_truncation(&mut inner, target, divergence.end_offset);
        self.truncate_locked(&mut inner, position, target, records, now)?;
        if self.reader().log_end() == leader_log_start {
            self.drop_unverified_records(&mut inner, position.leader_epoch, leader_log_start, now)?;
            self.raise_high_watermark(&mut inner, leader_log_start);
        }
        Ok(Truncation {
            log_end: self.reader().log_end(),
            complete,
        })
    }

    /// Follows a [`Partition::truncate_to_divergence`] that damage has prevented, and removes that whole segment too. The
    /// records stay in files, because they may be committed. The replica must not be electable.
    pub fn truncate_before_damage(
        &self,
        position: FetchPosition,
        divergence: Divergence,
        now: Now,
    ) -> Result<Truncation, AppendFailure> {
        let mut inner = self.lock();
        let log = self.unchanged_log(&mut inner, position)?;
        let (target, complete) = truncation_point(log, divergence);
        let base = log.reader().segment_base_of(log.truncation_target(target));
        reached("a follower drops a damaged segment in which its log diverges");
        self.truncate_locked(&mut inner, position, base, RemovedRecords::Keep, now)?;
        Ok(Truncation {
            log_end: self.reader().log_end(),
            complete,
        })
    }

    /// Truncates to the high watermark, because later records may differ from the leader's.
    pub fn truncate_to_high_watermark(
        &self,
        position: FetchPosition,
        now: Now,
    ) -> Result<Truncation, AppendFailure> {
        let mut inner = self.lock();
        let offset = self.high_watermark();
        check_cut(self.unchanged_log(&mut inner, position)?, offset)?;
        self.truncate_locked(&mut inner, position, offset, RemovedRecords::Delete, now)?;
        Ok(Truncation {
            log_end: self.reader().log_end(),
            complete: true,
        })
    }

    /// Truncates to the leader's log end offset after an unclean election chose a leader with fewer records.
    pub fn truncate_to(
        &self,
        position: FetchPosition,
        offset: Offset,
        now: Now,
    ) -> Result<(), AppendFailure> {
        let mut inner = self.lock();
        check_cut(self.unchanged_log(&mut inner, position)?, offset)?;
        let records = self.check_truncation(&mut inner, offset, offset);
        self.truncate_locked(&mut inner, position, offset, records, now)
    }

    /// Drops all records and begins again at the leader's log start offset, which is beyond the end of this log.
    pub fn restart_at(
        &self,
        position: FetchPosition,
        leader_log_start: Offset,
        now: Now,
    ) -> Result<(), AppendFailure> {
        let mut inner = self.lock();
        let log = self.unchanged_log(&mut inner, position)?;
        reached("a follower drops its log and begins at the leader's log start");
        log.truncate_fully_and_start_at(leader_log_start, now)?;
        self.raise_high_watermark(&mut inner, leader_log_start);
        inner.restart = Some((position.leader_epoch, leader_log_start));
        Ok(())
    }

    /// Drops all local records and continues after those in remote storage, because the leader no longer has the next
    /// record on its disk.
    pub fn start_after_remote(
        &self,
        position: FetchPosition,
        state: &RemoteState,
        now: Now,
    ) -> Result<(), AppendFailure> {
        let mut inner = self.lock();
        let log = self.unchanged_log(&mut inner, position)?;
        if state.end <= log.log_end() {
            return Err(rejection(ErrorCode::OffsetOutOfRange));
        }
        log.start_after_remote(state, now)?;
        self.raise_high_watermark(&mut inner, state.end);
        Ok(())
    }

    /// Truncates the log, if it is still at `position`. `records` states whether to save a copy of what is removed.
    fn truncate_locked(
        &self,
        inner: &mut Inner,
        position: FetchPosition,
        offset: Offset,
        records: RemovedRecords,
        now: Now,
    ) -> Result<(), AppendFailure> {
        let offset = self
            .unchanged_log(inner, position)?
            .truncation_target(offset);
        let records = inner.keep_once(records, position.leader_epoch, offset);

        self.lower_high_watermark(inner, offset);
        let high_watermark = self.high_watermark();
        let log = self.follower_log(inner, position.leader_epoch)?;
        log.truncate(offset, records, now)?;
        // The producer state was reloaded and includes transactions that ended below the high watermark.
        log.on_high_watermark(high_watermark);
        Ok(())
    }

    /// The log, if it has not changed since the fetch from `position`. The last leader epoch detects a log that was
    /// truncated and has grown to the same length again.
    pub(crate) fn unchanged_log<'a>(
        &self,
        inner: &'a mut Inner,
        position: FetchPosition,
    ) -> Result<&'a mut Log, AppendFailure> {
        let log = self.follower_log(inner, position.leader_epoch)?;
        let current = FetchPosition::from_log(&log.reader(), position.leader_epoch);
        if (current.offset, current.last_epoch) != (position.offset, position.last_epoch) {
            reached("the leader's truncation point arrives after the follower's log has changed");
            let reason = format!(
                "answered for a log that ended at {}, it ends at {}",
                position.offset, current.offset
            );
            return Err(AppendFailure::Rejected(ErrorCode::OffsetOutOfRange, reason));
        }
        Ok(log)
    }

    /// The log, if this replica follows in exactly this leader epoch.
    pub(crate) fn follower_log<'a>(
        &self,
        inner: &'a mut Inner,
        leader_epoch: Epoch,
    ) -> Result<&'a mut Log, AppendFailure> {
        match (&mut inner.log, &inner.role) {
            (Some(log), Role::Follower(follower)) if follower.epoch == leader_epoch => Ok(log),
            (Some(_), Role::Follower(follower)) if follower.epoch < leader_epoch => {
                Err(rejection(ErrorCode::UnknownLeaderEpoch))
            }
            (Some(_), Role::Follower(_) | Role::Leader(_)) => {
                Err(rejection(ErrorCode::FencedLeaderEpoch))
            }
            (None, _) => Err(rejection(ErrorCode::NotLeaderOrFollower)),
            (_, Role::Offline) => Err(rejection(ErrorCode::KafkaStorageError)),
        }
    }
}

/// Refuses a truncation that damage would fail halfway, which takes the whole log directory offline. Cutting before the
/// damage instead removes committed records, so the caller decides on that.
fn check_cut(log: &Log, offset: Offset) -> Result<(), AppendFailure> {
    if log.is_cut_hidden(offset) {
        let reason = format!(
            "the log cannot be truncated to offset {offset}, because its segment is damaged"
        );
        return Err(AppendFailure::Rejected(ErrorCode::CorruptMessage, reason));
    }
    Ok(())
}

/// Detects that this follower has restarted after records that the leader has lost, rather than deleted.
///
/// A leader that lacks its first segments reports its first remaining offset in ListOffsets, and the follower restarts
/// there. Its fetch responses have the lower offset up to which deletion is proven. The follower marks the difference
/// as missing too, so that it does not make other replicas delete those records if it becomes the leader.
///
/// A later start from remote storage proves no loss, although it skips deleted records that a crash has brought back.
fn inherit_missing_start(inner: &mut Inner, leader_epoch: Epoch, leader_log_start: Offset) {
    if let Some((epoch, restarted_at)) = inner.restart.take()
        && epoch == leader_epoch
        && (Offset::ZERO..restarted_at).contains(&leader_log_start)
        && let Some(log) = &mut inner.log
    {
        log.mark_missing_from(leader_log_start);
    }
}
