//! The logs that are being cleaned. Their number is limited for the whole broker, but a cleaning in a directory that is
//! unresponsive or offline does not count, because it may never end.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use milena_base::TopicIdPartition;

use crate::dir_index::DirIndex;
use crate::partitions::Partitions;

pub(super) struct Claims {
    partitions: Arc<Partitions>,
    /// The shard that cleans each log.
    shards: BTreeMap<TopicIdPartition, usize>,
    /// The shards that have found the limit reached, the earliest first.
    waiting: VecDeque<usize>,
}

impl Claims {
    pub fn new(partitions: Arc<Partitions>) -> Claims {
        Claims {
            partitions,
            shards: BTreeMap::new(),
            waiting: VecDeque::new(),
        }
    }

    fn dir_of(&self, shard: usize) -> DirIndex {
        self.partitions.dirs.dir_of_shard(shard)
    }

    /// The shard of each cleaning that counts.
    fn active(&self) -> impl Iterator<Item = usize> {
        self.shards.values().copied().filter(|shard| {
            let dir = self.partitions.dirs.get(self.dir_of(*shard));
            !dir.is_offline() && !dir.health.is_stalled()
        })
    }

    pub fn contains(&self, id: TopicIdPartition) -> bool {
        self.shards.contains_key(&id)
    }

    /// Whether another cleaning may start. If not, the shard waits for its turn.
    pub fn has_capacity(&mut self, shard: usize, limit: usize) -> bool {
        let has_capacity = self.active().count() < limit;
        if has_capacity {
            self.waiting.retain(|waiting| *waiting != shard);
        } else if !self.waiting.contains(&shard) {
            self.waiting.push_back(shard);
        }
        has_capacity
    }

    /// Returns whether the shard may clean the log.
    pub fn claim(&mut self, id: TopicIdPartition, shard: usize, limit: usize) -> bool {
        let is_granted = !self.contains(id) && self.has_capacity(shard, limit);
        if is_granted {
            self.shards.insert(id, shard);
        }
        is_granted
    }

    pub fn release(&mut self, id: TopicIdPartition) {
        self.shards.remove(&id);
    }

    /// Removes the shard of another directory that has waited longest.
    pub fn next_in_other_dir(&mut self, shard: usize) -> Option<usize> {
        let is_other = |waiting: &usize| self.dir_of(*waiting) != self.dir_of(shard);
        let position = self.waiting.iter().position(is_other)?;
        self.waiting.remove(position)
    }

    /// A shard's fraction of the broker's I/O rate, which is its fraction of the cleanings.
    pub fn fraction_of(&self, shard: usize) -> f64 {
        let own = self.active().filter(|active| *active == shard).count();
        own.max(1) as f64 / self.active().count().max(1) as f64
    }
}
