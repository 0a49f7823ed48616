//! Merges the topics that were rejected early with the group's results.

use std::collections::BTreeMap;

/// Appends `results` to `refused`. If a topic's key is already there, `join` adds it to the first topic with that key.
pub(super) fn merge_topics<T, K: Ord>(
    mut refused: Vec<T>,
    results: Vec<T>,
    key: impl Fn(&T) -> K,
    join: impl Fn(&mut T, T),
) -> Vec<T> {
    let mut places = BTreeMap::new();
    for (place, topic) in refused.iter().enumerate() {
        places.entry(key(topic)).or_insert(place);
    }
    for topic in results {
        let place = *places.entry(key(&topic)).or_insert(refused.len());
        match refused.get_mut(place) {
            Some(first) => join(first, topic),
            None => refused.push(topic),
        }
    }
    refused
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
        let refused = vec![(3, 1), (1, 1)];
        let results = vec![(2, 1), (1, 1), (2, 1), (0, 1)];
        let merged = merge_topics(refused, results, key, |first, other| first.1 += other.1);
        assert_eq!(merged, [(3, 1), (1, 2), (2, 2), (0, 1)]);
        assert_eq!(lookups.get(), 6);
    }
}
