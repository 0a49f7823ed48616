//! Tests the tools' producer and consumer with the `consumer` group protocol and with transactions.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use milena_testkit::Process;
use tempfile::NamedTempFile;

use crate::node::{Node, NodeDir};
use crate::tools::tool;

const TIMEOUT: Duration = Duration::from_mins(1);

fn create(node: &Node, topic: &str, partitions: &str) {
    let args = ["--create", "--topic", topic, "--partitions", partitions];
    let (status, _, stderr) = tool(node, "kafka-topics", &args);
    assert_eq!(status, 0, "{stderr}");
}

fn send(node: &Node, topic: &str, count: &str) {
    let args = ["--topic", topic, "--max-messages", count];
    let (status, _, stderr) = tool(node, "kafka-verifiable-producer", &args);
    assert_eq!(status, 0, "{stderr}");
}

/// Starts a member of the group `both` that reads until it is stopped. Its fetch wait outlasts the test, and must not
/// block heartbeats or commits.
fn member(node: &Node, config: &Path) -> Process {
    Process::start(
        Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(["kafka-verifiable-consumer", "--group-protocol", "consumer"])
            .arg("--command-config")
            .arg(config)
            .args(["--bootstrap-server", &node.address])
            .args(["--topic", "shared", "--group-id", "both"]),
    )
}

#[test]
fn partitions_move_between_members_that_the_coordinator_assigns() {
    let node_dir = NodeDir::new()
        .with("group.consumer.min.heartbeat.interval.ms", "100")
        .with("group.consumer.heartbeat.interval.ms", "200");
    let node = node_dir.start();
    create(&node, "shared", "4");
    let config = NamedTempFile::new().expect("a temporary file");
    std::fs::write(&config, "fetch.max.wait.ms=600000\n").expect("it is written");
    let mut first = member(&node, config.path());
    first.wait_for("partitions_assigned", TIMEOUT);
    send(&node, "shared", "100");
    let mut second = member(&node, config.path());
    second.wait_for("partitions_assigned", TIMEOUT);
    first.wait_for("partitions_revoked", TIMEOUT);
    send(&node, "shared", "100");
    let read = |members: &[&Process]| {
        let counts = |process: &&Process| {
            let output = process.output();
            let lines = output
                .lines()
                .filter(|line| line.contains("records_consumed"));
            let count = |line: &str| {
                let rest = line.split("\"count\":").nth(1)?;
                rest.split(',').next()?.parse::<u32>().ok()
            };
            lines.filter_map(count).sum::<u32>()
        };
        members.iter().map(counts).sum::<u32>()
    };
    node_dir.wait_until(TIMEOUT, "all is read", || read(&[&first, &second]) >= 200);
    assert!(second.stop(TIMEOUT).success(), "{}", second.output());
    let assigned = || first.output().matches("partitions_assigned").count();
    node_dir.wait_until(TIMEOUT, "one has all again", || assigned() >= 2);
    assert!(first.stop(TIMEOUT).success(), "{}", first.output());
    assert_eq!(read(&[&first, &second]), 200, "nothing is read twice");
    let all = format!("{}{}", first.output(), second.output());
    assert!(!all.contains("\"success\":false"), "{all}");
    let args = ["--describe", "--group", "both"];
    let (_, table, _) = tool(&node, "kafka-consumer-groups", &args);
    let lags = table
        .lines()
        .skip(2)
        .filter_map(|line| line.split_whitespace().nth(5));
    assert_eq!(lags.collect::<Vec<_>>(), ["0"; 4], "{table}");
}

/// Returns the offsets that a read_committed consumer sees in a single-partition topic.
fn committed(node: &Node, topic: &str, count: &str) -> (i32, String) {
    let args = [
        "--topic",
        topic,
        "--from-beginning",
        "--isolation-level",
        "read_committed",
        "--max-messages",
        count,
        "--timeout-ms",
        "30000",
        "--command-property",
        "group.protocol=consumer",
    ];
    let (status, printed, stderr) = tool(node, "kafka-console-consumer", &args);
    assert!(
        stderr.contains(&format!("a total of {count} messages")),
        "{stderr}"
    );
    (status, printed)
}

#[test]
fn the_producer_perf_test_supports_both_transaction_protocols() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    create(&node, "ledger", "1");
    let produce = |extra_args: &[&str]| {
        let args = [
            "--topic",
            "ledger",
            "--num-records",
            "100",
            "--throughput",
            "500",
        ];
        let args = [&args[..], &["--record-size", "10"], extra_args].concat();
        let (status, printed, stderr) = tool(&node, "kafka-producer-perf-test", &args);
        assert_eq!(status, 0, "{stderr}");
        assert!(printed.contains("100 records sent"), "{printed}");
    };
    produce(&[
        "--transactional-id",
        "second",
        "--transaction-duration-ms",
        "20",
    ]);
    let first = ["downgrade", "--feature", "transaction.version=1"];
    let (status, _, stderr) = tool(&node, "kafka-features", &first);
    assert_eq!(status, 0, "{stderr}");
    produce(&["--transaction-duration-ms", "20"]);
    produce(&["--command-property", "transactional.id=first"]);
    assert_eq!(committed(&node, "ledger", "300").1.lines().count(), 300);
    let (_, table, _) = tool(&node, "kafka-transactions", &["list"]);
    assert_eq!(table.matches("CompleteCommit").count(), 3, "{table}");
}

#[test]
fn deleting_a_non_empty_group_exits_with_1() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    create(&node, "read", "1");
    send(&node, "read", "10");
    let mut member = Process::start(
        Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(["kafka-verifiable-consumer", "--topic", "read"])
            .args(["--group-id", "live", "--bootstrap-server", &node.address]),
    );
    member.wait_for("\"success\":true", TIMEOUT);
    let delete = ["--delete", "--group", "live"];
    let (status, stdout, _) = tool(&node, "kafka-consumer-groups", &delete);
    assert_eq!(status, 1, "{stdout}");
    assert!(stdout.contains("GroupNotEmptyException"), "{stdout}");
    let delete = ["--delete-offsets", "--group", "live", "--topic", "read"];
    let (status, stdout, _) = tool(&node, "kafka-consumer-groups", &delete);
    assert_eq!(status, 1, "{stdout}");
    member.kill();
}

#[test]
fn the_metadata_shell_shows_metadata_as_files() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    create(&node, "orders", "2");
    let log = node_dir
        .data()
        .join("__cluster_metadata-0/00000000000000000000.log");
    let shell = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(["kafka-metadata-shell", "--snapshot"])
            .arg(&log)
            .args(args)
            .output()
            .expect("the tool runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        (text(output.stdout), text(output.stderr))
    };
    assert!(shell(&["ls"]).1.contains("Unable to lock"));
    node.stop();
    assert_eq!(shell(&["ls", "/image/topics/byName"]).0, "orders\n");
    assert_eq!(
        shell(&["ls", "image/topics/byName/*"]).0,
        "0\n1\nid\nname\n"
    );
    let (partition, _) = shell(&["cat", "/image/topics/byName/orders/1"]);
    assert!(
        partition.starts_with("PartitionRegistration(replicas=[1], "),
        "{partition}"
    );
}

#[test]
fn replicas_are_compared_until_the_tool_is_stopped() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    create(&node, "copies", "1");
    send(&node, "copies", "10");
    let mut tool = Process::start(
        Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(["kafka-replica-verification", "--broker-list", &node.address])
            .args(["--topics-include", "copies", "--time", "-2"])
            .args(["--report-interval-ms", "100", "--max-wait-ms", "100"]),
    );
    tool.wait_for(
        "max lag is 0 for partition copies-0 at offset 10 among 1 partitions",
        TIMEOUT,
    );
    tool.kill();
}
