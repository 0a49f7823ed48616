//! A map that evicts unused entries.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::Instant;

/// A map with two generations. An accessed entry moves to the young generation, and the old one is dropped as a whole,
/// so eviction never scans.
#[derive(Debug)]
pub struct ExpiringMap<K, V> {
    young: BTreeMap<K, V>,
    old: BTreeMap<K, V>,
    rotated_at: Instant,
    retention: Duration,
    capacity: usize,
}

impl<K: Clone + Ord, V: Default> ExpiringMap<K, V> {
    /// `retention` is the minimum retention of a value. If there are more than `capacity` values, the least recently used are
    /// evicted earlier.
    pub fn new(retention: Duration, capacity: usize) -> ExpiringMap<K, V> {
        ExpiringMap {
            young: BTreeMap::new(),
            old: BTreeMap::new(),
            rotated_at: Instant::ZERO,
            retention,
            capacity,
        }
    }

    /// Returns the value of a key, inserting a new one if it is missing.
    pub fn get(&mut self, key: &K, now: Instant) -> &mut V {
        self.evict(now);
        if self.young.len() >= self.capacity / 2 && !self.young.contains_key(key) {
            self.rotate(now);
        }
        if !self.young.contains_key(key) {
            let known = self.old.remove_entry(key);
            let (key, value) = known.unwrap_or_else(|| (key.clone(), V::default()));
            self.young.insert(key, value);
        }
        self.young.get_mut(key).expect("it was put there")
    }

    /// Evicts unused entries when due. If it is called periodically, all idle entries are eventually evicted.
    pub fn evict(&mut self, now: Instant) {
        if now.since(self.rotated_at) >= self.retention {
            self.rotate(now);
        }
    }

    fn rotate(&mut self, now: Instant) {
        self.old = std::mem::take(&mut self.young);
        self.rotated_at = now;
    }

    /// All values of both generations.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.young.iter_mut().chain(&mut self.old)
    }

    /// The number of values.
    pub fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
