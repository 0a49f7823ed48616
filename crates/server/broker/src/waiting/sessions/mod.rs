//! Incremental fetch sessions (KIP-227). A session remembers what a fetcher requested and received, so that only
//! changes are sent and the cost of a fetch does not depend on the number of partitions.
//!
//! # Example
//!
//! A follower replicates partitions 0 to 999, and a producer writes only to partition 7.
//! 1. The first fetch (epoch 0) lists all 1,000 and opens the session. All are *ready*, so the fetch reads and returns
//!    each.
//! 2. The second fetch (epoch 1) lists none. It reads the ready ones again and finds nothing new. They are now *at
//!    rest*, and the fetch is parked.
//! 3. A produce appends to partition 7. [`FetchSessions::mark_changed`] makes it ready and wakes the fetch, which reads
//!    and returns only that partition.
//! 4. The third fetch (epoch 2) lists partition 7 with its new offset, and reads only that. When the high watermark
//!    advances, the partition becomes ready again, but only the fetches that wait for it are woken ([`Watcher`]).
//!
//! # Rules
//! - A partition whose records did not fit into a response joins the *backlog*, which a fetch reads only until its
//!   response is full. The cost of catching up is therefore linear in the number of partitions.
//! - A partition is watched before it is read. Otherwise an append between the read and the watch would be missed.
//! - The epoch advances when a request arrives. The sent offsets are updated when the response is built.
//! - A session belongs to the principal that opened it. For other principals it does not exist, so they can neither
//!   learn its topics nor close it.
//! - A session that is left without partitions is closed.
//! - A session grants no access: each read of a partition is authorized.
//! - All partitions become ready again when the ACLs or the client change, and every quarter of
//!   `replica.lag.time.max.ms`, because the leader must also record that a follower is caught up on partitions at rest.

mod keys;
mod session;
mod table;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use milena_auth::Principal;
use milena_base::{ErrorCode, Instant, Prng, TopicIdPartition};
use milena_protocol::FetchRequest;

use crate::stripes::{STRIPE_COUNT, Stripes, stripe_key};
use keys::{
    ResolvedKey, forgotten_partitions, key_order, listed_partitions, requested_partitions,
    without_duplicates,
};
use session::{EPOCH_INITIAL, Session};
use table::{OwnedSession, SessionCache, SessionIndex};

pub(crate) use keys::KeyResolver;
pub use keys::{FetchKey, FetchParameters, RequestedPartition};
pub use session::{FetchAuthState, NextRead, PageCursor, PartitionResult};
pub use table::SessionOwner;

/// Session epoch of a request outside of any session, or one that closes its session.
const EPOCH_FINAL: i32 = -1;
/// The stale watches of a stripe are not swept until it has more than this many watches.
const SWEEP_THRESHOLD_MIN: usize = 1000 / STRIPE_COUNT;
/// A session's last use is recorded at most this often, so that most fetches do not lock the table of all sessions.
const LAST_USE_UPDATE_INTERVAL: Duration = Duration::from_secs(1);

type SharedSession = Arc<Mutex<Session>>;

/// The partitions and session of one fetch.
#[derive(Clone)]
pub struct FetchContext {
    session: Option<(i32, SharedSession)>,
    /// All requested partitions for a full fetch, or `None` for an incremental one.
    full_fetch_partitions: Option<Vec<RequestedPartition>>,
    /// Without a session, the indexes of those partitions in the order of their keys.
    key_order: Vec<usize>,
}

impl FetchContext {
    /// The session id for the response, or 0 without a session.
    pub fn session_id(&self) -> i32 {
        self.session.as_ref().map_or(0, |(id, _)| *id)
    }

    pub fn is_empty(&self) -> bool {
        match (&self.full_fetch_partitions, &self.session) {
            (Some(full), _) => full.is_empty(),
            (None, Some((_, session))) => lock(session).len() == 0,
            (None, None) => true,
        }
    }

    /// How often a change has woken the session, or `None` without one. While it stays the same, a read finds no records
    /// that an earlier one has missed.
    pub fn wake_count(&self) -> Option<u64> {
        let (_, session) = self.session.as_ref()?;
        Some(lock(session).wake_count)
    }

    /// Marks all partitions for reauthorization if the authorization inputs changed since the session's last fetch.
    pub fn set_auth_state(&self, auth_state: FetchAuthState) {
        let Some((_, session)) = &self.session else {
            return;
        };
        let mut session = lock(session);
        if session.auth_state.as_ref() != Some(&auth_state) {
            session.auth_state = Some(auth_state);
            session.mark_all_changed();
        }
    }

    /// The partitions of a full fetch.
    pub fn requested(&self) -> &[RequestedPartition] {
        self.full_fetch_partitions.as_deref().unwrap_or_default()
    }

    /// One partition of the fetch, whether the request lists it or only its session has it.
    pub fn find(&self, key: &FetchKey) -> Option<RequestedPartition> {
        if let Some((_, session)) = &self.session {
            return lock(session).find(key);
        }
        let requested = self.requested();
        let compare = |index: &usize| FetchKey::cmp(&requested[*index].key, key);
        let position = self.key_order.binary_search_by(compare).ok()?;
        Some(requested[self.key_order[position]].clone())
    }

    /// The next partitions to read, or `None` at the end. If the response is full, the backlog is skipped.
    pub fn next_page(
        &self,
        cursor: &mut PageCursor,
        is_full: bool,
    ) -> Option<Vec<RequestedPartition>> {
        if std::mem::replace(&mut cursor.is_finished, true) {
            return None;
        }
        match (&self.full_fetch_partitions, &self.session) {
            (None, Some((_, session))) => Some(lock(session).next_page(cursor, is_full)),
            (full, _) => full.clone(),
        }
    }

    /// Records the results of a read. Partitions at rest are not read again until they change.
    pub fn record_reads(&self, results: &[PartitionResult]) {
        if let Some((_, session)) = &self.session {
            let mut session = lock(session);
            results
                .iter()
                .for_each(|result| session.record_read(result));
        }
    }

    /// Drops unchanged partitions from an incremental response, and remembers what is sent.
    pub fn record_sent(&self, results: &mut Vec<PartitionResult>) {
        let Some((_, session)) = &self.session else {
            return;
        };
        let mut session = lock(session);
        let incremental = self.full_fetch_partitions.is_none();
        results.retain(|result| session.record_sent(result) || !incremental);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while a session is held")
}

/// What has changed in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionChange {
    /// Only the log end offset, which consumers do not see.
    LogEnd,
    /// Only the high watermark. A follower receives it with its next response, but is woken only if it waits for it.
    HighWatermark,
    Any,
}

/// The client of a session, which determines the changes of a partition that wake its fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watcher {
    Consumer,
    Follower,
    /// A follower whose consumers wait for a high watermark above this one.
    FollowerWithConsumers {
        high_watermark: i64,
    },
}

/// A subscription of a session to a partition, until a change wakes the session. It is stale once the session is closed
/// or drops the partition.
#[derive(Clone)]
struct SessionWatch {
    session_id: i32,
    watcher: Watcher,
    session: Weak<Mutex<Session>>,
    key: Weak<ResolvedKey>,
}

impl SessionWatch {
    fn is_live(&self) -> bool {
        self.key.strong_count() > 0
    }

    fn is_woken_by(&self, change: PartitionChange) -> bool {
        match change {
            PartitionChange::LogEnd => self.watcher != Watcher::Consumer,
            PartitionChange::HighWatermark => self.watcher != Watcher::Follower,
            PartitionChange::Any => true,
        }
    }
}

/// The watches of each partition.
#[derive(Default)]
struct WatchTable {
    by_partition: BTreeMap<TopicIdPartition, Vec<SessionWatch>>,
    count: usize,
    /// The number of watches that triggers the next sweep of stale ones.
    sweep_threshold: usize,
}

impl WatchTable {
    fn add(&mut self, id: TopicIdPartition, watch: SessionWatch) {
        let watches = self.by_partition.entry(id).or_default();
        let before = watches.len();
        watches.retain(SessionWatch::is_live);
        match watches
            .iter_mut()
            .find(|existing| existing.key.ptr_eq(&watch.key))
        {
            Some(existing) => existing.watcher = watch.watcher,
            None => watches.push(watch),
        }
        self.count = self.count + watches.len() - before;
    }

    /// Returns the watches of the sessions that see the change, and removes those that it wakes.
    fn take(&mut self, id: TopicIdPartition, change: PartitionChange) -> Vec<SessionWatch> {
        let Some(watches) = self.by_partition.get_mut(&id) else {
            return Vec::new();
        };
        let mut affected: Vec<_> = watches
            .extract_if(.., |watch| watch.is_woken_by(change))
            .collect();
        self.count -= affected.len();
        // An empty list stays until the next sweep, because the next fetch usually watches the partition again.
        if change == PartitionChange::HighWatermark {
            affected.extend_from_slice(watches);
        }
        affected
    }

    fn remove_stale_watches(&mut self) {
        self.by_partition.retain(|_, watches| {
            watches.retain(SessionWatch::is_live);
            !watches.is_empty()
        });
        self.count = self.by_partition.values().map(Vec::len).sum();
        self.sweep_threshold = (2 * self.count).max(SWEEP_THRESHOLD_MIN);
    }
}

pub struct SessionStats {
    pub sessions: usize,
    pub partitions: usize,
    pub bytes: u64,
    /// Sessions evicted since startup.
    pub evicted: u64,
    /// How often a session did not fit into the memory for sessions.
    pub refused_for_memory: u64,
}

/// All sessions of this node.
pub struct FetchSessions {
    table: Mutex<SessionCache>,
    lookup: Arc<SessionIndex>,
    watch_tables: Stripes<Mutex<WatchTable>>,
    full_scan_interval: Duration,
}

impl FetchSessions {
    /// `sessions_max` is `max.incremental.fetch.session.cache.slots`. `full_scan_interval` is a fraction of
    /// `replica.lag.time.max.ms`. It is how often a session reads all its partitions, so that a follower is also
    /// recorded as caught up on idle ones.
    pub fn new(
        sessions_max: usize,
        bytes_max: u64,
        full_scan_interval: Duration,
        prng: Prng,
    ) -> FetchSessions {
        let lookup = Arc::new(SessionIndex::default());
        let table = SessionCache::new(lookup.clone(), sessions_max, bytes_max, prng);
        FetchSessions {
            table: Mutex::new(table),
            lookup,
            watch_tables: Stripes::default(),
            full_scan_interval,
        }
    }

    /// Subscribes the fetch's session to the next change of a partition. Call it before reading the partition. One that
    /// is not hosted here is not watched, so every fetch reads it again.
    pub fn watch(
        &self,
        context: &FetchContext,
        watcher: Watcher,
        requested: &RequestedPartition,
        id: TopicIdPartition,
    ) {
        let Some((session_id, session)) = &context.session else {
            return;
        };
        let watch = SessionWatch {
            session_id: *session_id,
            watcher,
            session: Arc::downgrade(session),
            key: Arc::downgrade(&requested.key),
        };

        let mut watch_table = lock(self.watch_tables.get(stripe_key(id)));
        watch_table.add(id, watch);
        if watch_table.count > watch_table.sweep_threshold {
            watch_table.remove_stale_watches();
        }
    }

    pub fn stats(&self) -> SessionStats {
        lock(&self.table).statistics()
    }

    /// The principal whose sessions take the most memory, and their bytes. Visits all sessions.
    pub fn largest_owner(&self) -> Option<(Arc<str>, u64)> {
        lock(&self.table).largest_owner()
    }

    /// Marks a partition as ready in the sessions that watch it, and passes the ids of those to wake to `wake`.
    pub fn mark_changed(
        &self,
        id: TopicIdPartition,
        change: PartitionChange,
        mut wake: impl FnMut(i32),
    ) {
        let watches = lock(self.watch_tables.get(stripe_key(id))).take(id, change);
        for watch in watches {
            let (Some(session), Some(key)) = (watch.session.upgrade(), watch.key.upgrade()) else {
                continue;
            };
            let mut session = lock(&*session);
            session.mark_changed(&key);
            if watch.is_woken_by(change) {
                session.wake_count += 1;
                wake(watch.session_id);
            }
        }
    }

    /// The session id for an empty response. A session that this fetch would have opened is closed.
    pub fn session_id_for_empty_response(&self, context: &FetchContext) -> i32 {
        let is_new = context.full_fetch_partitions.is_some();
        if is_new && let Some((id, _)) = &context.session {
            lock(&self.table).close(*id);
        }
        if is_new { 0 } else { context.session_id() }
    }

    /// Closes idle sessions. A fetcher that returns will open a new one.
    pub fn expire(&self, now: Instant) {
        lock(&self.table).expire(now);
        self.watch_tables
            .iter()
            .for_each(|stripe| lock(stripe).remove_stale_watches());
    }

    /// Resolves a fetch request against its session.
    pub fn open(
        &self,
        request: &FetchRequest,
        version: i16,
        owner: SessionOwner<'_>,
        now: Instant,
    ) -> Result<FetchContext, ErrorCode> {
        let uses_topic_ids = version >= 13;
        let principal = owner.principal;
        if request.session_epoch == EPOCH_FINAL || version < 7 {
            if request.session_id != 0 {
                lock(&self.table).close_if_owner(request.session_id, principal);
            }
            return Ok(sessionless(requested_partitions(request, uses_topic_ids)));
        }
        if request.session_epoch == EPOCH_INITIAL {
            return Ok(self.create_session(request, uses_topic_ids, owner, now));
        }
        self.resume_session(request, uses_topic_ids, principal, now)
    }

    /// Opens a session with the request's partitions. If the cache has no space, the fetch proceeds without one.
    fn create_session(
        &self,
        request: &FetchRequest,
        uses_topic_ids: bool,
        owner: SessionOwner<'_>,
        now: Instant,
    ) -> FetchContext {
        let mut session = Session::new(uses_topic_ids, now, now + self.full_scan_interval);
        session.is_follower = owner.is_follower;
        for (key, parameters) in listed_partitions(request, uses_topic_ids) {
            session.upsert(key, parameters);
        }
        let requested = session.all_partitions();
        let size = session.size();

        let session = Arc::new(Mutex::new(session));
        let owned = OwnedSession {
            owner: owner.principal.clone(),
            session: session.clone(),
        };

        let mut table = lock(&self.table);
        table.close_if_owner(request.session_id, owner.principal);
        let Some(id) = table.open(owned, owner.is_follower, size, now) else {
            return sessionless(requested);
        };
        FetchContext {
            session: Some((id, session)),
            full_fetch_partitions: Some(requested),
            key_order: Vec::new(),
        }
    }

    /// Checks an incremental request's epoch, and applies its added, changed and forgotten partitions to the session.
    fn resume_session(
        &self,
        request: &FetchRequest,
        uses_topic_ids: bool,
        principal: &Principal,
        now: Instant,
    ) -> Result<FetchContext, ErrorCode> {
        let id = request.session_id;
        let found = self.lookup.find(id, principal);
        let shared = found.ok_or(ErrorCode::FetchSessionIdNotFound)?;

        let updated_size = {
            let mut session = lock(&shared);
            if session.epoch != request.session_epoch {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            if session.uses_topic_ids != uses_topic_ids {
                return Err(ErrorCode::FetchSessionTopicIdError);
            }
            session.epoch = if session.epoch == i32::MAX {
                1
            } else {
                session.epoch + 1
            };

            let size_before = session.size();
            for (key, parameters) in listed_partitions(request, uses_topic_ids) {
                session.upsert(key, parameters);
            }
            for key in forgotten_partitions(request, uses_topic_ids) {
                session.remove(&key);
            }
            if session.len() == 0 {
                drop(session);
                lock(&self.table).close(id);
                return Ok(sessionless(requested_partitions(request, uses_topic_ids)));
            }

            session.on_request(now);
            if now >= session.full_scan_at {
                session.full_scan_at = now + self.full_scan_interval;
                session.mark_all_changed();
            }

            let is_due = session.size() != size_before
                || now.since(session.last_used_at) >= LAST_USE_UPDATE_INTERVAL;
            if is_due {
                session.last_used_at = now;
            }
            is_due.then(|| session.size())
        };

        if let Some(size) = updated_size {
            lock(&self.table).record_use(id, size, now)?;
        }
        Ok(FetchContext {
            session: Some((id, shared)),
            full_fetch_partitions: None,
            key_order: Vec::new(),
        })
    }
}

fn sessionless(requested: Vec<RequestedPartition>) -> FetchContext {
    let key_order = key_order(&requested);
    let is_duplicate = |pair: &[usize]| **requested[pair[0]].key == **requested[pair[1]].key;
    if key_order.windows(2).any(is_duplicate) {
        return sessionless(without_duplicates(requested));
    }
    FetchContext {
        session: None,
        full_fetch_partitions: Some(requested),
        key_order,
    }
}

#[cfg(test)]
mod tests;
