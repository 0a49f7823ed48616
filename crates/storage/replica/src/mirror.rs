//! Appends to the target of a mirror, which copies a topic from another cluster and preserves its offsets.
//!
//! The leader normally assigns offsets, but a mirror's batches keep those of the source. Each append states where the
//! mirror expects the log to end, so a retry or a second mirror cannot write the same records twice. Any other append
//! would occupy an offset of the source, so the topic is read-only for producers until it is *promoted*, which ends the
//! mirroring.

use milena_base::{Epoch, ErrorCode, MirrorState, Now, Offset, Timestamp, reached};
use milena_log::{Flush, Log};
use milena_records::{ValidBatch, begin_at};

use crate::partition::Inner;
use crate::role::Role;
use crate::{AppendFailure, Appended, Offsets, Partition};

impl Partition {
    /// Sets who may write. It takes the partition's lock, so no append that the state forbids completes afterwards.
    pub fn set_mirror_state(&self, state: MirrorState) {
        self.lock().mirror = state;
    }

    /// The state that this leader enforces, and its offsets at the same moment.
    pub fn mirror_position(&self) -> Result<(MirrorState, Offsets), ErrorCode> {
        let inner = self.lock();
        self.leader_view()?;
        Ok((inner.mirror, self.offsets()))
    }

    /// Appends batches that [`milena_records::check_mirrored`] has accepted, with acks=all.
    ///
    /// Errors: OFFSET_OUT_OF_RANGE if the log does not end at `expected_end`, and POLICY_VIOLATION unless the topic is a
    /// started mirror.
    pub fn append_mirrored(
        &self,
        expected_end: Offset,
        mut batches: Vec<ValidBatch>,
        now: Now,
    ) -> Result<Appended, AppendFailure> {
        let mut inner = self.lock();
        let state = inner.mirror;
        let min_insync = self.min_insync();
        let Inner { log, role, .. } = &mut *inner;
        let (Some(log), Role::Leader(leader)) = (log, role) else {
            return Err(self.not_leader_error());
        };

        let reject = |code, reason| Err(AppendFailure::Rejected(code, reason));
        if state != MirrorState::Started {
            let reason = format!("{} is not being mirrored", self.name.topic);
            return reject(ErrorCode::PolicyViolation, reason);
        }
        if log.log_end() != expected_end {
            reached("a mirror expects another log end offset");
            let reason = format!("the log ends at {}, not at {expected_end}", log.log_end());
            return reject(ErrorCode::OffsetOutOfRange, reason);
        }
        if !leader.has_enough_in_sync(min_insync) {
            return Err(self.not_enough_replicas_error(leader, min_insync));
        }

        let first = batches
            .first()
            .map_or(expected_end, |batch| batch.header().base_offset());
        if leader.epoch_start == expected_end && first > expected_end {
            // The leader has recorded that its epoch starts at the log end offset, but a follower records the offset of
            // the epoch's first batch. For both to agree, that batch must begin at the log end offset.
            reached("a leader epoch of a mirror begins with a gap");
            let replacement = begin_at(&batches[0], expected_end);
            batches.splice(..1, replacement);
        }

        let leader_epoch = leader.epoch;
        let bytes = batches.iter().map(ValidBatch::len).sum();
        let written = write(log, &mut batches, leader_epoch, now);
        let awaits_sync = self.sync_state.require_if_due(log);
        let end = log.log_end();
        let log_start = log.log_start();

        // A failed write may have appended some of the batches, and the mirror continues at the high watermark. It is
        // advanced before the error is returned, because without followers no later fetch would advance it.
        let high_watermark_moved = self.advance_high_watermark(&mut inner);
        let rolled = written?;
        Ok(Appended {
            first,
            bytes,
            end,
            leader_epoch,
            log_append_time: Timestamp::NONE,
            log_start,
            high_watermark_moved,
            awaits_sync,
            rolled,
        })
    }

    /// Decides an ordinary append to a read-only topic. Returns `Ok(None)` if the batch must be written after all.
    ///
    /// A rejected producer can still have added the partition to its transaction. The coordinator retries the marker
    /// until it succeeds, but the marker would take one of the source's offsets, so it is acknowledged and dropped.
    pub(crate) fn append_to_read_only(
        &self,
        log: &Log,
        leader_epoch: Epoch,
        is_marker: bool,
    ) -> Result<Option<Appended>, AppendFailure> {
        if !is_marker {
            let reason = format!(
                "{} is a mirror, and read-only until it is promoted",
                self.name.topic
            );
            return Err(AppendFailure::Rejected(ErrorCode::PolicyViolation, reason));
        }

        // A transaction that wrote records before the topic became a mirror would stay open without its marker.
        let has_transactions = log.reader().first_unstable_offset().is_some();
        Ok((!has_transactions).then(|| Appended {
            first: self.high_watermark(),
            bytes: 0,
            end: self.high_watermark(),
            leader_epoch,
            log_append_time: Timestamp::NONE,
            log_start: log.log_start(),
            high_watermark_moved: false,
            awaits_sync: false,
            rolled: None,
        }))
    }
}

/// Stamps the leader epoch on the batches and appends them as a follower would, which keeps their offsets. Returns the
/// flush of the last segment that the append closed.
fn write(
    log: &mut Log,
    batches: &mut [ValidBatch],
    epoch: Epoch,
    now: Now,
) -> Result<Option<Flush>, AppendFailure> {
    for batch in batches.iter_mut() {
        batch.stamp(batch.header().base_offset(), epoch, None);
    }

    log.adopt_purge_offset(Offset::ZERO)?;
    let mut rolled = None;
    let mut rest = &*batches;
    while let Some(first) = rest.first() {
        // One write goes into one segment, whose offsets span less than 2³¹.
        let last_max = first.header().base_offset() + i64::from(i32::MAX);
        let count = rest.partition_point(|batch| batch.header().last_offset() <= last_max);
        if let Some(appended) = log.append_as_follower(&rest[..count], now)? {
            rolled = appended.rolled.or(rolled);
        }
        rest = &rest[count..];
    }
    Ok(rolled)
}
