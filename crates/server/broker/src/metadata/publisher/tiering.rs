//! Reports metadata changes to the mailbox of tiered storage.

use milena_base::TopicIdPartition;
use milena_metadata::{ConfigResource, Delta, Topic};

use super::Publisher;
use crate::events::reply::Outbox;
use crate::events::tiering::TieringEvent;

impl Publisher {
    pub(super) fn notify_tiering(&self, delta: &Delta, out: &mut Outbox) {
        if self.broker.remote.storage.is_none() {
            return;
        }
        let deleted_topics = delta.deleted_topics().count();
        self.broker.partitions.add_deleted_topics(deleted_topics);
        let topics = &delta.image().topics;
        let changes = delta.changes();
        let reassigned = delta.partitions();
        let reassigned =
            reassigned.map(|change| TopicIdPartition::new(change.topic_id, change.partition));
        let mut changed: Vec<TopicIdPartition> = reassigned.collect();
        let configs = || changes.configs.iter();
        let broker_resources = [
            ConfigResource::default_broker(),
            ConfigResource::broker(self.broker.view.node()),
        ];
        if configs().any(|resource| broker_resources.contains(resource)) {
            // Tiering is enabled for each topic, so the defaults of a broker concern only topics with such a key.
            let is_remote = |topic: &Topic| {
                let overrides = delta
                    .image()
                    .configs
                    .get(&ConfigResource::topic(&topic.name));
                overrides.keys().any(|key| key.starts_with("remote."))
            };
            let remote = topics.iter().filter(|topic| is_remote(topic));
            changed.extend(remote.flat_map(|topic| partition_ids(topic)));
        }
        let reconfigured = configs().filter(|resource| resource.kind == ConfigResource::TOPIC);
        let reconfigured = reconfigured.filter_map(|resource| topics.named(&resource.name));
        changed.extend(reconfigured.flat_map(|topic| partition_ids(topic)));
        if !changed.is_empty() || !changes.configs.is_empty() || !self.published_once {
            out.post(TieringEvent::Published(changed));
        }
    }

    /// Reports the topics that a batch of records deleted, also before the first image is published. A topic that is
    /// merely missing from a snapshot is never reported, because the controllers may have lost it.
    pub(super) fn report_deleted_topics(&self, deltas: &[Delta], out: &mut Outbox) {
        if self.broker.remote.storage.is_none() {
            return;
        }
        let topics = deltas.iter().flat_map(Delta::deleted_topics);
        let deleted: Vec<_> = topics.flat_map(|topic| partition_ids(topic)).collect();
        if !deleted.is_empty() {
            out.post(TieringEvent::TopicsDeleted(deleted));
        }
    }
}

fn partition_ids(topic: &Topic) -> impl Iterator<Item = TopicIdPartition> + '_ {
    let indexes = topic.partitions.keys();
    indexes.map(|index| TopicIdPartition::new(topic.id, *index))
}
