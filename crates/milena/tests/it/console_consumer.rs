//! Tests the console consumer: it reports what is missing, exits when its output is closed, and reads all partitions in
//! turn.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use milena_records::Codec;
use milena_testkit::Process;

use crate::node::{Node, NodeDir};
use crate::tools::tool;
use crate::wire::{Wire, batch, produce};

const TIMEOUT: Duration = Duration::from_mins(1);

fn consumer(node: &Node, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command
        .args([
            "kafka-console-consumer",
            "--bootstrap-server",
            &node.address,
        ])
        .args(args);
    command
}

#[test]
fn a_missing_topic_partition_or_offset_is_reported() {
    let node_dir = NodeDir::new().with("auto.create.topics.enable", "false");
    let node = node_dir.start();
    tool(&node, "kafka-topics", &["--create", "--topic", "t"]);
    let lines: [(&[&str], &str); 5] = [
        (&["--topic", "nope"], "There is no topic nope; trying again"),
        (
            &["--include", "no.*"],
            "No topic matches the regular expression",
        ),
        (
            &["--topic", "t", "--partition", "7", "--offset", "3"],
            "The topic t has no partition 7, only 0 to 0",
        ),
        (
            &["--topic", "t", "--partition", "0", "--offset", "3"],
            "Offset 3 is out of range for t-0, so the position is reset according to auto.offset.reset",
        ),
        (
            &["--topic", "t", "--partition", "7", "--from-beginning"],
            "The topic t has no partition 7, only 0 to 0",
        ),
    ];
    for (args, expected) in lines {
        Process::start(&mut consumer(&node, args)).wait_for(expected, TIMEOUT);
    }
}

/// As in `kafka-console-consumer … | head -1`, where no further record arrives to trigger a write error.
#[test]
fn a_consumer_exits_when_its_output_is_closed() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let producer_args = ["--topic", "t", "--max-messages", "10"];
    tool(&node, "kafka-verifiable-producer", &producer_args);
    let mut child = consumer(&node, &["--topic", "t", "--from-beginning"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the tool runs");
    let mut reader = BufReader::new(child.stdout.take().expect("it is piped"));
    let mut line = String::new();
    reader.read_line(&mut line).expect("a record comes");
    assert_eq!(line, "0\n");
    drop(reader);
    let status = child.wait().expect("it is our child");
    assert_eq!(status.code(), Some(0));
}

/// A batch above `max.partition.fetch.bytes` is returned only to the first partition of a request that has records.
#[test]
fn a_backlog_beside_an_idle_partition_does_not_starve_another_topic() {
    let node_dir = NodeDir::new().with("group.initial.rebalance.delay.ms", "0");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for (topic, batches, value) in [
        ("events", 20, &[b'e'; 600][..]),
        ("images", 1, &[b'i'; 2000]),
    ] {
        tool(
            &node,
            "kafka-topics",
            &["--create", "--topic", topic, "--partitions", "2"],
        );
        let mut request = produce(topic, batch(&[value], 1, Codec::NONE), -1);
        request.topic_data[0].partition_data[0].index = 1;
        for _ in 0..batches {
            let response = wire.call(&request, 9);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    let line = "--include events|images --from-beginning --max-messages 10 \
                --command-property max.partition.fetch.bytes=1000";
    let args: Vec<&str> = line.split(' ').collect();
    let (status, output, errors) = tool(&node, "kafka-console-consumer", &args);
    assert_eq!(status, 0, "{errors}");
    assert!(output.contains('i'), "only events were printed");
}
