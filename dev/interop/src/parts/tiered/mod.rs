//! Tests tiered storage against Apache Kafka with Aiven's plugin and its filesystem backend. Both implementations use
//! the same properties, with compression and encryption.

mod mixed;
pub mod restore;
pub mod stores;
mod topic;

use std::fs;
use std::path::{Path, PathBuf};

use super::java;
use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Vendor};
use topic::Topic;

use Vendor::{Kafka, Milena};

/// The last release that has all the classes that the plugin needs.
const RELEASE: &str = "4.3.1";
const NODE: u16 = 1;

/// Shortens the intervals. With one metadata partition, every broker reads every metadata record.
const FAST: &str = "\
log.initial.task.delay.ms=0
log.retention.check.interval.ms=300
log.segment.delete.delay.ms=100
remote.log.manager.task.interval.ms=300
rlmm.config.remote.log.metadata.topic.num.partitions=1
rlmm.config.remote.log.metadata.topic.min.isr=1
";

/// Swaps a node from Apache Kafka to Milena and back, on the same directories and the same bucket.
// Sees: remote.log.storage.system.enable
pub fn run() -> Result<(), String> {
    let bucket = milena_testkit::temp_dir();
    let mut cluster = plugin_cluster(&[(NODE, Kafka, Roles::Both)], bucket.path())?;
    let mut topic = Topic::new("swapped", NODE);
    for vendor in [Kafka, Milena, Kafka] {
        cluster.set_vendor(NODE, vendor);
        cluster.launch(NODE)?;
        cluster.wait_alive(NODE, &[NODE])?;
        let result = upload_and_read(&cluster, &mut topic, bucket.path());
        result.map_err(|reason| cluster.report(&format!("{vendor:?}: {reason}")))?;
        println!(
            "  {vendor:?} uploaded its records and read all {} from the bucket",
            topic.values.len()
        );
        cluster.end(NODE, End::Clean)?;
    }
    Ok(())
}

pub fn run_long() -> Result<(), String> {
    mixed::run()?;
    restore::run()?;
    stores::run()
}

fn upload_and_read(cluster: &Cluster, topic: &mut Topic, bucket: &Path) -> Result<(), String> {
    if topic.values.is_empty() {
        topic.create(cluster, "1")?;
    }
    let before = manifests(bucket, topic)?.len();
    topic.append_and_read(cluster)?;
    let manifests = manifests(bucket, topic)?;
    if manifests.len() <= before {
        return Err("the bucket has no new manifest".to_owned());
    }
    for path in manifests {
        let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let manifest: serde_json::Value = serde_json::from_str(&text).map_err(|e| e.to_string())?;
        if manifest["compression"] != true || !manifest["encryption"].is_object() {
            return Err(format!("a segment is not compressed and encrypted: {text}"));
        }
    }
    Ok(())
}

/// Returns formatted nodes with the properties of the plugin. Every broker has a replica of the metadata topic.
fn plugin_cluster(nodes: &[(u16, Vendor, Roles)], bucket: &Path) -> Result<Cluster, String> {
    let plugin = java::script(&[RELEASE, "plugin"])?;
    let keys = java::root().join("crates/storage/tiered/testdata");
    let (plugin, keys, bucket) = (plugin.trim(), keys.display(), bucket.display());
    let brokers = nodes
        .iter()
        .filter(|node| node.2 != Roles::Controller)
        .count();
    let properties = format!(
        "{FAST}\
        remote.log.storage.system.enable=true\n\
        remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager\n\
        remote.log.storage.manager.class.path={plugin}\n\
        remote.log.metadata.manager.listener.name=PLAINTEXT\n\
        rlmm.config.remote.log.metadata.topic.replication.factor={brokers}\n\
        rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage\n\
        rsm.config.storage.root={bucket}\n\
        rsm.config.key.prefix=kafka/\n\
        rsm.config.chunk.size=16384\n\
        rsm.config.custom.metadata.fields.include=REMOTE_SIZE,OBJECT_PREFIX\n\
        rsm.config.compression.enabled=true\n\
        rsm.config.encryption.enabled=true\n\
        rsm.config.encryption.key.pair.id=first\n\
        rsm.config.encryption.key.pairs=first\n\
        rsm.config.encryption.key.pairs.first.public.key.file={keys}/public.pem\n\
        rsm.config.encryption.key.pairs.first.private.key.file={keys}/private.pem\n\
        transaction.state.log.num.partitions=1\n\
        transaction.state.log.replication.factor=1\n\
        transaction.state.log.min.isr=1\n\
        broker.session.timeout.ms=18000\n\
        replica.lag.time.max.ms=30000\n"
    );
    let cluster = Cluster::new(true, nodes)
        .with_release(RELEASE)
        .with(properties);
    for (id, ..) in nodes {
        cluster.format(*id, Voters::Static)?;
    }
    Ok(cluster)
}

/// Returns the sorted entries of a directory. A missing directory has none.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let mut paths: Vec<PathBuf> = match fs::read_dir(directory) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(e) => return Err(format!("{}: {e}", directory.display())),
    };
    paths.sort();
    Ok(paths)
}

fn with_extension(mut paths: Vec<PathBuf>, extension: &str) -> Vec<PathBuf> {
    paths.retain(|path| path.extension().is_some_and(|actual| actual == extension));
    paths
}

fn objects(bucket: &Path, topic: &Topic) -> Result<Vec<PathBuf>, String> {
    let prefix = format!("{}-", topic.name);
    let is_of_topic = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with(&prefix)
    };
    let directory = entries(&bucket.join("kafka"))?
        .into_iter()
        .find(is_of_topic);
    directory.map_or(Ok(Vec::new()), |directory| entries(&directory.join("0")))
}

fn manifests(bucket: &Path, topic: &Topic) -> Result<Vec<PathBuf>, String> {
    Ok(with_extension(objects(bucket, topic)?, "rsm-manifest"))
}
