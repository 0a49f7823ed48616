//! Checks basic consumer group behavior with Java clients (`dev/interop/java/GroupFacts.java`) under the classic and
//! consumer protocols. A single member gets all partitions, N members get one of N partitions each, and an extra member
//! gets none. No partition has two owners, and a dead member's partitions move when its session expires.

use std::time::{Duration, Instant};

use super::client::Client;
use super::node::{self, Node};

const PARTITIONS: u32 = 6;
const RECORDS: u64 = 3_000;
const SESSION_MS: u64 = 6_000;
const HEARTBEAT_MS: u64 = 500;

pub fn run() -> Result<(), String> {
    let session = format!(
        "group.consumer.min.session.timeout.ms=1000\ngroup.consumer.session.timeout.ms={SESSION_MS}\n\
        group.consumer.min.heartbeat.interval.ms=100\ngroup.consumer.heartbeat.interval.ms={HEARTBEAT_MS}\n"
    );
    let node = Node::start(&session)?;
    node.create_topic("facts", PARTITIONS)?;
    node.produce("facts", RECORDS)?;
    for protocol in ["classic", "consumer"] {
        let checked = check_protocol(&node, protocol);
        checked.map_err(|reason| {
            format!(
                "{protocol}: {reason}\n-- the broker said:\n{}",
                node.log_tail()
            )
        })?;
    }
    node.stop()
}

fn properties(protocol: &str) -> Vec<String> {
    let mut properties = vec![format!("group.protocol={protocol}")];
    if protocol == "classic" {
        properties.push(format!("session.timeout.ms={SESSION_MS}"));
        properties.push(format!("heartbeat.interval.ms={HEARTBEAT_MS}"));
        properties.push(node::COOPERATIVE.into());
    }
    properties
}

fn check_protocol(node: &Node, protocol: &str) -> Result<(), String> {
    let group = format!("facts-{protocol}");
    let start = || Client::start(&node.bootstrap(), &group, "facts", &properties(protocol));
    let mut client = start()?;
    client.request("add 1")?;
    let first_assignment_ms = client.number("wait 6")?;
    client.request("add 5")?;
    client.request("wait 1,1,1,1,1,1")?;
    client.request("add 1")?;
    client.request("wait 0,1,1,1,1,1,1")?;
    client.request(&format!("read {RECORDS}"))?;
    node.wait_for_commits(&group, RECORDS)?;
    client.request("close 4")?;
    client.request("wait 2,2,2")?;
    let mut victims = start()?;
    victims.request("add 3")?;
    client.request("wait 1,1,1")?;
    victims.request("wait 1,1,1")?;
    let victims_report = victims.report()?;
    victims.kill()?;
    let killed_at = Instant::now();
    client.request("wait 2,2,2")?;
    let moved = killed_at.elapsed();
    let min_delay = Duration::from_millis(SESSION_MS - HEARTBEAT_MS - 500);
    if moved < min_delay {
        return Err(format!(
            "a dead member's partitions moved after {moved:?}, before its session was over"
        ));
    }
    let report = client.report()?;
    let shared = report.shared + victims_report.shared;
    if shared > 0 {
        return Err(format!("{shared} times a partition was with two members"));
    }
    println!(
        "  {protocol}: {PARTITIONS} partitions; 1 member has all after {first_assignment_ms} ms, 6 have one each, the 7th none; \
        {} of {RECORDS} records read, {} twice, {} by two at once; {} callbacks; a dead member's moved after {} ms",
        report.records,
        report.duplicates,
        report.shared,
        report.rebalances,
        moved.as_millis()
    );
    client.end()
}
