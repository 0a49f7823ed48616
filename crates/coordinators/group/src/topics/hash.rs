//! The metadata hash of a group (KIP-1101), over the id, name, partitions and racks of its subscribed topics. Kafka's
//! brokers also compare the recorded hash, so it must match theirs: XXH3 over hash4j's serialization.

use milena_base::Uuid;
use milena_protocol::Str;
use xxhash_rust::xxh3::xxh3_64;

/// Kafka's version of the scheme.
const HASH_SCHEME_VERSION: u8 = 0;

/// `racks` holds the sorted replica racks of each partition.
pub(crate) fn topic_hash(id: Uuid, name: &str, racks: &[Vec<Str>]) -> u64 {
    let mut bytes = vec![HASH_SCHEME_VERSION];
    for half in [&id.0[..8], &id.0[8..]] {
        bytes.extend(half.iter().rev());
    }
    put_string(&mut bytes, name);
    put_int(&mut bytes, racks.len());
    for (partition, racks) in racks.iter().enumerate() {
        put_int(&mut bytes, partition);
        for rack in racks {
            put_int(&mut bytes, rack.encode_utf16().count());
            put_string(&mut bytes, rack);
        }
    }
    xxh3_64(&bytes)
}

/// Combines topic hashes, which must be sorted by topic name. Returns 0 if there are none.
pub(crate) fn group_hash(topics: impl Iterator<Item = u64>) -> i64 {
    let bytes: Vec<u8> = topics.flat_map(u64::to_le_bytes).collect();
    if bytes.is_empty() {
        0
    } else {
        xxh3_64(&bytes) as i64
    }
}

fn put_int(bytes: &mut Vec<u8>, number: usize) {
    bytes.extend((number as u32).to_le_bytes());
}

/// The UTF-16 code units, followed by their count.
fn put_string(bytes: &mut Vec<u8>, text: &str) {
    let before = bytes.len();
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    let units = (bytes.len() - before) / 2;
    put_int(bytes, units);
}
