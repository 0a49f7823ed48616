//! The place of one key in a map, for changes that need only one search.

use super::leaves::{Leaves, Position};

pub enum Entry<'a, K, V> {
    Occupied(OccupiedEntry<'a, K, V>),
    Vacant(VacantEntry<'a, K, V>),
}

pub struct OccupiedEntry<'a, K, V> {
    pub(super) leaves: &'a mut Leaves<(K, V)>,
    pub(super) at: Position,
}

pub struct VacantEntry<'a, K, V> {
    pub(super) leaves: &'a mut Leaves<(K, V)>,
    pub(super) at: Position,
    pub(super) key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_insert_with(self, create: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(create()),
        }
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    pub fn and_modify(mut self, modify: impl FnOnce(&mut V)) -> Self {
        if let Entry::Occupied(entry) = &mut self {
            modify(entry.get_mut());
        }
        self
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    pub fn key(&self) -> &K {
        &self.leaves.get(self.at).0
    }

    pub fn get(&self) -> &V {
        &self.leaves.get(self.at).1
    }

    pub fn get_mut(&mut self) -> &mut V {
        &mut self.leaves.get_mut(self.at).1
    }

    pub fn into_mut(self) -> &'a mut V {
        &mut self.leaves.get_mut(self.at).1
    }

    pub fn insert(&mut self, value: V) -> V {
        std::mem::replace(self.get_mut(), value)
    }

    pub fn remove_entry(mut self) -> (K, V) {
        self.leaves.remove(&mut self.at)
    }

    pub fn remove(self) -> V {
        self.remove_entry().1
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    pub fn key(&self) -> &K {
        &self.key
    }

    pub fn insert(self, value: V) -> &'a mut V {
        &mut self.leaves.insert(self.at, (self.key, value)).1
    }
}
