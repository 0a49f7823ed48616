//! Reads the configs of a topic from a metadata image.
//!
//! A restore has no running broker that could resolve them, and lacks the lost brokers' properties files. These
//! functions therefore use only what is set on the topic itself.

use std::collections::BTreeMap;

use milena_config::topic_policy::{BACKUP_EXCLUSION, TopicPolicy};
use milena_config::{ExtensionKey, MirrorMark, Owner};
use milena_metadata::{ConfigResource, Image};
use milena_tiered::catalog;

use crate::{SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

/// The configs that are set on a topic. Those that only Milena has are stored among the brokers' defaults.
pub fn own_configs(image: &Image, topic: &str) -> BTreeMap<String, String> {
    let values = image.configs.get(&ConfigResource::topic(topic));
    let mut own = BTreeMap::from_iter(values.iter().map(|(k, v)| (k.to_string(), v.to_string())));
    let id = image.topics.id(topic).unwrap_or_default().to_string();
    for key in ExtensionKey::all(Owner::Topic) {
        let value = image
            .configs
            .value(&ConfigResource::default_broker(), &key.stored(&id));
        own.extend(value.map(|value| (key.name.to_owned(), value.to_string())));
    }
    own
}

/// Whether a topic is the target of a mirror, and not promoted.
pub fn is_mirror(image: &Image, topic: &str) -> bool {
    let own = own_configs(image, topic);
    let mark = MirrorMark::read(|key| own.get(key).map(String::as_str));
    mark.state.is_read_only()
}

/// The topics whose records are not backed up.
pub struct Exclusion(TopicPolicy);

impl Exclusion {
    pub fn read(image: &Image) -> Exclusion {
        let cluster = ConfigResource::default_broker();
        Exclusion(TopicPolicy::read(|key| {
            let value = image
                .configs
                .value(&cluster, key)
                .filter(|_| key == BACKUP_EXCLUSION);
            Some(value?.as_str())
        }))
    }

    pub fn has(&self, topic: &str) -> bool {
        topic == TRANSACTIONS_TOPIC || self.0.is_excluded_from_backups(topic)
    }
}

/// Whether a backup certainly has a chain for each log of a topic. The defaults in the brokers' files are not known here.
pub(crate) fn has_log_backup(image: &Image, exclusion: &Exclusion, topic: &str) -> bool {
    let policy = image
        .configs
        .value(&ConfigResource::topic(topic), "cleanup.policy");
    let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
    topic == SHARE_STATE_TOPIC || is_compacted && topic != catalog::TOPIC && !exclusion.has(topic)
}
