//! Tests that the log, at its default level, records who changed what.

use crate::node::NodeDir;
use crate::tools::tool;

/// Tools, their flags, and the expected log text.
const CHANGES: &[(&str, &str, &str)] = &[
    (
        "kafka-topics",
        "--create --topic orders --partitions 2",
        "topics were created: orders (id ",
    ),
    (
        "kafka-topics",
        "--alter --topic orders --partitions 3",
        "partitions were added: orders (from 2 to 3) (client ",
    ),
    (
        "kafka-configs",
        "--alter --topic orders --add-config retention.ms=7200000",
        "configs were changed: topic orders: retention.ms=7200000 (client ",
    ),
    (
        "kafka-configs",
        "--alter --user alice --add-config SCRAM-SHA-256=[iterations=4096,password=secret]",
        "alice",
    ),
    (
        "kafka-consumer-groups",
        "--group billing --topic orders --reset-offsets --to-earliest --execute",
        "topics were created: __consumer_offsets",
    ),
    (
        "kafka-consumer-groups",
        "--group billing --topic orders --delete-offsets",
        "offsets of group billing were deleted: orders (client ",
    ),
    (
        "kafka-consumer-groups",
        "--group audit --topic orders --reset-offsets --to-earliest --execute",
        "",
    ),
    (
        "kafka-consumer-groups",
        "--group audit --delete",
        "groups were deleted: audit (client ",
    ),
    (
        "kafka-topics",
        "--delete --topic orders",
        "topics were deleted: orders (id ",
    ),
];

#[test]
fn the_log_names_each_change_and_its_requester() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    for (name, flags, line) in CHANGES {
        let flags: Vec<&str> = flags.split(' ').collect();
        let (status, _, stderr) = tool(&node, name, &flags);
        assert_eq!(status, 0, "{name} {flags:?}: {stderr}");
        node_dir.wait_for_log(line);
    }
    assert!(!node_dir.log().contains("secret"));
}

#[test]
fn a_name_cannot_start_a_line() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    tool(&node, "kafka-topics", &["--create", "--topic", "t"]);
    for action in [
        "--topic t --reset-offsets --to-earliest --execute",
        "--delete",
    ] {
        let mut flags = vec!["--group", "a\nb\rc\u{202e}"];
        flags.extend(action.split(' '));
        tool(&node, "kafka-consumer-groups", &flags);
    }
    node_dir.wait_for_log(r"groups were deleted: a\nb\rc\u{202e} (client ");
}
