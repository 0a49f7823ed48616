//! Soft state about topics: the groups that must refresh their topic metadata, topic hashes, and settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use milena_base::Now;
use milena_protocol::Str;

use crate::assignor::Assignor;
use crate::config::ConsumerGroupSettings;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::regex_matches::RegexMatches;
use crate::consumer::{ConsumerGroups, ResolveRegexes};
use crate::kind::GroupKind;
use crate::topics::MetadataCache;

/// Topic state that is kept outside the groups.
#[derive(Debug, Default)]
pub(crate) struct TopicCache {
    pub(crate) metadata: MetadataCache,
    /// Groups whose regular expressions are about to be resolved.
    pub(crate) groups_resolving_regexes: BTreeSet<Str>,
    /// The resolutions that continue in a timer, by group.
    pub(super) unfinished_resolutions: BTreeMap<Str, ResolveRegexes>,
    /// By group and regular expression.
    pub(super) regex_matches: BTreeMap<Str, BTreeMap<Str, RegexMatches>>,
    /// The latest metadata version that added topics.
    pub(crate) last_new_topic_version: i64,
}

impl ConsumerGroups {
    /// Resets the state after the partition is loaded.
    pub(crate) fn reset_cache(&mut self) {
        self.cache = TopicCache {
            last_new_topic_version: self.topics.version(),
            ..TopicCache::default()
        };
    }

    pub(crate) fn remove_cached(&mut self, group_id: &Str) {
        self.cache.metadata.remove(group_id);
        self.cache.regex_matches.remove(group_id);
    }

    /// Drops the matches of groups that no longer subscribe by regular expression.
    pub(crate) fn drop_unused_matches(&mut self, groups: &OrdMap<Str, Arc<ConsumerGroup>>) {
        let has_regexes = |id: &Str| groups.get(id).is_some_and(|it| !it.regex_counts.is_empty());
        self.cache.regex_matches.retain(|id, _| has_regexes(id));
    }

    /// Drops the entries of groups that do not exist. An entry is added before its group is written, and some groups
    /// never are.
    pub(crate) fn retain_cached(&mut self, exists: impl Fn(&Str) -> bool) {
        self.cache.metadata.retain(exists);
    }

    /// Whether the group's topics may have changed since its last refresh.
    pub(crate) fn has_stale_metadata(&self, group: &ConsumerGroup, now: Now) -> bool {
        self.cache.metadata.is_stale(&group.id, group.epoch, now)
    }

    /// Whether no subscribed topic has changed since the group last checked them.
    pub(crate) fn knows_topics_of(&self, group: &ConsumerGroup) -> bool {
        let metadata = &self.cache.metadata;
        metadata.next_refresh(&group.id, group.epoch).is_some()
    }

    pub(crate) fn mark_metadata_refreshed(&mut self, group_id: &Str, epoch: i32, now: Now) {
        self.cache.metadata.mark_refreshed(group_id, epoch, now);
    }

    /// Handles topics that were created, deleted or expanded. `has_new_topics` is true if at least one is new.
    pub(crate) fn topics_changed(
        &mut self,
        names: &[Str],
        has_new_topics: bool,
        groups: &OrdMap<Str, Arc<ConsumerGroup>>,
    ) {
        self.cache.metadata.invalidate(names);
        if has_new_topics {
            self.cache.last_new_topic_version = self.topics.version();
        }
        let names: BTreeSet<&Str> = names.iter().collect();
        let is_affected = |group: &Arc<ConsumerGroup>| {
            if names.len() <= group.subscriptions.len() {
                names.iter().any(|name| group.is_subscribed_to(name))
            } else {
                group.subscriptions.keys().any(|name| names.contains(name))
            }
        };
        let is_unaffected = |id: &Str| groups.get(id).is_some_and(|group| !is_affected(group));
        self.retain_cached(is_unaffected);
    }

    /// The first of `group.consumer.assignors`.
    pub(crate) fn default_assignor(&self) -> Assignor {
        let first = self.config.consumer.assignors.first();
        first.copied().unwrap_or(Assignor::Uniform)
    }

    pub(crate) fn settings_of(&self, group_id: &str) -> ConsumerGroupSettings {
        let overrides = self.topics.consumer_settings(group_id);
        overrides.unwrap_or(self.config.consumer.defaults)
    }
}
