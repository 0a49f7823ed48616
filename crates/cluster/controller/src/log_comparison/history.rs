//! Remembers which replicas have returned on another disk.
//!
//! The metadata shows only the current registration of a broker. The active controller compares it with the next one,
//! and knows nothing about the time before its own election.
//!
//! The replicas on a replaced disk catch up one by one. Each is therefore *distrusted* until it is in its own ISR again.

use milena_base::{BrokerId, TopicIdPartition, Uuid, reached};
use milena_metadata::{Image, Partition};
use milena_protocol::BrokerRegistrationRequest;

use super::LogComparison;

impl LogComparison {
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

    /// Whether the replica's disk is an older copy or was replaced, and the replica has not been in sync since.
    pub(super) fn is_distrusted(&self, key: TopicIdPartition, replica: BrokerId) -> bool {
        let distrusted = self.distrusted.get(&key);
        distrusted.is_some_and(|replicas| replicas.contains(&replica))
    }
}
