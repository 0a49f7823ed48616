//! Tracks directory assignments until the metadata confirms them. Without them, the controller would not move
//! leadership when a directory fails. See Kafka's `AssignmentsManager`.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Instant, TopicIdPartition};

/// The resend interval. The request or its response may be lost, or the request may precede the registration.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The unconfirmed replicas, each with its next resend time.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedAssignments(BTreeMap<TopicIdPartition, Instant>);

impl UnconfirmedAssignments {
    /// Schedules this replica's directory to be reported immediately.
    pub fn add(&mut self, id: TopicIdPartition) {
        self.0.insert(id, Instant::ZERO);
    }

    pub fn append(&mut self, other: UnconfirmedAssignments) {
        self.0.extend(other.0);
    }

    /// Returns the assignments that are due. `is_confirmed` returns true for those that are confirmed or obsolete.
    pub fn take_due(
        &mut self,
        now: Instant,
        is_confirmed: impl Fn(TopicIdPartition) -> bool,
    ) -> Vec<TopicIdPartition> {
        let mut due = Vec::new();
        self.0.retain(|id, resend_at| {
            let is_due = *resend_at <= now;
            if is_due && *resend_at != Instant::ZERO && is_confirmed(*id) {
                return false;
            }
            if is_due {
                *resend_at = now + RESEND_INTERVAL;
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
    fn a_directory_is_reported_until_it_is_confirmed() {
        let id = TopicIdPartition::new(Uuid::from_parts(1, 1), 0);
        let mut unconfirmed = UnconfirmedAssignments::default();
        let start = Instant::ZERO + RESEND_INTERVAL;
        let after_intervals = |times| start + RESEND_INTERVAL * times;
        assert_eq!(unconfirmed.deadline(), Instant::NEVER);
        unconfirmed.add(id);
        // The first report is always sent, because the metadata may be about to change.
        assert_eq!(unconfirmed.take_due(start, |_| true), [id]);
        assert_eq!(unconfirmed.take_due(start, |_| false), []);
        assert_eq!(unconfirmed.deadline(), after_intervals(1));
        assert_eq!(unconfirmed.take_due(after_intervals(1), |_| false), [id]);
        assert_eq!(unconfirmed.take_due(after_intervals(2), |_| true), []);
        assert_eq!(unconfirmed.deadline(), Instant::NEVER);
    }
}
