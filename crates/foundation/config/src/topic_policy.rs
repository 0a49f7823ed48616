//! The cluster-wide `topic.policy.*` keys: a pattern for names, bounds, and the protected topics. They replace Kafka's
//! `CreateTopicPolicy` and `AlterConfigPolicy`.

use std::fmt;

use milena_base::{ApiError, ErrorCode};
use regex_lite::Regex;

use crate::alter::{AlterError, ConfigValues};
use crate::key::{Scope, keys};
use crate::keys::{
    TOPIC_POLICY_EXEMPT_PATTERN, TOPIC_POLICY_NAME_PATTERN, TOPIC_POLICY_PROTECTED_PATTERN,
};
use crate::topic::CleanupPolicy;

/// How the names of all keys begin.
pub const PREFIX: &str = "topic.policy.";

/// The pattern of the topics that backups leave out. It is read and checked like the rules.
pub const BACKUP_EXCLUSION: &str = "remote.storage.backup.exclude.pattern";

/// The topics that brokers and the schema registry create for themselves.
const INTERNAL_TOPICS: [&str; 5] = [
    "__consumer_offsets",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
    "_schemas",
];

/// Whether a topic holds the state of the brokers or of the schema registry.
pub fn is_internal_topic(topic: &str) -> bool {
    INTERNAL_TOPICS.contains(&topic)
}

/// A property of a topic that can have bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    Partitions,
    ReplicationFactor,
    MinInsyncReplicas,
    RetentionMs,
    RetentionBytes,
}

impl Property {
    const ALL: [Property; 5] = [
        Property::Partitions,
        Property::ReplicationFactor,
        Property::MinInsyncReplicas,
        Property::RetentionMs,
        Property::RetentionBytes,
    ];

    fn name(self) -> &'static str {
        match self {
            Property::Partitions => "partitions",
            Property::ReplicationFactor => "replication.factor",
            Property::MinInsyncReplicas => "min.insync.replicas",
            Property::RetentionMs => "retention.ms",
            Property::RetentionBytes => "retention.bytes",
        }
    }

    fn key(self, end: &str) -> String {
        format!("{PREFIX}{}.{end}", self.name())
    }
}

/// The effective configs of a topic that can have bounds. A negative retention is unlimited.
#[derive(Clone, Copy, Debug)]
pub struct BoundedConfigs {
    pub min_insync_replicas: i64,
    pub cleanup_policy: CleanupPolicy,
    pub retention_ms: i64,
    pub retention_bytes: i64,
}

impl BoundedConfigs {
    /// The values to compare with the bounds. Retention does not apply to a topic that is only compacted, and is
    /// unlimited without a cleanup policy.
    pub fn values(self) -> Vec<(Property, i64)> {
        let mut values = vec![(Property::MinInsyncReplicas, self.min_insync_replicas)];
        let CleanupPolicy { delete, compact } = self.cleanup_policy;
        if delete || !compact {
            let effective = |limit: i64| if delete { limit.max(-1) } else { -1 };
            values.push((Property::RetentionMs, effective(self.retention_ms)));
            values.push((Property::RetentionBytes, effective(self.retention_bytes)));
        }
        values
    }
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key of the rule.
    pub rule: String,
    /// What is wrong and what is allowed, as a clause.
    pub reason: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, self.rule)
    }
}

impl From<Violation> for ApiError {
    fn from(violation: Violation) -> ApiError {
        let text = format!("Rejected by {}: {}.", violation.rule, violation.reason);
        ApiError::new(ErrorCode::PolicyViolation, text)
    }
}

/// A regular expression for whole names.
#[derive(Clone, Debug)]
struct Pattern {
    text: String,
    /// `None` if the text is invalid.
    regex: Option<Regex>,
}

impl Pattern {
    fn matches(&self, name: &str) -> Option<bool> {
        Some(self.regex.as_ref()?.is_match(name))
    }
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    property: Property,
    min: Option<i64>,
    max: Option<i64>,
}

/// The rules of a cluster.
#[derive(Clone, Debug, Default)]
pub struct TopicPolicy {
    name: Option<Pattern>,
    exempt: Option<Pattern>,
    protected: Option<Pattern>,
    backup_exclusion: Option<Pattern>,
    bounds: Vec<Bounds>,
    /// Describes the invalid values. A node that does not know the keys stores them without a check.
    pub invalid: Vec<String>,
}

impl TopicPolicy {
    /// Reads the rules from the cluster-wide configs. `value` looks one up by its key.
    pub fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> TopicPolicy {
        let value = |key: &str| value(key).map(str::trim).filter(|text| !text.is_empty());
        let mut invalid = Vec::new();
        let mut pattern = |key: &str| Some(parse_pattern(key, value(key)?, &mut invalid));
        let name = pattern(TOPIC_POLICY_NAME_PATTERN.name());
        let exempt = pattern(TOPIC_POLICY_EXEMPT_PATTERN.name());
        let protected = pattern(TOPIC_POLICY_PROTECTED_PATTERN.name());
        let backup_exclusion = pattern(BACKUP_EXCLUSION);
        let mut bounds = Vec::new();
        for property in Property::ALL {
            let mut bound = |key: String| parse_bound(&key, value(&key)?, &mut invalid);
            let min = bound(property.key("min"));
            let max = bound(property.key("max"));
            if min.zip(max).is_some_and(|(min, max)| min > max) {
                let [min_key, max_key] = ["min", "max"].map(|end| property.key(end));
                invalid.push(format!("{min_key} is greater than {max_key}"));
            }
            if min.or(max).is_some() {
                bounds.push(Bounds { property, min, max });
            }
        }
        TopicPolicy {
            name,
            exempt,
            protected,
            backup_exclusion,
            bounds,
            invalid,
        }
    }

    /// Whether every request passes.
    pub fn is_empty(&self) -> bool {
        self.name.is_none() && self.protected.is_none() && self.bounds.is_empty()
    }

    /// Whether the name pattern and the bounds do not apply to a topic. It can still be protected.
    pub fn is_exempt(&self, topic: &str) -> bool {
        let exempt = self.exempt.as_ref();
        is_internal_topic(topic) || exempt.and_then(|it| it.matches(topic)) == Some(true)
    }

    /// Internal topics are always backed up.
    pub fn is_excluded_from_backups(&self, topic: &str) -> bool {
        let pattern = self.backup_exclusion.as_ref();
        !is_internal_topic(topic) && pattern.and_then(|it| it.matches(topic)) == Some(true)
    }

    /// An invalid pattern protects every topic, because it is unknown which ones it was meant for.
    pub fn is_protected(&self, topic: &str) -> bool {
        let protected = self.protected.as_ref();
        protected.is_some_and(|pattern| pattern.matches(topic) != Some(false))
    }

    /// # Errors
    /// If the topic is protected. `consequence` says what that forbids.
    pub fn check_unprotected(&self, topic: &str, consequence: &str) -> Result<(), Violation> {
        if !self.is_protected(topic) {
            return Ok(());
        }
        Err(Violation {
            rule: TOPIC_POLICY_PROTECTED_PATTERN.name().into(),
            reason: format!("the topic {topic} is protected, so {consequence}"),
        })
    }

    /// # Errors
    /// If the topic is not exempt, and its name does not match the pattern.
    pub fn check_name(&self, topic: &str) -> Result<(), Violation> {
        match &self.name {
            Some(pattern) if pattern.matches(topic) != Some(true) && !self.is_exempt(topic) => {
                Err(Violation {
                    rule: TOPIC_POLICY_NAME_PATTERN.name().into(),
                    reason: format!("the name {topic} must match {}", pattern.text),
                })
            }
            _ => Ok(()),
        }
    }

    /// # Errors
    /// If the topic is not exempt, and the value is out of bounds. A negative value is unlimited.
    pub fn check(&self, topic: &str, property: Property, value: i64) -> Result<(), Violation> {
        let bounds = self.bounds.iter().find(|it| it.property == property);
        let Some(Bounds { min, max, .. }) = bounds.filter(|_| !self.is_exempt(topic)) else {
            return Ok(());
        };
        let amount = if value < 0 { i64::MAX } else { value };
        let (end, allowed) = match (*min, *max) {
            (Some(min), Some(max)) if amount < min => ("min", format!("from {min} to {max}")),
            (Some(min), Some(max)) if amount > max => ("max", format!("from {min} to {max}")),
            (Some(min), None) if amount < min => ("min", format!("at least {min}")),
            (None, Some(max)) if amount > max => ("max", format!("at most {max}")),
            _ => return Ok(()),
        };
        let actual = if value < 0 {
            "unlimited".into()
        } else {
            value.to_string()
        };
        Err(Violation {
            rule: property.key(end),
            reason: format!(
                "{} of {topic} must be {allowed}, not {actual}",
                property.name()
            ),
        })
    }
}

fn parse_pattern(key: &str, text: &str, invalid: &mut Vec<String>) -> Pattern {
    // The text is compiled alone first, because `a)|(b` would be valid inside the group.
    let regex = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
    if let Err(error) = &regex {
        invalid.push(format!("{key} is not a valid regular expression: {error}"));
    }
    Pattern {
        text: text.into(),
        regex: regex.ok(),
    }
}

fn parse_bound(key: &str, text: &str, invalid: &mut Vec<String>) -> Option<i64> {
    let bound = text.parse().ok().filter(|bound| *bound > 0);
    if bound.is_none() {
        invalid.push(format!("{key} must be a positive whole number, not {text}"));
    }
    bound
}

/// Checks the changes of a broker resource that concern these keys. `new` holds its configs after the changes.
pub(crate) fn check_change(
    per_broker: bool,
    new: &ConfigValues,
    changes: &[(String, Option<String>)],
) -> Result<(), AlterError> {
    let is_set = |(key, value): &&(String, Option<String>)| {
        (key.starts_with(PREFIX) || key == BACKUP_EXCLUSION) && value.is_some()
    };
    let mut sets_any = false;
    for (key, _) in changes.iter().filter(is_set) {
        if keys(Scope::Broker).get(key).is_none() {
            return Err(AlterError::config(format!("Unknown config name: {key}")));
        }
        if per_broker {
            return Err(AlterError::config(format!(
                "{key} can only be set for the whole cluster, with --entity-default."
            )));
        }
        sets_any = true;
    }
    let policy = sets_any.then(|| TopicPolicy::read(|key| new.get(key).map(String::as_str)));
    match policy.and_then(|policy| policy.invalid.into_iter().next()) {
        Some(reason) => Err(AlterError::config(reason)),
        None => Ok(()),
    }
}
