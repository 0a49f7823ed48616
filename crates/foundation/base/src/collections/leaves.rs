//! A sequence that is divided into short vectors, so that a change in its middle is cheap. It does not compare entries.

use std::{mem, slice};

/// The place of an entry, or of the gap before it. `index` may be the length of the leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub leaf: usize,
    pub index: usize,
}

impl Position {
    pub const START: Position = Position { leaf: 0, index: 0 };

    pub fn next(mut self) -> Position {
        self.index += 1;
        self
    }
}

#[derive(Clone)]
pub(super) enum Leaves<E> {
    /// Most maps are small, and need only this allocation.
    One(Vec<E>),
    Many(Box<Root<E>>),
}

#[derive(Clone)]
pub(super) struct Root<E> {
    /// At least two, none of which is empty.
    leaves: Vec<Vec<E>>,
    len: usize,
}

/// The entries in a full leaf, unless the map is huge: 4 to 8 KiB, but at least 32. It is a power of two, because a
/// vector grows by doubling.
const fn leaf_capacity(entry_size: usize) -> usize {
    let fitting = 8192 / entry_size.next_power_of_two();
    if fitting < 32 { 32 } else { fitting }
}

/// Whether a leaf that has reached the usual capacity is split. A split moves the list of leaves, so they double in
/// length whenever that would cost more than filling them. Filling a huge map would otherwise take quadratic time.
fn should_split(len: usize, entry_size: usize, leaf_count: usize) -> bool {
    let bytes_to_fill = len * len * entry_size / 4;
    len.is_power_of_two() && bytes_to_fill >= leaf_count * size_of::<Vec<()>>()
}

impl<E> Leaves<E> {
    const CAPACITY: usize = leaf_capacity(size_of::<E>());

    pub const fn new() -> Self {
        Leaves::One(Vec::new())
    }

    fn from_vec(mut leaves: Vec<Vec<E>>) -> Self {
        leaves.retain(|leaf| !leaf.is_empty());
        if leaves.len() < 2 {
            return Leaves::One(leaves.pop().unwrap_or_default());
        }
        let len = leaves.iter().map(Vec::len).sum();
        Leaves::Many(Box::new(Root { leaves, len }))
    }

    pub fn len(&self) -> usize {
        match self {
            Leaves::One(leaf) => leaf.len(),
            Leaves::Many(root) => root.len,
        }
    }

    /// At least one leaf.
    pub fn as_slice(&self) -> &[Vec<E>] {
        match self {
            Leaves::One(leaf) => slice::from_ref(leaf),
            Leaves::Many(root) => root.leaves.as_slice(),
        }
    }

    /// The caller must not change the lengths.
    pub fn as_mut_slice(&mut self) -> &mut [Vec<E>] {
        match self {
            Leaves::One(leaf) => slice::from_mut(leaf),
            Leaves::Many(root) => root.leaves.as_mut_slice(),
        }
    }

    /// A first leaf, which may be empty, and the others.
    pub fn into_parts(self) -> (Vec<E>, Vec<Vec<E>>) {
        match self {
            Leaves::One(leaf) => (leaf, Vec::new()),
            Leaves::Many(root) => (Vec::new(), root.leaves),
        }
    }

    pub fn end(&self) -> Position {
        let leaves = self.as_slice();
        let leaf = leaves.len() - 1;
        let index = leaves[leaf].len();
        Position { leaf, index }
    }

    /// The position of the entry that follows a gap, which may be in the next leaf.
    pub fn entry_after(&self, at: Position) -> Option<Position> {
        let leaves = self.as_slice();
        if at.index < leaves[at.leaf].len() {
            return Some(at);
        }
        let leaf = at.leaf + 1;
        (leaf < leaves.len()).then_some(Position { leaf, index: 0 })
    }

    pub fn get(&self, at: Position) -> &E {
        &self.as_slice()[at.leaf].as_slice()[at.index]
    }

    pub fn get_mut(&mut self, at: Position) -> &mut E {
        &mut self.as_mut_slice()[at.leaf].as_mut_slice()[at.index]
    }

    pub fn insert(&mut self, mut at: Position, entry: E) -> &mut E {
        let leaves = self.as_slice();
        let len = leaves[at.leaf].len();
        if len >= Self::CAPACITY && should_split(len, size_of::<E>(), leaves.len()) {
            at = self.split_leaf(at, len);
        }
        if let Leaves::Many(root) = self {
            root.len += 1;
        }
        self.as_mut_slice()[at.leaf].insert_mut(at.index, entry)
    }

    /// Makes room in a full leaf of `len` entries, and returns where the gap `at` is now.
    #[cold]
    fn split_leaf(&mut self, at: Position, len: usize) -> Position {
        // Entries that arrive in order leave full leaves behind.
        let is_append = at == self.end();
        let kept = if is_append { len } else { len / 2 };
        let right = self.as_mut_slice()[at.leaf].split_off(kept);
        let leaf = at.leaf + 1;
        match self {
            Leaves::Many(root) => root.leaves.insert(leaf, right),
            Leaves::One(left) => {
                let leaves = vec![mem::take(left), right];
                *self = Leaves::Many(Box::new(Root { leaves, len }));
            }
        }
        match at.index.checked_sub(kept) {
            Some(index) => Position { leaf, index },
            None => at,
        }
    }

    /// Removes an entry, and moves `at` to the gap that it leaves.
    pub fn remove(&mut self, at: &mut Position) -> E {
        let leaf = &mut self.as_mut_slice()[at.leaf];
        let entry = leaf.remove(at.index);
        shrink_if_sparse(leaf);
        if let Leaves::Many(root) = self {
            root.len -= 1;
            root.merge_if_sparse(at);
            if let [only] = root.leaves.as_mut_slice() {
                *self = Leaves::One(mem::take(only));
            }
        }
        entry
    }

    /// Removes and returns the entries after a gap.
    pub fn split_off(&mut self, at: Position) -> Self {
        let leaf = &mut self.as_mut_slice()[at.leaf];
        let tail = leaf.split_off(at.index);
        shrink_if_sparse(leaf);
        let Leaves::Many(root) = self else {
            return Leaves::One(tail);
        };
        let mut right = root.leaves.split_off(at.leaf + 1);
        right.insert(0, tail);
        *self = Leaves::from_vec(mem::take(&mut root.leaves));
        Leaves::from_vec(right)
    }
}

fn shrink_if_sparse<E>(leaf: &mut Vec<E>) {
    if leaf.capacity() > 4 * leaf.len() + 8 {
        leaf.shrink_to(2 * leaf.len());
    }
}

impl<E> Root<E> {
    /// Merges a leaf with a neighbor if both fit into half a leaf, so that leaves stay a quarter full on average.
    fn merge_if_sparse(&mut self, at: &mut Position) {
        let leaves = self.leaves.as_slice();
        let len = leaves[at.leaf].len();
        let fits =
            |other: usize| len == 0 || len + leaves[other].len() <= Leaves::<E>::CAPACITY / 2;
        if at.leaf > 0 && fits(at.leaf - 1) {
            at.leaf -= 1;
            at.index += leaves[at.leaf].len();
        } else if at.leaf + 1 == leaves.len() || !fits(at.leaf + 1) {
            return;
        }
        let mut right = self.leaves.remove(at.leaf + 1);
        self.leaves.as_mut_slice()[at.leaf].append(&mut right);
    }
}
