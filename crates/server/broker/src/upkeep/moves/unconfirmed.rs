//! Where replicas lie, until the metadata says so: a controller that does not know would not move their leaders when the
//! directory fails. Kafka class `AssignmentsManager`.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Instant, TopicIdPartition};

/// When the controller is told again: the request, or its answer, may be lost, or may have come before the registration.
const TELL_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Replicas whose directory is told, each with when that is due again.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed(BTreeMap<TopicIdPartition, Instant>);

impl Unconfirmed {
    /// The controller is to be told now in which directory this replica lies.
    pub fn add(&mut self, id: TopicIdPartition) {
        self.0.insert(id, Instant::ZERO);
    }

    /// What is due; `knows` says of which the metadata knows by now, or nothing is to be known.
    pub fn due(
        &mut self,
        now: Instant,
        knows: impl Fn(TopicIdPartition) -> bool,
    ) -> Vec<TopicIdPartition> {
        let mut due = Vec::new();
        self.0.retain(|id, next| {
            let is_due = *next <= now;
            if is_due && *next != Instant::ZERO && knows(*id) {
                return false;
            }
            if is_due {
                *next = now + TELL_AGAIN_AFTER;
                due.push(*id);
            }
            true
        });
        due
    }

    pub fn deadline(&self) -> Instant {
        self.0.values().min().copied().unwrap_or(Instant::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_base::Uuid;

    #[test]
    fn a_directory_is_told_until_it_is_known() {
        let id = TopicIdPartition::new(Uuid::from_parts(1, 1), 0);
        let (mut unconfirmed, begin) = (Unconfirmed::default(), Instant::ZERO + TELL_AGAIN_AFTER);
        let later = |times| begin + TELL_AGAIN_AFTER * times;
        assert_eq!(unconfirmed.deadline(), Instant::NEVER);
        unconfirmed.add(id);
        // At first in any case: the metadata may be about to change.
        assert_eq!(unconfirmed.due(begin, |_| true), [id]);
        assert_eq!(unconfirmed.due(begin, |_| false), []);
        assert_eq!(unconfirmed.deadline(), later(1));
        assert_eq!(unconfirmed.due(later(1), |_| false), [id]);
        assert_eq!(unconfirmed.due(later(2), |_| true), []);
        assert_eq!(unconfirmed.deadline(), Instant::NEVER);
    }
}
