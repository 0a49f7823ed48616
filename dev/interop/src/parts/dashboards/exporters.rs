//! Checks that the nodes' group and topic metrics match what exporters report. The exporter programs are not available
//! as packages, so `dev/interop/go/lags` sends the same requests through their libraries. Each series must come from
//! exactly one node, so that sums over the cluster are correct.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use super::nodes::{Nodes, TOPIC};
use super::page::{self, Page, Series};
use crate::parts::{java, python};

const TIMEOUT: Duration = Duration::from_secs(40);
const LIBRARIES: [&str; 2] = ["sarama", "franz-go"];
/// Metric families that describe the cluster rather than a node.
const CLUSTER_FAMILIES: [&str; 3] = ["kafka_consumergroup_", "kafka_topic_", "kafka_brokers"];

pub fn run() -> Result<(), String> {
    let program = build()?;
    let nodes = Nodes::start()?;
    nodes.work()?;
    for library in LIBRARIES {
        let end = Instant::now() + TIMEOUT;
        loop {
            // The values are stable on an idle cluster, but a node may report values that are a few seconds old.
            let wrong = compare(&nodes, &program, library)?;
            if wrong.is_empty() {
                break;
            }
            if Instant::now() > end {
                return Err(format!("{library} says otherwise:\n{}", wrong.join("\n")));
            }
            thread::sleep(Duration::from_secs(2));
        }
    }
    Ok(())
}

fn build() -> Result<PathBuf, String> {
    let program = std::path::absolute(java::target_dir().join("interop-lags"));
    let program = program.map_err(|e| e.to_string())?;
    let mut go = Command::new("go");
    go.current_dir(java::root().join("dev/interop/go/lags"));
    python::run(go.args(["build", "-o"]).arg(&program).arg("."))?;
    Ok(program)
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
    let (ours, mut wrong) = one_page(&nodes.pages()?);
    for (series, value) in &reported {
        let own = ours.get(series);
        if own != Some(value) {
            wrong.push(format!("{series:?}: {value}, and a node {own:?}"));
        }
    }
    let of_topic = |s: &&Series| s.labels.get("topic").is_some_and(|topic| topic == TOPIC);
    if reported.keys().filter(of_topic).count() == 0 {
        wrong.push("nothing is said of the topic".to_owned());
    }
    if wrong.is_empty() {
        println!("  {library}: {} numbers are the same", reported.len());
    }
    Ok(wrong)
}

/// Merges the cluster-wide series of all nodes, and also returns the duplicates.
fn one_page(pages: &[Page]) -> (Page, Vec<String>) {
    let (mut all, mut twice) = (BTreeMap::new(), Vec::new());
    for (series, value) in pages.iter().flatten() {
        let is_clusters = CLUSTER_FAMILIES.iter().any(|name| series.name.starts_with(name));
        if is_clusters && all.insert(series.clone(), *value).is_some() {
            twice.push(format!("{series:?} comes from two nodes"));
        }
    }
    (all, twice)
}
