//! Rejects a transaction marker that arrives after its own retry.
//!
//! Before `transaction.version` 2, all transactions of a producer have the same epoch. A marker that was abandoned by
//! its coordinator, and delayed in a proxy or a frozen process, would therefore end the producer's next transaction.
//!
//! That transaction can begin only after a retry was committed. If the retry went to a later leader epoch, the late
//! marker names an earlier one. Otherwise this leader has seen the retry's higher number. Nothing needs to be stored.

use std::collections::BTreeMap;

use milena_base::{Epoch, ErrorCode, Plant, planted, reached};
use milena_log::Log;

use crate::append::{AppendFailure, rejection};

/// One attempt of a coordinator to write a marker.
#[derive(Clone, Copy, Debug)]
pub struct MarkerAttempt {
    /// The partition's leader epoch in the coordinator's metadata.
    pub leader_epoch: Epoch,
    pub coordinator_epoch: i32,
    /// It grows with each attempt in a coordinator epoch.
    pub number: i64,
}

/// The attempt that wrote each producer's last marker in this leader epoch.
#[derive(Debug, Default)]
pub(crate) struct MarkerAttempts(BTreeMap<i64, MarkerAttempt>);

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
        // The log itself fences an earlier coordinator.
        let supersedes = |last: &MarkerAttempt| {
            last.coordinator_epoch == attempt.coordinator_epoch && last.number >= attempt.number
        };
        if self.0.get(&producer_id).is_some_and(supersedes) && !planted(Plant::LateMarker) {
            reached("a marker arrives after its retry");
            let reason = "the marker arrived after its retry".into();
            return Err(AppendFailure::Rejected(ErrorCode::RequestTimedOut, reason));
        }
        Ok(())
    }

    pub(crate) fn insert(&mut self, producer_id: i64, attempt: MarkerAttempt) {
        self.0.insert(producer_id, attempt);
    }

    /// Forgets the producers that the log has forgotten.
    pub(crate) fn expire(&mut self, log: &Log) {
        self.0.retain(|id, _| log.producer(*id).is_some());
    }
}
