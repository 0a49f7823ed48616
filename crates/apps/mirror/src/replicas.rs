//! Gives a copy at least the durability of its source.
//!
//! Kafka's defaults are one replica and a minimum ISR of one, so a copy with the target's defaults could be lost with a
//! single broker. Only `--replication-factor` accepts fewer replicas than the source has.

use milena_base::ErrorCode;
use milena_client::{Client, Error as ClientError, topics};
use milena_protocol::Str;

use crate::catalog::{Action, Catalog};
use crate::configs::{MIN_INSYNC_REPLICAS, TopicConfigs};
use crate::{Config, Error};

const TIMEOUT_MS: i32 = 10_000;

/// The target's default replication factor, or -1 if it would not create this topic with that.
pub(crate) async fn target_default(target: &mut Client, name: &Str) -> Result<i16, Error> {
    let topic = [topics::new_topic(name, 1, -1, &[])];
    let validate =
        async |target: &mut Client| topics::create_once(target, &topic, TIMEOUT_MS, true).await;
    let results = target.retry("createTopics", validate).await;
    let results = results.map_err(Error::in_target)?;
    Ok(results.first().map_or(-1, |it| it.replication_factor))
}

/// Adds the remedy to the target's refusal of a topic with the source's number of replicas.
pub(crate) fn explain_refusal(error: &mut ClientError, in_source: usize) {
    if error.code() == Some(ErrorCode::InvalidReplicationFactor) {
        *error = ClientError::Config(format!(
            "it has {in_source} replicas in the source, and the target has too few running brokers. Start more, or accept \
             fewer replicas with --replication-factor"
        ));
    }
}

/// Blocks the empty topics that the target already has with too few replicas.
pub(crate) fn block_weaker(config: &Config, catalog: &mut Catalog) {
    let accepted = config
        .replication_factor
        .map_or(usize::MAX, |it| it as usize);
    for (topic, action) in catalog.topics.values_mut() {
        if *action == Action::Mark
            && let Some((source, target)) = topic.source.as_ref().zip(topic.target.as_ref())
            && target.replicas < source.replicas.min(accepted)
        {
            *action = Action::Blocked(format!(
                "its replication factor is {} in the source, but {} in the target. Delete it there, or accept that with \
                 --replication-factor {1}",
                source.replicas, target.replicas
            ));
        }
    }
}

/// The source's minimum ISR, if the target would otherwise have a lower one.
pub(crate) fn raised_minimum(
    config: &Config,
    source_replicas: usize,
    source: &TopicConfigs,
    target: &TopicConfigs,
) -> Option<i16> {
    let minimum =
        |configs: &TopicConfigs| configs.get(MIN_INSYNC_REPLICAS)?.text.parse::<i16>().ok();
    let wanted = minimum(source)?.min(minimum_max(config.replication_factor, source_replicas));
    (wanted > minimum(target)?).then_some(wanted)
}

/// A lowered replication factor must leave a spare replica, or else one stopped broker would stop all writes.
fn minimum_max(replication_factor: Option<i16>, source_replicas: usize) -> i16 {
    match replication_factor {
        Some(factor) if (factor as usize) < source_replicas => (factor - 1).max(1),
        factor => factor.unwrap_or(i16::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lowered_replication_factor_leaves_a_spare_replica() {
        let limits = [Some(1), Some(2), Some(3), None].map(|factor| minimum_max(factor, 3));
        assert_eq!(limits, [1, 1, 3, i16::MAX]);
    }
}
