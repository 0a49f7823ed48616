//! Verification of transactional batches (KIP-890). A batch can begin a transaction in a partition only if the
//! transaction coordinator confirms that the transaction is ongoing.
//!
//! # Why
//! Producer 7 sends a batch to this partition, and the network delays the batch. Meanwhile the coordinator aborts the
//! transaction. If the leader then appended the late batch at offset 100, the batch would begin a transaction that
//! never ends. The last stable offset would stay at 100, and read-committed consumers would wait for ever.
//!
//! # How
//! 1. The producer has no open transaction in this log, so [`Partition::begin_verification`] asks for a verification
//!    and returns a guard. The partition remembers the guard for producer 7, epoch 3.
//! 2. The caller asks the coordinator, without the partition's lock. The coordinator confirms the transaction.
//! 3. The caller appends the batch with the guard. The partition still remembers this guard, so it takes the batch.
//!
//! If the transaction ends between steps 1 and 3, its marker makes the partition forget the guard. Step 3 then fails
//! with INVALID_TXN_STATE.
//!
//! # The marker of the transaction before
//! From `transaction.version` 2 on, each transaction has its own producer epoch, and a marker carries the epoch of the
//! next transaction. The marker that ends the transaction of epoch 2 has epoch 3. The coordinator may confirm the
//! transaction of epoch 3 before that marker arrives here. So a marker of epoch 3 leaves a guard of epoch 3 valid, and
//! only a later epoch ends it.
//!
//! # The first batch of a transaction
//! A producer has two batches in flight, and the first is rejected. A log without state of this producer would accept
//! the second, and the retry of the first would be out of order for good. So a verified batch is rejected if a batch
//! with a lower sequence number has begun a verification (KAFKA-14920). From `transaction.version` 2 on, it must also
//! begin at 0 (KAFKA-18202). Before that, a producer whose state has expired continues with any sequence number.
//!
//! Source: Kafka's `VerificationStateEntry` and `VerificationGuard`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use milena_base::{ErrorCode, Timestamp, reached};
use milena_log::{AppendOrigin, Log};
use milena_records::BatchHeader;

use crate::Partition;
use crate::append::AppendFailure;
use crate::marker_attempts::MarkerAttempt;
use crate::role::Role;

/// The maximum number of concurrent verifications. Further ones are rejected.
const VERIFICATIONS_MAX: usize = 100_000;
/// Below this number of entries, a failed verification keeps its sequence number for the producer's retry.
const SWEEP_AT_MIN: usize = 4096;

/// The first `transaction.version` in which a marker carries the epoch of the next transaction.
const EPOCH_BUMP_FROM: i16 = 2;

/// A verification, before or after the coordinator's response. It is valid for one batch. It ends when the last clone
/// of its guard is dropped, so a failed request does not have to notify the partition.
#[derive(Clone, Debug)]
pub struct VerificationGuard(Arc<()>);

/// Whether a transactional batch needs a verification before its append.
#[derive(Debug)]
pub enum Verification {
    /// The producer's transaction has batches in this partition already.
    NotNeeded,
    /// The caller must verify the transaction with the coordinator, and then append the batch with this guard.
    Required(VerificationGuard),
}

/// The verification state of a batch's transaction at append time.
#[derive(Clone, Debug)]
pub enum TransactionCheck {
    /// The batch needs no verification.
    NotNeeded,
    /// The transaction already had batches in this partition when the request arrived.
    AlreadyOpen,
    /// The coordinator confirmed the transaction.
    Verified(VerificationGuard),
    /// The batch is a marker, which must not follow its own retry.
    Marker(MarkerAttempt),
}

/// The batch or the offset commit that needs a verification.
#[derive(Clone, Copy, Debug)]
pub struct VerificationRequest {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The first sequence number; −1 for an offset commit.
    pub sequence: i32,
    /// Whether each transaction of the producer has its own epoch, and therefore begins at sequence number 0.
    pub bumps_epoch: bool,
}

#[derive(Debug)]
struct Entry {
    /// The request of the latest epoch, with the lowest sequence number of that epoch.
    first: VerificationRequest,
    /// The guard that the requests in progress share. Only its address and its reference count are used.
    guard: Weak<()>,
    /// Whether the producer has sent nothing since the last periodic expiry.
    is_idle: bool,
}

impl Entry {
    fn is_pending(&self) -> bool {
        self.guard.strong_count() > 0
    }
}

/// The verifications by producer id. An entry without a guard is finished and can be removed.
#[derive(Debug, Default)]
pub(crate) struct PendingVerifications {
    entries: BTreeMap<i64, Entry>,
    /// The number of entries at which verifications that have ended are removed.
    sweep_at: usize,
}

impl PendingVerifications {
    /// Returns the guard for a request, or `None` if too many verifications are in progress.
    fn begin(&mut self, request: VerificationRequest) -> Option<VerificationGuard> {
        if let Some(entry) = self.entries.get_mut(&request.producer_id) {
            if entry.first.producer_epoch == request.producer_epoch {
                entry.first.sequence = entry.first.sequence.min(request.sequence);
                let guard = entry.guard.upgrade().unwrap_or_default();
                entry.guard = Arc::downgrade(&guard);
                entry.is_idle = false;
                return Some(VerificationGuard(guard));
            }
            // A fenced producer must not end its successor's verification. Its own guard is never valid.
            if entry.first.producer_epoch > request.producer_epoch && entry.is_pending() {
                return Some(VerificationGuard(Arc::default()));
            }
        }

        if self.entries.len() >= self.sweep_at {
            self.sweep();
        }
        if self.entries.len() >= VERIFICATIONS_MAX {
            return None;
        }

        let guard = Arc::new(());
        let entry = Entry {
            first: request,
            guard: Arc::downgrade(&guard),
            is_idle: false,
        };
        self.entries.insert(request.producer_id, entry);
        Some(VerificationGuard(guard))
    }

    /// Removes the verifications that have ended.
    pub(crate) fn sweep(&mut self) {
        self.entries.retain(|_, entry| entry.is_pending());
        self.sweep_at = (2 * self.entries.len()).clamp(SWEEP_AT_MIN, VERIFICATIONS_MAX);
    }

    /// Removes the ended verifications whose producers have not retried since the previous call.
    fn expire(&mut self) {
        self.entries
            .retain(|_, entry| !std::mem::replace(&mut entry.is_idle, true) || entry.is_pending());
    }

    fn is_valid(&self, producer_id: i64, guard: &VerificationGuard) -> bool {
        let entry = self.entries.get(&producer_id);
        entry.is_some_and(|entry| entry.guard.as_ptr() == Arc::as_ptr(&guard.0))
    }

    /// The highest sequence number with which the batch can begin its transaction, if there is a limit.
    fn first_sequence_max(&self, log: &Log, batch: &BatchHeader) -> Option<i32> {
        let first = self.entries.get(&batch.producer_id())?.first;
        let producer = log.producer(batch.producer_id());
        // The log checks the sequence numbers of a producer whose batches it knows, and recognizes its duplicates.
        if producer.is_some_and(|producer| producer.last_batch().is_some()) {
            return None;
        }
        let is_fenced = producer.is_some_and(|state| state.producer_epoch > batch.producer_epoch());
        (!is_fenced).then_some(if first.bumps_epoch { 0 } else { first.sequence })
    }

    /// Ends the producer's verification after the append of a transactional batch. After records, the transaction is
    /// open and needs no verification. After a marker, it has ended. A verification of the next transaction stays valid
    /// (see the module documentation).
    pub(crate) fn end(&mut self, batch: &BatchHeader, origin: AppendOrigin) {
        self.end_up_to(batch.producer_id(), batch.producer_epoch(), origin);
    }

    fn end_up_to(&mut self, producer_id: i64, epoch: i16, origin: AppendOrigin) {
        let ends_previous_txn = matches!(
            origin,
            AppendOrigin::Marker { transaction_version } if transaction_version >= EPOCH_BUMP_FROM
        );
        let stored = self
            .entries
            .get(&producer_id)
            .map(|entry| entry.first.producer_epoch);
        if stored.is_some_and(|stored_epoch| {
            stored_epoch < epoch || (stored_epoch == epoch && !ends_previous_txn)
        }) {
            self.entries.remove(&producer_id);
        }
    }
}

impl Partition {
    /// Expires idle idempotent producers and removes finished verifications.
    pub fn expire_producers(&self, now: Timestamp) {
        let inner = &mut *self.lock();
        inner.verifications.expire();
        if let Some(log) = &mut inner.log {
            log.expire_producers(now);
            if let Role::Leader(leader) = &mut inner.role {
                leader.marker_attempts.expire(log);
            }
        }
    }

    /// Starts the verification of a producer's transaction. Batches of the same producer epoch share a guard.
    ///
    /// Errors: those of an append, and the retriable NOT_ENOUGH_REPLICAS if there are too many verifications.
    pub fn begin_verification(
        &self,
        request: VerificationRequest,
    ) -> Result<Verification, ErrorCode> {
        self.leader_view()?;
        let mut inner = self.lock();
        let log = inner.log.as_ref().ok_or(ErrorCode::KafkaStorageError)?;
        if has_open(log, request.producer_id, request.producer_epoch) {
            return Ok(Verification::NotNeeded);
        }
        let guard = inner.verifications.begin(request);
        guard
            .map(Verification::Required)
            .ok_or(ErrorCode::NotEnoughReplicas)
    }
}

/// Whether the producer has an open transaction of this producer epoch in the log.
fn has_open(log: &Log, producer_id: i64, epoch: i16) -> bool {
    let entry = log.producer(producer_id);
    entry.is_some_and(|entry| entry.producer_epoch == epoch && entry.txn_first_offset.is_some())
}

/// Rejects a transactional batch whose transaction is neither open in this log nor verified.
pub(crate) fn check(
    log: &Log,
    verifications: &PendingVerifications,
    batch: &BatchHeader,
    txn_check: &TransactionCheck,
) -> Result<(), AppendFailure> {
    let id = batch.producer_id();
    let is_verified = match txn_check {
        TransactionCheck::NotNeeded | TransactionCheck::Marker(_) => true,
        // The transaction may have ended since the request arrived, so the log is checked again below.
        TransactionCheck::AlreadyOpen => false,
        TransactionCheck::Verified(guard) => verifications.is_valid(id, guard),
    };
    if !is_verified && !has_open(log, id, batch.producer_epoch()) {
        reached("a batch comes after its transaction has ended");
        let reason = "Record was not part of an ongoing transaction".into();
        return Err(AppendFailure::Rejected(ErrorCode::InvalidTxnState, reason));
    }

    let sequence = batch.base_sequence();
    if matches!(txn_check, TransactionCheck::Verified(_))
        && let Some(expected) = verifications.first_sequence_max(log, batch)
        && sequence > expected
    {
        let reason = format!(
            "The transaction of producer {id} begins at sequence number {expected}, not at {sequence}"
        );
        return Err(AppendFailure::Rejected(
            ErrorCode::OutOfOrderSequenceNumber,
            reason,
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(producer_id: i64, producer_epoch: i16) -> VerificationRequest {
        VerificationRequest {
            producer_id,
            producer_epoch,
            sequence: 0,
            bumps_epoch: false,
        }
    }

    #[test]
    fn the_lowest_sequence_outlasts_a_failed_verification_but_not_its_epoch() {
        let mut verifications = PendingVerifications::default();
        for (epoch, sequence, lowest) in [(3, 5, 5), (3, 9, 5), (3, 2, 2), (4, 7, 7)] {
            verifications.begin(VerificationRequest {
                sequence,
                ..request(7, epoch)
            });
            assert_eq!(verifications.entries[&7].first.sequence, lowest);
        }
    }

    #[test]
    fn a_failed_verification_expires_only_after_a_whole_interval() {
        let mut verifications = PendingVerifications::default();
        for _ in 0..2 {
            verifications.begin(request(7, 3));
            verifications.expire();
            assert!(verifications.entries.contains_key(&7));
        }
        verifications.expire();
        assert!(verifications.entries.is_empty());
    }

    #[test]
    fn a_fenced_producer_does_not_end_the_verification_of_its_successor() {
        let mut verifications = PendingVerifications::default();
        let successor = verifications.begin(request(7, 4)).unwrap();
        let fenced = verifications.begin(request(7, 3)).unwrap();
        assert!(verifications.is_valid(7, &successor));
        assert!(!verifications.is_valid(7, &fenced));
    }

    #[test]
    fn only_the_previous_transactions_marker_leaves_a_verification_valid() {
        let mut verifications = PendingVerifications::default();
        let marker = |transaction_version| AppendOrigin::Marker {
            transaction_version,
        };
        // From `transaction.version` 2 on, the previous transaction's marker has the epoch of the next one.
        let guard = verifications.begin(request(7, 3)).unwrap();
        verifications.end_up_to(7, 3, marker(2));
        assert!(verifications.is_valid(7, &guard));
        let shared = verifications.begin(request(7, 3)).unwrap();
        assert!(Arc::ptr_eq(&shared.0, &guard.0));
        // The marker of the transaction itself, a batch of it, and markers that may belong to either transaction.
        for (epoch, origin) in [
            (4, marker(2)),
            (3, AppendOrigin::Client),
            (3, AppendOrigin::Coordinator),
            (3, marker(1)),
            (3, marker(0)),
        ] {
            let guard = verifications.begin(request(7, 3)).unwrap();
            verifications.end_up_to(8, epoch, origin);
            assert!(verifications.is_valid(7, &guard));
            verifications.end_up_to(7, epoch, origin);
            assert!(!verifications.is_valid(7, &guard), "{epoch} {origin:?}");
        }
        // A late batch of an earlier transaction does not end the verification of the next one.
        let guard = verifications.begin(request(7, 5)).unwrap();
        verifications.end_up_to(7, 4, AppendOrigin::Client);
        assert!(verifications.is_valid(7, &guard));
    }

    #[test]
    fn a_verification_takes_memory_only_while_its_guard_exists() {
        let mut verifications = PendingVerifications::default();
        let pending = verifications.begin(request(-1, 0)).unwrap();
        for producer_id in 0..2 * VERIFICATIONS_MAX as i64 {
            let guard = verifications.begin(request(producer_id, 0));
            assert!(guard.is_some(), "{producer_id} questions were refused");
            assert!(verifications.entries.len() <= SWEEP_AT_MIN);
        }
        assert!(verifications.is_valid(-1, &pending));
        drop(pending);
        verifications.sweep();
        assert!(verifications.entries.is_empty());
    }

    #[test]
    fn verifications_beyond_the_limit_are_rejected() {
        let mut verifications = PendingVerifications::default();
        let begin = |id| verifications.begin(request(id, 0));
        let all: Option<Vec<VerificationGuard>> =
            (0..VERIFICATIONS_MAX as i64).map(begin).collect();
        let mut all = all.unwrap();
        assert!(verifications.begin(request(-1, 0)).is_none());
        assert!(
            verifications.begin(request(7, 0)).is_some(),
            "it shares a guard"
        );
        all.pop();
        assert!(verifications.begin(request(-1, 0)).is_some());
    }
}
