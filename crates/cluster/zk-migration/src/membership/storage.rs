//! Prepares a node's directories for cluster membership. The process may crash after any step, and the next one resumes
//! from there.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{BrokerId, Now, Prng, Uuid};
use milena_config::{ConfigError, NodeConfig, Warning};
use milena_disk::Disk;
use milena_log::meta_properties::{self, MetaProperties};
use milena_node_dirs::format::{
    Ensemble, FormatRequest, InitialControllers, OldBroker, check_finished, check_no_leftovers,
    format, verify,
};
use milena_zookeeper::Tree;
use milena_zookeeper::nodes::Running;

use super::entry::{
    Addresses, ControllerProbe, JoinResult, Member, MembershipError, NewNode, belongs_to, enter,
};
use super::local_state::LocalState;
use super::takeover::cluster_id_of;
use crate::convert::{self, MigratedMetadata};
use crate::error::StorageError;
use crate::properties::{NodeSettings, ZooKeeperStart};

/// The directories and identity of a node that starts with `zookeeper.connect`.
pub struct NodeStorage {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) start: ZooKeeperStart,
    pub(super) dirs: Vec<PathBuf>,
    pub(super) metadata_dir: PathBuf,
    pub(super) local_state: LocalState,
    /// The address at which other nodes reach this one.
    pub host: String,
    /// See [`ZooKeeperStart::advertised_addresses`].
    pub advertised: Option<String>,
    pub(super) probe: ControllerProbe,
    /// The node id generated through ZooKeeper, kept between attempts.
    generated_id: Option<BrokerId>,
    /// The metadata that this node migrated, for the caller to report.
    pub migrated: Option<Arc<MigratedMetadata>>,
}

impl NodeStorage {
    /// Reads the state on disk without changing it. `free_port` chooses the controller port, preferring the previous
    /// one.
    pub fn open(
        disk: Arc<dyn Disk>,
        start: ZooKeeperStart,
        free_port: impl FnOnce(&ZooKeeperStart, Option<u16>) -> u16,
        probe: ControllerProbe,
        prng: &mut Prng,
    ) -> Result<NodeStorage, StorageError> {
        // Report configuration errors before contacting ZooKeeper.
        let config = start.node_properties(&NodeSettings::default());
        let config = NodeConfig::from_properties(&config)?;
        let dirs = config.0.log_dirs();
        let metadata_dir = config.0.metadata_log_dir();
        let local_state = LocalState::read(&*disk, metadata_dir)?;
        let controller_port = free_port(
            &start,
            local_state
                .as_ref()
                .map(|local_state| local_state.controller_port),
        );
        let local_state = local_state.unwrap_or_else(|| LocalState {
            identity: Uuid::random(prng),
            controller_port,
            founding: None,
        });
        let local_state = LocalState {
            controller_port,
            ..local_state
        };
        let storage = NodeStorage {
            dirs: dirs.to_vec(),
            metadata_dir: metadata_dir.to_owned(),
            local_state,
            host: String::new(),
            advertised: None,
            probe,
            generated_id: None,
            migrated: None,
            disk,
            start,
        };
        check_finished(&*storage.disk, &storage.all_dirs()).map_err(StorageError::Format)?;
        storage.load_ensemble()?;
        Ok(storage)
    }

    fn all_dirs(&self) -> Vec<PathBuf> {
        let mut all = self.dirs.clone();
        all.push(self.metadata_dir.clone());
        all.sort();
        all.dedup();
        all
    }

    pub(super) fn load_ensemble(&self) -> Result<Ensemble, StorageError> {
        let ensemble = Ensemble::load(&*self.disk, &self.all_dirs())?;
        verify(&ensemble, None, None).map_err(StorageError::Inconsistent)?;
        Ok(ensemble)
    }

    /// The cluster id and node id stored in the directories.
    pub(super) fn stored_ids(&self) -> Result<Option<(String, BrokerId)>, StorageError> {
        let ensemble = self.load_ensemble()?;
        let ids_of =
            |(_, meta): &(PathBuf, MetaProperties)| Some((meta.cluster_id.clone()?, meta.node_id?));
        Ok(ensemble.formatted.iter().find_map(ids_of))
    }

    /// The id of the ZooKeeper-mode broker that owns any of these directories.
    fn old_broker(&self) -> Result<Option<BrokerId>, StorageError> {
        let formatted = self.load_ensemble()?.formatted;
        let Some((dir, meta)) = formatted.iter().find(|(_, meta)| meta.version == 0) else {
            return Ok(None);
        };
        let node = meta.node_id.ok_or_else(|| StorageError::MissingBrokerId {
            file: dir.join(meta_properties::FILE),
        })?;
        Ok(Some(node))
    }

    /// The id of the old broker, also if an interrupted migration has converted all of its directories but has not
    /// formatted a new one. That can be the metadata directory, which must receive the old cluster's metadata.
    fn broker_to_migrate(&self) -> Result<Option<BrokerId>, StorageError> {
        if let Some(node) = self.old_broker()? {
            return Ok(Some(node));
        }
        if self.dirs_in_migration().is_empty() || self.load_ensemble()?.empty.is_empty() {
            return Ok(None);
        }
        Ok(self.stored_ids()?.map(|(_, node)| node))
    }

    /// Whether the directories belong to a ZooKeeper-mode broker.
    pub fn has_old_data(&self) -> Result<bool, StorageError> {
        self.old_broker().map(|old| old.is_some())
    }

    pub(super) fn running(&self) -> Running {
        Running {
            identity: self.local_state.identity,
            host: self.host.clone(),
            port: self.local_state.controller_port,
        }
    }

    /// Returns the membership if it is completely stored on disk. Such a node can start without ZooKeeper.
    pub fn member(&self) -> Result<Option<Member>, StorageError> {
        if self.local_state.founding.is_some() || self.old_broker()?.is_some() {
            return Ok(None);
        }
        let Some((cluster_id, node)) = self.stored_ids()? else {
            return Ok(None);
        };
        self.check_id(node)?;
        Ok(Some(Member {
            cluster_id,
            node,
            running: self.running(),
        }))
    }

    pub(super) fn check_id(&self, node: BrokerId) -> Result<(), StorageError> {
        match self.start.node.filter(|configured| *configured != node) {
            Some(configured) => Err(StorageError::WrongBrokerId {
                configured,
                stored: node,
            }),
            None => Ok(()),
        }
    }

    /// Founds or joins a cluster and formats the directories for it. Directories of a ZooKeeper-mode broker trigger a
    /// migration.
    pub fn enter(
        &mut self,
        tree: &mut dyn Tree,
        replaces_stopped: bool,
        prng: &mut Prng,
        now: Now,
    ) -> Result<(Member, Addresses), MembershipError> {
        self.undo_unless_resumable(tree)?;
        if let Some(node) = self.broker_to_migrate()? {
            let ensemble = self.load_ensemble()?;
            let cluster_id = cluster_id_of(tree, &*self.disk, &ensemble)?;
            return self.take_over(tree, cluster_id, node, prng, now);
        }
        self.check_no_replaced_migration(tree)?;
        check_no_leftovers(&*self.disk, &self.all_dirs(), &self.metadata_dir)
            .map_err(StorageError::Format)?;
        let cluster_id = match &self.local_state.founding {
            // With the id of a lost cluster, the new one would accept that cluster's disks if they reappeared.
            Some(id) if self.start.lost_cluster_id.as_ref() != Some(id) => id.clone(),
            _ => Uuid::random(prng).to_string(),
        };
        // Persist the intent first, so that the founder can resume after a crash.
        self.local_state
            .founding
            .get_or_insert_with(|| cluster_id.clone());
        self.persist()?;
        let known = self.stored_ids()?;
        let id = self.start.node.or(self.generated_id);
        let mut new_node = NewNode {
            running: self.running(),
            cluster_id,
            node: id.or(known.as_ref().map(|(_, node)| *node)),
            reserved_id_max: self.start.reserved_id_max,
            lost_cluster_id: self.start.lost_cluster_id.clone(),
            replaces_stopped,
            advertised: self.advertised.clone(),
            probe: self.probe.clone(),
        };
        let is_fully_formatted = self.load_ensemble()?.empty.is_empty();
        if let Some((cluster_id, node)) = known.filter(|_| is_fully_formatted)
            && belongs_to(tree, &cluster_id)?
        {
            // The previous process crashed just before it finished.
            let running = self.running();
            let member = Member {
                cluster_id,
                node,
                running,
            };
            return self.complete_entry(tree, member, now);
        }
        let join_result = enter(tree, &mut new_node, now.wall.0);
        self.generated_id = new_node.node;
        let join_result = join_result?;
        if join_result.is_founder {
            // The node serves without waiting for its registration thread, and may be killed before that has run.
            let advertised = self.advertised.as_deref();
            join_result.member.set_only_node(tree, advertised)?;
        }
        self.format(&join_result, None, prng, now)?;
        self.complete_entry(tree, join_result.member, now)
    }

    /// Completes the entry and marks the cluster as running.
    pub(super) fn complete_entry(
        &mut self,
        tree: &mut dyn Tree,
        member: Member,
        now: Now,
    ) -> Result<(Member, Addresses), MembershipError> {
        // Another founder may have won while this disk was being formatted. The next attempt joins its cluster.
        let others = member
            .register(tree, now.wall.0)
            .map_err(|error| match error {
                MembershipError::Rejected(reason) => MembershipError::Retriable(reason),
                other => other,
            })?;
        self.local_state.founding = None;
        self.persist()?;
        Ok((member, others))
    }

    pub(super) fn persist(&self) -> Result<(), StorageError> {
        Ok(self.local_state.write(&*self.disk, &self.metadata_dir)?)
    }

    pub(super) fn format(
        &self,
        join_result: &JoinResult,
        old: Option<OldBroker>,
        prng: &mut Prng,
        now: Now,
    ) -> Result<(), StorageError> {
        let member = &join_result.member;
        // Directories formatted for a cluster that never ran contain no client data.
        let ensemble = self.load_ensemble()?;
        for (dir, meta) in &ensemble.formatted {
            // Brokers before Kafka 2.4 stored no cluster id. Their file is kept.
            let is_same_cluster = match &meta.cluster_id {
                Some(known) => *known == member.cluster_id,
                None => meta.version == 0,
            };
            let is_same_node = is_same_cluster && meta.node_id == Some(member.node);
            if !is_same_node && meta.version == 0 {
                return Err(StorageError::ForeignData {
                    dir: dir.clone(),
                    node: member.node,
                    cluster_id: member.cluster_id.clone(),
                });
            }
            if !is_same_node {
                self.disk.remove_file(&dir.join(meta_properties::FILE))?;
                self.disk.sync_dir(dir)?;
            }
        }
        let (config, _) = self.config(member, &join_result.controllers)?;
        let mut request = FormatRequest::new(&config, &member.cluster_id);
        request.initial_controllers = if join_result.is_founder {
            InitialControllers::Standalone
        } else {
            InitialControllers::None
        };
        request.ignore_formatted = true;
        let users = self.start.scram_users.iter();
        match old {
            Some(_) => request.features = convert::features(),
            None => request.scram = users.map(|user| user.reveal().to_owned()).collect(),
        }
        request.old = old;
        format(&self.disk, &request, prng, now.wall).map_err(StorageError::Format)?;
        Ok(())
    }

    /// The KRaft node configuration for this member.
    pub fn config(
        &self,
        member: &Member,
        controllers: &Addresses,
    ) -> Result<(NodeConfig, Vec<Warning>), ConfigError> {
        let settings = NodeSettings {
            node: member.node,
            host: self.host.clone(),
            controller_port: self.local_state.controller_port,
            controllers: controllers.values().cloned().collect(),
        };
        let (config, mut warnings) =
            NodeConfig::from_properties(&self.start.node_properties(&settings))?;
        if self.start.lost_cluster_id.as_ref() == Some(&member.cluster_id) {
            warnings.push(Warning(
                "zookeeper.forget.cluster names this node's own cluster. Remove it, or a start with an unmounted disk \
                 will replace the cluster".into(),
            ));
        }
        Ok((config, warnings))
    }
}
