//! Traffic metrics by topic.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, Weak};

use milena_base::ErrorCode;
use milena_metrics::Counter;

/// A topic's partitions are spread over stripes to reduce contention between cores.
const STRIPE_COUNT: usize = 4;

/// Errors that Kafka does not count as failed produce or fetch requests, because the client reroutes or changes its
/// request.
const UNCOUNTED_ERRORS: &[ErrorCode] = &[
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::MessageTooLarge,
    ErrorCode::RecordListTooLarge,
    ErrorCode::CorruptMessage,
    ErrorCode::KafkaStorageError,
    ErrorCode::OffsetOutOfRange,
    ErrorCode::OffsetMovedToTieredStorage,
];

/// Traffic counters. They share no cache line with those of another stripe.
#[repr(align(64))]
#[derive(Debug, Default)]
pub struct Traffic {
    pub bytes_in: Counter,
    pub messages_in: Counter,
    pub bytes_rejected: Counter,
    /// Appends as leader, including rejected ones.
    pub produces: Counter,
    pub failed_produces: Counter,
    /// Bytes sent to consumers.
    pub bytes_out: Counter,
    /// Partition fetches, including those of followers.
    pub fetches: Counter,
    pub failed_fetches: Counter,
    /// Bytes received from leaders and sent to followers. Only the totals of all topics are exported.
    pub replicated_in: Counter,
    pub replicated_out: Counter,
    /// Reads from remote storage, including failed ones.
    pub remote_fetches: Counter,
    pub failed_remote_fetches: Counter,
    pub remote_bytes: Counter,
    /// Attempts to start a follower from remote storage, including failed ones.
    pub aux_state_builds: Counter,
    pub failed_aux_state_builds: Counter,
}

/// One of the counters of [`Traffic`].
pub(crate) type CounterSelector = fn(&Traffic) -> &Counter;

const ALL_COUNTERS: [CounterSelector; 15] = [
    |t| &t.bytes_in,
    |t| &t.messages_in,
    |t| &t.bytes_rejected,
    |t| &t.produces,
    |t| &t.failed_produces,
    |t| &t.bytes_out,
    |t| &t.fetches,
    |t| &t.failed_fetches,
    |t| &t.replicated_in,
    |t| &t.replicated_out,
    |t| &t.remote_fetches,
    |t| &t.failed_remote_fetches,
    |t| &t.remote_bytes,
    |t| &t.aux_state_builds,
    |t| &t.failed_aux_state_builds,
];

impl Traffic {
    pub fn record_append(&self, records: u64, bytes: usize) {
        self.produces.increment();
        self.messages_in.add(records);
        self.bytes_in.add(bytes as u64);
    }

    /// Records a rejected append. `bytes` is 0 if the size is unknown.
    pub fn record_failed_append(&self, code: ErrorCode, bytes: usize) {
        self.produces.increment();
        if matches!(
            code,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge
        ) {
            self.bytes_rejected.add(bytes as u64);
        }
        if !UNCOUNTED_ERRORS.contains(&code) {
            self.failed_produces.increment();
        }
    }

    pub fn record_failed_fetch(&self, code: ErrorCode) {
        if !UNCOUNTED_ERRORS.contains(&code) {
            self.failed_fetches.increment();
        }
    }
}

#[derive(Debug)]
pub(crate) struct TopicTraffic {
    name: Arc<str>,
    stripes: [Traffic; STRIPE_COUNT],
    registry: Arc<TopicRegistry>,
}

/// State shared by all topics.
#[derive(Debug, Default)]
struct TopicRegistry {
    hosted: Mutex<BTreeMap<Arc<str>, Weak<TopicTraffic>>>,
    /// The totals of topics that are no longer hosted here.
    removed_totals: Traffic,
}

impl TopicTraffic {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn sum(&self, field: CounterSelector) -> u64 {
        self.stripes.iter().map(|stripe| field(stripe).get()).sum()
    }
}

impl Drop for TopicTraffic {
    fn drop(&mut self) {
        for field in ALL_COUNTERS {
            field(&self.registry.removed_totals).add(self.sum(field));
        }
        let mut hosted = self.registry.hosted.lock().expect("no panic while held");
        // A new topic may have reused the name.
        let is_dropped = |topic: &Weak<TopicTraffic>| topic.strong_count() == 0;
        if hosted.get(&self.name).is_some_and(is_dropped) {
            hosted.remove(&self.name);
        }
    }
}

/// A partition's handle to its topic's counters.
#[derive(Clone)]
pub struct PartitionTraffic {
    topic: Arc<TopicTraffic>,
    stripe: usize,
}

impl Deref for PartitionTraffic {
    type Target = Traffic;

    fn deref(&self) -> &Traffic {
        &self.topic.stripes[self.stripe]
    }
}

impl fmt::Debug for PartitionTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

/// Traffic by topic and in total. A topic is removed with its last local partition, but stays in the totals.
#[derive(Debug, Default)]
pub struct TopicCounts {
    registry: Arc<TopicRegistry>,
    reported_totals: Traffic,
}

impl TopicCounts {
    /// Returns the counters for a partition to use while it is hosted here.
    pub fn for_partition(&self, topic: &str, partition: i32) -> PartitionTraffic {
        let mut hosted = self.registry.hosted.lock().expect("no panic while held");
        let existing = hosted.get(topic).and_then(Weak::upgrade);
        let topic = existing.unwrap_or_else(|| {
            let new = Arc::new(TopicTraffic {
                name: topic.into(),
                stripes: Default::default(),
                registry: self.registry.clone(),
            });
            hosted.insert(new.name.clone(), Arc::downgrade(&new));
            new
        });
        PartitionTraffic {
            topic,
            stripe: partition as usize % STRIPE_COUNT,
        }
    }

    /// Every topic with a partition here, by name.
    pub(crate) fn all(&self) -> Vec<Arc<TopicTraffic>> {
        let hosted = self.registry.hosted.lock().expect("no panic while held");
        hosted.values().filter_map(Weak::upgrade).collect()
    }

    /// The sum over these topics and those that are no longer hosted here.
    pub(crate) fn total(&self, field: CounterSelector, topics: &[Arc<TopicTraffic>]) -> u64 {
        let hosted: u64 = topics.iter().map(|topic| topic.sum(field)).sum();
        field(&self.reported_totals).raise(hosted + field(&self.registry.removed_totals).get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_include_deleted_topics() {
        let counts = TopicCounts::default();
        let first = counts.for_partition("a", 0);
        let second = counts.for_partition("a", 5);
        first.record_append(3, 100);
        second.record_append(1, 50);
        second.replicated_out.add(50);
        counts
            .for_partition("b", 0)
            .record_failed_append(ErrorCode::InvalidRecord, 0);
        let total = |field| counts.total(field, &counts.all());
        let hosted = counts.all();
        assert!(
            hosted.iter().map(|topic| topic.name()).eq(["a"]),
            "b is gone"
        );
        assert_eq!(hosted[0].sum(|t| &t.bytes_in), 150);
        drop((first, second, hosted));
        assert_eq!(counts.all().len(), 0);
        assert_eq!(total(|t| &t.messages_in), 4);
        assert_eq!(total(|t| &t.replicated_out), 50);
        assert_eq!(total(|t| &t.produces), 3);
        assert_eq!(total(|t| &t.failed_produces), 1);
    }
}
