//! Matches clients to metrics subscriptions: the `client-metrics` configs that `kafka-client-metrics.sh` sets.

use std::collections::BTreeMap;

use milena_base::Uuid;
use milena_base::java::{DEFAULT_CAPACITY, in_order, string_hash};
use milena_config::ClientMetricsSettings;
use regex_lite::Regex;

use super::Client;

/// Matches all metrics.
const ALL: &str = "*";
/// A client that matches no subscription polls again after this interval.
const INTERVAL_MS: i32 = 300_000;

#[derive(Debug)]
pub struct Subscription {
    name: String,
    metrics: Vec<String>,
    interval_ms: i32,
    /// By selector. If a selector is repeated, the last pattern applies, as in Kafka.
    matches: BTreeMap<String, Regex>,
}

/// Parses all subscriptions, and returns the names of those that match no client because a pattern is invalid.
pub fn read<'a>(
    all: impl Iterator<Item = (&'a str, BTreeMap<String, String>)>,
) -> (Vec<Subscription>, Vec<String>) {
    let mut read = Vec::new();
    let mut invalid = Vec::new();
    for (name, values) in all {
        let settings = ClientMetricsSettings::resolve(&values).ok();
        match settings.and_then(|settings| Subscription::new(name, settings)) {
            Some(subscription) => read.push(subscription),
            None => invalid.push(name.to_owned()),
        }
    }
    let read = in_order(read, DEFAULT_CAPACITY, |subscription| {
        string_hash(&subscription.name)
    });
    (read, invalid)
}

impl Subscription {
    fn new(name: &str, settings: ClientMetricsSettings) -> Option<Subscription> {
        let compile = |pattern: &str| Regex::new(&format!("^(?:{pattern})$")).ok();
        let matches = settings.matches.into_iter();
        let matches = matches.map(|matcher| Some((matcher.selector, compile(&matcher.pattern)?)));
        Some(Subscription {
            name: name.to_owned(),
            matches: matches.collect::<Option<_>>()?,
            metrics: as_set(settings.metrics),
            interval_ms: settings.interval_ms,
        })
    }

    fn matches_client(&self, instance: Uuid, client: &Client<'_>) -> bool {
        self.matches.iter().all(|(selector, pattern)| {
            let value = match selector.as_str() {
                "client_instance_id" => Some(instance.to_string()),
                "client_id" => client.id.map(str::to_owned),
                "client_software_name" => Some(client.software_name.to_owned()),
                "client_software_version" => Some(client.software_version.to_owned()),
                "client_source_address" => Some(client.address.to_canonical().to_string()),
                "client_source_port" => Some(client.port.to_string()),
                _ => None,
            };
            value.is_some_and(|value| pattern.is_match(&value))
        })
    }
}

/// Uses Java's set order, because the subscription id is computed from the names in that order.
fn as_set(names: Vec<String>) -> Vec<String> {
    let mut unique: Vec<String> = Vec::with_capacity(names.len());
    for name in names {
        if !unique.contains(&name) {
            unique.push(name);
        }
    }
    in_order(unique, DEFAULT_CAPACITY, |name| string_hash(name))
}

/// The combined metrics and push interval of all subscriptions that match a client.
pub fn requested_metrics(
    all: &[Subscription],
    instance: Uuid,
    client: &Client<'_>,
) -> (Vec<String>, i32) {
    let mut metrics = Vec::new();
    let mut interval_ms = INTERVAL_MS;
    for subscription in all
        .iter()
        .filter(|subscription| subscription.matches_client(instance, client))
    {
        metrics.extend(subscription.metrics.iter().cloned());
        interval_ms = interval_ms.min(subscription.interval_ms);
    }
    if metrics.iter().any(|name| name == ALL) {
        (vec![ALL.to_owned()], interval_ms)
    } else {
        (as_set(metrics), interval_ms)
    }
}
