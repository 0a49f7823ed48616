//! A node's directory and properties file, which either implementation can format.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::java;
use super::server::{Vendor, milena};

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
        let output = Command::new(milena()?)
            .arg("kafka-storage")
            .args(args)
            .output();
        let output = output.map_err(|e| e.to_string())?;
        if output.status.success() {
            Ok(())
        } else {
            Err(format!(
                "milena kafka-storage format: {}",
                String::from_utf8_lossy(&output.stderr)
            ))
        }
    }
}
