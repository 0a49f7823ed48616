//! Removes repeated entries from requests that describe something. An entry takes a few bytes and its description can
//! take kilobytes, so a request that repeats one would get a response of gigabytes. Clients find results by name, so they
//! need each only once.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

/// Keeps the first entry with each key, in the order of the request.
#[expect(clippy::disallowed_types, reason = "the set is never iterated")]
pub(super) fn remove_repeats<T, K: Eq + Hash>(entries: &mut Vec<T>, key: impl Fn(&T) -> K) {
    // Names often have long common prefixes, which make the comparisons of a tree expensive.
    let mut seen = std::collections::HashSet::with_capacity(entries.len());
    entries.retain(|entry| seen.insert(key(entry)));
}

/// The partitions that a request has named so far. `T` identifies a topic, which can have several entries.
#[derive(Default)]
pub(super) struct SeenPartitions<T>(BTreeMap<T, BTreeSet<i32>>);

impl<T: Ord> SeenPartitions<T> {
    pub(super) fn remove_repeats(&mut self, topic: T, partitions: &mut Vec<i32>) {
        let seen = self.0.entry(topic).or_default();
        partitions.retain(|partition| seen.insert(*partition));
    }
}
