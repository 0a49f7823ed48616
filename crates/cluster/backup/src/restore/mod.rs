//! Restores a cluster from its bucket.
//!
//! One broker receives all logs and leads every partition. The others start empty and replicate from it, which for a
//! tiered partition copies nothing. One controller receives the metadata and is the only voter. Both can be one node.

mod assignment;
mod liveness;
mod logs;
mod offsets;
mod plan;

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{Prng, Uuid};
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::LogDir;
use milena_log::meta_properties::MetaProperties;
use milena_metadata::{ConfigResource, Image};
use milena_node_dirs::recovery::{REMOTE_DELETION, RestoredQuorum};
use milena_protocol::{ConfigRecord, MetadataRecord};
use milena_tiered::RemoteStorage;

pub use plan::{PartitionPlan, Plan, Source};

use crate::Error;

const READ_ONLY: &str = "remote.storage.read.only";

/// What the operator has chosen.
#[derive(Clone, Debug)]
pub struct Target {
    /// The brokers of the new cluster. The first one receives the logs.
    pub brokers: Vec<i32>,
    /// Whether the new cluster is a copy that changes nothing in the bucket.
    pub is_read_only: bool,
}

impl Target {
    /// By default, the brokers are those of the backup and this node.
    pub fn new(
        plan: &Plan,
        config: &NodeConfig,
        brokers: Option<Vec<i32>>,
        is_read_only: bool,
    ) -> Result<Target, Error> {
        let node = config.node_id().0;
        let brokers = match brokers {
            Some(brokers) => brokers,
            None if config.is_broker() && config.is_controller() => {
                let others = plan.image.cluster.brokers.keys().filter(|id| **id != node);
                [node].into_iter().chain(others.copied()).collect()
            }
            None => {
                return refuse(
                    "with separate controllers, run this on one controller and one broker, both with the same --brokers",
                );
            }
        };
        let is_repeated = |(at, id)| brokers[..at].contains(id);
        if brokers.is_empty()
            || brokers.iter().any(|id| *id < 0)
            || brokers.iter().enumerate().any(is_repeated)
        {
            return refuse("--brokers must list different node ids");
        }
        if config.is_broker() && brokers[0] != node {
            return refuse(format!(
                "the first of --brokers receives the logs, so it must be this node ({node})"
            ));
        }
        if !config.is_broker() && brokers.contains(&node) {
            return refuse(format!(
                "node {node} is in --brokers, but it has no broker role"
            ));
        }
        Ok(Target {
            brokers,
            is_read_only,
        })
    }

    /// A copy gets another id, so that its nodes can never join the original. Each run derives the same one.
    pub fn cluster_id(&self, plan: &Plan) -> String {
        if !self.is_read_only {
            return plan.cluster_id.clone();
        }
        let seed = plan.cluster_id.bytes().fold(0, |seed: u64, byte| {
            Prng::new(seed ^ u64::from(byte)).next_u64()
        });
        Uuid::random(&mut Prng::new(seed)).to_string()
    }
}

fn refuse<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Refused(why.into()))
}

/// Writes this node's part of the restored cluster to its empty directories. They are formatted last, so a node never
/// starts from an interrupted restore.
pub async fn restore(
    storage: &RemoteStorage,
    plan: &Plan,
    target: &Target,
    disk: Arc<dyn Disk>,
    config: &NodeConfig,
) -> Result<(), Error> {
    let mut prng = Prng::new(seed(storage));
    let mut dirs = lock_empty_dirs(&disk, config)?;
    let ids: Vec<Uuid> = dirs.iter().map(|_| Uuid::random(&mut prng)).collect();
    let metadata_dir = dirs
        .iter()
        .position(|dir| dir.path() == config.metadata_log_dir());
    let quorum = metadata_dir.filter(|_| config.is_controller());
    let quorum = quorum.map(|at| RestoredQuorum::new(config, &plan.image, ids[at]));
    let quorum = quorum
        .transpose()
        .map_err(|why| Error::Refused(why.to_string()))?;
    if !target.is_read_only {
        liveness::require_stopped(storage, plan).await?;
    }
    if config.is_broker() {
        let log_dirs = &dirs[..config.log_dirs().len()];
        logs::write_all(storage, plan, &disk, log_dirs).await?;
        for dir in log_dirs {
            dir.write_clean_shutdown(assignment::BROKER_EPOCH)
                .map_err(Error::local)?;
        }
    }
    let now = storage.runtime().now().wall;
    if let Some(quorum) = quorum {
        let mut image = assignment::assign(plan, &target.brokers)?;
        protect_bucket(&mut image, target.is_read_only)?;
        quorum
            .write(disk, image, target.brokers[0], now)
            .map_err(Error::local)?;
    }
    for (dir, id) in dirs.iter_mut().zip(ids) {
        let meta = MetaProperties {
            version: 1,
            cluster_id: Some(target.cluster_id(plan)),
            node_id: Some(config.node_id()),
            directory_id: Some(id),
        };
        dir.write_meta(meta, now).map_err(Error::local)?;
    }
    Ok(())
}

/// Disables deletions, and for a copy all writes. The values of single brokers would override these, so they are
/// removed. Writes are never enabled here, because that would override a properties file that disables them.
fn protect_bucket(image: &mut Image, is_read_only: bool) -> Result<(), Error> {
    let record = |broker: &str, key: &'static str, value: Option<&'static str>| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ConfigResource::BROKER,
            resource_name: broker.to_owned().into(),
            name: key.into(),
            value: value.map(Into::into),
        })
    };
    let mut records = Vec::new();
    for (resource, _) in image.configs.iter() {
        if resource.kind == ConfigResource::BROKER {
            records
                .extend([REMOTE_DELETION, READ_ONLY].map(|key| record(&resource.name, key, None)));
        }
    }
    records.push(record("", REMOTE_DELETION, Some("false")));
    if is_read_only {
        records.push(record("", READ_ONLY, Some("true")));
    }
    for record in &records {
        image.replay(record).map_err(Error::local)?;
    }
    Ok(())
}

fn seed(storage: &RemoteStorage) -> u64 {
    let mut bytes = [0; 8];
    storage.runtime().fill_random(&mut bytes);
    u64::from_be_bytes(bytes)
}

/// The log directories in their configured order, and then the metadata directory if it is another one.
fn lock_empty_dirs(disk: &Arc<dyn Disk>, config: &NodeConfig) -> Result<Vec<LogDir>, Error> {
    let mut paths: Vec<PathBuf> = config.log_dirs().to_vec();
    if !paths.iter().any(|path| path == config.metadata_log_dir()) {
        paths.push(config.metadata_log_dir().to_owned());
    }
    let lock = |path: &PathBuf| {
        let dir = LogDir::lock(disk.clone(), path).map_err(Error::local)?;
        let entries = disk.list(path).map_err(Error::local)?;
        match entries
            .iter()
            .find(|entry| ![".lock", "lost+found"].contains(&&*entry.name))
        {
            Some(entry) => refuse(format!(
                "{} contains {}, but a restore needs empty, unformatted directories",
                path.display(),
                entry.name
            )),
            None => Ok(dir),
        }
    };
    paths.iter().map(lock).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The dynamic configs that are restored if broker 1 had values of its own.
    fn restored(is_read_only: bool) -> Vec<(String, &'static str, String)> {
        let mut image = Image::default();
        for (key, value) in [(READ_ONLY, "false"), (REMOTE_DELETION, "true")] {
            let record = MetadataRecord::Config(ConfigRecord {
                resource_type: ConfigResource::BROKER,
                resource_name: "1".into(),
                name: key.into(),
                value: Some(value.into()),
            });
            image.replay(&record).unwrap();
        }
        protect_bucket(&mut image, is_read_only).unwrap();
        let mut found = Vec::new();
        for (resource, _) in image.configs.iter() {
            for key in [REMOTE_DELETION, READ_ONLY] {
                let value = image.configs.value(resource, key);
                found
                    .extend(value.map(|value| (resource.name.to_string(), key, value.to_string())));
            }
        }
        found
    }

    #[test]
    fn no_restored_config_allows_a_write_or_a_deletion() {
        let default = |key, value: &str| (String::new(), key, value.to_owned());
        assert_eq!(
            restored(true),
            [
                default(REMOTE_DELETION, "false"),
                default(READ_ONLY, "true")
            ]
        );
        assert_eq!(restored(false), [default(REMOTE_DELETION, "false")]);
    }
}
