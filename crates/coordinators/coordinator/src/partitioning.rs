//! The partition of an internal topic that has the records of a group or transactional id, and its owner.

/// One of several owners, such as threads, that divide partitions between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub index: usize,
    pub count: usize,
}

impl Owner {
    /// The owner of all partitions.
    pub const SINGLE_OWNER: Owner = Owner { index: 0, count: 1 };
}

/// The index of a partition's owner. Each run of `count` partitions is spread over all owners, starting at a different
/// one (Fibonacci hashing). The plain remainder would leave owners idle, because a broker typically leads every n-th
/// partition.
pub fn owner_of(partition: i32, count: usize) -> usize {
    let partition = u64::from(partition.unsigned_abs());
    let count = count.max(1) as u64;
    let fraction = ((partition / count) as u32).wrapping_mul(0x9E37_79B9);
    let first = (u64::from(fraction) * count) >> 32;
    ((partition + first) % count) as usize
}

/// Java's `String.hashCode` of a group or transactional id, without its sign, modulo the number of partitions.
pub fn partition_for(id: &str, partitions: i32) -> i32 {
    let hash = milena_base::java::string_hash(id);
    // As in Kafka, `i32::MIN`, which has no absolute value, maps to 0.
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expected values are `Utils.abs(id.hashCode()) % 50` of a JVM.
    #[test]
    fn groups_map_to_the_same_partitions_as_in_kafka() {
        for (group, partition) in EXPECTED_PARTITIONS {
            assert_eq!(partition_for(group, 50), *partition, "{group:?}");
        }
    }

    #[test]
    fn every_owner_gets_some_of_the_partitions_that_a_broker_leads() {
        for count in 1..=4 {
            for brokers in 1..=4 {
                for first in 0..brokers {
                    let partitions = (first..50).step_by(brokers as usize);
                    let mut owners: Vec<_> = partitions.map(|p| owner_of(p, count)).collect();
                    owners.sort_unstable();
                    owners.dedup();
                    assert!(owners.into_iter().eq(0..count), "{count} {brokers} {first}");
                }
            }
        }
    }

    const EXPECTED_PARTITIONS: &[(&str, i32)] = &[
        ("", 0),
        ("g", 3),
        ("group", 47),
        ("console-consumer-12345", 6),
        ("my-group", 12),
        ("été", 42),
        ("😀", 49),
        ("polygenelubricants", 0),
        ("connect-cluster", 13),
    ];
}
