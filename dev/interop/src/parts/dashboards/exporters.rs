//! Checks that the nodes' group and topic metrics match what exporters report. The exporter programs are not available
//! as packages, so `dev/interop/go/lags` sends the same requests through their libraries. Each series must come from
//! exactly one node, so that sums over the cluster are correct.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use super::nodes::{Nodes, TOPIC};
use super::page::{self, Page, Series};
use crate::parts::{go, java};

const TIMEOUT: Duration = Duration::from_secs(40);
const LIBRARIES: [&str; 2] = ["sarama", "franz-go"];
/// Metric families that describe the cluster rather than a node.
const CLUSTER_FAMILIES: [&str; 3] = ["kafka_consumergroup_", "kafka_topic_", "kafka_brokers"];

pub fn run() -> Result<(), String> {
    let program = go::build(&java::root().join("dev/interop/go/lags"), "interop-lags")?;
    let nodes = Nodes::start()?;
    nodes.run_workload()?;
    for library in LIBRARIES {
        let end = Instant::now() + TIMEOUT;
        loop {
            // The values are stable on an idle cluster, but a node may report values that are a few seconds old.
            let differences = compare(&nodes, &program, library)?;
            if differences.is_empty() {
                break;
            }
            if Instant::now() > end {
                return Err(format!(
                    "{library} says otherwise:\n{}",
                    differences.join("\n")
                ));
            }
            thread::sleep(Duration::from_secs(2));
        }
    }
    Ok(())
}

fn compare(nodes: &Nodes, program: &Path, library: &str) -> Result<Vec<String>, String> {
    let output = Command::new(program)
        .args([library, &nodes.bootstrap()])
        .output();
    let output = output.map_err(|e| format!("{}: {e}", program.display()))?;
    if !output.status.success() {
        return Err(format!(
            "{library}: {}",
            String::from_utf8_lossy(&output.stderr)
        ));
    }
    let reported = page::parse(&String::from_utf8_lossy(&output.stdout))?;
    let (exported, mut differences) = merge_pages(&nodes.pages()?);
    for (series, value) in &reported {
        let actual = exported.get(series);
        if actual != Some(value) {
            differences.push(format!("{series:?}: {value}, and a node {actual:?}"));
        }
    }
    let is_test_topic = |s: &&Series| s.labels.get("topic").is_some_and(|topic| topic == TOPIC);
    if reported.keys().filter(is_test_topic).count() == 0 {
        differences.push("nothing is said of the topic".to_owned());
    }
    if differences.is_empty() {
        println!("  {library}: {} numbers are the same", reported.len());
    }
    Ok(differences)
}

/// Merges the cluster-wide series of all nodes, and also returns the duplicates.
fn merge_pages(pages: &[Page]) -> (Page, Vec<String>) {
    let (mut all, mut duplicates) = (BTreeMap::new(), Vec::new());
    for (series, value) in pages.iter().flatten() {
        let is_cluster_wide = CLUSTER_FAMILIES
            .iter()
            .any(|name| series.name.starts_with(name));
        if is_cluster_wide && all.insert(series.clone(), *value).is_some() {
            duplicates.push(format!("{series:?} comes from two nodes"));
        }
    }
    (all, duplicates)
}
