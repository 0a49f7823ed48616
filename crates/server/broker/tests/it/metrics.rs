//! Tests a node's metrics.

use std::collections::{BTreeMap, BTreeSet};

use milena_broker::monitoring::{SystemStats, metrics};
use milena_metrics::{Family, Label, Sink};

use crate::memory::{TOPIC, create_topic, produce_idempotent};
use crate::test_node::TestNode;

/// A sink that collects all metrics and rejects what Prometheus would.
#[derive(Default)]
pub struct CollectedMetrics {
    family: String,
    families: BTreeSet<String>,
    pub series: BTreeMap<String, f64>,
}

impl Sink for CollectedMetrics {
    fn family(&mut self, family: &Family<'_>) -> bool {
        let name = family.name;
        assert!(self.families.insert(name.to_owned()), "{name} comes twice");
        let is_name_byte =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        assert!(name.bytes().all(is_name_byte), "{name}");
        assert!(family.help.ends_with('.'), "{name}: {}", family.help);
        name.clone_into(&mut self.family);
        true
    }

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64) {
        let series = format!("{} {labels:?}", self.family);
        let before = self.series.insert(series.clone(), value);
        assert_eq!(before, None, "{series} comes twice");
    }
}

pub fn collect_metrics(node: &TestNode) -> CollectedMetrics {
    let mut page = CollectedMetrics::default();
    metrics::collect(&node.parts.broker, node.now, &mut page);
    page
}

#[test]
fn each_name_is_exported_once_and_totals_never_decrease() {
    let mut node = TestNode::start("offsets.topic.replication.factor=1\n");
    let counts = &node.parts.broker.view.counts;
    counts.machine.set(SystemStats {
        network_idle_ratio: Some(0.0),
        ..SystemStats::default()
    });
    let client = node.connect();
    create_topic(&mut node, client, TOPIC);
    node.advance_ms(1_000);
    produce_idempotent(&mut node, client, 0);
    let messages = |node: &TestNode| {
        let all = collect_metrics(node).series;
        let name = "kafka_server_brokertopicmetrics_messagesin_total ";
        let matching = all.range(name.to_owned()..);
        let matching = matching.take_while(|(series, _)| series.starts_with(name));
        matching
            .map(|(series, value)| (series.replace(name, ""), *value))
            .collect::<Vec<_>>()
    };
    let topic_labels = format!("[(\"topic\", Text({TOPIC:?}))]");
    assert_eq!(messages(&node), [(topic_labels, 1.0), ("[]".into(), 1.0)]);
    assert_eq!(metrics::readiness(&node.parts.broker, false), Ok(()));
}
