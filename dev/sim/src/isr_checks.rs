//! Checks the replicas that the controller can elect. A leader's own ISR does not show them if the controller has
//! accepted a change that the leader no longer expects, such as a delayed request.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use milena_broker::storage::Hosted;
use milena_metadata::{Image, Partition};

use crate::node::Node;
use crate::partition_checks::{Check, violation};

/// \[12\]: for each partition that this node leads, the ISR and the ELR of the newest metadata have all committed
/// records.
pub fn electable_replicas_have_records(leader: &Node, nodes: &[Node], image: &Image) -> Check {
    let Some(live) = leader.serving() else {
        return Ok(());
    };
    for (id, hosted) in live.broker.partitions.all_open() {
        let Some(assigned) = image.topics.partition(id.topic_id, id.partition) else {
            continue;
        };
        // A response of the controller can reach the leader before any node has published its record.
        let is_current = hosted.partition.role().leader_epoch.0 == assigned.leader_epoch
            && hosted
                .partition
                .partition_epoch_as_leader()
                .is_some_and(|epoch| epoch <= assigned.partition_epoch);
        if is_current {
            check_partition(&hosted, assigned, nodes)?;
        }
    }
    Ok(())
}

/// A node that has crashed or lost data is left out until it has recovered, because the metadata may not show that yet.
fn check_partition(leader: &Hosted, assigned: &Partition, nodes: &[Node]) -> Check {
    let committed = leader.partition.high_watermark();
    let is_electable =
        |node: &&Node| assigned.isr.contains(&node.id()) || assigned.elr.contains(&node.id());
    for node in nodes.iter().filter(is_electable) {
        let live = node.live.as_ref().filter(|_| !node.unrecovered);
        let replica =
            live.and_then(|live| live.broker.partitions.hosted_if_open(leader.partition.id));
        let Some(replica) = replica.filter(|it| !it.partition.role().offline) else {
            continue;
        };
        let end = replica.partition.reader().log_end();
        if end < committed {
            let name = &leader.partition.name;
            let details = format!(
                "{name}: {committed} is committed, n{} ends at {end}: {assigned:?}",
                node.id()
            );
            return violation("electable-are-complete", details);
        }
    }
    Ok(())
}
