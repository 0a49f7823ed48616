//! Controls a single node or a cluster of three.

use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::node::{Node, NodeDir};
use crate::replication::cluster::{Client, Cluster};

/// Lets a killed node rejoin quickly, and keeps internal topics small.
const KEYS: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "1000"),
    ("broker.heartbeat.interval.ms", "200"),
    ("transaction.state.log.num.partitions", "2"),
];
/// Parts of the log messages about damage, a rebuilt index and a repair.
const FINDING_TEXTS: [&str; 3] = ["damaged-files.md", " from its segment", "Repaired segment"];

pub enum Nodes {
    One { node_dir: NodeDir, node: Node },
    Three(Cluster),
}

impl Nodes {
    /// Starts the nodes with additional configuration keys.
    pub fn start(count: u64, keys: &[(&str, &str)]) -> Nodes {
        if count > 1 {
            return Nodes::start_three(keys);
        }
        let node_dir = configure(NodeDir::new(), &[KEYS, keys].concat());
        let node = node_dir.start();
        Nodes::One { node_dir, node }
    }

    fn start_three(keys: &[(&str, &str)]) -> Nodes {
        let cluster_keys = [
            ("transaction.state.log.replication.factor", "3"),
            ("transaction.state.log.min.isr", "2"),
            ("broker.session.timeout.ms", "2000"),
        ];
        let keys = [KEYS, &cluster_keys, keys].concat();
        Nodes::Three(Cluster::start_each(|node_dir| configure(node_dir, &keys)))
    }

    pub fn client(&self) -> Client {
        match self {
            Nodes::One { node, .. } => {
                Client::new(Arc::new(Mutex::new(vec![Some(node.address.clone())])))
            }
            Nodes::Three(cluster) => cluster.client(),
        }
    }

    /// Every node's id, with its directory.
    pub fn node_dirs(&self) -> Vec<(i32, &NodeDir)> {
        match self {
            Nodes::One { node_dir, .. } => vec![(1, node_dir)],
            Nodes::Three(cluster) => (1..).zip(&cluster.node_dirs).collect(),
        }
    }

    pub fn assert_no_damage_is_reported(&self) {
        let is_finding = |line: &&str| FINDING_TEXTS.iter().any(|text| line.contains(text));
        for (id, node_dir) in self.node_dirs() {
            let log = node_dir.log();
            assert_eq!(
                log.lines().find(is_finding),
                None,
                "a false alarm on node {id}"
            );
        }
    }

    pub fn node(&self, id: i32) -> &Node {
        match self {
            Nodes::One { node, .. } => node,
            Nodes::Three(cluster) => cluster.node(id),
        }
    }
}

/// Keeps the nodes' logs, because a failure after hours is hard to repeat.
impl Drop for Nodes {
    fn drop(&mut self) {
        for (id, node_dir) in self.node_dirs() {
            let name = format!("soak-{}-node-{id}.log", std::process::id());
            let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
            match std::fs::write(&path, node_dir.log()) {
                Ok(()) => println!("soak: the log of node {id} is {}", path.display()),
                Err(error) => println!("soak: {}: {error}", path.display()),
            }
        }
    }
}

fn configure(mut node_dir: NodeDir, keys: &[(&str, &str)]) -> NodeDir {
    if let Some(binary) = std::env::var_os("MILENA_SOAK_BINARY") {
        node_dir.binary = binary.into();
    }
    keys.iter()
        .fold(node_dir, |node_dir, (key, value)| node_dir.with(key, value))
}
