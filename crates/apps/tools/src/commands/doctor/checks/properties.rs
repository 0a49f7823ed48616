//! Properties that have no effect because they are misspelled, do not apply to Milena, or have a stronger synonym.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::doctor::{CommandLine, Report, abbreviated};
use milena_config::{ConfigSource, NodeConfig, Scope, Support, Warning, is_startup_only, keys};

use crate::commands::doctor::cluster::Cluster;

const SUBJECT: &str = "properties";
const UNKNOWN: &str = " is not a known configuration key and is ignored";

/// Checks a properties file that has no fatal error.
pub fn check(config: &NodeConfig, warnings: &[Warning], report: &mut Report) {
    for Warning(warning) in warnings {
        let Some(key) = warning.strip_suffix(UNKNOWN) else {
            report.advice(SUBJECT, format!("{warning}."), "Correct or remove it.");
            continue;
        };
        let suggestion = nearest(key).map(|known| format!("Did you mean {known}?"));
        let remedy = replacement(key).or(suggestion);
        let remedy = remedy.unwrap_or_else(|| "Correct or remove it.".to_owned());
        report.advice(
            SUBJECT,
            format!("{key} has no effect: there is no such key."),
            remedy,
        );
    }
    let originals = config.originals();
    let inert = keys(Scope::Broker).iter().filter(|key| {
        let default = key.default_text();
        key.support == Support::Inert
            && originals
                .get(key.name)
                .is_some_and(|value| Some(value) != default.as_ref())
    });
    let inert: Vec<&str> = inert.map(|key| key.name).collect();
    if !inert.is_empty() {
        let verb = if inert.len() == 1 { "has" } else { "have" };
        report.advice(
            SUBJECT,
            format!("{} {verb} no effect: Milena does not use this part of Apache Kafka's configuration.", abbreviated(inert)),
            "Remove the keys, unless you may switch back to Apache Kafka.",
        );
    }
    for (ignored, effective) in shadowed(originals) {
        report.advice(
            SUBJECT,
            format!("{ignored} has no effect because {effective} is also set."),
            "Remove one of them.",
        );
    }
}

/// The remedy for a topic or broker key that Kafka 4 has replaced by others.
pub fn replacement(key: &str) -> Option<String> {
    let prefix = key.strip_suffix(".timestamp.difference.max.ms")?;
    Some(format!(
        "Replace it by {prefix}.timestamp.before.max.ms and {prefix}.timestamp.after.max.ms."
    ))
}

pub fn startup_only_message(key: &str) -> String {
    format!(
        "The dynamic config {key} has no effect: Milena reads it only from the properties file."
    )
}

/// Finds synonyms that are both set, such as `log.retention.hours` and `log.retention.ms`. The second of each
/// pair applies.
fn shadowed(originals: &BTreeMap<String, String>) -> BTreeSet<(&'static str, &'static str)> {
    let mut found = BTreeSet::new();
    for key in keys(Scope::Broker).iter() {
        let configured = key
            .synonyms
            .iter()
            .filter(|synonym| originals.contains_key(synonym.name));
        let mut configured = configured.map(|synonym| synonym.name);
        if let Some(effective) = configured.next() {
            found.extend(configured.map(|ignored| (ignored, effective)));
        }
    }
    found
}

/// The most similar known key, if its edit distance is at most two.
fn nearest(key: &str) -> Option<&'static str> {
    let all = keys(Scope::Broker)
        .iter()
        .map(|known| (strsim::levenshtein(key, known.name), known.name));
    let (distance, name) = all.min()?;
    (distance <= 2).then_some(name)
}

/// Reports dynamic configs that brokers read only from their properties files.
pub fn check_ineffective_dynamic_configs(
    cluster: &Cluster,
    command: CommandLine<'_>,
    report: &mut Report,
) {
    let mut found = BTreeSet::new();
    for broker in cluster.snapshot.brokers.values() {
        let Ok(configs) = &broker.configs else {
            continue;
        };
        for (name, config) in configs.0.iter() {
            let entity = match config.config_source {
                id if id == ConfigSource::DynamicDefaultBroker.id() => {
                    "--entity-default".to_owned()
                }
                id if id == ConfigSource::DynamicBroker.id() => {
                    format!("--entity-name {}", broker.id)
                }
                _ => continue,
            };
            if is_startup_only(name, |key| configs.value(key)) {
                found.insert((name, entity));
            }
        }
    }

    // The check of a node's metadata log finds the same keys, but has no address for a command.
    let messages: Vec<String> = found
        .iter()
        .map(|(key, _)| startup_only_message(key))
        .collect();
    report
        .findings
        .retain(|finding| !messages.contains(&finding.message));

    for (key, entity) in found {
        let arguments = format!("--alter --entity-type brokers {entity} --delete-config {key}");
        report.advice(
            SUBJECT,
            startup_only_message(key),
            format!(
                "Set it in that file and restart the broker. Then run `{}`.",
                command("kafka-configs", &arguments)
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    #[test]
    fn misspelled_and_overridden_keys_are_reported() {
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.bootstrap.servers=localhost:1\n\
                    listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT\nlisteners=PLAINTEXT://a:1,C://a:2\n\
                    log.retention.hour=1\nlog.retention.ms=5\nlog.retention.hours=7\nsomething.else=1\n";
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, warnings) = NodeConfig::from_properties(&properties).unwrap();
        let mut report = Report::default();
        check(&config, &warnings, &mut report);
        let messages: Vec<String> = report
            .findings
            .iter()
            .map(|f| format!("{} {}", f.message, f.remedy))
            .collect();
        assert_eq!(
            messages,
            [
                "log.retention.hour has no effect: there is no such key. Did you mean log.retention.hours?",
                "something.else has no effect: there is no such key. Correct or remove it.",
                "log.retention.hours has no effect because log.retention.ms is also set. Remove one of them.",
            ]
        );
    }
}
