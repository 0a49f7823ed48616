//! Acquisition locks: which member holds which records, and until when.

use std::collections::BTreeMap;

use milena_base::Instant;
use milena_protocol::Str;

/// Covers the records that one member acquires within one tick.
#[derive(Clone, Debug)]
pub(super) struct Lock {
    pub member: Str,
    pub until: Instant,
    /// The bounds of the locked records. Other records may lie between them too.
    pub first: i64,
    pub last: i64,
    records: i64,
}

/// All locks of a partition. A lock without records is removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Locks {
    locks: BTreeMap<u32, Lock>,
    /// The locks that have not expired.
    running: BTreeMap<(Instant, Str), u32>,
    next: u32,
}

impl Locks {
    /// Returns a member's lock for a range of offsets. [`Locks::hold`] then adds the records to it.
    pub fn take(&mut self, member: &Str, until: Instant, first: i64, last: i64) -> u32 {
        let key = (until, member.clone());
        if let Some(id) = self.running.get(&key) {
            let lock = self.locks.get_mut(id).expect("a running lock exists");
            lock.first = lock.first.min(first);
            lock.last = lock.last.max(last);
            return *id;
        }
        while self.locks.contains_key(&self.next) {
            self.next = self.next.wrapping_add(1);
        }
        let id = self.next;
        let member = member.detached();
        self.next = self.next.wrapping_add(1);
        self.running.insert((until, member.clone()), id);
        let lock = Lock {
            member,
            until,
            first,
            last,
            records: 0,
        };
        self.locks.insert(id, lock);
        id
    }

    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    pub fn get(&self, id: u32) -> &Lock {
        self.locks
            .get(&id)
            .expect("a lock lives as long as its records")
    }

    pub fn hold(&mut self, id: u32, records: i64) {
        let lock = self.locks.get_mut(&id);
        lock.expect("a lock lives as long as its records").records += records;
    }

    pub fn release(&mut self, id: u32, records: i64) {
        let lock = self.locks.get_mut(&id);
        let lock = lock.expect("a lock lives as long as its records");
        lock.records -= records;
        if lock.records == 0 {
            let key = (lock.until, lock.member.clone());
            self.locks.remove(&id);
            if self.running.get(&key) == Some(&id) {
                self.running.remove(&key);
            }
        }
    }

    /// Returns the next expired lock. It exists for as long as it has records.
    pub fn expired(&mut self, now: Instant) -> Option<u32> {
        let first = self.running.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    pub fn of_member(&self, member: &str) -> Vec<u32> {
        let owned = self.locks.iter().filter(|(_, lock)| lock.member == *member);
        owned.map(|(id, _)| *id).collect()
    }

    /// When the next lock expires.
    pub fn deadline(&self) -> Instant {
        let first = self.running.first_key_value();
        first.map_or(Instant::NEVER, |((until, _), _)| *until)
    }
}
