//! An ordered map and set with the interface and the order of the standard library's, and a fraction of their code.
//!
//! A generic collection is compiled again for each type of entry, and Milena has about 700 of those. The trees here
//! have at most two levels, both of which are plain vectors. A lookup is a binary search, so no choice of keys slows it.
//! An insertion or a removal moves a few kilobytes. Beyond tens of megabytes, that cost grows with the cube root of the
//! size. `split_off` visits every leaf, and an iterator's `min` and `max` visit every entry.
//!
//! Two results differ from the standard library's: a reversed range is empty instead of a panic, and `collect` keeps
//! the first of equal keys with the last value, as `insert` does.

mod entry;
mod iter;
mod leaves;
mod map;
mod set;
#[cfg(test)]
mod tests;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Range, Values, ValuesMut};
pub use map::BTreeMap;
pub use set::BTreeSet;
