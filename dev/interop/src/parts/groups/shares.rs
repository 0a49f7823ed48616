//! Runs a share group while its broker is replaced on the same directory: Milena, Apache Kafka, then Milena again. The
//! broker is the group coordinator, share coordinator and partition leader. Each record must be processed once,
//! regardless of which broker delivered it.

use std::collections::BTreeSet;

use super::node::Node;
use crate::parts::server::Vendor;

const RECORDS: u64 = 90;
const GROUP: &str = "workers";

pub fn run() -> Result<(), String> {
    let mut node = Node::start("")?;
    let mut accepted = BTreeSet::new();
    let result = swap_brokers(&mut node, &mut accepted);
    result.map_err(|reason| format!("{reason}\n-- the broker said:\n{}", node.log_tail()))?;
    println!(
        "  a share group under Milena, Apache Kafka and Milena: {} records, each done once",
        accepted.len()
    );
    node.stop()
}

fn swap_brokers(node: &mut Node, accepted: &mut BTreeSet<String>) -> Result<(), String> {
    node.create_topic("jobs", 2)?;
    node.produce("jobs", RECORDS)?;
    // The group has two keys that are unknown to Apache Kafka.
    configure(node, "share.auto.offset.reset=earliest")?;
    configure(
        node,
        "share.release.delay.ms=1,share.not.before.max.ms=1000",
    )?;
    consume(node, accepted, &["--max-messages", "30"])?;
    node.restart_as(Vendor::Kafka)?;
    // Apache Kafka can still alter the keys that it supports.
    configure(node, "share.session.timeout.ms=46000")?;
    consume(node, accepted, &["--max-messages", "30"])?;
    node.restart_as(Vendor::Milena)?;
    let described = node.tool(&[
        "kafka-configs",
        "--describe",
        "--entity-type",
        "groups",
        "--entity-name",
        GROUP,
    ])?;
    for key in [
        "share.release.delay.ms=1 ",
        "share.session.timeout.ms=46000 ",
    ] {
        if !described.contains(key) {
            return Err(format!("{key}is not in {described}"));
        }
    }
    consume(node, accepted, &["--timeout-ms", "8000"])?;
    match accepted.len() as u64 {
        RECORDS => Ok(()),
        count => Err(format!("{count} of {RECORDS} records were given out")),
    }
}

fn configure(node: &Node, pairs: &str) -> Result<(), String> {
    node.tool(&[
        "kafka-configs",
        "--alter",
        "--entity-type",
        "groups",
        "--entity-name",
        GROUP,
        "--add-config",
        pairs,
    ])
    .map(drop)
}

/// Reads and accepts records, none of which may have been accepted before.
fn consume(node: &Node, accepted: &mut BTreeSet<String>, until: &[&str]) -> Result<(), String> {
    let mut args = vec![
        "kafka-console-share-consumer",
        "--topic",
        "jobs",
        "--group",
        GROUP,
    ];
    for property in [
        "print.partition=true",
        "print.offset=true",
        "print.value=false",
    ] {
        args.extend(["--formatter-property", property]);
    }
    args.extend(until);
    let read = node.tool(&args)?;
    for record in read.lines() {
        if !accepted.insert(record.to_owned()) {
            return Err(format!("{record} was given out again after its accept"));
        }
    }
    Ok(())
}
