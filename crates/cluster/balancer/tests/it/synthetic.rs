//! Synthetic clusters, shared by the tests and the benchmark.

use milena_balancer::{Broker, BrokerState, Cluster, Partition, Topic};
use milena_base::{BrokerId, Prng};

pub const MIB: u64 = 1 << 20;

/// The first `loaded` brokers hold all replicas, at random and in different racks. The others are empty.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub brokers: u64,
    pub loaded: u64,
    pub racks: u64,
    pub partitions: u64,
    pub topic_partitions_max: u64,
    pub factor: usize,
}

impl Shape {
    pub fn generate(self, random: &mut Prng) -> Cluster {
        let broker = |id: u64| Broker {
            id: BrokerId(id as i32),
            rack: (self.racks > 1).then(|| format!("rack-{}", id % self.racks)),
            state: BrokerState::Available,
            capacity_bytes: None,
            log_dirs: Default::default(),
        };
        let (mut topics, mut remaining) = (Vec::new(), self.partitions);
        while remaining > 0 {
            let count = remaining.min(1 + random.below(self.topic_partitions_max));
            let bytes = MIB << random.below(8);
            let partitions = (0..count)
                .map(|index| self.partition(index as i32, bytes, random))
                .collect();
            topics.push(Topic {
                name: format!("topic-{}", topics.len()),
                min_insync_replicas: 1,
                partitions,
            });
            remaining -= count;
        }
        Cluster {
            brokers: (0..self.brokers).map(broker).collect(),
            topics,
        }
    }

    fn partition(self, index: i32, bytes: u64, random: &mut Prng) -> Partition {
        let mut chosen: Vec<u64> = Vec::new();
        while chosen.len() < self.factor {
            let broker = random.below(self.loaded);
            let same_rack = chosen
                .iter()
                .filter(|other| *other % self.racks == broker % self.racks)
                .count();
            if !chosen.contains(&broker) && same_rack <= chosen.len() / self.racks as usize {
                chosen.push(broker);
            }
        }
        let replicas: Vec<BrokerId> = chosen.into_iter().map(|id| BrokerId(id as i32)).collect();
        Partition {
            index,
            leader: Some(replicas[0]),
            replicas,
            lagging: Vec::new(),
            bytes: bytes / 2 + random.below(bytes),
            is_reassigning: false,
        }
    }
}
