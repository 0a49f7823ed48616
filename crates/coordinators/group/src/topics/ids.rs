//! The ids of topics that members name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::Uuid;
use milena_protocol::Str;

use super::Topics;
use crate::assignor::java;

/// A set of names, and the ids of those that exist.
type ResolvedTopicIds = (Arc<BTreeSet<Str>>, Arc<[Uuid]>);

/// Topic ids for sets of names. Most members have the same set.
pub(crate) struct TopicIdResolver<'a> {
    topics: &'a dyn Topics,
    last_resolved: Option<ResolvedTopicIds>,
    /// The number of partitions of each topic that was named.
    pub(crate) partition_counts: BTreeMap<Uuid, i32>,
}

impl<'a> TopicIdResolver<'a> {
    pub(crate) fn new(topics: &'a dyn Topics) -> TopicIdResolver<'a> {
        TopicIdResolver {
            topics,
            last_resolved: None,
            partition_counts: BTreeMap::new(),
        }
    }

    /// In Kafka's iteration order of the names.
    pub(crate) fn resolve(&mut self, names: Arc<BTreeSet<Str>>) -> Arc<[Uuid]> {
        if let Some((last, ids)) = &self.last_resolved
            && (Arc::ptr_eq(last, &names) || *last == names)
        {
            return ids.clone();
        }
        let sorted: Vec<&Str> = names.iter().collect();
        let capacity = java::hash_set_capacity(sorted.len());
        let ordered = java::in_order(sorted, capacity, |name| java::string_hash(name));
        let mut ids = Vec::with_capacity(ordered.len());
        for name in ordered {
            if let (Some(id), Some(count)) = (self.topics.id(name), self.topics.partitions(name)) {
                self.partition_counts.insert(id, count);
                ids.push(id);
            }
        }
        let ids: Arc<[Uuid]> = ids.into();
        self.last_resolved = Some((names, ids.clone()));
        ids
    }
}
