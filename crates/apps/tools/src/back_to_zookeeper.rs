//! `kafka-storage back-to-zookeeper`: the directories of a stopped node become those of its old broker again.

use std::path::Path;

use milena_base::Offset;
use milena_config::NodeConfig;
use milena_config::zookeeper::{Place, ZooKeeperStart};
use milena_disk::{Disk, OsDisk};
use milena_log::names::DirectoryKind;
use milena_metadata::{ConfigResource, Image, Loader};
use milena_node_dirs::format::{Ensemble, give_back};
use milena_node_dirs::metadata_log::{bootstrap_records, metadata_partition_dir};
use milena_node_dirs::old_cluster::FindOldCluster;
use milena_node_dirs::takeover::unfinished;
use milena_protocol::{ConfigRecord, MetadataRecord, Str};

use crate::metadata_shell::replay;
use crate::say::out;
use crate::settings;
use crate::storage;
use crate::subcommands::Parsed;

const MIN_ISR: &str = "min.insync.replicas";

pub(crate) fn run(parsed: &Parsed, find: FindOldCluster) -> Result<i32, String> {
    let path = parsed.value("config").unwrap_or_default();
    let properties = settings::load(Path::new(path))?;
    let named = ZooKeeperStart::named(&properties).map_err(|error| error.to_string())?;
    let Some((start, _)) = named else {
        return Err(format!("{path} lacks the key zookeeper.connect"));
    };
    let config = NodeConfig::from_properties(&start.node_properties(&Place::default()));
    let (config, _) = config.map_err(|error| error.to_string())?;
    let mut request = storage::request(parsed, &config)?;
    let dirs = request.directories();
    let locks = dirs.iter().map(|dir| {
        let locked = OsDisk.lock(&dir.join(".lock"));
        locked.map_err(|_| format!("{} is in use: stop the node first", dir.display()))
    });
    let _locks = locks.collect::<Result<Vec<_>, _>>()?;
    let node = storage::known_node(&request)?.ok_or("the directories belong to no node")?;
    request.node = node;
    let ensemble = Ensemble::load(&OsDisk, &dirs).map_err(|fault| fault.to_string())?;
    let image = metadata_to_tell(&ensemble, &request.metadata_dir, &config)?;
    refuse_strays(&ensemble)?;
    let mut cluster = find(start)?;
    cluster.tell_last(&request, image.as_ref(), &|why| {
        out(format_args!("Waiting: {why}\n"))
    })?;
    give_back(&OsDisk, &ensemble, &request.metadata_dir).map_err(|fault| fault.to_string())?;
    let left = cluster.note_returned(node.0, parsed.has("last"))?;
    out(format_args!(
        "The directories are those of the old broker {node} again.\n"
    ));
    out(match left.is_empty() {
        true => "ZooKeeper is the old brokers' again: start them all.\n".to_owned(),
        false => {
            let left: Vec<String> = left.iter().map(i32::to_string).collect();
            format!(
                "Do the same on the nodes {}, before any old broker starts. Nodes that are lost for good are passed over by --last.\n",
                left.join(", ")
            )
        }
    });
    if let Some(image) = image.filter(|_| left.is_empty()) {
        tell_defaults(&image);
    }
    Ok(0)
}

/// `None` where the node has never had metadata, or an earlier run has told it.
fn metadata_to_tell(
    ensemble: &Ensemble,
    dir: &Path,
    config: &NodeConfig,
) -> Result<Option<Image>, String> {
    if ensemble.formatted.iter().all(|(_, meta)| meta.version == 0) {
        return Ok(None);
    }
    let mut image = last_metadata(&metadata_partition_dir(dir))?;
    let has_served = !image.cluster.brokers.is_empty();
    if !has_served {
        image = first_metadata(dir)?;
    }
    match (unfinished::is_unfinished(&image), has_served) {
        (true, _) => forget_own_default(&mut image, config).map(|()| Some(image)),
        (false, false) => Ok(None),
        (false, true) => Err("the cluster was not taken over from ZooKeeper, or that is final: old brokers can't read all of it".into()),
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

/// Only the operator may decide that their records are of no use.
fn refuse_strays(ensemble: &Ensemble) -> Result<(), String> {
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

/// With eligible leader replicas the controller writes the file's own `min.insync.replicas` down for all brokers. Old brokers read the file.
fn forget_own_default(image: &mut Image, config: &NodeConfig) -> Result<(), String> {
    let all = ConfigResource::default_broker();
    let written = image.configs.value(&all, MIN_ISR);
    let is_own = written.is_some_and(|value| **value == config.int(MIN_ISR).to_string());
    if is_own {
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

/// Apache Kafka 1.0 takes the node of all brokers' defaults for a broker's, and ends.
fn tell_defaults(image: &Image) {
    let values = image.configs.get(&ConfigResource::default_broker());
    let keys = values.keys().map(|key| &**key);
    let keys: Vec<&str> = keys.filter(|key| *key != unfinished::KEY).collect();
    if !keys.is_empty() {
        out(format_args!(
            "Brokers of Apache Kafka 1.0 do not start while there are dynamic defaults for all brokers ({}): for them, delete \
             /config/brokers/<default> in ZooKeeper first.\n",
            keys.join(", ")
        ));
    }
}

/// The metadata as this node had it when it stopped: the newest snapshot, and the log behind it. Of the snapshot with which a cluster
/// begins, the log has all records, too.
fn last_metadata(dir: &Path) -> Result<Image, String> {
    let entries = std::fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name());
    let mut names: Vec<String> = names.flat_map(|name| name.into_string()).collect();
    names.sort();
    // The name begins with the offset at which the log goes on.
    let ends = names.iter().filter_map(|name| {
        let offset = name.strip_suffix(".checkpoint")?.split('-').next()?;
        Some((offset.parse().ok().filter(|offset| *offset > 0)?, name))
    });
    let mut loader = Loader::default();
    let mut end = Offset::ZERO;
    if let Some((offset, name)) = ends.max() {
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
