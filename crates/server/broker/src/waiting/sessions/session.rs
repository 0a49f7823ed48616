//! One fetch session: each partition's fetch parameters and last sent state, and the queues of partitions to read.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::Groups;
use milena_base::{ErrorCode, Instant, TopicIdPartition, Uuid};
use milena_metadata::Image;
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Str};

/// Session epoch of a request that opens a session.
pub(super) const EPOCH_INITIAL: i32 = 0;
/// How often partitions are read again while the leader's replication quota is exceeded.
const THROTTLED_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of partitions that a fetch takes from its session at a time.
const PAGE_PARTITIONS: usize = 32;

/// A partition as a fetch request names it: by id from version 13 on, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchKey {
    pub topic_id: Uuid,
    pub topic: Str,
    pub partition: i32,
}

impl FetchKey {
    /// The partition that it names.
    pub(crate) fn resolve(&self, image: &Image) -> Result<TopicIdPartition, ErrorCode> {
        self.resolve_with_name(image).map(|(id, _)| id)
    }

    /// The partition that it names, and the name of its topic.
    pub(crate) fn resolve_with_name<'a>(
        &self,
        image: &'a Image,
    ) -> Result<(TopicIdPartition, &'a str), ErrorCode> {
        let by_name = !self.topic.is_empty();
        let found = if by_name {
            image.topics.named(&self.topic)
        } else {
            image.topics.get(self.topic_id)
        };
        match found {
            Some(topic) => Ok((
                TopicIdPartition::new(topic.id, self.partition),
                topic.name.as_str(),
            )),
            None if by_name => Err(ErrorCode::UnknownTopicOrPartition),
            None => Err(ErrorCode::UnknownTopicId),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchParameters {
    pub offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub log_start: i64,
}

/// A partition that a fetch must read.
#[derive(Clone, Debug)]
pub struct RequestedPartition {
    /// Shared with the session. Its watch becomes stale when the last reference is dropped.
    pub key: Arc<FetchKey>,
    pub parameters: FetchParameters,
    /// Its change count before the read.
    change_count: u64,
}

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

type Queue = BTreeMap<u64, Arc<FetchKey>>;

impl ReadQueues {
    fn get(&self, queue: NextRead) -> &Queue {
        &self.0[queue as usize]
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
        data.records.as_ref().is_some_and(|r| !r.is_empty())
            || data.error_code != 0
            || self.high_watermark != data.high_watermark
            || self.log_start != data.log_start_offset
            || data.preferred_read_replica >= 0
            || data.diverging_epoch.end_offset >= 0
    }
}

struct CachedPartition {
    /// The watched key. A later request may refer to the partition by an equal key.
    key: Arc<FetchKey>,
    /// The position in the read order. Partitions that returned data move to the end.
    position: u64,
    next_read: NextRead,
    parameters: FetchParameters,
    sent_offsets: SentOffsets,
    change_count: u64,
}

pub(super) struct Session {
    pub epoch: i32,
    pub last_used_at: Instant,
    /// When a fetch next reads all partitions.
    pub full_scan_at: Instant,
    pub uses_topic_ids: bool,
    /// The authorization inputs of the last fetch, or `None` without an authorizer.
    pub auth_state: Option<FetchAuthState>,
    /// The number of changes that would have woken a parked fetch.
    pub wake_count: u64,
    partitions: BTreeMap<Arc<FetchKey>, CachedPartition>,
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
            auth_state: None,
            wake_count: 0,
            partitions: BTreeMap::new(),
            queues: ReadQueues::default(),
            throttled_until: now,
            next_position: 0,
        }
    }

    pub fn upsert(&mut self, key: Arc<FetchKey>, parameters: FetchParameters) {
        if let Some(entry) = self.partitions.get_mut(&key) {
            entry.parameters = parameters;
            return self.mark_changed(&key);
        }
        let mut entry = CachedPartition {
            key: key.clone(),
            position: self.next_position,
            next_read: NextRead::OnChange,
            parameters,
            sent_offsets: NOTHING_SENT,
            change_count: 0,
        };
        self.next_position += 1;
        self.queues.set_next_read(&mut entry, NextRead::Always);
        self.partitions.insert(key, entry);
    }

    pub fn remove(&mut self, key: &FetchKey) {
        if let Some(mut entry) = self.partitions.remove(key) {
            self.queues.set_next_read(&mut entry, NextRead::OnChange);
        }
    }

    pub fn mark_changed(&mut self, key: &FetchKey) {
        if let Some(entry) = self.partitions.get_mut(key) {
            entry.change_count += 1;
            self.queues.set_next_read(entry, NextRead::Always);
        }
    }

    pub fn mark_all_changed(&mut self) {
        for entry in self.partitions.values_mut() {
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
        for key in std::mem::take(&mut self.queues.0[from as usize]).into_values() {
            if let Some(entry) = self.partitions.get_mut(&key) {
                self.queues.set_next_read(entry, to);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// The next ready partitions in the read order, merged with the backlog unless the response is full.
    pub fn next_page(&self, cursor: &mut PageCursor, is_full: bool) -> Vec<RequestedPartition> {
        let first_in_queue = |queue, count| {
            self.queues
                .get(queue)
                .range(cursor.next_position..)
                .take(count)
        };
        let backlog = first_in_queue(NextRead::Backlog, if is_full { 0 } else { PAGE_PARTITIONS });
        let mut page: Vec<_> = first_in_queue(NextRead::Always, PAGE_PARTITIONS)
            .chain(backlog)
            .collect();
        page.sort_by_key(|(position, _)| **position);
        page.truncate(PAGE_PARTITIONS);
        cursor.is_finished = page.len() < PAGE_PARTITIONS;
        cursor.next_position = page
            .last()
            .map_or(cursor.next_position, |(position, _)| **position + 1);
        let partitions = page.into_iter().map(|(_, key)| {
            let entry = &self.partitions[&**key];
            RequestedPartition {
                key: key.clone(),
                parameters: entry.parameters,
                change_count: entry.change_count,
            }
        });
        partitions.collect()
    }

    pub fn record_read(&mut self, result: &PartitionResult) {
        let RequestedPartition {
            key, change_count, ..
        } = &result.requested;
        let Some(entry) = self.partitions.get_mut(key) else {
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
        let Some(entry) = self.partitions.get_mut(&requested.key) else {
            return true;
        };
        let is_changed = entry.sent_offsets.differs_from(data);
        entry.sent_offsets = SentOffsets {
            high_watermark: match data.error_code {
                0 => data.high_watermark,
                _ => -1, // so that recovery from the error counts as a change
            },
            log_start: data.log_start_offset,
        };
        if data.records.as_ref().is_some_and(|r| !r.is_empty()) {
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

/// Makes the keys of a topic's partitions. They share one copy of its name.
fn key_factory(
    uses_topic_ids: bool,
    topic_id: Uuid,
    topic: &Str,
) -> impl Fn(i32) -> FetchKey + use<> {
    // Copied, because a session outlives the request's buffer.
    let (topic_id, topic) = if uses_topic_ids {
        (topic_id, Str::default())
    } else {
        (Uuid::ZERO, topic.detached())
    };
    move |partition| FetchKey {
        topic_id,
        topic: topic.clone(),
        partition,
    }
}

pub(super) fn requested_partitions(
    request: &FetchRequest,
    uses_topic_ids: bool,
) -> Vec<RequestedPartition> {
    let mut all = Vec::new();
    for topic in &request.topics {
        let key = key_factory(uses_topic_ids, topic.topic_id, &topic.topic);
        for partition in &topic.partitions {
            let parameters = FetchParameters {
                offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch.max(-1),
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start: partition.log_start_offset,
            };
            all.push(RequestedPartition {
                key: Arc::new(key(partition.partition)),
                parameters,
                change_count: 0,
            });
        }
    }
    without_duplicates(all)
}

/// A partition that is named twice keeps its first position and its last parameters.
fn without_duplicates(all: Vec<RequestedPartition>) -> Vec<RequestedPartition> {
    if all.is_sorted_by(|earlier, later| earlier.key < later.key) {
        return all;
    }
    let mut positions = BTreeMap::new();
    let mut distinct: Vec<RequestedPartition> = Vec::with_capacity(all.len());
    for requested in all {
        let position = *positions
            .entry(requested.key.clone())
            .or_insert(distinct.len());
        match distinct.get_mut(position) {
            Some(first) => first.parameters = requested.parameters,
            None => distinct.push(requested),
        }
    }
    distinct
}

pub(super) fn forgotten_partitions(request: &FetchRequest, uses_topic_ids: bool) -> Vec<FetchKey> {
    let topics = request.forgotten_topics_data.iter();
    topics
        .flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions
                .copied()
                .map(key_factory(uses_topic_ids, topic.topic_id, &topic.topic))
        })
        .collect()
}
