//! `kafka-storage`: formats log directories, describes them, and lists feature levels.

mod action;
mod back_to_zookeeper;
mod from_zookeeper;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{BrokerId, Timestamp, Uuid, plural_suffix};
use milena_cli::output::{self, out};
use milena_cli::subcommands::{Arg, Command, Tool, arg, flag};
use milena_cli::{connect, settings};
use milena_config::NodeConfig;
use milena_disk::{Disk, OsDisk};
use milena_log::meta_properties::{self, MetaProperties};
use milena_node_dirs::format::{FormatRequest, format};
use milena_zk_migration::FindOldCluster;

use self::action::{Action, Formatting};
use crate::shared::feature_levels::{dependencies, version_mapping};
use crate::shared::metadata_files::read_meta_properties;

const CONFIG: Arg = arg(
    "config",
    'c',
    "Read the log directories from this server properties file.",
)
.required();

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-storage",
    about: "Formats a node's log directories and shows what is in them.",
    globals: &[],
    commands: &[
        Command {
            name: "info",
            help: "Show the log directories of a node, and to which node and cluster they belong.",
            args: &[CONFIG],
        },
        Command {
            name: "format",
            help: "Format the log directories of a node before its first start.",
            args: &[
                CONFIG,
                arg("cluster-id", 't', "Format the directories for the cluster with this id; `random-uuid` generates one.").required_unless("from-zookeeper"),
                arg("add-scram", 'S', "Create this SCRAM credential in the new cluster, for example 'SCRAM-SHA-256=[name=alice,password=secret]'; may be repeated."),
                arg("ignore-formatted", 'g', "Skip directories that are already formatted.").switch(),
                arg("release-version", 'r', "Set the features of the new cluster to the levels of this release (3.9) or metadata.version (3.9-IV0)."),
                arg("feature", 'f', "Set a feature of the new cluster to this level, name=level; may be repeated."),
                arg("standalone", 's', "Bootstrap the quorum with this controller as its only voter.").switch().one_of(1),
                arg("no-initial-controllers", 'N', "Format without initial voters: this controller joins an existing quorum.").switch().one_of(1),
                arg("initial-controllers", 'I', "Bootstrap the quorum with these voters, id@host:port:directory-id, separated by commas. Use the \
                 same list on all of them.").one_of(1),
                flag("from-zookeeper", "Migrate a ZooKeeper-mode cluster of Apache Kafka 1.0 to 3.9. Reads the metadata from \
                 zookeeper.connect and keeps the logs in the log directories.").switch(),
                flag("dry-run", "With --from-zookeeper, show what would be migrated without changing anything.").switch(),
            ],
        },
        Command {
            name: "back-to-zookeeper",
            help: "Roll back a stopped node's log directories to ZooKeeper mode. This is possible until the migration is \
             finalized.",
            args: &[
                CONFIG,
                flag("last", "Complete the rollback even though other nodes have not been rolled back. Those nodes must never be \
                 started again.").switch(),
            ],
        },
        Command {
            name: "version-mapping",
            help: "Show the feature levels of a release.",
            args: &[arg("release-version", 'r', "Show this release or metadata.version instead of the latest one.")],
        },
        Command {
            name: "feature-dependencies",
            help: "Show the dependencies of a feature level.",
            args: &[arg("feature", 'f', "name=level; may be repeated.").required()],
        },
        Command {
            name: "random-uuid",
            help: "Generate an id for a new cluster.",
            args: &[],
        },
    ],
};

pub fn main(args: Vec<String>, find: FindOldCluster) -> i32 {
    TOOL.main(&args, 0, |parsed| run(Action::parse(parsed)?, find))
}

fn run(action: Action<'_>, find: FindOldCluster) -> Result<i32, String> {
    match action {
        Action::RandomUuid => {
            out(format_args!("{}\n", Uuid::random(&mut connect::seed())));
            Ok(0)
        }
        Action::VersionMapping(release) => version_mapping(release).map(print_text),
        Action::FeatureDependencies(features) => {
            let texts: Result<Vec<String>, String> =
                features.into_iter().map(dependencies).collect();
            texts.map(|texts| print_text(texts.concat()))
        }
        Action::Info { path } => info(path),
        Action::Format { path, formatting } => format_command(path, formatting),
        Action::FromZooKeeper {
            path,
            formatting,
            is_dry_run,
        } => from_zookeeper::run(path, formatting, is_dry_run, find),
        Action::BackToZooKeeper { path, is_last } => back_to_zookeeper::run(path, is_last, find),
    }
}

fn print_text(text: String) -> i32 {
    out(text);
    0
}

/// The node's configuration; warnings go to stderr.
fn config(path: &str) -> Result<NodeConfig, String> {
    let properties = settings::load(Path::new(path))?;
    let loaded = NodeConfig::from_properties(&properties);
    let (config, warnings) = loaded.map_err(|error| error.to_string())?;
    for warning in warnings {
        output::log("WARN", warning.0, "kafka-storage");
    }
    Ok(config)
}

fn format_command(path: &str, formatting: Formatting<'_>) -> Result<i32, String> {
    let config = config(path)?;
    let request = formatting.into_request(&config)?;
    let owners = crate::shared::ownership::OwnershipGuard::new(&config);
    owners.create_dirs();
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let now = Timestamp(milena_client::now_millis());
    let formatted = format(&disk, &request, &mut connect::seed(), now);
    let formatted = formatted.map_err(|error| error.to_string())?;
    for line in formatted.lines() {
        out(format_args!("{line}\n"));
    }
    let parts = request
        .scram
        .iter()
        .flat_map(|argument| argument.split(['[', ',', ']']));
    let names = parts.filter_map(|part| part.strip_prefix("name="));
    for warning in names.filter_map(|name| milena_auth::scram_name_warning(name.trim_matches('"')))
    {
        output::log("WARN", warning, "kafka-storage");
    }
    Ok(0)
}

/// The id of the node that the directories belong to.
pub(crate) fn known_node(request: &FormatRequest) -> Result<Option<BrokerId>, String> {
    for dir in request.log_dirs.iter().chain([&request.metadata_dir]) {
        if let Some(meta) = read_meta_properties(&dir.join(meta_properties::FILE))? {
            return Ok(meta.node_id);
        }
    }
    Ok(None)
}

fn info(path: &str) -> Result<i32, String> {
    let config = config(path)?;
    let mut directories: Vec<PathBuf> = config.log_dirs().to_vec();
    directories.push(config.metadata_log_dir().to_path_buf());
    directories.sort();
    directories.dedup();
    let (text, problems) = describe_directories(&directories);
    out(text);
    Ok(i32::from(problems))
}

/// Describes the directories, and returns whether they have a problem.
fn describe_directories(directories: &[PathBuf]) -> (String, bool) {
    let mut found = Vec::new();
    let mut problems = Vec::new();
    let mut first: Option<MetaProperties> = None;
    for directory in directories {
        let path = directory.display();
        if !directory.is_dir() {
            problems.push(if directory.exists() {
                format!("{path} is not a directory")
            } else {
                format!("{path} does not exist")
            });
            continue;
        }
        found.push(path.to_string());
        match read_meta_properties(&directory.join(meta_properties::FILE)) {
            Ok(None) => problems.push(format!("{path} is not formatted.")),
            Ok(Some(meta)) => match &first {
                None => first = Some(meta),
                Some(other) => problems.extend(mismatch(other, &meta)),
            },
            Err(problem) => problems.push(problem),
        }
    }
    if first.as_ref().is_some_and(|meta| meta.version == 0) {
        problems.push(
            "The kafka configuration file appears to be for a cluster in KRaft mode, but the directories are formatted for legacy mode.".into(),
        );
    }
    let mut text = String::new();
    let mut list = |singular: &str, plural: &str, items: &[String]| {
        if !items.is_empty() {
            let _ = writeln!(
                text,
                "{}:",
                if items.len() == 1 { singular } else { plural }
            );
            items.iter().for_each(|item| {
                let _ = writeln!(text, "  {item}");
            });
            text.push('\n');
        }
    };
    list("Found log directory", "Found log directories", &found);
    if let Some(meta) = &first {
        let fields: Vec<String> = fields(meta)
            .iter()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        let _ = writeln!(text, "Found metadata: {{{}}}\n", fields.join(", "));
    }
    let mut list = |items: &[String]| {
        if !items.is_empty() {
            let s = plural_suffix(items.len());
            let _ = writeln!(text, "Found problem{s}:\n  {}\n", items.join("\n  "));
        }
    };
    list(&problems);
    (text, !problems.is_empty())
}

fn mismatch(first: &MetaProperties, other: &MetaProperties) -> Option<String> {
    let field = if first.cluster_id != other.cluster_id {
        "cluster IDs"
    } else if first.node_id != other.node_id {
        "node IDs"
    } else {
        return None;
    };
    Some(format!("Mismatched {field} between storage directories."))
}

/// The file's keys, sorted.
fn fields(meta: &MetaProperties) -> BTreeMap<&'static str, String> {
    let mut fields = BTreeMap::from([("version", meta.version.to_string())]);
    let cluster = meta.cluster_id.clone();
    fields.extend(cluster.map(|id| ("cluster.id", id)));
    let node = if meta.version == 0 {
        "broker.id"
    } else {
        "node.id"
    };
    fields.extend(meta.node_id.map(|id| (node, id.to_string())));
    fields.extend(meta.directory_id.map(|id| ("directory.id", id.to_string())));
    fields
}
