//! The broker under test: Milena or Apache Kafka, on the same directory and port.

use crate::parts::node_dir::NodeDir;
use crate::parts::quorum::cluster::tool;
use crate::parts::server::{End, Server, Vendor};
use crate::parts::zookeeper::wait;

/// An assignor that lets classic members keep their unchanged partitions during a rebalance.
pub const COOPERATIVE: &str =
    "partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor";

pub struct Node {
    node_dir: NodeDir,
    server: Option<Server>,
}

impl Node {
    /// Starts Milena with additional properties, one per line.
    pub fn start(properties: &str) -> Result<Node, String> {
        let node_dir = NodeDir::standalone_with(properties)?;
        node_dir.format(Vendor::Milena)?;
        let mut node = Node {
            node_dir,
            server: None,
        };
        node.serve(Vendor::Milena)?;
        Ok(node)
    }

    fn serve(&mut self, vendor: Vendor) -> Result<(), String> {
        let server = self.node_dir.start(vendor)?;
        self.server = Some(server);
        Ok(())
    }

    /// Restarts the node as the other implementation, on the same directory.
    pub fn restart_as(&mut self, vendor: Vendor) -> Result<(), String> {
        if let Some(server) = self.server.take() {
            server.end(End::Clean)?;
        }
        self.serve(vendor)
    }

    pub fn stop(mut self) -> Result<(), String> {
        match self.server.take() {
            Some(server) => server.end(End::Clean),
            None => Ok(()),
        }
    }

    pub fn log_tail(&self) -> String {
        self.server
            .as_ref()
            .map(Server::log_tail)
            .unwrap_or_default()
    }

    pub fn bootstrap(&self) -> String {
        self.node_dir.bootstrap()
    }

    pub fn create_topic(&self, topic: &str, partitions: u32) -> Result<(), String> {
        let partitions = partitions.to_string();
        self.tool(&[
            "kafka-topics",
            "--create",
            "--topic",
            topic,
            "--partitions",
            &partitions,
        ])
        .map(drop)
    }

    /// Produces small records across all partitions.
    pub fn produce(&self, topic: &str, records: u64) -> Result<(), String> {
        let records = records.to_string();
        self.tool(&[
            "kafka-producer-perf-test",
            "--topic",
            topic,
            "--num-records",
            &records,
            "--record-size",
            "10",
            "--throughput",
            "-1",
        ])
        .map(drop)
    }

    /// Waits until the group's committed offsets add up to `records`. Its members ignore a commit that fails.
    pub fn wait_for_commits(&self, group: &str, records: u64) -> Result<(), String> {
        let offset = |row: &str| row.split_whitespace().nth(3)?.parse::<u64>().ok();
        wait(&format!("{group} has committed {records} records"), || {
            let rows = self.tool(&["kafka-consumer-groups", "--describe", "--group", group]);
            rows.is_ok_and(|rows| rows.lines().filter_map(offset).sum::<u64>() == records)
        })
    }

    /// Runs a Milena tool and returns its output.
    pub fn tool(&self, args: &[&str]) -> Result<String, String> {
        let server = ["--bootstrap-server", &self.bootstrap()];
        tool(args[0], &[&args[1..], &server].concat())
    }
}
