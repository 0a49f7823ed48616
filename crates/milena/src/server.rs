//! `kafka-server-start`: starts a server from a properties file, or one with defaults.
//!
//! 1. `start` parses the arguments and sets up logging. If they request a local cluster, `local` takes over.
//! 2. `run` builds the configuration from the file and the overrides. Without a file, it also formats the data
//!    directory on first use.
//! 3. `serve` runs the node until it stops. Once the node is ready, a callback starts the schema registry and the
//!    console, prints the *ready line* with the address for clients, and starts the balancer.
//!
//! These three services are clients of the node. That is why they start after it, and here rather than in `node`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use milena_base::{Prng, Uuid};
use milena_config::{NodeConfig, Properties};
use milena_console::{Console, NodeListener};
use milena_disk::{Disk, OsDisk};
use milena_node::zookeeper::Membership;
use milena_node::{Clock, ReadyNode, ServerError};
use milena_node_dirs::format::{FormatRequest, InitialControllers, format};
use milena_tools::commands::doctor::Refusal;
use milena_tools::settings;
use milena_zk_migration::ZooKeeperStart;
use tracing::{info, warn};

use crate::balancer::Balancer;
use crate::local;
use crate::log::{Log, has_separate_streams};
use crate::{console_token, log_file, registry, strimzi};

/// Where a broker without a properties file keeps its data, under the current directory.
pub const DEFAULT_DATA_DIR: &str = "milena-data";
/// The configuration of such a broker, apart from its data directory.
pub const DEFAULTS: &str = include_str!("default.properties");
/// The error for an empty argument, as from an unset script variable. That must not start a new cluster in the current
/// directory.
const EMPTY_NAME: &str =
    "the name of the properties file is empty; omit the argument to start a default broker";
const DEFAULT_REGISTRY: &str = "schema.registry.listener=localhost:8081";
/// The beginnings of the lines from which a local cluster reads the state of the schema registry and the console.
pub const REGISTRY_SERVES: &str = "The schema registry serves on ";
pub const REGISTRY_FAILED: &str = "cannot start the schema registry: ";
pub const CONSOLE_SERVES: &str = "Console: ";
pub const CONSOLE_FAILED: &str = "cannot start the console: ";
const USAGE: &str = "USAGE: kafka-server-start [-daemon] [server.properties] [--schema-registry] [--override key=value]*";

/// Runs a server until it is stopped.
pub fn start(mut args: Vec<OsString>) -> ExitCode {
    let is_daemon = args.first().is_some_and(|arg| arg == log_file::DAEMON_FLAG);
    if is_daemon {
        args.remove(0);
    }
    let arguments = match parse(args.clone()) {
        Ok(Some(arguments)) => arguments,
        Ok(None) => {
            milena_tools::print_help(&format!("{USAGE}\n{}\n", local::USAGE));
            return ExitCode::SUCCESS;
        }
        Err(reason) => {
            milena_tools::err(format_args!("{reason}\n{USAGE}\n"));
            return ExitCode::FAILURE;
        }
    };

    if is_daemon {
        if let Some(Err(reason)) = arguments.file.as_deref().map(settings::read) {
            milena_tools::err(format_args!("{reason}\n"));
            return ExitCode::FAILURE;
        }
        return log_file::start_server_daemon(&args);
    }
    if let Some(nodes) = arguments.local.cluster_size() {
        return local::cluster::start(nodes, &arguments.local, &arguments.overrides);
    }

    let log = Log::init();
    match log_file::open_for_foreground() {
        Ok(Some(file)) => crate::log::copy_to(file),
        Ok(None) => {}
        Err(reason) => warn!("{reason}"),
    }
    if let Err(error) = milena_node::log_threads_on_sigquit() {
        warn!("SIGQUIT will end the process instead of logging its threads: {error}");
    }
    warn_of_jmx();
    for ignored in settings::system_properties().ignored {
        warn!("{ignored}");
    }

    match run(&arguments, log) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            tracing::error!("{}", complete_commands(&reason, &arguments));
            if let Some(example) = milena_tools::time_examples::example_for(&reason) {
                tracing::error!("{example}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Makes the commands that an error message suggests ready to run. The lower crates know neither how the tools are
/// invoked here nor the name of the properties file, so they write `kafka-storage.sh` and the placeholder `CONFIG`.
fn complete_commands(reason: &str, arguments: &ServerArguments) -> String {
    const CONFIG: &str = "-c CONFIG";
    let reason = reason.replace("kafka-storage.sh", &milena_tools::command("kafka-storage"));
    match &arguments.file {
        Some(file) if arguments.overrides.is_empty() => {
            let file = milena_tools::shell_word(&file.to_string_lossy());
            reason.replace(CONFIG, &format!("-c {file}"))
        }
        // An override can select other directories than the file does.
        _ if reason.contains(CONFIG) => {
            format!(
                "{reason}. CONFIG is a properties file with all settings, including those of --override"
            )
        }
        _ => reason,
    }
}

/// The variables with which Kafka's scripts and Confluent's image open a JMX port.
const JMX_PORTS: [&str; 2] = ["JMX_PORT", "KAFKA_JMX_PORT"];

fn warn_of_jmx() {
    let set = JMX_PORTS.iter().find_map(|name| {
        // Kubernetes sets KAFKA_JMX_PORT to the URL of a Service that is named kafka-jmx.
        let is_port = |port: &String| !port.is_empty() && !port.contains("://");
        let port = std::env::var(name).ok().filter(is_port)?;
        Some((name, port))
    });
    if let Some((name, port)) = set {
        let tool = milena_tools::command("kafka-jmx");
        warn!(
            "{name}={port} opens no port: there is no JMX. metrics.listener serves the same metrics, for Prometheus \
             and for {tool}"
        );
    }
}

struct ServerArguments {
    file: Option<PathBuf>,
    overrides: Vec<String>,
    local: local::Options,
}

/// Returns `None` if the arguments request the help text.
fn parse(args: Vec<OsString>) -> Result<Option<ServerArguments>, String> {
    let mut arguments = ServerArguments {
        file: None,
        overrides: Vec::new(),
        local: local::Options::default(),
    };
    let mut has_registry = false;
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        match text.as_str() {
            "--help" | "-h" => return Ok(None),
            flag if arguments.local.accept(flag, &mut args)? => {}
            "--override" => {
                let value = args.next().ok_or("--override requires key=value")?;
                arguments
                    .overrides
                    .push(value.to_string_lossy().into_owned());
            }
            flag if flag.starts_with("--override=") => {
                arguments
                    .overrides
                    .push(flag["--override=".len()..].to_owned());
            }
            "--schema-registry" => has_registry = true,
            "" => return Err(EMPTY_NAME.into()),
            flag if flag.starts_with('-') => return Err(format!("unknown option {flag}")),
            _ if arguments.file.is_some() => return Err(format!("unexpected argument {text}")),
            _ => arguments.file = Some(PathBuf::from(arg)),
        }
    }

    arguments.local.check_combination()?;
    if arguments.file.is_some() {
        arguments.local.refuse_with_file()?;
    }

    if has_registry && arguments.local.has_free_ports {
        arguments.local.has_registry_on_free_port = true;
    } else if has_registry {
        // The default comes first, so that the user's own override of the listener wins.
        arguments.overrides.insert(0, DEFAULT_REGISTRY.into());
    }
    Ok(Some(arguments))
}

/// Builds the configuration, and serves until the node stops.
fn run(arguments: &ServerArguments, log: Log) -> Result<(), String> {
    if arguments.local.exits_on_stdin_close {
        local::parent::watch_stdin(true, drop)?;
    }

    let mut properties = match &arguments.file {
        Some(path) => settings::read(path)?,
        None => arguments.local.default_broker(&arguments.overrides)?,
    };
    for text in &arguments.overrides {
        properties
            .set_override(text)
            .map_err(|error| error.to_string())?;
    }

    strimzi::prepare(&properties, &log.loggers)?;
    // Resolving replaces the `${provider:...}` references of config providers. The node gets both forms.
    let unresolved = properties.clone();
    settings::resolve(&mut properties)?;
    milena_tools::apply_jaas_file(&mut properties)?;

    // With a configuration for ZooKeeper, the node's final settings result from joining its cluster.
    if let Some((mut start, warnings)) =
        ZooKeeperStart::read(&properties).map_err(|error| error.to_string())?
    {
        for warning in warnings {
            warn!("{warning}");
        }
        if let Some(path) = &arguments.file {
            settings::add_sibling_brokers(path, &mut start);
        }
        let (config, migration) = milena_node::zookeeper::join_cluster(start)?;
        return serve(config, unresolved, Some(migration), log).map_err(|error| error.to_string());
    }

    let (config, warnings) =
        NodeConfig::from_properties(&properties).map_err(|error| error.to_string())?;
    for warning in warnings {
        warn!("{}", warning.0);
    }
    if arguments.file.is_none() {
        format_if_new(&config)?;
    }

    let dir = config.log_dirs()[0].clone();
    serve(config, unresolved, None, log).map_err(|error| {
        let remedy = match &arguments.file {
            None => local::second_server::remedy(&error, &arguments.local, &dir),
            Some(file) => error.is_dir_in_use().then(|| dir_remedy(file)),
        };
        remedy.map_or_else(|| error.to_string(), |remedy| format!("{error}. {remedy}"))
    })
}

/// Runs the checks of a start for `milena doctor`, without writing or binding anything.
pub fn dry_run(config: &NodeConfig, unresolved: Properties) -> Result<(), Refusal> {
    if let Some(plugin) = strimzi::required_plugin(&unresolved) {
        return Err(Refusal::Properties(plugin));
    }
    milena_node::dry_run(config, unresolved).map_err(|error| match error {
        ServerError::Tls(_) => Refusal::Certificates(error.to_string()),
        ServerError::RemoteStorage(_) => Refusal::RemoteStorage(error.to_string()),
        _ => Refusal::Properties(error.to_string()),
    })
}

/// The advice for a log directory that another process has locked.
fn dir_remedy(file: &Path) -> String {
    let file = milena_tools::shell_word(&file.to_string_lossy());
    format!(
        "If a server is already running with this file, `kafka-server-stop.sh {file}` stops it. A second server needs \
         its own log.dirs"
    )
}

/// Runs the node and its services until the node stops.
fn serve(
    config: NodeConfig,
    unresolved: Properties,
    migration: Option<Membership>,
    log: Log,
) -> Result<(), ServerError> {
    let config = config.with_system_properties(settings::system_properties());
    let data = config.log_dirs()[0].display().to_string();
    let announce = log.announcer();

    let (apps_sender, apps_receiver) = std::sync::mpsc::channel();
    let node_config = config.clone();
    let ready = move |ready: &ReadyNode| {
        let (console, registry) = start_apps(&node_config, ready);
        announce(&ready_line(&node_config, ready, &data));
        if let Some(console) = &console {
            announce_console(&node_config, &console.url, announce);
        }
        match &registry {
            Ok(Some(registry)) => announce(&format!("{REGISTRY_SERVES}{}", registry.url)),
            // A local cluster shows only the standard output of its nodes.
            Err(error) if has_separate_streams() => announce(error),
            Ok(None) | Err(_) => {}
        }
        announce_start(&node_config, ready, announce);
        // The services must outlive this callback. Nothing reads the channel: it only owns them until the receiver is
        // dropped, after the node has stopped.
        let _ = apps_sender.send((console, registry, start_balancer(&node_config, ready)));
    };

    let result = milena_node::run_with(config, unresolved, migration, ready, None, log.loggers);
    drop(apps_receiver);
    result
}

fn announce_console(config: &NodeConfig, url: &str, announce: fn(&str)) {
    announce(&format!("{CONSOLE_SERVES}{url}"));
    // Unlike a directory with partitions, this one works as long as the node does.
    match console_token::save(url, config.metadata_log_dir()) {
        Ok(Some(path)) => announce(&format!("The console's token is in {}", path.display())),
        Ok(None) => {}
        Err(error) => warn!("cannot save the console's token: {error}. Set console.token"),
    }
}

/// Prints the lines of Apache Kafka that deployment scripts wait for.
fn announce_start(config: &NodeConfig, ready: &ReadyNode, announce: fn(&str)) {
    if milena_container::ready::is_container() {
        let view = ready.view.clone();
        let advertised = move || view.with_config(NodeConfig::advertised_broker_listeners);
        return milena_container::ready::announce(config, announce, advertised);
    }
    // Apache Kafka logs to standard output and Milena to standard error, so a script may watch either.
    let line = milena_container::ready::started_line(config.node_id());
    announce(&line);
    if has_separate_streams() {
        info!("{line}");
    }
}

fn start_balancer(config: &NodeConfig, ready: &ReadyNode) -> Option<Balancer> {
    let started = config.is_controller().then(|| Balancer::start(ready))?;
    started
        .inspect_err(|error| warn!("cannot start the automatic balancer: {error}"))
        .ok()
}

/// Starts the schema registry and the console, if they are configured. A failure is logged and does not stop the node.
fn start_apps(
    config: &NodeConfig,
    ready: &ReadyNode,
) -> (Option<Console>, Result<Option<registry::Registry>, String>) {
    let listeners = ready.addresses.iter().zip(&ready.bound_listeners);
    let own_listeners = listeners
        .map(|(advertised, (name, host, port))| NodeListener::new(name, advertised, (host, *port)));
    let own_listeners: Vec<NodeListener> = own_listeners.collect();

    let registry = registry::start(config, &own_listeners, ready)
        .map_err(|reason| format!("{REGISTRY_FAILED}{reason}"))
        .inspect_err(|error| tracing::error!("{error}"));

    let schemas = registry.iter().flatten().next().map(registry::source);
    let budget_bytes = ready.view.memory_budget_bytes();
    let broker = ready.broker.clone();
    let console = Console::start(config, &own_listeners, broker, schemas, budget_bytes).transpose();
    let console = console.inspect_err(|reason| warn!("{CONSOLE_FAILED}{reason}"));
    (console.ok().flatten(), registry)
}

/// Formats the default data directory on first use, as a single-node cluster.
fn format_if_new(config: &NodeConfig) -> Result<(), String> {
    let dir = &config.log_dirs()[0];
    if dir.join("meta.properties").exists() {
        return Ok(());
    }

    let seed =
        milena_node::seed().map_err(|error| format!("cannot generate random bytes: {error}"))?;
    let mut prng = Prng::new(seed);
    let mut request = FormatRequest::new(config, Uuid::random(&mut prng).to_string());
    request.initial_controllers = InitialControllers::Standalone;

    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let now = Clock::start().now().wall;
    format(&disk, &request, &mut prng, now).map_err(|error| error.to_string())?;
    info!(dir = %dir.display(), cluster = %request.cluster_id, "formatted a new data directory");
    Ok(())
}

fn ready_line(config: &NodeConfig, ready: &ReadyNode, data: &str) -> String {
    let for_clients = config
        .listeners()
        .iter()
        .position(|listener| !listener.controller);
    let (tool, arguments) = match for_clients {
        Some(_) => ("kafka-topics", "--create --topic test --bootstrap-server"),
        // A node that is only a controller has no client listener.
        None => ("kafka-cluster", "cluster-id --bootstrap-controller"),
    };
    let (host, port) = &ready.addresses[for_clients.unwrap_or(0)];
    let address = milena_client::Address::new(host, *port);

    let millis = ready.startup_time.as_millis();
    format!(
        "Milena serves on {address} after {millis} ms, data in {data}. Try: \
         {} {arguments} {address}",
        milena_tools::command(tool)
    )
}
