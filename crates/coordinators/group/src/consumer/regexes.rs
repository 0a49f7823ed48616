//! Subscriptions by regular expression. Expressions are resolved to topics when one is added, when topics are created,
//! and periodically. Resolution is a separate write that follows the commit of the write that triggered it.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, Now};
use milena_protocol::Str;

use crate::consumer::group::{ConsumerGroup, count_regex};
use crate::consumer::heartbeat::PendingGroupChange;
use crate::consumer::member::ConsumerMember;
use crate::consumer::regex::Regex;
use crate::consumer::{ConsumerGroups, ResolveRegexes, Write, reject};
use crate::context::ShardContext;
use crate::record::{ConsumerRecord, ResolvedRegex};

/// The minimum interval between two resolutions for one group.
const REFRESH_INTERVAL_MS_MIN: i64 = 10_000;

/// The effect of a member's change on its regular expression.
#[derive(Default)]
pub(crate) struct RegexUpdate {
    pub(crate) changed: bool,
    /// It changed, and the new expression is already resolved.
    pub(crate) resolved: bool,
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
        let mut required = false;
        if old.regex != new.regex {
            update.changed = true;
            let previous = old.subscribed_regex();
            if let Some(previous) =
                previous.filter(|previous| group.regexes.get(*previous) == Some(&1))
            {
                let record = ConsumerRecord::Regex(previous.clone(), None);
                change.records.push(group.record(record));
            }
            match new.subscribed_regex() {
                Some(regex) if !group.regexes.contains_key(regex) => {
                    validate_regex(regex)?;
                    required = true;
                }
                Some(regex) => update.resolved = group.resolved.contains_key(regex),
                None => update.resolved = previous.is_some(),
            }
        }
        if required || !group.regexes.is_empty() {
            change.regexes_to_resolve = self.due_regexes(&group, old, new, required, now);
        }
        Ok(update)
    }

    fn due_regexes(
        &mut self,
        group: &ConsumerGroup,
        old: &ConsumerMember,
        new: &ConsumerMember,
        required: bool,
        now: Now,
    ) -> Option<BTreeSet<Str>> {
        if self.cache.resolving.contains(&group.id) {
            return None;
        }
        let sample = group.resolved.values().next();
        let age = sample.map_or(i64::MAX, |sample| now.ms_after(sample.timestamp));
        if age <= REFRESH_INTERVAL_MS_MIN {
            return None;
        }
        let regexes = group.regexes_with(Some(old), Some(new));
        let interval = i64::from(self.config.consumer.regex_refresh_interval_ms);
        let due = required
            || regexes.len() != group.resolved.len()
            || sample.map_or(0, |sample| sample.version) < self.cache.last_new_topic_version
            || age > interval;
        if !due || regexes.is_empty() {
            return None;
        }
        Some(regexes.keys().cloned().collect())
    }

    /// Matches all topics and writes the resolved regular expressions.
    pub(crate) fn resolve_regexes(
        &mut self,
        resolve: &ResolveRegexes,
        group: Option<Arc<ConsumerGroup>>,
        result: Result<(), ErrorCode>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let (group_id, regexes) = (&resolve.group, &resolve.regexes);
        self.cache.resolving.remove(group_id);
        result.ok()?;
        let group = group?;
        let mut records = Vec::new();
        let mut subscriptions = group.subscriptions.clone();
        let mut bump = false;
        let names = self.topics.names();
        let version = self.topics.version();
        for regex in regexes
            .iter()
            .filter(|regex| group.regexes.contains_key(*regex))
        {
            let mut topics = matching(regex, &names);
            if let Some(authorizer) = &resolve.authorizer {
                topics.retain(|topic| authorizer.may_describe(topic));
            }
            let new = ResolvedRegex {
                topics: Arc::new(topics),
                version,
                timestamp: context.now.wall.0,
            };
            let old = group.resolved.get(regex).cloned().unwrap_or_default();
            if old.topics != new.topics {
                bump = true;
                count_regex(&mut subscriptions, &old.topics, false);
                count_regex(&mut subscriptions, &new.topics, true);
            }
            let record = ConsumerRecord::Regex(regex.clone(), Some(new));
            records.push(group.record(record));
        }
        let hash = self.metadata_hash(&subscriptions);
        if bump || hash != group.metadata_hash {
            let epoch = group.epoch + 1;
            records.push(group.epoch_record(epoch, hash));
            self.mark_fresh(group_id, epoch, context.now);
        }
        Some(Write::new(records))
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

/// A stored expression that no longer parses matches nothing.
fn matching(regex: &str, names: &[Str]) -> BTreeSet<Str> {
    match Regex::parse(regex) {
        Ok(regex) => {
            let matching = names.iter().filter(|name| regex.matches(name));
            matching.cloned().collect()
        }
        Err(reason) => {
            tracing::error!(regex, "failed to parse a regular expression: {reason}");
            BTreeSet::new()
        }
    }
}
