//! The node's ZooKeeper-related state, stored in a small file next to `meta.properties`. Apache Kafka ignores the file.

use std::fmt::Write;
use std::io;
use std::path::Path;

use milena_base::Uuid;
use milena_config::Properties;
use milena_disk::{Disk, read_all};

const FILE: &str = "zookeeper.properties";
const BYTES_MAX: u64 = 1 << 16;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalState {
    /// Identifies this node's znodes, even before it has a node id.
    pub identity: Uuid,
    /// The controller port. It is persisted because other nodes have recorded it.
    pub controller_port: u16,
    /// The id of the cluster that this node is founding. While it is set, the directories have served no client.
    pub founding: Option<String>,
}

/// Whether the node with this metadata directory has begun to enter a cluster, and has not served in it yet.
pub fn is_entering_cluster(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    Ok(LocalState::read(disk, dir)?.is_some_and(|state| state.founding.is_some()))
}

impl LocalState {
    pub fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<LocalState>> {
        let path = dir.join(FILE);
        let Some(bytes) = read_all(disk, &path, BYTES_MAX)? else {
            return Ok(None);
        };
        let invalid = || {
            let text = format!("{} can't be read", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let properties = Properties::parse(&bytes).map_err(|_| invalid())?;
        let get = |key: &str| properties.get(key);
        let identity = get("identity").and_then(|text| text.parse().ok());
        let port = get("controller.port").and_then(|text| text.parse().ok());
        let (identity, controller_port) = identity.zip(port).ok_or_else(invalid)?;
        Ok(Some(LocalState {
            identity,
            controller_port,
            founding: get("founding").map(str::to_owned),
        }))
    }

    /// Writes the file and makes it and its directory durable.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let mut text = String::from("# Milena keeps this for its ZooKeeper.\n");
        let mut line = |key: &str, value: &dyn std::fmt::Display| {
            writeln!(text, "{key}={value}").expect("a String takes every write");
        };
        line("identity", &self.identity);
        line("controller.port", &self.controller_port);
        if let Some(cluster) = &self.founding {
            line("founding", cluster);
        }
        disk.create_dir_all(dir)?;
        milena_disk::replace(disk, &dir.join(FILE), text.as_bytes())
    }
}
