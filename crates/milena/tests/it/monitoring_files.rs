//! The Prometheus rules and the Grafana dashboard of the manual use only metrics that a node exports.

use std::collections::BTreeSet;
use std::path::Path;

use crate::metrics::{LOCAL, address, get, produce};
use crate::node::{NodeDir, TIMEOUT};
use crate::tools::tool;

const RULES: &str = include_str!("../../../../docs/operations/prometheus-rules.yml");
const DASHBOARD: &str = include_str!("../../../../docs/operations/grafana-dashboard.json");

/// These have series only with TLS, after a disk was observed for some time, or while a replica is absent, sick or
/// damaged.
const CONDITIONAL: [&str; 5] = [
    "milena_log_damaged_file",
    "milena_broker_sick",
    "kafka_certificate_expiry_timestamp_seconds",
    "kafka_log_directory_full_in_days",
    "kafka_log_held_tombstones",
];
const METRICS_PAGE: &str = include_str!("../../../../docs/metrics.md");

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_metric = |word: &&str| {
        let prefixes = ["kafka_", "milena_", "process_"];
        prefixes.iter().any(|prefix| word.starts_with(prefix))
    };
    words.filter(is_metric).collect()
}

#[test]
fn each_alert_names_a_page_of_the_manual() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for alert in RULES.split("- alert: ").skip(1) {
        let runbook = alert
            .lines()
            .find_map(|line| line.trim().strip_prefix("runbook: "));
        let runbook = runbook.expect(alert);
        let (path, anchor) = runbook.split_once('#').unwrap_or((runbook, ""));
        let page = std::fs::read_to_string(root.join(path)).expect(runbook);
        let headings = page
            .lines()
            .filter_map(|line| Some(line.strip_prefix('#')?.split_once(' ')?.1));
        let mut anchors = headings.map(|heading| heading.to_lowercase().replace(' ', "-"));
        assert!(
            anchor.is_empty() || anchors.any(|it| it == anchor),
            "{runbook}"
        );
    }
}

#[test]
fn rules_and_dashboard_use_exported_metrics() {
    serde_json::from_str::<serde_json::Value>(DASHBOARD).expect("the dashboard is JSON");
    let mut used = &metric_names(RULES) | &metric_names(DASHBOARD);
    assert!(used.len() > 12, "{used:?}");
    for name in CONDITIONAL {
        assert!(used.remove(name) && METRICS_PAGE.contains(name), "{name}");
    }
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let [port] = milena_testkit::free_ports();
    let node_dir = crate::schema_registry::with_registry(NodeDir::new(), port);
    let node_dir = crate::shared_cluster::with_audit_log(node_dir)
        .with("metrics.listener", "127.0.0.1:0")
        .with("remote.storage.backup.interval.ms", "60000")
        .with("remote.storage.url", &url);
    let node = node_dir.start();
    produce(&node, "2");
    let read = "--topic orders --group g --from-beginning --max-messages 1";
    let read: Vec<&str> = read.split(' ').collect();
    assert_eq!(tool(&node, "kafka-console-consumer", &read).0, 0);
    node_dir.wait_until(TIMEOUT, "all metrics are exported", || {
        let (_, page) = get(&address(&node_dir), "/metrics", LOCAL);
        let exported = metric_names(&page);
        let before = used.len();
        used.retain(|name| !exported.contains(name));
        if used.len() < before {
            println!("not exported yet: {used:?}");
        }
        used.is_empty()
    });
}
