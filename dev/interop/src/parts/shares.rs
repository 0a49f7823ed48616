//! Checks that Java share consumers of two releases (`dev/interop/java/ShareFacts.java`) behave identically on Apache
//! Kafka and Milena, and that accepted records are not redelivered after the node is killed.

use std::thread;

use super::form::Form;
use super::java;
use super::node_dir::NodeDir;
use super::server::{End, Server, Vendor, milena};

const RECORDS: &str = "200";
const OLDER_CLIENTS: &str = "4.3.1";

pub fn run(form: Form) -> Result<(), String> {
    let nodes = [
        (Vendor::Kafka, java::KAFKA),
        (Vendor::Milena, java::KAFKA),
        (Vendor::Milena, OLDER_CLIENTS),
    ];
    milena()?;
    let start = |(vendor, release)| thread::spawn(move || observe(vendor, release));
    let threads: Vec<_> = form.select(nodes, 2).map(start).collect();
    let mut output: Vec<_> = threads
        .into_iter()
        .map(|handle| handle.join().unwrap_or_else(|_| Err("a panic".to_owned())))
        .collect();
    let kafka = output.remove(0)?;
    for ((_, release), milena) in nodes[1..].iter().zip(output) {
        let milena = milena?;
        if milena != kafka {
            return Err(format!(
                "clients {release}:\nApache Kafka:\n{kafka}\nMilena:\n{milena}"
            ));
        }
    }
    println!("  {} facts are alike", kafka.lines().count());
    check_after_kill()
}

fn configured_dir() -> Result<NodeDir, String> {
    let extra = "share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
                share.coordinator.state.topic.num.partitions=4\ntransaction.state.log.replication.factor=1\n\
                transaction.state.log.min.isr=1\ngroup.share.min.record.lock.duration.ms=1000\n";
    NodeDir::standalone_with(extra)
}

fn start_new(vendor: Vendor) -> Result<(NodeDir, Server), String> {
    let node_dir = configured_dir()?;
    let server = node_dir.format_and_start(vendor)?;
    Ok((node_dir, server))
}

/// Runs the consumers and returns their output.
fn consumers(node_dir: &NodeDir, release: &str, args: &[&str]) -> Result<String, String> {
    let bootstrap = node_dir.bootstrap();
    let args = [&[bootstrap.as_str()], args].concat();
    let child = java::start_piped("ShareFacts", release, &args)?;
    let output = child.wait_with_output().map_err(|e| e.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(format!("ShareFacts {}: {stdout}", args.join(" ")))
    }
}

fn observe(vendor: Vendor, release: &str) -> Result<String, String> {
    let (node_dir, server) = start_new(vendor)?;
    let output = consumers(&node_dir, release, &["all"]);
    let output = output.map_err(|reason| format!("{vendor:?}: {reason}\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(output)
}

fn check_after_kill() -> Result<(), String> {
    let (node_dir, server) = start_new(Vendor::Milena)?;
    consumers(&node_dir, java::KAFKA, &["fill", "g", "t", RECORDS])?;
    server.end(End::Killed)?;
    let server = node_dir.start(Vendor::Milena)?;
    let output = consumers(&node_dir, java::KAFKA, &["drain", "g", "t", "100"])?;
    let expected = "drained: 100 0";
    if output.trim() != expected {
        return Err(format!(
            "after a kill: {output}, not {expected}\n{}",
            server.log_tail()
        ));
    }
    println!("  after a kill the accepted half of {RECORDS} records stays away");
    server.end(End::Clean)
}
