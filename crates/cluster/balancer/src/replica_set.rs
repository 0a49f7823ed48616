//! The replicas of one broker, indexed so that the planner finds one of a suitable size quickly.

use std::collections::BTreeSet;
use std::iter;

/// A topic's position in [`crate::Cluster::topics`].
pub(crate) type TopicIndex = u32;
/// A partition's position among the partitions of all topics.
pub(crate) type PartitionIndex = u32;

/// Every replica has one entry under its topic and one under this index, which orders all topics together.
pub(crate) const ANY_TOPIC: TopicIndex = TopicIndex::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Replica {
    pub topic: TopicIndex,
    pub bytes: u64,
    pub partition: PartitionIndex,
}

impl Replica {
    fn entries(self) -> [Replica; 2] {
        [
            self,
            Replica {
                topic: ANY_TOPIC,
                ..self
            },
        ]
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaSet(BTreeSet<Replica>);

impl FromIterator<Replica> for ReplicaSet {
    fn from_iter<I: IntoIterator<Item = Replica>>(replicas: I) -> ReplicaSet {
        ReplicaSet(replicas.into_iter().flat_map(Replica::entries).collect())
    }
}

impl ReplicaSet {
    pub fn insert(&mut self, replica: Replica) {
        self.0.extend(replica.entries());
    }

    pub fn remove(&mut self, replica: Replica) {
        for entry in replica.entries() {
            self.0.remove(&entry);
        }
    }

    /// The replicas of a topic or of [`ANY_TOPIC`], ordered by how close their size is to `bytes`.
    pub fn nearest(&self, topic: TopicIndex, bytes: u64) -> impl Iterator<Item = PartitionIndex> {
        let key = |bytes, partition| Replica {
            topic,
            bytes,
            partition,
        };
        let mut below = self.0.range(key(0, 0)..key(bytes, 0)).rev().peekable();
        let mut above = self
            .0
            .range(key(bytes, 0)..=key(u64::MAX, PartitionIndex::MAX))
            .peekable();
        iter::from_fn(move || {
            let next = match (below.peek(), above.peek()) {
                (Some(small), Some(large)) if bytes - small.bytes > large.bytes - bytes => {
                    above.next()
                }
                (Some(_), _) => below.next(),
                (None, _) => above.next(),
            };
            next.map(|replica| replica.partition)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_ordered_by_distance_from_a_size() {
        let replicas = [(0, 10), (0, 50), (1, 42), (0, 35)].into_iter().zip(0..);
        let set: ReplicaSet = replicas
            .map(|((topic, bytes), partition)| Replica {
                topic,
                bytes,
                partition,
            })
            .collect();
        assert_eq!(Vec::from_iter(set.nearest(0, 40)), [3, 1, 0]);
        assert_eq!(Vec::from_iter(set.nearest(ANY_TOPIC, 40)), [2, 3, 1, 0]);
        assert_eq!(
            Vec::from_iter(set.nearest(ANY_TOPIC, u64::MAX)),
            [1, 2, 3, 0]
        );
    }
}
