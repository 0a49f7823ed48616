//! Keeps an idempotent producer's batches in order when this broker becomes the leader between two of them
//! (KAFKA-15591).
//!
//! A producer can learn of a new partition or leader before that leader does. Its first batch is then rejected. If the
//! log has no state of the producer, the second batch may begin with any sequence number, so it would be appended, and
//! every retry of the first would be out of order. If the log has that state, the second batch is out of order itself.
//! librdkafka then begins a new producer epoch, in which its retries are stored again.
//!
//! So a batch gets a retriable error if this broker has just rejected an earlier one. `rejected.rs` in `replica` covers
//! the batches that were rejected by a leader, or by another broker.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{Instant, TOPIC_NAME_LENGTH_MAX, Uuid};
use milena_protocol::Str;
use milena_records::{BatchHeader, sequence_distance};

/// Batches in flight arrive within this time, which is the default `request.timeout.ms`.
const EXPIRY: Duration = Duration::from_secs(30);
/// Every idempotent produce checks its entry for a while after a leader change, so they must not share one lock.
const SHARDS: usize = 32;
/// The number of pairs of a producer and a partition that each shard tracks.
const ENTRIES_MAX: usize = 1000;

/// A partition as a request names it: by the topic's id or by its name, since this broker may know neither.
#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub topic_id: Uuid,
    pub topic: &'a Str,
    pub partition: i32,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    producer_id: i64,
    partition: i32,
    topic_id: Uuid,
    topic: Str,
}

impl Key {
    fn new(to: Destination<'_>, header: &BatchHeader) -> Key {
        Key {
            producer_id: header.producer_id(),
            partition: to.partition,
            topic_id: to.topic_id,
            topic: to.topic.detached(),
        }
    }
}

struct Rejection {
    producer_epoch: i16,
    sequence: i32,
    until: Instant,
}

impl Rejection {
    /// Producers retry in order. A batch that is sent again therefore has no rejected predecessor left, even if that
    /// went to another broker or was abandoned.
    fn precedes(&self, header: &BatchHeader, now: Instant) -> bool {
        self.producer_epoch == header.producer_epoch()
            && now < self.until
            && sequence_distance(self.sequence, header.base_sequence()).is_some()
    }
}

/// The last batch of each producer and partition that was rejected because this broker was not its leader.
#[derive(Default)]
pub(crate) struct MisroutedBatches {
    shards: [Shard; SHARDS],
}

impl MisroutedBatches {
    fn shard(&self, to: Destination<'_>, header: &BatchHeader) -> &Shard {
        let sum = header.producer_id().wrapping_add(to.partition.into());
        &self.shards[sum as usize % SHARDS]
    }

    pub fn insert(&self, to: Destination<'_>, header: &BatchHeader, now: Instant) {
        self.shard(to, header).insert(to, header, now);
    }

    /// Forgets the producer's rejected batch, and returns whether this one would overtake it.
    pub fn take_predecessor(
        &self,
        to: Destination<'_>,
        header: &BatchHeader,
        now: Instant,
    ) -> bool {
        self.shard(to, header).take_predecessor(to, header, now)
    }
}

#[derive(Default)]
struct Shard {
    rejections: Mutex<BTreeMap<Key, Rejection>>,
    /// When the last entry expires, in nanoseconds. After that, a produce request takes no lock here.
    until: AtomicU64,
}

impl Shard {
    fn rejections(&self) -> MutexGuard<'_, BTreeMap<Key, Rejection>> {
        self.rejections.lock().expect("no panic while held")
    }

    fn insert(&self, to: Destination<'_>, header: &BatchHeader, now: Instant) {
        if !header.has_producer_id() || to.topic.len() > TOPIC_NAME_LENGTH_MAX {
            return;
        }
        let until = now + EXPIRY;
        let mut rejections = self.rejections();
        if self.until.fetch_max(until.0, Ordering::Relaxed) <= now.0 {
            rejections.clear();
        }
        let key = Key::new(to, header);
        if rejections.len() >= ENTRIES_MAX && !rejections.contains_key(&key) {
            // The producer with the lowest id is the most likely one to be known to its logs.
            rejections.pop_first();
        }
        let rejection = Rejection {
            producer_epoch: header.producer_epoch(),
            sequence: header.base_sequence(),
            until,
        };
        rejections.insert(key, rejection);
    }

    fn take_predecessor(&self, to: Destination<'_>, header: &BatchHeader, now: Instant) -> bool {
        if self.until.load(Ordering::Relaxed) <= now.0 || !header.has_producer_id() {
            return false;
        }
        let key = Key::new(to, header);
        let rejection = self.rejections().remove(&key);
        rejection.is_some_and(|rejection| rejection.precedes(header, now))
    }
}
