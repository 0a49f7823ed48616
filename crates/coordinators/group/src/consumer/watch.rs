//! Soft state about topics: the groups that must refresh their topic metadata, topic hashes, and settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use milena_base::Now;
use milena_protocol::Str;

use crate::assignor::Assignor;
use crate::config::ConsumerGroupSettings;
use crate::consumer::ConsumerGroups;
use crate::consumer::group::ConsumerGroup;
use crate::kind::GroupKind;
use crate::topics::MetadataCache;

/// Topic state that is kept outside the groups.
#[derive(Debug, Default)]
pub(crate) struct TopicCache {
    pub(crate) seen: MetadataCache,
    /// Groups whose regular expressions are about to be resolved.
    pub(crate) resolving: BTreeSet<Str>,
    /// The latest metadata version that added topics.
    pub(crate) newest_topics: i64,
}

impl ConsumerGroups {
    /// Resets the state after the partition is loaded.
    pub(crate) fn begin(&mut self) {
        self.watch = TopicCache {
            newest_topics: self.topics.version(),
            ..TopicCache::default()
        };
    }

    pub(crate) fn forget(&mut self, group_id: &Str) {
        self.watch.seen.forget(group_id);
    }

    /// Drops the entries of groups that do not exist. An entry is added before its group is written, and some groups
    /// never are.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&Str) -> bool) {
        self.watch.seen.retain(is_there);
    }

    /// Whether the group's topics may have changed since its last refresh.
    pub(crate) fn is_stale(&self, group: &ConsumerGroup, now: Now) -> bool {
        self.watch.seen.is_stale(&group.id, group.epoch, now)
    }

    pub(crate) fn mark_fresh(&mut self, group_id: &Str, epoch: i32, now: Now) {
        self.watch.seen.mark_fresh(group_id, epoch, now);
    }

    /// Handles topics that were created, deleted or expanded. `created` is true if at least one is new.
    pub(crate) fn topics_changed(
        &mut self,
        names: &[Str],
        created: bool,
        groups: &OrdMap<Str, Arc<ConsumerGroup>>,
    ) {
        self.watch.seen.changed(names);
        if created {
            self.watch.newest_topics = self.topics.version();
        }
        let concerned =
            |group: &Arc<ConsumerGroup>| names.iter().any(|n| group.is_subscribed_to(n));
        let unconcerned = |id: &Str| groups.get(id).is_some_and(|group| !concerned(group));
        self.retain(unconcerned);
    }

    /// The first of `group.consumer.assignors`.
    pub(crate) fn default_assignor(&self) -> Assignor {
        let first = self.config.consumer.assignors.first();
        first.copied().unwrap_or(Assignor::Uniform)
    }

    pub(crate) fn settings_of(&self, group_id: &str) -> ConsumerGroupSettings {
        let own = self.topics.consumer_settings(group_id);
        own.unwrap_or(self.config.consumer.defaults)
    }
}
