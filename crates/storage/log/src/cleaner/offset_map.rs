//! The map from each key to its newest offset. It has a fixed size of 24 bytes for each key, as Kafka's
//! `SkimpyOffsetMap`.
//!
//! A key is stored as 128 bits of a SHA-256 over a secret and the key, so no client can choose two keys with the same
//! hash. Kafka uses MD5, with which a client can make the cleaner remove another key's record.

use milena_base::Offset;
use milena_records::{Field, Piece, RecordError, RecordOutline, Scan};
use sha2::{Digest, Sha256};

const HASH_BYTES: usize = 16;
const ENTRY_BYTES: usize = HASH_BYTES + 8;
/// The first slots to try come from the hash. After these, the search uses linear probing.
const HASHED_PROBES: usize = HASH_BYTES / 4;

pub(super) type HashSecret = [u8; 16];

type KeyHash = [u8; HASH_BYTES];

/// A record, and the hash of its key unless that is null.
pub(super) type Keyed = (RecordOutline, Option<KeyHash>);

pub(super) struct OffsetMap {
    secret: HashSecret,
    /// The slots, each with a hash and an offset plus one. Zeros mean an empty slot.
    table: Vec<u8>,
    slots: usize,
    entries: usize,
    entries_max: usize,
    /// The map has all records up to this offset; −1 for none.
    latest: Offset,
}

impl OffsetMap {
    /// A map of at most `bytes_max` bytes, of which `load_factor` can be used. It is smaller if there are only a few
    /// `offsets` to read. It has room for at least one key.
    pub(super) fn new(
        secret: HashSecret,
        bytes_max: u64,
        load_factor: f64,
        offsets: u64,
    ) -> OffsetMap {
        let load_factor = load_factor.clamp(f64::EPSILON, 1.0);
        let slots_max = (bytes_max / ENTRY_BYTES as u64).clamp(1, u64::from(u32::MAX));
        let entries_max = ((slots_max as f64 * load_factor) as u64).max(1);
        let slots_needed = (offsets.min(entries_max) as f64 / load_factor) as u64 + 1;
        let slots = slots_needed.min(slots_max) as usize;
        OffsetMap {
            secret,
            table: vec![0; slots * ENTRY_BYTES],
            slots,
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

    pub(super) fn latest(&self) -> Offset {
        self.latest
    }

    pub(super) fn set_latest(&mut self, offset: Offset) {
        self.latest = offset;
    }

    /// Stores the newest offset of a key. The map must not be full.
    pub(super) fn put(&mut self, hash: KeyHash, offset: Offset) {
        debug_assert!(!self.is_full());
        let Some(slot) = self.find(&hash) else {
            unreachable!("a map that is not full has a place");
        };
        let position = slot * ENTRY_BYTES;
        if self.offset_at(slot).is_none() {
            self.entries += 1;
            self.table[position..position + HASH_BYTES].copy_from_slice(&hash);
        }
        let stored = (offset.0 + 1).to_be_bytes();
        self.table[position + HASH_BYTES..position + ENTRY_BYTES].copy_from_slice(&stored);
        self.latest = offset;
    }

    /// The newest offset of a key, if the map has the key.
    pub(super) fn get(&self, hash: KeyHash) -> Option<Offset> {
        self.find(&hash).and_then(|slot| self.offset_at(slot))
    }

    /// Reads the next record. Its key is hashed piece by piece, because it may be huge after decompression.
    pub(super) fn next_keyed(&self, scan: &mut Scan) -> Result<Option<Keyed>, RecordError> {
        let mut digest = Sha256::new_with_prefix(self.secret);
        let record = scan.next_with(|piece| {
            if let Piece::Bytes(Field::Key, bytes) = piece {
                digest.update(bytes);
            }
        });
        let hash = || *digest.finalize().first_chunk().expect("32 bytes");
        Ok(record
            .transpose()?
            .map(|record| (record, (record.key_bytes >= 0).then(hash))))
    }

    /// The slot that holds this hash, or an empty slot for it. `None` if there is neither.
    fn find(&self, hash: &[u8; HASH_BYTES]) -> Option<usize> {
        let (words, _) = hash.as_chunks::<4>();
        let words: [usize; HASHED_PROBES] =
            std::array::from_fn(|index| u32::from_be_bytes(words[index]) as usize % self.slots);
        let last = words[HASHED_PROBES - 1];
        let further = (1..self.slots).map(|step| (last + step) % self.slots);
        let mut probes = words.into_iter().chain(further);
        probes.find(|slot| {
            let position = slot * ENTRY_BYTES;
            self.table[position..position + HASH_BYTES] == *hash || self.offset_at(*slot).is_none()
        })
    }

    fn offset_at(&self, slot: usize) -> Option<Offset> {
        let at = slot * ENTRY_BYTES + HASH_BYTES;
        let mut stored = [0; 8];
        stored.copy_from_slice(&self.table[at..at + 8]);
        let stored = i64::from_be_bytes(stored);
        (stored > 0).then(|| Offset(stored - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(key: u32) -> KeyHash {
        *Sha256::digest(key.to_be_bytes()).first_chunk().unwrap()
    }

    #[test]
    fn the_offset_map_has_the_newest_offset_of_each_key_until_it_is_full() {
        // The map has a hundred slots and uses all of them.
        let mut map = OffsetMap::new([7; 16], 100 * 24 + 23, 1.0, 1_000_000);
        let mut offset = 0;
        for key in 0..100u32 {
            for _ in 0..3 {
                if !map.is_full() {
                    map.put(hash(key), Offset(offset));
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
        let map = OffsetMap::new([0; 16], 128 << 20, 0.9, 9);
        assert!(map.table.len() <= 11 * ENTRY_BYTES, "{}", map.table.len());
        let smallest = OffsetMap::new([0; 16], 0, 0.5, 9);
        assert!(!smallest.is_full());
    }
}
