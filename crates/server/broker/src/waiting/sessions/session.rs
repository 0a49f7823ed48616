//! One fetch session: each partition's fetch parameters and last sent offsets, and the queues of partitions to read.
//!
//! A fetch must not visit the partitions that have nothing new. Each read therefore decides when its partition needs
//! the next one ([`NextRead`]), and the session has a queue for each such occasion. A partition that has returned
//! records moves to the end of the read order, so that it cannot fill every response and starve the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::Groups;
use milena_base::Instant;
use milena_protocol::fetch_response::PartitionData;

use super::keys::{FetchKey, FetchParameters, RequestedPartition, ResolvedKey};
use super::table::SessionSize;

/// Session epoch of a request that opens a session.
pub(super) const EPOCH_INITIAL: i32 = 0;
/// How often partitions are read again while the leader's replication quota is exceeded.
const THROTTLED_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of partitions that a fetch takes from its session at a time.
const PAGE_PARTITIONS: usize = 32;

/// What the authorization of a session's fetches depends on. If it changes, the next fetch checks the partitions at
/// rest too, so that the client gets the error without waiting for new records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchAuthState {
    pub host: IpAddr,
    pub groups: Groups,
    pub is_follower: bool,
    /// See `Authorizer::revision`.
    pub revision: u64,
}

pub struct PartitionResult {
    pub requested: RequestedPartition,
    pub data: PartitionData,
    pub next_read: NextRead,
}

/// When a partition must be read again, unless it changes earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRead {
    /// In every attempt. The partition is *ready*.
    Always,
    /// Once a response has space for it. The partition is in the *backlog*.
    Backlog,
    /// When the next request arrives.
    NextRequest,
    /// When a request arrives after [`THROTTLED_RETRY_INTERVAL`].
    AfterThrottle,
    /// Only after a change. The partition is *at rest*.
    OnChange,
}

/// The progress of one attempt through the partitions of a fetch.
#[derive(Default)]
pub struct PageCursor {
    /// The position of the next partition in the read order.
    pub(super) next_position: u64,
    pub(super) is_finished: bool,
}

/// The partitions that wait for a read, by [`NextRead`] and position. Each is in at most one queue.
#[derive(Default)]
struct ReadQueues([Queue; NextRead::OnChange as usize]);

type Queue = BTreeMap<u64, Arc<ResolvedKey>>;

impl ReadQueues {
    fn get(&self, queue: NextRead) -> &Queue {
        &self.0[queue as usize]
    }

    fn mark_changed(&mut self, entry: &mut CachedPartition) {
        entry.change_count += 1;
        self.set_next_read(entry, NextRead::Always);
    }

    fn set_next_read(&mut self, entry: &mut CachedPartition, next_read: NextRead) {
        if entry.next_read == next_read {
            return;
        }
        if let Some(queue) = self.0.get_mut(entry.next_read as usize) {
            queue.remove(&entry.position);
        }
        if let Some(queue) = self.0.get_mut(next_read as usize) {
            queue.insert(entry.position, entry.key.clone());
        }
        entry.next_read = next_read;
    }
}

#[derive(Clone, Copy, Debug)]
struct SentOffsets {
    high_watermark: i64,
    log_start: i64,
}

const NOTHING_SENT: SentOffsets = SentOffsets {
    high_watermark: -1,
    log_start: -1,
};

impl SentOffsets {
    /// Whether this response holds anything new for the fetcher.
    fn differs_from(&self, data: &PartitionData) -> bool {
        data.records
            .as_ref()
            .is_some_and(|records| !records.is_empty())
            || data.error_code != 0
            || self.high_watermark != data.high_watermark
            || self.log_start != data.log_start_offset
            || data.preferred_read_replica >= 0
            || data.diverging_epoch.end_offset >= 0
    }
}

struct CachedPartition {
    key: Arc<ResolvedKey>,
    /// The position in the read order. Partitions that returned data move to the end.
    position: u64,
    next_read: NextRead,
    parameters: FetchParameters,
    sent_offsets: SentOffsets,
    /// Counts the partition's changes. Reads run without the session's lock, so this shows whether one has missed a
    /// change.
    change_count: u64,
}

impl CachedPartition {
    fn to_requested(&self) -> RequestedPartition {
        RequestedPartition {
            key: self.key.clone(),
            parameters: self.parameters,
            change_count: self.change_count,
            sent_high_watermark: Some(self.sent_offsets.high_watermark),
        }
    }
}

/// The entry of a key, unless the partition has left the session since. If it has joined again, it has another key.
fn entry_of<'a>(
    entries: &'a mut [CachedPartition],
    key: &Arc<ResolvedKey>,
) -> Option<&'a mut CachedPartition> {
    let entry = entries.get_mut(key.index())?;
    Arc::ptr_eq(&entry.key, key).then_some(entry)
}

/// The memory of a partition in a session: its entry, its key, their indexes and its watch.
const PARTITION_BYTES: usize = 512;

pub(super) struct Session {
    pub epoch: i32,
    pub last_used_at: Instant,
    /// When a fetch next reads all partitions.
    pub full_scan_at: Instant,
    pub uses_topic_ids: bool,
    /// A follower gets the high watermark again if it has not adopted it. A consumer gets Kafka's responses.
    pub is_follower: bool,
    /// The authorization inputs of the last fetch, or `None` without an authorizer.
    pub auth_state: Option<FetchAuthState>,
    /// The number of changes that would have woken a parked fetch.
    pub wake_count: u64,
    partitions: Vec<CachedPartition>,
    /// The index in `partitions`, for the keys of a request.
    indexes: BTreeMap<FetchKey, usize>,
    /// The length of the topic names in all keys. Those of one request share a name, but later ones bring their own.
    name_bytes: usize,
    queues: ReadQueues,
    /// When throttled partitions are read again.
    throttled_until: Instant,
    next_position: u64,
}

impl Session {
    pub fn new(uses_topic_ids: bool, now: Instant, full_scan_at: Instant) -> Session {
        Session {
            epoch: EPOCH_INITIAL + 1,
            last_used_at: now,
            full_scan_at,
            uses_topic_ids,
            is_follower: false,
            auth_state: None,
            wake_count: 0,
            partitions: Vec::new(),
            indexes: BTreeMap::new(),
            name_bytes: 0,
            queues: ReadQueues::default(),
            throttled_until: now,
            next_position: 0,
        }
    }

    /// Adds a partition or replaces its parameters. In both cases it becomes ready.
    pub fn upsert(&mut self, key: FetchKey, parameters: FetchParameters) {
        if let Some(index) = self.indexes.get(&key) {
            let entry = &mut self.partitions[*index];
            // A follower drops a response from its previous leader epoch, and an idle partition would send no other.
            if self.is_follower
                && entry.parameters.current_leader_epoch != parameters.current_leader_epoch
            {
                entry.sent_offsets = NOTHING_SENT;
            }
            entry.parameters = parameters;
            // A follower ignores the high watermark of some responses, such as one that makes it truncate.
            let sent = &mut entry.sent_offsets.high_watermark;
            *sent = parameters.high_watermark.min(*sent);
            return self.queues.mark_changed(entry);
        }

        self.name_bytes += key.topic.len();
        let index = self.partitions.len();
        let mut entry = CachedPartition {
            key: ResolvedKey::new(key.clone(), index),
            position: self.next_position,
            next_read: NextRead::OnChange,
            parameters,
            sent_offsets: NOTHING_SENT,
            change_count: 0,
        };
        self.next_position += 1;
        self.queues.set_next_read(&mut entry, NextRead::Always);
        self.partitions.push(entry);
        self.indexes.insert(key, index);
    }

    pub fn remove(&mut self, key: &FetchKey) {
        let Some(index) = self.indexes.remove(key) else {
            return;
        };
        self.name_bytes -= key.topic.len();
        let mut entry = self.partitions.swap_remove(index);
        self.queues.set_next_read(&mut entry, NextRead::OnChange);
        if let Some(moved) = self.partitions.get(index) {
            moved.key.set_index(index);
            self.indexes.insert(FetchKey::clone(&moved.key), index);
        }

        // The cache counts the current partitions, so a session must not keep the memory of those that have left.
        if self.partitions.len() < self.partitions.capacity() / 3 {
            self.partitions.shrink_to_fit();
        }
    }

    pub fn find(&self, key: &FetchKey) -> Option<RequestedPartition> {
        let index = self.indexes.get(key)?;
        Some(self.partitions[*index].to_requested())
    }

    /// All partitions. As long as none was removed, they are in the order in which they were added.
    pub fn all_partitions(&self) -> Vec<RequestedPartition> {
        let entries = self.partitions.iter();
        entries.map(CachedPartition::to_requested).collect()
    }

    pub fn mark_changed(&mut self, key: &Arc<ResolvedKey>) {
        if let Some(entry) = entry_of(&mut self.partitions, key) {
            self.queues.mark_changed(entry);
        }
    }

    pub fn mark_all_changed(&mut self) {
        for entry in &mut self.partitions {
            self.queues.set_next_read(entry, NextRead::Always);
        }
    }

    /// Queues the partitions that waited for a new request.
    pub fn on_request(&mut self, now: Instant) {
        self.requeue(NextRead::NextRequest, NextRead::Always);
        if now >= self.throttled_until {
            self.throttled_until = now + THROTTLED_RETRY_INTERVAL;
            self.requeue(NextRead::AfterThrottle, NextRead::Backlog);
        }
    }

    fn requeue(&mut self, from: NextRead, to: NextRead) {
        if self.queues.get(from).is_empty() {
            return;
        }
        for key in std::mem::take(&mut self.queues.0[from as usize]).into_values() {
            if let Some(entry) = entry_of(&mut self.partitions, &key) {
                self.queues.set_next_read(entry, to);
            }
        }
    }

    pub fn clear(&mut self) {
        *self = Session::new(self.uses_topic_ids, self.last_used_at, self.full_scan_at);
    }

    pub fn size(&self) -> SessionSize {
        SessionSize {
            partitions: self.len(),
            bytes: (self.len() * PARTITION_BYTES + self.name_bytes) as u64,
        }
    }

    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// The next ready partitions in the read order, merged with the backlog unless the response is full.
    pub fn next_page(&self, cursor: &mut PageCursor, is_full: bool) -> Vec<RequestedPartition> {
        let remaining = |queue| self.queues.get(queue).range(cursor.next_position..);
        let backlog_max = if is_full { 0 } else { PAGE_PARTITIONS };
        let ready = remaining(NextRead::Always).take(PAGE_PARTITIONS);
        let backlog = remaining(NextRead::Backlog).take(backlog_max);
        let to_requested =
            |(_, key): (_, &Arc<ResolvedKey>)| self.partitions[key.index()].to_requested();
        let mut page: Vec<_> = ready.chain(backlog).map(to_requested).collect();

        let position =
            |requested: &RequestedPartition| self.partitions[requested.key.index()].position;
        if !self.queues.get(NextRead::Backlog).is_empty() {
            page.sort_by_key(position);
            page.truncate(PAGE_PARTITIONS);
        }

        cursor.is_finished = page.len() < PAGE_PARTITIONS;
        if let Some(last) = page.last() {
            cursor.next_position = position(last) + 1;
        }
        page
    }

    /// Queues the partition as its read has decided. It stays ready if it has changed since, or has something to send.
    pub fn record_read(&mut self, result: &PartitionResult) {
        let RequestedPartition {
            key, change_count, ..
        } = &result.requested;
        let Some(entry) = entry_of(&mut self.partitions, key) else {
            return;
        };
        if entry.change_count == *change_count && !entry.sent_offsets.differs_from(&result.data) {
            self.queues.set_next_read(entry, result.next_read);
        } else {
            self.queues.set_next_read(entry, NextRead::Always);
        }
    }

    /// Records the data as sent, and returns whether it changed.
    pub fn record_sent(&mut self, result: &PartitionResult) -> bool {
        let requested = &result.requested;
        let data = &result.data;
        let Some(entry) = entry_of(&mut self.partitions, &requested.key) else {
            return true;
        };

        let is_changed = entry.sent_offsets.differs_from(data);
        // After an error or a divergence, the fetcher has not adopted the high watermark, so it counts as a change again.
        let must_truncate = self.is_follower && data.diverging_epoch.end_offset >= 0;
        let is_adopted = data.error_code == 0 && !must_truncate;
        entry.sent_offsets = SentOffsets {
            high_watermark: if is_adopted { data.high_watermark } else { -1 },
            log_start: data.log_start_offset,
        };

        if data
            .records
            .as_ref()
            .is_some_and(|records| !records.is_empty())
        {
            self.queues.set_next_read(entry, NextRead::OnChange);
            entry.position = self.next_position;
            self.queues.set_next_read(entry, NextRead::Always);
            self.next_position += 1;
        } else if result.next_read == NextRead::OnChange
            && entry.change_count == requested.change_count
        {
            // It was ready only because its offsets had to be sent.
            self.queues.set_next_read(entry, NextRead::OnChange);
        }
        is_changed
    }
}
