//! A node's directory and properties file, which either implementation can format.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::java;
use super::quorum::cluster::tool;
use super::server::{Server, Vendor};

const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAABzg";

/// How the single-voter quorum is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    StaticVoters,
    Standalone,
}

/// A directory for one node, and its properties file.
pub struct NodeDir {
    /// Deleted on drop.
    pub root: tempfile::TempDir,
    pub port: u16,
    controller_port: u16,
    pub quorum: Quorum,
    /// The Apache Kafka release.
    pub release: &'static str,
}

impl NodeDir {
    pub fn new(quorum: Quorum) -> Result<NodeDir, String> {
        NodeDir::of_release(java::KAFKA, quorum)
    }

    /// Creates a directory for a specific Apache Kafka release.
    pub fn of_release(release: &'static str, quorum: Quorum) -> Result<NodeDir, String> {
        let [port, controller_port] = milena_testkit::free_ports();
        let node_dir = NodeDir {
            root: milena_testkit::temp_dir(),
            port,
            controller_port,
            quorum,
            release,
        };
        fs::write(node_dir.properties(), node_dir.text()).map_err(|e| e.to_string())?;
        Ok(node_dir)
    }

    pub fn standalone() -> Result<NodeDir, String> {
        NodeDir::new(Quorum::Standalone)
    }

    /// A standalone node with additional lines in its properties file.
    pub fn standalone_with(lines: &str) -> Result<NodeDir, String> {
        let node_dir = NodeDir::standalone()?;
        node_dir.add_properties(lines)?;
        Ok(node_dir)
    }

    pub fn add_properties(&self, lines: &str) -> Result<(), String> {
        append(&self.properties(), lines)
    }

    pub fn properties(&self) -> PathBuf {
        self.root.path().join("server.properties")
    }

    pub fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn controller(&self) -> String {
        format!("127.0.0.1:{}", self.controller_port)
    }

    fn text(&self) -> String {
        let (port, controller_port) = (self.port, self.controller_port);
        let quorum = match self.quorum {
            Quorum::StaticVoters => {
                format!("controller.quorum.voters=1@127.0.0.1:{controller_port}")
            }
            Quorum::Standalone => {
                format!("controller.quorum.bootstrap.servers=127.0.0.1:{controller_port}")
            }
        };
        format!(
            "process.roles=broker,controller\nnode.id=1\n{quorum}\n\
            listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}\n\
            controller.listener.names=CONTROLLER\ninter.broker.listener.name=PLAINTEXT\n\
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
            log.dirs={}\nnum.partitions=2\noffsets.topic.num.partitions=4\noffsets.topic.replication.factor=1\n\
            share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
            share.coordinator.state.topic.num.partitions=4\n\
            group.initial.rebalance.delay.ms=0\nlog.initial.task.delay.ms=600000\n",
            self.data().display()
        )
    }

    pub fn format(&self, vendor: Vendor) -> Result<(), String> {
        let properties = self.properties().display().to_string();
        let mut args = vec![
            "format",
            "--cluster-id",
            CLUSTER_ID,
            "--config",
            &properties,
        ];
        if self.quorum == Quorum::Standalone {
            args.push("--standalone");
        }
        if vendor == Vendor::Kafka {
            let mut all = vec![self.release, "tool", "kafka-storage"];
            all.append(&mut args);
            return java::script(&all).map(drop);
        }
        tool("kafka-storage", &args).map(drop)
    }

    /// The file with the output of the node, from all of its starts.
    pub fn log(&self) -> PathBuf {
        self.root.path().join("server.log")
    }

    /// Starts the node and waits until its metadata lists a broker.
    pub fn start(&self, vendor: Vendor) -> Result<Server, String> {
        Server::start(vendor, &self.properties(), self.port, &self.log())
    }

    pub fn format_and_start(&self, vendor: Vendor) -> Result<Server, String> {
        self.format(vendor)?;
        self.start(vendor)
    }
}

/// Appends lines to a properties file. They override earlier lines with the same keys.
pub fn append(properties: &Path, lines: &str) -> Result<(), String> {
    let file = fs::File::options().append(true).open(properties);
    let written = file.and_then(|mut file| file.write_all(lines.as_bytes()));
    written.map_err(|e| format!("{}: {e}", properties.display()))
}
