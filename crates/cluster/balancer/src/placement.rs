//! The assignment that the planner works on, with the totals and indexes that its steps need.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_base::BrokerId;

use crate::dir_choice::PlacedDirs;
use crate::replica_set::{PartitionIndex, Replica, ReplicaSet, TopicIndex};
use crate::{BrokerState, Cluster, Load, Move, PlanError, Request};

/// A broker's position in [`Cluster::brokers`].
pub(crate) type BrokerIndex = usize;

#[derive(Debug)]
pub(crate) struct PlacedBroker {
    pub rack: usize,
    pub capacity_bytes: u64,
    pub dirs: PlacedDirs,
    pub state: BrokerState,
    pub is_drained: bool,
    pub replicas: u32,
    pub bytes: u64,
    /// The replicas that the steps may move away.
    pub movable: ReplicaSet,
    /// Those of `movable` that the plan has put here. Moving one of them again costs nothing.
    pub arrived: ReplicaSet,
}

impl PlacedBroker {
    pub fn accepts_replicas(&self) -> bool {
        self.state == BrokerState::Available && !self.is_drained
    }

    pub fn has_capacity(&self, bytes: u64) -> bool {
        self.can_grow_by(bytes) && self.dirs.fit(bytes)
    }

    pub fn can_grow_by(&self, bytes: u64) -> bool {
        bytes == 0 || self.bytes.saturating_add(bytes) <= self.capacity_bytes
    }
}

#[derive(Debug)]
pub(crate) struct PlacedPartition {
    pub topic: TopicIndex,
    pub bytes: u64,
    pub original: Box<[BrokerIndex]>,
    pub replicas: Vec<BrokerIndex>,
    /// Whether the replicas in `original` may move for the sake of balance.
    pub is_movable: bool,
}

#[derive(Debug)]
pub(crate) struct PlacedTopic {
    pub partitions: Range<PartitionIndex>,
    pub mean_replica_bytes: u64,
    /// Brokers without a replica of this topic have no entry.
    pub replicas: BTreeMap<BrokerIndex, u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Placement {
    pub brokers: Vec<PlacedBroker>,
    /// The brokers that accept replicas. Balance is measured among these.
    pub targets: Vec<BrokerIndex>,
    pub racks: usize,
    pub topics: Vec<PlacedTopic>,
    pub partitions: Vec<PlacedPartition>,
    /// Counts every added replica, so that the caller sees whether a step changed anything.
    pub changes: u64,
}

impl Placement {
    pub fn new(cluster: &Cluster, request: &Request) -> Result<Placement, PlanError> {
        let indexes: BTreeMap<BrokerId, BrokerIndex> = cluster
            .brokers
            .iter()
            .map(|broker| broker.id)
            .zip(0..)
            .collect();
        if let Some(unknown) = request.drain.iter().find(|id| !indexes.contains_key(id)) {
            return Err(PlanError::UnknownBroker(*unknown));
        }
        let mut placement = Placement::default();
        placement.load_brokers(cluster, request);
        for topic in &cluster.topics {
            placement.load_topic(topic, &indexes, request)?;
        }
        placement.index_movable_replicas();
        Ok(placement)
    }

    fn load_brokers(&mut self, cluster: &Cluster, request: &Request) {
        let mut racks = BTreeMap::new();
        for broker in &cluster.brokers {
            let next_rack = racks.len();
            self.brokers.push(PlacedBroker {
                rack: *racks.entry(&broker.rack).or_insert(next_rack),
                capacity_bytes: broker.capacity_bytes.unwrap_or(u64::MAX),
                dirs: PlacedDirs::new(broker.log_dirs.clone()),
                state: broker.state,
                is_drained: request.drain.contains(&broker.id),
                replicas: 0,
                bytes: 0,
                movable: ReplicaSet::default(),
                arrived: ReplicaSet::default(),
            });
        }
        self.racks = racks.len();
        self.targets = (0..self.brokers.len())
            .filter(|b| self.brokers[*b].accepts_replicas())
            .collect();
    }

    fn load_topic(
        &mut self,
        topic: &crate::Topic,
        indexes: &BTreeMap<BrokerId, BrokerIndex>,
        request: &Request,
    ) -> Result<(), PlanError> {
        let first = self.partitions.len() as PartitionIndex;
        let mut counts = BTreeMap::new();
        for partition in &topic.partitions {
            let index_of = |id: &BrokerId| {
                indexes
                    .get(id)
                    .copied()
                    .ok_or(PlanError::UnknownBroker(*id))
            };
            let replicas = partition
                .replicas
                .iter()
                .map(index_of)
                .collect::<Result<Vec<_>, _>>()?;
            for &broker in &replicas {
                *counts.entry(broker).or_default() += 1;
                self.brokers[broker].replicas += 1;
                self.brokers[broker].bytes += partition.bytes;
            }
            // The replica on a drained broker is replaced in any case, so it does not pin the others.
            let pins = |broker: &PlacedBroker| !broker.accepts_replicas() && !broker.is_drained;
            let is_pinned = replicas.iter().any(|broker| pins(&self.brokers[*broker]));
            self.partitions.push(PlacedPartition {
                topic: self.topics.len() as TopicIndex,
                bytes: partition.bytes,
                original: replicas.as_slice().into(),
                replicas,
                is_movable: request.rebalance
                    && !is_pinned
                    && !partition.is_reassigning
                    && partition.leader.is_some(),
            });
        }
        let bytes: u64 = topic
            .partitions
            .iter()
            .map(|partition| partition.bytes)
            .sum();
        self.topics.push(PlacedTopic {
            partitions: first..self.partitions.len() as PartitionIndex,
            mean_replica_bytes: bytes / topic.partitions.len().max(1) as u64,
            replicas: counts,
        });
        Ok(())
    }

    fn index_movable_replicas(&mut self) {
        let mut by_broker = vec![Vec::new(); self.brokers.len()];
        for (partition, index) in self.partitions.iter().zip(0..) {
            for &broker in partition.replicas.iter().filter(|_| partition.is_movable) {
                by_broker[broker].push(index);
            }
        }
        for (broker, partitions) in by_broker.into_iter().enumerate() {
            self.brokers[broker].movable = partitions
                .into_iter()
                .map(|index| self.replica(index))
                .collect();
        }
    }

    pub fn partition(&self, index: PartitionIndex) -> &PlacedPartition {
        &self.partitions[index as usize]
    }

    fn replica(&self, partition: PartitionIndex) -> Replica {
        let PlacedPartition { topic, bytes, .. } = *self.partition(partition);
        Replica {
            topic,
            bytes,
            partition,
        }
    }

    /// How many replicas of a topic a broker has.
    pub fn topic_replicas(&self, topic: TopicIndex, broker: BrokerIndex) -> u32 {
        self.topics[topic as usize]
            .replicas
            .get(&broker)
            .copied()
            .unwrap_or(0)
    }

    /// How many replicas of a partition share a rack with `broker`, not counting the one on `except`.
    pub fn in_rack_of(
        &self,
        partition: PartitionIndex,
        broker: BrokerIndex,
        except: Option<BrokerIndex>,
    ) -> usize {
        let rack = self.brokers[broker].rack;
        let replicas = self.partition(partition).replicas.iter();
        replicas
            .filter(|other| Some(**other) != except && self.brokers[**other].rack == rack)
            .count()
    }

    /// Whether a replica may move without crowding a rack. The caller checks that there is room.
    pub fn may_move(&self, partition: PartitionIndex, from: BrokerIndex, to: BrokerIndex) -> bool {
        !self.partition(partition).replicas.contains(&to)
            && self.in_rack_of(partition, to, Some(from))
                <= self.in_rack_of(partition, from, Some(from))
    }

    /// Whether a move leaves its topic spread at least as evenly as before.
    pub fn keeps_topic_even(
        &self,
        partition: PartitionIndex,
        from: BrokerIndex,
        to: BrokerIndex,
    ) -> bool {
        let topic = self.partition(partition).topic;
        self.topic_replicas(topic, from) > self.topic_replicas(topic, to)
    }

    /// The bytes that a move adds to what the plan copies. It is negative if the move takes back an earlier one.
    pub fn cost(&self, partition: PartitionIndex, from: BrokerIndex, to: BrokerIndex) -> i128 {
        let partition = self.partition(partition);
        let was_on = |broker| i128::from(partition.original.contains(&broker));
        i128::from(partition.bytes) * (was_on(from) - was_on(to))
    }

    /// The mean load of the brokers that accept replicas, rounded down.
    pub fn mean(&self, load: impl Fn(&PlacedBroker) -> u64) -> u64 {
        let total: u64 = self
            .targets
            .iter()
            .map(|broker| load(&self.brokers[*broker]))
            .sum();
        total / self.targets.len().max(1) as u64
    }

    /// Of each rack, the broker with the lowest key, in the order of the keys. Brokers without a key are left out.
    ///
    /// A move that one broker of a rack cannot take is rarely possible with another, so the steps try only these.
    pub fn lowest_of_each_rack<K: Ord + Copy>(
        &self,
        key: impl Fn(BrokerIndex) -> Option<K>,
    ) -> Vec<BrokerIndex> {
        let mut lowest: Vec<Option<(K, BrokerIndex)>> = vec![None; self.racks];
        for &broker in &self.targets {
            let best = &mut lowest[self.brokers[broker].rack];
            if let Some(key) = key(broker)
                && best.is_none_or(|(best, _)| key < best)
            {
                *best = Some((key, broker));
            }
        }
        lowest.sort_unstable();
        lowest
            .into_iter()
            .flatten()
            .map(|(_, broker)| broker)
            .collect()
    }

    /// Moves a replica. It keeps its position in the replica list, so a new broker also gets its share of leaders.
    pub fn transfer(&mut self, partition: PartitionIndex, from: BrokerIndex, to: BrokerIndex) {
        let position = self.remove(partition, from);
        self.insert(partition, position, to);
    }

    pub fn insert(&mut self, index: PartitionIndex, position: usize, to: BrokerIndex) {
        let replica = self.replica(index);
        let partition = &mut self.partitions[index as usize];
        let broker = &mut self.brokers[to];
        partition.replicas.insert(position, to);
        *self.topics[replica.topic as usize]
            .replicas
            .entry(to)
            .or_default() += 1;
        broker.replicas += 1;
        broker.bytes += replica.bytes;
        broker.movable.insert(replica);
        if !partition.original.contains(&to) {
            broker.arrived.insert(replica);
            broker.dirs.add(index, replica.bytes);
        }
        self.changes += 1;
    }

    /// Returns the position that the replica had in its list.
    pub fn remove(&mut self, index: PartitionIndex, from: BrokerIndex) -> usize {
        let replica = self.replica(index);
        let replicas = &mut self.partitions[index as usize].replicas;
        let broker = &mut self.brokers[from];
        let position = replicas
            .iter()
            .position(|other| *other == from)
            .expect("the broker has this replica");
        replicas.remove(position);
        let counts = &mut self.topics[replica.topic as usize].replicas;
        match counts.get_mut(&from) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&from)),
        }
        broker.replicas -= 1;
        broker.bytes -= replica.bytes;
        broker.movable.remove(replica);
        broker.arrived.remove(replica);
        broker.dirs.remove(index, replica.bytes);
        position
    }

    /// Gives a partition its original replicas again.
    pub fn restore(&mut self, index: PartitionIndex) {
        let original = self.partition(index).original.clone();
        for broker in self.partition(index).replicas.clone() {
            if !original.contains(&broker) {
                self.remove(index, broker);
            }
        }
        for (position, broker) in original.into_iter().enumerate() {
            if !self.partition(index).replicas.contains(&broker) {
                self.insert(index, position, broker);
            }
        }
    }

    pub fn loads(&self) -> Vec<Load> {
        let load = |broker: &PlacedBroker| Load {
            replicas: broker.replicas,
            leaders: 0,
            bytes: broker.bytes,
        };
        let mut loads: Vec<Load> = self.brokers.iter().map(load).collect();
        for &leader in self
            .partitions
            .iter()
            .filter_map(|partition| partition.replicas.first())
        {
            loads[leader].leaders += 1;
        }
        loads
    }

    /// The partitions whose replica lists differ from those in `cluster`.
    pub fn moves(&self, cluster: &Cluster) -> Vec<Move> {
        let topics = cluster.topics.iter();
        let inputs = topics.flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |partition| (topic, partition))
        });
        let changed = inputs
            .zip(self.partitions.iter().zip(0..))
            .filter(|(_, (placed, _))| placed.is_changed());
        let log_dir = |broker: BrokerIndex, index| {
            let path = self.brokers[broker].dirs.path_of(index)?;
            Some((cluster.brokers[broker].id, path.clone()))
        };
        changed
            .map(|((topic, partition), (placed, index))| Move {
                topic: topic.name.clone(),
                partition: partition.index,
                from: partition.replicas.clone(),
                to: placed
                    .replicas
                    .iter()
                    .map(|broker| cluster.brokers[*broker].id)
                    .collect(),
                bytes: partition.bytes,
                log_dirs: placed
                    .replicas
                    .iter()
                    .filter_map(|broker| log_dir(*broker, index))
                    .collect(),
            })
            .collect()
    }
}

impl PlacedPartition {
    /// Whether the set of replicas or the preferred leader differs from the original.
    pub fn is_changed(&self) -> bool {
        self.replicas.first() != self.original.first()
            || self.replicas.len() != self.original.len()
            || self
                .replicas
                .iter()
                .any(|broker| !self.original.contains(broker))
    }
}
