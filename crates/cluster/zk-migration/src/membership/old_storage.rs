//! Migrates the directories of a ZooKeeper-mode broker. Until the migrated cluster runs, the old broker can be
//! restarted on them at any time and finds its data unchanged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{Now, Prng};
use milena_config::NodeConfig;
use milena_disk::DirLock;
use milena_log::meta_properties;
use milena_node_dirs::format::{OLD_META, OldBroker};
use milena_node_dirs::metadata_log::metadata_partition_dir;
use milena_zookeeper::Tree;
use tracing::info;

use super::entry::{Addresses, Member, MembershipError, NewNode, read_cluster};
use super::storage::{NodeStorage, refused};
use super::takeover::{check_cluster, check_stopped, enter, give_back, look};
use crate::convert::Options;
use crate::properties::NodeSettings;

/// The lock file of an old broker's log directory.
const LOCK: &str = ".lock";

impl NodeStorage {
    /// Migrates the old cluster, or joins it if another node has already done so.
    pub(super) fn take_over(
        &mut self,
        tree: &mut dyn Tree,
        cluster_id: String,
        node: i32,
        prng: &mut Prng,
        now: Now,
    ) -> Result<(Member, Addresses), MembershipError> {
        self.check_id(node).map_err(refused)?;
        let locked = self.lock_all()?;
        let options = self.old_options(now).map_err(refused)?;
        check_cluster(tree, &cluster_id)?;
        if read_cluster(tree)?.is_none() {
            look(tree, &cluster_id, &options)?;
            check_stopped(tree)?;
        }
        self.own.founding = Some(cluster_id.clone());
        self.keep()?;
        let mut newcomer = NewNode {
            running: self.running(),
            cluster_id: cluster_id.clone(),
            node: Some(node),
            reserved_id_max: self.start.reserved_id_max,
            forget: self.start.forget.clone(),
            replaces_left: false,
        };
        let entered = enter(tree, &mut newcomer, now.wall.0)?;
        let mut old = OldBroker::default();
        let mut taken_over = None;
        if entered.is_founder {
            // An old broker may have started before the fence was in place.
            check_stopped(tree)?;
            let found = look(tree, &cluster_id, &options);
            if matches!(found, Err(MembershipError::Rejected(_))) {
                give_back(tree)?;
            }
            let found = found?;
            info!(
                "found an Apache Kafka cluster (id {cluster_id}, {}) in {}; taking it over",
                found.size(),
                self.start.connect
            );
            let found = Arc::new(found);
            old.metadata = Some(found.clone());
            taken_over = Some(found);
        }
        self.taken_over = taken_over;
        self.format(&entered, Some(old), prng, now)?;
        drop(locked);
        self.settle(tree, entered.member, now)
    }

    /// Locks the directories, because an old broker that lost its ZooKeeper session may still be using them.
    fn lock_all(&self) -> Result<Vec<Box<dyn DirLock>>, MembershipError> {
        let locked = self.dirs.iter().filter(|dir| self.is_there(dir));
        let locked = locked.map(|dir| {
            self.disk.lock(&dir.join(LOCK)).map_err(|error| {
                let dir = dir.display();
                match error.kind() {
                    std::io::ErrorKind::WouldBlock => MembershipError::Retriable(format!(
                        "{dir} is in use by another process: stop the old broker"
                    )),
                    _ => refused(format!("{dir}: {error}")),
                }
            })
        });
        locked.collect()
    }

    fn is_there(&self, path: &Path) -> bool {
        self.disk.stat(path).is_ok_and(|stat| stat.is_some())
    }

    /// The migration options from the old broker's properties file.
    fn old_options(&self, now: Now) -> Result<Options, String> {
        let properties = self.start.node_properties(&NodeSettings::default());
        let config = NodeConfig::from_properties(&properties);
        let (config, _) = config.map_err(|error| error.to_string())?;
        let secrets = self.start.password_secrets.clone();
        Ok(Options::new(&config, secrets, now.wall))
    }

    /// Handles a previous process that formatted old directories but crashed before the cluster ran. If another node
    /// has migrated the cluster since, this node's bootstrap metadata is invalid, and the directories are rolled back
    /// first.
    pub(super) fn undo_if_replaced(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        let kept = self
            .dirs
            .iter()
            .filter(|dir| self.is_there(&dir.join(OLD_META)));
        let kept: Vec<PathBuf> = kept.cloned().collect();
        if self.own.founding.is_none() || kept.is_empty() {
            return Ok(());
        }
        let known = read_cluster(tree)?;
        if known.is_some_and(|(cluster, _)| cluster.founder == self.own.identity) {
            return Ok(());
        }
        let undo = || -> std::io::Result<()> {
            let begun = metadata_partition_dir(&self.metadata_dir);
            if self.is_there(&begun) {
                self.disk.remove_dir_all(&begun)?;
            }
            for dir in &kept {
                let (old, own) = (dir.join(OLD_META), dir.join(meta_properties::FILE));
                self.disk.rename(&old, &own)?;
                self.disk.sync_dir(dir)?;
            }
            Ok(())
        };
        undo().map_err(refused)
    }
}
