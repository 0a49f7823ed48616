//! The table of parked requests, with their watched events and deadlines.
//!
//! A waiter is removed exactly once: by a wake-up that completes it, by its deadline, or when its connection closes.
//! The table is generic over the events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::{Instant, reached};

use crate::events::reply::ConnectionId;

/// A waiter's key: its connection, if any, and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId(Option<ConnectionId>, u64);

struct Parked<C, W: ?Sized> {
    waiter: Arc<W>,
    causes: Vec<C>,
    deadline: Instant,
}

struct Table<C, W: ?Sized> {
    next: u64,
    parked: BTreeMap<WaiterId, Parked<C, W>>,
    by_cause: BTreeMap<C, BTreeSet<WaiterId>>,
    by_deadline: BTreeSet<(Instant, WaiterId)>,
    /// Connections whose request is held elsewhere and may be parked later.
    held: BTreeSet<ConnectionId>,
    /// When the expiry thread next runs, unless it is woken.
    watched_until: Instant,
}

/// The table of parked requests. `C` names what may complete a waiter.
pub struct Waiters<C, W: ?Sized> {
    table: Mutex<Table<C, W>>,
    /// The number of parked waiters. It is read without the lock, so an append with no waiters costs one load.
    count: AtomicUsize,
}

impl<C, W: ?Sized> Default for Waiters<C, W> {
    fn default() -> Waiters<C, W> {
        let table = Table {
            next: 0,
            parked: BTreeMap::new(),
            by_cause: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            held: BTreeSet::new(),
            watched_until: Instant::NEVER,
        };
        Waiters {
            table: Mutex::new(table),
            count: AtomicUsize::new(0),
        }
    }
}

impl<C: Copy + Ord, W: ?Sized> Table<C, W> {
    fn take(&mut self, id: WaiterId) -> bool {
        let Some(parked) = self.parked.remove(&id) else {
            return false;
        };
        self.by_deadline.remove(&(parked.deadline, id));
        for cause in parked.causes {
            if let Some(ids) = self.by_cause.get_mut(&cause) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.by_cause.remove(&cause);
                }
            }
        }
        true
    }
}

impl<C: Copy + Ord, W: ?Sized> Waiters<C, W> {
    fn table(&self) -> MutexGuard<'_, Table<C, W>> {
        self.table.lock().expect("no panic while the table is held")
    }

    /// Parks a waiter. The caller must recheck its condition afterwards, since it may have missed a wake-up. Returns
    /// whether the expiry thread must be woken because it would otherwise sleep past this deadline.
    pub fn park(
        &self,
        of: Option<ConnectionId>,
        waiter: Arc<W>,
        causes: Vec<C>,
        deadline: Instant,
    ) -> (WaiterId, bool) {
        let mut table = self.table();
        let id = WaiterId(of, table.next);
        table.next += 1;
        for &cause in &causes {
            table.by_cause.entry(cause).or_default().insert(id);
        }
        table.by_deadline.insert((deadline, id));
        let too_late = deadline < table.watched_until;
        if too_late {
            table.watched_until = deadline;
        }
        let parked = Parked {
            waiter,
            causes,
            deadline,
        };
        table.parked.insert(id, parked);
        self.count.store(table.parked.len(), Ordering::SeqCst);
        (id, too_late)
    }

    /// The waiters that watch this event, to be rechecked outside the lock.
    pub fn on(&self, cause: C) -> Vec<(WaiterId, Arc<W>)> {
        if self.count.load(Ordering::SeqCst) == 0 {
            return Vec::new();
        }
        let table = self.table();
        let Some(ids) = table.by_cause.get(&cause) else {
            return Vec::new();
        };
        let found = ids.iter().map(|id| (*id, table.parked[id].waiter.clone()));
        found.collect()
    }

    /// Removes a waiter. Returns false if another thread did so first and will respond.
    pub fn take(&self, id: WaiterId) -> bool {
        let mut table = self.table();
        let is_there = table.take(id);
        self.count.store(table.parked.len(), Ordering::SeqCst);
        is_there
    }

    pub fn has(&self, id: WaiterId) -> bool {
        self.table().parked.contains_key(&id)
    }

    /// Marks a request of this connection as held elsewhere until [`Waiters::go_on`].
    pub fn hold(&self, connection: ConnectionId) {
        self.table().held.insert(connection);
    }

    /// Called once the held request has been executed, and parked if necessary. If its connection closed meanwhile, its
    /// waiters are removed.
    pub fn go_on(&self, connection: ConnectionId) {
        let is_there = self.table().held.remove(&connection);
        if !is_there {
            reached("a connection ended while its produce was held");
            self.hung_up(connection);
        }
    }

    /// Removes the waiters of a closed connection, regardless of their deadlines.
    pub fn hung_up(&self, connection: ConnectionId) {
        let mut table = self.table();
        table.held.remove(&connection);
        let all = WaiterId(Some(connection), 0)..=WaiterId(Some(connection), u64::MAX);
        let ids: Vec<WaiterId> = table.parked.range(all).map(|(id, _)| *id).collect();
        for id in ids {
            table.take(id);
        }
        self.count.store(table.parked.len(), Ordering::SeqCst);
    }

    /// The expired waiters. They remain in the table.
    pub fn expired(&self, now: Instant) -> Vec<(WaiterId, Arc<W>)> {
        let table = self.table();
        let due = table.by_deadline.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, id)| (*id, table.parked[id].waiter.clone()))
            .collect()
    }

    /// Visits all waiters with their number of causes. The callback must be fast, because it blocks parking.
    pub fn look_at_all(&self, mut look: impl FnMut(&W, usize)) {
        for parked in self.table().parked.values() {
            look(&parked.waiter, parked.causes.len());
        }
    }

    /// Returns the earliest deadline, until which the caller sleeps. Only a waiter with an earlier deadline wakes it.
    pub fn watch(&self) -> Option<Instant> {
        let mut table = self.table();
        let next = table.by_deadline.first().map(|(at, _)| *at);
        table.watched_until = next.unwrap_or(Instant::NEVER);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_is_taken_once() {
        let waiters = Waiters::default();
        let (a, b) = ('a', 'b');
        let (first, _) = waiters.park(None, Arc::new("first"), vec![a, b], Instant(20));
        let (second, _) = waiters.park(None, Arc::new("second"), vec![b], Instant(10));
        assert_eq!(waiters.on(a).len(), 1);
        assert_eq!(waiters.on(b).len(), 2);
        assert_eq!(waiters.expired(Instant(10))[0].0, second);
        assert!(waiters.take(first));
        assert!(!waiters.take(first));
        assert!(waiters.on(a).is_empty());
        assert_eq!(waiters.watch(), Some(Instant(10)));
        assert!(waiters.take(second));
        assert_eq!(waiters.count.load(Ordering::SeqCst), 0);
        assert_eq!(waiters.watch(), None);
    }

    #[test]
    fn a_closed_connection_removes_its_waiters() {
        let waiters = Waiters::default();
        let [ends, stays] = [1, 2].map(ConnectionId);
        let park = |of, at| waiters.park(of, Arc::new(()), vec!['a'], Instant(at)).0;
        let late = u64::MAX - 1;
        park(Some(ends), late);
        let others = [park(Some(stays), late), park(None, late)];
        park(Some(ends), 10);
        waiters.hung_up(ends);
        let mut left: Vec<_> = waiters.on('a').into_iter().map(|(id, _)| id).collect();
        left.sort_by_key(|id| id.1);
        assert_eq!(left, others);
        assert_eq!(waiters.watch(), Some(Instant(late)));
        for id in others {
            assert!(waiters.take(id));
        }
        let table = waiters.table();
        assert!(table.parked.is_empty() && table.by_cause.is_empty());
        assert!(table.by_deadline.is_empty());
    }

    #[test]
    fn a_held_request_is_not_parked_for_a_closed_connection() {
        let waiters = Waiters::default();
        let [ends, stays] = [1, 2].map(ConnectionId);
        let park = |of| {
            waiters
                .park(Some(of), Arc::new(()), vec!['a'], Instant(20))
                .0
        };
        waiters.hold(ends);
        waiters.hold(stays);
        waiters.hung_up(ends);
        let [gone, waits] = [ends, stays].map(park);
        waiters.go_on(ends);
        waiters.go_on(stays);
        assert!(!waiters.take(gone));
        assert!(waiters.take(waits));
        assert!(waiters.table().held.is_empty());
    }

    #[test]
    fn only_an_earlier_deadline_wakes_the_expiry_thread() {
        let waiters = Waiters::default();
        let park = |at| waiters.park(None, Arc::new(()), vec!['a'], Instant(at));
        let (first, wakes) = park(20);
        assert!(wakes, "no check is scheduled yet");
        assert!(!park(30).1);
        assert_eq!(waiters.watch(), Some(Instant(20)));
        assert!(waiters.take(first));
        assert!(!park(25).1, "the look at 20 comes in time");
        assert!(park(15).1);
        assert!(!park(15).1, "it was woken for the first of them");
        assert_eq!(waiters.watch(), Some(Instant(15)));
    }
}
