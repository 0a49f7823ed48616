//! Remembers when each broker was last heard from, and with which disk it returned.
//!
//! The metadata shows only the current registration of a broker. An election also needs to know for how long a broker
//! has been down or starting, and whether its disk was replaced. The active controller learns both from registrations
//! and heartbeats. It knows nothing about the time before its own election, so all timeouts begin again there.
//!
//! The replicas on a replaced disk catch up one by one. Each is therefore *distrusted* until it is in its own ISR again.

use milena_base::{BrokerId, Instant, TopicIdPartition, Uuid, reached};
use milena_metadata::{Image, Partition};
use milena_protocol::BrokerRegistrationRequest;

use super::{LogComparison, REPLICA_TIMEOUT};

/// Whether a replica returned with the disk that it had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskState {
    /// The broker registered before this controller was elected, or its last clean stop was not confirmed.
    Unknown,
    Same,
    /// The disk is an older copy, or empty, and the replica has not been in sync since.
    Replaced,
}

#[derive(Clone, Debug, Default)]
pub(super) struct BrokerHistory {
    /// The time of the last registration or heartbeat.
    pub last_request: Instant,
    /// Whether that request left the broker fenced or stopping.
    is_starting: bool,
    /// The time of the last heartbeat that left the broker active.
    pub last_active: Instant,
    /// The time since which the broker has been starting, or has been active.
    pub state_since: Instant,
    /// The earliest time of the next query. It is [`Instant::NEVER`] while a query is in flight.
    pub query_at: Instant,
    /// Whether its last registration has shown which disks it has.
    are_disks_known: bool,
}

impl BrokerHistory {
    pub fn beginning_at(now: Instant) -> BrokerHistory {
        BrokerHistory {
            last_request: now,
            last_active: now,
            state_since: now,
            ..BrokerHistory::default()
        }
    }
}

impl LogComparison {
    /// Records a registration or a heartbeat. `is_active` is the state of the broker after that request.
    ///
    /// Restarts in quick succession count as one start, so that a broker that keeps crashing during its recovery
    /// cannot delay an election forever.
    pub fn on_request(&mut self, broker: BrokerId, is_active: bool, now: Instant) {
        let history = self.brokers.entry(broker).or_default();
        let is_starting = !is_active;
        let has_returned = is_starting && history.last_request + REPLICA_TIMEOUT <= now;
        if has_returned || is_starting != history.is_starting {
            history.state_since = now;
        }
        history.is_starting = is_starting;
        history.last_request = now;
        if is_active {
            history.last_active = now;
        }
    }

    /// Records the registration of a restarted broker. `image` still has its previous one.
    ///
    /// A broker stores its *broker epoch*, the number of its registration, on a clean shutdown, and sends it when it
    /// returns. `is_clean` is true if that is the registered one.
    pub fn on_registration(
        &mut self,
        request: &BrokerRegistrationRequest,
        image: &Image,
        is_clean: bool,
    ) {
        let broker = BrokerId(request.broker_id);
        let before = image.cluster.broker(broker);
        // A clean shutdown with another epoch than the registered one shows that the disk is an older copy.
        let is_older_copy = !is_clean && before.is_some() && request.previous_broker_epoch > 0;
        // A broker that was shutting down should have stored its epoch. If it has none, it either crashed while
        // stopping or has another disk.
        let was_shutting_down = before.is_some_and(|before| before.in_controlled_shutdown);
        self.brokers.entry(broker).or_default().are_disks_known =
            is_clean || is_older_copy || !was_shutting_down;

        let previous = before.map_or(&[][..], |before| &before.directories[..]);
        let has_new_directory =
            !previous.is_empty() && request.log_dirs.iter().any(|id| !previous.contains(id));
        if is_older_copy {
            self.distrust_replicas(broker, image, &[]);
        } else if has_new_directory {
            let mut kept = request.log_dirs.clone();
            kept.retain(|id| previous.contains(id));
            self.distrust_replicas(broker, image, &kept);
        }
    }

    /// Distrusts all replicas of a broker, except those in the log directories that it has kept.
    fn distrust_replicas(&mut self, broker: BrokerId, image: &Image, kept_directories: &[Uuid]) {
        reached("a broker came back with another disk");
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                let directory = partition.directory(broker);
                if directory.is_some_and(|id| !kept_directories.contains(&id)) {
                    let key = TopicIdPartition::new(topic.id, *index);
                    self.distrusted.entry(key).or_default().insert(broker);
                }
            }
        }
    }

    /// Trusts the replicas that are in sync after a change of their partition, and forgets those that were removed. An
    /// ISR without a leader proves nothing, because its last member stays in it with any disk.
    pub(super) fn update_trust(&mut self, key: TopicIdPartition, partition: &Partition) {
        let Some(distrusted) = self.distrusted.get_mut(&key) else {
            return;
        };
        let is_in_sync =
            |replica: &BrokerId| partition.has_leader() && partition.isr.contains(replica);
        distrusted.retain(|replica| partition.replicas.contains(replica) && !is_in_sync(replica));
        if distrusted.is_empty() {
            self.distrusted.remove(&key);
        }
    }

    pub(super) fn disk_state(&self, key: TopicIdPartition, replica: BrokerId) -> DiskState {
        let distrusted = self.distrusted.get(&key);
        let history = self.brokers.get(&replica);
        if distrusted.is_some_and(|replicas| replicas.contains(&replica)) {
            DiskState::Replaced
        } else if history.is_some_and(|history| history.are_disks_known) {
            DiskState::Same
        } else {
            DiskState::Unknown
        }
    }
}
