//! Mirrors configs to ZooKeeper for old tools and brokers. While a rollback is possible, values that only the old
//! brokers understand are preserved: encrypted passwords and obsolete keys.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::{Scope, broker_key};
use milena_metadata::{ConfigResource, Image, MIGRATION_UNFINISHED};
use milena_protocol::Str;
use milena_zookeeper::{Response, Code, Request, Tree, nodes};

use super::mirror::{put, put_all, remove};
use crate::convert::key_of_today;

/// The mirrored configs of a topic, a broker, or the broker defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredConfigs {
    scope: Scope,
    open: BTreeMap<Str, Str>,
    /// Password keys, which are not written to ZooKeeper.
    secret: BTreeSet<Str>,
    may_go_back: bool,
}

impl MirroredConfigs {
    fn new(image: &Image, scope: Scope) -> MirroredConfigs {
        MirroredConfigs {
            scope,
            open: BTreeMap::new(),
            secret: BTreeSet::new(),
            may_go_back: image.configs.is_migration_unfinished(),
        }
    }

    /// Whether an old broker's value for this key is preserved.
    fn keeps(&self, key: &str) -> bool {
        self.may_go_back && (self.secret.contains(key) || key_of_today(self.scope, key).is_none())
    }

    /// Merges the current values with those to preserve from the existing znode.
    fn beside(&self, known: &[u8]) -> BTreeMap<String, String> {
        let mut values = nodes::config_values(known).unwrap_or_default();
        values.retain(|key, _| self.keeps(key));
        let open = self.open.iter();
        values.extend(open.map(|(key, value)| (key.to_string(), value.to_string())));
        values
    }

    /// Writes a broker's config znode. An empty config gets no znode, because Apache Kafka 1.0 does not start if the
    /// znode for broker defaults exists.
    fn write_broker(&self, tree: &mut dyn Tree, path: &str) -> Result<(), Code> {
        let known = tree.get(path)?.map(|(data, _)| data);
        let values = self.beside(known.as_deref().unwrap_or_default());
        match (values.is_empty(), known) {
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
    let look = configs.iter().map(|(topic, _)| Request::Get {
        path: path(topic),
        watch: false,
    });
    let known = tree.call_all(look.collect());
    let mut desired = Vec::new();
    for ((topic, configs), known) in configs.iter().zip(known) {
        let known = match known {
            Ok(Response::Data(data, _)) => data.unwrap_or_default(),
            Ok(_) | Err(Code::NoNode) => Vec::new(),
            Err(code) => return Err(code),
        };
        desired.push((path(topic), Some(text_of(&configs.beside(&known)))));
    }
    put_all(tree, &desired.iter().collect::<Vec<_>>())
}

pub fn of_topic(image: &Image, topic: &str) -> MirroredConfigs {
    let values = image.configs.get(&ConfigResource::topic(topic));
    MirroredConfigs {
        open: values.into_iter().collect(),
        ..MirroredConfigs::new(image, Scope::Topic)
    }
}

/// The broker configs by znode path.
pub fn of_brokers(image: &Image) -> BTreeMap<String, MirroredConfigs> {
    let resources = image.configs.iter();
    let resources = resources.filter(|(resource, _)| resource.kind == ConfigResource::BROKER);
    let configs = resources.map(|(resource, values)| {
        let mut configs = MirroredConfigs::new(image, Scope::Broker);
        for (key, value) in values
            .iter()
            .filter(|(key, _)| **key != *MIGRATION_UNFINISHED)
        {
            if broker_key(key).is_some_and(|key| !key.is_sensitive()) {
                _ = configs.open.insert(key.clone(), value.clone());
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

/// Updates the config znodes of all brokers. `before` is the last written state; without it, the znodes are scanned.
pub fn write_brokers(
    tree: &mut dyn Tree,
    image: &Image,
    before: &mut Option<BTreeMap<String, MirroredConfigs>>,
) -> Result<(), Code> {
    let now = of_brokers(image);
    if before.as_ref() == Some(&now) {
        return Ok(());
    }
    let nothing = MirroredConfigs::new(image, Scope::Broker);
    let listed: Vec<String> = match before {
        Some(before) => before.keys().cloned().collect(),
        None => {
            let names = tree.children(nodes::BROKER_CONFIGS, false)?.into_iter();
            let paths = names.map(|name| format!("{}/{name}", nodes::BROKER_CONFIGS));
            paths.collect()
        }
    };
    for path in listed.iter().filter(|path| !now.contains_key(*path)) {
        nothing.write_broker(tree, path)?;
    }
    for (path, configs) in &now {
        if before.as_ref().and_then(|before| before.get(path)) != Some(configs) {
            configs.write_broker(tree, path)?;
        }
    }
    *before = Some(now);
    Ok(())
}
