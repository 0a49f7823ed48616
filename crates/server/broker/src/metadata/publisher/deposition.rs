//! Ends the leaderships that this broker has lost. This comes first, because all other steps may wait for a disk.

use milena_base::{BrokerId, Epoch, Plant, TopicIdPartition, planted};
use milena_health::NodeStatus;
use milena_metadata::Delta;

use super::Publisher;

impl Publisher {
    pub(super) fn depose_leaders(&self, delta: &Delta) {
        if planted(Plant::DeposedWhileStalled) {
            return;
        }
        let node_id = self.node_id();
        let partitions = &self.broker.partitions;
        for change in delta.partitions() {
            let Some(old) = change.old else {
                continue;
            };
            let (leader, epoch) = match change.new {
                Some(new) if new.leader == node_id => continue,
                Some(new) => (new.leader, new.leader_epoch),
                None => (BrokerId::NONE, old.leader_epoch + 1),
            };
            let id = TopicIdPartition::new(change.topic_id, change.partition);
            if let Some(hosted) = partitions.hosted_if_open(id) {
                hosted.partition.depose(leader, Epoch(epoch));
            }
        }
        let registration = delta.image().cluster.broker(node_id);
        if registration.is_some_and(|broker| broker.fenced) {
            partitions.view.status.update(NodeStatus::on_fenced);
        }
    }
}
