//! The partitions that a fetch request names, and what a session remembers in order to find them without a search.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use milena_base::{ErrorCode, TopicIdPartition, Uuid};
use milena_metadata::Image;
use milena_protocol::{FetchRequest, Str};

use crate::partitions::hosted::Hosted;

/// A partition as a fetch request names it: by id from version 13 on, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchKey {
    pub topic_id: Uuid,
    pub topic: Str,
    pub partition: i32,
}

/// Finds the topics of keys in the metadata. Consecutive keys of the same topic need only one search.
pub(crate) struct KeyResolver<'a> {
    image: &'a Image,
    last_topic: Option<(Uuid, &'a str)>,
}

impl<'a> KeyResolver<'a> {
    pub fn new(image: &'a Image) -> KeyResolver<'a> {
        KeyResolver {
            image,
            last_topic: None,
        }
    }

    /// The partition that the key names, and the name of its topic.
    pub fn resolve(&mut self, key: &FetchKey) -> Result<(TopicIdPartition, &'a str), ErrorCode> {
        let (id, name) = match self.last_topic {
            Some((id, name)) if id == key.topic_id || name == key.topic.as_str() => (id, name),
            _ => self.find_topic(key)?,
        };
        self.last_topic = Some((id, name));
        Ok((TopicIdPartition::new(id, key.partition), name))
    }

    fn find_topic(&self, key: &FetchKey) -> Result<(Uuid, &'a str), ErrorCode> {
        let topics = &self.image.topics;
        let topic = if key.topic.is_empty() {
            topics.get(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?
        } else {
            topics
                .named(&key.topic)
                .ok_or(ErrorCode::UnknownTopicOrPartition)?
        };
        Ok((topic.id, topic.name.as_str()))
    }
}

/// A key with the results of its lookups, which last as long as the partition is in its session.
#[derive(Debug)]
pub struct ResolvedKey {
    key: FetchKey,
    /// The index of its entry in the session. It is only used under the session's lock.
    index: AtomicUsize,
    /// The replica that the first read has found.
    pub(crate) hosted: OnceLock<Weak<Hosted>>,
}

impl ResolvedKey {
    pub(super) fn new(key: FetchKey, index: usize) -> Arc<ResolvedKey> {
        Arc::new(ResolvedKey {
            key,
            index: AtomicUsize::new(index),
            hosted: OnceLock::new(),
        })
    }

    pub(super) fn index(&self) -> usize {
        self.index.load(Ordering::Relaxed)
    }

    pub(super) fn set_index(&self, index: usize) {
        self.index.store(index, Ordering::Relaxed);
    }
}

impl Deref for ResolvedKey {
    type Target = FetchKey;

    fn deref(&self) -> &FetchKey {
        &self.key
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchParameters {
    pub offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub log_start: i64,
    /// The follower's high watermark, or `i64::MAX` if it reports none.
    pub high_watermark: i64,
}

/// A partition that a fetch must read.
#[derive(Clone, Debug)]
pub struct RequestedPartition {
    /// Shared with the session. Its watch becomes stale when the last reference is dropped.
    pub key: Arc<ResolvedKey>,
    pub parameters: FetchParameters,
    /// The session's count of this partition's changes, before the read.
    pub(super) change_count: u64,
    /// The high watermark that its session has sent last. `None` if the fetch requests no session.
    pub sent_high_watermark: Option<i64>,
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

/// The partitions that a request lists, including repetitions.
pub(super) fn listed_partitions(
    request: &FetchRequest,
    uses_topic_ids: bool,
) -> impl Iterator<Item = (FetchKey, FetchParameters)> {
    request.topics.iter().flat_map(move |topic| {
        let key = key_factory(uses_topic_ids, topic.topic_id, &topic.topic);
        topic.partitions.iter().map(move |partition| {
            let parameters = FetchParameters {
                offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch.max(-1),
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start: partition.log_start_offset,
                high_watermark: partition.high_watermark,
            };
            (key(partition.partition), parameters)
        })
    })
}

/// The partitions of a fetch without a session, including repetitions.
pub(super) fn requested_partitions(
    request: &FetchRequest,
    uses_topic_ids: bool,
) -> Vec<RequestedPartition> {
    let listed = listed_partitions(request, uses_topic_ids);
    let all = listed.map(|(key, parameters)| RequestedPartition {
        key: ResolvedKey::new(key, 0),
        parameters,
        change_count: 0,
        sent_high_watermark: None,
    });
    all.collect()
}

/// The indexes of the partitions, in the order of their keys.
pub(super) fn key_order(all: &[RequestedPartition]) -> Vec<usize> {
    let mut order = Vec::from_iter(0..all.len());
    order.sort_by_key(|index| &all[*index].key.key);
    order
}

/// A partition that is named twice keeps its first position and its last parameters.
pub(super) fn without_duplicates(all: Vec<RequestedPartition>) -> Vec<RequestedPartition> {
    let mut positions = BTreeMap::new();
    let mut distinct: Vec<RequestedPartition> = Vec::with_capacity(all.len());
    for requested in all {
        let position = *positions
            .entry(requested.key.key.clone())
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
