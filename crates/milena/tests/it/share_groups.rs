//! Tests share group configs, and a queue driven by Milena's tools.

use std::thread;
use std::time::{Duration, Instant};

use milena_base::ErrorCode;
use milena_protocol::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use crate::node::{Node, NodeDir};
use crate::tools::tool;
use crate::wire::Wire;

const TIMEOUT: Duration = Duration::from_mins(1);
const GROUP: &str = "workers";

fn node_dir() -> NodeDir {
    NodeDir::new()
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1")
        .with("share.coordinator.state.topic.num.partitions", "2")
}

fn run(node: &Node, name: &str, args: &[&str]) -> String {
    let (status, out, stderr) = tool(node, name, args);
    assert_eq!(status, 0, "{name} {args:?}: {out}{stderr}");
    out
}

/// Sets keys of the group.
fn configure(node: &Node, pairs: &str) {
    let group_args = ["--entity-type", "groups", "--entity-name", GROUP];
    let args = [&["--alter", "--add-config", pairs], &group_args[..]].concat();
    run(node, "kafka-configs", &args);
}

/// Sends a member's heartbeat, retrying until the coordinator is available.
fn heartbeat(wire: &mut Wire, member: &str, epoch: i32) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.to_owned().into(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec!["jobs".into()]),
        ..Default::default()
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = wire.call(&request, 1);
        let code = ErrorCode::from_code(response.error_code);
        if !code.is_some_and(ErrorCode::is_retriable) {
            return response;
        }
        assert!(Instant::now() < deadline, "{:?}", response.error_message);
        thread::sleep(Duration::from_millis(20));
    }
}

// Sees: group.share.max.size, group.share.heartbeat.interval.ms, group.share.min.heartbeat.interval.ms
// Sees: group.share.min.session.timeout.ms, group:share.heartbeat.interval.ms
#[test]
fn broker_configs_limit_share_groups_and_group_configs_override_them() {
    let node_dir = node_dir()
        .with("group.share.max.size", "1")
        .with("group.share.min.session.timeout.ms", "500")
        .with("group.share.max.session.timeout.ms", "2000")
        .with("group.share.session.timeout.ms", "1500")
        .with("group.share.min.heartbeat.interval.ms", "50")
        .with("group.share.max.heartbeat.interval.ms", "400")
        .with("group.share.heartbeat.interval.ms", "100")
        .with("group.share.assignment.interval.ms", "0");
    let node = node_dir.start();
    run(&node, "kafka-topics", &["--create", "--topic", "jobs"]);
    // This creates the coordinator's topic.
    configure(&node, "share.auto.offset.reset=earliest");
    tool(
        &node,
        "kafka-share-groups",
        &["--describe", "--group", GROUP],
    );
    let mut wire = Wire::connect(&node.address);
    let first = heartbeat(&mut wire, "a", 0);
    assert_eq!(first.error_code, 0, "{:?}", first.error_message);
    assert_eq!(first.heartbeat_interval_ms, 100);
    let full = heartbeat(&mut wire, "b", 0);
    assert_eq!(full.error_code, ErrorCode::GroupMaxSizeReached.code());
    configure(
        &node,
        "share.heartbeat.interval.ms=300,share.session.timeout.ms=600",
    );
    let deadline = Instant::now() + TIMEOUT;
    while heartbeat(&mut wire, "a", 0).heartbeat_interval_ms != 300 {
        assert!(
            Instant::now() < deadline,
            "the group's interval is not told"
        );
        thread::sleep(Duration::from_millis(20));
    }
    // It stops sending heartbeats, so another member can join once its session expires.
    while heartbeat(&mut wire, "b", 0).error_code != 0 {
        assert!(Instant::now() < deadline, "the session does not end");
        thread::sleep(Duration::from_millis(20));
    }
}

// Sees: group.share.delivery.count.limit
#[test]
fn the_tools_drive_a_share_group_as_a_queue() {
    let node = node_dir()
        .with("group.share.delivery.count.limit", "2")
        .start();
    run(&node, "kafka-topics", &["--create", "--topic", "jobs"]);
    let jobs = ["--topic", "jobs", "--max-messages", "20"];
    run(&node, "kafka-verifiable-producer", &jobs);
    let mut consumer_args = vec!["--topic", "jobs", "--group-id", GROUP];
    consumer_args.extend(["--offset-reset-strategy", "earliest"]);
    consumer_args.extend(["--acknowledgement-mode", "sync"]);
    // Every second record is released twice and then never delivered again.
    consumer_args.extend(["--ack-pattern", "accept,release", "--max-messages", "30"]);
    let read = run(&node, "kafka-verifiable-share-consumer", &consumer_args);
    assert!(read.contains("shutdown_complete"), "{read}");
    let group_args = ["--group", GROUP];
    let describe = [&["--describe"], &group_args[..]].concat();
    let described = run(&node, "kafka-share-groups", &describe);
    let lag = described
        .lines()
        .last()
        .and_then(|line| line.split_whitespace().last());
    assert_eq!(lag, Some("0"), "{described}");
    let backlog = run(
        &node,
        "kafka-share-groups",
        &[&describe[..], &["--backlog"]].concat(),
    );
    let row = backlog.lines().last().unwrap_or_default();
    let columns: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(columns.len(), 11, "{backlog}");
    let counts = [columns[3], columns[5], columns[7], columns[9]];
    assert_eq!(counts, ["0", "0", "0", "10"], "{backlog}");
    let reset_args = [
        &[
            "--reset-offsets",
            "--all-topics",
            "--to-earliest",
            "--execute",
        ],
        &group_args[..],
    ];
    run(&node, "kafka-share-groups", &reset_args.concat());
    let five_records = [&["--topic", "jobs", "--max-messages", "5"], &group_args[..]].concat();
    let read = run(&node, "kafka-console-share-consumer", &five_records);
    assert_eq!(read.lines().count(), 5, "{read}");
    let delete = [&["--delete"], &group_args[..]].concat();
    run(&node, "kafka-share-groups", &delete);
    assert_eq!(run(&node, "kafka-share-groups", &["--list"]), "");
}
