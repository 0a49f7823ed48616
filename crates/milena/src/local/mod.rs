//! Servers without a properties file: the default broker (`--port`, `--data`) and the local cluster (`--nodes`).

mod addresses;
pub mod cluster;
mod cluster_files;
pub mod cluster_node;
mod group_state;
mod groups;
mod json_command;
mod json_session;
pub mod parent;
mod ports;
pub mod second_server;
mod topics;

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use milena_config::Properties;
use milena_protocol::create_topics_request::CreatableTopic;

use self::ports::Ports;
use crate::server::{DEFAULT_DATA_DIR, DEFAULTS};

pub const USAGE: &str = "\
Without a properties file: [--port PORT] [--data DIR] [--nodes N]

For tests. The first three start a local cluster, by default of one node.
  --port 0               selects free loopback ports for all listeners
  --temporary            keeps the data in a new temporary directory, and deletes it at the end
  --json                 prints the ready message as JSON, and reads commands such as `kill ID…` from standard input
  --client-port PORT     with --port 0: node 1 serves clients on localhost:PORT, and further nodes on the next ports
  --topic NAME[:COUNT]   with --json: creates a topic with COUNT partitions before the ready message; may be repeated
  --exit-on-stdin-close  stops when standard input is closed, as it is when the parent process exits";
const FLAGS: [&str; 5] = ["--port", "--data", "--nodes", "--client-port", "--topic"];
const SWITCHES: [&str; 3] = ["--temporary", "--json", "--exit-on-stdin-close"];
const NODES_MAX: u16 = 9;

/// Whether a first argument starts a server without a properties file.
pub fn is_flag(argument: &str) -> bool {
    let name = argument.split('=').next().unwrap_or_default();
    FLAGS.contains(&name) || SWITCHES.contains(&name) || name == "--override"
}

/// The values of the flags in [`USAGE`].
#[derive(Default)]
pub struct Options {
    ports: Option<Ports>,
    data: Option<PathBuf>,
    nodes: Option<u16>,
    client_port: Option<u16>,
    topics: Vec<CreatableTopic>,
    pub has_free_ports: bool,
    pub has_registry_on_free_port: bool,
    is_temporary: bool,
    is_json: bool,
    pub exits_on_stdin_close: bool,
}

impl Options {
    /// Reads `argument` and its value. Returns false if it is not one of these flags.
    pub fn accept(
        &mut self,
        argument: &str,
        rest: &mut impl Iterator<Item = OsString>,
    ) -> Result<bool, String> {
        if let Some(switch) = self.switch(argument) {
            *switch = true;
            return Ok(true);
        }
        let (flag, value) = match argument.split_once('=') {
            Some((flag, value)) => (flag, Some(value.into())),
            None => (argument, None),
        };
        if !FLAGS.contains(&flag) {
            return Ok(false);
        }
        let value = value.or_else(|| rest.next()?.into_string().ok());
        let value = value.filter(|value| !value.is_empty() && !value.starts_with("--"));
        let value = value.ok_or_else(|| format!("{flag} requires a value"))?;
        match flag {
            "--port" if value == "0" => {
                self.ports = None;
                self.has_free_ports = true;
            }
            "--port" => {
                self.ports = Some(Ports::parse(&value)?);
                self.has_free_ports = false;
            }
            "--data" => self.data = Some(value.into()),
            "--client-port" => self.client_port = Some(parse_client_port(&value)?),
            "--topic" => self.topics.push(topics::parse(&value)?),
            _ => {
                let nodes = value.parse().ok().filter(|n| (1..=NODES_MAX).contains(n));
                let invalid = || format!("--nodes must be from 1 to {NODES_MAX}, not {value}");
                self.nodes = Some(nodes.ok_or_else(invalid)?);
            }
        }
        Ok(true)
    }

    fn switch(&mut self, flag: &str) -> Option<&mut bool> {
        match flag {
            "--temporary" => Some(&mut self.is_temporary),
            "--json" => Some(&mut self.is_json),
            "--exit-on-stdin-close" => Some(&mut self.exits_on_stdin_close),
            _ => None,
        }
    }

    /// The number of nodes, if the flags select a local cluster.
    pub fn cluster_size(&self) -> Option<u16> {
        let needs_supervisor = self.has_free_ports || self.is_temporary || self.is_json;
        self.nodes.or(needs_supervisor.then_some(1))
    }

    /// Fails if a flag would have no effect without another one.
    pub fn check_combination(&self) -> Result<(), String> {
        if self.client_port.is_some() && !self.has_free_ports {
            return Err("--client-port requires --port 0".into());
        }
        if !self.topics.is_empty() && !self.is_json {
            return Err("--topic requires --json".into());
        }
        Ok(())
    }

    /// Fails if a flag selects listeners or directories, because a properties file has its own.
    pub fn refuse_with_file(&self) -> Result<(), String> {
        if self.is_temporary || self.is_json {
            return Err("--temporary and --json cannot be combined with a properties file".into());
        }
        if self.ports.is_some() || self.data.is_some() || self.cluster_size().is_some() {
            return Err(
                "--port, --data and --nodes cannot be combined with a properties file".into(),
            );
        }
        Ok(())
    }

    /// The absolute path of the data directory.
    fn data_dir(&self, default: impl Into<PathBuf>) -> Result<PathBuf, String> {
        let dir = self.data.clone().unwrap_or_else(|| default.into());
        let dir =
            std::path::absolute(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        if dir.to_string_lossy().contains(',') {
            let setting = if self.is_temporary {
                "TMPDIR"
            } else {
                "--data DIR"
            };
            return Err(format!(
                "the data directory {} contains a comma, which log.dirs cannot express; choose another with {setting}",
                dir.display()
            ));
        }
        Ok(dir)
    }

    /// The properties of the default broker, before `overrides` are applied.
    pub fn default_broker(&self, overrides: &[String]) -> Result<Properties, String> {
        let dir = self.data_dir(DEFAULT_DATA_DIR)?;
        if dir.join(cluster_files::MANIFEST).exists() {
            let dir = dir.display();
            return Err(format!(
                "{dir} contains a local cluster; start it with --nodes"
            ));
        }
        let mut properties = defaults()?;
        properties.set("log.dirs", dir.display().to_string());
        let ports = self.ports.unwrap_or_default();
        properties.set("console.listener", ports.console());
        properties.set("metrics.listener", ports.metrics(1));
        let client = ports.client(1);
        let controller = ports.single_controller();
        let default_listeners = format!("PLAINTEXT://{client},CONTROLLER://{controller}");
        let overrides = parse_overrides(overrides)?;
        let listeners = overrides.get("listeners").unwrap_or(&default_listeners);
        properties.set("listeners", listeners);
        properties.set("advertised.listeners", listeners);
        let mut entries = listeners.split(',');
        let address = entries.find_map(|entry| entry.trim().strip_prefix("CONTROLLER://"));
        let address = address.filter(|address| !address.ends_with(":0"));
        let address = match address.unwrap_or(&controller) {
            port if port.starts_with(':') => format!("localhost{port}"),
            address => address.replace("0.0.0.0:", "localhost:"),
        };
        properties.set("controller.quorum.bootstrap.servers", address);
        if listeners == default_listeners {
            return Ok(properties);
        }
        // The node derives the advertised addresses from the listeners, which may be wildcard addresses.
        let retained = properties
            .iter()
            .filter(|(key, _)| *key != "advertised.listeners");
        Ok(retained.collect())
    }
}

fn parse_client_port(text: &str) -> Result<u16, String> {
    let max = u16::MAX - NODES_MAX;
    let port = text.parse().ok().filter(|port| (1..=max).contains(port));
    port.ok_or_else(|| format!("--client-port must be from 1 to {max}, not {text}"))
}

fn defaults() -> Result<Properties, String> {
    Properties::parse(DEFAULTS.as_bytes()).map_err(|error| error.to_string())
}

fn parse_overrides(overrides: &[String]) -> Result<Properties, String> {
    let mut properties = Properties::default();
    for text in overrides {
        properties
            .set_override(text)
            .map_err(|error| error.to_string())?;
    }
    Ok(properties)
}

/// Adds the remedy to an error that reports a port in use.
pub fn with_remedy_if_in_use(error: String, remedy: &str) -> String {
    if error.contains(&io::Error::from(rustix::io::Errno::ADDRINUSE).to_string()) {
        format!("{error}. {remedy}")
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use milena_config::NodeConfig;

    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        let mut options = Options::default();
        let mut args = line.split(' ').map(OsString::from);
        while let Some(arg) = args.next() {
            assert!(options.accept(&arg.to_string_lossy(), &mut args)?);
        }
        Ok(options)
    }

    #[test]
    fn without_flags_the_broker_has_the_packaged_defaults() {
        let properties = Options::default().default_broker(&[]).unwrap();
        for (key, value) in defaults().unwrap().iter() {
            assert_eq!(properties.get(key), Some(value), "{key}");
        }
    }

    #[test]
    fn the_port_flag_moves_the_default_ports() {
        let properties = parse("--port=9192").unwrap().default_broker(&[]).unwrap();
        let listeners = "PLAINTEXT://localhost:9192,CONTROLLER://localhost:9193";
        for (key, value) in [
            ("listeners", listeners),
            ("advertised.listeners", listeners),
            ("controller.quorum.bootstrap.servers", "localhost:9193"),
            ("console.listener", "localhost:9180"),
            ("metrics.listener", "localhost:9504"),
        ] {
            assert_eq!(properties.get(key), Some(value), "{key}");
        }
    }

    #[test]
    fn overridden_listeners_leave_no_default_port_behind() {
        for host in ["localhost", "", "0.0.0.0"] {
            let listeners = format!("listeners=PLAINTEXT://{host}:7000,CONTROLLER://{host}:7001");
            let properties = Options::default().default_broker(&[listeners]).unwrap();
            let (config, _) = NodeConfig::from_properties(&properties).unwrap();
            assert_eq!(config.advertised_broker_listeners()[0].port, 7000);
            assert_eq!(config.bootstrap_servers(), [("localhost".to_owned(), 7001)]);
        }
    }

    #[test]
    fn invalid_values_name_their_flag() {
        for line in [
            "--port 1",
            "--port 65535",
            "--port x",
            "--nodes 0",
            "--nodes 10",
            "--client-port 0",
            "--topic a:0",
            "--data",
            "--data --port",
        ] {
            let error = parse(line).err().expect(line);
            assert!(
                error.starts_with(line.split(' ').next().unwrap()),
                "{error}"
            );
        }
    }
}
