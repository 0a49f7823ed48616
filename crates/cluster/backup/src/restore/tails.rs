//! Explains the offsets that a cluster is known to have had, and that were never backed up or uploaded.
//!
//! The operator has chosen to exclude topics, and how late a tiered one is uploaded, so those are only listed. Any other
//! such loss has to be accepted.

use std::collections::BTreeMap;

use milena_base::{Timestamp, TopicIdPartition};
use milena_config::topic_policy::is_internal_topic;
use milena_config::{NodeConfig, keys};
use milena_metadata::{ConfigResource, Topic};
use milena_tiered::RemoteStorage;

use super::Plan;
use super::missing::with_cluster_configs;
use crate::Error;
use crate::end_offsets::RECENT_PARTS;
use crate::positions::StoredPositions;
use crate::topic_configs::{Exclusion, has_log_backup};

/// Allows for the time that an upload takes.
const UPLOAD_MS_MAX: i64 = 300_000;
/// With these, a topic's owner has chosen when it is uploaded.
const UPLOAD_KEYS: [&str; 3] = [
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tail {
    Excluded,
    NotDue,
    /// Releases up to 0.8.0 have backed up only compacted logs.
    Unsupported,
    Late,
}

impl Plan {
    pub(super) async fn explain_tails(
        &mut self,
        storage: &RemoteStorage,
        config: &NodeConfig,
    ) -> Result<(), Error> {
        let due = self.due_uploads(storage, config).await?;
        let exclusion = Exclusion::read(&self.image);
        let mut tails = BTreeMap::<Tail, Vec<&str>>::new();
        for topic in self.image.topics.by_name() {
            let name = topic.name.as_str();
            let mut ids = topic
                .partitions
                .keys()
                .map(|index| TopicIdPartition::new(topic.id, *index));
            // The coordinators' logs can end below their former offsets without a loss.
            if name.starts_with("__") && is_internal_topic(name)
                || !ids.any(|id| self.partitions[&id].lost > 0)
            {
                continue;
            }
            let is_tiered = self.image.configs.is_tiered(name);
            let tail = match name {
                _ if is_tiered && self.is_upload_overdue(topic, &due) => Tail::Late,
                _ if is_tiered => Tail::NotDue,
                _ if exclusion.has(name) => Tail::Excluded,
                _ if !self.backup.has_streams && !has_log_backup(&self.image, &exclusion, name) => {
                    Tail::Unsupported
                }
                _ => Tail::Late,
            };
            tails.entry(tail).or_default().push(name);
        }

        for (tail, names) in tails {
            let (sentences, reason) = match tail {
                Tail::Excluded => (
                    &mut self.findings.warnings,
                    "They are excluded from backups",
                ),
                Tail::NotDue => (
                    &mut self.findings.warnings,
                    "Their last records were not due for an upload yet",
                ),
                Tail::Unsupported => (
                    &mut self.findings.warnings,
                    "The backup has only compacted and tiered topics",
                ),
                Tail::Late => (
                    &mut self.findings.late,
                    "The cluster had records that the bucket does not have",
                ),
            };
            sentences.push(format!(
                "These topics lack records: {}. {reason}.",
                names.join(", ")
            ));
        }
        Ok(())
    }

    /// The offsets that were old enough for an upload at the last backup.
    async fn due_uploads(
        &self,
        storage: &RemoteStorage,
        config: &NodeConfig,
    ) -> Result<StoredPositions, Error> {
        let config = with_cluster_configs(config, &self.image);
        let age_ms = config.get(keys::REMOTE_STORAGE_UPLOAD_MAX_AGE_MS);
        let Some(last) = self.backup.last_backup.filter(|_| age_ms >= 0) else {
            return Ok(StoredPositions::default());
        };
        let delay_ms = age_ms.saturating_add(config.get(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS));
        let time = Timestamp(
            last.0
                .saturating_sub(delay_ms)
                .saturating_sub(UPLOAD_MS_MAX),
        );
        let layout = self.backup.layout.as_of(Some(time));
        let mut due = StoredPositions::read(storage, &layout, RECENT_PARTS).await?;
        // The keys of format version 1 have no time.
        due.latest.retain(|_, (stored_at, _)| *stored_at <= time);
        Ok(due)
    }

    fn is_upload_overdue(&self, topic: &Topic, due: &StoredPositions) -> bool {
        let own = ConfigResource::topic(&topic.name);
        let lacks_due = |index: &i32| {
            let id = TopicIdPartition::new(topic.id, *index);
            let log = &self.partitions[&id];
            let lost_from = log.continuation.lost.start;
            log.lost > 0
                && due
                    .latest
                    .get(&id)
                    .is_some_and(|(_, it)| it.high_watermark > lost_from)
        };
        UPLOAD_KEYS
            .iter()
            .all(|key| self.image.configs.value(&own, key).is_none())
            && topic.partitions.keys().any(lacks_due)
    }
}
