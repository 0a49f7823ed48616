//! Internal topics that are flushed before an acknowledgement whatever their configuration is, because other data
//! depends on their records. The rules are applied by each broker, so they also cover topics that exist already.

use milena_base::{Plant, planted};
use milena_config::{NodeConfig, TopicSettings, keys};
use milena_controller::is_registry_topic;
use milena_metadata::{ConfigResource, Delta, Image};
use milena_tiered::catalog::TOPIC as REMOTE_LOG_METADATA;
use tracing::warn;

use super::topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};

const FLUSH_MESSAGES: &str = "flush.messages";

/// Adds the flushes that other topics require to a topic's own settings.
pub(super) fn require_flushes(
    settings: &mut TopicSettings,
    topic: &str,
    image: &Image,
    config: &NodeConfig,
) {
    settings.flushes_transactions = topic == CONSUMER_OFFSETS && has_flushed_topic(image, config);
    let is_always_flushed = match topic {
        // Its records permit the deletion of local segments and of objects, which no power failure undoes.
        REMOTE_LOG_METADATA => !planted(Plant::UnflushedUploadRecord),
        // Otherwise a power failure leaves partitions with transactions and epochs that the coordinator does not know.
        TRANSACTION_STATE => {
            has_flushed_topic(image, config) && !planted(Plant::UnflushedTransactionState)
        }
        // A schema's id must not be assigned again.
        _ => {
            let id = image.topics.id(topic);
            topic == config.get(keys::SCHEMA_REGISTRY_TOPIC)
                || id.is_some_and(|id| is_registry_topic(image, id))
        }
    };
    if is_always_flushed && std::mem::replace(&mut settings.flush_messages, 1) != 1 {
        let resource = ConfigResource::topic(topic);
        if image.configs.value(&resource, FLUSH_MESSAGES).is_some() {
            warn!(
                topic,
                "ignoring flush.messages: other topics depend on this one, so each append is flushed"
            );
        }
    }
}

/// The topics whose flushes depend on other topics, if one of those has started or stopped to require them.
pub(crate) fn dependent_topics(delta: &Delta) -> &'static [&'static str] {
    let has_changed = delta.changes().configs.iter().any(|resource| {
        is_flushed_topic(delta.base(), resource) != is_flushed_topic(delta.image(), resource)
    });
    if has_changed {
        &[TRANSACTION_STATE, CONSUMER_OFFSETS]
    } else {
        &[]
    }
}

/// Whether a transaction can write to a topic with `flush.messages=1`.
fn has_flushed_topic(image: &Image, config: &NodeConfig) -> bool {
    let mut resources = image.configs.iter().map(|(resource, _)| resource);
    config.get(keys::LOG_FLUSH_INTERVAL_MESSAGES) == 1
        || resources.any(|resource| is_flushed_topic(image, resource))
}

fn is_flushed_topic(image: &Image, resource: &ConfigResource) -> bool {
    let is_one = |value: &str| value.trim().parse() == Ok(1_i64);
    resource.kind == ConfigResource::TOPIC
        && resource.name.as_str() != REMOTE_LOG_METADATA
        && image
            .configs
            .value(resource, FLUSH_MESSAGES)
            .is_some_and(|value| is_one(value))
}
