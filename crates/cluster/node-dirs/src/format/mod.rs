//! Formats new log directories, for `kafka-storage format` and for a first start. Each directory gets a
//! `meta.properties` file. The metadata directory of a controller also gets the bootstrap snapshot 0-0. The first
//! controller begins with its records: the feature levels, and the voters of a dynamic quorum. KIP-631, KIP-853,
//! KIP-1170; Kafka class `Formatter`.
//!
//! A directory counts as formatted when it has `meta.properties`, which is written last. After a crash before that, the
//! directory can be formatted again. A new node's metadata directory comes first, because the node can start with that
//! one, and then formats the others itself.

mod directories;
mod features;
mod leftovers;
mod old;
mod scram;
mod text;
mod unfinished;
mod voters;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{BrokerId, Prng, Timestamp, Uuid};
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::meta_properties::{self, MetaProperties};
use milena_metadata::{METADATA_VERSION, MetadataVersion};
use milena_protocol::{FeatureLevelRecord, MetadataRecord};
use milena_raft::{BOOTSTRAP_SNAPSHOT, Fault, SnapshotBuilder, VoterSet};

use crate::metadata_log::{SnapshotWriter, metadata_partition_dir};

pub use directories::{BYTES_MAX, Ensemble, verify};
pub use features::{FeatureLevels, parse_feature};
pub use leftovers::check_no_leftovers;
pub use old::{OLD_META, OldBroker, OldMetadata};
pub use unfinished::{Unfinished, check_finished};
pub use voters::{parse_initial_controllers, standalone_voter};

/// The reason why formatting failed. No directory has changed unless the message states otherwise.
#[derive(Debug)]
pub enum FormatError {
    Rejected(String),
    Fault(Fault),
}

impl FormatError {
    fn reject<T>(reason: impl Into<String>) -> Result<T, FormatError> {
        Err(FormatError::Rejected(reason.into()))
    }
}

impl From<Fault> for FormatError {
    fn from(fault: Fault) -> FormatError {
        FormatError::Fault(fault)
    }
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FormatError::Rejected(reason) => f.write_str(reason),
            FormatError::Fault(fault) => fault.fmt(f),
        }
    }
}

impl std::error::Error for FormatError {}

/// The first controllers of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitialControllers {
    /// No flag was given. This is valid on a broker, and if `controller.quorum.voters` is set.
    Unspecified,
    /// `--standalone`: this node is the only controller.
    Standalone,
    /// `--no-initial-controllers`: the voters are defined on other nodes.
    None,
    /// `--initial-controllers`: `id@host:port:directory`, separated by commas.
    Listed(String),
}

/// The directories to format, and all options.
#[derive(Clone, Debug)]
pub struct FormatRequest {
    pub node: BrokerId,
    pub cluster_id: String,
    /// `log.dirs`. The list may include `metadata_dir`, which is formatted in any case.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, or the first of `log.dirs`.
    pub metadata_dir: PathBuf,
    /// Whether `process.roles` includes the controller.
    pub is_controller: bool,
    /// Whether `controller.quorum.voters` is set.
    pub has_static_voters: bool,
    /// The first of `controller.listener.names`.
    pub controller_listener: String,
    /// The address of this node's controller, for `--standalone`.
    pub controller_endpoint: Option<(String, u16)>,
    pub initial_controllers: InitialControllers,
    /// `--release-version`: a `metadata.version` by name or release.
    pub release_version: Option<String>,
    /// `--feature`: names and levels.
    pub features: Vec<(String, i16)>,
    /// `--ignore-formatted`.
    pub ignore_formatted: bool,
    /// `--add-scram`: the arguments.
    pub scram: Vec<String>,
    /// Set to migrate the directories of a ZooKeeper-mode broker. Otherwise, they are treated as already formatted.
    pub old: Option<OldBroker>,
}

impl FormatRequest {
    /// A request for a node's configuration, without any flags.
    pub fn new(config: &NodeConfig, cluster_id: impl Into<String>) -> FormatRequest {
        let endpoints = config.advertised_controller_listeners();
        let endpoint = endpoints.first().map(|endpoint| {
            let host = match endpoint.host.as_str() {
                "" => "localhost",
                host => host,
            };
            (host.to_owned(), endpoint.port)
        });
        FormatRequest {
            node: config.node_id(),
            cluster_id: cluster_id.into(),
            log_dirs: config.log_dirs().to_vec(),
            metadata_dir: config.metadata_log_dir().to_path_buf(),
            is_controller: config.is_controller(),
            has_static_voters: !config.voters().is_empty(),
            controller_listener: config
                .controller_listener_names()
                .first()
                .cloned()
                .unwrap_or_default(),
            controller_endpoint: endpoint,
            initial_controllers: InitialControllers::Unspecified,
            release_version: None,
            features: Vec::new(),
            ignore_formatted: false,
            scram: Vec::new(),
            old: None,
        }
    }

    /// All directories to format, in order.
    pub fn directories(&self) -> Vec<PathBuf> {
        let mut all = self.log_dirs.clone();
        all.push(self.metadata_dir.clone());
        all.sort();
        all.dedup();
        all
    }
}

/// The result of formatting.
#[derive(Clone, Debug)]
pub struct Formatted {
    /// The bootstrap records of the first controller.
    pub records: Vec<MetadataRecord>,
    pub metadata_version: MetadataVersion,
    /// The formatted directories in order; empty if all were formatted before.
    pub directories: Vec<(PathBuf, DirectoryType)>,
}

/// The purpose of a directory, as the tool shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryType {
    Log,
    StaticMetadata,
    DynamicMetadataNonVoter,
    DynamicMetadataVoter,
}

impl DirectoryType {
    /// Kafka's text.
    pub fn description(self) -> &'static str {
        match self {
            DirectoryType::Log => "data directory",
            DirectoryType::StaticMetadata => "metadata directory",
            DirectoryType::DynamicMetadataNonVoter => "dynamic metadata directory",
            DirectoryType::DynamicMetadataVoter => "dynamic metadata voter directory",
        }
    }
}

/// Everything that will be written.
struct Plan {
    voters: Option<VoterSet>,
    levels: FeatureLevels,
    records: Vec<MetadataRecord>,
}

/// Formats all directories that are not formatted yet. `prng` has a seed from the operating system; directory ids and
/// salts come from it. This waits for the disk, and all files are durable afterwards.
pub fn format(
    disk: &Arc<dyn Disk>,
    request: &FormatRequest,
    prng: &mut Prng,
    now: Timestamp,
) -> Result<Formatted, FormatError> {
    let plan = plan(request, prng)?;
    let mut ensemble = Ensemble::load(&**disk, &request.directories())?;
    match request.old {
        Some(_) => check_finished(&**disk, &request.directories())?,
        None => check_no_leftovers(&**disk, &request.directories(), &request.metadata_dir)?,
    }
    let verified = verify(&ensemble, Some(&request.cluster_id), Some(request.node));
    verified.map_err(FormatError::Rejected)?;
    let mut old = Vec::new();
    if request.old.is_some() {
        let is_old_broker = |(_, meta): &mut (PathBuf, MetaProperties)| meta.version == 0;
        old.extend(ensemble.formatted.extract_if(.., is_old_broker));
    }
    if !request.ignore_formatted
        && let Some((dir, _)) = ensemble.formatted.first()
    {
        return FormatError::reject(format!(
            "Log directory {} is already formatted. Use --ignore-formatted to ignore this directory and format the others.",
            dir.display()
        ));
    }

    let mut formatted = Vec::new();
    let mut writes = Vec::new();
    for dir in old.iter().map(|(dir, _)| dir).chain(&ensemble.empty) {
        let kind = directory_type(dir, request, plan.voters.as_ref());
        let id = directory_id(request.node, kind, plan.voters.as_ref(), &ensemble, prng);
        writes.push((dir, id));
        formatted.push((dir.clone(), kind));
    }
    if request.old.is_none() {
        writes.sort_by_key(|(dir, _)| **dir != request.metadata_dir);
    }
    for (dir, id) in writes {
        write_directory(disk, request, &plan, dir, id, now)?;
    }
    Ok(Formatted {
        records: plan.records,
        metadata_version: plan.levels.metadata_version,
        directories: formatted,
    })
}

fn plan(request: &FormatRequest, prng: &mut Prng) -> Result<Plan, FormatError> {
    if request.node.0 < 0 {
        return FormatError::reject("You must specify a valid non-negative node ID.");
    }
    if request.log_dirs.is_empty() {
        return FormatError::reject("You must specify at least one directory to format");
    }
    let voters = initial_voters(request, prng)?;
    let dynamic = voters.is_some() || !request.has_static_voters;
    let levels = features::resolve(
        request.release_version.as_deref(),
        &request.features,
        dynamic && request.is_controller,
    )?;
    let mut records = bootstrap_records(&levels);
    if !request.scram.is_empty() {
        if !levels.metadata_version.supports_scram() {
            return FormatError::reject(
                "SCRAM is only supported in metadata.version 3.5-IV2 or later.",
            );
        }
        for argument in &request.scram {
            records.push(scram::credential(argument, prng)?.into());
        }
    }
    Ok(Plan {
        voters,
        levels,
        records,
    })
}

fn initial_voters(
    request: &FormatRequest,
    prng: &mut Prng,
) -> Result<Option<VoterSet>, FormatError> {
    let names_voters = !matches!(
        request.initial_controllers,
        InitialControllers::Unspecified | InitialControllers::None
    );
    if names_voters && request.has_static_voters {
        return FormatError::reject(
            "You cannot specify controller.quorum.voters and format the node with --initial-controllers or --standalone. \
             If you want to use dynamic quorum, please remove controller.quorum.voters and specify \
             controller.quorum.bootstrap.servers instead.",
        );
    }
    match &request.initial_controllers {
        InitialControllers::None => Ok(None),
        InitialControllers::Unspecified if request.is_controller && !request.has_static_voters => {
            FormatError::reject(
                "Because controller.quorum.voters is not set on this controller, you must specify one of the following: \
                 --standalone, --initial-controllers, or --no-initial-controllers.",
            )
        }
        InitialControllers::Unspecified => Ok(None),
        InitialControllers::Standalone if !request.is_controller => {
            FormatError::reject("You can only use --standalone on a controller.")
        }
        InitialControllers::Standalone => match &request.controller_endpoint {
            None => FormatError::reject("No controller listeners found."),
            Some((host, port)) => Ok(Some(standalone_voter(
                request.node,
                Uuid::random(prng),
                &request.controller_listener,
                host,
                *port,
            ))),
        },
        InitialControllers::Listed(text) => {
            parse_initial_controllers(text, &request.controller_listener)
                .map(Some)
                .map_err(FormatError::Rejected)
        }
    }
}

/// The record for `metadata.version` first, then the others by name, without levels of 0. There is no such record for
/// `kraft.version`.
fn bootstrap_records(levels: &FeatureLevels) -> Vec<MetadataRecord> {
    let record = |name: &str, level: i16| {
        MetadataRecord::from(FeatureLevelRecord {
            name: name.to_owned().into(),
            feature_level: level,
        })
    };
    let mut records = vec![record(METADATA_VERSION, levels.metadata_version.level())];
    let others = levels.others.iter().filter(|(_, level)| **level > 0);
    records.extend(others.map(|(name, level)| record(name, *level)));
    records
}

fn directory_type(dir: &Path, request: &FormatRequest, voters: Option<&VoterSet>) -> DirectoryType {
    if dir != request.metadata_dir {
        return DirectoryType::Log;
    }
    match voters {
        None => DirectoryType::StaticMetadata,
        Some(voters) if voters.get(request.node).is_some() => DirectoryType::DynamicMetadataVoter,
        Some(_) => DirectoryType::DynamicMetadataNonVoter,
    }
}

/// The id of a directory. A voter takes it from the voter set.
fn directory_id(
    node: BrokerId,
    kind: DirectoryType,
    voters: Option<&VoterSet>,
    ensemble: &Ensemble,
    prng: &mut Prng,
) -> Uuid {
    let voter = voters.and_then(|voters| voters.get(node));
    match voter.and_then(|voter| voter.key.directory) {
        Some(id) if kind == DirectoryType::DynamicMetadataVoter => id,
        _ => loop {
            let id = Uuid::random(prng);
            if !ensemble.has_directory_id(id) {
                break id;
            }
        },
    }
}

fn write_directory(
    disk: &Arc<dyn Disk>,
    request: &FormatRequest,
    plan: &Plan,
    dir: &Path,
    id: Uuid,
    now: Timestamp,
) -> Result<(), FormatError> {
    directories::make_durable(&**disk, dir)?;
    let old = request.old.as_ref();
    let metadata = old.and_then(|old| old.metadata.as_deref());
    if dir == request.metadata_dir && request.is_controller {
        let migrated = metadata.map_or(&[][..], OldMetadata::records);
        write_bootstrap_snapshot(disk, dir, plan, migrated, now)?;
    }
    if let Some(old) = old {
        // Write the topic ids into the migrated logs.
        if let Some(metadata) = metadata.filter(|_| old.writes_topic_ids) {
            old::write_topic_ids(&**disk, dir, metadata)?;
        }
        old::save_old_meta(&**disk, dir)?;
    }
    let meta = MetaProperties {
        version: 1,
        cluster_id: Some(request.cluster_id.clone()),
        node_id: Some(request.node),
        directory_id: Some(id),
    };
    let path = dir.join(meta_properties::FILE);
    milena_disk::replace(&**disk, &path, meta.format(now).as_bytes())
        .map_err(|error| Fault::io(path.display().to_string(), error))?;
    Ok(())
}

fn write_bootstrap_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    plan: &Plan,
    migrated: &[MetadataRecord],
    now: Timestamp,
) -> Result<(), FormatError> {
    let dynamic = (plan.levels.kraft_version, plan.voters.as_ref());
    let mut builder = SnapshotBuilder::new(BOOTSTRAP_SNAPSHOT, now, dynamic, now);
    for record in plan.records.iter().chain(migrated) {
        let encoded = record
            .encode(0)
            .expect("bootstrap records have a version 0");
        builder.append(encoded, now);
    }
    let batches: Vec<Bytes> = builder.finish(now);
    let partition = metadata_partition_dir(dir);
    directories::make_durable(&**disk, &partition)?;
    // If another user's files prevent this, the node reports it at startup.
    let _ = disk.make_private(&partition);
    let mut writer = SnapshotWriter::create(Arc::clone(disk), &partition, BOOTSTRAP_SNAPSHOT)?;
    writer.append(&batches)?;
    writer.freeze()?;
    Ok(())
}
