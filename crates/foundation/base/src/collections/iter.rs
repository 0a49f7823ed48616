//! The iterators of a map.

use std::{slice, vec};

use super::leaves::{Leaves, Position};

/// The entries of `front`, of each leaf in `middle`, and of `back`. `Flatten` would compile to several times the code.
#[derive(Clone)]
pub(super) struct Entries<L, I> {
    front: I,
    middle: L,
    back: I,
}

pub(super) type Shared<'a, E> = Entries<slice::Iter<'a, Vec<E>>, slice::Iter<'a, E>>;
pub(super) type Mutable<'a, E> = Entries<slice::IterMut<'a, Vec<E>>, slice::IterMut<'a, E>>;
pub(super) type Owned<E> = Entries<vec::IntoIter<Vec<E>>, vec::IntoIter<E>>;

impl<L, I> Iterator for Entries<L, I>
where
    L: Iterator<Item: IntoIterator<IntoIter = I>>,
    I: Iterator,
{
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        loop {
            if let entry @ Some(_) = self.front.next() {
                return entry;
            }
            match self.middle.next() {
                Some(leaf) => self.front = leaf.into_iter(),
                None => return self.back.next(),
            }
        }
    }
}

impl<L, I> DoubleEndedIterator for Entries<L, I>
where
    L: DoubleEndedIterator<Item: IntoIterator<IntoIter = I>>,
    I: DoubleEndedIterator,
{
    fn next_back(&mut self) -> Option<I::Item> {
        loop {
            if let entry @ Some(_) = self.back.next_back() {
                return entry;
            }
            match self.middle.next_back() {
                Some(leaf) => self.back = leaf.into_iter(),
                None => return self.front.next_back(),
            }
        }
    }
}

impl<'a, E> Shared<'a, E> {
    fn new(front: &'a [E], middle: &'a [Vec<E>], back: &'a [E]) -> Self {
        Entries {
            front: front.iter(),
            middle: middle.iter(),
            back: back.iter(),
        }
    }

    pub fn between(leaves: &'a Leaves<E>, start: Position, end: Position) -> Self {
        match &leaves.as_slice()[start.leaf..=end.leaf] {
            [first, middle @ .., last] => {
                Self::new(&first[start.index..], middle, &last[..end.index])
            }
            only => Self::new(&only[0][start.index..end.index], &[], &[]),
        }
    }
}

impl<'a, E> Mutable<'a, E> {
    fn new(front: &'a mut [E], middle: &'a mut [Vec<E>], back: &'a mut [E]) -> Self {
        Entries {
            front: front.iter_mut(),
            middle: middle.iter_mut(),
            back: back.iter_mut(),
        }
    }

    pub fn between(leaves: &'a mut Leaves<E>, start: Position, end: Position) -> Self {
        match &mut leaves.as_mut_slice()[start.leaf..=end.leaf] {
            [first, middle @ .., last] => {
                Self::new(&mut first[start.index..], middle, &mut last[..end.index])
            }
            only => Self::new(&mut only[0][start.index..end.index], &mut [], &mut []),
        }
    }
}

impl<'a, E> From<&'a Leaves<E>> for Shared<'a, E> {
    fn from(leaves: &'a Leaves<E>) -> Self {
        Self::new(&[], leaves.as_slice(), &[])
    }
}

impl<'a, E> From<&'a mut Leaves<E>> for Mutable<'a, E> {
    fn from(leaves: &'a mut Leaves<E>) -> Self {
        Self::new(&mut [], leaves.as_mut_slice(), &mut [])
    }
}

impl<E> From<Leaves<E>> for Owned<E> {
    fn from(leaves: Leaves<E>) -> Self {
        let (first, others) = leaves.into_parts();
        Entries {
            front: first.into_iter(),
            middle: others.into_iter(),
            back: Vec::new().into_iter(),
        }
    }
}

/// Defines an iterator over a part of each entry of a whole map.
macro_rules! iterator {
    ($name:ident$(<$a:lifetime>)?, $entries:ident, $source:ty, $item:ty, $entry:pat => $part:expr) => {
        #[must_use]
        pub struct $name<$($a,)? K, V> {
            entries: $entries<$($a,)? (K, V)>,
            remaining: usize,
        }

        impl<$($a,)? K, V> $name<$($a,)? K, V> {
            pub(super) fn new(leaves: $source) -> Self {
                $name {
                    remaining: leaves.len(),
                    entries: Entries::from(leaves),
                }
            }
        }

        impl<$($a,)? K, V> Iterator for $name<$($a,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                self.remaining = self.remaining.saturating_sub(1);
                match self.entries.next() {
                    Some($entry) => Some($part),
                    None => None,
                }
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.remaining, Some(self.remaining))
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($a,)? K, V> DoubleEndedIterator for $name<$($a,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                self.remaining = self.remaining.saturating_sub(1);
                self.entries.next_back().map(|$entry| $part)
            }
        }

        impl<$($a,)? K, V> ExactSizeIterator for $name<$($a,)? K, V> {}
    };
}

iterator!(Iter<'a>, Shared, &'a Leaves<(K, V)>, (&'a K, &'a V), (key, value) => (key, value));
iterator!(Keys<'a>, Shared, &'a Leaves<(K, V)>, &'a K, (key, _) => key);
iterator!(Values<'a>, Shared, &'a Leaves<(K, V)>, &'a V, (_, value) => value);
iterator!(IterMut<'a>, Mutable, &'a mut Leaves<(K, V)>, (&'a K, &'a mut V), (key, value) => (&*key, value));
iterator!(ValuesMut<'a>, Mutable, &'a mut Leaves<(K, V)>, &'a mut V, (_, value) => value);
iterator!(IntoIter, Owned, Leaves<(K, V)>, (K, V), entry => entry);
iterator!(IntoKeys, Owned, Leaves<(K, V)>, K, (key, _) => key);
iterator!(IntoValues, Owned, Leaves<(K, V)>, V, (_, value) => value);

/// A derived `Clone` would require it of the keys and values.
macro_rules! cloneable {
    ($($name:ident),*) => {$(
        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                $name {
                    entries: self.entries.clone(),
                    remaining: self.remaining,
                }
            }
        }
    )*};
}

cloneable!(Iter, Keys, Values);

/// A part of each entry in a range of keys.
pub struct Range<'a, E, T> {
    pub(super) entries: Shared<'a, E>,
    pub(super) part: fn(&'a E) -> T,
}

impl<E, T> Iterator for Range<'_, E, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.entries.next().map(self.part)
    }

    fn last(mut self) -> Option<T> {
        self.next_back()
    }
}

impl<E, T> DoubleEndedIterator for Range<'_, E, T> {
    fn next_back(&mut self) -> Option<T> {
        self.entries.next_back().map(self.part)
    }
}

impl<E, T> Clone for Range<'_, E, T> {
    fn clone(&self) -> Self {
        Range {
            entries: self.entries.clone(),
            part: self.part,
        }
    }
}
