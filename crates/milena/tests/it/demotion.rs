//! `milena demote`, and the demotion of a broker whose disk is full, with real nodes and the default timeouts.

use milena_testkit::free_ports;

use crate::balance::{format_nodes, run, start};
use crate::cluster::until;
use crate::metrics::{LOCAL, address, get};
use crate::node::{Node, NodeDir};
use crate::replication::cluster::Client;
use crate::replication::records::{batch, produce};
use crate::tools::tool;
use crate::wire::Wire;

const TOPIC: &str = "orders";
const NO_PRODUCER: (i64, i16) = (-1, -1);
const KAFKA_STORAGE_ERROR: i16 = 56;

/// Three brokers, of which the first is the controller and the second has room for only a few records.
fn start_cluster() -> (Vec<NodeDir>, Vec<Node>) {
    let keys = [("metrics.listener", "127.0.0.1:0")];
    let mut node_dirs = format_nodes(3, &free_ports::<1>(), &keys);
    let small = node_dirs.remove(1).with("log.dir.max.bytes", "1000");
    node_dirs.insert(1, small);
    let nodes = start(&node_dirs);
    client(&nodes).create_topic(TOPIC, &[&[2, 3, 1]], 2);
    (node_dirs, nodes)
}

fn client(nodes: &[Node]) -> Client {
    let addresses = nodes.iter().map(|node| Some(node.address.clone()));
    Client::new(std::sync::Arc::new(addresses.collect::<Vec<_>>().into()))
}

/// Waits until every node shows this leader and ISR for the topic.
fn wait_for_state(nodes: &[Node], leader: i32, isr: &[i32]) {
    for node in nodes.chunks(1) {
        until(&format!("broker {leader} leads {isr:?}"), || {
            let (mut partitions, _) = client(node).topic(TOPIC)?;
            partitions[0].isr_nodes.sort_unstable();
            (partitions[0].leader_id == leader && partitions[0].isr_nodes == isr).then_some(())
        });
    }
}

fn write(node: &Node, count: i64) -> i16 {
    let request = produce(TOPIC, 0, &batch(NO_PRODUCER, 0, count), -1);
    let response = Wire::connect(&node.address).call(&request, 9);
    response.responses[0].partition_responses[0].error_code
}

// Sees: demoted.brokers
#[test]
fn milena_demote_moves_leaderships_and_returns_them() {
    let (_node_dirs, nodes) = start_cluster();
    client(&nodes).create_topic("single", &[&[2]], 1);
    let demote = |flags: &str| run(&nodes[0], &format!("demote {flags}"));
    let (status, _, error) = tool(&nodes[0], "demote", &["--broker", "7"]);
    assert!(status == 1 && error.contains("not registered"), "{error}");
    assert_eq!(demote("--broker 2 --undo"), "Broker 2 is not demoted.\n");

    assert_eq!(
        demote("--broker 2"),
        "Broker 2 is demoted. It still leads 1 partition, which no other broker can lead at present: single-0.\n"
    );
    wait_for_state(&nodes, 3, &[1, 2, 3]);
    assert_eq!(write(&nodes[2], 1), 0);
    assert_eq!(
        demote("--status"),
        "Broker 2 is demoted: it is listed in demoted.brokers.\n"
    );

    assert_eq!(
        demote("--broker 2 --undo"),
        "Broker 2 is no longer demoted.\n"
    );
    wait_for_state(&nodes, 2, &[1, 2, 3]);
    assert_eq!(demote("--status"), "No broker is demoted.\n");

    // An interrupted --undo has removed the demotion, but has not requested the election.
    demote("--broker 2");
    wait_for_state(&nodes, 3, &[1, 2, 3]);
    run(
        &nodes[0],
        "kafka-configs --alter --entity-type brokers --entity-default --delete-config demoted.brokers",
    );
    assert_eq!(demote("--broker 2 --undo"), "Broker 2 is not demoted.\n");
    wait_for_state(&nodes, 2, &[1, 2, 3]);
}

#[test]
fn a_broker_with_a_full_disk_is_demoted_and_named() {
    let (node_dirs, nodes) = start_cluster();
    assert_eq!(write(&nodes[1], 1000), KAFKA_STORAGE_ERROR);
    wait_for_state(&nodes, 3, &[1, 3]);
    assert_eq!(write(&nodes[2], 1000), 0);

    node_dirs[0].wait_for_log("broker 2 is demoted: its disk is full");
    let (_, page) = get(&address(&node_dirs[0]), "/metrics", LOCAL);
    for sample in [
        r#"milena_broker_sick{broker="2",cause="full-disk",witnesses=""} 1"#,
        r#"milena_broker_demoted{broker="2"} 1"#,
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample}");
    }
    let (_, report, _) = tool(&nodes[0], "doctor", &[]);
    let finding = "Broker 2 is demoted, because its disk is full.";
    assert!(report.contains(finding), "{report}");
}
