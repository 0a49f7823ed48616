//! The moves that durability requires: draining brokers, changing replication factors, and spreading over racks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use milena_base::TopicPartition;

use crate::placement::{BrokerIndex, Placement};
use crate::replica_set::{PartitionIndex, TopicIndex};
use crate::{BrokerState, Cluster, Partition, PlanError, Request, Topic};

/// The partitions that the request must move and the plan does not.
#[derive(Debug, Default)]
pub(crate) struct Unmoved {
    pub deferred: Vec<TopicPartition>,
    pub skipped: BTreeMap<TopicPartition, PlanError>,
}

/// Drains brokers and changes replication factors.
pub(crate) fn apply_request(
    placement: &mut Placement,
    cluster: &Cluster,
    request: &Request,
) -> Result<Unmoved, PlanError> {
    check_factors(cluster, request)?;
    let mut work = Vec::new();
    let mut unmoved = Unmoved::default();
    for (topic, placed) in cluster.topics.iter().zip(&placement.topics) {
        let requested = request.replication_factors.get(&topic.name).copied();
        for (partition, index) in topic.partitions.iter().zip(placed.partitions.clone()) {
            let factor = requested.unwrap_or(partition.replicas.len());
            let is_drained = partition
                .replicas
                .iter()
                .any(|id| request.drain.contains(id));
            if !is_drained && factor == partition.replicas.len() {
                continue;
            }
            if partition.is_reassigning {
                unmoved
                    .deferred
                    .push(TopicPartition::new(&topic.name, partition.index));
            } else {
                work.push((topic, partition, index, factor));
            }
        }
    }
    // The largest go first, while the brokers still have room for them.
    work.sort_by_key(|(_, partition, ..)| Reverse(partition.bytes));
    for (topic, partition, index, factor) in work {
        match reassign(placement, topic, partition, index, factor) {
            Err(reason) if request.allows_skipping => {
                placement.restore(index);
                let key = TopicPartition::new(&topic.name, partition.index);
                unmoved.skipped.insert(key, reason);
            }
            result => result?,
        }
    }
    Ok(unmoved)
}

fn check_factors(cluster: &Cluster, request: &Request) -> Result<(), PlanError> {
    for (name, &factor) in &request.replication_factors {
        let topic = cluster.topics.iter().find(|topic| topic.name == *name);
        let topic = topic.ok_or_else(|| PlanError::UnknownTopic(name.clone()))?;
        let minimum = topic.min_insync_replicas.max(1);
        if factor < minimum {
            return Err(PlanError::BelowMinInsyncReplicas {
                topic: name.clone(),
                factor,
                minimum,
            });
        }
    }
    Ok(())
}

/// Gives one partition `factor` replicas, none of them on a drained or cordoned broker.
fn reassign(
    placement: &mut Placement,
    topic: &Topic,
    partition: &Partition,
    index: PartitionIndex,
    factor: usize,
) -> Result<(), PlanError> {
    if partition.leader.is_none() {
        return Err(PlanError::NoLeader {
            topic: topic.name.clone(),
            partition: partition.index,
        });
    }
    for broker in placement.partition(index).replicas.clone() {
        if placement.brokers[broker].is_drained
            || placement.brokers[broker].state == BrokerState::Cordoned
        {
            placement.remove(index, broker);
        }
    }
    while placement.partition(index).replicas.len() > factor {
        placement.remove(index, most_dispensable(placement, index, partition));
    }
    while let count = placement.partition(index).replicas.len()
        && count < factor
    {
        let Some(target) = best_target(placement, index, None) else {
            let replicas = &placement.partition(index).replicas;
            let available = count
                + placement
                    .targets
                    .iter()
                    .filter(|broker| !replicas.contains(broker))
                    .count();
            let topic = topic.name.clone();
            return Err(if available < factor {
                PlanError::TooFewBrokers {
                    topic,
                    needed: factor,
                    available,
                }
            } else {
                PlanError::NoCapacity {
                    topic,
                    partition: partition.index,
                    bytes: partition.bytes,
                }
            });
        };
        placement.insert(index, count, target);
    }
    Ok(())
}

/// Orders the brokers by how well they suit a replica of a topic, the best first.
fn load(placement: &Placement, topic: TopicIndex, broker: BrokerIndex) -> (u32, u32, u64) {
    let placed = &placement.brokers[broker];
    (
        placement.topic_replicas(topic, broker),
        placed.replicas,
        placed.bytes,
    )
}

/// The replica to drop first: one that is offline, then one that lags, then one in a crowded rack, then the one on the
/// busiest broker.
fn most_dispensable(
    placement: &Placement,
    index: PartitionIndex,
    input: &Partition,
) -> BrokerIndex {
    let partition = placement.partition(index);
    let key = |broker: &BrokerIndex| {
        let is_offline = placement.brokers[*broker].state == BrokerState::Offline;
        let mut original = partition.original.iter().zip(&input.replicas);
        let is_lagging = original.any(|(other, id)| other == broker && input.lagging.contains(id));
        (
            is_offline,
            is_lagging,
            placement.in_rack_of(index, *broker, None),
            load(placement, partition.topic, *broker),
        )
    };
    partition
        .replicas
        .iter()
        .copied()
        .max_by_key(key)
        .expect("the partition has too many replicas")
}

/// The broker that suits a new replica best, if the replica on `leaving` is given up for it.
pub(crate) fn best_target(
    placement: &Placement,
    index: PartitionIndex,
    leaving: Option<BrokerIndex>,
) -> Option<BrokerIndex> {
    let partition = placement.partition(index);
    let mut topic_replicas = vec![0; placement.brokers.len()];
    for (broker, count) in &placement.topics[partition.topic as usize].replicas {
        topic_replicas[*broker] = *count;
    }
    let candidates = placement.lowest_of_each_rack(|broker| {
        let placed = &placement.brokers[broker];
        let is_possible =
            placed.has_capacity(partition.bytes) && !partition.replicas.contains(&broker);
        is_possible.then_some((topic_replicas[broker], placed.replicas, placed.bytes))
    });
    candidates
        .into_iter()
        .min_by_key(|broker| placement.in_rack_of(index, *broker, leaving))
}

/// Moves replicas out of racks that hold two more of a partition's replicas than another rack.
pub(crate) fn spread_over_racks(placement: &mut Placement) {
    let mut racks: Vec<BrokerIndex> = placement.targets.clone();
    racks.sort_by_key(|broker| placement.brokers[*broker].rack);
    racks.dedup_by_key(|broker| placement.brokers[*broker].rack);
    for index in 0..placement.partitions.len() as PartitionIndex {
        while let Some((from, to)) = rack_move(placement, index, &racks) {
            placement.transfer(index, from, to);
        }
    }
}

/// `racks` has one broker of each rack that accepts replicas.
fn rack_move(
    placement: &Placement,
    index: PartitionIndex,
    racks: &[BrokerIndex],
) -> Option<(BrokerIndex, BrokerIndex)> {
    let partition = placement.partition(index);
    let crowding = |broker: &BrokerIndex| placement.in_rack_of(index, *broker, None);
    let max = partition
        .replicas
        .iter()
        .map(crowding)
        .max()
        .filter(|max| partition.is_movable && *max > 1)?;
    let is_emptier = |broker: &BrokerIndex| crowding(broker) + 2 <= max;
    if !racks.iter().any(is_emptier) {
        return None;
    }
    let crowded = partition
        .replicas
        .iter()
        .copied()
        .filter(|broker| crowding(broker) == max);
    let from = crowded.max_by_key(|broker| {
        (
            !partition.original.contains(broker),
            load(placement, partition.topic, *broker),
        )
    })?;
    let to = best_target(placement, index, Some(from)).filter(is_emptier)?;
    Some((from, to))
}
