//! Checks that no dashboard panel is empty. Every metric queried by Strimzi's dashboards for Kafka, KRaft and
//! kafka_exporter, and by kafka_exporter's own dashboard, must be exported with all its labels by one of three nodes.
//! `dev/interop/python/dashboards.py` extracts the list into `dev/interop/dashboards.tsv`.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use super::nodes::Nodes;
use super::page::Page;
use crate::parts::java;

/// The first scrape starts a collection that takes a few seconds.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Labels that Prometheus adds when it scrapes.
const SCRAPER_LABELS: [&str; 9] = [
    "container",
    "instance",
    "job",
    "kubernetes_pod_name",
    "namespace",
    "persistentvolumeclaim",
    "pod",
    "strimzi_io_cluster",
    "strimzi_io_name",
];
/// Prefixes of the metrics that a node cannot export, with the reason.
const NOT_EXPORTED: [(&str, &str); 3] = [
    ("container_", "the container's runtime shows it"),
    ("kubelet_", "Kubernetes shows it"),
    ("jvm_gc_", "nothing collects garbage here"),
];

/// As in Kafka, a topic has these metrics only after a request has failed. Their panels also show other metrics.
const AFTER_FAILURES: [&str; 2] = [
    "kafka_server_brokertopicmetrics_failedfetchrequests_total",
    "kafka_server_brokertopicmetrics_failedproducerequests_total",
];

pub fn run() -> Result<(), String> {
    let path = java::root().join("dev/interop/dashboards.tsv");
    let list = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
    let nodes = Nodes::start()?;
    nodes.run_workload()?;
    let end = Instant::now() + TIMEOUT;
    let missing = loop {
        let missing = missing(&list, &nodes.pages()?);
        if missing.is_empty() || Instant::now() > end {
            break missing;
        }
        thread::sleep(Duration::from_secs(2));
    };
    if missing.is_empty() {
        let count = queried(&list).count();
        println!("  {count} metrics of four dashboards are there");
        for (name, reason) in NOT_EXPORTED {
            println!("  {name}… is left out: {reason}");
        }
        Ok(())
    } else {
        Err(format!(
            "these panels are empty:\n{}\n-- the nodes said:\n{}",
            missing.join("\n"),
            nodes.log_tail()
        ))
    }
}

/// Returns the dashboard, metric and labels of each line that a node can export.
fn queried(list: &str) -> impl Iterator<Item = (&str, &str, Vec<&str>)> {
    let lines = list.lines().skip(1);
    let fields = lines.filter_map(|line| {
        let mut fields = line.split('\t');
        let (dashboard, metric, all) = (fields.next()?, fields.next()?, fields.next()?);
        let labels = all
            .split(',')
            .filter(|label| !label.is_empty() && !SCRAPER_LABELS.contains(label));
        Some((dashboard, metric, labels.collect()))
    });
    fields.filter(|(_, metric, _)| {
        NOT_EXPORTED
            .iter()
            .all(|(name, _)| !metric.starts_with(name))
    })
}

fn missing(list: &str, pages: &[Page]) -> Vec<String> {
    let is_missing = |(_, metric, labels): &(&str, &str, Vec<&str>)| {
        let mut series = pages.iter().flat_map(|page| page.keys());
        !series.any(|series| {
            let has = |label: &&str| series.labels.contains_key(*label);
            let has_labels = labels.iter().all(has) || AFTER_FAILURES.contains(metric);
            series.name == *metric && has_labels
        })
    };
    let missing = queried(list).filter(is_missing);
    missing
        .map(|(dashboard, metric, labels)| format!("{dashboard}: {metric} {labels:?}"))
        .collect()
}
