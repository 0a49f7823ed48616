//! Rejects a transaction marker that arrives after its own retry.
//!
//! Before `transaction.version` 2, all transactions of a producer have the same epoch. A marker that was abandoned by
//! its coordinator, and delayed in a proxy or a frozen process, would therefore end the producer's next transaction.
//!
//! That transaction can begin only after a retry was committed. If the retry went to a later leader epoch, the late
//! marker names an earlier one. Otherwise this leader has seen the retry's higher number, or the higher epoch of the
//! coordinator that took over. Nothing needs to be stored.
//!
//! A producer can expire sooner than a cut-off coordinator returns. Its attempt is then merged into one entry for its
//! coordinator, which orders the attempts of all its producers. The memory therefore follows
//! `producer.id.expiration.ms`.

use std::collections::BTreeMap;

use milena_base::{Epoch, ErrorCode, Plant, planted, reached};
use milena_log::Log;

use crate::append::{AppendFailure, rejection};

/// One attempt of a coordinator to write a marker.
#[derive(Clone, Copy, Debug)]
pub struct MarkerAttempt {
    /// The partition's leader epoch in the coordinator's metadata.
    pub leader_epoch: Epoch,
    /// Identifies the partition of `__transaction_state`, unless the sender omits that.
    pub coordinator_id: Option<i64>,
    pub coordinator_epoch: i32,
    /// It grows with each attempt in a coordinator epoch.
    pub number: i64,
}

impl MarkerAttempt {
    /// The order of the attempts with one `coordinator_id`.
    fn rank(&self) -> (i32, i64) {
        (self.coordinator_epoch, self.number)
    }
}

/// The attempts that have written markers in this leader epoch.
#[derive(Debug, Default)]
pub(crate) struct MarkerAttempts {
    /// The last one of each producer that the log knows.
    by_producer: BTreeMap<i64, MarkerAttempt>,
    /// The highest rank among the other producers, by coordinator.
    expired: BTreeMap<i64, (i32, i64)>,
}

impl MarkerAttempts {
    /// Both errors are retriable, so a coordinator that still needs the marker sends it again.
    pub(crate) fn check(
        &self,
        producer_id: i64,
        attempt: MarkerAttempt,
        leader_epoch: Epoch,
    ) -> Result<(), AppendFailure> {
        if attempt.leader_epoch != leader_epoch {
            reached("a marker was sent to another leader epoch");
            return Err(rejection(ErrorCode::NotLeaderOrFollower));
        }
        let is_late = match self.by_producer.get(&producer_id) {
            // The log itself fences an earlier coordinator.
            Some(last) => {
                last.coordinator_epoch == attempt.coordinator_epoch && last.number >= attempt.number
            }
            None => {
                let expired = attempt.coordinator_id.and_then(|id| self.expired.get(&id));
                expired.is_some_and(|rank| *rank >= attempt.rank())
            }
        };
        if is_late && !planted(Plant::LateMarker) {
            reached("a marker arrives after its retry");
            let reason = "the marker arrived after its retry".into();
            return Err(AppendFailure::Rejected(ErrorCode::RequestTimedOut, reason));
        }
        Ok(())
    }

    pub(crate) fn insert(&mut self, producer_id: i64, attempt: MarkerAttempt) {
        self.by_producer.insert(producer_id, attempt);
    }

    /// Forgets the producers that the log has forgotten.
    pub(crate) fn expire(&mut self, log: &Log) {
        let forgotten = self
            .by_producer
            .extract_if(.., |id, _| log.producer(*id).is_none());
        for (_, attempt) in forgotten {
            if let Some(id) = attempt.coordinator_id {
                let rank = self.expired.entry(id).or_insert(attempt.rank());
                *rank = attempt.rank().max(*rank);
            }
        }
    }
}
