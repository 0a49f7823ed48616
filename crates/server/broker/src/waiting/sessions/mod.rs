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
//! 4. The third fetch (epoch 2) lists partition 7 with its new offset, and reads only that.
//!
//! # Rules
//! - A partition is watched before it is read. Otherwise an append between the read and the watch would be missed.
//! - The epoch advances when a request arrives. The sent offsets are updated when the response is built.
//! - A session belongs to the principal that opened it. For other principals it does not exist, so they can neither
//!   learn its topics nor close it.
//! - A session grants no access: each read of a partition is authorized.
//! - All partitions become ready again when the ACLs or the client change, and every quarter of
//!   `replica.lag.time.max.ms`, because the leader must also record that a follower is caught up on partitions at rest.

mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use milena_auth::Principal;
use milena_base::{ErrorCode, Instant, Prng, TopicIdPartition};
use milena_protocol::FetchRequest;

use crate::stripes::{STRIPES, Stripes, key_of};
use session::{EPOCH_INITIAL, Session, forgotten_of, wanted_of};

pub use session::{AskedPartition, FetchKey, FetchParameters, FetchRights, Looked};

/// Session epoch of a request outside of any session, or one that closes its session.
const EPOCH_FINAL: i32 = -1;
/// A session that has been idle for this long may be evicted.
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);
/// A session that has been idle for this long is closed. Its connection has also timed out by then
/// (`connections.max.idle.ms`).
const EXPIRED_AFTER: Duration = Duration::from_secs(600);
/// The maximum total number of partitions in all sessions. Further fetches get no session.
const PARTITIONS_MAX: usize = 1_000_000;
/// The stale watches of a stripe are not swept until it has more than this many watches.
const WATCHES_FEW: usize = 1000 / STRIPES;
/// A session's last use is recorded at most this often, so that most fetches do not lock the table of all sessions.
const USE_RECORDED_EVERY: Duration = Duration::from_secs(1);

type Shared = Arc<Mutex<Session>>;

/// The partitions and session of one fetch.
#[derive(Clone)]
pub struct FetchContext {
    session: Option<(i32, Shared)>,
    /// All requested partitions for a full fetch, or `None` for an incremental one.
    whole: Option<Vec<AskedPartition>>,
}

impl FetchContext {
    /// The session id for the response, or 0 without a session.
    pub fn session_id(&self) -> i32 {
        self.session.as_ref().map_or(0, |(id, _)| *id)
    }

    pub fn is_empty(&self) -> bool {
        match (&self.whole, &self.session) {
            (Some(whole), _) => whole.is_empty(),
            (None, Some((_, session))) => lock(session).len() == 0,
            (None, None) => true,
        }
    }

    /// Marks all partitions for reauthorization if the authorization inputs changed since the session's last fetch.
    pub fn authorize_by(&self, rights: FetchRights) {
        let Some((_, session)) = &self.session else {
            return;
        };
        let mut session = lock(session);
        if session.rights.as_ref() != Some(&rights) {
            session.rights = Some(rights);
            session.mark_all_changed();
        }
    }

    /// The partitions to read now.
    pub fn asked(&self) -> Vec<AskedPartition> {
        match (&self.whole, &self.session) {
            (Some(whole), _) => whole.clone(),
            (None, Some((_, session))) => lock(session).asked(),
            (None, None) => Vec::new(),
        }
    }

    /// Records the results of a read. Partitions at rest are not read again until they change.
    pub fn looked(&self, all: &[Looked]) {
        if let Some((_, session)) = &self.session {
            let mut session = lock(session);
            all.iter().for_each(|looked| session.looked(looked));
        }
    }

    /// Drops unchanged partitions from an incremental response, and remembers what is sent.
    pub fn tell(&self, all: &mut Vec<Looked>) {
        let Some((_, session)) = &self.session else {
            return;
        };
        let mut session = lock(session);
        let incremental = self.whole.is_none();
        all.retain(|looked| session.tell(&looked.asked.key, &looked.data) || !incremental);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while a session is held")
}

/// A one-shot subscription of a session to a partition. It is stale once the session is closed or drops the partition.
struct Watch {
    session_id: i32,
    session: Weak<Mutex<Session>>,
    key: Weak<FetchKey>,
}

impl Watch {
    fn is_wanted(&self) -> bool {
        self.key.strong_count() > 0
    }
}

/// The watches of each partition.
#[derive(Default)]
struct Watched {
    by_partition: BTreeMap<TopicIdPartition, Vec<Watch>>,
    count: usize,
    /// The number of watches that triggers the next sweep of stale ones.
    sweep_at: usize,
}

impl Watched {
    fn add(&mut self, id: TopicIdPartition, watch: Watch) {
        let watches = self.by_partition.entry(id).or_default();
        let before = watches.len();
        watches.retain(Watch::is_wanted);
        if !watches.iter().any(|w| w.session_id == watch.session_id) {
            watches.push(watch);
        }
        self.count = self.count + watches.len() - before;
    }

    fn take(&mut self, id: TopicIdPartition) -> Vec<Watch> {
        let watches = self.by_partition.remove(&id).unwrap_or_default();
        self.count -= watches.len();
        watches
    }

    fn sweep(&mut self) {
        self.by_partition.retain(|_, watches| {
            watches.retain(Watch::is_wanted);
            !watches.is_empty()
        });
        self.count = self.by_partition.values().map(Vec::len).sum();
        self.sweep_at = (2 * self.count).max(WATCHES_FEW);
    }
}

struct Open {
    owner: Arc<Principal>,
    session: Shared,
}

/// The sessions by id. It changes only under the lock of the [`Table`].
#[derive(Default)]
struct Lookup(Stripes<Mutex<BTreeMap<i32, Open>>>);

impl Lookup {
    fn stripe(&self, id: i32) -> MutexGuard<'_, BTreeMap<i32, Open>> {
        lock(self.0.of(id.unsigned_abs().into()))
    }

    /// The session, if it belongs to the principal. A delegation token counts as its owner.
    fn find(&self, id: i32, principal: &Principal) -> Option<Shared> {
        let stripe = self.stripe(id);
        let open = stripe.get(&id)?;
        (open.owner.as_str() == principal.as_str()).then(|| open.session.clone())
    }
}

/// Enforces the limits on all sessions together.
struct Table {
    lookup: Arc<Lookup>,
    /// The number of partitions of each session after its last request.
    sessions: BTreeMap<i32, usize>,
    by_use: BTreeSet<(Instant, i32)>,
    /// Partitions of all sessions together.
    partitions: usize,
    /// The number of evicted sessions.
    evicted: u64,
    prng: Prng,
}

/// Session statistics.
pub struct SessionsSeen {
    pub sessions: usize,
    pub partitions: usize,
    /// Sessions evicted since startup.
    pub evicted: u64,
}

/// All sessions of this node.
pub struct FetchSessions {
    table: Mutex<Table>,
    lookup: Arc<Lookup>,
    watched: Stripes<Mutex<Watched>>,
    sessions_max: usize,
    whole_every: Duration,
}

impl FetchSessions {
    /// `sessions_max` is `max.incremental.fetch.session.cache.slots`. `whole_every` is a fraction of
    /// `replica.lag.time.max.ms`. It is how often a session reads all its partitions, so that a follower is also
    /// recorded as caught up on idle ones.
    pub fn new(sessions_max: usize, whole_every: Duration, prng: Prng) -> FetchSessions {
        let lookup = Arc::new(Lookup::default());
        let table = Table {
            lookup: lookup.clone(),
            sessions: BTreeMap::new(),
            by_use: BTreeSet::new(),
            partitions: 0,
            evicted: 0,
            prng,
        };
        FetchSessions {
            table: Mutex::new(table),
            lookup,
            watched: Stripes::default(),
            sessions_max,
            whole_every,
        }
    }

    /// Subscribes the fetch's session to the next change of these partitions. Call it before reading them. A partition
    /// that is not hosted here is not watched, so every fetch reads it again.
    pub fn watch<'a>(
        &self,
        context: &FetchContext,
        all: impl Iterator<Item = (&'a AskedPartition, TopicIdPartition)>,
    ) {
        let Some((session_id, session)) = &context.session else {
            return;
        };
        for (asked, id) in all {
            let watch = Watch {
                session_id: *session_id,
                session: Arc::downgrade(session),
                key: Arc::downgrade(&asked.key),
            };
            let mut watched = lock(self.watched.of(key_of(id)));
            watched.add(id, watch);
            if watched.count > watched.sweep_at {
                watched.sweep();
            }
        }
    }

    pub fn seen(&self) -> SessionsSeen {
        let table = lock(&self.table);
        SessionsSeen {
            sessions: table.sessions.len(),
            partitions: table.partitions,
            evicted: table.evicted,
        }
    }

    /// Marks a partition as ready in the sessions that watch it, and returns their ids.
    pub fn mark_changed(&self, id: TopicIdPartition) -> Vec<i32> {
        let watches = lock(self.watched.of(key_of(id))).take(id);
        let alive = watches.iter().filter_map(|watch| {
            let (session, key) = (watch.session.upgrade()?, watch.key.upgrade()?);
            lock(&*session).mark_changed(&key);
            Some(watch.session_id)
        });
        alive.collect()
    }

    /// The session id for an empty response. A session that this fetch would have opened is closed.
    pub fn say_nothing(&self, context: &FetchContext) -> i32 {
        let begins = context.whole.is_some();
        if begins && let Some((id, _)) = &context.session {
            lock(&self.table).close(*id);
        }
        if begins { 0 } else { context.session_id() }
    }

    /// Closes idle sessions. A fetcher that returns will open a new one.
    pub fn expire(&self, now: Instant) {
        let mut table = lock(&self.table);
        while let Some(&(used_at, id)) = table.by_use.first()
            && now.since(used_at) >= EXPIRED_AFTER
        {
            table.close(id);
        }
        drop(table);
        self.watched.iter().for_each(|stripe| lock(stripe).sweep());
    }

    /// Resolves a fetch request against its session.
    pub fn open(
        &self,
        request: &FetchRequest,
        version: i16,
        principal: &Arc<Principal>,
        now: Instant,
    ) -> Result<FetchContext, ErrorCode> {
        let by_id = version >= 13;
        if request.session_epoch == EPOCH_FINAL || version < 7 {
            if request.session_id != 0 {
                lock(&self.table).close_own(request.session_id, principal);
            }
            return Ok(outside(wanted_of(request, by_id)));
        }
        if request.session_epoch == EPOCH_INITIAL {
            return Ok(self.start(request, by_id, principal, now));
        }
        self.resume(request, by_id, principal, now)
    }

    fn start(
        &self,
        request: &FetchRequest,
        by_id: bool,
        principal: &Arc<Principal>,
        now: Instant,
    ) -> FetchContext {
        let wanted = wanted_of(request, by_id);
        let mut session = Session::new(by_id, now, now + self.whole_every);
        for asked in &wanted {
            session.want(asked.key.clone(), asked.wanted);
        }
        let mut table = lock(&self.table);
        table.close_own(request.session_id, principal);
        let has_room = table.partitions + session.len() <= PARTITIONS_MAX;
        if wanted.is_empty() || !has_room || !table.make_room(self.sessions_max, now) {
            return outside(wanted);
        }
        let id = table.fresh_id();
        let partitions = session.len();
        let session = Arc::new(Mutex::new(session));
        let open = Open {
            owner: principal.clone(),
            session: session.clone(),
        };
        table.open(id, open, partitions, now);
        FetchContext {
            session: Some((id, session)),
            whole: Some(wanted),
        }
    }

    fn resume(
        &self,
        request: &FetchRequest,
        by_id: bool,
        principal: &Principal,
        now: Instant,
    ) -> Result<FetchContext, ErrorCode> {
        let id = request.session_id;
        let found = self.lookup.find(id, principal);
        let shared = found.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let used = {
            let mut session = lock(&shared);
            if session.epoch != request.session_epoch {
                return Err(ErrorCode::InvalidFetchSessionEpoch);
            }
            if session.by_id != by_id {
                return Err(ErrorCode::FetchSessionTopicIdError);
            }
            session.epoch = if session.epoch == i32::MAX {
                1
            } else {
                session.epoch + 1
            };
            let had = session.len();
            for asked in wanted_of(request, by_id) {
                session.want(asked.key, asked.wanted);
            }
            for key in forgotten_of(request, by_id) {
                session.forget(&key);
            }
            if now >= session.whole_at {
                session.whole_at = now + self.whole_every;
                session.mark_all_changed();
            }
            let is_due = session.len() != had || now.since(session.used_at) >= USE_RECORDED_EVERY;
            is_due.then(|| (std::mem::replace(&mut session.used_at, now), session.len()))
        };
        if let Some((was_used_at, partitions)) = used {
            lock(&self.table).used(id, partitions, was_used_at, now)?;
        }
        Ok(FetchContext {
            session: Some((id, shared)),
            whole: None,
        })
    }
}

impl Table {
    fn open(&mut self, id: i32, open: Open, partitions: usize, now: Instant) {
        self.partitions += partitions;
        self.sessions.insert(id, partitions);
        self.lookup.stripe(id).insert(id, open);
        self.by_use.insert((now, id));
    }

    fn close_own(&mut self, id: i32, principal: &Principal) {
        if self.lookup.find(id, principal).is_some() {
            self.close(id);
        }
    }

    /// Records a session's use and its partition count. If the total exceeds the limit, this session is closed and its
    /// fetcher starts over.
    fn used(
        &mut self,
        id: i32,
        partitions: usize,
        was_used_at: Instant,
        now: Instant,
    ) -> Result<(), ErrorCode> {
        let Some(had) = self.sessions.get_mut(&id) else {
            return Ok(()); // closed meanwhile, but this request still gets a response
        };
        let grows = partitions > *had;
        self.partitions = self.partitions - *had + partitions;
        *had = partitions;
        if grows && self.partitions > PARTITIONS_MAX {
            self.close(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if self.by_use.remove(&(was_used_at, id)) {
            self.by_use.insert((now, id));
        }
        Ok(())
    }

    fn close(&mut self, id: i32) {
        if let Some(partitions) = self.sessions.remove(&id) {
            self.partitions -= partitions;
            self.lookup.stripe(id).remove(&id);
            self.by_use.retain(|(_, used)| *used != id);
        }
    }

    fn make_room(&mut self, sessions_max: usize, now: Instant) -> bool {
        if self.sessions.len() < sessions_max {
            return true;
        }
        let Some(&(used_at, id)) = self.by_use.first() else {
            return false;
        };
        let evictable = now.since(used_at) >= EVICTABLE_AFTER;
        if evictable {
            self.evicted += 1;
            self.close(id);
        }
        evictable
    }

    fn fresh_id(&mut self) -> i32 {
        loop {
            let id = (self.prng.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

fn outside(wanted: Vec<AskedPartition>) -> FetchContext {
    FetchContext {
        session: None,
        whole: Some(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_base::Uuid;
    use milena_protocol::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
    use milena_protocol::fetch_response::PartitionData;

    fn request(id: i32, epoch: i32, partitions: &[i32]) -> FetchRequest {
        let partitions = partitions.iter().map(|&partition| FetchPartition {
            partition,
            ..FetchPartition::default()
        });
        let topic = FetchTopic {
            topic_id: Uuid::ONE,
            partitions: partitions.collect(),
            ..FetchTopic::default()
        };
        FetchRequest {
            session_id: id,
            session_epoch: epoch,
            topics: vec![topic],
            ..FetchRequest::default()
        }
    }

    fn id(partition: i32) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::ONE, partition)
    }

    fn owner() -> Arc<Principal> {
        Arc::new(Principal::ANONYMOUS)
    }

    fn sessions() -> FetchSessions {
        FetchSessions::new(1, Duration::from_secs(5), Prng::new(1))
    }

    /// Simulates reading the fetch's partitions, finding this high watermark and no records.
    fn look(sessions: &FetchSessions, context: &FetchContext, high_watermark: i64) -> Vec<Looked> {
        let asked = context.asked();
        let ids = asked.iter().map(|s| (s, id(s.key.partition)));
        sessions.watch(context, ids);
        let looked = asked.into_iter().map(|asked| Looked {
            asked,
            data: PartitionData {
                high_watermark,
                log_start_offset: 0,
                ..PartitionData::default()
            },
            at_rest: true,
        });
        let looked: Vec<_> = looked.collect();
        context.looked(&looked);
        looked
    }

    /// The partitions in the response.
    fn told(context: &FetchContext, mut looked: Vec<Looked>) -> Vec<i32> {
        context.tell(&mut looked);
        looked.iter().map(|l| l.asked.key.partition).collect()
    }

    #[test]
    fn a_session_returns_only_what_changed() {
        let sessions = sessions();
        let first = sessions.open(&request(0, 0, &[0, 1]), 13, &owner(), Instant(0));
        let first = first.unwrap();
        let session = first.session_id();
        assert_ne!(session, 0);
        assert_eq!(told(&first, look(&sessions, &first, 5)), [0, 1]);

        let mut next = request(session, 1, &[]);
        next.forgotten_topics_data = vec![ForgottenTopic {
            topic_id: Uuid::ONE,
            partitions: vec![1],
            ..ForgottenTopic::default()
        }];
        let second = sessions.open(&next, 13, &owner(), Instant(1)).unwrap();
        assert_eq!(look(&sessions, &second, 5).len(), 1, "1 was forgotten");
        sessions.mark_changed(id(0));
        assert!(told(&second, look(&sessions, &second, 5)).is_empty());
        sessions.mark_changed(id(0));
        assert_eq!(told(&second, look(&sessions, &second, 6)), [0]);

        let again = sessions.open(&request(session, 1, &[]), 13, &owner(), Instant(1));
        assert_eq!(again.err(), Some(ErrorCode::InvalidFetchSessionEpoch));
        let by_name = sessions.open(&request(session, 2, &[]), 12, &owner(), Instant(1));
        assert_eq!(by_name.err(), Some(ErrorCode::FetchSessionTopicIdError));
        let unknown = sessions.open(&request(session + 1, 2, &[]), 13, &owner(), Instant(1));
        assert_eq!(unknown.err(), Some(ErrorCode::FetchSessionIdNotFound));
    }

    #[test]
    fn a_fetch_reads_changed_partitions_and_periodically_all() {
        let sessions = sessions();
        let first = sessions.open(&request(0, 0, &[0, 1, 2]), 13, &owner(), Instant(0));
        let first = first.unwrap();
        let session = first.session_id();
        told(&first, look(&sessions, &first, 5));
        let next = |epoch, wanted: &[i32], at| {
            let request = request(session, epoch, wanted);
            sessions.open(&request, 13, &owner(), at).unwrap()
        };
        let looked_at = |context: &FetchContext| {
            let looked = look(&sessions, context, 5);
            let partitions = looked.iter().map(|l| l.asked.key.partition);
            partitions.collect::<Vec<_>>()
        };
        // The response was complete, so the next read finds the partitions at rest.
        assert_eq!(looked_at(&next(1, &[], Instant(1))), [0, 1, 2]);
        let resting = next(2, &[], Instant(2));
        assert!(looked_at(&resting).is_empty());
        assert_eq!(sessions.mark_changed(id(1)), [session]);
        assert!(
            sessions.mark_changed(id(1)).is_empty(),
            "it is ready already"
        );
        assert_eq!(looked_at(&resting), [1]);
        // A partition that changes during a read is read again.
        sessions.mark_changed(id(1));
        let before = resting.asked();
        sessions.watch(&resting, before.iter().map(|s| (s, id(1))));
        sessions.mark_changed(id(1));
        let data = PartitionData {
            high_watermark: 5,
            log_start_offset: 0,
            ..PartitionData::default()
        };
        let at_rest = true;
        let looked = before.into_iter().map(|asked| Looked {
            asked,
            data: data.clone(),
            at_rest,
        });
        resting.looked(&looked.collect::<Vec<_>>());
        assert_eq!(looked_at(&resting), [1]);
        // Partitions that the fetcher lists again are read, and so are all of them periodically.
        assert_eq!(looked_at(&next(3, &[2], Instant(3))), [2]);
        let later = Instant::from_millis(5001);
        assert_eq!(looked_at(&next(4, &[], later)), [0, 1, 2]);
        assert!(looked_at(&next(5, &[], later)).is_empty());
    }

    #[test]
    fn a_session_in_use_is_not_evicted_and_an_evicted_one_is_not_found() {
        let sessions = sessions();
        let fetch = |id, epoch, ms| {
            let at = Instant::from_millis(ms);
            let context = sessions.open(&request(id, epoch, &[0]), 13, &owner(), at);
            context.map(|context| context.session_id())
        };
        let id = fetch(0, 0, 0).unwrap();
        for epoch in 1..=300 {
            assert_eq!(fetch(id, epoch, 500 * epoch as u64), Ok(id));
        }
        assert_eq!(fetch(0, 0, 150_000), Ok(0));
        assert_ne!(fetch(0, 0, 270_000), Ok(0));
        let gone = Err(ErrorCode::FetchSessionIdNotFound);
        assert_eq!(fetch(id, 301, 270_000), gone);
    }

    #[test]
    fn only_long_idle_sessions_are_evicted() {
        let sessions = sessions();
        let open = |at| {
            sessions
                .open(&request(0, 0, &[0]), 13, &owner(), at)
                .unwrap()
        };
        assert_ne!(open(Instant(0)).session_id(), 0);
        assert_eq!(open(Instant(1)).session_id(), 0);
        assert_ne!(open(Instant::from_millis(120_001)).session_id(), 0);
        assert_eq!(lock(&sessions.table).sessions.len(), 1);
    }
}
