//! `kafka-cluster`: shows a cluster's id, endpoints and API versions, unregisters nodes, and finalizes the migration
//! from ZooKeeper.

mod migration;

use std::fmt::Write as _;

use milena_admin::controller::{unregister_broker, unregister_controller};
use milena_base::BrokerId;
use milena_cli::output::{self, out};
use milena_cli::subcommands::{Arg, Command, Parsed, Tool, arg, flag};
use milena_cli::{connect, progress};
use milena_client::{Client, Error};
use milena_protocol::Str;
use milena_protocol::describe_cluster_response::DescribeClusterBroker;

use crate::shared::api_versions;

const SERVER: Arg = arg(
    "bootstrap-server",
    'b',
    "Connect to these brokers, host:port[,host:port…].",
)
.required()
.one_of(1);
const CONTROLLER: Arg = arg(
    "bootstrap-controller",
    'C',
    "Connect to these controllers instead of brokers, host:port[,host:port…].",
)
.required()
.one_of(1);
const OLD_CONFIG: Arg = flag("config", "Deprecated: use --command-config.");
const CONFIG: Arg = arg(
    "command-config",
    'c',
    "Read the client's properties from this file.",
);

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-cluster",
    about: "Shows a cluster's id, its endpoints and the API versions of its nodes, and unregisters nodes.",
    globals: &[],
    commands: &[
        Command {
            name: "cluster-id",
            help: "Show the cluster's id.",
            args: &[SERVER, CONTROLLER, OLD_CONFIG, CONFIG],
        },
        Command {
            name: "unregister",
            help: "Unregister a broker that has been permanently removed.",
            args: &[
                SERVER,
                CONTROLLER,
                OLD_CONFIG,
                CONFIG,
                arg("id", 'i', "Unregister the broker with this id.").required(),
            ],
        },
        Command {
            name: "unregister-controller",
            help: "Unregister a controller that has been permanently removed.",
            args: &[
                SERVER,
                CONTROLLER,
                OLD_CONFIG,
                CONFIG,
                arg("id", 'i', "Unregister the controller with this id.").required(),
            ],
        },
        Command {
            name: "list-endpoints",
            help: "List the addresses of the brokers, or of the controllers.",
            args: &[
                SERVER,
                CONTROLLER,
                OLD_CONFIG,
                CONFIG,
                flag("include-fenced-brokers", "List fenced brokers too.").switch(),
            ],
        },
        Command {
            name: "api-versions",
            help: "Show the versions of the APIs that each broker or controller serves.",
            args: &[SERVER, CONTROLLER, OLD_CONFIG, CONFIG],
        },
        Command {
            name: "finalize-migration",
            help: "Finalize a migration from ZooKeeper. This enables features that ZooKeeper-mode brokers do not support, \
             so the cluster can no longer be rolled back.",
            args: &[SERVER, CONFIG],
        },
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    // As in Kafka, the exit status after --help is 1.
    TOOL.main(&args, 1, run)
}

enum Action {
    ClusterId,
    UnregisterBroker(BrokerId),
    UnregisterController(BrokerId),
    ApiVersions,
    FinalizeMigration,
    ListEndpoints { with_fenced: bool },
}

impl Action {
    fn parse(parsed: &Parsed) -> Result<Action, String> {
        let with_fenced = parsed.has("include-fenced-brokers");
        if with_fenced && parsed.has("bootstrap-controller") {
            let text = "The option --include-fenced-brokers is only supported with --bootstrap-server option";
            return Err(text.into());
        }
        let id = TOOL.number(parsed, "id", "Integer")?.unwrap_or_default();
        Ok(match parsed.command {
            "cluster-id" => Action::ClusterId,
            "unregister" => Action::UnregisterBroker(id),
            "unregister-controller" => Action::UnregisterController(id),
            "api-versions" => Action::ApiVersions,
            "finalize-migration" => Action::FinalizeMigration,
            _ => Action::ListEndpoints { with_fenced },
        })
    }
}

fn run(parsed: &Parsed) -> Result<i32, String> {
    let properties = connect::properties_from_subcommand(parsed)?;
    let action = Action::parse(parsed)?;
    let mut client = connect::admin(&properties).map_err(|error| error.to_string())?;
    let result = match action {
        Action::ClusterId => progress::run(cluster_id(client)),
        Action::UnregisterBroker(id) => {
            let result = progress::run(unregister_broker(&mut client, id));
            print_unregistered("Broker", id, result)
        }
        Action::UnregisterController(id) => {
            let result = progress::run(unregister_controller(&mut client, id));
            print_unregistered("Controller", id, result)
        }
        Action::ApiVersions => progress::run(api_versions::show(client)),
        Action::FinalizeMigration => progress::run(migration::finalize(client)),
        Action::ListEndpoints { with_fenced } => progress::run(endpoints(client, with_fenced)),
    };
    match result {
        Ok(()) => Ok(0),
        Err(error) => Err(output::with_exception(&error)),
    }
}

async fn cluster_id(mut client: Client) -> Result<(), Error> {
    let cluster = client.cluster("describeCluster", false).await?;
    out(format_args!("Cluster ID: {}\n", cluster.cluster_id));
    Ok(())
}

fn print_unregistered(node: &str, id: BrokerId, result: Result<(), Error>) -> Result<(), Error> {
    if let Err(Error::Unsupported { .. }) = result {
        let node = node.to_lowercase();
        out(format_args!(
            "The target cluster does not support the {node} unregistration API.\n"
        ));
    }
    result?;
    out(format_args!("{node} {id} is no longer registered.\n"));
    Ok(())
}

async fn endpoints(mut client: Client, fenced: bool) -> Result<(), Error> {
    let cluster = client.cluster("listNodes", fenced).await?;
    out(table(&cluster.brokers, client.config().controllers));
    Ok(())
}

fn table(nodes: &[DescribeClusterBroker], controllers: bool) -> String {
    let hosts = nodes
        .iter()
        .map(|node| node.host.len())
        .max()
        .unwrap_or(100);
    let racks = nodes
        .iter()
        .filter_map(|node| node.rack.as_ref().map(|rack| rack.len()));
    let racks = racks.max().unwrap_or(10);
    let mut text = String::new();
    let mut line = |id: &str, host: &str, port: &str, rack: &str, state: &str, endpoint: &str| {
        let _ = write!(text, "{id:<10} {host:<hosts$} {port:<10} {rack:<racks$} ");
        if !controllers {
            let _ = write!(text, "{state:<10} ");
        }
        let _ = writeln!(text, "{endpoint:<15}");
    };
    line("ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE");
    let endpoint = if controllers { "controller" } else { "broker" };
    for node in nodes {
        let rack = node.rack.as_ref().map_or("null", Str::as_str);
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        let id = node.broker_id.to_string();
        let port = node.port.to_string();
        line(&id, &node.host, &port, rack, state, endpoint);
    }
    text
}
