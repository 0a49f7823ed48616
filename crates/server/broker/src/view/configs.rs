//! The node's current configuration: the file, overridden by the cluster-wide and per-broker dynamic configs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{TopicIdPartition, Uuid};
use milena_config::{
    ExtensionKey, Layers, MirrorMark, NodeConfig, Owner, RETENTION_ON_FULL, ReleaseDelays,
    TopicSettings, keys, switch,
};
use milena_log::{LogOptions, RetentionPermit, Tiering};
use milena_metadata::{ConfigResource, Image};
use milena_tiered::disabled::LocalRetention;
use milena_tiered::storage::Access;
use tracing::warn;

use super::{View, durability, topic_rules};

/// A resource's own configs.
pub(crate) type Overrides = BTreeMap<String, String>;

/// The configs that the metadata sets for a resource.
pub(crate) fn overrides(image: &Image, resource: &ConfigResource) -> Overrides {
    let configs = image.configs.get(resource);
    configs
        .iter()
        .map(|(k, v)| (k.to_string(), v.to_string()))
        .collect()
}

/// The mark that `milena mirror` has set on a topic.
pub(crate) fn mirror_mark(image: &Image, topic: &str) -> MirrorMark {
    let Some(id) = image.topics.id(topic) else {
        return MirrorMark::default();
    };
    let all = ConfigResource::default_broker();
    let id = id.to_string();
    MirrorMark::read(|key| {
        let key = ExtensionKey::find(Owner::Topic, key)?;
        Some(image.configs.value(&all, &key.stored(&id))?.as_str())
    })
}

/// Resolves the conflicts of `remote.storage.enable=true` that the controller cannot refuse, because they depend on this
/// broker's configuration. A topic with remote records stays tiered, or its log start offset would skip them.
fn resolve_tiering_conflicts(settings: &mut TopicSettings, topic: &str, config: &NodeConfig) {
    if !super::topics::may_be_tiered(topic) {
        warn!(
            topic,
            "ignoring remote.storage.enable: an internal topic is never tiered"
        );
        settings.remote_storage_enable = false;
        return;
    }
    if settings.cleanup_policy.compact {
        warn!(
            topic,
            "ignoring log.cleanup.policy=compact: a tiered topic is never compacted"
        );
        settings.cleanup_policy.compact = false;
    }
    if !config.has_remote_storage() {
        warn!(
            topic,
            "the topic is tiered, but this broker has no remote storage: it cannot upload segments or read remote \
             records until remote.storage.url or remote.log.storage.system.enable is set"
        );
    }
    settings.remote_log_copy_disable |=
        !config.has_remote_storage() || config.get(keys::REMOTE_STORAGE_READ_ONLY);
}

/// Without uploads, retention would raise the log start offset of a tiered log and delete records that were never
/// uploaded. While deletion is disabled, it deletes only the local copies of uploaded segments instead.
fn preserve_log_start(options: &mut LogOptions) {
    if let Some(tiering) = options.tiering.as_mut().filter(|it| it.is_copy_disabled) {
        *tiering = Tiering {
            local_retention_ms: options.retention_ms,
            local_retention_bytes: options.retention_bytes,
            is_copy_disabled: false,
        };
    }
}

impl View {
    /// The layers of this node's configuration.
    pub fn layers(&self) -> Arc<Layers> {
        self.layers.load_full()
    }

    pub(crate) fn runs_under_strimzi(&self) -> bool {
        let layers = self.layers();
        layers.fixed().system_properties().strimzi_agent.is_some()
    }

    /// The current number of threads that may execute requests at the same time.
    pub fn request_threads(&self) -> usize {
        let layers = self.layers.load();
        self.settings.threads.request_threads(layers.current())
    }

    /// Applies the dynamic broker configs. An invalid value is logged and ignored.
    pub(crate) fn apply_dynamic_configs(&self, image: &Image) {
        let default = overrides(image, &ConfigResource::default_broker());
        let per_broker = overrides(image, &ConfigResource::broker(self.node()));
        let (layers, warnings) = self.layers.load().with_dynamic(&default, &per_broker);
        for warning in warnings {
            warn!("ignoring a stored broker config: {}", warning.0);
        }
        for ignored in layers.ignored_values() {
            warn!("{ignored}");
        }
        let previous = self.layers.swap(Arc::new(layers));
        self.topic_creations.clear_violations();
        let current = self.layers.load();
        let peer_logins = &self.settings.peer_logins;
        peer_logins.apply_config_change(previous.current(), current.current());
        let threads = &self.settings.threads;
        threads.log_changes(previous.current(), current.current());
    }

    /// A share group's current redelivery delays for released records.
    pub fn release_delays(&self, group: &str) -> ReleaseDelays {
        let image = self.image();
        let cluster_defaults = ConfigResource::default_broker();
        ReleaseDelays::from_config(|key| {
            let key = ExtensionKey::find(Owner::Group, key)?;
            let value = image.configs.value(&cluster_defaults, &key.stored(group))?;
            Some(value.as_str())
        })
    }

    /// `max.message.bytes` of `__share_group_state`, which limits the size of a share partition's snapshot.
    pub(crate) fn share_state_bytes_max(&self) -> usize {
        let settings = self.topic_settings(&self.image(), super::topics::SHARE_GROUP_STATE);
        settings.max_message_bytes.max(0) as usize
    }

    /// The topics with `retention.on.full=true`.
    pub(crate) fn droppable_topics(&self) -> BTreeSet<Uuid> {
        let image = self.image();
        let cluster_defaults = image.configs.get(&ConfigResource::default_broker());
        let topics = cluster_defaults.iter().filter_map(|(stored, value)| {
            let (key, id) = ExtensionKey::parse_stored(stored)?;
            let is_enabled = key.name == RETENTION_ON_FULL && switch(value) == Some(true);
            is_enabled.then(|| id.parse().ok()).flatten()
        });
        // An earlier version accepted the key for this topic, whose loss would hide every remote segment.
        let remote_metadata = image.topics.id(milena_tiered::catalog::TOPIC);
        topics.filter(|id| Some(*id) != remote_metadata).collect()
    }

    /// A topic's settings on this broker.
    pub(crate) fn topic_settings(&self, image: &Image, topic: &str) -> TopicSettings {
        let overrides = overrides(image, &ConfigResource::topic(topic));
        let layers = self.layers.load();
        let (mut settings, errors) = TopicSettings::resolve_lenient(layers.current(), &overrides);
        for invalid in errors {
            warn!(topic, "ignoring a stored topic config: {}", invalid.0);
        }
        layers.suspend_deletions(&mut settings, &overrides);
        settings.mirror = mirror_mark(image, topic);
        durability::require_flushes(&mut settings, topic, image, layers.current());
        if settings.remote_storage_enable {
            resolve_tiering_conflicts(&mut settings, topic, layers.current());
        }
        settings
    }

    /// The options of one partition's log.
    pub(crate) fn log_options(&self, settings: &TopicSettings, id: TopicIdPartition) -> LogOptions {
        let layers = self.layers.load();
        let expiration = layers.current().get(keys::PRODUCER_ID_EXPIRATION_MS);
        let mut options = topic_rules::log_options(settings, id, i64::from(expiration));
        options.may_be_tiered = layers.current().has_remote_storage();
        match LocalRetention::prove(settings, Access::of(layers.current())) {
            Some(proof) => options.retention_permit = Some(RetentionPermit::new(&proof)),
            None => preserve_log_start(&mut options),
        }
        options
    }
}
