//! Internal topics that are flushed before an acknowledgement whatever their configuration is, because other data
//! depends on their records. The rule is applied by each broker, so it also covers topics that exist already.

use milena_config::{NodeConfig, keys};
use milena_metadata::{ConfigResource, Delta, Image};
use milena_tiered::catalog::TOPIC as REMOTE_LOG_METADATA;

use super::topics::TRANSACTION_STATE;

pub(super) const FLUSH_MESSAGES: &str = "flush.messages";

/// Whether the topic is treated as if it had `flush.messages=1`.
pub(super) fn is_always_flushed(topic: &str, image: &Image, config: &NodeConfig) -> bool {
    match topic {
        // Its records permit the deletion of local segments and of objects, which no power failure undoes.
        REMOTE_LOG_METADATA => true,
        // Otherwise a power failure leaves partitions with transactions and epochs that the coordinator does not know.
        TRANSACTION_STATE => {
            let mut resources = image.configs.iter().map(|(resource, _)| resource);
            config.get(keys::LOG_FLUSH_INTERVAL_MESSAGES) == 1
                || resources.any(|resource| is_flushed_user_topic(image, resource))
        }
        _ => false,
    }
}

/// Whether a topic has started or stopped to require the flushes of `__transaction_state`.
pub(crate) fn may_change_transaction_flushes(delta: &Delta) -> bool {
    delta.changes().configs.iter().any(|resource| {
        is_flushed_user_topic(delta.base(), resource)
            != is_flushed_user_topic(delta.image(), resource)
    })
}

fn is_flushed_user_topic(image: &Image, resource: &ConfigResource) -> bool {
    let is_one = |value: &str| value.trim().parse() == Ok(1_i64);
    resource.kind == ConfigResource::TOPIC
        && resource.name.as_str() != REMOTE_LOG_METADATA
        && (image.configs.value(resource, FLUSH_MESSAGES)).is_some_and(|value| is_one(value))
}
