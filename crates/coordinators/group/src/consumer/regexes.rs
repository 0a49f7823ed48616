//! Subscriptions by regular expression. Expressions are resolved to topics when one is added, when topics are created,
//! and periodically. Resolution is a separate write that follows the commit of the write that triggered it.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::regex::Regex;
use milena_protocol::Str;

use crate::consumer::group::{ConsumerGroup, replace_regex_topics};
use crate::consumer::heartbeat::PendingGroupChange;
use crate::consumer::member::ConsumerMember;
use crate::consumer::regex_matches::{RegexMatches, STEP_WORK_MAX};
use crate::consumer::{ConsumerGroups, ResolveRegexes, Write, reject};
use crate::context::{ShardContext, Timer, record_rebalance};
use crate::memory::NAME_BYTES;
use crate::rebalances::{Cause, Participant};
use crate::record::{ConsumerRecord, ResolvedRegex};

/// The minimum interval between two resolutions for one group.
const REFRESH_INTERVAL_MS_MIN: i64 = 10_000;

/// The effect of a member's change on its regular expression.
#[derive(Default)]
pub(crate) struct RegexUpdate {
    pub(crate) is_changed: bool,
    /// It changed, and the new expression is already resolved.
    pub(crate) is_resolved: bool,
}

impl ConsumerGroups {
    /// # Errors
    /// Returns `INVALID_REGULAR_EXPRESSION` for an invalid expression that is new to the group.
    pub(crate) fn update_regexes(
        &mut self,
        change: &mut PendingGroupChange,
        old: &ConsumerMember,
        new: &ConsumerMember,
        now: Now,
    ) -> Result<RegexUpdate, ApiError> {
        let group = change.group.clone();
        let mut update = RegexUpdate::default();
        let mut must_resolve = false;
        if old.regex != new.regex {
            update.is_changed = true;
            let previous = old.subscribed_regex();
            if let Some(previous) =
                previous.filter(|previous| group.regex_counts.get(*previous) == Some(&1))
            {
                let record = ConsumerRecord::Regex(previous.clone(), None);
                change.records.push(group.record(record));
            }
            match new.subscribed_regex() {
                Some(regex) if !group.regex_counts.contains_key(regex) => {
                    validate_regex(regex)?;
                    must_resolve = true;
                }
                Some(regex) => update.is_resolved = group.resolved_regexes.contains_key(regex),
                None => update.is_resolved = previous.is_some(),
            }
        }
        if must_resolve || !group.regex_counts.is_empty() {
            change.regexes_to_resolve =
                self.regexes_due_for_resolution(&group, old, new, must_resolve, now);
        }
        Ok(update)
    }

    /// Each different subscription with a regular expression gets its own set of topics, however short its request is.
    /// This refuses a further one if those sets exceed the memory for an assignment. An expression counts as matching
    /// all topics until it is resolved, so the error is retriable.
    pub(super) fn check_regex_memory(
        &self,
        group: &ConsumerGroup,
        new: &ConsumerMember,
    ) -> Result<(), ApiError> {
        let is_same = |it: &ConsumerMember| it.regex == new.regex && it.topics == new.topics;
        if new.subscribed_regex().is_none() || group.members().any(is_same) {
            return Ok(());
        }

        // Members with equal names share their set.
        let subscriptions: BTreeSet<_> = group
            .members()
            .filter_map(|it| Some((it.subscribed_regex()?, Arc::as_ptr(&it.topics))))
            .collect();
        let all_topics = self.topics.names().len();
        let topic_counts = subscriptions.iter().map(|(regex, _)| {
            let resolved = group.resolved_regexes.get(*regex);
            resolved.map_or(all_topics, |it| it.topics.len())
        });
        let bytes = topic_counts.sum::<usize>() * NAME_BYTES;
        if bytes <= self.config.memory.assignment_bytes_max {
            return Ok(());
        }

        self.config.memory.regex_refusals.count(&group.id, bytes);
        let reason =
            "The group has too many different subscriptions for the broker's memory budget.";
        reject(ErrorCode::CoordinatorNotAvailable, reason)
    }

    fn regexes_due_for_resolution(
        &mut self,
        group: &ConsumerGroup,
        old: &ConsumerMember,
        new: &ConsumerMember,
        must_resolve: bool,
        now: Now,
    ) -> Option<BTreeSet<Str>> {
        if self.cache.groups_resolving_regexes.contains(&group.id) {
            return None;
        }
        let any_resolved = group.resolved_regexes.values().next();
        let age = any_resolved.map_or(i64::MAX, |any_resolved| {
            now.ms_after(any_resolved.timestamp)
        });
        if age <= REFRESH_INTERVAL_MS_MIN {
            return None;
        }
        let regexes = group.regex_counts_after(Some(old), Some(new));
        let interval = i64::from(self.config.consumer.regex_refresh_interval_ms);
        let is_due = must_resolve
            || regexes.len() != group.resolved_regexes.len()
            || any_resolved.map_or(0, |any_resolved| any_resolved.version)
                < self.cache.last_new_topic_version
            || age > interval;
        if !is_due || regexes.is_empty() {
            return None;
        }
        Some(regexes.keys().cloned().collect())
    }

    /// Matches a part of the topics. Returns the topics of each expression once all are matched.
    fn match_topics(
        &mut self,
        group: &ConsumerGroup,
        request: &ResolveRegexes,
    ) -> Option<Vec<(Str, Arc<BTreeSet<Str>>)>> {
        let names = self.topics.names();
        let cached = self
            .cache
            .regex_matches
            .entry(group.id.clone())
            .or_default();
        let is_used = |regex: &Str| group.regex_counts.contains_key(regex);
        cached.retain(|regex, _| is_used(regex));
        let mut budget = STEP_WORK_MAX;
        let regexes = request.regexes.iter().filter(|regex| is_used(regex));
        let matching = regexes.map(|regex| {
            let matches = cached.entry(regex.clone());
            let matches = matches.or_insert_with(|| RegexMatches::new(regex));
            let is_complete = matches.update(&names, &mut budget);
            is_complete.then(|| (regex.clone(), matches.matching.clone()))
        });
        matching.collect()
    }

    /// The resolution that [`Timer::ResolveRegexes`] continues.
    pub(crate) fn take_unfinished_resolution(&mut self, group_id: &Str) -> Option<ResolveRegexes> {
        self.cache.unfinished_resolutions.remove(group_id)
    }

    /// Writes the resolved regular expressions, or continues in a timer if there are too many new topics for one step.
    /// `group` is `None` if the resolution is cancelled.
    pub(crate) fn resolve_regexes(
        &mut self,
        request: ResolveRegexes,
        group: Option<Arc<ConsumerGroup>>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group_id = request.group.clone();
        self.cache.groups_resolving_regexes.remove(&group_id);
        let group = group?;
        // The version is read first, so that it never includes a topic that was not matched.
        let version = self.topics.version();
        let Some(matching) = self.match_topics(&group, &request) else {
            self.cache.groups_resolving_regexes.insert(group_id.clone());
            self.cache
                .unfinished_resolutions
                .insert(group_id.clone(), request);
            context.continue_later(Timer::ResolveRegexes(group_id));
            return None;
        };
        let mut records = Vec::new();
        let mut subscriptions = group.subscriptions.clone();
        let mut needs_epoch_bump = false;
        for (regex, mut topics) in matching {
            if let Some(authorizer) = &request.authorizer {
                Arc::make_mut(&mut topics).retain(|topic| authorizer.may_describe(topic));
            }
            let new = ResolvedRegex {
                topics,
                version,
                timestamp: context.now.wall.0,
            };
            let old = group
                .resolved_regexes
                .get(&regex)
                .cloned()
                .unwrap_or_default();
            if old.topics != new.topics {
                needs_epoch_bump = true;
                replace_regex_topics(&mut subscriptions, &old.topics, &new.topics);
            }
            let record = ConsumerRecord::Regex(regex, Some(new));
            records.push(group.record(record));
        }
        let hash = self.metadata_hash(&subscriptions);
        if needs_epoch_bump || hash != group.metadata_hash || self.has_unsubscribed_target(&group) {
            let epoch = group.epoch + 1;
            record_rebalance(
                &group_id,
                epoch,
                Participant::default(),
                Cause::TopicsChanged,
                context,
            );
            records.push(group.epoch_record(epoch, hash));
            self.mark_metadata_refreshed(&group_id, epoch, context.now);
        }
        Some(Write::new(records))
    }

    /// Whether the current target gives a member a topic that it left for an expression without topics. That
    /// expression's resolution changes nothing, so only a new epoch moves the partitions to other members.
    fn has_unsubscribed_target(&self, group: &ConsumerGroup) -> bool {
        let matches_nothing = |regex: &Str| {
            let resolved = group.resolved_regexes.get(regex);
            resolved.is_none_or(|resolved| resolved.topics.is_empty())
        };
        let is_unsubscribed = |member: &ConsumerMember| {
            let target = group.target_assignment_of(&member.id, None);
            let mut names = target.keys().filter_map(|id| self.topics.name(*id));
            names.any(|name| !member.topics.contains(&name))
        };
        group.assignment_epoch >= group.epoch
            && group.members().any(|member| {
                member.subscribed_regex().is_some_and(matches_nothing) && is_unsubscribed(member)
            })
    }
}

fn validate_regex(regex: &str) -> Result<(), ApiError> {
    match Regex::parse(regex) {
        Ok(_) => Ok(()),
        Err(reason) => reject(
            ErrorCode::InvalidRegularExpression,
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}."),
        ),
    }
}
