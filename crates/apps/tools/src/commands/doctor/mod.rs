//! `milena doctor` finds common problems of a node or a cluster, and prints how to fix them.
//!
//! `cluster::inspect` queries all nodes concurrently. [`milena_admin::doctor`] and the files in `checks` then
//! evaluate the results. A properties file adds checks of that file, of the local machine, and of the node's
//! metadata log. They also work while Apache Kafka runs with that file.

mod checks;
mod cluster;
mod machine;
mod metrics;
mod probe;
mod report;
mod startup;

use milena_admin::doctor::{self, Level, Report, pluralize};
use milena_base::{BrokerId, ErrorCode};
use milena_cli::connect::{self, Properties};
use milena_cli::options::{
    BOOTSTRAP_SERVER, COMMAND_CONFIG, Flag, HELP, Options, Spec, switch, value,
};
use milena_cli::output::{Stop, err, out, shell_word};
use milena_client::Error;
use milena_config::{NodeConfig, SecurityProtocol};

use crate::shared::hints;
use checks::ports::local_host;
use cluster::Settings;
use machine::Server;
use startup::NodeFile;
pub use startup::{DryRun, Refusal};

/// The address of a server that was started without a properties file.
const DEFAULT_SERVER: &str = "localhost:9092";
/// The exit status for an invalid command line or an unreadable file.
const INVALID_INPUT: i32 = 2;

pub const SPEC: Spec = Spec {
    about: "Finds common problems and prints how to fix them. `milena doctor server.properties` checks a node's file, its \
            machine and its cluster; `milena doctor --bootstrap-server host:port` checks a cluster; `milena doctor` \
            checks localhost:9092. It changes nothing. The exit status is 0 if no problem was found, 1 if there is a \
            problem, and 2 if the command line or the file is invalid.",
    flags: &[
        HELP,
        Flag {
            help: "Check the cluster of these brokers, host:port[,host:port…]. Without a node's file, the default is \
                   bootstrap.servers of --command-config.",
            ..BOOTSTRAP_SERVER
        },
        COMMAND_CONFIG,
        switch("json", "Print JSON for scripts."),
        value(
            "safe-to-stop",
            "Integer: node id",
            "Check only whether this node can be stopped without making a partition or the quorum unavailable. The \
             exit status is 0 if it can, and 1 if it cannot or if that is unknown.",
        ),
    ],
};

/// Runs the command and returns its exit status.
pub fn main(args: &[String], dry_run: DryRun) -> i32 {
    match run(args, dry_run) {
        Ok(status) | Err(Stop::Status(status)) => status,
        Err(Stop::Usage(_)) => {
            out(SPEC.help());
            0
        }
        Err(Stop::Message(reason)) => {
            err(format_args!("{reason}\n"));
            INVALID_INPUT
        }
    }
}

/// A command line.
struct Command<'a> {
    action: Action,
    server: Option<&'a str>,
    /// The node's properties file.
    file: Option<&'a str>,
    /// The client's properties file.
    config_file: Option<&'a str>,
    client_properties: Properties,
    prints_json: bool,
}

enum Action {
    CheckAll,
    SafeToStop(BrokerId),
}

impl<'a> Command<'a> {
    fn parse(options: &'a Options) -> Result<Command<'a>, Stop> {
        if options.has("help") {
            return Err(Stop::Usage(SPEC.about.into()));
        }
        let node = options.number("safe-to-stop")?;
        Ok(Command {
            action: node.map_or(Action::CheckAll, Action::SafeToStop),
            server: options.value("bootstrap-server")?,
            file: file(options)?,
            config_file: options.value("command-config")?,
            client_properties: connect::load_flag(options, &["command-config"])?,
            prints_json: options.has("json"),
        })
    }
}

fn run(args: &[String], dry_run: DryRun) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    let command = Command::parse(&options)?;

    let mut report = Report::default();
    let default_server = match command.file {
        Some(path) => check_file(path, dry_run, &command, &mut report)?,
        None => command
            .client_properties
            .get(connect::SERVERS)
            .cloned()
            .or(Some(DEFAULT_SERVER.to_owned())),
    };
    let server = command.server.map(str::to_owned).or(default_server);
    let settings = server
        .map(|server| client_settings(server, &command))
        .transpose()?;

    let (conclusion, has_passed) = match command.action {
        Action::SafeToStop(node) => {
            match settings {
                Some(settings) => report = check_stop(&settings, node),
                None => report.not_checked("cluster", "its address is unknown"),
            }
            let is_safe = report.is_healthy();
            let verdict = if is_safe { "safe" } else { "NOT safe" };
            (format!("It is {verdict} to stop node {node}."), is_safe)
        }
        Action::CheckAll => {
            let scope = match settings {
                Some(settings) => {
                    check_cluster(settings, command.file, command.config_file, &mut report)
                }
                None => "checked the file and this machine".to_owned(),
            };
            let conclusion = format!("{} ({scope}).", report.summary());
            (conclusion, report.count(Level::Problem) == 0)
        }
    };

    if command.prints_json {
        out(format_args!("{}\n", report::json(&report)));
    } else {
        out(report::text(&report, &conclusion));
    }
    Ok(i32::from(!has_passed))
}

fn client_settings(server: String, command: &Command<'_>) -> Result<Settings, String> {
    let mut properties = command.client_properties.clone();
    properties.insert("bootstrap.servers".into(), server);
    properties
        .entry("client.id".into())
        .or_insert_with(|| "milena-doctor".into());
    Settings::new(properties).map_err(|error| error.to_string())
}

/// Returns the positional argument.
fn file(options: &Options) -> Result<Option<&str>, String> {
    match options.operands() {
        [first, second, ..] => Err(format!(
            "Only one file can be checked, but both {first} and {second} were given."
        )),
        operands => Ok(operands.first().map(String::as_str)),
    }
}

/// Checks a file and the local machine. If the node is running, returns its address.
fn check_file(
    path: &str,
    dry_run: DryRun,
    command: &Command<'_>,
    report: &mut Report,
) -> Result<Option<String>, String> {
    let (config, warnings) = match startup::check(path, dry_run, report)? {
        NodeFile::KRaft(config, warnings) => (config, warnings),
        NodeFile::ZooKeeper => {
            report.not_checked(
                "properties",
                "the node uses ZooKeeper, which determines some of its settings",
            );
            return Ok(Some(DEFAULT_SERVER.to_owned()));
        }
        NodeFile::Invalid => return Ok(None),
    };
    checks::properties::check(&config, &warnings, report);
    checks::services::check_file(&config, report);
    checks::remote_storage::check(&config, &milena_object_store::environment(), report);
    checks::stored_metadata::check(&config, report);

    let server = match Server::detect(&config) {
        Ok(server) => server,
        Err(reason) => {
            report.not_checked(
                "server",
                format!("{reason}; run the doctor as the server's user"),
            );
            checks::certificates::check_file(&config, report);
            return Ok(None);
        }
    };
    checks::ports::check(&config, server, report);
    machine::check(path, &config, server, report);
    checks::certificates::check_file(&config, report);
    if server == Server::Stopped {
        report.not_checked("cluster", format!("the server of {path} is not running"));
        return Ok(None);
    }
    let client_listener = client_listener(&config, &command.client_properties);
    if client_listener.is_none() && command.server.is_none() {
        report.not_checked(
            "cluster",
            "pass a client listener with --bootstrap-server, and its security settings with --command-config",
        );
    }
    Ok(client_listener)
}

/// The listener that a client with these properties can use.
fn client_listener(config: &NodeConfig, client: &Properties) -> Option<String> {
    let protocol = client
        .get("security.protocol")
        .map_or("PLAINTEXT", |name| name.trim());
    let protocol = SecurityProtocol::from_name(protocol)?;
    let mut listeners = config.listeners().iter();
    let listener = listeners
        .find(|listener| !listener.controller && listener.endpoint.protocol == protocol)?;
    let host = local_host(&listener.endpoint.host);
    let port = listener.endpoint.port;
    Some(milena_client::Address::new(host, port).to_string())
}

/// Returns a phrase that describes what was checked.
fn check_cluster(
    settings: Settings,
    node_file: Option<&str>,
    config_file: Option<&str>,
    report: &mut Report,
) -> String {
    let servers = doctor::abbreviated(&settings.config.bootstrap);
    let started = std::time::Instant::now();
    let cluster = match milena_cli::progress::run(cluster::inspect(settings)) {
        Ok(cluster) => cluster,
        Err(error) => {
            report_unreachable(&error, report);
            return format!("tried {servers}");
        }
    };
    let command = |tool: &str, arguments: &str| {
        let login = config_file
            .map(|path| format!(" --command-config {}", shell_word(path)))
            .unwrap_or_default();
        let options = format!("--bootstrap-server {}{login}", cluster.bootstrap);
        doctor::command_line(&hints::command(tool), &options, arguments)
    };
    checks::check_cluster(&cluster, &command, report);
    if let Some(path) = node_file {
        checks::overridden::check_file(path, &cluster, &command, report);
    }
    format!(
        "checked {} and {} in {:.1} s",
        pluralize(cluster.snapshot.brokers.len(), "broker", "brokers"),
        pluralize(cluster.snapshot.topics.len(), "topic", "topics"),
        started.elapsed().as_secs_f32()
    )
}

fn check_stop(settings: &Settings, node: BrokerId) -> Report {
    let mut report = Report::default();
    match milena_cli::progress::run(cluster::snapshot(settings)) {
        Ok((_, snapshot)) => doctor::safe_to_stop(&snapshot, node, &mut report),
        Err(error) => report_unreachable(&error, &mut report),
    }
    report
}

fn report_unreachable(error: &Error, report: &mut Report) {
    let remedy = match error {
        Error::Connect { .. } => {
            "Start the server, or correct the address. In a container, `localhost` is the container itself."
        }
        Error::Login { .. } | Error::Tls { .. } | Error::Config(_) => {
            "Pass the client's security settings with --command-config."
        }
        Error::HttpPort(_)
        | Error::Refused {
            code: ErrorCode::MismatchedEndpointType,
            ..
        } => "Run the doctor again with a broker's port in --bootstrap-server.",
        _ => "Check the server's log.",
    };
    let message = format!(
        "Cannot connect to the cluster: {}.",
        error.to_string().trim_end_matches('.')
    );
    report.problem("cluster", message, remedy);
}
