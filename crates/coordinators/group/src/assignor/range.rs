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
    extra: i32,
    next: i32,
}

pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Arc<Partitions>> {
    let mut order: Vec<usize> = (0..group.members.len()).collect();
    order.sort_by(|&a, &b| {
        let (a, b) = (&group.members[a], &group.members[b]);
        match (&a.instance_id, &b.instance_id) {
            (Some(a), Some(b)) => utf16(a).cmp(utf16(b)),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (None, None) => utf16(&a.id).cmp(utf16(&b.id)),
        }
    });
    // If the group is homogeneous, Kafka uses only the first member's subscription.
    let first = order.first().filter(|_| group.homogeneous).copied();
    let subscribed = |index| &*group.members[first.unwrap_or(index)].topics;
    let mut topics = topics(group, order.iter().flat_map(|&index| subscribed(index)));
    let mut targets = vec![Arc::default(); group.members.len()];
    for index in order {
        let mut target = Partitions::new();
        for id in subscribed(index) {
            if let Some(range) = topics.get_mut(id).and_then(TopicRanges::next_range) {
                target.insert(*id, range.collect());
            }
        }
        targets[index] = Arc::new(target);
    }
    targets
}

/// `subscribed` yields each topic once per subscriber.
fn topics<'a>(
    group: &GroupSpec<'_>,
    subscribed: impl Iterator<Item = &'a Uuid>,
) -> BTreeMap<Uuid, TopicRanges> {
    let mut subscribers: BTreeMap<Uuid, i32> = BTreeMap::new();
    for topic in subscribed {
        *subscribers.entry(*topic).or_default() += 1;
    }
    let topic = |(id, members): (Uuid, i32)| {
        let partitions = (group.partitions)(id);
        let topic = TopicRanges {
            partitions,
            quota: partitions / members,
            extra: partitions % members,
            next: 0,
        };
        (id, topic)
    };
    subscribers.into_iter().map(topic).collect()
}

impl TopicRanges {
    fn next_range(&mut self) -> Option<std::ops::Range<i32>> {
        let extra = i32::from(self.extra > 0);
        self.extra -= extra;
        let range = self.next..(self.next + self.quota + extra).min(self.partitions);
        self.next = range.end;
        Some(range).filter(|range| !range.is_empty())
    }
}

/// Java compares strings by UTF-16 units.
fn utf16(text: &str) -> impl Iterator<Item = u16> + '_ {
    text.encode_utf16()
}
