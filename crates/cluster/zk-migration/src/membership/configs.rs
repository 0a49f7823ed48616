//! Mirrors configs to ZooKeeper for old tools and brokers. While a rollback is possible, values that only the old
//! brokers understand are preserved: encrypted passwords and obsolete keys.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::{Scope, broker_key};
use milena_metadata::{ConfigResource, Image, MIGRATION_UNFINISHED};
use milena_protocol::Str;
use milena_zookeeper::{Code, Request, Response, Tree, nodes};

use super::mirror::{put, put_all, remove};
use crate::convert::current_key;

/// The mirrored configs of a topic, a broker, or the broker defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredConfigs {
    scope: Scope,
    plain: BTreeMap<Str, Str>,
    /// Password keys, which are not written to ZooKeeper.
    secret: BTreeSet<Str>,
    can_roll_back: bool,
}

impl MirroredConfigs {
    fn new(image: &Image, scope: Scope) -> MirroredConfigs {
        MirroredConfigs {
            scope,
            plain: BTreeMap::new(),
            secret: BTreeSet::new(),
            can_roll_back: image.configs.is_migration_unfinished(),
        }
    }

    /// Whether an old broker's value for this key is preserved.
    fn preserves(&self, key: &str) -> bool {
        self.can_roll_back && (self.secret.contains(key) || current_key(self.scope, key).is_none())
    }

    /// Merges the current values with those to preserve from the existing znode.
    fn merged_with(&self, existing: &[u8]) -> BTreeMap<String, String> {
        let mut values = nodes::config_values(existing).unwrap_or_default();
        values.retain(|key, _| self.preserves(key));
        let plain = self.plain.iter();
        values.extend(plain.map(|(key, value)| (key.to_string(), value.to_string())));
        values
    }

    /// Writes a broker's config znode. An empty config gets no znode, because Apache Kafka 1.0 does not start if the
    /// znode for broker defaults exists.
    fn write_broker(&self, tree: &mut dyn Tree, path: &str) -> Result<(), Code> {
        let existing = tree.get(path)?.map(|(data, _)| data);
        let values = self.merged_with(existing.as_deref().unwrap_or_default());
        match (values.is_empty(), existing) {
            (true, Some(_)) => remove(tree, path),
            (true, None) => Ok(()),
            (false, _) => put(tree, path, &Some(text_of(&values))),
        }
    }
}

fn text_of(values: &BTreeMap<String, String>) -> Vec<u8> {
    nodes::config(values.iter().map(|(key, value)| (&**key, &**value)))
}

/// Writes the config znodes of these topics. Every topic has one.
pub fn write_topics(tree: &mut dyn Tree, configs: &[(&str, &MirroredConfigs)]) -> Result<(), Code> {
    let path = |topic: &str| format!("{}/{topic}", nodes::TOPIC_CONFIGS);
    let reads = configs.iter().map(|(topic, _)| Request::Get {
        path: path(topic),
        watch: false,
    });
    let existing = tree.call_all(reads.collect());
    let mut desired = Vec::new();
    for ((topic, configs), existing) in configs.iter().zip(existing) {
        let existing = match existing {
            Ok(Response::Data(data, _)) => data.unwrap_or_default(),
            Ok(_) | Err(Code::NoNode) => Vec::new(),
            Err(code) => return Err(code),
        };
        desired.push((path(topic), Some(text_of(&configs.merged_with(&existing)))));
    }
    put_all(tree, &desired.iter().collect::<Vec<_>>())
}

pub fn topic_configs(image: &Image, topic: &str) -> MirroredConfigs {
    let values = image.configs.get(&ConfigResource::topic(topic));
    MirroredConfigs {
        plain: values.into_iter().collect(),
        ..MirroredConfigs::new(image, Scope::Topic)
    }
}

/// The broker configs by znode path.
pub fn broker_configs(image: &Image) -> BTreeMap<String, MirroredConfigs> {
    let resources = image.configs.iter();
    let resources = resources.filter(|(resource, _)| resource.kind == ConfigResource::BROKER);
    let configs = resources.map(|(resource, values)| {
        let mut configs = MirroredConfigs::new(image, Scope::Broker);
        for (key, value) in values
            .iter()
            .filter(|(key, _)| **key != *MIGRATION_UNFINISHED)
        {
            if broker_key(key).is_some_and(|key| !key.is_sensitive()) {
                _ = configs.plain.insert(key.clone(), value.clone());
            } else {
                _ = configs.secret.insert(key.clone());
            }
        }
        let name = if resource.name.is_empty() {
            nodes::DEFAULT
        } else {
            &resource.name
        };
        (format!("{}/{name}", nodes::BROKER_CONFIGS), configs)
    });
    configs.collect()
}

/// Updates the config znodes of all brokers. `previous` is the last written state; without it, the znodes are scanned.
pub fn write_brokers(
    tree: &mut dyn Tree,
    image: &Image,
    previous: &mut Option<BTreeMap<String, MirroredConfigs>>,
) -> Result<(), Code> {
    let current = broker_configs(image);
    if previous.as_ref() == Some(&current) {
        return Ok(());
    }
    let empty = MirroredConfigs::new(image, Scope::Broker);
    let listed: Vec<String> = match previous {
        Some(previous) => previous.keys().cloned().collect(),
        None => {
            let names = tree.children(nodes::BROKER_CONFIGS, false)?.into_iter();
            let paths = names.map(|name| format!("{}/{name}", nodes::BROKER_CONFIGS));
            paths.collect()
        }
    };
    for path in listed.iter().filter(|path| !current.contains_key(*path)) {
        empty.write_broker(tree, path)?;
    }
    for (path, configs) in &current {
        if previous.as_ref().and_then(|previous| previous.get(path)) != Some(configs) {
            configs.write_broker(tree, path)?;
        }
    }
    *previous = Some(current);
    Ok(())
}
