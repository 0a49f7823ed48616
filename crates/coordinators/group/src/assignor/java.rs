//! Reproduces the iteration order of Java's hash maps for topic ids, and of Kafka's `TimelineHashMap` for members.

use milena_base::Uuid;
pub(crate) use milena_base::java::{DEFAULT_CAPACITY, in_order, string_hash};
use milena_protocol::Str;

/// The initial table size of Kafka's map.
const TABLE_SLOTS_MIN: usize = 2;
/// 2⁶⁴ divided by the golden ratio, as a signed value.
const FIBONACCI_HASH_MULTIPLIER: i64 = -7_046_029_254_386_353_131;

/// `Uuid.hashCode()` of Kafka.
pub(crate) fn uuid_hash(id: Uuid) -> i32 {
    let (high, low) = signed_halves(id);
    let mixed = high ^ low;
    ((mixed >> 32) as i32) ^ (mixed as i32)
}

/// Both halves, signed, as Kafka compares ids.
pub(crate) fn signed_halves(id: Uuid) -> (i64, i64) {
    let bits = u128::from_be_bytes(id.0);
    ((bits >> 64) as i64, bits as i64)
}

/// Fibonacci hashing: the highest bits are a name's slot in a `TimelineHashMap` of any size. So names sorted by this are
/// in its order, except for those that share a slot.
pub(crate) fn timeline_hash(name: &str) -> u64 {
    i64::from(string_hash(name)).wrapping_mul(FIBONACCI_HASH_MULTIPLIER) as u64
}

/// Names in the iteration order of Kafka's `TimelineHashMap`: by slot, and newest first within a slot. The table grows
/// but never shrinks.
#[derive(Clone, Debug)]
pub(crate) struct TimelineHashMapOrder {
    slots: Vec<Vec<Str>>,
    len: usize,
}

impl Default for TimelineHashMapOrder {
    fn default() -> TimelineHashMapOrder {
        TimelineHashMapOrder {
            slots: vec![Vec::new(); TABLE_SLOTS_MIN],
            len: 0,
        }
    }
}

impl TimelineHashMapOrder {
    /// Whether the table grows on the next insertion, even if the name is already present.
    pub(crate) fn grows_on_next_insert(&self) -> bool {
        (self.len + 1) * 3 > self.slots.len() * 4
    }

    /// Inserts a name. An existing name keeps its position.
    pub(crate) fn insert(&mut self, name: &Str) {
        if self.grows_on_next_insert() {
            let slots = self.slots.len() * 2;
            let before = std::mem::replace(&mut self.slots, vec![Vec::new(); slots]);
            for name in before.into_iter().flatten() {
                let slot = self.slot_index(&name);
                self.slots[slot].push(name);
            }
        }
        let slot = self.slot_index(name);
        if !self.slots[slot].contains(name) {
            self.slots[slot].push(name.clone());
            self.len += 1;
        }
    }

    pub(crate) fn remove(&mut self, name: &Str) {
        let slot = self.slot_index(name);
        let before = self.slots[slot].len();
        self.slots[slot].retain(|other| other != name);
        self.len -= before - self.slots[slot].len();
    }

    fn slot_index(&self, name: &str) -> usize {
        (timeline_hash(name) >> (64 - self.slots.len().trailing_zeros())) as usize
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Str> {
        self.slots.iter().flat_map(|slot| slot.iter().rev())
    }
}

/// A key of the emulated Java `HashMap`.
pub(crate) trait JavaHashKey: Copy + Eq {
    fn hash(self) -> i32;
}

impl JavaHashKey for i32 {
    fn hash(self) -> i32 {
        self
    }
}

/// Kafka's record `TopicIdPartition`.
impl JavaHashKey for (Uuid, i32) {
    fn hash(self) -> i32 {
        uuid_hash(self.0).wrapping_mul(31).wrapping_add(self.1)
    }
}

/// A Java `HashMap`: iterates by bin, and within a bin in insertion order.
pub(crate) struct JavaHashMap<K, V> {
    bins: Vec<Vec<(K, V)>>,
    len: usize,
}

impl<K, V> Default for JavaHashMap<K, V> {
    fn default() -> JavaHashMap<K, V> {
        JavaHashMap::with_table_size(DEFAULT_CAPACITY)
    }
}

impl<K, V> JavaHashMap<K, V> {
    fn with_table_size(slots: usize) -> JavaHashMap<K, V> {
        let mut bins = Vec::new();
        bins.resize_with(slots, Vec::new);
        JavaHashMap { bins, len: 0 }
    }

    /// Sizes the map for `len` entries, as Kafka's assignors do.
    pub(crate) fn with_capacity(len: usize) -> JavaHashMap<K, V> {
        let capacity = ((len + 1) as f32 / 0.75 + 1.0) as usize;
        JavaHashMap::with_table_size(capacity.next_power_of_two())
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

impl<K: JavaHashKey, V: Default> JavaHashMap<K, V> {
    fn bin_index(&self, key: K) -> usize {
        let hash = key.hash() as u32;
        (hash ^ (hash >> 16)) as usize & (self.bins.len() - 1)
    }

    /// Returns the value of a key, inserting it if it is missing.
    pub(crate) fn entry(&mut self, key: K) -> &mut V {
        let mut bin = self.bin_index(key);
        let index = self.bins[bin].iter().position(|(other, _)| *other == key);
        let index = index.unwrap_or_else(|| {
            self.bins[bin].push((key, V::default()));
            self.len += 1;
            if self.len > self.bins.len() * 3 / 4 {
                let larger = JavaHashMap::with_table_size(self.bins.len() * 2);
                let before = std::mem::replace(self, larger);
                self.len = before.len;
                for (key, value) in before.bins.into_iter().flatten() {
                    let bin = self.bin_index(key);
                    self.bins[bin].push((key, value));
                }
                bin = self.bin_index(key);
            }
            let mut keys = self.bins[bin].iter();
            keys.position(|(other, _)| *other == key)
                .expect("it was put in")
        });
        &mut self.bins[bin][index].1
    }

    pub(crate) fn remove(&mut self, key: K) {
        let bin = self.bin_index(key);
        let before = self.bins[bin].len();
        self.bins[bin].retain(|(other, _)| *other != key);
        self.len -= before - self.bins[bin].len();
    }

    /// The keys in Java's iteration order.
    pub(crate) fn keys(&self) -> Vec<K> {
        self.bins.iter().flatten().map(|(key, _)| *key).collect()
    }
}
