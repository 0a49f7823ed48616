//! `milena records`.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use milena_base::{Timestamp, UtcTime};
use milena_client::producer::Record;
use milena_records::Compression;
use milena_testkit::free_ports;
use serde_json::Value;

use crate::node::{Node, NodeDir};
use crate::replay::produce;
use crate::schema_registry::{call, with_registry};
use crate::tools::tool;
use crate::transactional::{Producer, TV2, eventually, now_ms};
use crate::wire::{Wire, batch};

const HOUR_MS: i64 = 3_600_000;

fn record(topic: &'static str, partition: i32, timestamp: i64, value: impl Into<Bytes>) -> Record {
    Record {
        topic: topic.into(),
        partition: Some(partition),
        timestamp: Some(timestamp),
        key: Some(format!("key-{partition}").into()),
        value: Some(value.into()),
        ..Record::default()
    }
}

/// The value of each result, and the outcome of its transaction.
#[track_caller]
fn search(node: &Node, flags: &[&str]) -> String {
    let (status, output, errors) = tool(node, "records", &[flags, &["--json"]].concat());
    assert_eq!(status, 0, "{errors}");
    let summary = |line| {
        let record: Value = serde_json::from_str(line).unwrap();
        ["value", "transaction"]
            .map(|name| record[name].as_str().unwrap_or_default())
            .concat()
    };
    Vec::from_iter(output.lines().map(summary)).join(" ")
}

fn command(node: &Node, flags: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args(["records", "--bootstrap-server", &node.address]);
    command.args(flags.split(' '));
    command
}

fn start_following(node: &Node, flags: &str) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut child = command(node, flags)
        .arg("--follow")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, lines.map(Result::unwrap))
}

/// Waits for the exit, and returns what was printed on standard error.
fn errors_of(mut child: Child) -> String {
    eventually("the command exits", || child.try_wait().unwrap());
    String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap()
}

#[test]
fn records_are_filtered_and_merged_by_time() {
    let node = NodeDir::new().start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 3, &[]);
    let yesterday = (now_ms() / HOUR_MS / 24 - 1) * 24 * HOUR_MS;
    let at =
        |partition, hour: i64, value| record("t", partition, yesterday + hour * HOUR_MS, value);
    produce(
        &node,
        [
            at(2, 9, "a"),
            at(1, 11, "b-failed"),
            at(2, 12, "c-failed"),
            at(1, 13, "d"),
        ],
    );
    wire.produce(
        "t",
        batch(&[b"e", b"f\x1b[2J"], now_ms(), Compression::Zstd.into()),
        -1,
    );

    let eleven = format!(
        "{} 11:00",
        UtcTime::from_timestamp(Timestamp(yesterday)).date()
    );
    let check = |flags: &[&str], expected| {
        assert_eq!(
            search(&node, &[&["--topic", "t"], flags].concat()),
            expected
        )
    };
    check(&["--limit", "5"], "a b-failed c-failed d e");
    check(&["--newest-first"], "f\x1b[2J e d c-failed b-failed a");
    check(&["--key", "key-1", "--since", "3d"], "b-failed d");
    check(&["--key", "key-1", "--since", "2h"], "");
    check(&["--key", "key-"], "");
    check(&["--contains", "KEY-2"], "a c-failed");
    check(
        &["--partition", "2", "--offset", "1", "--limit", "1"],
        "c-failed",
    );
    let range = [
        "--contains",
        "FAILED",
        "--since",
        &eleven,
        "--until",
        "12:00",
    ];
    check(&range, "b-failed");
    // A late record has a timestamp within the range, and an earlier one does not.
    produce(&node, [at(1, 11, "late-failed"), at(1, 10, "early-failed")]);
    check(&range, "b-failed late-failed");

    let (_, lines, summary) = tool(&node, "records", &["--topic", "t", "--partition", "0"]);
    assert!(
        lines.contains("Z\t0:0\tkey\te\n") && !lines.contains('\x1b'),
        "{lines}"
    );
    assert_eq!(summary, "Found 2 of 2 scanned records.\n");
    assert_eq!(tool(&node, "kafka-consumer-groups", &["--list"]).1, "");
}

#[test]
fn mistakes_are_explained() {
    let node = NodeDir::new().start();
    Wire::connect(&node.address).create_topic("t", 3, &[]);
    for (flags, expected_status, expected) in [
        ("--topic none", 1, "Topic none does not exist"),
        ("--topic t --partition 3", 1, "Its last one is 2"),
        ("--topic t --since yesterday", 2, "such as 15m, 2h or 3d"),
        (
            "--topic t --since 12:00 --until 11:00",
            2,
            "must be after --since",
        ),
        ("--topic t --follow --newest-first", 2, "newest-first"),
        ("--topic t --until 1200", 2, "not a valid time"),
        ("--topic t --since 2999-01-01T11:00", 2, "in the future"),
        ("--topic t --since 2999-01-01T11:00Z", 0, "Found 0"),
        ("--topic t --since 2000-01-01", 0, "are in UTC"),
        ("--topic t --since 3d --until 2999-01-01", 0, "are in UTC"),
    ] {
        let (status, _, errors) = tool(&node, "records", &Vec::from_iter(flags.split(' ')));
        assert!(
            status == expected_status && errors.contains(expected),
            "{flags}: {errors}"
        );
    }
}

#[test]
fn a_full_disk_is_reported() {
    let node = NodeDir::new().start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    produce(&node, [record("t", 0, now_ms(), "a")]);
    let full = File::create("/dev/full").unwrap();
    let output = command(&node, "--topic t").stdout(full).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(errors.contains("Cannot write the output"), "{errors}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn following_waits_for_an_offset_beyond_the_end() {
    let node = NodeDir::new().start();
    Wire::connect(&node.address).create_topic("t", 2, &[]);
    let write = |partition| {
        let records = ["a", "b"].map(|value| record("t", partition, now_ms(), value));
        produce(&node, records);
    };
    write(0);
    let (child, mut lines) = start_following(&node, "--topic t --offset 1");
    assert!(lines.next().unwrap().contains("\t0:1\t"));
    write(1);
    assert!(lines.next().unwrap().contains("\t1:1\t"));
    drop(lines);
    assert_eq!(errors_of(child), "");
}

#[test]
fn transactions_are_marked_and_schemas_decoded() {
    let [port] = free_ports();
    let node = with_registry(NodeDir::new(), port).start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let mut producer = Producer::start(&node, "writer", TV2, 60_000);
    for (value, is_committed) in [("a:", false), ("b:", true)] {
        producer.send_ok("t", value);
        assert_eq!(producer.end(is_committed), 0);
    }
    producer.send_ok("t", "c:");
    assert_eq!(
        search(&node, &["--topic", "t"]),
        "a:aborted b:committed c:undecided"
    );
    assert_eq!(
        search(&node, &["--topic", "t", "--newest-first"]),
        "c:undecided b:committed a:aborted"
    );
    assert!(
        tool(&node, "records", &["--topic", "t"])
            .1
            .contains("\t0:0 aborted\t")
    );

    wire.create_topic("numbers", 1, &[]);
    eventually("the registry serves", || {
        let response = call(
            port,
            "POST /subjects/numbers-value/versions",
            "",
            r#"{"schema":"\"int\""}"#,
        );
        (response["id"] == 1).then_some(())
    });
    let encoded = |id, number: u8| record("numbers", 0, now_ms(), vec![0, 0, 0, 0, id, 2 * number]);
    produce(&node, [encoded(1, 41), encoded(1, 42), encoded(9, 42)]);
    let url = format!("http://127.0.0.1:{port}");
    let flags = [
        "--topic",
        "numbers",
        "--contains",
        "42",
        "--schema-registry",
        &url,
    ];
    assert_eq!(search(&node, &flags), "42");
    assert!(
        tool(&node, "records", &flags)
            .2
            .contains("as bytes: 1. The value names schema id 9")
    );
    assert!(
        tool(&node, "records", &flags[..4])
            .2
            .contains("as bytes: 3. To decode them, add --schema-registry")
    );
}

#[test]
fn following_ends_quietly_with_its_pipe_and_loudly_with_its_topic() {
    let node = NodeDir::new().start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    produce(&node, [record("t", 0, now_ms(), "old")]);
    let (piped, mut lines) = start_following(&node, "--topic t");
    let (orphaned, mut other_lines) = start_following(&node, "--topic t");
    assert!(lines.next().unwrap().ends_with("\told"));
    assert!(other_lines.next().unwrap().ends_with("\told"));

    assert_eq!(
        tool(
            &node,
            "kafka-topics",
            &["--alter", "--topic", "t", "--partitions", "2"]
        )
        .0,
        0
    );
    for partition in [0, 1] {
        produce(&node, [record("t", partition, now_ms(), "new")]);
        assert!(
            lines
                .next()
                .unwrap()
                .ends_with(&format!("\tkey-{partition}\tnew"))
        );
    }
    drop(lines);
    assert_eq!(errors_of(piped), "");

    assert_eq!(
        tool(&node, "kafka-topics", &["--delete", "--topic", "t"]).0,
        0
    );
    let errors = errors_of(orphaned);
    assert!(
        errors.contains("Topic t was deleted during the search."),
        "{errors}"
    );
}
