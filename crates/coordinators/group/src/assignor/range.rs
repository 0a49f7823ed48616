//! The `range` assignor. For each topic, the subscribers are sorted by name and each gets a contiguous range of
//! partitions. Static members come first, sorted by instance id, so that they keep their range after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::Uuid;

use crate::assignor::GroupSpec;
use crate::assignor::Partitions;

/// A topic with its unassigned partitions.
struct TopicRanges {
    partitions: i32,
    /// Members that have not had their turn.
    quota: i32,
    extra_partitions: i32,
    next_partition: i32,
}

pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Arc<Partitions>> {
    let mut order: Vec<usize> = (0..group.members.len()).collect();
    order.sort_by(|&a, &b| {
        let a = &group.members[a];
        let b = &group.members[b];
        match (&a.instance_id, &b.instance_id) {
            (Some(a), Some(b)) => utf16_units(a).cmp(utf16_units(b)),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (None, None) => utf16_units(&a.id).cmp(utf16_units(&b.id)),
        }
    });
    // If the group is homogeneous, Kafka uses only the first member's subscription.
    let first = order.first().filter(|_| group.is_homogeneous).copied();
    let subscribed_topics = |index| &*group.members[first.unwrap_or(index)].topics;
    let mut topics = topic_ranges(
        group,
        order.iter().flat_map(|&index| subscribed_topics(index)),
    );
    let mut targets = vec![Arc::default(); group.members.len()];
    for index in order {
        let mut target = Partitions::new();
        for id in subscribed_topics(index) {
            if let Some(range) = topics.get_mut(id).and_then(TopicRanges::next_range) {
                target.insert(*id, range.collect());
            }
        }
        targets[index] = Arc::new(target);
    }
    targets
}

/// `subscribed_topics` yields each topic once per subscriber.
fn topic_ranges<'a>(
    group: &GroupSpec<'_>,
    subscribed_topics: impl Iterator<Item = &'a Uuid>,
) -> BTreeMap<Uuid, TopicRanges> {
    let mut subscribers: BTreeMap<Uuid, i32> = BTreeMap::new();
    for topic in subscribed_topics {
        *subscribers.entry(*topic).or_default() += 1;
    }
    let topic = |(id, members): (Uuid, i32)| {
        let partitions = (group.partition_count)(id);
        let topic = TopicRanges {
            partitions,
            quota: partitions / members,
            extra_partitions: partitions % members,
            next_partition: 0,
        };
        (id, topic)
    };
    subscribers.into_iter().map(topic).collect()
}

impl TopicRanges {
    fn next_range(&mut self) -> Option<std::ops::Range<i32>> {
        let extra = i32::from(self.extra_partitions > 0);
        self.extra_partitions -= extra;
        let range =
            self.next_partition..(self.next_partition + self.quota + extra).min(self.partitions);
        self.next_partition = range.end;
        Some(range).filter(|range| !range.is_empty())
    }
}

/// Java compares strings by UTF-16 units.
fn utf16_units(text: &str) -> impl Iterator<Item = u16> + '_ {
    text.encode_utf16()
}
