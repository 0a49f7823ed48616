//! Evens out the number of replicas, for each topic and in total, until no two brokers differ by more than one.

use std::cmp::Reverse;

use crate::bytes::Band;
use crate::placement::{BrokerIndex, Placement};
use crate::replica_set::{ANY_TOPIC, PartitionIndex, TopicIndex};

pub(crate) fn even_out_topics(placement: &mut Placement) {
    let mut topics: Vec<TopicIndex> = (0..placement.topics.len() as TopicIndex).collect();
    topics.retain(|topic| is_uneven(placement, *topic));
    // The largest go first, so that the small ones can correct the bytes that they leave uneven.
    topics.sort_by_key(|topic| Reverse(placement.topics[*topic as usize].mean_replica_bytes));
    for topic in topics {
        let mut counts = vec![0; placement.brokers.len()];
        for (broker, count) in &placement.topics[topic as usize].replicas {
            counts[*broker] = *count;
        }
        even_out(placement, topic, counts);
    }
}

pub(crate) fn even_out_totals(placement: &mut Placement) {
    let counts = placement
        .brokers
        .iter()
        .map(|broker| broker.replicas)
        .collect();
    even_out(placement, ANY_TOPIC, counts);
}

fn is_uneven(placement: &Placement, topic: TopicIndex) -> bool {
    let replicas = placement.topics[topic as usize].replicas.iter();
    let counts = replicas
        .filter(|(broker, _)| placement.brokers[**broker].accepts_replicas())
        .map(|(_, count)| *count);
    let is_everywhere = counts.clone().count() == placement.targets.len();
    let min = counts.clone().min().filter(|_| is_everywhere).unwrap_or(0);
    counts.max().is_some_and(|max| max >= min + 2)
}

/// Moves replicas of `topic` from the broker that has most to one that has fewest. `counts` has each broker's number.
fn even_out(placement: &mut Placement, topic: TopicIndex, mut counts: Vec<u32>) {
    let goal = Goal {
        topic,
        band: Band::around_mean(placement),
        mean_replicas: placement.mean(|broker| broker.replicas.into()),
    };
    let mut sources = placement.targets.clone();
    loop {
        let load = |broker: BrokerIndex| {
            let placed = &placement.brokers[broker];
            (counts[broker], placed.replicas, placed.bytes)
        };
        let Some(position) = (0..sources.len()).max_by_key(|position| load(sources[*position]))
        else {
            return;
        };
        let from = sources[position];
        let has_fewer = |broker: BrokerIndex| counts[broker] + 2 <= counts[from];
        if !placement.targets.iter().any(|broker| has_fewer(*broker)) {
            return;
        }
        let typical_bytes = goal.typical_bytes(placement, from);
        let targets = placement.lowest_of_each_rack(|broker| {
            has_fewer(broker).then(|| {
                (
                    !placement.brokers[broker].has_capacity(typical_bytes),
                    load(broker),
                )
            })
        });
        match targets
            .into_iter()
            .find_map(|to| Some((goal.choose(placement, from, to)?, to)))
        {
            Some((partition, to)) => {
                placement.transfer(partition, from, to);
                counts[from] -= 1;
                counts[to] += 1;
            }
            None => drop(sources.swap_remove(position)),
        }
    }
}

/// What is being evened out.
struct Goal {
    topic: TopicIndex,
    band: Band,
    mean_replicas: u64,
}

impl Goal {
    fn typical_bytes(&self, placement: &Placement, from: BrokerIndex) -> u64 {
        let source = &placement.brokers[from];
        let topic = placement.topics.get(self.topic as usize);
        topic.map_or(source.bytes / u64::from(source.replicas.max(1)), |topic| {
            topic.mean_replica_bytes
        })
    }

    /// The size of replica that also brings the two brokers' bytes into the band. If they are, the smallest is best.
    fn ideal_bytes(&self, placement: &Placement, from: BrokerIndex, to: BrokerIndex) -> u64 {
        let source = &placement.brokers[from];
        let target = &placement.brokers[to];
        let surplus = self.band.surplus(source.bytes);
        let deficit = self.band.deficit(target.bytes);
        if self.topic != ANY_TOPIC {
            return self
                .typical_bytes(placement, from)
                .min(surplus.max(deficit));
        }
        let moves_left = |replicas: u32| u64::from(replicas).abs_diff(self.mean_replicas).max(1);
        (surplus / moves_left(source.replicas)).max(deficit / moves_left(target.replicas))
    }

    fn choose(
        &self,
        placement: &Placement,
        from: BrokerIndex,
        to: BrokerIndex,
    ) -> Option<PartitionIndex> {
        let source = &placement.brokers[from];
        let bytes = self.ideal_bytes(placement, from, to);
        let mut candidates = source
            .arrived
            .nearest(self.topic, bytes)
            .chain(source.movable.nearest(self.topic, bytes));
        candidates.find(|&partition| {
            placement.may_move(partition, from, to)
                && placement.brokers[to].has_capacity(placement.partition(partition).bytes)
                && placement.keeps_topic_even(partition, from, to)
        })
    }
}
