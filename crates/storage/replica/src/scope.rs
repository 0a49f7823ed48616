//! Records which partition a thread works on, so that the message of a panic can name it.
//!
//! A panic hook receives only a message and a source location, which do not show which of a broker's logs is at fault.
//! A *scope* therefore stores the partition's name in a thread-local variable until it is dropped. Taking a partition's
//! lock opens a scope.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, MutexGuard};

use milena_base::TopicPartition;

thread_local! {
    static CURRENT: Cell<Option<Arc<TopicPartition>>> = const { Cell::new(None) };
}

/// The partition of this thread's innermost [`PartitionScope`]. A panic hook runs before the scope ends.
pub fn current_partition() -> Option<Arc<TopicPartition>> {
    let copy = |current: &Cell<Option<Arc<TopicPartition>>>| {
        let name = current.take();
        current.set(name.clone());
        name
    };
    CURRENT.try_with(copy).ok().flatten()
}

/// Makes a partition the current one until it is dropped.
#[must_use]
pub struct PartitionScope {
    /// The partition of the enclosing scope, which becomes the current one again when this scope ends.
    outer: Option<Arc<TopicPartition>>,
}

impl PartitionScope {
    pub(crate) fn enter(name: &Arc<TopicPartition>) -> PartitionScope {
        let outer = CURRENT.try_with(|current| current.replace(Some(name.clone())));
        PartitionScope {
            outer: outer.ok().flatten(),
        }
    }
}

impl Drop for PartitionScope {
    fn drop(&mut self) {
        // This fails only while the thread exits.
        let _ = CURRENT.try_with(|current| current.set(self.outer.take()));
    }
}

/// The guard of a partition's lock, with its scope.
pub(crate) struct ScopedGuard<'a, T> {
    pub guard: MutexGuard<'a, T>,
    pub _scope: PartitionScope,
}

impl<T> Deref for ScopedGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for ScopedGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_scope_applies() {
        let [first, second] = [0, 1].map(|index| Arc::new(TopicPartition::new("t", index)));
        let outer = PartitionScope::enter(&first);
        let inner = PartitionScope::enter(&second);
        assert_eq!(current_partition(), Some(second));
        drop(inner);
        assert_eq!(current_partition(), Some(first));
        drop(outer);
        assert_eq!(current_partition(), None);
    }
}
