//! Writes backups. Each broker backs up the partitions that it leads, and the one with the lowest id also backs up the
//! metadata. Brokers need no coordination, because they never write the same key.

mod logs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition};
use milena_log::LogReader;
use milena_metadata::Image;
use milena_tiered::{RemoteStorage, catalog};

use crate::blobs::{self, Heartbeat, Position, Positions};
use crate::layout::{Layout, list};
use crate::{Error, SHARE_STATE_TOPIC};

/// How often the configuration is read.
const TICK: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const METADATA_BACKUPS_KEPT: usize = 10;
/// More than one broker writes heartbeats, because a dead broker stays unfenced in a cluster without a quorum.
const HEARTBEAT_WRITERS: usize = 3;
/// A restore aborts open transactions, so their coordinators must not complete them afterwards.
const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The broker that a writer runs in.
pub trait Host: Send + Sync {
    /// The current settings, or `None` while backups are disabled.
    fn settings(&self) -> Option<Settings>;

    fn image(&self) -> Arc<Image>;

    /// The partition, if this broker leads it.
    fn led(&self, id: TopicIdPartition) -> Option<LedPartition>;

    /// Receives the result of each backup.
    fn report(&self, result: Result<(), Error>);
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub interval: Duration,
    /// Whether outdated backups are deleted.
    pub may_delete: bool,
}

pub struct LedPartition {
    pub reader: LogReader,
    pub leader_epoch: Epoch,
    pub high_watermark: Offset,
    pub is_compacted: bool,
    pub delete_retention_ms: i64,
}

/// A newer backup has replaced the objects below this directory.
struct Superseded<'a>(&'a str);

impl milena_tiered::DeletionProof for Superseded<'_> {
    fn covers(&self, key: &str) -> bool {
        key.starts_with(self.0)
    }
}

/// Writes one broker's part of the backups.
struct Writer<H> {
    host: H,
    storage: Arc<RemoteStorage>,
    layout: Layout,
    node: i32,
}

/// For each log, when its backup was last known to be complete, and up to which offset.
type Progress = BTreeMap<TopicIdPartition, (Timestamp, Offset)>;

/// The partitions that this broker led at a metadata offset.
#[derive(Default)]
struct Leadership {
    offset: Option<Offset>,
    led: BTreeSet<TopicIdPartition>,
}

impl Leadership {
    /// Whether the broker leads a partition that it did not lead at the previous call.
    fn has_grown(
        &mut self,
        offset: Offset,
        led: impl FnOnce() -> BTreeSet<TopicIdPartition>,
    ) -> bool {
        if self.offset.replace(offset) == Some(offset) {
            return false;
        }
        let before = std::mem::replace(&mut self.led, led());
        !self.led.is_subset(&before)
    }
}

/// Starts the tasks that write backups and heartbeats. They run until the runtime of `storage` stops.
pub fn run(host: impl Host + 'static, storage: Arc<RemoteStorage>, cluster_id: &str, node: i32) {
    let runtime = storage.runtime().clone();
    let layout = Layout::new(&storage, cluster_id);
    let writer = Arc::new(Writer {
        host,
        storage,
        layout,
        node,
    });
    runtime.spawn(Box::pin(writer.clone().write_heartbeats()));
    runtime.spawn(Box::pin(writer.write_backups()));
}

impl<H: Host> Writer<H> {
    fn now(&self) -> Timestamp {
        self.storage.runtime().now().wall
    }

    /// This broker's place among the active brokers, by id.
    fn rank(&self, image: &Image) -> Option<usize> {
        let mut active = image
            .cluster
            .brokers
            .values()
            .filter(|broker| broker.is_active());
        active.position(|broker| broker.id == self.node)
    }

    async fn write_heartbeats(self: Arc<Self>) {
        let key = format!("{}{}", self.layout.heartbeats_dir(), self.node);
        loop {
            let mut period = Heartbeat::PERIOD_MIN;
            if let Some(settings) = self.host.settings()
                && self
                    .rank(&self.host.image())
                    .is_some_and(|rank| rank < HEARTBEAT_WRITERS)
            {
                period = settings
                    .interval
                    .clamp(Heartbeat::PERIOD_MIN, Heartbeat::PERIOD_MAX);
                let heartbeat = Heartbeat {
                    time: self.now(),
                    period,
                };
                // The store's own health check reports a failure.
                let _ = heartbeat.write(&self.storage, &key).await;
            }
            self.storage.runtime().sleep(period).await;
        }
    }

    async fn write_backups(self: Arc<Self>) {
        let runtime = self.storage.runtime();
        let mut progress = Progress::new();
        let (mut last_start, mut wait_max) = (runtime.now().mono, Duration::ZERO);
        let mut leadership = Leadership::default();
        loop {
            runtime.sleep(TICK).await;
            let (Some(settings), image) = (self.host.settings(), self.host.image()) else {
                continue;
            };
            let now = runtime.now().mono;
            // The former leader's next backup drops the partition's offsets, so they must not wait for the interval.
            if leadership.has_grown(image.provenance.offset, || self.led_ids(&image)) {
                wait_max = wait_max.min(RETRY_INTERVAL);
            }
            if now.since(last_start) < settings.interval.min(wait_max)
                || self.rank(&image).is_none()
            {
                continue;
            }
            // A restore rebuilds the topic of remote segments, so that topic has to be in the first backup.
            if image.topics.id(catalog::TOPIC).is_none() && has_tiered_topic(&image) {
                continue;
            }
            let result = self.back_up(&image, settings, &mut progress).await;
            last_start = now;
            wait_max = if result.is_ok() {
                Duration::MAX
            } else {
                RETRY_INTERVAL
            };
            self.host.report(result);
        }
    }

    /// A part that fails does not prevent the others. Returns the first error.
    async fn back_up(
        &self,
        image: &Image,
        settings: Settings,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let time = self.now();
        let mut result = Ok(());
        if self.rank(image) == Some(0) {
            result = self.back_up_metadata(image, settings).await;
        }
        let mut positions = Positions::new();
        for (id, topic) in self.led_partitions(image) {
            let Some(led) = self.host.led(id) else {
                continue;
            };
            let position = Position {
                log_start: led.reader.log_start(),
                high_watermark: led.high_watermark,
            };
            if (led.is_compacted && topic != TRANSACTIONS_TOPIC) || topic == SHARE_STATE_TOPIC {
                let copied = self.back_up_log(id, &led, settings, progress).await;
                if let Err(error @ Error::Remote(_)) = copied {
                    // Each further request to a failing store would take its whole timeout.
                    return result.and(Err(error));
                }
                result = result.and(copied);
            }
            positions.insert(id, position);
        }
        progress.retain(|id, _| positions.contains_key(id));
        let key = format!("{}{}", self.layout.positions_dir(), self.node);
        result.and(blobs::write_positions(&self.storage, &key, time, &positions).await)
    }

    fn led_ids(&self, image: &Image) -> BTreeSet<TopicIdPartition> {
        self.led_partitions(image)
            .into_iter()
            .map(|(id, _)| id)
            .collect()
    }

    fn led_partitions<'a>(&self, image: &'a Image) -> Vec<(TopicIdPartition, &'a str)> {
        let mut led = Vec::new();
        for topic in image.topics.iter() {
            let own = topic
                .partitions
                .iter()
                .filter(|(_, partition)| partition.leader == self.node);
            led.extend(own.map(|(index, _)| {
                (
                    TopicIdPartition {
                        topic_id: topic.id,
                        partition: *index,
                    },
                    &*topic.name,
                )
            }));
        }
        led
    }

    async fn back_up_metadata(&self, image: &Image, settings: Settings) -> Result<(), Error> {
        let time = self.now();
        let key = self.layout.metadata(image.provenance.offset, time);
        blobs::write_metadata(&self.storage, &key, image, time).await?;
        if !settings.may_delete {
            return Ok(());
        }
        let mut older = list(&self.storage, &self.layout.metadata_dir()).await?;
        older.retain(|object| object.key < key);
        older.truncate(older.len().saturating_sub(METADATA_BACKUPS_KEPT - 1));
        // This bounds the work after a long time without deletions.
        for object in older.iter().take(METADATA_BACKUPS_KEPT) {
            self.delete_removed_topics(&object.key, image).await?;
            self.storage
                .store()
                .delete(&object.key, &Superseded(&self.layout.metadata_dir()))
                .await?;
        }
        Ok(())
    }

    /// Deletes the logs of the topics that an earlier backup has and the current metadata does not. A topic id that is
    /// merely unknown may belong to newer metadata.
    async fn delete_removed_topics(&self, earlier: &str, image: &Image) -> Result<(), Error> {
        let earlier = match blobs::read_metadata(&self.storage, earlier).await {
            Err(error) if error.is_damage() => return Ok(()),
            read => read?,
        };
        let mut removed: Vec<_> = earlier.topics.iter().map(|topic| topic.id).collect();
        removed.retain(|id| image.topics.get(*id).is_none());
        for id in removed {
            for object in list(&self.storage, &self.layout.topic_dir(id)).await? {
                self.storage
                    .store()
                    .delete(&object.key, &Superseded(&self.layout.topic_dir(id)))
                    .await?;
            }
        }
        Ok(())
    }
}

fn has_tiered_topic(image: &Image) -> bool {
    image
        .topics
        .iter()
        .any(|topic| image.configs.is_tiered(&topic.name))
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;

    use super::*;

    #[test]
    fn only_a_newly_led_partition_causes_an_early_backup() {
        let mut leadership = Leadership::default();
        let mut has_grown = |offset, indexes: &[i32]| {
            let id = |index: &i32| TopicIdPartition {
                topic_id: Uuid::ONE,
                partition: *index,
            };
            leadership.has_grown(Offset(offset), || indexes.iter().map(id).collect())
        };
        assert!(has_grown(1, &[0, 1]));
        assert!(!has_grown(1, &[0, 1]) && !has_grown(2, &[0, 1]) && !has_grown(3, &[0]));
        assert!(has_grown(4, &[1]));
    }
}
