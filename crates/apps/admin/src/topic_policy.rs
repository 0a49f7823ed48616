//! The `topic.policy.*` keys as a client sees them, and the topics that break them.

use milena_config::topic_policy::{BoundedConfigs, PREFIX, Property, TopicPolicy, Violation};
use milena_config::{CleanupPolicy, Scope, keys};

use crate::configs::Configs;

/// Explains the usual reasons why a pattern matches nothing.
pub const PATTERN_SYNTAX: &str = "A pattern is a regular expression for the whole name, without quotes: write a.* for a prefix, and a|b for a list.";

/// Protection only rejects changes, so it does not undo an earlier `retention.on.full=true` of these topics.
pub fn retention_on_full_warning(topics: &[String]) -> String {
    format!(
        "A full disk still deletes records of the protected topics that have retention.on.full=true: {}.",
        topics.join(", ")
    )
}

/// The keys to request for a topic: those that [`violations`] reads, and the rules, which a broker then adds.
pub fn topic_keys() -> Vec<&'static str> {
    let bounded = [
        "cleanup.policy",
        "min.insync.replicas",
        "retention.bytes",
        "retention.ms",
    ];
    let all = keys(Scope::Broker).iter().map(|key| key.name);
    all.filter(|name| name.starts_with(PREFIX))
        .chain(bounded)
        .collect()
}

/// Whether a node's configs include rules, even if it does not know them.
pub fn has_rules(configs: &Configs) -> bool {
    configs.0.keys().any(|key| key.starts_with(PREFIX))
}

/// The rules in a node's configs. `None` if it shows no value: a node hides those of the keys that it does not know.
pub fn read(configs: &Configs) -> Option<TopicPolicy> {
    let mut entries = configs.0.iter();
    let is_known = entries.any(|(key, entry)| key.starts_with(PREFIX) && entry.value.is_some());
    is_known.then(|| TopicPolicy::read(|key| configs.value(key)))
}

/// The rules that an existing topic breaks. `replicas` has the replication factor of each partition. The bounds of
/// configs are skipped if `configs` lacks them.
pub fn violations(
    policy: &TopicPolicy,
    topic: &str,
    replicas: &[usize],
    configs: Option<&Configs>,
) -> Vec<Violation> {
    let mut values = Vec::new();
    // A reassignment adds replicas for a while, so the lowest factor counts.
    if let Some(lowest) = replicas.iter().min() {
        values.push((Property::Partitions, replicas.len() as i64));
        values.push((Property::ReplicationFactor, *lowest as i64));
    }
    values.extend(
        configs
            .and_then(bounded)
            .into_iter()
            .flat_map(BoundedConfigs::values),
    );
    let bounds = values
        .into_iter()
        .filter_map(|(property, value)| policy.check(topic, property, value).err());
    policy
        .check_name(topic)
        .err()
        .into_iter()
        .chain(bounds)
        .collect()
}

fn bounded(configs: &Configs) -> Option<BoundedConfigs> {
    let policies = configs.value("cleanup.policy")?;
    Some(BoundedConfigs {
        min_insync_replicas: configs.number("min.insync.replicas")?,
        cleanup_policy: CleanupPolicy {
            delete: policies.contains("delete"),
            compact: policies.contains("compact"),
        },
        retention_ms: configs.number("retention.ms")?,
        retention_bytes: configs.number("retention.bytes")?,
    })
}
