//! Appends as the leader of a partition, and DeleteRecords.
//!
//! Whether a batch may be appended depends on the role, the ISR and the producer's earlier batches, which other threads
//! change. `append_locked` therefore checks all of them and writes the batch under one hold of the partition's lock.
//!
//! An append waits neither for followers nor for a sync. It returns the batch's end offset and leader epoch, with which
//! the caller later polls [`Partition::replicated`] and [`Partition::synced`]. The epoch is needed because, after an
//! election, the same offsets may hold another leader's records.

use milena_base::{Epoch, ErrorCode, Now, Offset, Timestamp, reached};
use milena_log::{
    AppendError, AppendOrigin, DeletionRequest, Fault, Flush, LogAppended, LogStartProof,
};
use milena_records::ValidBatch;

use crate::Partition;
use crate::partition::Inner;
use crate::role::{Leader, Role};
use crate::verify::{self, TransactionCheck};

/// A batch that is in the leader's log, from this append or from an earlier attempt of the same producer.
#[derive(Debug)]
pub struct Appended {
    pub first: Offset,
    pub bytes: usize,
    /// The log end offset after the batch. A produce with acks=all waits until the high watermark has reached it.
    pub end: Offset,
    pub leader_epoch: Epoch,
    /// −1 unless the topic uses `message.timestamp.type=LogAppendTime`.
    pub log_append_time: Timestamp,
    pub log_start: Offset,
    /// Whether the high watermark moved. Then fetches and produces that wait for it may complete.
    pub high_watermark_moved: bool,
    /// Whether `flush.messages` delays the acknowledgement until [`Partition::synced`] confirms the batch.
    pub awaits_sync: bool,
    /// The flush of a segment that this append closed. It can run later.
    pub rolled: Option<Flush>,
}

/// Why nothing was appended.
#[derive(Debug)]
pub enum AppendFailure {
    /// A client error, described by the text.
    Rejected(ErrorCode, String),
    /// The disk failed. The owner of the log directory decides what happens next.
    Fault(Fault),
}

impl Partition {
    /// Appends a validated batch. With `acks_all` (acks=all), it is rejected unless enough replicas are in sync. After
    /// any append, also a failed one, the caller checks [`Partition::has_unclaimed_sync`].
    pub fn append_as_leader(
        &self,
        batch: ValidBatch,
        acks_all: bool,
        origin: AppendOrigin,
        now: Now,
    ) -> Result<Appended, AppendFailure> {
        let txn_check = TransactionCheck::NotNeeded;
        self.append_locked(None, batch, acks_all, origin, txn_check, now)
    }

    /// Appends a transactional batch. `txn_check` states whether the coordinator has confirmed its transaction.
    ///
    /// Errors: INVALID_TXN_STATE if a transaction of the producer ended in this partition after the verification began.
    pub fn append_transactional(
        &self,
        batch: ValidBatch,
        acks_all: bool,
        origin: AppendOrigin,
        txn_check: TransactionCheck,
        now: Now,
    ) -> Result<Appended, AppendFailure> {
        self.append_locked(None, batch, acks_all, origin, txn_check, now)
    }

    /// Appends a coordinator's records with acks=all, but only in the given leader epoch. In a later epoch, the
    /// coordinator has reloaded its state without these records.
    pub fn append_in_epoch(
        &self,
        epoch: Epoch,
        batch: ValidBatch,
        origin: AppendOrigin,
        txn_check: TransactionCheck,
        now: Now,
    ) -> Result<Appended, AppendFailure> {
        self.append_locked(Some(epoch), batch, true, origin, txn_check, now)
    }

    /// Takes the lock, checks the batch and writes it. If `epoch` is set, this replica must lead in exactly that epoch.
    fn append_locked(
        &self,
        epoch: Option<Epoch>,
        batch: ValidBatch,
        acks_all: bool,
        origin: AppendOrigin,
        txn_check: TransactionCheck,
        now: Now,
    ) -> Result<Appended, AppendFailure> {
        let mut inner = self.lock();
        let min_insync = self.min_insync();
        let mirror = inner.mirror;
        let Inner {
            log,
            role,
            verifications: verifying,
            rejected,
            ..
        } = &mut *inner;
        let (Some(log), Role::Leader(leader)) = (log, role) else {
            return Err(self.not_leader_error());
        };
        if epoch.is_some_and(|epoch| epoch != leader.epoch) {
            return Err(rejection(ErrorCode::NotLeaderOrFollower));
        }

        let header = *batch.header();
        let bytes = batch.len();
        if mirror.is_read_only()
            && let Some(dropped) =
                self.append_to_read_only(log, leader.epoch, header.is_control())?
        {
            return Ok(dropped);
        }

        // A batch must not overtake an earlier one that its producer is about to retry. `reject` records the retriable
        // errors for this check (`rejected.rs`).
        if origin == AppendOrigin::Client {
            rejected.check_order(log, leader, &header, now.mono)?;
        }
        let mut reject = |code| rejected.insert(&header, leader.first_epoch, code, now.mono);
        if acks_all && !leader.has_enough_in_sync(min_insync) {
            reached("too few replicas are in sync for an append");
            reject(ErrorCode::NotEnoughReplicas);
            return Err(self.not_enough_replicas_error(leader, min_insync));
        }

        // A delayed marker or batch must not affect a later transaction than its own.
        if let TransactionCheck::Marker(attempt) = txn_check {
            let attempts = &leader.marker_attempts;
            attempts.check(header.producer_id(), attempt, leader.epoch)?;
        }
        verify::check(log, verifying, &header, &txn_check)?;

        let info = log.append_as_leader(batch, leader.epoch, origin, now);
        if matches!(info, Err(AppendError::Fault(_))) {
            reject(ErrorCode::KafkaStorageError);
        }
        let info = info?;

        if let TransactionCheck::Marker(attempt) = txn_check {
            leader.marker_attempts.insert(header.producer_id(), attempt);
        }
        if header.is_transactional() {
            verifying.end(&header, origin);
        }
        if info.flush_due {
            self.sync_state.require(log.log_end());
        }

        if self.is_deposed() {
            // Another leader was elected while the write waited for the disk. That leader will never have this batch,
            // so it must not be acknowledged.
            return Err(rejection(ErrorCode::NotLeaderOrFollower));
        }
        Ok(self.finish_append(&mut inner, info, bytes))
    }

    /// Advances the high watermark after an append of `bytes`, and describes what the producer must wait for.
    fn finish_append(&self, inner: &mut Inner, info: LogAppended, bytes: usize) -> Appended {
        // A duplicate is a retry of a batch that is already in the log. If the original still waits for a sync, the
        // retry must wait too, whatever `flush.messages` is now.
        let is_first_copy_pending = info.duplicate && self.is_sync_pending_below(info.last + 1);
        Appended {
            first: info.first,
            bytes,
            end: info.last + 1,
            leader_epoch: info.leader_epoch,
            log_append_time: info.log_append_time,
            log_start: info.log_start,
            high_watermark_moved: self.advance_high_watermark(inner),
            awaits_sync: info.flush_due || is_first_copy_pending,
            rolled: info.rolled,
        }
    }

    /// Whether the batch is committed in the leader epoch of its append. It takes no lock.
    pub fn is_committed(&self, appended: &Appended) -> bool {
        let high_watermark = self.high_watermark_in(appended.leader_epoch);
        high_watermark.is_some_and(|offset| offset >= appended.end)
    }

    /// The result of an acks=all produce, or `None` while it is still waiting. `end` and `leader_epoch` come from its
    /// append. Fails with NOT_LEADER_OR_FOLLOWER unless this replica has led ever since, and with
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND if the ISR has become too small.
    pub fn replicated(&self, end: Offset, leader_epoch: Epoch) -> Option<Result<(), ErrorCode>> {
        match self.leader_view() {
            Err(code) => return Some(Err(code)),
            Ok(role) if !role.has_led_since(leader_epoch) => {
                return Some(Err(ErrorCode::NotLeaderOrFollower));
            }
            Ok(_) => {}
        }
        if self.high_watermark() < end {
            return None;
        }

        // Only the ISR requires the lock. The role is checked again, because it may have changed since the check above.
        let inner = self.lock();
        Some(match &inner.role {
            Role::Leader(leader) if leader.first_epoch > leader_epoch => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
            Role::Leader(leader) if !leader.has_enough_in_sync(self.min_insync()) => {
                reached("in-sync replicas were lost after an append");
                Err(ErrorCode::NotEnoughReplicasAfterAppend)
            }
            Role::Leader(_) => Ok(()),
            Role::Follower(_) | Role::Offline => Err(ErrorCode::NotLeaderOrFollower),
        })
    }

    /// Raises the log start offset (DeleteRecords); −1 means the high watermark. Returns the new log start offset.
    pub fn delete_records(&self, before: Offset) -> Result<Offset, AppendFailure> {
        self.raise_log_start(&DeletionRequest(match before {
            Offset::NONE => self.high_watermark(),
            offset => offset,
        }))
    }

    /// Raises the leader's log start offset to the offset that `proof` justifies, and returns the new log start offset.
    ///
    /// Errors: POLICY_VIOLATION if the topic is only compacted, and OFFSET_OUT_OF_RANGE if the offset is negative or
    /// above the high watermark.
    pub fn raise_log_start(&self, proof: &dyn LogStartProof) -> Result<Offset, AppendFailure> {
        let mut inner = self.lock();
        let Inner { log, role, .. } = &mut *inner;
        let (Some(log), Role::Leader(_)) = (log, role) else {
            return Err(self.not_leader_error());
        };

        let cleanup = log.options().cleanup;
        if cleanup.compact && !cleanup.delete {
            let reason = format!("records of {} are compacted, not deleted", self.name);
            return Err(AppendFailure::Rejected(ErrorCode::PolicyViolation, reason));
        }
        if !(Offset::ZERO..=self.high_watermark()).contains(&proof.log_start()) {
            return Err(rejection(ErrorCode::OffsetOutOfRange));
        }

        log.begin_deletion(proof);
        Ok(self.reader().log_start())
    }

    /// The smallest stored log start offset of this replica and those in `alive`. DeleteRecords waits for it and returns
    /// it.
    pub fn low_watermark(&self, alive: impl Fn(milena_base::BrokerId) -> bool) -> Offset {
        let inner = self.lock();
        let local = self.reader().stored_start();
        match &inner.role {
            Role::Leader(leader) => leader
                .low_watermark(alive)
                .map_or(local, |low| low.min(local)),
            Role::Follower(_) | Role::Offline => local,
        }
    }

    /// Returns whether every replica that may become the leader has stored the deletion of the records below `offset`.
    /// No follower then joins the ISR without it.
    pub fn commit_deletion(&self, offset: Offset) -> bool {
        let mut inner = self.lock();
        let min_insync = self.min_insync();
        let Role::Leader(leader) = &mut inner.role else {
            return false;
        };
        self.reader().stored_start() >= offset && leader.commit_deletion(offset, min_insync)
    }

    pub(crate) fn not_enough_replicas_error(
        &self,
        leader: &Leader,
        min_insync: i32,
    ) -> AppendFailure {
        let in_sync = leader.isr.len();
        let required = leader.min_isr(min_insync);
        let reason = format!(
            "{in_sync} replicas of {} are in sync, but {required} are required",
            self.name
        );
        AppendFailure::Rejected(ErrorCode::NotEnoughReplicas, reason)
    }

    pub(crate) fn not_leader_error(&self) -> AppendFailure {
        rejection(
            self.leader_view()
                .err()
                .unwrap_or(ErrorCode::NotLeaderOrFollower),
        )
    }
}

pub(crate) fn rejection(code: ErrorCode) -> AppendFailure {
    AppendFailure::Rejected(code, String::new())
}

impl From<AppendError> for AppendFailure {
    fn from(error: AppendError) -> AppendFailure {
        match error {
            AppendError::Refused(code, reason) => AppendFailure::Rejected(code, reason),
            AppendError::Fault(fault) => AppendFailure::Fault(fault),
        }
    }
}

impl From<Fault> for AppendFailure {
    fn from(fault: Fault) -> AppendFailure {
        AppendFailure::Fault(fault)
    }
}
