//! Keys in properties files that a dynamic config overrides.

use std::collections::BTreeMap;
use std::path::Path;

use milena_admin::doctor::{CommandLine, Report, abbreviated};
use milena_base::BrokerId;
use milena_cli::settings;
use milena_config::{ConfigSource, Scope, broker_key, keys};
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;

use crate::commands::doctor::cluster::Cluster;

/// While eligible leader replicas are enabled, the cluster-wide value of this key cannot be deleted.
const MIN_ISR: &str = "min.insync.replicas";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Override<'a> {
    /// The key in the file, which can be a synonym of the dynamic one.
    key: &'a str,
    /// `None` if the value is sensitive.
    value: Option<&'a str>,
    dynamic_key: &'a str,
    /// `None` if the dynamic config is cluster-wide.
    broker: Option<BrokerId>,
}

/// Checks the files with which the running brokers were started.
pub fn check(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    let mut found: BTreeMap<Override, Vec<BrokerId>> = BTreeMap::new();
    for broker in cluster.snapshot.brokers.values() {
        for config in broker.configs.iter().flat_map(|it| it.0.values()) {
            let mut synonyms = config.synonyms.iter();
            let in_file = synonyms.find(|it| it.source == ConfigSource::StaticBroker.id());
            let in_file = in_file.map(|it| (&*it.name, it.value.as_deref()));
            if let Some(it) = in_file.and_then(|in_file| find_override(config, in_file, broker.id))
            {
                found.entry(it).or_default().push(broker.id);
            }
        }
    }
    for (found, brokers) in found {
        let file = format!("the properties file of broker {}", abbreviated(brokers));
        advise(&found, &file, command, report);
    }
}

/// Checks the file of a controller or of a stopped broker, which no running broker describes.
pub fn check_file(path: &str, cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    // The checks of the file and of the cluster report these errors.
    let snapshot = &cluster.snapshot;
    let (Ok(file), Ok(dynamic)) = (settings::load(Path::new(path)), &snapshot.default_configs)
    else {
        return;
    };
    let id = file.get("node.id").or(file.get("broker.id"));
    let id = id
        .and_then(|id| id.trim().parse().ok())
        .unwrap_or(BrokerId::NONE);
    if snapshot.is_live(id) {
        return;
    }
    for (name, config) in dynamic.0.iter() {
        let synonyms = broker_key(name).into_iter().flat_map(|key| &key.synonyms);
        let mut names = [name.as_str()]
            .into_iter()
            .chain(synonyms.map(|it| it.name));
        let in_file = names.find_map(|name| Some((name, Some(file.get(name)?))));
        if let Some(found) = in_file.and_then(|in_file| find_override(config, in_file, id)) {
            advise(&found, path, command, report);
        }
    }
}

/// Sensitive values cannot be compared, so they are assumed to differ.
fn find_override<'a>(
    config: &'a DescribeConfigsResourceResult,
    (key, value): (&'a str, Option<&'a str>),
    node: BrokerId,
) -> Option<Override<'a>> {
    let is_cluster_wide = config.config_source == ConfigSource::DynamicDefaultBroker.id();
    let is_dynamic = is_cluster_wide || config.config_source == ConfigSource::DynamicBroker.id();
    let value = value.filter(|_| !config.is_sensitive).map(str::trim);
    let values = value.zip(config.value.as_deref());
    let is_same = values.is_some_and(|(value, dynamic)| is_same(dynamic, key, value));
    (is_dynamic && !is_same).then_some(Override {
        key,
        value,
        dynamic_key: &config.name,
        broker: (!is_cluster_wide).then_some(node),
    })
}

/// A synonym can have another unit, as `log.retention.hours` has. Only the table of topic keys has the factors.
fn is_same(dynamic: &str, key: &str, value: &str) -> bool {
    let mut synonyms = keys(Scope::Topic).iter().flat_map(|it| &it.synonyms);
    let factor = synonyms.find(|it| it.name == key).map_or(1, |it| it.factor);
    match (dynamic.trim().parse::<i64>(), value.parse::<i64>()) {
        (Ok(dynamic), Ok(-1)) => dynamic == -1,
        (Ok(dynamic), Ok(value)) => Some(dynamic) == value.checked_mul(factor),
        _ => dynamic.trim() == value,
    }
}

fn advise(found: &Override, file: &str, command: CommandLine<'_>, report: &mut Report) {
    let entity = found.broker.map(|id| format!("--entity-name {id}"));
    let entity = entity.as_deref().unwrap_or("--entity-default");
    let change = match (found.dynamic_key, found.broker, found.value) {
        (MIN_ISR, None, Some(value)) => format!("--add-config {MIN_ISR}={value}"),
        (key, ..) => format!("--delete-config {key}"),
    };
    let arguments = format!("--alter --entity-type brokers {entity} {change}");
    report.advice(
        "properties",
        format!("{} in {file} is overridden by a dynamic config.", found.key),
        format!(
            "To apply the file's value, run `{}`.",
            command("kafka-configs", &arguments)
        ),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_compared_in_one_unit_unless_they_are_sensitive() {
        let is_reported = |name: &'static str, dynamic: Option<&'static str>, in_file| {
            let config = DescribeConfigsResourceResult {
                name: name.into(),
                value: dynamic.map(Into::into),
                is_sensitive: dynamic.is_none(),
                config_source: ConfigSource::DynamicBroker.id(),
                ..Default::default()
            };
            find_override(&config, in_file, BrokerId(1)).is_some()
        };
        let hour = ("log.retention.hours", Some("1"));
        assert!(!is_reported("log.retention.ms", Some("3600000"), hour));
        assert!(is_reported("log.retention.ms", Some("1"), hour));
        assert!(is_reported(
            "ssl.key.password",
            None,
            ("ssl.key.password", None)
        ));
    }
}
