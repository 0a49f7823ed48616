//! Evens out the preferred leaders by reordering replica lists.
//!
//! A broker can hand a partition only to another of that partition's replicas. If no broker with few leaders shares a
//! partition with a broker that has many, the surplus travels along a chain of brokers.

use std::collections::{BTreeSet, VecDeque};

use crate::placement::{BrokerIndex, Placement};
use crate::replica_set::PartitionIndex;

struct Leaders<'a> {
    placement: &'a mut Placement,
    counts: Vec<u32>,
    /// For each broker, the partitions that it leads and that may be reordered.
    leader_partitions: Vec<BTreeSet<PartitionIndex>>,
}

pub(crate) fn even_out(placement: &mut Placement) {
    let mut leader_partitions = vec![BTreeSet::new(); placement.brokers.len()];
    for (partition, index) in placement.partitions.iter().zip(0..) {
        if let Some(leader) = partition.replicas.first()
            && (partition.is_movable || partition.is_changed())
        {
            leader_partitions[*leader].insert(index);
        }
    }
    let counts = placement.loads().iter().map(|load| load.leaders).collect();
    let mut leaders = Leaders {
        placement,
        counts,
        leader_partitions,
    };
    leaders.transfer_directly();
    leaders.transfer_in_chains();
}

impl Leaders<'_> {
    /// The other replicas of a partition that could lead it.
    fn successors(&self, partition: PartitionIndex) -> impl Iterator<Item = BrokerIndex> {
        let followers = self
            .placement
            .partition(partition)
            .replicas
            .iter()
            .copied()
            .skip(1);
        followers.filter(|broker| self.placement.brokers[*broker].accepts_replicas())
    }

    fn transfer_leadership(&mut self, partition: PartitionIndex, to: BrokerIndex) {
        let replicas = &mut self.placement.partitions[partition as usize].replicas;
        let from = replicas[0];
        let position = replicas
            .iter()
            .position(|broker| *broker == to)
            .expect("the successor is a replica");
        replicas.swap(0, position);
        self.leader_partitions[from].remove(&partition);
        self.leader_partitions[to].insert(partition);
        self.counts[from] -= 1;
        self.counts[to] += 1;
    }

    /// Hands partitions from brokers above the mean to brokers below it, which removes most of the imbalance.
    fn transfer_directly(&mut self) {
        let targets = &self.placement.targets;
        let mean = targets
            .iter()
            .map(|broker| self.counts[*broker])
            .sum::<u32>()
            / targets.len().max(1) as u32;
        let mut partitions: Vec<PartitionIndex> =
            self.leader_partitions.iter().flatten().copied().collect();
        // Partitions that move anyway go first. The multiplier scatters the rest, so that every topic takes part.
        partitions.sort_by_cached_key(|index| {
            (
                !self.placement.partition(*index).is_changed(),
                index.wrapping_mul(0x9E37_79B9),
            )
        });
        for partition in partitions {
            let leader = self.placement.partition(partition).replicas[0];
            if let Some(to) = self
                .successors(partition)
                .min_by_key(|broker| self.counts[*broker])
                && self.counts[to] < mean
                && self.counts[leader] > mean
            {
                self.transfer_leadership(partition, to);
            }
        }
    }

    fn transfer_in_chains(&mut self) {
        let mut sources: BTreeSet<BrokerIndex> = self.placement.targets.iter().copied().collect();
        while let Some(from) = sources
            .iter()
            .copied()
            .max_by_key(|broker| self.counts[*broker])
        {
            match self.chain_from(from) {
                Ok(chain) => chain
                    .into_iter()
                    .for_each(|(partition, to)| self.transfer_leadership(partition, to)),
                // None of these has more leaders than `from`, and none reaches a broker that `from` does not reach.
                Err(reached) => sources.retain(|broker| !reached.contains(broker)),
            }
        }
    }

    /// Searches breadth first for a broker with at least two leaders fewer than `from`. Returns the handovers that
    /// lead there, or else all brokers that were reached.
    fn chain_from(
        &self,
        from: BrokerIndex,
    ) -> Result<Vec<(PartitionIndex, BrokerIndex)>, BTreeSet<BrokerIndex>> {
        let mut reached_by: Vec<Option<PartitionIndex>> = vec![None; self.counts.len()];
        let mut reached = BTreeSet::from([from]);
        let mut queue = VecDeque::from([from]);
        while let Some(broker) = queue.pop_front() {
            let edges = self.leader_partitions[broker]
                .iter()
                .flat_map(|&partition| self.successors(partition).map(move |to| (partition, to)));
            for (partition, to) in edges {
                if to == from || reached_by[to].is_some() {
                    continue;
                }
                reached_by[to] = Some(partition);
                if self.counts[to] + 2 <= self.counts[from] {
                    let previous = |(partition, _): &(PartitionIndex, BrokerIndex)| {
                        let leader = self.placement.partition(*partition).replicas[0];
                        Some((reached_by[leader]?, leader))
                    };
                    return Ok(std::iter::successors(Some((partition, to)), previous).collect());
                }
                reached.insert(to);
                queue.push_back(to);
            }
        }
        Err(reached)
    }
}
