//! `milena doctor`: looks at what goes wrong in practice, and says in sentences what mends it.
//!
//! [`cluster::look`] asks all nodes at once; each file in `looks` then decides about one thing, without asking anybody. A properties file adds the
//! machine it is on.

mod broker;
mod cluster;
mod looks;
mod machine;
mod metrics;
mod report;

use std::path::Path;
use std::time::Duration;

use milena_client::Error;
use milena_config::{NodeConfig, SecurityProtocol};
use tokio::time::Instant;

use crate::connect::{self, Properties};
use crate::options::{Arg, BOOTSTRAP_SERVER, COMMAND_CONFIG, Flag, HELP, Options, Spec, switch};
use crate::say::{Stop, err, out};
use crate::settings;
use cluster::Client;
use looks::ports::here;
use machine::Server;
use report::{Report, counted};

/// All together, also where nodes are silent.
const PATIENCE: Duration = Duration::from_secs(3);
/// Where a server without a properties file listens.
const DEFAULT_SERVER: &str = "localhost:9092";
/// The exit status where nothing could be looked at.
const NOT_LOOKED: i32 = 2;

pub const SPEC: Spec = Spec {
    about: "Looks at what goes wrong in practice, and says what mends it: `milena doctor server.properties` looks at a node's file, its machine and its \
            cluster, `milena doctor --bootstrap-server host:port` at a cluster, and `milena doctor` at localhost:9092. It takes 3 seconds at most, and changes \
            nothing. The exit status is 0 where nothing is wrong, 1 where there is a problem, and 2 where the command line or the file can't be read.",
    flags: &[
        HELP,
        Flag {
            help: "Look at the cluster of these brokers, host:port[,host:port…].",
            ..BOOTSTRAP_SERVER
        },
        COMMAND_CONFIG,
        switch("json", "Print JSON for scripts."),
    ],
};

/// Runs the command to its end and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    match run(args) {
        Ok(status) | Err(Stop::Status(status)) => status,
        Err(Stop::Usage(about)) => {
            out(format_args!("{about}\n{}", SPEC.usage()));
            0
        }
        Err(Stop::Message(why)) => {
            err(format_args!("{why}\n"));
            NOT_LOOKED
        }
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    if options.has("help") {
        return Err(Stop::Usage(SPEC.about.into()));
    }
    let deadline = Instant::now() + PATIENCE;
    let mut report = Report::default();
    let server = options.value("bootstrap-server")?.map(str::to_owned);
    let server = match (file(args)?, server) {
        (Some(path), server) => {
            let found = of_file(path, &options, &mut report)?;
            server.or(found)
        }
        (None, server) => Some(server.unwrap_or_else(|| DEFAULT_SERVER.to_owned())),
    };
    let mut looked_at = "the file and this machine".to_owned();
    if let Some(server) = server {
        let mut properties = command_config(&options)?;
        properties.insert("bootstrap.servers".into(), server);
        properties
            .entry("client.id".into())
            .or_insert_with(|| "milena-doctor".into());
        let client = Client::new(properties).map_err(|error| error.to_string())?;
        looked_at = of_cluster(client, deadline, &mut report);
    }
    match options.has("json") {
        true => out(report.json()),
        false => out(report.text(&looked_at)),
    }
    Ok(report.status())
}

/// The argument that is no flag, and no flag's value.
fn file(args: &[String]) -> Result<Option<&str>, String> {
    let mut found = None;
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let Some(flag) = arg.strip_prefix('-') else {
            if let Some(first) = found.replace(arg.as_str()) {
                return Err(format!("One file at a time: {first} or {arg}"));
            }
            continue;
        };
        let name = flag.trim_start_matches('-');
        let takes_value = |flag: &Flag| flag.name == name && matches!(flag.arg, Arg::Required(_));
        if SPEC.flags.iter().any(takes_value) {
            args.next();
        }
    }
    Ok(found)
}

fn command_config(options: &Options) -> Result<Properties, String> {
    match options.value("command-config")? {
        Some(path) => connect::load(path),
        None => Ok(Properties::new()),
    }
}

/// Looks at a file and its machine. Where the node runs, it is the way to its cluster.
fn of_file(path: &str, options: &Options, report: &mut Report) -> Result<Option<String>, String> {
    let properties = settings::load(Path::new(path))?;
    let has = |key: &str| {
        properties
            .get(key)
            .is_some_and(|value| !value.trim().is_empty())
    };
    if has("zookeeper.connect") && !has("process.roles") {
        report.unseen(
            "properties",
            "the node finds its cluster by a ZooKeeper, which decides about some of its keys",
        );
        return Ok(options
            .value("bootstrap-server")?
            .is_none()
            .then(|| DEFAULT_SERVER.to_owned()));
    }
    let (config, warnings) = match NodeConfig::from_properties(&properties) {
        Ok(read) => read,
        Err(error) => {
            for problem in error.problems {
                report.problem(
                    "properties",
                    format!("The server does not start with this file. {problem}."),
                    format!("Change it in {path}."),
                );
            }
            return Ok(None);
        }
    };
    let server = Server::of(&config);
    looks::properties::look(&config, &warnings, report);
    looks::ports::look(&config, server, report);
    machine::look(&config, server, report);
    looks::certificates::of_file(&config, report);
    if server == Server::Stopped {
        report.unseen("cluster", format!("the server of {path} does not run"));
        return Ok(None);
    }
    let entrance = entrance(&config, &command_config(options)?);
    if entrance.is_none() {
        report.unseen(
            "cluster",
            "name a listener for clients by --bootstrap-server, and its login by --command-config",
        );
    }
    Ok(entrance)
}

/// The listener that a client with these properties can use.
fn entrance(config: &NodeConfig, client: &Properties) -> Option<String> {
    let protocol = client
        .get("security.protocol")
        .map_or("PLAINTEXT", |name| name.trim());
    let protocol = SecurityProtocol::from_name(protocol)?;
    let mut listeners = config.listeners().iter();
    let listener = listeners
        .find(|listener| !listener.controller && listener.endpoint.protocol == protocol)?;
    let (host, port) = (here(&listener.endpoint.host), listener.endpoint.port);
    Some(milena_client::Address::new(host, port).to_string())
}

/// What was looked at, in words.
fn of_cluster(client: Client, deadline: Instant, report: &mut Report) -> String {
    let servers: Vec<String> = client
        .config
        .bootstrap
        .iter()
        .map(ToString::to_string)
        .collect();
    let servers = servers.join(", ");
    let begun = std::time::Instant::now();
    let seen = crate::progress::run(cluster::look(client, deadline));
    match seen {
        Ok(cluster) => {
            looks::at_cluster(&cluster, report);
            let (brokers, topics) = (cluster.brokers.len(), cluster.topics.len());
            format!(
                "{}, {}, looked at in {:.1} s",
                counted(brokers, "broker", "brokers"),
                counted(topics, "topic", "topics"),
                begun.elapsed().as_secs_f32()
            )
        }
        Err(error) => {
            report.problem(
                "cluster",
                format!(
                    "No way into the cluster: {}.",
                    error.to_string().trim_end_matches('.')
                ),
                remedy(&error),
            );
            format!("looked for {servers}")
        }
    }
}

fn remedy(error: &Error) -> &'static str {
    match error {
        Error::Connect { .. } => {
            "Start the server, or correct the address. In a container `localhost` is the container itself."
        }
        Error::Login { .. } | Error::Tls { .. } | Error::Config(_) => {
            "Give the client's keys by --command-config."
        }
        _ => "Read the log of the server.",
    }
}
