//! `kafka-features`: shows the feature levels that a cluster supports and has finalized, and changes them (KIP-584).

pub(crate) mod update;

use std::fmt::Write as _;

use milena_base::BrokerId;
use milena_cli::connect;
use milena_cli::output::{self, out};
use milena_cli::subcommands::{
    Arg, BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Command, ParseError, Parsed, Tool,
    flag, status,
};
use milena_client::{Client, Error, Target};
use milena_metadata::{METADATA_VERSION, MetadataVersion};
use milena_protocol::ApiVersionsResponse;

use self::update::{Update, parse_level};
use crate::shared::feature_levels;

const METADATA: Arg = flag(
    "metadata",
    "Deprecated: set metadata.version to this version (3.9-IV0). Use --release-version.",
);
const RELEASE: Arg = flag(
    "release-version",
    "Set every feature to its level in this release (3.9, 3.9-IV0).",
);
const FEATURE: Arg = flag(
    "feature",
    "A feature and its level, as metadata.version=5; may be repeated.",
);
const UNSAFE: Arg = flag("unsafe", "Allow the change even if metadata is lost.").switch();
const DRY_RUN: Arg = flag("dry-run", "Validate the change without applying it.").switch();

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-features",
    about: "Describes and changes the finalized levels of features.",
    globals: &[
        COMMAND_CONFIG,
        BOOTSTRAP_SERVER.one_of(1),
        BOOTSTRAP_CONTROLLER.one_of(1),
    ],
    commands: &[
        Command {
            name: "describe",
            help: "Show the supported and the finalized levels of features.",
            args: &[flag("node-id", "Send the request to this node.")],
        },
        Command {
            name: "upgrade",
            help: "Upgrade feature levels.",
            args: &[METADATA, RELEASE, FEATURE, DRY_RUN],
        },
        Command {
            name: "downgrade",
            help: "Downgrade feature levels.",
            args: &[METADATA, RELEASE, FEATURE, UNSAFE, DRY_RUN],
        },
        Command {
            name: "disable",
            help: "Disable features (set them to level 0).",
            args: &[
                flag("feature", "Set this feature to level 0; may be repeated."),
                UNSAFE,
                DRY_RUN,
            ],
        },
        Command {
            name: "version-mapping",
            help: "Show the feature levels of a release.",
            args: &[flag(
                "release-version",
                "Show this release instead of the latest one.",
            )],
        },
        Command {
            name: "feature-dependencies",
            help: "Show the dependencies of a feature level.",
            args: &[FEATURE.required()],
        },
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    let parsed = match TOOL.parse(&args) {
        Ok(parsed) => parsed,
        Err(ParseError::Help(text)) => {
            out(text);
            return 0;
        }
        Err(ParseError::Invalid(text)) => {
            // As in Kafka, without the usage and without a line break.
            let message = TOOL.error_message(&text);
            output::err(format_args!(
                "Command line error: {message}. Type --help for help."
            ));
            return 1;
        }
    };
    status(run(&parsed).map(|()| 0))
}

enum Action<'a> {
    Describe(Option<BrokerId>),
    VersionMapping(Option<&'a str>),
    Dependencies(Vec<&'a str>),
    Update(Update),
}

impl<'a> Action<'a> {
    fn parse(parsed: &'a Parsed) -> Result<Action<'a>, String> {
        Ok(match parsed.command {
            "describe" => Action::Describe(parsed.value("node-id").map(node_id).transpose()?),
            "version-mapping" => Action::VersionMapping(parsed.value("release-version")),
            "feature-dependencies" => Action::Dependencies(parsed.values("feature")),
            command => Action::Update(Update::from_args(command, parsed)?),
        })
    }
}

fn run(parsed: &Parsed) -> Result<(), String> {
    let properties = connect::properties_from_subcommand(parsed)?;
    let client = connect::admin(&properties)
        .map_err(|error| format!("Failed to create new KafkaAdminClient\n{error}"))?;
    match Action::parse(parsed)? {
        Action::Describe(node) => {
            let result = milena_cli::progress::run(describe(client, node));
            result.map_err(|error| output::with_exception(&error))
        }
        Action::VersionMapping(release) => {
            out(feature_levels::version_mapping(release)?);
            Ok(())
        }
        Action::Dependencies(features) => {
            for feature in features {
                parse_level(feature)?;
                out(feature_levels::dependencies(feature)?);
            }
            Ok(())
        }
        Action::Update(update) => milena_cli::progress::run(update::run(client, &update)),
    }
}

fn node_id(text: &str) -> Result<BrokerId, String> {
    match text.parse() {
        Ok(id) if id >= 0 => Ok(BrokerId(id)),
        Ok(id) => Err(format!("Invalid node id {id}: must be non-negative.")),
        Err(_) => Err(format!(
            "argument --node-id: could not convert '{text}' to Integer"
        )),
    }
}

async fn describe(mut client: Client, node: Option<BrokerId>) -> Result<(), Error> {
    let text = client.retry("describeFeatures", async |client: &mut Client| {
        let target = match node {
            Some(id) => {
                client.describe_cluster(false).await?;
                Target::Node(id)
            }
            None => Target::Any,
        };
        let connection = client.connection(target).await?;
        Ok(table(connection.api_versions()))
    });
    out(text.await?);
    Ok(())
}

/// A feature level as Kafka shows it: `metadata.version` by its name, the others as numbers.
fn level(feature: &str, level: i16) -> String {
    match MetadataVersion::from_level(level) {
        _ if feature != METADATA_VERSION => level.to_string(),
        Some(version) => version.name().to_owned(),
        None => format!("UNKNOWN {level}"),
    }
}

/// A line for each feature that the node supports.
pub fn table(response: &ApiVersionsResponse) -> String {
    let mut features: Vec<_> = response.supported_features.iter().collect();
    features.sort_by_key(|feature| feature.name.as_str());
    let epoch = match response.finalized_features_epoch {
        epoch if epoch >= 0 => epoch.to_string(),
        _ => "-".to_owned(),
    };
    let mut text = String::new();
    for feature in features {
        let name = feature.name.as_str();
        let mut finalized = response.finalized_features.iter();
        let finalized = finalized.find(|other| other.name == feature.name);
        let finalized = finalized.map_or(0, |finalized| finalized.max_version_level);
        let [min, max, finalized] =
            [feature.min_version, feature.max_version, finalized].map(|n| level(name, n));
        let _ = writeln!(
            text,
            "Feature: {name:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  FinalizedVersionLevel: {finalized:<15}  Epoch: {epoch}"
        );
    }
    text
}
