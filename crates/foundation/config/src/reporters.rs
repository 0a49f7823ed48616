//! Java reporters of metrics. No Java class runs here, so a properties file that names some is taken, and the log says what does
//! their work.

use crate::node::{NodeConfig, Warning};

const KEYS: [&str; 2] = ["metric.reporters", "kafka.metrics.reporters"];

/// What does the work of a reporter whose class has this in its name. The first one counts.
const INSTEAD: &[(&str, &str)] = &[
    (
        "CruiseControl",
        "nothing fills Cruise Control's topic yet; metrics.listener has the numbers for Prometheus",
    ),
    (
        "ConfluentMetricsReporter",
        "nothing feeds Confluent's Control Center; metrics.listener has the numbers for Prometheus",
    ),
    (
        "OpenTelemetry",
        "OTEL_EXPORTER_OTLP_ENDPOINT names a collector that gets the numbers",
    ),
    ("Prometheus", "metrics.listener has the numbers"),
    ("Strimzi", "metrics.listener has the numbers"),
];

const OTHERWISE: &str = "metrics.listener has the numbers for Prometheus, and \
                         OTEL_EXPORTER_OTLP_ENDPOINT names a collector that gets them";

/// One for each reporter except Kafka's own, which stands for JMX and is the default.
pub(crate) fn warnings(config: &NodeConfig) -> Vec<Warning> {
    let named = KEYS.iter().flat_map(|key| {
        let classes = config.list(key).iter();
        classes.map(move |class| (key, class))
    });
    let others = named.filter(|(_, class)| !class.ends_with(".JmxReporter"));
    let warning = |(key, class): (&&str, &String)| {
        let known = INSTEAD.iter().find(|(part, _)| class.contains(part));
        let instead = known.map_or(OTHERWISE, |(_, instead)| instead);
        Warning(format!("{key}={class}: no Java class runs here; {instead}"))
    };
    others.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Properties;

    #[test]
    fn a_java_reporter_brings_a_line_and_no_refusal() {
        let text = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
                    controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:1\n\
                    metric.reporters=org.apache.kafka.common.metrics.JmxReporter,\
                    com.linkedin.kafka.cruisecontrol.metricsreporter.CruiseControlMetricsReporter\n\
                    kafka.metrics.reporters=com.example.ToGraphite\n";
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (_, warnings) = NodeConfig::from_properties(&properties).unwrap();
        let said: Vec<String> = warnings.into_iter().map(|warning| warning.0).collect();
        assert_eq!(said.len(), 2, "{said:?}");
        assert!(said[0].contains("nothing fills Cruise Control's topic yet"));
        assert!(said[1].contains("OTEL_EXPORTER_OTLP_ENDPOINT"));
    }
}
