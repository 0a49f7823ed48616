//! `milena replay`.

use std::collections::BTreeMap;
use std::process::Command;

use milena_base::Prng;
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Client, ClientConfig, Producer};

use crate::node::{Node, NodeDir};
use crate::pty::Terminal;
use crate::tools::tool;
use crate::transactional::{self, TV2, committed, eventually};
use crate::wire::Wire;

/// Most dead letters of these tests have no original.
pub const EXECUTE: &str = "--send-without-original --origin orders --execute";

pub fn start() -> (Node, Wire) {
    start_in(NodeDir::new())
}

pub fn start_in(node_dir: NodeDir) -> (Node, Wire) {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node = node_dir
        .with("authorizer.class.name", authorizer)
        .with("allow.everyone.if.no.acl.found", "true")
        .start();
    let mut wire = Wire::connect(&node.address);
    for (topic, partitions) in [("dead", 1), ("orders", 2), ("payments", 1)] {
        wire.create_topic(topic, partitions, &[]);
    }
    (node, wire)
}

/// Afterwards, a replay cannot read the topic's settings.
pub fn allow_only(node: &Node, topic: &str, operations: &[&str]) {
    let mut acl = vec![
        "--add",
        "--allow-principal",
        "User:ANONYMOUS",
        "--topic",
        topic,
    ];
    acl.extend(operations.iter().flat_map(|it| ["--operation", it]));
    assert_eq!(tool(node, "kafka-acls", &acl).0, 0);
    let describe = ["--describe", "--topic", topic];
    eventually("the ACL applies", || {
        (tool(node, "kafka-configs", &describe).0 != 0).then_some(())
    });
}

fn letter(origin: &str, partition: i32, value: impl ToString) -> Record {
    let header =
        |name: &str, value: String| (format!("__dlq.errors.{name}").into(), Some(value.into()));
    Record {
        topic: "dead".into(),
        key: Some("key".into()),
        value: Some(value.to_string().into()),
        headers: vec![
            header("topic", origin.into()),
            header("partition", partition.to_string()),
            header("offset", "7".into()),
        ],
        ..Record::default()
    }
}

pub fn produce(node: &Node, records: impl IntoIterator<Item = Record>) {
    let properties = BTreeMap::from([("bootstrap.servers".into(), node.address.clone())]);
    milena_client::run(async {
        let client = Client::new(ClientConfig::new(&properties).unwrap(), Prng::new(1));
        let mut producer = Producer::new(client, ProducerConfig::new(&properties).unwrap());
        for record in records {
            producer.append(record).await.unwrap();
        }
        producer.flush().await.unwrap();
        assert_eq!(producer.take_failed(), []);
    });
}

/// Checks the exit status and a part of the output, in which spaces and line breaks count as one space.
#[track_caller]
pub fn check(node: &Node, flags: &str, expected_status: i32, expected: &str) -> String {
    let line = format!("--topic dead {flags}");
    let (status, output, errors) = tool(node, "replay", &Vec::from_iter(line.split_whitespace()));
    let text = Vec::from_iter((output + &errors).split_whitespace()).join(" ");
    assert!(
        status == expected_status && text.contains(expected),
        "{status}: {text}"
    );
    text
}

fn run_slowly(node: &Node, rate: &str) -> Terminal {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args([
        "replay",
        "--bootstrap-server",
        &node.address,
        "--topic",
        "dead",
        "--rate",
        rate,
    ]);
    command.args(EXECUTE.split(' '));
    Terminal::run(command)
}

#[test]
fn each_origin_is_sent_once_to_its_original_partitions() {
    let (node, mut wire) = start();
    produce(
        &node,
        [
            letter("orders", 0, "a"),
            letter("payments", 0, "p"),
            letter("orders", 1, "b"),
            letter("orders", 0, "c"),
        ],
    );
    check(&node, "", 0, "orders 3 0 0 payments 1 0 0");
    check(
        &node,
        "",
        0,
        "--topic dead --origin payments --execute Every group",
    );
    assert_eq!(wire.log_end("orders"), 0);

    check(
        &node,
        "--send-without-original --origin orders --to payments --execute",
        0,
        "Sent 3 dead letters to payments",
    );
    check(&node, EXECUTE, 0, "Sent 3 dead letters to orders");
    check(&node, EXECUTE, 0, "Sent 0 dead letters");
    produce(&node, [letter("orders", 0, "d")]);
    check(&node, "", 0, "orders 1 3 0 payments 1 0 0");
    check(&node, EXECUTE, 0, "Sent 1 dead letter ");
    check(
        &node,
        "--send-without-original --origin payments --execute",
        0,
        "Sent 1 dead letter ",
    );
    assert_eq!(committed(&mut wire, "orders"), ["a", "c", "d"]);
    assert_eq!(committed(&mut wire, "payments"), ["a", "b", "c", "p"]);
}

#[test]
fn a_forged_origin_or_a_mistake_writes_nothing() {
    let (node, _) = start();
    produce(
        &node,
        ["__consumer_offsets", "missing", "dead"].map(|origin| letter(origin, 0, "x")),
    );
    check(&node, "--execute", 2, "requires --origin");
    for (origin, reason) in [
        ("__consumer_offsets", "is internal"),
        ("missing", "does not exist"),
        ("dead", "the dead-letter topic itself"),
    ] {
        check(&node, "", 0, reason);
        check(&node, &format!("--origin {origin} --execute"), 1, reason);
    }
    check(&node, EXECUTE, 1, "no dead letters from orders");
    check(&node, "--origin typo", 1, "no dead letters from typo");
    assert!(
        !tool(&node, "kafka-topics", &["--list"])
            .1
            .contains("missing")
    );
}

#[test]
fn unusable_dead_letters_are_named_and_never_sent() {
    let (node, mut wire) = start();
    let good = letter("orders", 0, "a");
    let no_value = Record {
        value: None,
        ..good.clone()
    };
    let no_origin = Record {
        headers: Vec::new(),
        ..good.clone()
    };
    produce(&node, [good, no_value.clone(), no_value, no_origin]);
    check(
        &node,
        "",
        0,
        "without an origin cannot be sent: partition 0, offsets 3 ",
    );
    check(
        &node,
        EXECUTE,
        1,
        "without a value cannot be sent: partition 0, offsets 1-2 ",
    );
    assert_eq!(wire.log_end("orders"), 0);
    check(&node, &format!("{EXECUTE} --skip-unusable"), 0, "Sent 1 ");
    check(&node, EXECUTE, 0, "Sent 0 ");
    assert_eq!(wire.log_end("orders"), 1);
}

#[test]
fn only_committed_records_are_read() {
    let (node, mut wire) = start();
    let mut transaction = transactional::Producer::start(&node, "job", TV2, 900_000);
    produce(&node, [letter("orders", 0, "a")]);
    transaction.send_ok(
        "dead",
        "this record has no origin, and would prevent the replay",
    );
    produce(&node, [letter("orders", 0, "b")]);
    check(&node, EXECUTE, 0, "an open transaction holds back");
    assert_eq!(committed(&mut wire, "orders"), ["a"]);
    assert_eq!(transaction.end(false), 0);
    eventually("the abort", || {
        (transactional::last_stable(&mut wire, "dead") == 4).then_some(())
    });
    check(&node, EXECUTE, 0, "Sent 1 ");
}

#[test]
fn a_rejected_copy_is_neither_skipped_nor_overtaken() {
    let (node, mut wire) = start();
    wire.create_topic("small", 1, &[("max.message.bytes", "1000")]);
    allow_only(&node, "small", &["Read", "Write"]);
    produce(
        &node,
        ["a", &"b".repeat(2000), "c"].map(|value| letter("small", 0, value)),
    );
    check(
        &node,
        "--overwrite-keys --send-without-original --origin small --execute",
        1,
        "A dead letter was not sent",
    );
    check(
        &node,
        "--overwrite-keys --send-without-original --origin small --execute --rate 10",
        1,
        "offset 1 of partition 0 was not sent",
    );
    assert_eq!(committed(&mut wire, "small"), ["a"]);
}

#[test]
fn one_of_two_simultaneous_runs_stops() {
    let (node, _) = start();
    produce(&node, (0..100).map(|number| letter("orders", 0, number)));
    let runs = [(); 2].map(|()| run_slowly(&node, "1"));
    let has_stopped = |run: &&Terminal| run.screen().contains("another replay may be running");
    eventually("one run stops", || runs.iter().find(has_stopped));
}

#[test]
fn a_run_ends_at_its_first_end_offsets() {
    let (node, mut wire) = start();
    // The records exceed one fetch, so a later fetch also returns the new one.
    produce(
        &node,
        (0..8).map(|number| letter("orders", 0, number.to_string().repeat(700_000))),
    );
    let mut terminal = run_slowly(&node, "4");
    eventually("the first copy", || {
        (wire.log_end("orders") > 0).then_some(())
    });
    produce(&node, [letter("orders", 0, "failed again")]);
    assert!(terminal.status().success());
    assert_eq!(wire.log_end("orders"), 8);
    check(&node, "", 0, "orders 1 8 0");
}

#[test]
fn an_interrupted_run_loses_nothing() {
    let (node, mut wire) = start();
    let values = Vec::from_iter((0..2500).map(|number| number.to_string()));
    produce(&node, values.iter().map(|value| letter("orders", 0, value)));
    let mut stopped = run_slowly(&node, "10");
    stopped.wait_for("of 2500 dead letters");
    stopped.interrupt();
    let sent = wire.log_end("orders");
    check(&node, "", 0, &format!("orders {} {sent} 0", 2500 - sent));

    let killed = run_slowly(&node, "10");
    eventually("further copies", || {
        (wire.log_end("orders") > sent).then_some(())
    });
    drop(killed);
    check(&node, EXECUTE, 0, "Sent");
    let mut copies = committed(&mut wire, "orders");
    assert!(copies.len() <= 2501, "at this rate, a round has one record");
    copies.dedup();
    assert_eq!(copies, values);
}
