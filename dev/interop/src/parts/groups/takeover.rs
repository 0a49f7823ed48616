//! Runs an active group while its broker is replaced on the same directory: Milena, Apache Kafka, then Milena again.
//! Each continues from the other's records, so members keep their epochs and partitions, and committed offsets stay
//! valid.

use super::client::Client;
use super::node::Node;
use crate::parts::server::Vendor;

const RECORDS: u64 = 600;

pub fn run() -> Result<(), String> {
    let mut node = Node::start("")?;
    node.create_topic("moved", 6)?;
    node.produce("moved", RECORDS)?;
    let mut client = Client::start(
        &node.bootstrap(),
        "moving",
        "moved",
        &["group.protocol=consumer".to_owned()],
    )?;
    client.request("add 3")?;
    client.request("wait 2,2,2")?;
    client.request(&format!("read {RECORDS}"))?;
    let before = client.report()?;
    let mut produced = RECORDS;
    for vendor in [Vendor::Kafka, Vendor::Milena] {
        node.restart_as(vendor)?;
        let result = check_after_swap(&node, &mut client, produced + RECORDS);
        result.map_err(|reason| {
            format!(
                "{vendor:?} took over: {reason}\n-- it said:\n{}",
                node.log_tail()
            )
        })?;
        produced += RECORDS;
    }
    let after = client.report()?;
    if after.rebalances != before.rebalances || after.shared > 0 {
        return Err(format!(
            "partitions were reassigned to members: {} times, then {}",
            before.rebalances, after.rebalances
        ));
    }
    if after.duplicates > 0 {
        return Err(format!("{} records were read twice", after.duplicates));
    }
    // Members that join and leave now are handled based on the state that Kafka wrote.
    client.request("add 3")?;
    client.request("wait 1,1,1,1,1,1")?;
    println!(
        "  3 members under Milena, Apache Kafka and Milena: {produced} records read once, no rebalance"
    );
    client.end()?;
    node.stop()
}

fn check_after_swap(node: &Node, client: &mut Client, records: u64) -> Result<(), String> {
    node.produce("moved", RECORDS)?;
    client.request(&format!("read {records}"))?;
    client.request("wait 2,2,2")?;
    node.wait_for_commits("moving", records)?;
    let described = node.tool(&[
        "kafka-consumer-groups",
        "--describe",
        "--group",
        "moving",
        "--state",
    ])?;
    if described.contains("Stable") {
        Ok(())
    } else {
        Err(format!("the group is described as\n{described}"))
    }
}
