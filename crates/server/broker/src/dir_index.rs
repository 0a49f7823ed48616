//! Identifies a log directory within a running node.
//!
//! Shards, listeners and counts are also small numbers, and they often appear next to a directory. A separate type lets
//! the compiler tell them apart. An index is never stored, because `log.dirs` can change between starts.

use std::fmt;
use std::ops::{Index, IndexMut};

use milena_disk::FileSlice;

/// The position of a log directory in `log.dirs`. It indexes any list that has one element for each directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirIndex(pub usize);

impl DirIndex {
    pub const FIRST: DirIndex = DirIndex(0);

    /// The directory whose limits apply to the reads of a slice. A slice that names none counts toward the first.
    pub fn of_slice(slice: &FileSlice) -> DirIndex {
        DirIndex(slice.dir.map_or(0, usize::from))
    }

    /// The form in which a [`FileSlice`] names this directory.
    pub(crate) fn for_slice(self) -> u16 {
        self.0 as u16
    }
}

impl fmt::Display for DirIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Prints only the number, because the labels in thread dumps are derived from the `Debug` output of events.
impl fmt::Debug for DirIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl<T> Index<DirIndex> for [T] {
    type Output = T;

    fn index(&self, dir: DirIndex) -> &T {
        &self[dir.0]
    }
}

impl<T> Index<DirIndex> for Vec<T> {
    type Output = T;

    fn index(&self, dir: DirIndex) -> &T {
        &self[dir.0]
    }
}

impl<T> IndexMut<DirIndex> for Vec<T> {
    fn index_mut(&mut self, dir: DirIndex) -> &mut T {
        &mut self[dir.0]
    }
}
