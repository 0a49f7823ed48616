//! Merges the topics that were rejected early with the group's results.

use std::collections::BTreeMap;

/// Appends `results` to `rejected`. If a topic's key occurs again, `combine` adds it to the first topic with that key.
pub(super) fn merge_topics<T, K: Ord>(
    rejected: Vec<T>,
    results: Vec<T>,
    key: impl Fn(&T) -> K,
    combine: impl Fn(&mut T, T),
) -> Vec<T> {
    let mut merged = Vec::new();
    let mut indexes = BTreeMap::new();
    for topic in rejected.into_iter().chain(results) {
        let index = *indexes.entry(key(&topic)).or_insert(merged.len());
        match merged.get_mut(index) {
            Some(first) => combine(first, topic),
            None => merged.push(topic),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn topics_keep_their_order_and_each_is_looked_up_once() {
        let lookups = Cell::new(0);
        let key = |topic: &(i32, i32)| {
            lookups.set(lookups.get() + 1);
            topic.0
        };
        let rejected = vec![(3, 1), (1, 1)];
        let results = vec![(2, 1), (1, 1), (2, 1), (0, 1)];
        let merged = merge_topics(rejected, results, key, |first, other| first.1 += other.1);
        assert_eq!(merged, [(3, 1), (1, 2), (2, 2), (0, 1)]);
        assert_eq!(lookups.get(), 6);
    }
}
