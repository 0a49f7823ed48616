//! Manual migration with `kafka-storage format --from-zookeeper`. The operator formats each node's directories, and the
//! nodes start with properties files that do not refer to ZooKeeper. This also works for Apache Kafka 4 nodes.

use std::sync::Arc;

use milena_base::{Now, Prng, Uuid};
use milena_disk::Disk;
use milena_node_dirs::format::{
    Ensemble, FormatRequest, Formatted, OLD_META, OldBroker, format, verify,
};
use milena_node_dirs::metadata_log::metadata_partition_dir;
use milena_zookeeper::Tree;
use milena_zookeeper::nodes::{Running, State};

use super::entry::{
    Member, MembershipError, TRIES_MAX, contention_error, read_cluster, unfinished_migration,
};
use super::rollback::record_conversion;
use super::takeover::{check_stopped, cluster_id_of, preview};
use crate::convert::{self, MigratedMetadata, Options};
use crate::error::StorageError;

/// Reads the old cluster's id from the directories, or from ZooKeeper if all are new, as on a dedicated controller.
pub fn cluster_id(
    tree: &mut dyn Tree,
    disk: &dyn Disk,
    request: &FormatRequest,
) -> Result<String, MembershipError> {
    let ensemble =
        Ensemble::load(disk, &request.directories()).map_err(StorageError::Unreadable)?;
    verify(&ensemble, None, Some(request.node)).map_err(StorageError::Inconsistent)?;
    cluster_id_of(tree, disk, &ensemble)
}

/// Formats one node's directories. The first node fences the old brokers; the others derive the same records.
pub fn format_manually(
    tree: &mut dyn Tree,
    disk: &Arc<dyn Disk>,
    mut request: FormatRequest,
    options: &Options,
    prng: &mut Prng,
    now: Now,
) -> Result<(Arc<MigratedMetadata>, Formatted), MembershipError> {
    request.cluster_id = cluster_id(tree, &**disk, &request)?;
    preview(tree, &request.cluster_id, options)?;
    fence(tree, &request, prng, now)?;
    check_metadata_dir(&**disk, &request)?;
    check_stopped(tree)?;
    let migrated = Arc::new(preview(tree, &request.cluster_id, options)?);
    let chosen = std::mem::take(&mut request.features);
    let mut features = convert::features();
    features.retain(|(name, _)| chosen.iter().all(|(chosen_name, _)| chosen_name != name));
    request.features = [features, chosen].concat();
    request.old = Some(OldBroker {
        metadata: Some(migrated.clone()),
        writes_topic_ids: true,
    });
    let ensemble =
        Ensemble::load(&**disk, &request.directories()).map_err(StorageError::Unreadable)?;
    if ensemble.formatted.iter().any(|(_, meta)| meta.version == 0) {
        record_conversion(tree, request.node)?;
    }
    let formatted = format(disk, &request, prng, now.wall).map_err(StorageError::Format)?;
    Ok((migrated, formatted))
}

/// Refuses a controller's metadata directory that an earlier attempt converted as a plain log directory. With
/// `--ignore-formatted`, it would be skipped, and the controller would start without the old cluster's metadata.
fn check_metadata_dir(disk: &dyn Disk, request: &FormatRequest) -> Result<(), StorageError> {
    let dir = &request.metadata_dir;
    let formatted = Ensemble::load(disk, std::slice::from_ref(dir))?.formatted;
    let is_converted = formatted.iter().any(|(_, meta)| meta.version != 0)
        && disk.stat(&dir.join(OLD_META))?.is_some();
    if request.is_controller && is_converted && disk.stat(&metadata_partition_dir(dir))?.is_none() {
        return Err(StorageError::MetadataDirChanged);
    }
    Ok(())
}

fn fence(
    tree: &mut dyn Tree,
    request: &FormatRequest,
    prng: &mut Prng,
    now: Now,
) -> Result<(), MembershipError> {
    let member = Member {
        cluster_id: request.cluster_id.clone(),
        node: request.node,
        running: Running {
            identity: Uuid::random(prng),
            host: String::new(),
            port: 0,
        },
    };
    for _ in 0..TRIES_MAX {
        match read_cluster(tree)? {
            None => check_stopped(tree)?,
            Some((cluster, _)) if cluster.state == State::Formatted => return Ok(()),
            Some((cluster, _)) if cluster.state == State::Migrating => {
                return Err(MembershipError::Rejected(unfinished_migration(&cluster)));
            }
            Some((cluster, _)) => {
                return Err(MembershipError::Rejected(format!(
                    "a Milena node has already migrated cluster {} automatically. Start this node with its old \
                     properties file to join it",
                    cluster.id
                )));
            }
        }
        if member.establish(tree, State::Formatted, None, now.wall.0)? {
            return Ok(());
        }
    }
    Err(contention_error())
}
