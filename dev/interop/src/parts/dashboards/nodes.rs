//! A three-node Milena cluster with records, consumer groups of both protocols, and a share group.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::page::{self, Page};
use crate::parts::server::{self, Server, Vendor, milena};

const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAABzg";
const NODES: usize = 3;
/// The timeout for a tool, in seconds.
const TIMEOUT_SECONDS: &str = "60";
pub const TOPIC: &str = "orders";
/// The number of records in the topic, and the number that each group reads.
const RECORDS: &str = "3000";
const READS: [(&str, &str, &str); 2] = [
    ("billing", "classic", "1000"),
    ("audit", "consumer", "3000"),
];
const SHARE_GROUP: &str = "packing";

pub struct Nodes {
    ports: [u16; NODES],
    metrics: [u16; NODES],
    servers: Vec<Server>,
    /// Deleted on drop.
    root: tempfile::TempDir,
}

impl Nodes {
    pub fn start() -> Result<Nodes, String> {
        let [a, b, c, d, e, f, g, h, i] = milena_testkit::free_ports();
        let (ports, controllers, metrics) = ([a, b, c], [d, e, f], [g, h, i]);
        let root = milena_testkit::temp_dir();
        let mut files = Vec::new();
        for node in 0..NODES {
            let path = root.path().join(format!("{node}.properties"));
            let data = root.path().join(format!("data{node}"));
            let text = properties(node, ports[node], metrics[node], &controllers, &data);
            fs::write(&path, text).map_err(|e| e.to_string())?;
            let file = path.display().to_string();
            tool(&[
                "kafka-storage",
                "format",
                "--cluster-id",
                CLUSTER_ID,
                "--config",
                &file,
            ])?;
            files.push(path);
        }
        // No node can serve until a quorum is running.
        let launch = |(node, path): (usize, &PathBuf)| {
            let log = root.path().join(format!("{node}.log"));
            Server::launch(Vendor::Milena, server::command(Vendor::Milena, path)?, &log)
        };
        let servers: Result<Vec<Server>, String> = files.iter().enumerate().map(launch).collect();
        let mut nodes = Nodes {
            ports,
            metrics,
            servers: servers?,
            root,
        };
        for (server, port) in nodes.servers.iter_mut().zip(nodes.ports) {
            server.wait_until_it_serves(port)?;
        }
        Ok(nodes)
    }

    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    /// Scrapes each node.
    pub fn pages(&self) -> Result<Vec<Page>, String> {
        self.metrics.iter().map(|port| page::get(*port)).collect()
    }

    /// Produces to a topic and consumes it with every type of group.
    pub fn run_workload(&self) -> Result<(), String> {
        let at = self.bootstrap();
        let at = ["--bootstrap-server", &at];
        let topic = [
            "--create",
            "--topic",
            TOPIC,
            "--partitions",
            "6",
            "--replication-factor",
            "3",
        ];
        tool(&[&["kafka-topics"], &at[..], &topic].concat())?;
        let produce = ["--topic", TOPIC, "--max-messages", RECORDS];
        tool(&[&["kafka-verifiable-producer"], &at[..], &produce].concat())?;
        let read = ["--topic", TOPIC, "--timeout-ms", "20000", "--max-messages"];
        for (group, protocol, records) in READS {
            let protocol = format!("group.protocol={protocol}");
            let group_args = [
                "--from-beginning",
                "--group",
                group,
                "--consumer-property",
                &protocol,
            ];
            tool(
                &[
                    &["kafka-console-consumer"],
                    &at[..],
                    &read,
                    &[records],
                    &group_args,
                ]
                .concat(),
            )?;
        }
        let earliest = [
            "--alter",
            "--entity-type",
            "groups",
            "--entity-name",
            SHARE_GROUP,
        ];
        let earliest = [
            &earliest[..],
            &["--add-config", "share.auto.offset.reset=earliest"],
        ]
        .concat();
        tool(&[&["kafka-configs"], &at[..], &earliest].concat())?;
        let share = ["--group", SHARE_GROUP];
        tool(
            &[
                &["kafka-console-share-consumer"],
                &at[..],
                &read,
                &["500"],
                &share,
            ]
            .concat(),
        )
    }

    /// The last log lines of every node.
    pub fn log_tail(&self) -> String {
        let tails: Vec<String> = self.servers.iter().map(Server::log_tail).collect();
        format!("{}\n{}", self.root.path().display(), tails.join("\n--\n"))
    }
}

fn properties(
    node: usize,
    port: u16,
    metrics: u16,
    controllers: &[u16; NODES],
    data: &Path,
) -> String {
    let id = node + 1;
    let voters = controllers.iter().enumerate();
    let voters: Vec<String> = voters
        .map(|(n, port)| format!("{}@127.0.0.1:{port}", n + 1))
        .collect();
    let controller = controllers[node];
    format!(
        "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={}\n\
        listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
        controller.listener.names=CONTROLLER\nlog.dirs={}\nmetrics.listener=127.0.0.1:{metrics}\n\
        offsets.topic.num.partitions=6\nshare.coordinator.state.topic.num.partitions=6\n\
        group.initial.rebalance.delay.ms=0\n",
        voters.join(","),
        data.display()
    )
}

/// Runs a Milena tool and discards its output.
fn tool(args: &[&str]) -> Result<(), String> {
    let mut command = Command::new("timeout");
    command
        .args(["--kill-after=5", TIMEOUT_SECONDS])
        .arg(milena()?);
    let command = command.args(args).stdin(Stdio::null());
    let output = command.output().map_err(|e| format!("{args:?}: {e}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("{}: {}\n{stderr}", args.join(" "), output.status))
    }
}
