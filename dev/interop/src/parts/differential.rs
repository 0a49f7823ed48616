//! Sends the same random requests to Apache Kafka and to Milena. This file runs the nodes, and the program in
//! `dev/interop/java/differential` generates the requests and compares the responses.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use super::java;
use super::node_dir::{NodeDir, Quorum};
use super::server::{self, End, Server, Vendor};

const SETTINGS: &str = include_str!("../../java/differential/broker.properties");
/// As a profile, this asks for a restart within each sequence. As a line of output, it asks for the restart itself.
const RESTART: &str = "restart";
/// The profile of short, fixed sequences for rare situations.
const SCENES: &str = "scenes";
/// Selects the seeds and profiles of `differential --long`, for example `7 9 transactions restart`.
const SELECTION_VARIABLE: &str = "MILENA_DIFFERENTIAL";
/// The profiles that need three nodes.
const CLUSTER_PROFILES: [&str; 2] = ["leaders", "coordinators"];

pub fn run() -> Result<(), String> {
    let mut clusters = Clusters::start(1)?;
    clusters.compare(6..=6, &[])?;
    let stateful = [RESTART, SCENES, "transactions", "consumer", "share-records"];
    clusters.compare(1..=1, &stateful)?;
    clusters.stop()
}

pub fn run_cluster() -> Result<(), String> {
    compare_once(3, 1..=3, &[&[SCENES][..], &CLUSTER_PROFILES].concat())
}

pub fn run_long() -> Result<(), String> {
    if let Ok(selection) = std::env::var(SELECTION_VARIABLE) {
        return run_selection(&selection);
    }
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let first = since_epoch.map_err(|e| e.to_string())?.as_secs();
    let mut clusters = Clusters::start(1)?;
    clusters.compare(first..=first + 49, &[])?;
    clusters.compare(first + 50..=first + 54, &[RESTART])?;
    clusters.stop()?;
    compare_once(3, first..=first + 9, &[])
}

fn run_selection(selection: &str) -> Result<(), String> {
    let words: Vec<&str> = selection.split_whitespace().collect();
    let seed = |index: usize| words.get(index).and_then(|word| word.parse().ok());
    let (Some(first), Some(last)) = (seed(0), seed(1)) else {
        return Err(format!(
            "{SELECTION_VARIABLE} must be FIRST_SEED LAST_SEED [PROFILE...]"
        ));
    };
    let profiles = &words[2..];
    let needs_cluster = profiles.iter().any(|name| CLUSTER_PROFILES.contains(name));
    compare_once(if needs_cluster { 3 } else { 1 }, first..=last, profiles)
}

fn compare_once(nodes: usize, seeds: RangeInclusive<u64>, profiles: &[&str]) -> Result<(), String> {
    let mut clusters = Clusters::start(nodes)?;
    clusters.compare(seeds, profiles)?;
    clusters.stop()
}

/// A cluster of each implementation.
struct Clusters {
    /// Dropped first, while their logs still exist.
    servers: Vec<Server>,
    nodes: Vec<Node>,
}

impl Clusters {
    fn start(size: usize) -> Result<Clusters, String> {
        let mut nodes = format_cluster(Vendor::Kafka, size)?;
        nodes.extend(format_cluster(Vendor::Milena, size)?);
        let servers = start_all(&nodes)?;
        Ok(Clusters { servers, nodes })
    }

    fn stop(&mut self) -> Result<(), String> {
        // The last node of a quorum cannot shut down in an orderly way.
        let end = match self.nodes.len() {
            2 => End::Clean,
            _ => End::Killed,
        };
        self.servers.drain(..).try_for_each(|node| node.end(end))
    }

    fn listeners(&self, vendor: Vendor) -> String {
        let nodes = self.nodes.iter().filter(|node| node.vendor == vendor);
        let ports = nodes.map(|node| format!("{}:{}", node.dir.port, node.sasl_port));
        ports.collect::<Vec<_>>().join(",")
    }

    fn compare(&mut self, seeds: RangeInclusive<u64>, profiles: &[&str]) -> Result<(), String> {
        let (first, last) = (seeds.start().to_string(), seeds.end().to_string());
        let selection = [&[first.as_str(), &last], profiles].concat();
        println!("{SELECTION_VARIABLE}='{}'", selection.join(" "));
        let [kafka, milena] = [Vendor::Kafka, Vendor::Milena].map(|vendor| self.listeners(vendor));
        let arguments = [&[kafka.as_str(), &milena], &selection[..]].concat();
        let mut tester = java::start_piped("differential.Main", java::KAFKA, &arguments)?;
        let mut input = tester.stdin.take().ok_or("no pipe to java")?;
        let output = tester.stdout.take().ok_or("no pipe from java")?;
        for line in BufReader::new(output).lines() {
            let line = line.map_err(|e| format!("from java: {e}"))?;
            println!("{line}");
            if line == RESTART {
                self.stop()?;
                self.servers = start_all(&self.nodes)?;
                writeln!(input).map_err(|e| format!("to java: {e}"))?;
            }
        }
        let status = tester.wait().map_err(|e| e.to_string())?;
        if status.success() {
            Ok(())
        } else {
            Err("the responses differ, or the comparison failed: see above".into())
        }
    }
}

struct Node {
    vendor: Vendor,
    dir: NodeDir,
    sasl_port: u16,
}

impl Node {
    fn log(&self) -> PathBuf {
        self.dir.root.path().join("broker.log")
    }

    fn properties(&self, id: usize, voters: &str) -> String {
        format!(
            "{SETTINGS}node.id={id}\ncontroller.quorum.voters={voters}\nlog.dirs={}\n\
            listeners=PLAINTEXT://{},SASL_PLAINTEXT://127.0.0.1:{},CONTROLLER://{}\n",
            self.dir.data().display(),
            self.dir.bootstrap(),
            self.sasl_port,
            self.dir.controller()
        )
    }
}

fn format_cluster(vendor: Vendor, size: usize) -> Result<Vec<Node>, String> {
    let new_node = |_| {
        let dir = NodeDir::new(Quorum::StaticVoters)?;
        let [sasl_port] = milena_testkit::free_ports();
        Ok(Node {
            vendor,
            dir,
            sasl_port,
        })
    };
    let nodes = (0..size)
        .map(new_node)
        .collect::<Result<Vec<_>, String>>()?;
    let voter = |(node, id): (&Node, usize)| format!("{id}@{}", node.dir.controller());
    let voters: Vec<String> = nodes.iter().zip(1..).map(voter).collect();
    for (node, id) in nodes.iter().zip(1..) {
        let properties = node.properties(id, &voters.join(","));
        fs::write(node.dir.properties(), properties).map_err(|e| e.to_string())?;
        node.dir.format(vendor)?;
    }
    Ok(nodes)
}

fn start_all(nodes: &[Node]) -> Result<Vec<Server>, String> {
    let launch = |node: &Node| {
        let command = server::command(node.vendor, &node.dir.properties())?;
        Server::launch(node.vendor, command, &node.log())
    };
    let mut servers = nodes.iter().map(launch).collect::<Result<Vec<_>, _>>()?;
    for (server, node) in servers.iter_mut().zip(nodes) {
        server.wait_until_it_serves(node.dir.port)?;
    }
    Ok(servers)
}
