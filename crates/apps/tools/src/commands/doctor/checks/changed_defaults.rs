//! Defaults that changed in Kafka 4, and on which a cluster with brokers of Kafka 3 relies. Milena has the new ones.
//!
//! The sizes of thread pools changed too (KIP-1030), but no client notices those.

use milena_admin::doctor::{Report, abbreviated, pluralize};
use milena_config::alter::ConfigValues;
use milena_config::{NodeConfig, TimestampType, TopicSettings, keys};
use milena_metadata::{Broker, ConfigResource, Image, METADATA_VERSION, MetadataVersion};

const SUBJECT: &str = "defaults";
/// Only brokers write to these topics.
const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    milena_tiered::catalog::TOPIC,
];

/// `config` includes the dynamic values.
pub fn check(config: &NodeConfig, image: &Image, report: &mut Report) {
    if config.is_broker()
        && image
            .cluster
            .brokers
            .values()
            .any(|broker| is_before_kafka_4(broker))
    {
        check_future_timestamps(config, image, report);
    }
}

/// A broker registers with the levels that it supports, which shows its release even if the cluster's level is lower.
fn is_before_kafka_4(broker: &Broker) -> bool {
    let supported = broker.features.get(METADATA_VERSION);
    supported.is_some_and(|levels| levels.max < MetadataVersion::V4_0_IV0.level())
}

fn check_future_timestamps(config: &NodeConfig, image: &Image, report: &mut Report) {
    let key = keys::LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS;
    if config.is_set(key) {
        return;
    }
    let names = image.topics.iter().map(|topic| topic.name.as_str());
    let mut affected: Vec<&str> = names
        .filter(|topic| has_default_limit(config, image, topic))
        .collect();
    if affected.is_empty() {
        return;
    }

    affected.sort_unstable();
    let count = pluralize(affected.len(), "topic", "topics");
    report.advice(
        SUBJECT,
        format!(
            "Unlike Kafka 3, Milena rejects records dated over an hour ahead, in {count} ({}).",
            abbreviated(affected)
        ),
        format!(
            "If producers send such records, set {key}={} on all brokers.",
            i64::MAX
        ),
    );
}

fn has_default_limit(config: &NodeConfig, image: &Image, topic: &str) -> bool {
    let stored = image.configs.get(&ConfigResource::topic(topic));
    let overrides: ConfigValues = stored
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect();
    let (settings, _) = TopicSettings::resolve_lenient(config, &overrides);

    settings.message_timestamp_type == TimestampType::CreateTime
        && !overrides.contains_key(keys::topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS.name())
        && !INTERNAL_TOPICS.contains(&topic)
}
