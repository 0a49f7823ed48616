//! Properties without effect: misspelt ones, those of parts that are not here, and those that another one overrules.

use std::collections::{BTreeMap, BTreeSet};

use milena_config::{ConfigSource, NodeConfig, Scope, Support, Warning, keys};

use crate::doctor::cluster::Cluster;
use crate::doctor::report::{Report, some};

const ABOUT: &str = "properties";
const UNKNOWN: &str = " is not a known configuration key and is ignored";

/// Looks at a properties file that is good enough for a start.
pub fn look(config: &NodeConfig, warnings: &[Warning], report: &mut Report) {
    for Warning(warning) in warnings {
        let Some(key) = warning.strip_suffix(UNKNOWN) else {
            report.advice(ABOUT, format!("{warning}."), "Correct it, or take it out.");
            continue;
        };
        let remedy = match nearest(key) {
            Some(near) => format!("Is {near} meant?"),
            None => "Correct it, or take it out.".to_owned(),
        };
        report.advice(
            ABOUT,
            format!("{key} has no effect: there is no such key."),
            remedy,
        );
    }
    let set = config.originals();
    let inert = keys(Scope::Broker).iter().filter(|key| {
        let default = key.default_text();
        key.support == Support::Inert
            && set
                .get(key.name)
                .is_some_and(|value| Some(value) != default.as_ref())
    });
    let inert: Vec<&str> = inert.map(|key| key.name).collect();
    if !inert.is_empty() {
        let has = if inert.len() == 1 { "has" } else { "have" };
        report.advice(
            ABOUT,
            format!("{} {has} no effect here: this server works without what Apache Kafka sets by that.", some(inert)),
            "They can stay for the way back to Apache Kafka.",
        );
    }
    for (weak, strong) in outranked(set) {
        report.advice(
            ABOUT,
            format!("{weak} has no effect, since {strong} is set, too."),
            "Take out one of them.",
        );
    }
}

/// Keys for the same thing, such as log.retention.ms and log.retention.hours: the weaker ones, each with the one that counts.
fn outranked(set: &BTreeMap<String, String>) -> BTreeSet<(&'static str, &'static str)> {
    let mut found = BTreeSet::new();
    for key in keys(Scope::Broker).iter() {
        let given = key
            .synonyms
            .iter()
            .filter(|synonym| set.contains_key(synonym.name));
        let mut given = given.map(|synonym| synonym.name);
        if let Some(strong) = given.next() {
            found.extend(given.map(|weak| (weak, strong)));
        }
    }
    found
}

/// The key that differs least, if it differs by two letters at most.
fn nearest(key: &str) -> Option<&'static str> {
    let all = keys(Scope::Broker)
        .iter()
        .map(|known| (distance(key, known.name), known.name));
    let (distance, name) = all.min()?;
    (distance <= 2).then_some(name)
}

/// How many letters have to be changed, added or taken away.
fn distance(one: &str, other: &str) -> usize {
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, a) in one.bytes().enumerate() {
        let mut corner = row[0];
        row[0] = at + 1;
        for (to, b) in other.bytes().enumerate() {
            let changed = corner + usize::from(a != b);
            corner = row[to + 1];
            row[to + 1] = changed.min(corner + 1).min(row[to] + 1);
        }
    }
    row[other.len()]
}

/// Values of properties files that dynamic configs overrule, which an edit of the file does not change.
pub fn overruled(cluster: &Cluster, report: &mut Report) {
    let mut found: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for broker in &cluster.brokers {
        let configs = broker
            .told
            .as_ref()
            .ok()
            .and_then(|told| told.configs.as_ref().ok());
        for (name, config) in configs.iter().flat_map(|configs| &configs.0) {
            let is_dynamic = [
                ConfigSource::DynamicBroker,
                ConfigSource::DynamicDefaultBroker,
            ]
            .iter()
            .any(|source| source.id() == config.config_source);
            let of_file = config
                .synonyms
                .iter()
                .find(|synonym| synonym.source == ConfigSource::StaticBroker.id());
            if is_dynamic
                && !config.is_sensitive
                && of_file.is_some_and(|of_file| of_file.value != config.value)
            {
                found.entry(name.clone()).or_default().push(broker.id);
            }
        }
    }
    let tool = crate::say::command("kafka-configs");
    for (key, brokers) in found {
        report.advice(
            ABOUT,
            format!("{key} in the properties file of broker {} has no effect: a dynamic config says something else.", some(&brokers)),
            format!("`{tool} --alter --entity-type brokers --entity-name {} --delete-config {key}` lets the file count (--entity-default, where it is set for all).", brokers[0]),
        );
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    #[test]
    fn misspelt_and_overruled_keys_are_named() {
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.bootstrap.servers=localhost:1\n\
                    listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT\nlisteners=PLAINTEXT://a:1,C://a:2\n\
                    log.retention.hour=1\nlog.retention.ms=5\nlog.retention.hours=7\nsomething.else=1\n";
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, warnings) = NodeConfig::from_properties(&properties).unwrap();
        let mut report = Report::default();
        look(&config, &warnings, &mut report);
        let said: Vec<String> = report
            .findings
            .iter()
            .map(|f| format!("{} {}", f.says, f.remedy))
            .collect();
        assert_eq!(
            said,
            [
                "log.retention.hour has no effect: there is no such key. Is log.retention.hours meant?",
                "something.else has no effect: there is no such key. Correct it, or take it out.",
                "log.retention.hours has no effect, since log.retention.ms is set, too. Take out one of them.",
            ]
        );
    }
}
