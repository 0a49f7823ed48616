//! The directory of a local cluster: its manifest, and each node's properties file, log and data.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{Prng, Uuid};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, OsDisk};
use milena_node::Clock;
use milena_node_dirs::format::{FormatRequest, format};
use milena_tools::settings;

use super::Options;
use super::addresses::Addresses;

pub const MANIFEST: &str = "cluster.properties";
const MANIFEST_VERSION: &str = "1";
const REPLICAS_MAX: u16 = 3;
/// An override of these keys would give all nodes the same identity, port or directory.
const PER_NODE_KEYS: [&str; 12] = [
    "node.id",
    "broker.id",
    "process.roles",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "metrics.listener",
    "zookeeper.connect",
];

/// The only node of a temporary cluster can have another id than 1.
const ID_KEYS: [&str; 2] = ["node.id", "broker.id"];
const LOG_TAIL_BYTES_MAX: u64 = 64 << 10;

/// The absolute path of a local cluster's directory.
pub struct ClusterDir(pub PathBuf);

/// What a cluster keeps from one start to the next.
struct Manifest {
    cluster_id: String,
    /// The number of nodes at the first start. It fixes the controllers and the default replication factor.
    initial_nodes: u16,
    nodes: u16,
}

/// Formats an I/O error with its path.
pub fn with_path(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Refuses overrides that cannot apply to all nodes.
pub fn check_overrides(overrides: &Properties, options: &Options) -> Result<(), String> {
    let may_choose_id =
        options.is_json && options.is_temporary && options.cluster_size() == Some(1);
    let mut keys = PER_NODE_KEYS
        .iter()
        .filter(|key| !(may_choose_id && ID_KEYS.contains(key)));
    let Some(key) = keys.find(|key| overrides.get(key).is_some()) else {
        return Ok(());
    };
    // The test packages pass --json. They have options instead of flags, and none for the directory.
    let remedy = if options.is_json && ID_KEYS.contains(key) {
        "Remove the override, or start a temporary cluster of one node"
    } else if options.is_json {
        "Remove the override. For a fixed client port, set the option `port`"
    } else {
        "Remove the override, and use --port and --data"
    };
    Err(format!(
        "{key} cannot be overridden, because each node gets its own value. {remedy}"
    ))
}

/// The id that the overrides give to the only node.
pub fn chosen_id(overrides: &Properties) -> Result<Option<i32>, String> {
    let Some((key, text)) = overrides.iter().find(|(key, _)| ID_KEYS.contains(key)) else {
        return Ok(None);
    };
    let id = text.trim().parse().ok().filter(|id| *id >= 0);
    let invalid = || format!("{key} must be from 0 to {}, not {text}", i32::MAX);
    id.map(Some).ok_or_else(invalid)
}

impl ClusterDir {
    fn node(&self, node: u16) -> PathBuf {
        self.0.join(format!("node-{node}"))
    }

    pub fn properties(&self, node: u16) -> PathBuf {
        self.node(node).join("server.properties")
    }

    pub fn log(&self, node: u16) -> PathBuf {
        self.node(node).join("server.log")
    }

    /// The last lines of a node's log, or why they cannot be read.
    pub fn log_tail(&self, node: u16, lines_max: usize) -> String {
        let path = self.log(node);
        let read = || -> io::Result<String> {
            let mut file = File::open(&path)?;
            let start = file.metadata()?.len().saturating_sub(LOG_TAIL_BYTES_MAX);
            file.seek(SeekFrom::Start(start))?;
            let mut bytes = Vec::new();
            file.take(LOG_TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
            let text = String::from_utf8_lossy(&bytes);
            let lines = Vec::from_iter(text.lines());
            Ok(lines[lines.len().saturating_sub(lines_max)..].join("\n"))
        };
        read().unwrap_or_else(with_path(&path))
    }

    /// Opens the file that the supervisor locks exclusively while the cluster runs.
    pub fn open_lock(&self) -> Result<File, String> {
        let path = self.0.join("cluster.lock");
        let mut options = File::options();
        options
            .read(true)
            .append(true)
            .create(true)
            .open(&path)
            .map_err(with_path(&path))
    }

    pub fn create(&self) -> Result<(), String> {
        if self.0.join("meta.properties").exists() {
            let dir = self.0.display();
            return Err(format!(
                "{dir} contains the data of a single broker; choose another directory with --data DIR"
            ));
        }
        fs::create_dir_all(&self.0).map_err(with_path(&self.0))
    }

    /// Writes the properties files and formats the nodes that are new. Returns the warnings about the configuration.
    pub fn prepare(
        &self,
        nodes: u16,
        addresses: &Addresses,
        overrides: &Properties,
    ) -> Result<Vec<String>, String> {
        let seed = milena_node::seed().map_err(|error| format!("no randomness: {error}"))?;
        let mut prng = Prng::new(seed);
        let mut manifest = self.read_manifest()?.unwrap_or_else(|| Manifest {
            cluster_id: Uuid::random(&mut prng).to_string(),
            initial_nodes: nodes,
            nodes,
        });
        if nodes < manifest.nodes {
            return Err(format!(
                "the cluster in {} has {known} nodes; start it with --nodes {known}, or choose another directory with --data DIR",
                self.0.display(),
                known = manifest.nodes
            ));
        }
        manifest.nodes = nodes;
        let mut prepared = Vec::new();
        let mut warnings = Vec::new();
        for node in 1..=nodes {
            let properties = self.node_properties(&manifest, node, addresses, overrides)?;
            let mut resolved = properties.clone();
            settings::resolve(&mut resolved)?;
            let (config, found) =
                NodeConfig::from_properties(&resolved).map_err(|error| error.to_string())?;
            warnings.extend(found.into_iter().map(|warning| warning.0));
            prepared.push((node, properties, config));
        }
        // The cluster id is durable before any node is formatted with it.
        self.write_manifest(&manifest)?;
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        for (node, properties, config) in prepared {
            let file = self.properties(node);
            fs::create_dir_all(self.node(node)).map_err(with_path(&file))?;
            fs::write(&file, render(&properties)).map_err(with_path(&file))?;
            if !config.log_dirs()[0].join("meta.properties").exists() {
                let request = FormatRequest::new(&config, &manifest.cluster_id);
                format(&disk, &request, &mut prng, Clock::start().now().wall)
                    .map_err(|error| error.to_string())?;
            }
        }
        warnings.sort();
        warnings.dedup();
        Ok(warnings)
    }

    fn node_properties(
        &self,
        manifest: &Manifest,
        node: u16,
        addresses: &Addresses,
        overrides: &Properties,
    ) -> Result<Properties, String> {
        let replicas = manifest.initial_nodes.min(REPLICAS_MAX);
        // Two controllers tolerate no more failures than one.
        let controllers = if replicas == REPLICAS_MAX {
            replicas
        } else {
            1
        };
        let defaults = super::defaults()?;
        let is_shared =
            |(key, _): &(&str, &str)| !PER_NODE_KEYS.contains(key) && *key != "console.listener";
        let mut properties: Properties = defaults.iter().filter(is_shared).collect();
        let own = addresses.node(node);
        let mut listeners = format!("PLAINTEXT://{}", own.client);
        properties.set("process.roles", "broker");
        if node <= controllers {
            let _ = write!(listeners, ",CONTROLLER://{}", own.controller);
            properties.set("process.roles", "broker,controller");
            properties.set("default.replication.factor", replicas.to_string());
        }
        let chosen_id = chosen_id(overrides)?;
        let id = |node: u16| chosen_id.unwrap_or(node.into());
        properties.set("node.id", id(node).to_string());
        properties.set("advertised.listeners", &listeners);
        properties.set("listeners", listeners);
        // A static quorum stores no addresses in the metadata log, so `--port` may change between starts.
        let voters =
            (1..=controllers).map(|it| format!("{}@{}", id(it), addresses.node(it).controller));
        properties.set(
            "controller.quorum.voters",
            voters.collect::<Vec<_>>().join(","),
        );
        // Loopback is fast, and the first election is most of the start time.
        properties.set("controller.quorum.election.timeout.ms", "300");
        properties.set("controller.quorum.election.backoff.max.ms", "300");
        properties.set(
            "log.dirs",
            self.node(node).join("data").display().to_string(),
        );
        properties.set("metrics.listener", &own.metrics);
        properties.set("balancer.mode", "on-join");
        set_replication(&mut properties, replicas);
        if node == 1 {
            properties.set("console.listener", &addresses.console);
        }
        // Only one process can bind an HTTP listener such as the console's.
        for (key, value) in overrides
            .iter()
            .filter(|(key, _)| node == 1 || !key.ends_with(".listener"))
        {
            properties.set(key, value);
        }
        Ok(properties)
    }

    fn read_manifest(&self) -> Result<Option<Manifest>, String> {
        let path = self.0.join(MANIFEST);
        if !path.try_exists().map_err(with_path(&path))? {
            return Ok(None);
        }
        let properties = settings::read(&path)?;
        let count = |key| properties.get(key)?.parse().ok().filter(|count| *count > 0);
        let parse = || {
            properties
                .get("version")
                .filter(|version| *version == MANIFEST_VERSION)?;
            Some(Manifest {
                cluster_id: properties.get("cluster.id")?.to_owned(),
                initial_nodes: count("initial.nodes")?,
                nodes: count("nodes")?,
            })
        };
        let invalid = || {
            format!(
                "{} is damaged or was written by a newer version",
                path.display()
            )
        };
        parse().map(Some).ok_or_else(invalid)
    }

    fn write_manifest(&self, manifest: &Manifest) -> Result<(), String> {
        let text = format!(
            "version={MANIFEST_VERSION}\ncluster.id={}\ninitial.nodes={}\nnodes={}\n",
            manifest.cluster_id, manifest.initial_nodes, manifest.nodes
        );
        let path = self.0.join(MANIFEST);
        milena_disk::replace(&OsDisk, &path, text.as_bytes()).map_err(|error| error.to_string())
    }
}

fn set_replication(properties: &mut Properties, replicas: u16) {
    for prefix in [
        "offsets.topic",
        "transaction.state.log",
        "share.coordinator.state.topic",
    ] {
        properties.set(format!("{prefix}.replication.factor"), replicas.to_string());
    }
    for key in [
        "min.insync.replicas",
        "transaction.state.log.min.isr",
        "share.coordinator.state.topic.min.isr",
    ] {
        properties.set(key, (replicas - 1).max(1).to_string());
    }
}

fn render(properties: &Properties) -> String {
    let first_line =
        "# `milena --nodes` rewrites this file at every start. Use --override to change a key.\n";
    first_line.to_owned() + &properties.to_text()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::ports::Ports;

    #[test]
    fn a_cluster_grows_by_brokers_and_does_not_shrink() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = ClusterDir(temp_dir.path().join("données \\ 数"));
        dir.create().unwrap();
        let addresses = Addresses::fixed(Ports::default(), 4);
        let prepare = |nodes| dir.prepare(nodes, &addresses, &Properties::default());
        prepare(3).unwrap();
        prepare(4).unwrap();
        let read = |node| settings::read(&dir.properties(node)).unwrap();
        assert_eq!(read(3).get("process.roles"), Some("broker,controller"));
        assert_eq!(read(4).get("process.roles"), Some("broker"));
        assert_eq!(read(4).get("balancer.mode"), Some("on-join"));
        assert_eq!(read(4).get("log.dirs"), dir.node(4).join("data").to_str());
        assert_eq!(read(1).get("console.listener"), Some("localhost:9080"));
        assert_eq!(read(2).get("console.listener"), None);
        assert!(prepare(3).unwrap_err().contains("--nodes 4"));
        fs::write(dir.0.join(MANIFEST), "version=2").unwrap();
        assert!(prepare(4).unwrap_err().contains("newer version"));
    }
}
