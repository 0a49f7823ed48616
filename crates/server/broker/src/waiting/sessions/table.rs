//! The cache of fetch sessions: its limits and its evictions (KIP-227).
//!
//! Consumers and followers have separate slots, because the followers of a large cluster would fill all of them. If
//! the cache is full, a new session replaces one that has been idle for two minutes. If their memory is used up, a
//! follower's session also replaces those of consumers, because every write with acks=all pays for a follower that has
//! no session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_auth::Principal;
use milena_base::{ErrorCode, Instant, Prng};

use super::{SessionStats, SharedSession, lock};
use crate::stripes::Stripes;

/// A session that has been idle for this long may be evicted.
const EVICTABLE_AFTER: Duration = Duration::from_mins(2);
/// A session that has been idle for this long is closed. Its connection has also timed out by then
/// (`connections.max.idle.ms`).
const EXPIRED_AFTER: Duration = Duration::from_mins(10);

/// The slots for followers, unless those for consumers are more or none. They suffice for 500 brokers with 16 fetchers.
const FOLLOWER_SESSIONS_MAX: usize = 10_000;

/// The client that sends a fetch.
#[derive(Clone, Copy)]
pub struct SessionOwner<'a> {
    pub principal: &'a Arc<Principal>,
    /// Whether it is a follower with permission to replicate. It is used only when a session is opened.
    pub is_follower: bool,
}

pub(super) struct OwnedSession {
    pub owner: Arc<Principal>,
    pub session: SharedSession,
}

/// The sessions by id. It changes only under the lock of the [`SessionCache`].
#[derive(Default)]
pub(super) struct SessionIndex(Stripes<Mutex<BTreeMap<i32, OwnedSession>>>);

impl SessionIndex {
    fn stripe(&self, id: i32) -> MutexGuard<'_, BTreeMap<i32, OwnedSession>> {
        lock(self.0.get(id.unsigned_abs().into()))
    }

    /// The session, if it belongs to the principal. A delegation token counts as its owner.
    pub fn find(&self, id: i32, principal: &Principal) -> Option<SharedSession> {
        let stripe = self.stripe(id);
        let entry = stripe.get(&id)?;
        (entry.owner.as_str() == principal.as_str()).then(|| entry.session.clone())
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SessionSize {
    pub partitions: usize,
    pub bytes: u64,
}

/// A session's last recorded use.
#[derive(Clone, Copy)]
struct SessionUsage {
    size: SessionSize,
    used_at: Instant,
    is_follower: bool,
}

/// Enforces the limits on all sessions together.
pub(super) struct SessionCache {
    lookup: Arc<SessionIndex>,
    sessions_max: usize,
    sessions: BTreeMap<i32, SessionUsage>,
    by_last_use: BTreeSet<(Instant, i32)>,
    /// The sessions of consumers, by their bytes.
    consumer_sessions: BTreeSet<(u64, i32)>,
    total: SessionSize,
    bytes_max: u64,
    evicted: u64,
    refused_for_memory: u64,
    prng: Prng,
}

impl SessionCache {
    pub fn new(
        lookup: Arc<SessionIndex>,
        sessions_max: usize,
        bytes_max: u64,
        prng: Prng,
    ) -> SessionCache {
        SessionCache {
            lookup,
            sessions_max,
            sessions: BTreeMap::new(),
            by_last_use: BTreeSet::new(),
            consumer_sessions: BTreeSet::new(),
            total: SessionSize::default(),
            bytes_max,
            evicted: 0,
            refused_for_memory: 0,
            prng,
        }
    }

    pub fn statistics(&self) -> SessionStats {
        SessionStats {
            sessions: self.sessions.len(),
            partitions: self.total.partitions,
            bytes: self.total.bytes,
            evicted: self.evicted,
            refused_for_memory: self.refused_for_memory,
        }
    }

    pub fn largest_owner(&self) -> Option<(Arc<str>, u64)> {
        let mut owners = BTreeMap::<Arc<str>, u64>::new();
        for (id, usage) in &self.sessions {
            if let Some(session) = self.lookup.stripe(*id).get(id) {
                *owners.entry(session.owner.as_str().into()).or_default() += usage.size.bytes;
            }
        }
        owners.into_iter().max_by_key(|(_, bytes)| *bytes)
    }

    /// Adds a session and returns its id, or `None` if it is empty or does not fit.
    pub fn open(
        &mut self,
        owned: OwnedSession,
        is_follower: bool,
        size: SessionSize,
        now: Instant,
    ) -> Option<i32> {
        let usage = SessionUsage {
            size,
            used_at: now,
            is_follower,
        };
        if size.partitions == 0 || !self.evict_until_fits(usage) {
            return None;
        }

        let id = self.unused_session_id();
        self.insert(id, usage);
        self.lookup.stripe(id).insert(id, owned);
        Some(id)
    }

    /// Records a session's use and its size. A session that no longer fits is closed, and its fetcher starts
    /// over.
    pub fn record_use(
        &mut self,
        id: i32,
        size: SessionSize,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        let Some(before) = self.remove(id) else {
            return Ok(()); // closed meanwhile, but this request still gets a response
        };
        let usage = SessionUsage {
            size,
            used_at: now,
            ..before
        };
        if !self.evict_until_fits(usage) {
            self.close(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        self.insert(id, usage);
        Ok(())
    }

    pub fn close_if_owner(&mut self, id: i32, principal: &Principal) {
        if self.lookup.find(id, principal).is_some() {
            self.close(id);
        }
    }

    pub fn close(&mut self, id: i32) {
        self.remove(id);
        let closed = self.lookup.stripe(id).remove(&id);
        // A parked fetch may still refer to the session, whose memory no longer counts.
        if let Some(closed) = closed {
            lock(&closed.session).clear();
        }
    }

    pub fn expire(&mut self, now: Instant) {
        while let Some(id) = self.oldest_idle_session(EXPIRED_AFTER, now) {
            self.close(id);
        }
    }

    /// The least recently used session, if it has been idle for this long.
    fn oldest_idle_session(&self, time: Duration, now: Instant) -> Option<i32> {
        let (used_at, id) = self.by_last_use.first()?;
        (now.since(*used_at) >= time).then_some(*id)
    }

    /// Evicts sessions until one with this usage fits, and returns whether it does.
    fn evict_until_fits(&mut self, usage: SessionUsage) -> bool {
        if usage.size.bytes > self.bytes_max {
            self.refused_for_memory += 1;
            return false;
        }

        loop {
            let lacks_memory = self.total.bytes + usage.size.bytes > self.bytes_max;
            // The largest session frees the most memory.
            let consumer = if lacks_memory {
                self.consumer_sessions.last()
            } else if self.are_slots_full(usage.is_follower) {
                None
            } else {
                return true;
            };

            let consumer = consumer.filter(|_| usage.is_follower).map(|(_, id)| *id);
            let Some(id) = self
                .oldest_idle_session(EVICTABLE_AFTER, usage.used_at)
                .or(consumer)
            else {
                self.refused_for_memory += u64::from(lacks_memory);
                return false;
            };
            self.evicted += 1;
            self.close(id);
        }
    }

    fn are_slots_full(&self, for_follower: bool) -> bool {
        let consumers = self.consumer_sessions.len();
        if for_follower && self.sessions_max > 0 {
            self.sessions.len() - consumers >= self.sessions_max.max(FOLLOWER_SESSIONS_MAX)
        } else {
            consumers >= self.sessions_max
        }
    }

    fn insert(&mut self, id: i32, usage: SessionUsage) {
        self.sessions.insert(id, usage);
        self.total.partitions += usage.size.partitions;
        self.total.bytes += usage.size.bytes;
        self.by_last_use.insert((usage.used_at, id));
        if !usage.is_follower {
            self.consumer_sessions.insert((usage.size.bytes, id));
        }
    }

    fn remove(&mut self, id: i32) -> Option<SessionUsage> {
        let usage = self.sessions.remove(&id)?;
        self.total.partitions -= usage.size.partitions;
        self.total.bytes -= usage.size.bytes;
        self.by_last_use.remove(&(usage.used_at, id));
        self.consumer_sessions.remove(&(usage.size.bytes, id));
        Some(usage)
    }

    fn unused_session_id(&mut self) -> i32 {
        loop {
            let id = (self.prng.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Session;
    use super::*;

    const NOW: Instant = Instant::ZERO;
    const BYTES_MAX: u64 = 1_000_000;

    fn size(bytes: u64) -> SessionSize {
        SessionSize {
            partitions: 1,
            bytes,
        }
    }

    fn open(table: &mut SessionCache, is_follower: bool, bytes: u64) -> Option<i32> {
        let owned = OwnedSession {
            owner: Arc::new(Principal::ANONYMOUS),
            session: Arc::new(Mutex::new(Session::new(true, NOW, NOW))),
        };
        table.open(owned, is_follower, size(bytes), NOW)
    }

    fn exists(table: &SessionCache, id: i32) -> bool {
        table.lookup.find(id, &Principal::ANONYMOUS).is_some()
    }

    #[test]
    fn followers_and_consumers_do_not_use_up_each_others_slots() {
        let mut table = SessionCache::new(Arc::default(), 2, BYTES_MAX, Prng::new(1));
        let first = open(&mut table, false, 1).unwrap();
        assert!((0..FOLLOWER_SESSIONS_MAX - 1).all(|_| open(&mut table, true, 1).is_some()));
        let second = open(&mut table, false, 1).unwrap();
        assert_eq!(open(&mut table, false, 1), None);
        assert!(open(&mut table, true, 1).is_some());
        assert_eq!(open(&mut table, true, 1), None);
        assert!(exists(&table, first) && exists(&table, second));
        let mut disabled = SessionCache::new(Arc::default(), 0, BYTES_MAX, Prng::new(1));
        assert_eq!(open(&mut disabled, true, 1), None);
    }

    #[test]
    fn consumers_do_not_use_up_the_memory_of_followers() {
        let mut table = SessionCache::new(Arc::default(), 10, BYTES_MAX, Prng::new(1));
        let follower = open(&mut table, true, 1).unwrap();
        let [small, other, large] =
            [1, 1, BYTES_MAX - 3].map(|n| open(&mut table, false, n).unwrap());
        assert_eq!(open(&mut table, false, 1), None);
        assert_eq!(
            table.record_use(other, size(3), NOW),
            Err(ErrorCode::FetchSessionIdNotFound)
        );
        assert_eq!(table.record_use(follower, size(100), NOW), Ok(()));
        let existing = [follower, small, other, large].map(|id| exists(&table, id));
        assert_eq!(
            (existing, table.total.bytes),
            ([true, true, false, false], 101)
        );
    }
}
