//! Migrates the directories of a ZooKeeper-mode broker. Until the migrated cluster runs, their logs are
//! unchanged, and a rollback only has to remove the files that the migration has added.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{BrokerId, Now, Prng};
use milena_config::NodeConfig;
use milena_disk::DirLock;
use milena_log::meta_properties;
use milena_node_dirs::format::{OLD_META, OldBroker};
use milena_node_dirs::metadata_log::metadata_partition_dir;
use milena_raft::QUORUM_STATE_FILE;
use milena_zookeeper::Tree;
use tracing::{info, warn};

use super::entry::{Addresses, Member, MembershipError, NewNode, read_cluster};
use super::rollback::{forget_written_metadata, record_conversion};
use super::storage::NodeStorage;
use super::takeover::{check_cluster, check_stopped, enter, preview, remove_fence};
use super::topic_ids::{forget_topic_ids, restore_topic_ids};
use crate::convert::{MigratedMetadata, Options};
use crate::error::StorageError;
use crate::properties::NodeSettings;

/// The lock file of an old broker's log directory.
const LOCK: &str = ".lock";

impl NodeStorage {
    /// Migrates the old cluster, or joins it if another node has already done so.
    pub(super) fn take_over(
        &mut self,
        tree: &mut dyn Tree,
        cluster_id: String,
        node: BrokerId,
        prng: &mut Prng,
        now: Now,
    ) -> Result<(Member, Addresses), MembershipError> {
        self.check_id(node)?;
        let locked = self.lock_all()?;
        let options = self.old_options(now)?;
        check_cluster(tree, &cluster_id)?;
        if read_cluster(tree)?.is_none() {
            preview(tree, &cluster_id, &options)?;
            check_stopped(tree)?;
        } else if self.start.lost_cluster_id.as_ref() == Some(&cluster_id) {
            self.check_repeatable(tree)?;
        }
        self.check_mounted(tree, &cluster_id, node, &options)?;
        // The mark lets the next attempt delete the metadata log. A member that only adds an old directory must keep it.
        if !self.has_joined_quorum()? {
            self.local_state.founding = Some(cluster_id.clone());
        }
        self.persist()?;
        let mut new_node = NewNode {
            running: self.running(),
            cluster_id: cluster_id.clone(),
            node: Some(node),
            reserved_id_max: self.start.reserved_id_max,
            lost_cluster_id: self.start.lost_cluster_id.clone(),
            replaces_stopped: false,
            advertised: None,
            probe: self.probe.clone(),
        };
        let join_result = enter(tree, &mut new_node, now.wall.0)?;
        let mut old = OldBroker::default();
        let mut migrated = None;
        if join_result.is_founder {
            // After a change of the metadata directory, an earlier attempt's directories are recognized only now.
            self.undo_unless_resumable(tree)?;
            forget_written_metadata(tree)?;
            forget_topic_ids(tree)?;
            let metadata = Arc::new(self.read_fenced_tree(tree, &join_result.member, &options)?);
            old.metadata = Some(metadata.clone());
            migrated = Some(metadata);
        }
        self.migrated = migrated;
        record_conversion(tree, node)?;
        restore_topic_ids(tree, &*self.disk, &self.load_ensemble()?, node)?;
        self.format(&join_result, Some(old), prng, now)?;
        drop(locked);
        self.complete_entry(tree, join_result.member, now)
    }

    /// Reads the metadata to migrate. If it cannot be migrated, the old brokers may run again.
    fn read_fenced_tree(
        &self,
        tree: &mut dyn Tree,
        founder: &Member,
        options: &Options,
    ) -> Result<MigratedMetadata, MembershipError> {
        let cluster_id = &founder.cluster_id;
        // An old broker may have started before the fence was in place.
        check_stopped(tree)?;
        let metadata = preview(tree, cluster_id, options);
        if matches!(metadata, Err(MembershipError::Rejected(_))) {
            remove_fence(tree)?;
        }
        let metadata = metadata?;
        info!(
            "found an Apache Kafka cluster (id {cluster_id}, {}) in {}; taking it over",
            metadata.size(),
            self.start.connect
        );
        if let Some(missing) = self.missing_replicas(&metadata, founder.node) {
            warn!("{missing}, so they begin without records. Check log.dirs");
        }
        Ok(metadata)
    }

    /// Locks the directories, because an old broker that lost its ZooKeeper session may still be using them.
    fn lock_all(&self) -> Result<Vec<Box<dyn DirLock>>, MembershipError> {
        let locked = self.dirs.iter().filter(|dir| self.exists(dir));
        let locked = locked.map(|dir| {
            self.disk
                .lock(&dir.join(LOCK))
                .map_err(|error| match error.kind() {
                    std::io::ErrorKind::WouldBlock => MembershipError::Retriable(format!(
                        "{} is in use by another process: stop the old broker",
                        dir.display()
                    )),
                    _ => MembershipError::Storage(StorageError::Lock {
                        dir: dir.clone(),
                        source: error,
                    }),
                })
        });
        locked.collect()
    }

    pub(super) fn has_joined_quorum(&self) -> Result<bool, StorageError> {
        let state = metadata_partition_dir(&self.metadata_dir).join(QUORUM_STATE_FILE);
        Ok(self.disk.stat(&state)?.is_some())
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.disk.stat(path).is_ok_and(|stat| stat.is_some())
    }

    /// The migration options from the old broker's properties file.
    fn old_options(&self, now: Now) -> Result<Options, StorageError> {
        let properties = self.start.node_properties(&NodeSettings::default());
        let (config, _) = NodeConfig::from_properties(&properties)?;
        let secrets = self.start.password_secrets.clone();
        Ok(Options::new(&config, secrets, now.wall))
    }

    /// The old directories that were converted for a cluster in which this node has not served yet.
    pub(super) fn dirs_in_migration(&self) -> Vec<PathBuf> {
        if self.local_state.founding.is_none() {
            return Vec::new();
        }
        let is_converted = |dir: &&PathBuf| self.exists(&dir.join(OLD_META));
        self.dirs.iter().filter(is_converted).cloned().collect()
    }

    /// Whether the migration has formatted a metadata directory that the old broker did not have.
    fn has_new_metadata_dir(&self) -> Result<bool, StorageError> {
        let formatted = self.load_ensemble()?.formatted;
        let is_formatted = formatted
            .iter()
            .any(|(dir, meta)| *dir == self.metadata_dir && meta.version != 0);
        Ok(is_formatted && !self.exists(&self.metadata_dir.join(OLD_META)))
    }

    /// Refuses a node without old directories if another node has repeated the migration that it began. Its metadata
    /// directory may still name it as the only voter, so it would lead a second cluster with the same id.
    pub(super) fn check_no_replaced_migration(
        &self,
        tree: &mut dyn Tree,
    ) -> Result<(), MembershipError> {
        if let Some(id) = &self.local_state.founding
            && let Some((cluster, _)) = read_cluster(tree)?
            && cluster.id == *id
            && cluster.founder != self.local_state.identity
        {
            return Err(MembershipError::Rejected(format!(
                "this node began to migrate cluster {id}, but its old directories are missing. Mount them, and check \
                 log.dirs. If they are lost, empty {}",
                self.metadata_dir.display()
            )));
        }
        Ok(())
    }

    /// Handles a previous process that formatted old directories but crashed before the cluster ran. They are rolled
    /// back if this node's bootstrap metadata is missing, or invalid because another node has migrated the cluster since.
    pub(super) fn undo_unless_resumable(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        let migrated_dirs = self.dirs_in_migration();
        if migrated_dirs.is_empty() {
            return Ok(());
        }
        let metadata_log = metadata_partition_dir(&self.metadata_dir);
        if let Some((cluster, _)) = read_cluster(tree)? {
            let is_founder = cluster.founder == self.local_state.identity;
            let is_complete = !cluster.state.awaits_founder();
            if is_founder && (is_complete || self.exists(&metadata_log)) {
                return Ok(());
            }
            if is_complete && self.stored_ids()? == Some((cluster.id, cluster.founder_id)) {
                let dir = self.metadata_dir.clone();
                return Err(StorageError::AbandonedMetadataDir { dir }.into());
            }
        }
        let has_new_metadata_dir = self.has_new_metadata_dir()?;
        let undo = || -> std::io::Result<()> {
            if self.exists(&metadata_log) {
                self.disk.remove_dir_all(&metadata_log)?;
            }
            if has_new_metadata_dir {
                // Otherwise the next attempt would skip the directory, and write no bootstrap metadata.
                let meta = self.metadata_dir.join(meta_properties::FILE);
                self.disk.remove_file(&meta)?;
                self.disk.sync_dir(&self.metadata_dir)?;
            }
            for dir in &migrated_dirs {
                let old = dir.join(OLD_META);
                let current = dir.join(meta_properties::FILE);
                self.disk.rename(&old, &current)?;
                self.disk.sync_dir(dir)?;
            }
            Ok(())
        };
        Ok(undo().map_err(StorageError::Io)?)
    }
}
