//! The table of parked requests, with their watched events and deadlines.
//!
//! A waiter is removed exactly once: by a wake-up that completes it, by its deadline, or when its connection closes.
//! The table is generic over the events.
//!
//! All network threads park and wake requests, so a single lock would be contended. The table is therefore divided into
//! *stripes* with a lock each. A *waiter*, which is a parked request, is in the stripe of its connection. A *watch*, which
//! links an event to a waiter, is in the stripe of its event. A thread may lock a stripe of watches while it holds a
//! stripe of waiters, but not the other way around.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::Instant;

use crate::events::reply::{ConnectionId, WaiterId};
use crate::stripes::Stripes;

/// An event that may complete a waiter.
pub trait Watchable: Copy + Ord {
    /// The key that selects the stripe of its watches.
    fn stripe(self) -> u64;
}

struct WaiterEntry<C, W: ?Sized> {
    waiter: Arc<W>,
    watch_keys: Vec<C>,
    deadline: Instant,
}

struct WaiterTable<C, W: ?Sized> {
    next_sequence: u64,
    parked: BTreeMap<WaiterId, WaiterEntry<C, W>>,
    by_deadline: BTreeSet<(Instant, WaiterId)>,
}

/// The waiters of some connections.
struct Stripe<C, W: ?Sized> {
    table: Mutex<WaiterTable<C, W>>,
    /// The table's earliest deadline. It is written under the lock, and read without it.
    earliest_deadline: AtomicU64,
}

impl<C, W: ?Sized> Default for Stripe<C, W> {
    fn default() -> Stripe<C, W> {
        let table = WaiterTable {
            next_sequence: 0,
            parked: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
        };
        Stripe {
            table: Mutex::new(table),
            earliest_deadline: AtomicU64::new(Instant::NEVER.0),
        }
    }
}

impl<C, W: ?Sized> Stripe<C, W> {
    fn publish_earliest_deadline(&self, table: &WaiterTable<C, W>) {
        let first = table.by_deadline.first();
        let earliest = first.map_or(Instant::NEVER, |(at, _)| *at);
        self.earliest_deadline.store(earliest.0, Ordering::SeqCst);
    }

    fn earliest_deadline(&self) -> Instant {
        Instant(self.earliest_deadline.load(Ordering::SeqCst))
    }
}

type Watches<C, W> = BTreeMap<(C, WaiterId), Arc<W>>;

/// The table of parked requests. `C` names what may complete a waiter.
pub struct Waiters<C, W: ?Sized> {
    stripes: Stripes<Stripe<C, W>>,
    watches: Stripes<Mutex<Watches<C, W>>>,
    /// When the expiry thread next runs, unless it is woken.
    next_expiry_check: AtomicU64,
}

impl<C, W: ?Sized> Default for Waiters<C, W> {
    fn default() -> Waiters<C, W> {
        Waiters {
            stripes: Stripes::default(),
            watches: Stripes::default(),
            next_expiry_check: AtomicU64::new(Instant::NEVER.0),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while the table is held")
}

impl<C: Watchable, W: ?Sized> Waiters<C, W> {
    fn stripe(&self, connection: Option<ConnectionId>) -> &Stripe<C, W> {
        self.stripes
            .get(connection.map_or(0, |connection| connection.0))
    }

    fn watches(&self, key: C) -> MutexGuard<'_, Watches<C, W>> {
        lock(self.watches.get(key.stripe()))
    }

    /// Parks a waiter. The caller must recheck its condition afterwards, since it may have missed a wake-up. Returns
    /// whether the expiry thread must be woken because it would otherwise sleep past this deadline.
    pub fn park(
        &self,
        connection: Option<ConnectionId>,
        waiter: Arc<W>,
        watch_keys: Vec<C>,
        deadline: Instant,
    ) -> (WaiterId, bool) {
        let stripe = self.stripe(connection);
        let mut table = lock(&stripe.table);
        let id = WaiterId(connection, table.next_sequence);
        table.next_sequence += 1;

        for &key in &watch_keys {
            self.watches(key).insert((key, id), waiter.clone());
        }
        table.by_deadline.insert((deadline, id));
        let parked = WaiterEntry {
            waiter,
            watch_keys,
            deadline,
        };
        table.parked.insert(id, parked);

        stripe.publish_earliest_deadline(&table);
        (id, self.advance_expiry_check(deadline))
    }

    /// Returns whether the expiry thread must be woken for a deadline that has just been published.
    fn advance_expiry_check(&self, deadline: Instant) -> bool {
        let next = &self.next_expiry_check;
        // Most deadlines are after the next check. Loading first avoids a write to a cache line that all threads share.
        deadline.0 < next.load(Ordering::SeqCst)
            && deadline.0 < next.fetch_min(deadline.0, Ordering::SeqCst)
    }

    /// The waiters that watch this event, to be rechecked outside the lock.
    pub fn watchers_of(&self, key: C) -> Vec<(WaiterId, Arc<W>)> {
        let mut watchers = Vec::new();
        self.visit_watchers(key, |id, waiter| watchers.push((id, waiter)));
        watchers
    }

    /// Like [`Waiters::watchers_of`], for a caller that collects those of several events. `visit` runs under a lock.
    pub fn visit_watchers(&self, key: C, mut visit: impl FnMut(WaiterId, Arc<W>)) {
        let watches = self.watches(key);
        if watches.is_empty() {
            return;
        }
        let from = watches.range((key, WaiterId(None, 0))..);
        let found = from.take_while(|((watched, _), _)| *watched == key);
        found.for_each(|((_, id), waiter)| visit(*id, waiter.clone()));
    }

    /// Removes a waiter. Returns false if another thread did so first and will respond.
    pub fn take(&self, id: WaiterId) -> bool {
        self.remove(&mut lock(&self.stripe(id.0).table), id)
    }

    fn remove(&self, table: &mut WaiterTable<C, W>, id: WaiterId) -> bool {
        let Some(parked) = table.parked.remove(&id) else {
            return false;
        };
        table.by_deadline.remove(&(parked.deadline, id));
        self.stripe(id.0).publish_earliest_deadline(table);
        for &key in &parked.watch_keys {
            self.watches(key).remove(&(key, id));
        }
        true
    }

    /// Moves the deadline of an expired waiter. Only the expiry thread calls this, so it needs no wake-up.
    pub fn postpone(&self, id: WaiterId, deadline: Instant) {
        self.move_deadline(id, deadline, |_| true);
    }

    /// Moves a waiter's deadline to an earlier time. Returns whether the expiry thread must be woken.
    pub fn expire_by(&self, id: WaiterId, deadline: Instant) -> bool {
        self.move_deadline(id, deadline, |previous| deadline < previous)
            && self.advance_expiry_check(deadline)
    }

    /// Returns false if the waiter is gone, or if `replaces` rejects its current deadline.
    fn move_deadline(
        &self,
        id: WaiterId,
        deadline: Instant,
        replaces: impl Fn(Instant) -> bool,
    ) -> bool {
        let stripe = self.stripe(id.0);
        let mut table = lock(&stripe.table);
        let Some(parked) = table
            .parked
            .get_mut(&id)
            .filter(|entry| replaces(entry.deadline))
        else {
            return false;
        };

        let previous = std::mem::replace(&mut parked.deadline, deadline);
        table.by_deadline.remove(&(previous, id));
        table.by_deadline.insert((deadline, id));
        stripe.publish_earliest_deadline(&table);
        true
    }

    pub fn get(&self, id: WaiterId) -> Option<Arc<W>> {
        let table = lock(&self.stripe(id.0).table);
        table.parked.get(&id).map(|parked| parked.waiter.clone())
    }

    pub fn contains(&self, id: WaiterId) -> bool {
        lock(&self.stripe(id.0).table).parked.contains_key(&id)
    }

    /// Removes the waiters of a closed connection, regardless of their deadlines.
    pub fn on_disconnect(&self, connection: ConnectionId) {
        let mut table = lock(&self.stripe(Some(connection)).table);
        let all = WaiterId(Some(connection), 0)..=WaiterId(Some(connection), u64::MAX);
        let ids: Vec<WaiterId> = table.parked.range(all).map(|(id, _)| *id).collect();
        for id in ids {
            self.remove(&mut table, id);
        }
    }

    /// The expired waiters, in the order of their deadlines. They remain in the table.
    pub fn expired(&self, now: Instant) -> Vec<(WaiterId, Arc<W>)> {
        let mut all = BTreeMap::new();
        for stripe in self
            .stripes
            .iter()
            .filter(|stripe| stripe.earliest_deadline() <= now)
        {
            let table = lock(&stripe.table);
            let due = table.by_deadline.iter().take_while(|(at, _)| *at <= now);
            all.extend(due.map(|&(at, id)| ((at, id), table.parked[&id].waiter.clone())));
        }
        all.into_iter()
            .map(|((_, id), waiter)| (id, waiter))
            .collect()
    }

    /// Visits all waiters with their number of watches. The callback must be fast, because it blocks parking.
    pub fn for_each(&self, mut visit: impl FnMut(&W, usize)) {
        for stripe in self.stripes.iter() {
            for parked in lock(&stripe.table).parked.values() {
                visit(&parked.waiter, parked.watch_keys.len());
            }
        }
    }

    /// Returns the earliest deadline, until which the caller sleeps. Only a waiter with an earlier deadline wakes it.
    pub fn schedule_expiry_check(&self) -> Option<Instant> {
        // A waiter that is parked in a stripe after it was read finds no scheduled check, and wakes the caller.
        self.next_expiry_check
            .store(Instant::NEVER.0, Ordering::SeqCst);
        let mut next = Instant::NEVER.0;
        for stripe in self.stripes.iter() {
            next = next.min(stripe.earliest_deadline().0);
        }

        self.next_expiry_check.fetch_min(next, Ordering::SeqCst);
        Some(Instant(next)).filter(|next| *next != Instant::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Watchable for char {
        fn stripe(self) -> u64 {
            self.into()
        }
    }

    fn is_empty<W>(waiters: &Waiters<char, W>) -> bool {
        let is_empty = |stripe: &Stripe<char, W>| {
            let table = lock(&stripe.table);
            table.parked.is_empty() && table.by_deadline.is_empty()
        };
        waiters.stripes.iter().all(is_empty)
            && waiters
                .watches
                .iter()
                .all(|watches| lock(watches).is_empty())
    }

    #[test]
    fn waiters_of_all_stripes_expire_in_the_order_of_their_deadlines() {
        let waiters = Waiters::default();
        for n in 0..100 {
            let connection = Some(ConnectionId(n));
            waiters.park(
                connection,
                Arc::new(100 - n),
                vec!['a', '!'],
                Instant(100 - n),
            );
        }
        assert_eq!(waiters.schedule_expiry_check(), Some(Instant(1)));
        assert_eq!(waiters.watchers_of('a').len(), 100);
        assert!(
            waiters.watchers_of('A').is_empty(),
            "it has the same stripe"
        );
        let expired = waiters.expired(Instant(60));
        assert!(expired.iter().map(|(_, deadline)| **deadline).eq(1..=60));
        assert!(expired.iter().all(|(id, _)| waiters.take(*id)));
        assert_eq!(waiters.schedule_expiry_check(), Some(Instant(61)));
    }

    #[test]
    fn a_shortened_wait_wakes_the_expiry_thread_and_is_never_extended() {
        let waiters = Waiters::default();
        let (id, _) = waiters.park(None, Arc::new(()), vec!['a'], Instant(500));
        assert!(waiters.expire_by(id, Instant(10)));
        assert!(!waiters.expire_by(id, Instant(20)));
        assert_eq!(waiters.schedule_expiry_check(), Some(Instant(10)));
        assert!(waiters.take(id));
        assert!(!waiters.expire_by(id, Instant(5)));
        assert!(is_empty(&waiters));
    }

    #[test]
    fn a_waiter_is_taken_once() {
        let waiters = Waiters::default();
        let a = 'a';
        let b = 'b';
        let (first, _) = waiters.park(None, Arc::new("first"), vec![a, b], Instant(20));
        let (second, _) = waiters.park(None, Arc::new("second"), vec![b], Instant(10));
        assert_eq!(waiters.watchers_of(a).len(), 1);
        assert_eq!(waiters.watchers_of(b).len(), 2);
        assert_eq!(waiters.expired(Instant(10))[0].0, second);
        assert!(waiters.take(first));
        assert!(!waiters.take(first));
        assert!(waiters.watchers_of(a).is_empty());
        assert_eq!(waiters.schedule_expiry_check(), Some(Instant(10)));
        assert!(waiters.take(second));
        assert!(is_empty(&waiters));
        assert_eq!(waiters.schedule_expiry_check(), None);
    }

    #[test]
    fn a_closed_connection_removes_its_waiters() {
        let waiters = Waiters::default();
        let [closed, open] = [1, 2].map(ConnectionId);
        let park = |connection, at| {
            waiters
                .park(connection, Arc::new(()), vec!['a'], Instant(at))
                .0
        };
        let late_deadline = u64::MAX - 1;
        park(Some(closed), late_deadline);
        let others = [park(Some(open), late_deadline), park(None, late_deadline)];
        park(Some(closed), 10);
        waiters.on_disconnect(closed);
        let mut remaining: Vec<_> = waiters
            .watchers_of('a')
            .into_iter()
            .map(|(id, _)| id)
            .collect();
        remaining.reverse();
        assert_eq!(remaining, others);
        assert_eq!(
            waiters.schedule_expiry_check(),
            Some(Instant(late_deadline))
        );
        for id in others {
            assert!(waiters.take(id));
        }
        assert!(is_empty(&waiters));
    }

    #[test]
    fn only_an_earlier_deadline_wakes_the_expiry_thread() {
        let waiters = Waiters::default();
        let park = |at| waiters.park(None, Arc::new(()), vec!['a'], Instant(at));
        let (first, must_wake) = park(20);
        assert!(must_wake, "no check is scheduled yet");
        assert!(!park(30).1);
        assert_eq!(waiters.schedule_expiry_check(), Some(Instant(20)));
        assert!(waiters.take(first));
        assert!(!park(25).1, "the look at 20 comes in time");
        assert!(park(15).1);
        assert!(!park(15).1, "it was woken for the first of them");
        assert_eq!(waiters.schedule_expiry_check(), Some(Instant(15)));
    }
}
