//! `kafka-storage back-to-zookeeper`: rolls the log directories of a stopped node back to ZooKeeper mode.

use std::io::ErrorKind;
use std::path::Path;

use milena_base::{BrokerId, Offset};
use milena_cli::output::out;
use milena_cli::settings;
use milena_config::{NodeConfig, keys};
use milena_disk::{DirLock, Disk, OsDisk};
use milena_log::names::DirectoryKind;
use milena_metadata::{ConfigResource, Image, Loader};
use milena_node_dirs::format::{Ensemble, FormatRequest, OLD_META, Unfinished};
use milena_node_dirs::metadata_log::{bootstrap_records, check_snapshot, metadata_partition_dir};
use milena_protocol::{ConfigRecord, MetadataRecord, Str};
use milena_zk_migration::{
    DirState, FindOldCluster, NodeSettings, ZooKeeperStart, is_entering_cluster, roll_back_dirs,
    unfinished,
};

use crate::commands::storage;
use crate::shared::metadata_files::replay;
use crate::shared::zookeeper;

const MIN_ISR: &str = keys::MIN_INSYNC_REPLICAS.name();

pub(crate) fn run(path: &str, is_last: bool, find: FindOldCluster) -> Result<i32, String> {
    let properties = settings::load(Path::new(path))?;
    let configured =
        ZooKeeperStart::from_zookeeper_keys(&properties).map_err(|error| error.to_string())?;
    let Some((start, _)) = configured else {
        return Err(format!("{path} does not set zookeeper.connect"));
    };
    let config = NodeConfig::from_properties(&start.node_properties(&NodeSettings::default()));
    let (config, _) = config.map_err(|error| error.to_string())?;
    let _owners = crate::shared::ownership::OwnershipGuard::new(&config);
    let mut request = FormatRequest::new(&config, "");
    let dirs = request.directories();
    let _locks = dirs
        .iter()
        .map(|dir| lock(dir))
        .collect::<Result<Vec<_>, _>>()?;
    let node =
        storage::known_node(&request)?.ok_or("the log directories do not belong to any node")?;
    request.node = node;
    let ensemble = Ensemble::load(&OsDisk, &dirs).map_err(|fault| fault.to_string())?;
    let (state, image) = inspect(&ensemble, &request.metadata_dir, node, &config)?;
    reject_strays(&ensemble)?;
    if state == DirState::Used
        && let Some(dir) = ensemble.empty.first()
    {
        return Err(format!(
            "{} has no meta.properties: mount its disk, or remove it from log.dirs if it is lost",
            dir.display()
        ));
    }

    let mut cluster = zookeeper::connect(find, start, "Check zookeeper.connect")?;
    let is_fenced = cluster.write_final_metadata(&request, image.as_ref(), state, &|reason| {
        out(format_args!("Waiting: {reason}\n"))
    })?;
    if state == DirState::Used {
        cluster.save_topic_ids(&ensemble, node)?;
    }
    let is_untouched = state == DirState::Unused
        && has_only_old_dirs(&ensemble)
        && !metadata_partition_dir(&request.metadata_dir).exists();
    if is_fenced || !is_untouched {
        roll_back_dirs(&OsDisk, &ensemble, &request.metadata_dir)
            .map_err(|fault| fault.to_string())?;
    }

    let remaining = cluster.record_rollback(node, is_last)?;
    out(format_args!(
        "The log directories were restored for ZooKeeper-mode broker {node}.\n"
    ));
    out(if remaining.is_empty() {
        "The rollback is complete: start all ZooKeeper-mode brokers.\n".to_owned()
    } else {
        let remaining: Vec<String> = remaining.iter().map(ToString::to_string).collect();
        format!(
            "Run the same command on nodes {} before you start any ZooKeeper-mode broker. Use --last to skip \
                 nodes that are permanently lost.\n",
            remaining.join(", ")
        )
    });
    if let Some(image) = image.filter(|_| remaining.is_empty()) {
        warn_about_defaults(&image);
    }
    Ok(0)
}

fn lock(dir: &Path) -> Result<Box<dyn DirLock>, String> {
    OsDisk
        .lock(&dir.join(".lock"))
        .map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => format!("{} is in use: stop the node first", dir.display()),
            _ => format!("cannot lock {}: {error}", dir.display()),
        })
}

fn has_only_old_dirs(ensemble: &Ensemble) -> bool {
    ensemble.formatted.iter().all(|(_, meta)| meta.version == 0)
}

/// The state of the directories, and the metadata to write to ZooKeeper. That is `None` if the node never had metadata,
/// or an earlier run already wrote it. `dir` is the metadata directory.
fn inspect(
    ensemble: &Ensemble,
    dir: &Path,
    node: BrokerId,
    config: &NodeConfig,
) -> Result<(DirState, Option<Image>), String> {
    let mut formatted = ensemble.formatted.iter();
    if formatted.any(|(dir, _)| Unfinished::Rollback.is_marked(&OsDisk, dir)) {
        return Ok((DirState::PartlyRestored, None));
    }
    if has_only_old_dirs(ensemble) {
        return Ok((DirState::Unused, None));
    }

    let log = metadata_partition_dir(dir);
    if !log.exists() {
        if is_entering_cluster(&OsDisk, dir).map_err(|error| error.to_string())? {
            return Ok((DirState::Unused, None));
        }
        // A node that is only a broker has no metadata log before its first start, but it may also have lost that log.
        if ensemble.empty.is_empty() {
            return Ok((DirState::Used, None));
        }
    }

    let image = last_metadata(&log)?;
    // A broker opens its logs only after its own registration has reached its metadata log.
    // A controller without old directories has no registration, but its metadata log may be the cluster's last copy.
    let was_converted = ensemble
        .formatted
        .iter()
        .any(|(dir, _)| dir.join(OLD_META).exists());
    let has_served = image.cluster.broker(node).is_some()
        || (!was_converted && !image.cluster.brokers.is_empty());
    let state = if has_served {
        DirState::Used
    } else {
        DirState::Unused
    };
    Ok((state, metadata_to_write(image, dir, config)?))
}

/// `image` is the content of the metadata log.
fn metadata_to_write(
    mut image: Image,
    dir: &Path,
    config: &NodeConfig,
) -> Result<Option<Image>, String> {
    let has_cluster_run = !image.cluster.brokers.is_empty();
    if !has_cluster_run {
        image = first_metadata(dir)?;
    }
    match (unfinished::is_unfinished(&image), has_cluster_run) {
        (true, _) => remove_copied_min_isr(&mut image, config).map(|()| Some(image)),
        (false, false) => Ok(None),
        (false, true) => Err("cannot roll back: the cluster was not migrated from ZooKeeper, or the migration has been finalized".into()),
    }
}

/// The metadata that the directories were formatted with.
fn first_metadata(dir: &Path) -> Result<Image, String> {
    let mut image = Image::default();
    for bytes in bootstrap_records(&OsDisk, dir).map_err(|fault| fault.to_string())? {
        let record = MetadataRecord::decode(&bytes).map_err(|error| error.to_string())?;
        image.replay(&record).map_err(|error| error.to_string())?;
    }
    Ok(image)
}

/// Fails if there are stray directories, because only the operator may decide to discard their records.
fn reject_strays(ensemble: &Ensemble) -> Result<(), String> {
    let strays = ensemble.partitions(&OsDisk, DirectoryKind::Stray);
    match strays.map_err(|fault| fault.to_string())?.first() {
        None => Ok(()),
        Some(first) => Err(format!(
            "old brokers do not start beside folders whose names end in -stray, such as {}: move them out of the log directories \
             first, and keep them if they may hold the only copy of a topic",
            first.path.display()
        )),
    }
}

/// Removes the cluster-wide `min.insync.replicas` that the controller copies from its properties file when eligible
/// leader replicas are enabled. ZooKeeper-mode brokers read the value from the file.
fn remove_copied_min_isr(image: &mut Image, config: &NodeConfig) -> Result<(), String> {
    let resource = ConfigResource::default_broker();
    let written = image.configs.value(&resource, MIN_ISR);
    let is_copied =
        written.is_some_and(|value| **value == config.get(keys::MIN_INSYNC_REPLICAS).to_string());
    if is_copied {
        let record = ConfigRecord {
            resource_type: ConfigResource::BROKER,
            resource_name: Str::EMPTY,
            name: Str::from_static(MIN_ISR),
            value: None,
        };
        let replayed = image.replay(&record.into());
        replayed.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Warns about cluster-wide defaults: Apache Kafka 1.0 mistakes their znode for a broker's and exits.
fn warn_about_defaults(image: &Image) {
    let values = image.configs.get(&ConfigResource::default_broker());
    let keys = values.keys().map(|key| &**key);
    let keys: Vec<&str> = keys.filter(|key| *key != unfinished::KEY).collect();
    if !keys.is_empty() {
        out(format_args!(
            "Apache Kafka 1.0 brokers do not start if cluster-wide dynamic defaults are set ({}). For that version, \
             delete /config/brokers/<default> in ZooKeeper first.\n",
            keys.join(", ")
        ));
    }
}

/// The node's metadata at shutdown: the latest snapshot plus the log after it. The records of the bootstrap snapshot
/// are also in the log.
fn last_metadata(dir: &Path) -> Result<Image, String> {
    let entries = std::fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name());
    let mut names: Vec<String> = names.flat_map(|name| name.into_string()).collect();
    names.sort();
    // A snapshot's name starts with the offset at which the log continues.
    let snapshots = names.iter().filter_map(|name| {
        let offset = name.strip_suffix(".checkpoint")?.split('-').next()?;
        Some((offset.parse().ok().filter(|offset| *offset > 0)?, name))
    });
    let mut loader = Loader::default();
    let mut end = Offset::ZERO;
    if let Some((offset, name)) = snapshots.max() {
        check_snapshot(&OsDisk, &dir.join(name)).map_err(|fault| fault.to_string())?;
        replay(&mut loader, &dir.join(name), Offset::ZERO)?;
        end = Offset(offset);
    }
    for name in names.iter().filter(|name| name.ends_with(".log")) {
        replay(&mut loader, &dir.join(name), end)?;
    }
    let mut image = loader.image().clone();
    image.provenance.offset = image.provenance.offset.max(end + -1);
    Ok(image)
}
