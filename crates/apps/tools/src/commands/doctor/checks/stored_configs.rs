//! Topic configs and dynamic broker configs that Milena ignores. Older releases of Apache Kafka accept keys and values
//! that Kafka 4 has removed, and they stay in the metadata.

use std::collections::BTreeMap;

use milena_admin::doctor::{Report, abbreviated, pluralize};
use milena_config::alter::ConfigValues;
use milena_config::{
    FIXED_WHILE_RUNNING, Layers, NodeConfig, Scope, Support, Warning, is_startup_only, keys,
};
use milena_metadata::{ConfigResource, Image};

use super::properties::{replacement, startup_only_message};

const SUBJECT: &str = "stored configs";
const REMEDY: &str = "Change or delete it with kafka-configs.";
/// The dynamic broker keys that Kafka 4 has removed. Any other unknown name may be a custom key.
const REMOVED_BROKER_KEYS: [&str; 2] = [
    "log.message.downconversion.enable",
    "log.message.timestamp.difference.max.ms",
];

/// Returns the node's configuration with the dynamic values that apply.
pub fn check(config: &NodeConfig, image: &Image, report: &mut Report) -> NodeConfig {
    check_topics(image, report);

    let defaults = dynamic_values(config, image, &ConfigResource::default_broker(), report);
    let own = dynamic_values(
        config,
        image,
        &ConfigResource::broker(config.node_id()),
        report,
    );
    let (layers, warnings) = Layers::new(config.clone()).with_dynamic(&defaults, &own);
    for Warning(warning) in warnings {
        report.advice(
            SUBJECT,
            format!("Milena starts with this warning: {warning}."),
            REMEDY,
        );
    }
    for ignored in layers.ignored_values() {
        let message = format!("Milena starts with this warning: {ignored}.");
        let remedy = "Correct this file, or change the value with kafka-configs.";
        if ignored.suspends_deletion {
            report.problem(SUBJECT, message, remedy);
        } else {
            report.advice(SUBJECT, message, remedy);
        }
    }
    layers.current().clone()
}

fn check_topics(image: &Image, report: &mut Report) {
    let table = keys(Scope::Topic);
    let mut topics_by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let topics = image
        .configs
        .iter()
        .filter(|(resource, _)| resource.kind == ConfigResource::TOPIC);
    for (topic, configs) in topics {
        for (name, value) in configs {
            if table.get(name).is_none_or(|key| key.parse(value).is_err()) {
                topics_by_key
                    .entry(name.as_str())
                    .or_default()
                    .push(topic.name.as_str());
            }
        }
    }

    for (name, topics) in topics_by_key {
        let reason = match table.get(name) {
            Some(key) => format!("it must be {}", key.expectation()),
            None => "Kafka 4 has no such key".to_owned(),
        };
        let count = pluralize(topics.len(), "topic", "topics");
        report.advice(
            SUBJECT,
            format!(
                "Milena ignores {name} of {count} ({}): {reason}.",
                abbreviated(topics)
            ),
            remedy(name),
        );
    }
}

/// Reports the keys that have no effect with any value, and returns the others.
fn dynamic_values(
    config: &NodeConfig,
    image: &Image,
    resource: &ConfigResource,
    report: &mut Report,
) -> ConfigValues {
    let in_file = |key: &str| config.originals().get(key).map(String::as_str);
    let mut values = ConfigValues::new();
    for (name, value) in &image.configs.get(resource) {
        let name = name.as_str();
        let is_inert = keys(Scope::Broker)
            .get(name)
            .is_some_and(|key| key.support == Support::Inert);
        if FIXED_WHILE_RUNNING.contains(&name) || is_startup_only(name, in_file) {
            report.advice(
                SUBJECT,
                startup_only_message(name),
                "Set it in that file, and delete it with kafka-configs.",
            );
        } else if is_inert || REMOVED_BROKER_KEYS.contains(&name) {
            report.advice(
                SUBJECT,
                format!("Milena ignores the dynamic config {name}."),
                remedy(name),
            );
        } else {
            values.insert(name.to_owned(), value.to_string());
        }
    }
    values
}

fn remedy(key: &str) -> String {
    replacement(key).unwrap_or_else(|| REMEDY.to_owned())
}
