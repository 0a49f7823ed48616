//! The ids of topics that members name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::Uuid;
use milena_protocol::Str;

use super::Topics;
use crate::assignor::java;

type Names = BTreeSet<Str>;

/// Topic ids for sets of names. A group usually has few different sets, and each is resolved once.
pub(crate) struct TopicIdResolver<'a> {
    topics: &'a dyn Topics,
    /// The ids of the names that exist.
    resolved: BTreeMap<Arc<Names>, Arc<[Uuid]>>,
    /// The same for the keys of `resolved`, by address. Members with equal sets share one allocation, so this saves
    /// comparing their names.
    by_address: BTreeMap<*const Names, Arc<[Uuid]>>,
    /// The number of partitions of each topic that was named.
    pub(crate) partition_counts: BTreeMap<Uuid, i32>,
}

impl<'a> TopicIdResolver<'a> {
    pub(crate) fn new(topics: &'a dyn Topics) -> TopicIdResolver<'a> {
        TopicIdResolver {
            topics,
            resolved: BTreeMap::new(),
            by_address: BTreeMap::new(),
            partition_counts: BTreeMap::new(),
        }
    }

    /// In Kafka's iteration order of the names.
    pub(crate) fn resolve(&mut self, names: Arc<Names>) -> Arc<[Uuid]> {
        let address = Arc::as_ptr(&names);
        if let Some(ids) = self
            .by_address
            .get(&address)
            .or_else(|| self.resolved.get(&names))
        {
            return ids.clone();
        }
        let sorted: Vec<&Str> = names.iter().collect();
        let ordered = java::in_order(sorted, java::DEFAULT_CAPACITY, |name| {
            java::string_hash(name)
        });
        let mut ids = Vec::with_capacity(ordered.len());
        for name in ordered {
            if let (Some(id), Some(count)) = (self.topics.id(name), self.topics.partitions(name)) {
                self.partition_counts.insert(id, count);
                ids.push(id);
            }
        }
        let ids: Arc<[Uuid]> = ids.into();
        self.by_address.insert(address, ids.clone());
        self.resolved.insert(names, ids.clone());
        ids
    }
}
