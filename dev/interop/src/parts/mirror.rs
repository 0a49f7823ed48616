//! Runs Kafka Connect's MirrorMaker between Apache Kafka and Milena, as in a live migration between clusters. Milena is
//! killed during writes.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::java;
use super::node_dir::NodeDir;
use super::quorum::cluster::{tool, tool_with_input};
use super::server::{End, Server, Vendor};

/// The newest release of Apache Kafka whose MirrorMaker is published.
const TOOLS: &str = "4.3.1";
const ROUNDS: usize = 10;
const LINES_PER_ROUND: usize = 500;
/// The number of lines that the group has consumed on the old cluster.
const READ: usize = 300;
const TIMEOUT: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(500);

pub fn run() -> Result<(), String> {
    let old = Node::start(Vendor::Kafka)?;
    let new = Node::start(Vendor::Milena)?;
    let orders = old.write("orders", "order", 0)?;
    let returns = new.write("returns", "return", 0)?;
    old.read("orders", &["--group", "billing"], READ)?;

    let log = new.node_dir.root.path().join("mirror.log");
    let mut mirror = java::tool("connect-mirror-maker", TOOLS)?;
    mirror.arg(new.write_mirror_properties(&old)?);
    let mirror = Server::launch(Vendor::Kafka, mirror, &log)?;
    let result = migrate(&old, new, orders, &returns);
    let new = result
        .map_err(|reason| format!("{reason}\n-- MirrorMaker said:\n{}", mirror.log_tail()))?;
    mirror.end(End::Clean)?;
    old.server.end(End::Clean)?;
    new.server.end(End::Clean)
}

fn migrate(
    old: &Node,
    mut new: Node,
    mut orders: Vec<String>,
    returns: &[String],
) -> Result<Node, String> {
    new.wait_for("old.orders", orders.len())?;
    for round in 1..ROUNDS {
        orders.extend(old.write("orders", "order", round)?);
        if round == ROUNDS / 2 {
            new = new.kill_and_restart()?;
        }
    }
    let mirrored = new.wait_for("old.orders", orders.len())?;
    check_equal("orders", &mirrored, &orders)?;
    check_equal(
        "returns",
        &old.wait_for("new.returns", returns.len())?,
        returns,
    )?;
    let offset = new.committed("billing", "old.orders")?;
    println!(
        "  {} records came from Apache Kafka and {} went there, each once and in order, with 1 kill; a group that had read {READ} \
         goes on at {offset}",
        orders.len(),
        returns.len()
    );
    Ok(new)
}

fn check_equal(topic: &str, mirrored: &[String], written: &[String]) -> Result<(), String> {
    if mirrored == written {
        Ok(())
    } else {
        Err(format!(
            "{topic}: {} lines were written, {} others are there",
            written.len(),
            mirrored.len()
        ))
    }
}

struct Node {
    node_dir: NodeDir,
    vendor: Vendor,
    server: Server,
}

impl Node {
    fn start(vendor: Vendor) -> Result<Node, String> {
        let node_dir = NodeDir::standalone()?;
        let single_node = "num.partitions=1\ntransaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n";
        node_dir.add_properties(single_node)?;
        let server = node_dir.format_and_start(vendor)?;
        Ok(Node {
            node_dir,
            vendor,
            server,
        })
    }

    fn kill_and_restart(self) -> Result<Node, String> {
        let Node {
            node_dir,
            vendor,
            server,
        } = self;
        server.end(End::Killed)?;
        let server = node_dir.start(vendor)?;
        Ok(Node {
            node_dir,
            vendor,
            server,
        })
    }

    /// Writes MirrorMaker's properties with this cluster as the target.
    fn write_mirror_properties(&self, old: &Node) -> Result<PathBuf, String> {
        let (old, new) = (old.node_dir.bootstrap(), self.node_dir.bootstrap());
        let [rest] = milena_testkit::free_ports();
        let mut text = format!(
            "clusters=old,new\nold.bootstrap.servers={old}\nnew.bootstrap.servers={new}\n\
            old->new.enabled=true\nold->new.topics=orders\nnew->old.enabled=true\nnew->old.topics=returns\n\
            old.exactly.once.source.support=enabled\nnew.exactly.once.source.support=enabled\n\
            dedicated.mode.enable.internal.rest=true\nlisteners=http://127.0.0.1:{rest}\n\
            plugin.discovery=service_load\nsync.group.offsets.enabled=true\n"
        );
        for prefix in [
            "",
            "checkpoints.topic.",
            "heartbeats.topic.",
            "offset-syncs.topic.",
            "offset.storage.",
            "status.storage.",
            "config.storage.",
        ] {
            text += &format!("{prefix}replication.factor=1\n");
        }
        for prefix in [
            "sync.group.offsets",
            "emit.checkpoints",
            "refresh.topics",
            "refresh.groups",
        ] {
            text += &format!("{prefix}.interval.seconds=2\n");
        }
        let path = self.node_dir.root.path().join("mirror.properties");
        fs::write(&path, text).map_err(|e| e.to_string())?;
        Ok(path)
    }

    /// Appends one round's lines to a topic and returns them.
    fn write(&self, topic: &str, prefix: &str, round: usize) -> Result<Vec<String>, String> {
        let numbers = round * LINES_PER_ROUND..(round + 1) * LINES_PER_ROUND;
        let lines: Vec<String> = numbers.map(|n| format!("{prefix} {n}")).collect();
        let args = [
            "--bootstrap-server",
            &self.node_dir.bootstrap(),
            "--topic",
            topic,
        ];
        tool_with_input("kafka-console-producer", &args, &(lines.join("\n") + "\n"))?;
        Ok(lines)
    }

    /// Reads at most `count` committed lines from the start of a topic.
    fn read(&self, topic: &str, extra_args: &[&str], count: usize) -> Result<Vec<String>, String> {
        let (at, count) = (self.node_dir.bootstrap(), count.to_string());
        let mut args = vec![
            "--bootstrap-server",
            &at,
            "--topic",
            topic,
            "--from-beginning",
        ];
        args.extend([
            "--isolation-level",
            "read_committed",
            "--timeout-ms",
            "5000",
        ]);
        args.extend(["--max-messages", &count]);
        args.extend(extra_args);
        let output = tool("kafka-console-consumer", &args)?;
        Ok(output.lines().map(str::to_owned).collect())
    }

    /// Waits until a topic has `count` lines, and checks for extra ones.
    fn wait_for(&self, topic: &str, count: usize) -> Result<Vec<String>, String> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let mirrored = self.read(topic, &[], count + 1)?;
            if mirrored.len() >= count {
                return Ok(mirrored);
            }
            if Instant::now() > end {
                return Err(format!("{topic} has {} lines of {count}", mirrored.len()));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Waits for a group's committed offset in a single-partition topic and returns it.
    fn committed(&self, group: &str, topic: &str) -> Result<i64, String> {
        let args = [
            "--bootstrap-server",
            &self.node_dir.bootstrap(),
            "--describe",
            "--group",
            group,
        ];
        let end = Instant::now() + TIMEOUT;
        loop {
            // This fails until the group has been mirrored.
            let output = tool("kafka-consumer-groups", &args).unwrap_or_default();
            let rows = output
                .lines()
                .map(|row| row.split_whitespace().collect::<Vec<_>>());
            let offset = rows
                .filter(|row| row.get(1) == Some(&topic))
                .find_map(|row| row.get(3)?.parse().ok());
            match offset {
                Some(offset) if (1..=READ as i64).contains(&offset) => return Ok(offset),
                _ if Instant::now() > end => {
                    return Err(format!("{group} is not at its place: {output}"));
                }
                _ => std::thread::sleep(PAUSE),
            }
        }
    }
}
