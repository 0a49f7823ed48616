//! The partitions in which a group has no offset, although it has one in another partition of their topic. Whether it
//! will read their records depends on its `auto.offset.reset`, which brokers do not know, so they are counted apart.

use std::collections::{BTreeMap, BTreeSet};

use milena_group::OffsetTable;
use milena_metadata::Image;
use milena_protocol::{Str, TopicPartition};

use super::LagSnapshot;

/// The partitions of one topic in which one group has not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UncommittedLag {
    pub partitions: usize,
    /// The offsets between their starts and their ends. `None` if one of the topic's is unknown.
    pub records: Option<i64>,
}

/// The partitions of one topic in which one group has committed.
struct CommittedTopic<'a> {
    group: &'a Str,
    topic: &'a Str,
    partitions: Vec<i32>,
}

fn committed_topics(offsets: &[OffsetTable]) -> impl Iterator<Item = CommittedTopic<'_>> {
    let keys = offsets.iter().flat_map(OffsetTable::iter);
    let mut keys = keys.map(|(key, _)| key).peekable();
    std::iter::from_fn(move || {
        let first = keys.next()?;
        let mut partitions = vec![first.partition];
        while let Some(key) =
            keys.next_if(|key| key.group == first.group && key.topic == first.topic)
        {
            partitions.push(key.partition);
        }
        Some(CommittedTopic {
            group: &first.group,
            topic: &first.topic,
            partitions,
        })
    })
}

/// All partitions of the topics in which some group lacks an offset. A sample needs their start and end offsets.
pub(crate) fn partly_committed_partitions(
    offsets: &[OffsetTable],
    image: &Image,
) -> BTreeSet<TopicPartition> {
    let mut topics = BTreeMap::new();
    for committed in committed_topics(offsets) {
        if let Some(topic) = image.topics.named(committed.topic)
            && committed.partitions.len() < topic.partitions.len()
        {
            topics.insert(committed.topic, topic);
        }
    }
    let partitions = topics.into_values().flat_map(|topic| {
        let indexes = topic.partitions.keys();
        indexes.map(|index| (topic.name.clone(), *index))
    });
    partitions.collect()
}

impl LagSnapshot {
    /// The result for each group and each topic in which it has an offset.
    ///
    /// A group's committed partitions are subtracted from the topic's total. The cost therefore does not multiply if
    /// many groups each read one partition of a large topic.
    pub fn uncommitted_lags(&self) -> impl Iterator<Item = (&str, &str, UncommittedLag)> {
        let none = UncommittedLag {
            partitions: 0,
            records: Some(0),
        };
        let mut totals: BTreeMap<&str, UncommittedLag> = BTreeMap::new();
        for name in self.start_offsets.keys() {
            let (topic, _) = name;
            let total = totals.entry(topic).or_insert(none);
            total.partitions += 1;
            let records = total.records.zip(self.stored_offsets(name));
            total.records = records.map(|(sum, more)| sum.saturating_add(more));
        }
        committed_topics(&self.offsets).map(move |committed| {
            let mut lag = totals
                .get(committed.topic.as_str())
                .copied()
                .unwrap_or(none);
            for index in committed.partitions {
                let name = (committed.topic.clone(), index);
                if self.start_offsets.contains_key(&name) {
                    lag.partitions -= 1;
                    let records = lag.records.zip(self.stored_offsets(&name));
                    lag.records = records.map(|(sum, read)| sum - read);
                }
            }
            let lag = if lag.partitions == 0 { none } else { lag };
            (committed.group.as_str(), committed.topic.as_str(), lag)
        })
    }

    fn stored_offsets(&self, name: &TopicPartition) -> Option<i64> {
        let start = (*self.start_offsets.get(name)?)?;
        let end = self.partitions.get(name)?.end_offset()?;
        Some(end.saturating_sub(start).max(0))
    }
}
