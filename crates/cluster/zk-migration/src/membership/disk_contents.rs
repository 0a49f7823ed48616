//! Compares an old broker's directories with ZooKeeper. A migration treats a partition that is only on the disk as
//! stray, and creates one that is only in ZooKeeper without records.

use std::collections::BTreeSet;

use milena_base::BrokerId;
use milena_disk::Disk;
use milena_log::names::DirectoryKind;
use milena_node_dirs::format::Ensemble;
use milena_protocol::MetadataRecord;
use milena_zookeeper::{Tree, nodes};

use super::entry::MembershipError;
use super::storage::NodeStorage;
use super::takeover::preview;
use crate::convert::{MigratedMetadata, Options};
use crate::error::StorageError;

/// Describes the topics on the disk that the tree lacks, if they exceed the tolerated percentage.
pub(super) fn unknown_topics(
    tree: &mut dyn Tree,
    disk: &dyn Disk,
    ensemble: &Ensemble,
    tolerated_percent: usize,
) -> Result<Option<String>, MembershipError> {
    let on_disk = ensemble.partitions(disk, DirectoryKind::Current);
    let on_disk = on_disk.map_err(StorageError::Unreadable)?;
    let on_disk = on_disk.into_iter().map(|dir| dir.partition.topic);
    // Internal topics exist in every cluster, so they prove nothing.
    let on_disk: BTreeSet<String> = on_disk.filter(|topic| !topic.starts_with("__")).collect();
    let known = BTreeSet::from_iter(tree.children(nodes::BROKER_TOPICS, false)?);
    let unknown: Vec<&String> = on_disk.difference(&known).collect();
    if unknown.len() * 100 <= on_disk.len() * tolerated_percent {
        return Ok(None);
    }
    Ok(Some(format!(
        "{} of the {} topics on this disk, for example {}",
        unknown.len(),
        on_disk.len(),
        unknown[0]
    )))
}

impl NodeStorage {
    /// Refuses to repeat a migration if the cluster that it replaces has removed any topic from the tree, or if this
    /// node has that cluster's metadata log. The log would override the new bootstrap snapshot and its voter.
    pub(super) fn check_repeatable(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        if self.has_joined_quorum()? {
            return Err(MembershipError::Rejected(format!(
                "{} still has the cluster's metadata log, so the migration cannot be repeated. Remove \
                 zookeeper.forget.cluster. If a rollback was interrupted, run `kafka-storage.sh back-to-zookeeper` \
                 again",
                self.metadata_dir.display()
            )));
        }
        match unknown_topics(tree, &*self.disk, &self.load_ensemble()?, 0)? {
            None => Ok(()),
            Some(unknown) => Err(MembershipError::Rejected(format!(
                "it lacks {unknown}, so the migration cannot be repeated. Restore ZooKeeper from a backup; if these \
                 topics were deleted, move their directories out of log.dirs"
            ))),
        }
    }

    /// Refuses an unformatted log directory while replicas are missing, because it may be a bare mount point.
    pub(super) fn check_mounted(
        &self,
        tree: &mut dyn Tree,
        cluster_id: &str,
        node: BrokerId,
        options: &Options,
    ) -> Result<(), MembershipError> {
        let mut unformatted = self.load_ensemble()?.empty.into_iter();
        let Some(dir) = unformatted.find(|dir| self.dirs.contains(dir)) else {
            return Ok(());
        };
        match self.missing_replicas(&preview(tree, cluster_id, options)?, node) {
            None => Ok(()),
            Some(missing) => Err(StorageError::Unmounted { dir, missing }.into()),
        }
    }

    /// Describes the replicas of this broker that are in none of its directories.
    pub(super) fn missing_replicas(
        &self,
        metadata: &MigratedMetadata,
        node: BrokerId,
    ) -> Option<String> {
        let mut missing = replica_names(metadata, node);
        missing.retain(|name| !self.dirs.iter().any(|dir| self.exists(&dir.join(name))));
        let example = missing.first()?;
        Some(format!(
            "{} partitions of broker {node} are in none of its directories (for example {example})",
            missing.len()
        ))
    }
}

/// The directory names of a broker's replicas. A topic's record precedes those of its partitions.
fn replica_names(metadata: &MigratedMetadata, node: BrokerId) -> Vec<String> {
    let mut names = Vec::new();
    let mut topic = "";
    for record in &metadata.records {
        match record {
            MetadataRecord::Topic(record) => topic = record.name.as_str(),
            MetadataRecord::Partition(partition) if partition.replicas.contains(&node.0) => {
                names.push(format!("{topic}-{}", partition.partition_id));
            }
            _ => {}
        }
    }
    names
}
