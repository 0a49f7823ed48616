//! Tests the producer tools: an oversized batch is split and resent, and any lost record is reported, including in the
//! exit status.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::node::{Node, NodeDir};
use crate::tools::tool;

/// The batch size limit. Batches of 200-byte records exceed it.
const BYTES_MAX: &str = "max.message.bytes=1000";

fn create(node: &Node, topic: &str) {
    let args = ["--create", "--topic", topic, "--config", BYTES_MAX];
    let (status, _, stderr) = tool(node, "kafka-topics", &args);
    assert_eq!(status, 0, "{stderr}");
}

fn end_offset(node: &Node, topic: &str) -> String {
    let (_, printed, _) = tool(node, "kafka-get-offsets", &["--topic", topic]);
    let end = printed.trim_end().rsplit(':').next();
    end.expect("an offset").to_owned()
}

/// Sends lines as input, and returns the exit status and the output.
fn console_produce(node: &Node, topic: &str, lines: &str) -> (i32, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-console-producer", "--topic", topic])
        .args(["--bootstrap-server", &node.address])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the tool runs");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(lines.as_bytes()).expect("it reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code().expect("a status"), stderr)
}

#[test]
fn every_record_of_a_batch_that_is_too_large_arrives() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    for topic in ["typed", "measured", "verified"] {
        create(&node, topic);
    }
    let lines: String = (0..40).map(|n| format!("{n:0200}\n")).collect();
    assert_eq!(console_produce(&node, "typed", &lines), (0, String::new()));
    let perf_args = ["--num-records", "200", "--record-size", "200"];
    let perf_args = [
        &["--topic", "measured", "--throughput", "-1"],
        &perf_args[..],
    ]
    .concat();
    let (status, _, stderr) = tool(&node, "kafka-producer-perf-test", &perf_args);
    assert_eq!(status, 0, "{stderr}");
    let verifiable_args = ["--topic", "verified", "--max-messages", "200"];
    let (status, printed, stderr) = tool(&node, "kafka-verifiable-producer", &verifiable_args);
    assert_eq!(status, 0, "{printed}{stderr}");
    let end_offsets = ["typed", "measured", "verified"].map(|topic| end_offset(&node, topic));
    assert_eq!(end_offsets, ["40", "200", "200"]);
}

#[test]
fn one_reason_is_printed_once_with_a_count() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    create(&node, "t");
    let console = console_produce(&node, "t", &format!("{:01000}\n", 0).repeat(300));
    let args = "--topic t --throughput -1 --num-records 300 --record-size 1000";
    let args: Vec<&str> = args.split(' ').collect();
    let (status, _, errors) = tool(&node, "kafka-producer-perf-test", &args);
    for (status, errors) in [console, (status, errors)] {
        assert_eq!(status, 1, "{errors}");
        assert_eq!(
            errors.matches("RecordTooLargeException").count(),
            1,
            "{errors}"
        );
        assert!(
            errors.ends_with("\n300 records were not written\n"),
            "{errors}"
        );
    }
}

#[test]
fn a_lost_record_makes_a_tool_exit_with_1() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    create(&node, "t");
    let (status, stderr) = console_produce(&node, "t", &format!("before\n{:01000}\nafter\n", 0));
    assert_eq!(status, 1, "{stderr}");
    assert!(stderr.contains("value: 1000 bytes with error"), "{stderr}");
    assert!(stderr.ends_with("\n1 record was not written\n"), "{stderr}");
    assert_eq!(end_offset(&node, "t"), "2", "only the large one is lost");
    let large = ["--num-records", "3", "--record-size", "1000"];
    let large = [&["--topic", "t", "--throughput", "-1"], &large[..]].concat();
    let (status, _, stderr) = tool(&node, "kafka-producer-perf-test", &large);
    assert_eq!(status, 1, "{stderr}");
    assert!(
        stderr.ends_with("\n3 records were not written\n"),
        "{stderr}"
    );
    let invalid_topic = ["--topic", "not/a/name", "--max-messages", "2"];
    let (status, printed, stderr) = tool(&node, "kafka-verifiable-producer", &invalid_topic);
    assert_eq!(status, 1, "{printed}{stderr}");
    assert!(printed.contains("\"sent\":2,\"acked\":0"), "{printed}");
}
