//! Copies of a lock or counter in separate cache lines, so that requests for different partitions or connections
//! rarely use the same one.

use milena_base::TopicIdPartition;

pub(crate) const STRIPES: usize = 32;

/// Processors fetch cache lines in pairs.
#[repr(align(128))]
#[derive(Debug, Default)]
struct Padded<T>(T);

/// A fixed number of values, of which a key selects one.
#[derive(Debug)]
pub struct Stripes<T>(Box<[Padded<T>]>);

impl<T: Default> Default for Stripes<T> {
    fn default() -> Stripes<T> {
        Stripes((0..STRIPES).map(|_| Padded::default()).collect())
    }
}

impl<T> Stripes<T> {
    /// The stripe of a key. Consecutive keys have different stripes.
    pub fn of(&self, key: u64) -> &T {
        &self.0[key as usize % STRIPES].0
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
    }
}

/// The stripe key of a partition. Topic ids are random.
pub(crate) fn key_of(id: TopicIdPartition) -> u64 {
    u64::from(id.topic_id.0[15]) + u64::from(id.partition.unsigned_abs())
}
