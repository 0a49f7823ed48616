//! Checks what the group, transaction and share coordinators treat as committed.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use milena_base::{Epoch, Offset, TopicIdPartition};

use crate::node::Node;
use crate::partition_checks::{Check, PartitionChecks, violation};

/// A partition of an internal topic, as its coordinator sees it.
pub struct CoordinatedPartition {
    pub mailbox: usize,
    pub topic: &'static str,
    pub index: i32,
    pub epoch: Epoch,
    /// The coordinator acknowledges its records below this offset.
    pub committed: Offset,
    /// Whether it waits for the result of an append.
    pub is_appending: bool,
}

/// [18]: a coordinator's record is not committed if a later leader has committed another record at its offset.
pub fn commits_own_records(node: &Node, checks: &PartitionChecks) -> Check {
    let Some(live) = &node.live else {
        return Ok(());
    };
    let image = live.broker.view.image();
    for coordinated in live.coordinated() {
        let id = image
            .topics
            .id(coordinated.topic)
            .map(|topic| TopicIdPartition::new(topic, coordinated.index));
        let last = coordinated.committed.0 - 1;
        let written_in = id.and_then(|id| checks.partitions.get(&id)?.epoch_at(last));
        if let Some(epoch) = written_in.filter(|epoch| *epoch > coordinated.epoch) {
            let (topic, index, coordinator_epoch) =
                (coordinated.topic, coordinated.index, coordinated.epoch);
            let details = format!(
                "{topic}-{index} on {}: the coordinator of epoch {coordinator_epoch} committed offset {last}, which is from epoch {epoch}",
                node.name()
            );
            return violation("coordinators-commit-their-own-records", details);
        }
    }
    Ok(())
}
