//! The configuration of a group's deliveries.

use std::time::Duration;

use milena_config::ReleaseDelays;

/// The current rules of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct DeliveryRules {
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`.
    pub deliveries_max: i16,
    /// `share.partition.max.record.locks`.
    pub locks_max: i64,
    /// `share.renew.acknowledge.enable`.
    pub allows_renew: bool,
    /// `errors.deadletterqueue.topic.name` is set, and the cluster supports dead letters.
    pub has_dead_letters: bool,
    /// How long records are delayed. Apache Kafka has no such settings.
    pub delays: ReleaseDelays,
    /// The bytes that a snapshot has for state batches; see [`crate::state_bytes_max`].
    pub state_bytes_max: i64,
}

impl Default for DeliveryRules {
    fn default() -> DeliveryRules {
        DeliveryRules {
            lock_duration: Duration::from_secs(30),
            deliveries_max: 5,
            locks_max: 2000,
            allows_renew: true,
            has_dead_letters: false,
            delays: ReleaseDelays::OFF,
            state_bytes_max: 1_000_000,
        }
    }
}

impl DeliveryRules {
    /// From this delivery count on, records are delivered in ever smaller groups, so that a bad record does not exhaust
    /// the deliveries of its neighbours.
    pub(super) fn isolated_from(&self) -> i16 {
        let half = (self.deliveries_max + 1) / 2;
        half.max(2)
    }
}
