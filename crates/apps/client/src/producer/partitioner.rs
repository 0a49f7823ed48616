//! Chooses the partition of a record: by the hash of its key, or, without a key, one partition until a batch is full and then another one
//! (KIP-794).

use std::collections::BTreeMap;

use milena_base::{Prng, murmur2};
use milena_protocol::Str;

/// Remembers the current partition for records without a key.
#[derive(Debug, Default)]
pub struct Partitioner {
    sticky: BTreeMap<Str, Sticky>,
}

#[derive(Debug)]
struct Sticky {
    partition: i32,
    bytes: usize,
}

impl Partitioner {
    /// The partition of a keyed record: Kafka's `toPositive(murmur2(key)) % partitions`.
    pub fn for_key(key: &[u8], partitions: i32) -> i32 {
        (murmur2(key) & 0x7fff_ffff) % partitions
    }

    /// The partition of a record without a key; `available` are those with a leader.
    pub fn without_key(
        &mut self,
        topic: &Str,
        available: &[i32],
        bytes: usize,
        batch_bytes: usize,
        random: &mut Prng,
    ) -> i32 {
        let stays = |sticky: &&mut Sticky| {
            sticky.bytes < batch_bytes.max(1) && available.contains(&sticky.partition)
        };
        if let Some(sticky) = self.sticky.get_mut(topic).filter(stays) {
            sticky.bytes += bytes;
            return sticky.partition;
        }
        let before = self.sticky.get(topic).map(|sticky| sticky.partition);
        let others = available.iter().filter(|p| Some(**p) != before);
        let others: Vec<i32> = others.copied().collect();
        let candidates = if others.is_empty() {
            available
        } else {
            &others
        };
        let partition = candidates[random.below(candidates.len() as u64) as usize];
        let sticky = Sticky { partition, bytes };
        self.sticky.insert(topic.clone(), sticky);
        partition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_key_fill_one_partition_after_the_other() {
        let mut partitioner = Partitioner::default();
        let mut random = Prng::new(7);
        let mut next = |available: &[i32]| {
            partitioner.without_key(&"t".into(), available, 50, 100, &mut random)
        };
        let first = next(&[0, 1, 2]);
        assert_eq!(next(&[0, 1, 2]), first);
        assert_ne!(next(&[0, 1, 2]), first);
        assert_eq!(next(&[5]), 5);
    }
}
