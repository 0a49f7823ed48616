//! The ordered map.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::{Bound, Index, RangeBounds};
use std::{fmt, iter, mem};

use serde_core::{Serialize, Serializer};

use super::entry::{Entry, OccupiedEntry, VacantEntry};
use super::iter::{
    IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Mutable, Range, Shared, Values, ValuesMut,
};
use super::leaves::{Leaves, Position};

/// A map that is ordered by its keys. The methods are those of [`std::collections::BTreeMap`].
#[derive(Clone)]
pub struct BTreeMap<K, V> {
    pub(super) leaves: Leaves<(K, V)>,
}

impl<K, V> BTreeMap<K, V> {
    pub const fn new() -> Self {
        let leaves = Leaves::new();
        BTreeMap { leaves }
    }

    pub fn len(&self) -> usize {
        self.leaves.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn clear(&mut self) {
        self.leaves = Leaves::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(&self.leaves)
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut::new(&mut self.leaves)
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys::new(&self.leaves)
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values::new(&self.leaves)
    }

    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut::new(&mut self.leaves)
    }

    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys::new(self.leaves)
    }

    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues::new(self.leaves)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        let leaves = &mut self.leaves;
        let at = leaves.entry_after(Position::START)?;
        Some(OccupiedEntry { leaves, at })
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let mut at = self.leaves.entry_after(Position::START)?;
        Some(self.leaves.remove(&mut at))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut gap = Position::START;
        while let Some(at) = self.leaves.entry_after(gap) {
            let (key, value) = self.leaves.get_mut(at);
            gap = at;
            if keep(key, value) {
                gap = at.next();
            } else {
                self.leaves.remove(&mut gap);
            }
        }
    }

    /// The position of the key, or else of the gap where it belongs. Two calls of `binary_search_by` would be more code.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let leaves = self.leaves.as_slice();
        let mut leaf = 0;
        let mut end = leaves.len();
        while end - leaf > 1 {
            let middle = (leaf + end) / 2;
            match key.cmp(leaves[middle].as_slice()[0].0.borrow()) {
                Ordering::Less => end = middle,
                _ => leaf = middle,
            }
        }
        let entries = leaves[leaf].as_slice();
        let mut start = 0;
        let mut end = entries.len();
        while start < end {
            let index = (start + end) / 2;
            match key.cmp(entries[index].0.borrow()) {
                Ordering::Less => end = index,
                Ordering::Equal => return Ok(Position { leaf, index }),
                Ordering::Greater => start = index + 1,
            }
        }
        Err(Position { leaf, index: start })
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(at) => Some(&self.leaves.get(at).1),
            Err(_) => None,
        }
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.leaves.get(self.search(key).ok()?);
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(at) => Some(&mut self.leaves.get_mut(at).1),
            Err(_) => None,
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(mut at) => Some(self.leaves.remove(&mut at).1),
            Err(_) => None,
        }
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let mut at = self.search(key).ok()?;
        Some(self.leaves.remove(&mut at))
    }

    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        let leaves = self.leaves.split_off(gap_before(self.search(key)));
        BTreeMap { leaves }
    }

    /// The gaps before and after the entries in a range.
    fn gaps<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> (Position, Position)
    where
        K: Borrow<Q>,
    {
        let start = match start {
            Bound::Included(key) => gap_before(self.search(key)),
            Bound::Excluded(key) => gap_after(self.search(key)),
            Bound::Unbounded => Position::START,
        };
        let end = match end {
            Bound::Included(key) => gap_after(self.search(key)),
            Bound::Excluded(key) => gap_before(self.search(key)),
            Bound::Unbounded => self.leaves.end(),
        };
        (start, end.max(start))
    }

    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, (K, V), (&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (start, end) = self.gaps(range.start_bound(), range.end_bound());
        Range {
            entries: Shared::between(&self.leaves, start, end),
            part: |(key, value)| (key, value),
        }
    }
}

fn gap_before(found: Result<Position, Position>) -> Position {
    found.unwrap_or_else(|gap| gap)
}

fn gap_after(found: Result<Position, Position>) -> Position {
    gap_before(found.map(Position::next))
}

impl<K: Ord, V> BTreeMap<K, V> {
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(at) => Some(mem::replace(&mut self.leaves.get_mut(at).1, value)),
            Err(at) => {
                self.leaves.insert(at, (key, value));
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        let found = self.search(&key);
        let leaves = &mut self.leaves;
        match found {
            Ok(at) => Entry::Occupied(OccupiedEntry { leaves, at }),
            Err(at) => Entry::Vacant(VacantEntry { leaves, at, key }),
        }
    }

    pub fn append(&mut self, other: &mut Self) {
        if self.is_empty() {
            mem::swap(self, other);
        }
        self.extend(mem::take(other));
    }

    pub fn range_mut(
        &mut self,
        range: impl RangeBounds<K>,
    ) -> impl DoubleEndedIterator<Item = (&K, &mut V)> {
        let (start, end) = self.gaps(range.start_bound(), range.end_bound());
        Mutable::between(&mut self.leaves, start, end).map(|(key, value)| (&*key, value))
    }

    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut is_selected: impl FnMut(&K, &mut V) -> bool,
    ) -> impl Iterator<Item = (K, V)> {
        let (mut gap, _) = self.gaps(range.start_bound(), Bound::Unbounded);
        iter::from_fn(move || {
            loop {
                gap = self.leaves.entry_after(gap)?;
                let (key, value) = self.leaves.get_mut(gap);
                if !range.contains(key) {
                    return None;
                }
                if is_selected(key, value) {
                    return Some(self.leaves.remove(&mut gap));
                }
                gap = gap.next();
            }
        })
    }
}

impl<K, V> Default for BTreeMap<K, V> {
    fn default() -> Self {
        BTreeMap::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for BTreeMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Serialize, V: Serialize> Serialize for BTreeMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for BTreeMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for BTreeMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for BTreeMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for BTreeMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for BTreeMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for BTreeMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<'a, K: Ord + Copy, V: Copy> Extend<(&'a K, &'a V)> for BTreeMap<K, V> {
    fn extend<I: IntoIterator<Item = (&'a K, &'a V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(*key, *value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for BTreeMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = BTreeMap::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for BTreeMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        BTreeMap::from_iter(entries)
    }
}

impl<K, V> IntoIterator for BTreeMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        IntoIter::new(self.leaves)
    }
}

impl<'a, K, V> IntoIterator for &'a BTreeMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut BTreeMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
