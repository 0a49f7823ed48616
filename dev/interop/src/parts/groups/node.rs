//! The broker under test: Milena or Apache Kafka, on the same directory and port.

use std::fs::File;
use std::io::Write;
use std::process::Command;

use crate::parts::place::NodeDir;
use crate::parts::server::{End, Vendor, Server, milena};

/// An assignor that lets classic members keep their unchanged partitions during a rebalance.
pub const COOPERATIVE: &str =
    "partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor";

pub struct Node {
    place: NodeDir,
    server: Option<Server>,
}

impl Node {
    /// Starts Milena with additional properties, one per line.
    pub fn start(properties: &str) -> Result<Node, String> {
        let place = NodeDir::standalone()?;
        let file = File::options().append(true).open(place.properties());
        let written = file.and_then(|mut file| file.write_all(properties.as_bytes()));
        written.map_err(|e| e.to_string())?;
        place.format(Vendor::Milena)?;
        let mut node = Node {
            place,
            server: None,
        };
        node.serve(Vendor::Milena)?;
        Ok(node)
    }

    fn serve(&mut self, maker: Vendor) -> Result<(), String> {
        let log = self.place.root.path().join("broker.log");
        let server = Server::start(maker, &self.place.properties(), self.place.port, &log)?;
        self.server = Some(server);
        Ok(())
    }

    /// Restarts the node as the other implementation, on the same directory.
    pub fn hand_over_to(&mut self, maker: Vendor) -> Result<(), String> {
        if let Some(server) = self.server.take() {
            server.end(End::Clean)?;
        }
        self.serve(maker)
    }

    pub fn stop(mut self) -> Result<(), String> {
        match self.server.take() {
            Some(server) => server.end(End::Clean),
            None => Ok(()),
        }
    }

    pub fn log_tail(&self) -> String {
        self.server.as_ref().map(Server::log_tail).unwrap_or_default()
    }

    pub fn bootstrap(&self) -> String {
        self.place.bootstrap()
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

    /// Runs a Milena tool and returns its output.
    pub fn tool(&self, words: &[&str]) -> Result<String, String> {
        let output = Command::new(milena()?)
            .args(words)
            .args(["--bootstrap-server", &self.bootstrap()])
            .output()
            .map_err(|e| e.to_string())?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(stdout)
        } else {
            Err(format!(
                "{words:?}: {stdout}{}",
                String::from_utf8_lossy(&output.stderr)
            ))
        }
    }
}
