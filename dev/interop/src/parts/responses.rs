//! Sends requests with duplicate names, unknown names and out-of-range values to Apache Kafka and to Milena. The
//! requests are in `dev/interop/answers`, and `dev/interop/java/Answers.java` sends them.

use std::path::PathBuf;

use super::java;
use super::node_dir::NodeDir;
use super::server::{End, Server, Vendor};

/// The files in execution order. Each uses the topics and groups that earlier files created.
const FILES: &[&str] = &[
    "topics",
    "metadata",
    "versions",
    "records",
    "groups",
    "configs",
    "quotas",
    "admin",
    "timeouts",
    "internal",
    "controllers",
];

/// Allows transactions on a single node.
const TRANSACTIONS: &str = "transaction.state.log.replication.factor=1\n\
    transaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=2\n";

pub fn run() -> Result<(), String> {
    compare(FILES)
}

/// Sends the requests of these files to a new node of each kind.
pub fn compare(files: &[&str]) -> Result<(), String> {
    let nodes = [Node::start(Vendor::Kafka)?, Node::start(Vendor::Milena)?];
    let mut arguments: Vec<String> = nodes.iter().map(Node::ports).collect();
    arguments.extend(files.iter().map(|name| path(name).display().to_string()));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    java::compare("Answers", &arguments, |_| Ok(()), "answers differ")?;
    nodes
        .into_iter()
        .try_for_each(|node| node.server.end(End::Clean))
}

fn path(name: &str) -> PathBuf {
    java::root().join(format!("dev/interop/answers/{name}.txt"))
}

struct Node {
    server: Server,
    node_dir: NodeDir,
}

impl Node {
    fn start(vendor: Vendor) -> Result<Node, String> {
        let node_dir = NodeDir::standalone_with(TRANSACTIONS)?;
        let server = node_dir.format_and_start(vendor)?;
        Ok(Node { server, node_dir })
    }

    /// The ports in the format that the comparison expects.
    fn ports(&self) -> String {
        let controller = self.node_dir.controller();
        let port = controller.rsplit(':').next().unwrap_or_default();
        format!("{}:{port}", self.node_dir.port)
    }
}
