//! Converts topic configs and dynamic broker configs to the current keys.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::{Key, Scope, broker_key, keys};
use milena_metadata::ConfigResource;
use milena_protocol::{ConfigRecord, MetadataRecord};
use milena_zookeeper::nodes::{BROKER_CONFIGS, DEFAULT, TOPIC_CONFIGS, config_values};

use super::tree::{OldNode, OldTree, invalid_znode};
use super::{Conversion, Options, password};

/// Keys that have since been split in two.
const RENAMED: [(&str, [&str; 2]); 2] = [
    (
        "message.timestamp.difference.max.ms",
        [
            "message.timestamp.after.max.ms",
            "message.timestamp.before.max.ms",
        ],
    ),
    (
        "log.message.timestamp.difference.max.ms",
        [
            "log.message.timestamp.after.max.ms",
            "log.message.timestamp.before.max.ms",
        ],
    ),
];
/// Listener keys are not migrated: a node takes its listeners, including the controller's, from its properties file.
const LISTENERS: [&str; 3] = [
    "advertised.listeners",
    "listener.security.protocol.map",
    "listeners",
];

/// The `config` field of a znode; empty if the znode is empty.
pub(super) fn values(path: &str, node: &OldNode) -> Result<BTreeMap<String, String>, String> {
    if node.data.is_empty() {
        Ok(BTreeMap::new())
    } else {
        config_values(&node.data).ok_or_else(|| invalid_znode(path))
    }
}

/// The current key for a topic or broker config. Configs without one are not migrated.
pub fn current_key(scope: Scope, key: &str) -> Option<&'static Key> {
    match scope {
        Scope::Broker => {
            let known = broker_key(key)?;
            (known.is_dynamic() && !LISTENERS.contains(&known.name)).then_some(known)
        }
        scope => keys(scope).get(key),
    }
}

fn with_current_keys(values: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut current = BTreeMap::new();
    for (key, value) in values {
        match RENAMED.iter().find(|(old, _)| *old == key) {
            Some((_, new)) => current.extend(new.map(|key| (key.to_owned(), value.clone()))),
            None => _ = current.insert(key, value),
        }
    }
    current
}

fn record(resource_type: i8, name: &str, key: String, value: String) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name: name.to_owned().into(),
        name: key.into(),
        value: Some(value.into()),
    })
}

pub(super) fn convert_topics(
    tree: &OldTree,
    topics: &BTreeSet<String>,
    options: &Options,
    conversion: &mut Conversion,
) {
    for (name, node) in tree.children(TOPIC_CONFIGS) {
        // A deleted topic may have left its configs behind.
        if !topics.contains(name) {
            continue;
        }
        let path = format!("{TOPIC_CONFIGS}/{name}");
        let values = values(&path, node);
        for (key, value) in with_current_keys(conversion.record_error(values).unwrap_or_default()) {
            if key == "remote.storage.enable" && value == "true" && !options.supports_remote_storage
            {
                conversion.errors.push(format!(
                    "topic {name} has records in remote storage, which is not supported: move them back to the \
                     brokers first"
                ));
            }
            let known = current_key(Scope::Topic, &key);
            match known.map(|known| known.parse(&value)) {
                None => conversion.omit(&key, "topic", name),
                Some(Err(_)) => {
                    conversion.omit(
                        &format!("{key}={value}, which is no longer valid,"),
                        "topic",
                        name,
                    );
                }
                Some(Ok(_)) => {
                    let record = record(ConfigResource::TOPIC, name, key, value);
                    conversion.records.push(record);
                }
            }
        }
    }
}

pub(super) fn convert_brokers(tree: &OldTree, options: &Options, conversion: &mut Conversion) {
    for (name, node) in tree.children(BROKER_CONFIGS) {
        let path = format!("{BROKER_CONFIGS}/{name}");
        let values = values(&path, node);
        let resource = if name == DEFAULT { "" } else { name };
        for (key, value) in with_current_keys(conversion.record_error(values).unwrap_or_default()) {
            match current_key(Scope::Broker, &key) {
                None => conversion.omit(&key, "broker", name),
                Some(known) => {
                    if let Some(value) =
                        broker_value(known, &path, &key, value, options, conversion)
                    {
                        let record = record(ConfigResource::BROKER, resource, key, value);
                        conversion.records.push(record);
                    }
                }
            }
        }
    }
}

fn broker_value(
    known: &Key,
    path: &str,
    key: &str,
    value: String,
    options: &Options,
    conversion: &mut Conversion,
) -> Option<String> {
    if known.is_sensitive() {
        let decoded = password::decode(&value, &options.password_secrets);
        let decoded = decoded.map_err(|reason| format!("{key} in {path}: {reason}"));
        return conversion.record_error(decoded);
    }
    if known.parse(&value).is_err() {
        let name = path.rsplit('/').next().unwrap_or_default();
        conversion.omit(
            &format!("{key}={value}, which is no longer valid,"),
            "broker",
            name,
        );
        return None;
    }
    Some(value)
}
