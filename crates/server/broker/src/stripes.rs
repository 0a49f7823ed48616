//! Copies of a lock or counter in separate cache lines, so that requests for different partitions or connections
//! rarely use the same one.

use std::ops::Deref;
use std::sync::Arc;

use milena_base::TopicIdPartition;

pub(crate) const STRIPE_COUNT: usize = 32;

/// Processors fetch cache lines in pairs.
#[repr(align(128))]
#[derive(Debug, Default)]
struct CachePadded<T>(T);

/// A fixed number of values, of which a key selects one.
#[derive(Debug)]
pub struct Stripes<T>(Box<[CachePadded<T>]>);

impl<T: Default> Default for Stripes<T> {
    fn default() -> Stripes<T> {
        Stripes((0..STRIPE_COUNT).map(|_| CachePadded::default()).collect())
    }
}

impl<T> Stripes<T> {
    /// The stripe of a key. Consecutive keys have different stripes.
    pub fn get(&self, key: u64) -> &T {
        &self.0[key as usize % STRIPE_COUNT].0
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
    }
}

/// A reference to a value of the whole node, with a reference count of its own. Cloning it leaves the value's count,
/// which all threads share, untouched.
#[derive(Debug)]
pub struct StripedArc<T: ?Sized>(Arc<CachePadded<Arc<T>>>);

impl<T: ?Sized> StripedArc<T> {
    pub fn new(value: Arc<T>) -> StripedArc<T> {
        StripedArc(Arc::new(CachePadded(value)))
    }

    /// One reference to the value for each stripe.
    pub(crate) fn stripes(value: Arc<T>) -> Stripes<StripedArc<T>> {
        let stripe = |_| CachePadded(StripedArc::new(Arc::clone(&value)));
        Stripes((0..STRIPE_COUNT).map(stripe).collect())
    }
}

impl<T: ?Sized> Clone for StripedArc<T> {
    fn clone(&self) -> StripedArc<T> {
        StripedArc(Arc::clone(&self.0))
    }
}

impl<T: ?Sized> Deref for StripedArc<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        let CachePadded(value) = &*self.0;
        value
    }
}

/// The stripe key of a partition. Topic ids are random.
pub(crate) fn stripe_key(id: TopicIdPartition) -> u64 {
    u64::from(id.topic_id.0[15]) + u64::from(id.partition.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cloning_a_striped_reference_changes_only_the_count_of_its_stripe() {
        let value = Arc::new(7_u8);
        let stripes = StripedArc::stripes(Arc::clone(&value));
        let clone = stripes.get(1).clone();
        assert_eq!(**clone, 7);
        assert_eq!(Arc::strong_count(&value), 1 + STRIPE_COUNT);
        let count = |key: u64| Arc::strong_count(&stripes.get(key).0);
        assert_eq!([count(0), count(1), count(2)], [1, 2, 1]);
        drop((stripes, clone));
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
