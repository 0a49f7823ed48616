//! Rejects a change of a share partition that arrives after its own retry.
//!
//! The stored epochs do not suffice. A deletion has none, and they restart if a group is created again. If the retry
//! went to a later coordinator epoch, the late request names an earlier one. Otherwise this shard has seen the retry's
//! higher number. Nothing needs to be stored.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant};

use super::api::PartitionError;
use crate::SharePartition;

/// An attempt has to outlive the state that it deletes, so only its age removes it.
const RETENTION: Duration = Duration::from_hours(24);

/// One attempt of a broker to change a share partition.
#[derive(Clone, Copy, Debug)]
pub struct StateAttempt {
    /// The leader epoch of the coordinator's partition in the sender's metadata.
    pub coordinator_epoch: Epoch,
    /// Identifies the sender's process.
    pub broker_epoch: i64,
    /// It is positive, and grows with each attempt of that process.
    pub number: i64,
}

/// The number and the time of the last attempt in this coordinator epoch, by share partition and broker epoch.
#[derive(Default)]
pub(super) struct StateAttempts(BTreeMap<(SharePartition, i64), (i64, Instant)>);

impl StateAttempts {
    /// The error is retriable, so a sender that still needs the change repeats it.
    pub fn admit(
        &mut self,
        key: &SharePartition,
        attempt: StateAttempt,
        coordinator_epoch: Epoch,
        now: Instant,
    ) -> Result<(), PartitionError> {
        let stale = |reason| Err((ErrorCode::NotCoordinator, Some(reason)));
        if attempt.coordinator_epoch != coordinator_epoch {
            return stale("The request was sent to another coordinator epoch.");
        }
        let start = (SharePartition::first_of(&key.group), i64::MIN);
        let first = self.0.range(start..).next().map(|((first, _), _)| first);
        let key = key.to_stored(first);
        let entry = self.0.entry((key, attempt.broker_epoch));
        let (last_number, admitted_at) = entry.or_default();
        if attempt.number <= *last_number {
            return stale("The request arrived after its retry.");
        }
        *last_number = attempt.number;
        *admitted_at = now;
        Ok(())
    }

    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, at)| now.since(*at) < RETENTION);
    }
}
