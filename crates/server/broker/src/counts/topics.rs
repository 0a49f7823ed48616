//! What comes and goes by topic.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, Weak};

use milena_base::ErrorCode;
use milena_metrics::Counter;

/// A topic's partitions count into different ones, so that cores seldom wait for each other.
const STRIPES: usize = 4;

/// Refusals after which Kafka does not call a produce or a fetch failed: the client looks elsewhere, or sends something else.
const ORDINARY: &[ErrorCode] = &[
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::MessageTooLarge,
    ErrorCode::RecordListTooLarge,
    ErrorCode::CorruptMessage,
    ErrorCode::KafkaStorageError,
    ErrorCode::OffsetOutOfRange,
];

/// What came and went. It fills a line of the processor's cache.
#[repr(align(64))]
#[derive(Debug, Default)]
pub struct Traffic {
    pub bytes_in: Counter,
    pub messages_in: Counter,
    pub bytes_rejected: Counter,
    /// Appends as leader, also those that were refused.
    pub produces: Counter,
    pub failed_produces: Counter,
    /// To consumers.
    pub bytes_out: Counter,
    /// Requests that looked at a partition, also those of followers.
    pub fetches: Counter,
    pub failed_fetches: Counter,
}

/// One of the counters of [`Traffic`].
pub(crate) type Field = fn(&Traffic) -> &Counter;

const FIELDS: [Field; 8] = [
    |t| &t.bytes_in,
    |t| &t.messages_in,
    |t| &t.bytes_rejected,
    |t| &t.produces,
    |t| &t.failed_produces,
    |t| &t.bytes_out,
    |t| &t.fetches,
    |t| &t.failed_fetches,
];

impl Traffic {
    pub fn appended(&self, records: u64, bytes: usize) {
        self.produces.one();
        self.messages_in.add(records);
        self.bytes_in.add(bytes as u64);
    }

    /// An append was refused; `bytes` is 0 where that is not known.
    pub fn not_appended(&self, code: ErrorCode, bytes: usize) {
        self.produces.one();
        if matches!(
            code,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge
        ) {
            self.bytes_rejected.add(bytes as u64);
        }
        if !ORDINARY.contains(&code) {
            self.failed_produces.one();
        }
    }

    pub fn not_fetched(&self, code: ErrorCode) {
        if !ORDINARY.contains(&code) {
            self.failed_fetches.one();
        }
    }
}

#[derive(Debug)]
pub(crate) struct Topic {
    name: Arc<str>,
    stripes: [Traffic; STRIPES],
    shared: Arc<Shared>,
}

/// What topics share.
#[derive(Debug, Default)]
struct Shared {
    here: Mutex<BTreeMap<Arc<str>, Weak<Topic>>>,
    /// What those have left that are here no more.
    gone: Traffic,
}

impl Topic {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn sum(&self, field: Field) -> u64 {
        self.stripes.iter().map(|one| field(one).get()).sum()
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        for field in FIELDS {
            field(&self.shared.gone).add(self.sum(field));
        }
        let mut here = self.shared.here.lock().expect("no panic while held");
        // A new one may have the name by now.
        let is_gone = |topic: &Weak<Topic>| topic.strong_count() == 0;
        if here.get(&self.name).is_some_and(is_gone) {
            here.remove(&self.name);
        }
    }
}

/// Where a partition counts.
#[derive(Clone)]
pub struct OfPartition {
    topic: Arc<Topic>,
    stripe: usize,
}

impl Deref for OfPartition {
    type Target = Traffic;

    fn deref(&self) -> &Traffic {
        &self.topic.stripes[self.stripe]
    }
}

impl fmt::Debug for OfPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

/// What came and went, by topic and in all. A topic is forgotten with its last partition on this broker; the sums stay.
#[derive(Debug, Default)]
pub struct TopicCounts {
    shared: Arc<Shared>,
    shown: Traffic,
    /// Bytes that this broker copied from others.
    pub(crate) replicated_in: Counter,
    /// Bytes that others copied from this broker.
    pub(crate) replicated_out: Counter,
}

impl TopicCounts {
    /// Where a partition counts as long as it is here.
    pub fn of(&self, topic: &str, partition: i32) -> OfPartition {
        let mut here = self.shared.here.lock().expect("no panic while held");
        let known = here.get(topic).and_then(Weak::upgrade);
        let topic = known.unwrap_or_else(|| {
            let new = Arc::new(Topic {
                name: topic.into(),
                stripes: Default::default(),
                shared: self.shared.clone(),
            });
            here.insert(new.name.clone(), Arc::downgrade(&new));
            new
        });
        OfPartition {
            topic,
            stripe: partition as usize % STRIPES,
        }
    }

    /// Every topic with a partition here, by name.
    pub(crate) fn all(&self) -> Vec<Arc<Topic>> {
        let here = self.shared.here.lock().expect("no panic while held");
        here.values().filter_map(Weak::upgrade).collect()
    }

    /// The sum over these topics, and those that are here no more.
    pub(crate) fn total(&self, field: Field, topics: &[Arc<Topic>]) -> u64 {
        let here: u64 = topics.iter().map(|topic| topic.sum(field)).sum();
        field(&self.shown).raise(here + field(&self.shared.gone).get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sums_keep_what_a_deleted_topic_had() {
        let counts = TopicCounts::default();
        let (first, second) = (counts.of("a", 0), counts.of("a", 5));
        first.appended(3, 100);
        second.appended(1, 50);
        counts.of("b", 0).not_appended(ErrorCode::InvalidRecord, 0);
        let total = |field| counts.total(field, &counts.all());
        let here = counts.all();
        assert!(here.iter().map(|topic| topic.name()).eq(["a"]), "b is gone");
        assert_eq!(here[0].sum(|t| &t.bytes_in), 150);
        drop((first, second, here));
        assert_eq!(counts.all().len(), 0);
        assert_eq!(total(|t| &t.messages_in), 4);
        assert_eq!(total(|t| &t.produces), 3);
        assert_eq!(total(|t| &t.failed_produces), 1);
    }
}
