//! What a command line of `kafka-storage` requests.

use milena_cli::subcommands::Parsed;
use milena_config::NodeConfig;
use milena_node_dirs::format::{FormatRequest, InitialControllers, parse_feature};

/// Each `path` is that of the node's properties file.
pub enum Action<'a> {
    RandomUuid,
    VersionMapping(Option<&'a str>),
    FeatureDependencies(Vec<&'a str>),
    Info {
        path: &'a str,
    },
    Format {
        path: &'a str,
        formatting: Formatting<'a>,
    },
    FromZooKeeper {
        path: &'a str,
        formatting: Formatting<'a>,
        is_dry_run: bool,
    },
    BackToZooKeeper {
        path: &'a str,
        is_last: bool,
    },
}

impl<'a> Action<'a> {
    pub fn parse(parsed: &'a Parsed) -> Result<Action<'a>, String> {
        let path = parsed.value("config").unwrap_or_default();
        let is_dry_run = parsed.has("dry-run");
        Ok(match parsed.command {
            "random-uuid" => Action::RandomUuid,
            "version-mapping" => Action::VersionMapping(parsed.value("release-version")),
            "feature-dependencies" => Action::FeatureDependencies(parsed.values("feature")),
            "info" => Action::Info { path },
            "back-to-zookeeper" => Action::BackToZooKeeper {
                path,
                is_last: parsed.has("last"),
            },
            _ if parsed.has("from-zookeeper") => Action::FromZooKeeper {
                path,
                formatting: Formatting::parse(parsed),
                is_dry_run,
            },
            _ if is_dry_run => return Err("--dry-run requires --from-zookeeper".into()),
            _ => Action::Format {
                path,
                formatting: Formatting::parse(parsed),
            },
        })
    }
}

/// The part of a format request that comes from the command line.
pub struct Formatting<'a> {
    cluster_id: &'a str,
    ignore_formatted: bool,
    release_version: Option<&'a str>,
    scram: Vec<&'a str>,
    features: Vec<&'a str>,
    initial_controllers: InitialControllers,
}

impl<'a> Formatting<'a> {
    fn parse(parsed: &'a Parsed) -> Formatting<'a> {
        let initial_controllers = if parsed.has("standalone") {
            InitialControllers::Standalone
        } else if parsed.has("no-initial-controllers") {
            InitialControllers::None
        } else if let Some(list) = parsed.value("initial-controllers") {
            InitialControllers::Listed(list.to_string())
        } else {
            InitialControllers::Unspecified
        };
        Formatting {
            cluster_id: parsed.value("cluster-id").unwrap_or_default(),
            ignore_formatted: parsed.has("ignore-formatted"),
            release_version: parsed.value("release-version"),
            scram: parsed.values("add-scram"),
            features: parsed.values("feature"),
            initial_controllers,
        }
    }

    pub fn into_request(self, config: &NodeConfig) -> Result<FormatRequest, String> {
        let features: Result<Vec<_>, _> = self.features.into_iter().map(parse_feature).collect();
        let mut request = FormatRequest::new(config, self.cluster_id);
        request.ignore_formatted = self.ignore_formatted;
        request.release_version = self.release_version.map(str::to_string);
        request.scram = self.scram.into_iter().map(str::to_string).collect();
        request.features = features.map_err(|error| error.to_string())?;
        request.initial_controllers = self.initial_controllers;
        Ok(request)
    }
}
