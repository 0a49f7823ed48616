//! Applies changed configs. A change visits only the partitions that it can affect.

use std::collections::BTreeSet;

use milena_base::{Now, TopicIdPartition, Uuid};
use milena_config::{ExtensionKey, MirrorMark, TopicSettings};
use milena_metadata::{ConfigResource, DEMOTED_BROKERS, DEMOTION_STATE, Delta, Image};
use milena_tiered::disabled::TieringDisabled;
use tracing::warn;

use super::Publisher;
use crate::broker::Broker;
use crate::events::maintenance::CleanerEvent;
use crate::events::replication::{FollowersEvent, InSyncEvent};
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::partitions::unopened::UnopenedLog;
use crate::view::{durability, topic_rules};
use crate::waiting::syncs::request_sync;

/// Broker keys that reassignments, drains and demotions change, and that no log depends on.
const KEYS_WITHOUT_EFFECT_ON_LOGS: [&str; 6] = [
    DEMOTED_BROKERS,
    DEMOTION_STATE,
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "cordoned.log.dirs",
];

impl Publisher {
    pub(super) fn reconfigure(&mut self, delta: &Delta, now: Now, out: &mut Outbox) {
        let image = delta.image();
        let changed = &delta.changes().configs;
        if changed.is_empty() {
            return;
        }
        let broker_resources = [
            ConfigResource::default_broker(),
            ConfigResource::broker(self.node_id()),
        ];
        if broker_resources
            .iter()
            .any(|resource| changed.contains(resource))
        {
            self.reconfigure_broker(image, out);
        }
        let ids = if broker_resources
            .iter()
            .any(|resource| may_affect_logs(delta, resource))
        {
            self.all_partitions()
        } else {
            partitions_of_changed_topics(delta)
        };
        for id in ids {
            self.reconfigure_partition(image, id, now, out);
        }
    }

    fn reconfigure_broker(&self, image: &Image, out: &mut Outbox) {
        let view = &self.broker.view;
        let partitions = &self.broker.partitions;
        self.broker.apply_dynamic_configs(image);
        partitions.throttles.set_rates(view.layers().current());
        partitions.set_cordoned_dirs();
        out.post(FollowersEvent::Reconfigured);
        out.post(CleanerEvent::Reconfigured);
    }

    fn all_partitions(&self) -> Vec<TopicIdPartition> {
        // In this order, a log that is opened meanwhile is in at least one list.
        let mut ids = self.broker.partitions.unopened.all();
        let open = self.broker.partitions.all_open();
        ids.extend(open.into_iter().map(|(id, _)| id));
        ids.sort();
        ids.dedup();
        ids
    }

    /// Does nothing if this broker has no replica of the partition. A log that is not open yet stays closed.
    pub(super) fn reconfigure_partition(
        &mut self,
        image: &Image,
        id: TopicIdPartition,
        now: Now,
        out: &mut Outbox,
    ) {
        let topic = image.topics.get(id.topic_id);
        let Some(topic) = topic.filter(|_| self.broker.partitions.dir_index(id).is_some()) else {
            return;
        };
        let settings = self.cached_topic_settings(image, &topic.name);
        let resource = ConfigResource::topic(&topic.name);
        let stored = image.configs.value(&resource, "remote.storage.enable");
        let disabled = TieringDisabled::prove(&settings, stored.map(|value| value.as_str()));
        // The call below can be deferred, but the next heartbeat already shows the controller that this value applies.
        if let Some(hosted) = self.broker.partitions.hosted_if_open(id) {
            hosted
                .partition
                .store_min_insync(settings.min_insync_replicas);
        }
        self.call_or_defer(id, now, out, move |broker, out| {
            let update = |log: &mut UnopenedLog| log.settings = settings.clone();
            if broker
                .partitions
                .unopened
                .with_log_entry(id, update)
                .is_none()
                && let Some(hosted) = broker.partitions.hosted_if_open(id)
            {
                apply_topic_settings(broker, &hosted, &settings, disabled, out);
            }
        });
    }
}

fn apply_topic_settings(
    broker: &Broker,
    hosted: &Hosted,
    settings: &TopicSettings,
    disabled: Option<TieringDisabled>,
    out: &mut Outbox,
) {
    let partition = &hosted.partition;
    let id = hosted.partition.id;
    if partition.set_min_insync(settings.min_insync_replicas) {
        broker.waiting.on_high_watermark_moved(id, hosted, out);
    }
    let min_isr_before = hosted.rules().min_isr;
    hosted.set_rules(topic_rules::rules(
        settings,
        id.partition,
        broker.view.node(),
    ));
    // The ISR may now need the demoted broker, whose fetches do not read an unchanged partition.
    if hosted.rules().min_isr > min_isr_before
        && broker.view.stored_demotions().enforced().is_some()
    {
        out.post(InSyncEvent::CheckIsr(id));
    }
    partition.set_mirror_state(settings.mirror.state);
    let options = broker.view.log_options(settings, id);
    let is_tiered = partition.with_log(|log| {
        if let Some(proof) = &disabled {
            log.disable_tiering(proof);
        }
        if log.options().delete_retention_ms != options.delete_retention_ms {
            hosted.count_retention_change();
        }
        log.set_options(options);
        log.options().tiering.is_some()
    });
    partition.require_sync_if_due();
    request_sync(hosted, out);
    if !settings.remote_storage_enable && is_tiered == Some(true) {
        warn!(
            partition = %partition.name,
            "the topic is no longer tiered, but its config does not record that, so its remote records are kept: \
             set remote.storage.enable=true to read them, or remote.log.delete.on.disable=true to delete them"
        );
    }
}

/// Whether a key of this broker resource has changed that may be a default of topics. Milena's own keys of topics and
/// groups are stored with the default broker configs, but none of them is a default.
fn may_affect_logs(delta: &Delta, resource: &ConfigResource) -> bool {
    let [old, new] = [delta.base(), delta.image()].map(|image| image.configs.get(resource));
    let mut keys = old.keys().chain(new.keys());
    keys.any(|key| {
        old.get(key) != new.get(key)
            && !KEYS_WITHOUT_EFFECT_ON_LOGS.contains(&key.as_str())
            && ExtensionKey::parse_stored(key).is_none()
    })
}

fn topics_with_changed_marks(delta: &Delta) -> BTreeSet<Uuid> {
    let resource = ConfigResource::default_broker();
    if !delta.changes().configs.contains(&resource) {
        return BTreeSet::new();
    }
    let [old, new] = [delta.base(), delta.image()].map(|image| image.configs.get(&resource));
    let changed = old
        .keys()
        .chain(new.keys())
        .filter(|key| old.get(*key) != new.get(*key));
    let ids = changed.filter_map(|stored| {
        let (key, id) = ExtensionKey::parse_stored(stored)?;
        id.parse()
            .ok()
            .filter(|_| MirrorMark::has_key(key.name) || key.name == milena_config::REGISTRY_OWNED)
    });
    ids.collect()
}

fn partitions_of_changed_topics(delta: &Delta) -> Vec<TopicIdPartition> {
    let resources = delta.changes().configs.iter();
    let resources = resources.filter(|resource| resource.kind == ConfigResource::TOPIC);
    let topics = resources.filter_map(|resource| delta.image().topics.named(&resource.name));
    let marked = topics_with_changed_marks(delta).into_iter();
    let topics = topics.chain(marked.filter_map(|id| delta.image().topics.get(id)));
    let dependent = durability::dependent_topics(delta).iter();
    let topics = topics.chain(dependent.filter_map(|name| delta.image().topics.named(name)));
    let ids = topics.flat_map(|topic| {
        let indexes = topic.partitions.keys();
        indexes.map(|index| TopicIdPartition::new(topic.id, *index))
    });
    ids.collect()
}
