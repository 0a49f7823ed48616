//! Reports which of Kafka's command-line tools are supported.

use super::table;

/// Every user-facing script of Kafka 4.4.0, without its extension.
const KAFKA: &[&str] = &[
    "connect-distributed",
    "connect-internal-topics",
    "connect-mirror-maker",
    "connect-plugin-path",
    "connect-standalone",
    "kafka-acls",
    "kafka-broker-api-versions",
    "kafka-client-metrics",
    "kafka-cluster",
    "kafka-configs",
    "kafka-console-consumer",
    "kafka-console-producer",
    "kafka-console-share-consumer",
    "kafka-consumer-groups",
    "kafka-consumer-perf-test",
    "kafka-delegation-tokens",
    "kafka-delete-records",
    "kafka-dump-log",
    "kafka-e2e-latency",
    "kafka-features",
    "kafka-get-offsets",
    "kafka-groups",
    "kafka-jmx",
    "kafka-leader-election",
    "kafka-log-dirs",
    "kafka-metadata-quorum",
    "kafka-metadata-shell",
    "kafka-producer-perf-test",
    "kafka-reassign-partitions",
    "kafka-replica-verification",
    "kafka-server-start",
    "kafka-server-stop",
    "kafka-share-consumer-perf-test",
    "kafka-share-groups",
    "kafka-storage",
    "kafka-streams-application-reset",
    "kafka-streams-groups",
    "kafka-topics",
    "kafka-transactions",
    "kafka-verifiable-consumer",
    "kafka-verifiable-producer",
    "kafka-verifiable-share-consumer",
];

/// Partly supported tools and their limitations.
const PARTLY: &[(&str, &str)] = &[
    (
        "kafka-configs",
        "the broker loggers are `root` and the names of Milena's crates",
    ),
    (
        "kafka-console-consumer",
        "Kafka's built-in formatters and deserializers are selected by name",
    ),
    (
        "kafka-jmx",
        "queries `metrics.listener` instead of JMX. It has `Count`, `Value`, percentiles, `Min`, `Max`, `Mean` and \
         `StdDev`, but no rates of meters and no `java.lang` MBeans",
    ),
];

/// Scripts that start the server itself.
const SERVER: &[&str] = &["kafka-server-start", "kafka-server-stop"];

pub fn section() -> String {
    let rows: Vec<Vec<String>> = KAFKA
        .iter()
        .map(|tool| vec![format!("`{tool}.sh`"), status(tool)])
        .collect();
    let count = KAFKA.iter().filter(|tool| is_supported(tool)).count();
    format!(
        "## Tools\n\n{count} of {} are supported, with Kafka's flags, output tables and exit statuses.\n\n{}",
        KAFKA.len(),
        table(&["Tool", "Here"], &rows)
    )
}

/// The unsupported scripts.
pub fn missing() -> Vec<String> {
    let tools = KAFKA.iter().filter(|tool| !is_supported(tool));
    tools.map(|tool| format!("`{tool}`")).collect()
}

fn is_supported(tool: &str) -> bool {
    milena_tools::NAMES.contains(&tool) || SERVER.contains(&tool)
}

fn status(tool: &str) -> String {
    let partly = PARTLY.iter().find(|(name, _)| *name == tool);
    match (is_supported(tool), partly) {
        (false, _) => "no".into(),
        (true, None) => "yes".into(),
        (true, Some((_, limitation))) => format!("partly: {limitation}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_milena_tool_is_a_kafka_tool() {
        let unknown = milena_tools::NAMES
            .iter()
            .find(|name| !KAFKA.contains(name));
        assert_eq!(unknown, None);
    }
}
