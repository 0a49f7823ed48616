//! Keeps an idempotent producer's batches in order after a retriable error.
//!
//! For example, a producer has the batches A and B in flight. A is rejected because the disk is full, and then there is
//! space again.
//! - If the log has no state of this producer yet, B may begin with any sequence number, so it would be appended. The
//!   retry of A would then be out of order, which is fatal in librdkafka.
//! - Otherwise B would be out of order. librdkafka would begin a new producer epoch, in which the broker cannot
//!   recognize the retries of batches that it has already appended, in any partition.
//!
//! The leader therefore remembers the rejection, and B gets the same error as A until A is sent again.
//!
//! A new leader does not know what the previous one has rejected. For a few seconds after its election, it assumes that
//! any gap in a producer's sequence numbers is such a batch, and returns a retriable error.
//!
//! A producer that the log does not know should begin with sequence 0 (KAFKA-15591), because its first batches may have
//! gone to a previous leader. Another sequence is rejected once, with a retriable error. A producer retries its oldest
//! batch first. If it repeats the same one, it has no earlier batch: its state has expired, or the topic was recreated.
//! OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal for librdkafka then.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, reached};
use milena_log::Log;
use milena_records::{BatchHeader, sequence_distance};

use crate::AppendFailure;
use crate::role::Leader;

/// Batches in flight arrive within this time, which is the default `request.timeout.ms`. A later one shows that the
/// producer has abandoned the rejected batch.
const EXPIRY: Duration = Duration::from_secs(30);
/// The number of producers that are tracked in a partition.
const PRODUCERS_MAX: usize = 1000;

/// How long after an election a producer may still be retrying what it sent to the previous leader.
const HANDOVER: Duration = Duration::from_secs(5);

fn is_handing_over(leader: &Leader, now: Instant) -> bool {
    leader.epoch > Epoch(0) && leader.has_followers() && now < leader.elected_at + HANDOVER
}

/// Fails with a retriable error if the batch skips sequence numbers that may have gone to the previous leader. Only the
/// error changes: the log would reject the same batch with OUT_OF_ORDER_SEQUENCE_NUMBER.
fn check_gap_after_election(
    log: &Log,
    leader: &Leader,
    header: &BatchHeader,
    now: Instant,
) -> Result<(), AppendFailure> {
    if is_handing_over(leader, now) && skips_sequences(log, header) {
        let reason = "an earlier batch may have gone to the previous leader".into();
        return Err(AppendFailure::Rejected(
            ErrorCode::NotLeaderOrFollower,
            reason,
        ));
    }
    Ok(())
}

/// Whether the batch would be its producer's first one in the log, although earlier ones may still be retried.
/// `verify.rs` checks the first batch of a transaction.
fn skips_first_batch(log: &Log, header: &BatchHeader) -> bool {
    let is_idempotent = header.has_producer_id() && !header.is_transactional();
    is_idempotent && header.base_sequence() > 0 && log.producer(header.producer_id()).is_none()
}

/// Whether there is a gap between the producer's last batch in the log and this one. A new producer epoch starts at 0.
fn skips_sequences(log: &Log, header: &BatchHeader) -> bool {
    let Some(producer) = log.producer(header.producer_id()) else {
        return false;
    };
    let Some(last) = producer.last_batch() else {
        return false;
    };
    if header.producer_epoch() != producer.producer_epoch {
        return header.producer_epoch() > producer.producer_epoch && header.base_sequence() > 0;
    }
    let distance = sequence_distance(last.last_sequence, header.base_sequence());
    distance.is_some_and(|distance| distance > 1)
}

#[derive(Debug)]
struct Rejection {
    /// Identifies the leadership ([`crate::RoleView::first_epoch`]). Another leader may have accepted the retry.
    first_epoch: Epoch,
    producer_epoch: i16,
    sequence: i32,
    code: ErrorCode,
    until: Instant,
}

/// The last rejected batch of each producer.
#[derive(Debug, Default)]
pub(crate) struct RejectedBatches(BTreeMap<i64, Rejection>);

impl RejectedBatches {
    /// Fails with a retriable error if a client's batch may overtake an earlier one of its producer.
    pub(crate) fn check_order(
        &mut self,
        log: &Log,
        leader: &Leader,
        header: &BatchHeader,
        now: Instant,
    ) -> Result<(), AppendFailure> {
        let is_retry = self.check(header, leader.first_epoch, now)?;
        if skips_first_batch(log, header) && !is_retry {
            reached("the first batch of a producer has a later sequence number");
            let code = ErrorCode::NotLeaderOrFollower;
            self.insert(header, leader.first_epoch, code, now);
            let reason =
                "the producer has no records here, so an earlier batch may be missing".into();
            return Err(AppendFailure::Rejected(code, reason));
        }
        check_gap_after_election(log, leader, header, now)
    }

    /// Fails with the earlier error if the batch follows a rejected one. Returns whether it is the retry of the rejected
    /// batch, which clears the entry.
    fn check(
        &mut self,
        header: &BatchHeader,
        first_epoch: Epoch,
        now: Instant,
    ) -> Result<bool, AppendFailure> {
        let id = header.producer_id();
        let Some(earlier) = self.0.get(&id) else {
            return Ok(false);
        };

        let is_current =
            earlier.first_epoch == first_epoch && earlier.producer_epoch == header.producer_epoch();
        let is_retry = is_current && header.base_sequence() == earlier.sequence;
        if !is_current || is_retry || now >= earlier.until {
            self.0.remove(&id);
        } else if sequence_distance(earlier.sequence, header.base_sequence()).is_some() {
            reached("a batch follows one that was rejected");
            let reason = format!("the batch with sequence {} was rejected", earlier.sequence);
            return Err(AppendFailure::Rejected(earlier.code, reason));
        }
        Ok(is_retry)
    }

    /// Records that a batch was rejected with a retriable error.
    pub(crate) fn insert(
        &mut self,
        header: &BatchHeader,
        first_epoch: Epoch,
        code: ErrorCode,
        now: Instant,
    ) {
        // Coordinators and transaction markers use no sequence numbers.
        if !header.has_producer_id() || header.base_sequence() < 0 {
            return;
        }

        if self.0.len() >= PRODUCERS_MAX {
            self.0.retain(|_, rejection| now < rejection.until);
        }
        if self.0.len() < PRODUCERS_MAX {
            let rejection = Rejection {
                first_epoch,
                producer_epoch: header.producer_epoch(),
                sequence: header.base_sequence(),
                code,
                until: now + EXPIRY,
            };
            self.0.insert(header.producer_id(), rejection);
        }
    }
}
