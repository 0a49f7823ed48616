//! One snapshot of this broker's replicas, shared by all families about them.

use std::sync::Arc;

use milena_base::BrokerId;
use milena_metadata::Partition as Assigned;

use crate::broker::Broker;
use crate::partitions::hosted::Hosted;

/// A local replica and the published metadata of its partition.
pub(super) struct Replica {
    pub hosted: Arc<Hosted>,
    /// Set if this replica is the leader.
    pub leader: Option<LeaderState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderState {
    pub isr_size: usize,
    /// Excludes replicas that a reassignment is adding.
    pub replicas: usize,
    pub is_under_replicated: bool,
    pub is_reassigning: bool,
    /// `min.insync.replicas`, or all replicas if they are fewer.
    pub min_isr: usize,
}

impl LeaderState {
    fn new(assigned: &Assigned, min_isr: i32) -> LeaderState {
        let is_not_adding = |id: &&BrokerId| !assigned.adding_replicas.contains(id);
        let is_out_of_sync = |id: &BrokerId| !assigned.isr.contains(id);
        LeaderState {
            isr_size: assigned.isr.len(),
            replicas: assigned.replicas.iter().filter(is_not_adding).count(),
            is_under_replicated: assigned
                .replicas
                .iter()
                .filter(is_not_adding)
                .any(is_out_of_sync),
            is_reassigning: !assigned.adding_replicas.is_empty()
                || !assigned.removing_replicas.is_empty(),
            min_isr: (min_isr.max(0) as usize).min(assigned.replicas.len()),
        }
    }

    pub fn is_under_min_isr(&self) -> bool {
        self.isr_size < self.min_isr
    }

    pub fn is_at_min_isr(&self) -> bool {
        self.isr_size == self.min_isr
    }
}

/// Logs that are not open yet are omitted, because a scrape must not open them.
pub(super) fn snapshot(broker: &Broker) -> Vec<Replica> {
    let image = broker.view.image();
    let node_id = broker.view.node();
    let all = broker.partitions.all_open().into_iter();
    all.map(|(id, hosted)| {
        let assigned = image.topics.partition(id.topic_id, id.partition);
        let as_leader = assigned.filter(|assigned| assigned.leader == node_id);
        Replica {
            leader: as_leader.map(|assigned| LeaderState::new(assigned, hosted.rules().min_isr)),
            hosted,
        }
    })
    .collect()
}
