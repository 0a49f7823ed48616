//! Checks that an election by log comparison ends while a fault still lasts. The convergence check cannot see this,
//! because it starts after all faults have healed.

use std::collections::BTreeMap;

use milena_base::{BrokerId, TopicIdPartition};
use milena_metadata::{Image, Partition};

use crate::partition_checks::{Check, violation};
use crate::plan::{SECOND, Time};
use crate::world::World;

/// The controller waits 30 s for an offline replica. The rest allows for clock skew and slow queries.
const ELECTS_WITHIN: Time = 38 * SECOND;

/// The time since which each partition has been ready for an election. The key includes the controller's epoch, since a
/// new controller starts its wait over.
pub type PendingElections = BTreeMap<(TopicIdPartition, i32), Time>;

/// Whether the controller has no reason to wait without a limit: no replica is eligible, all brokers are active, and
/// the logs of the last known eligible replicas are online.
fn is_ready_for_election(image: &Image, partition: &Partition) -> bool {
    let active = |id: BrokerId| image.cluster.broker(id).filter(|b| b.is_active());
    let is_online = |id: BrokerId| {
        let replica = active(id).zip(partition.directory(id));
        replica.is_some_and(|(broker, directory)| broker.has_online_dir(directory))
    };
    !partition.has_leader()
        && partition.isr.is_empty()
        && partition.elr.is_empty()
        && partition.replicas.iter().all(|id| active(*id).is_some())
        && !partition.last_known_elr.is_empty()
        && partition.last_known_elr.iter().copied().all(is_online)
}

impl World {
    /// \[20\]: a replica in a failed log directory does not block an election.
    pub fn elections_end(&mut self) -> Check {
        let before = std::mem::take(&mut self.pending_elections);
        // If a disk has lost records, the controller may wait for all replicas on purpose.
        let are_disks_intact = self.nodes.iter().all(|node| node.intact_since == 0);
        let controller = self.controller().filter(|_| are_disks_intact);
        let Some(controller) = controller.and_then(|node| self.nodes[node].live.as_ref()) else {
            return Ok(());
        };
        let epoch = controller.quorum().raft().leader_and_epoch().epoch.0;
        let image = controller.broker.view.image();
        for topic in image.topics.by_name() {
            let partitions = topic.partitions.iter();
            for (index, _) in partitions.filter(|(_, p)| is_ready_for_election(&image, p)) {
                let key = (TopicIdPartition::new(topic.id, *index), epoch);
                let since = before.get(&key).copied().unwrap_or(self.now);
                if self.now > since + ELECTS_WITHIN {
                    let details = format!("{}-{index} has no leader", topic.name);
                    return violation("elections-end", details);
                }
                self.pending_elections.insert(key, since);
            }
        }
        Ok(())
    }
}
