//! The timers of one shard.

use std::collections::BTreeMap;

use milena_base::Instant;

/// Most timers are postponed repeatedly, for example a session timer on each heartbeat. A postponed timer therefore
/// keeps its position in `queue` and is moved only when its old deadline is reached.
///
/// Invariant: both maps have the same timers, and no deadline is earlier than its position in the queue. Timers with
/// the same deadline fire in the order in which they were set.
#[derive(Debug)]
pub(crate) struct Timers<K> {
    by_name: BTreeMap<K, Timer>,
    queue: BTreeMap<QueueKey, K>,
    sequence: u64,
}

/// A deadline, and a number that grows with each timer that is set.
type QueueKey = (Instant, u64);

#[derive(Clone, Copy, Debug)]
struct Timer {
    due_key: QueueKey,
    /// Its position in the queue.
    queued_key: QueueKey,
}

impl<K: Ord + Clone> Timers<K> {
    pub(crate) fn new() -> Timers<K> {
        Timers {
            by_name: BTreeMap::new(),
            queue: BTreeMap::new(),
            sequence: 0,
        }
    }

    pub(crate) fn schedule(&mut self, name: K, deadline: Instant) {
        self.sequence += 1;
        let due_key = (deadline, self.sequence);
        if let Some(timer) = self.by_name.get_mut(&name) {
            timer.due_key = due_key;
            if timer.queued_key <= due_key {
                return;
            }
            self.queue.remove(&timer.queued_key);
        }
        self.queue.insert(due_key, name.clone());
        self.by_name.insert(
            name,
            Timer {
                due_key,
                queued_key: due_key,
            },
        );
    }

    pub(crate) fn cancel(&mut self, name: &K) {
        if let Some(timer) = self.by_name.remove(name) {
            self.queue.remove(&timer.queued_key);
        }
    }

    pub(crate) fn deadline(&self, name: &K) -> Option<Instant> {
        self.by_name.get(name).map(|timer| timer.due_key.0)
    }

    /// When to call [`Timers::pop_due`]. The timer may have been postponed by then.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.queue
            .first_key_value()
            .map(|(&(deadline, _), _)| deadline)
    }

    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<K> {
        let mut scan_limit = now;
        while let Some(first) = self.queue.first_entry()
            && first.key().0 <= scan_limit
        {
            let position = *first.key();
            let timer = self.by_name.get_mut(first.get());
            let timer = timer.expect("both maps have it");
            if timer.due_key != position {
                // Move all postponed timers at once, so that the next deadline is a real one.
                timer.queued_key = timer.due_key;
                let name = first.remove();
                self.queue.insert(timer.due_key, name);
                scan_limit = Instant::NEVER;
            } else if position.0 <= now {
                let name = first.remove();
                self.by_name.remove(&name);
                return Some(name);
            } else {
                return None;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Prng;

    use super::*;

    #[test]
    fn a_moved_timer_fires_once_and_ties_keep_their_order() {
        let mut timers = Timers::new();
        let at = Instant::from_millis;
        timers.schedule("a", at(5));
        timers.schedule("b", at(5));
        timers.schedule("a", at(9));
        timers.schedule("c", at(5));
        timers.cancel(&"nobody");
        assert_eq!(timers.next_deadline(), Some(at(5)));
        assert_eq!(timers.pop_due(at(4)), None);
        assert_eq!(timers.pop_due(at(9)), Some("b"));
        assert_eq!(timers.pop_due(at(9)), Some("c"));
        assert_eq!(timers.pop_due(at(9)), Some("a"));
        assert_eq!(timers.pop_due(at(99)), None);
        assert_eq!(timers.next_deadline(), None);
    }

    /// Compares against a model that scans a list for the earliest timer.
    #[test]
    fn random_timers_fire_in_order() {
        let mut prng = Prng::new(7);
        let mut timers = Timers::new();
        let mut list = Vec::new();
        let mut fired = 0;
        for now in 0..5_000 {
            let name = prng.below(20);
            list.retain(|&(_, other)| other != name);
            if prng.chance(1, 5) {
                timers.cancel(&name);
            } else {
                let deadline = Instant::from_millis(now + prng.below(40));
                timers.schedule(name, deadline);
                list.push((deadline, name));
            }
            let now = Instant::from_millis(now);
            // Ties go to the timer that was set first.
            while let Some(&first) = list.iter().min_by_key(|timer| timer.0)
                && first.0 <= now
            {
                assert!(timers.next_deadline().is_some_and(|at| at <= first.0));
                assert_eq!(timers.pop_due(now), Some(first.1));
                list.retain(|timer| *timer != first);
                fired += 1;
            }
            assert_eq!(timers.pop_due(now), None);
        }
        assert!(fired > 500);
    }
}
