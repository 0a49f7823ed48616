//! The map from the hash of each key to its newest offset. It has a fixed size of 24 bytes for each key, as Kafka's
//! `SkimpyOffsetMap`.

use std::hint::black_box;

use milena_base::Offset;

use super::keys::{KeyHash, Keyed};

/// The two words of a hash, and an offset plus one. Zeros mean an empty slot, so a new table needs no initialization.
type Slot = [u64; 3];

pub(super) struct OffsetMap {
    table: Vec<Slot>,
    entries: usize,
    entries_max: usize,
    /// The map has all records up to this offset; −1 for none.
    latest: Offset,
}

impl OffsetMap {
    /// A map of at most `bytes_max` bytes, of which `load_factor` can be used. It is smaller if there are only a few
    /// `offsets` to read. It has room for at least one key.
    pub(super) fn new(bytes_max: u64, load_factor: f64, offsets: u64) -> OffsetMap {
        let load_factor = load_factor.clamp(f64::EPSILON, 1.0);
        let slots_max = (bytes_max / size_of::<Slot>() as u64).clamp(1, u64::from(u32::MAX));
        let entries_max = ((slots_max as f64 * load_factor) as u64).max(1);
        let slots_needed = (offsets.min(entries_max) as f64 / load_factor) as u64 + 1;
        let slots = slots_needed.min(slots_max) as usize;
        OffsetMap {
            table: vec![[0; 3]; slots],
            entries: 0,
            entries_max: entries_max as usize,
            latest: Offset::NONE,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries >= self.entries_max
    }

    pub(super) fn entries(&self) -> usize {
        self.entries
    }

    pub(super) fn slots(&self) -> usize {
        self.table.len()
    }

    pub(super) fn latest(&self) -> Offset {
        self.latest
    }

    pub(super) fn set_latest(&mut self, offset: Offset) {
        self.latest = offset;
    }

    /// Stores the newest offset of a key, and returns the one that it replaces. The map must not be full.
    pub(super) fn put(&mut self, hash: KeyHash, offset: Offset) -> Option<Offset> {
        debug_assert!(!self.is_full());
        let Some(index) = self.find(hash) else {
            unreachable!("a map that is not full has a place");
        };
        let replaced = offset_in(&self.table[index]);
        self.entries += usize::from(replaced.is_none());
        self.table[index] = [hash[0], hash[1], offset.0 as u64 + 1];
        self.latest = offset;
        replaced
    }

    /// The newest offset of a key, if the map has the key.
    pub(super) fn get(&self, hash: KeyHash) -> Option<Offset> {
        offset_in(&self.table[self.find(hash)?])
    }

    /// Loads the first slot of each key into the CPU's cache. Nearly every access to a large map is a cache miss. The
    /// CPU overlaps the misses of this loop, because no branch depends on what it loads.
    pub(super) fn prefetch(&self, records: &[Keyed]) {
        let hashes = records.iter().filter_map(|(_, hash)| *hash);
        let slots = hashes.map(|hash| &self.table[self.hashed_indexes(hash)[0]]);
        // A slot can span two cache lines.
        black_box(slots.fold(0, |sum, slot| sum ^ slot[0] ^ slot[2]));
    }

    /// The index of the slot that holds this hash, or of an empty slot for it. `None` if there is neither.
    fn find(&self, hash: KeyHash) -> Option<usize> {
        let hashed @ [.., last] = self.hashed_indexes(hash);
        let linear = (last + 1..self.table.len()).chain(0..last);
        hashed.into_iter().chain(linear).find(|index| {
            let slot = &self.table[*index];
            slot[..2] == hash || offset_in(slot).is_none()
        })
    }

    /// The first slots to try. Each quarter of the hash is scaled to the table's size, which avoids a division.
    fn hashed_indexes(&self, [first, second]: KeyHash) -> [usize; 4] {
        let parts = [first >> 32, first, second >> 32, second];
        parts.map(|part| ((u64::from(part as u32) * self.table.len() as u64) >> 32) as usize)
    }
}

fn offset_in(slot: &Slot) -> Option<Offset> {
    slot[2].checked_sub(1).map(|offset| Offset(offset as i64))
}

#[cfg(test)]
mod tests {
    use milena_base::Prng;

    use super::*;

    fn hash(key: u32) -> KeyHash {
        let mut prng = Prng::new(key.into());
        [prng.next_u64(), prng.next_u64()]
    }

    #[test]
    fn the_offset_map_has_the_newest_offset_of_each_key_until_it_is_full() {
        // The map has a hundred slots and uses all of them.
        let mut map = OffsetMap::new(100 * 24 + 23, 1.0, 1_000_000);
        let mut offset = 0;
        for key in 0..100u32 {
            for version in 0..3 {
                if !map.is_full() {
                    let replaced = map.put(hash(key), Offset(offset));
                    assert_eq!(replaced, (version > 0).then_some(Offset(offset - 1)));
                    offset += 1;
                }
            }
        }
        assert_eq!(map.entries(), 100);
        assert!(map.is_full());
        for key in 0..99u32 {
            let newest = Offset(i64::from(key) * 3 + 2);
            assert_eq!(map.get(hash(key)), Some(newest));
        }
        assert_eq!(map.get(hash(100)), None);
        assert_eq!(map.latest(), Offset(offset - 1));
    }

    #[test]
    fn a_short_dirty_part_needs_a_small_offset_map() {
        let map = OffsetMap::new(128 << 20, 0.9, 9);
        assert!(map.slots() <= 11, "{}", map.slots());
        let smallest = OffsetMap::new(0, 0.5, 9);
        assert!(!smallest.is_full());
    }
}
