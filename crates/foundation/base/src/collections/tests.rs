//! Compares random operations with the standard library's collections.

use std::collections as model;
use std::fmt::Debug;
use std::ops::Bound;

use super::{BTreeMap, BTreeSet};
use crate::Prng;

/// So large that a leaf has only 32 entries.
type Value = [u64; 31];
const KEYS: u64 = 400;

#[derive(Default)]
struct Maps {
    ours: BTreeMap<u64, Value>,
    model: model::BTreeMap<u64, Value>,
}

/// Evaluates an expression on both collections, and compares the results.
macro_rules! same {
    ($maps:ident, |$map:ident| $expression:expr) => {{
        let $map = &mut $maps.ours;
        let ours = $expression;
        let $map = &mut $maps.model;
        assert_eq!(ours, $expression);
    }};
}

/// Takes items from the ends that the bits of `pattern` select.
fn from_both_ends<T: Debug>(mut items: impl DoubleEndedIterator<Item = T>, pattern: u64) -> Vec<T> {
    let take = |step| match pattern.rotate_left(step) & 1 {
        0 => items.next(),
        _ => items.next_back(),
    };
    (0..).map_while(take).collect()
}

fn range(random: &mut Prng) -> (Bound<u64>, Bound<u64>) {
    let start = random.below(KEYS);
    let end = start + 1 + random.below(KEYS / 3);
    let mut bound = |key| match random.below(5) {
        0 => Bound::Unbounded,
        1 | 2 => Bound::Included(key),
        _ => Bound::Excluded(key),
    };
    (bound(start), bound(end))
}

impl Maps {
    fn add(&mut self, random: &mut Prng) {
        let key = random.below(KEYS);
        let value = [random.below(1000); 31];
        let run = (key..key + 70).map(|key| (key, value));
        match random.below(40) {
            0 => same!(self, |map| {
                map.append(&mut run.clone().rev().collect());
                map.len()
            }),
            1..15 => same!(self, |map| {
                *map.entry(key).and_modify(|it| it[0] += 1).or_insert(value)
            }),
            _ => same!(self, |map| map.insert(key, value)),
        }
    }

    fn remove(&mut self, random: &mut Prng) {
        let key = random.below(KEYS);
        let range = range(random);
        let step = 1 + random.below(9);
        match random.below(40) {
            0 => same!(self, |map| Vec::from_iter(map.split_off(&key))),
            1 => same!(self, |map| {
                *map = map.split_off(&key);
                map.len()
            }),
            2 => same!(self, |map| {
                let mut seen = Vec::new();
                map.retain(|key, _| *seen.push_mut(*key) % step == 0);
                seen
            }),
            3..6 => same!(self, |map| {
                Vec::from_iter(map.extract_if(range, |key, _| key % step != 1).take(90))
            }),
            6..12 => same!(self, |map| map.pop_first()),
            12..16 => same!(self, |map| map.first_entry().map(|it| it.remove_entry())),
            16..20 => same!(self, |map| map.remove_entry(&key)),
            _ => same!(self, |map| map.remove(&key)),
        }
    }

    fn read(&mut self, random: &mut Prng) {
        let key = random.below(KEYS);
        let range = range(random);
        let pattern = random.next_u64() >> random.below(64);
        same!(self, |map| (map.len(), map.iter().skip(3).len()));
        same!(self, |map| (map.get(&key), map.contains_key(&key)));
        same!(self, |map| map.get_mut(&key));
        same!(self, |map| (map.first_key_value(), map.last_key_value()));
        same!(self, |map| (map.keys().last(), map.range(range).last()));
        same!(self, |map| from_both_ends(map.iter(), pattern));
        same!(self, |map| from_both_ends(map.values_mut(), !pattern));
        same!(self, |map| from_both_ends(map.range(range), pattern));
        same!(self, |map| from_both_ends(map.range_mut(range), !pattern));
        same!(self, |map| from_both_ends(map.clone().into_keys(), pattern));
    }
}

#[test]
fn a_map_behaves_like_the_standard_one() {
    let mut random = Prng::new(1);
    let mut maps = Maps::default();
    let mut leaf_counts = model::BTreeSet::new();
    for round in 0..40 {
        for _ in 0..300 {
            if random.chance(round % 5, 4) {
                maps.add(&mut random);
            } else {
                maps.remove(&mut random);
            }
            maps.read(&mut random);
            leaf_counts.insert(maps.ours.leaves.as_slice().len());
        }
        same!(maps, |map| format!("{map:?}"));
        assert_eq!(maps.ours, maps.model.clone().into_iter().collect());
    }
    assert!(leaf_counts.is_superset(&(1..15).collect()));
}

#[test]
fn sets_combine_like_the_standard_ones() {
    struct Sets {
        ours: [BTreeSet<u64>; 2],
        model: [model::BTreeSet<u64>; 2],
    }
    for bits in 0..1024 {
        let items = [bits, bits >> 5].map(|bits| (0..5).filter(move |it| bits >> it & 1 == 1));
        let mut sets = Sets {
            ours: items.clone().map(Iterator::collect),
            model: items.map(Iterator::collect),
        };
        same!(sets, |it| Vec::from_iter(it[0].union(&it[1])));
        same!(sets, |it| Vec::from_iter(it[0].intersection(&it[1])));
        same!(sets, |it| Vec::from_iter(it[0].difference(&it[1])));
        same!(sets, |it| Vec::from_iter(
            it[0].symmetric_difference(&it[1])
        ));
        same!(sets, |it| (
            it[0].is_subset(&it[1]),
            it[0].is_superset(&it[1])
        ));
        same!(sets, |it| (it[0] == it[1], it[0].cmp(&it[1])));
        same!(sets, |it| Vec::from_iter(it[0].range(1..4).rev()));
        same!(sets, |it| (it[0].insert(2), it[1].remove(&2)));
    }
}

#[test]
fn a_reversed_range_is_empty() {
    let set: BTreeSet<u64> = (0..5000).collect();
    for end in [0, 3999] {
        assert_eq!(set.range(4000..end).next(), None);
    }
}

#[test]
fn memory_follows_the_number_of_entries() {
    let slots = |map: &BTreeMap<u64, u64>| -> usize {
        map.leaves.as_slice().iter().map(Vec::capacity).sum()
    };
    let mut map: BTreeMap<u64, u64> = (0..100_000).map(|key| (key, 0)).collect();
    assert!(slots(&map) < 101_000);
    map.retain(|key, _| key % 50 == 0);
    assert!(slots(&map) <= 4 * map.len() + 512);
    map.split_off(&1);
    assert!(slots(&map) <= 16);
    map.extend((0..1000).map(|key| (key, 0)));
    map.retain(|key, _| *key == 0);
    assert!(slots(&map) <= 16);
}

#[test]
fn a_huge_map_has_longer_leaves() {
    let keys = 0..200_000;
    let entries = keys.clone().rev().map(|key| (key, [key; 31]));
    let mut map: BTreeMap<u64, Value> = entries.collect();
    assert!(map.leaves.as_slice().len() < 8000);
    assert!(map.keys().copied().eq(keys));
    // One long leaf remains, and is split again.
    map.split_off(&(map.leaves.as_slice()[0].len() as u64));
    map.extend((0..500).map(|key| (key, [key; 31])));
    assert_eq!(map.len(), 500);
    assert!(map.into_keys().eq(0..500));
}
