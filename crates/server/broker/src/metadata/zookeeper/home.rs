//! Prepares a node's directories for membership in a cluster. The process may crash after any step, and the next
//! process resumes from there.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{BrokerId, Now, Prng, Uuid};
use milena_config::zookeeper::{Place, ZooKeeperStart};
use milena_config::{ConfigError, NodeConfig, Warning};
use milena_disk::Disk;
use milena_log::meta_properties::{self, MetaProperties};
use milena_node_dirs::format::{
    Ensemble, FormatRequest, InitialControllers, OldBroker, format, verify,
};
use milena_node_dirs::takeover::{self, TakenOver};
use milena_zookeeper::Tree;
use milena_zookeeper::nodes::Running;

use super::entry::{Addresses, Entered, Member, Newcomer, Trouble, enter, is_of};
use super::own::Own;
use super::takeover::cluster_of;

/// A node's directories and its progress in joining a cluster.
pub struct Home {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) start: ZooKeeperStart,
    pub(super) dirs: Vec<PathBuf>,
    pub(super) metadata_dir: PathBuf,
    pub(super) own: Own,
    /// The address by which others reach this node.
    pub host: String,
    /// The id that ZooKeeper assigned, kept between attempts.
    given: Option<i32>,
    /// The old cluster that this node has taken over, for reporting.
    pub taken_over: Option<Arc<TakenOver>>,
}

pub(super) fn refused(why: impl std::fmt::Display) -> Trouble {
    Trouble::Refused(why.to_string())
}

impl Home {
    /// Reads the state on disk without changing it. `free_port` picks the controller port, preferring the previous one.
    pub fn open(
        disk: Arc<dyn Disk>,
        start: ZooKeeperStart,
        free_port: impl FnOnce(&ZooKeeperStart, Option<u16>) -> u16,
        prng: &mut Prng,
    ) -> Result<Home, String> {
        // Report configuration errors before contacting ZooKeeper.
        let config = start.node_properties(&Place::default());
        let config = NodeConfig::from_properties(&config).map_err(|error| error.to_string())?;
        let (dirs, metadata_dir) = (config.0.log_dirs(), config.0.metadata_log_dir());
        let own = Own::read(&*disk, metadata_dir).map_err(|error| error.to_string())?;
        let controller_port = free_port(&start, own.as_ref().map(|own| own.controller_port));
        let own = own.unwrap_or_else(|| Own {
            identity: Uuid::random(prng),
            controller_port,
            founding: None,
        });
        let own = Own {
            controller_port,
            ..own
        };
        let home = Home {
            dirs: dirs.to_vec(),
            metadata_dir: metadata_dir.to_owned(),
            own,
            host: String::new(),
            given: None,
            taken_over: None,
            disk,
            start,
        };
        home.formatted()?;
        Ok(home)
    }

    fn formatted(&self) -> Result<Ensemble, String> {
        let mut all = self.dirs.clone();
        all.push(self.metadata_dir.clone());
        all.sort();
        all.dedup();
        let ensemble = Ensemble::load(&*self.disk, &all).map_err(|fault| fault.to_string())?;
        verify(&ensemble, None, None)?;
        Ok(ensemble)
    }

    /// The cluster and id that the directories belong to.
    fn identified(&self) -> Result<Option<(String, i32)>, String> {
        let ensemble = self.formatted()?;
        let of = |(_, meta): &(PathBuf, MetaProperties)| {
            Some((meta.cluster_id.clone()?, meta.node_id?.0))
        };
        Ok(ensemble.formatted.iter().find_map(of))
    }

    /// The id of the ZooKeeper-based broker that owns any of these directories.
    fn old_broker(&self) -> Result<Option<i32>, String> {
        let formatted = self.formatted()?.formatted;
        let Some((dir, meta)) = formatted.iter().find(|(_, meta)| meta.version == 0) else {
            return Ok(None);
        };
        let node = meta.node_id.ok_or_else(|| {
            let file = dir.join(meta_properties::FILE);
            format!("{} lacks broker.id", file.display())
        })?;
        Ok(Some(node.0))
    }

    /// Whether the directories belong to a ZooKeeper-based broker.
    pub fn has_old_data(&self) -> Result<bool, String> {
        self.old_broker().map(|old| old.is_some())
    }

    pub(super) fn running(&self) -> Running {
        Running {
            identity: self.own.identity,
            host: self.host.clone(),
            port: self.own.controller_port,
        }
    }

    /// Returns this node if its disk has everything needed to start without ZooKeeper.
    pub fn member(&self) -> Result<Option<Member>, String> {
        if self.own.founding.is_some() || self.old_broker()?.is_some() {
            return Ok(None);
        }
        let Some((cluster_id, node)) = self.identified()? else {
            return Ok(None);
        };
        self.check_id(node)?;
        Ok(Some(Member {
            cluster_id,
            node,
            running: self.running(),
        }))
    }

    pub(super) fn check_id(&self, node: i32) -> Result<(), String> {
        match self.start.node.filter(|wanted| *wanted != node) {
            Some(wanted) => Err(format!(
                "broker.id={wanted}, but the data belongs to broker {node}: remove broker.id, or configure the \
                 correct directories"
            )),
            None => Ok(()),
        }
    }

    /// Founds or joins a cluster and formats the directories for it. If they belong to an old cluster, that cluster is
    /// taken over.
    pub fn enter(
        &mut self,
        tree: &mut dyn Tree,
        replaces_left: bool,
        prng: &mut Prng,
        now: Now,
    ) -> Result<(Member, Addresses), Trouble> {
        self.undo_if_replaced(tree)?;
        if let Some(node) = self.old_broker().map_err(refused)? {
            let ensemble = self.formatted().map_err(refused)?;
            let cluster_id = cluster_of(tree, &*self.disk, &ensemble)?;
            return self.take_over(tree, cluster_id, node, prng, now);
        }
        let cluster_id = match &self.own.founding {
            Some(id) => id.clone(),
            None => Uuid::random(prng).to_string(),
        };
        // The founder must remember its role after a crash.
        self.own.founding = Some(cluster_id.clone());
        self.keep()?;
        let known = self.identified().map_err(refused)?;
        let id = self.start.node.or(self.given);
        let mut newcomer = Newcomer {
            running: self.running(),
            cluster_id,
            node: id.or(known.as_ref().map(|(_, node)| *node)),
            reserved_id_max: self.start.reserved_id_max,
            forget: self.start.forget.clone(),
            replaces_left,
        };
        let is_whole = self.formatted().map_err(refused)?.empty.is_empty();
        if let Some((cluster_id, node)) = known.filter(|_| is_whole)
            && is_of(tree, &cluster_id)?
        {
            // The previous process had almost finished.
            let running = self.running();
            let member = Member {
                cluster_id,
                node,
                running,
            };
            return self.settle(tree, member, now);
        }
        let entered = enter(tree, &mut newcomer, now.wall.0);
        self.given = newcomer.node;
        let entered = entered?;
        self.format(&entered, None, prng, now)?;
        self.settle(tree, entered.member, now)
    }

    /// Completes this node's entry into the cluster.
    pub(super) fn settle(
        &mut self,
        tree: &mut dyn Tree,
        member: Member,
        now: Now,
    ) -> Result<(Member, Addresses), Trouble> {
        // Another founder may have won while this disk was being formatted. The next attempt joins it.
        let others = member
            .appear(tree, now.wall.0)
            .map_err(|trouble| match trouble {
                Trouble::Refused(why) => Trouble::Waits(why),
                other => other,
            })?;
        self.own.founding = None;
        self.keep()?;
        Ok((member, others))
    }

    pub(super) fn keep(&self) -> Result<(), Trouble> {
        let kept = self.own.write(&*self.disk, &self.metadata_dir);
        kept.map_err(refused)
    }

    pub(super) fn format(
        &self,
        entered: &Entered,
        old: Option<OldBroker>,
        prng: &mut Prng,
        now: Now,
    ) -> Result<(), Trouble> {
        let member = &entered.member;
        // Directories formatted for an abandoned cluster have never served clients.
        let ensemble = self.formatted().map_err(refused)?;
        for (dir, meta) in &ensemble.formatted {
            // Brokers before Kafka 2.4 stored no cluster id. Their file is kept.
            let is_of_it = match &meta.cluster_id {
                Some(known) => *known == member.cluster_id,
                None => meta.version == 0,
            };
            let is_right = is_of_it && meta.node_id == Some(BrokerId(member.node));
            if !is_right && meta.version == 0 {
                let (dir, id, node) = (dir.display(), &member.cluster_id, member.node);
                return Err(refused(format!(
                    "{dir} has data that does not belong to broker {node} of cluster {id}"
                )));
            }
            if !is_right {
                let removed = self.disk.remove_file(&dir.join(meta_properties::FILE));
                let removed = removed.and_then(|()| self.disk.sync_dir(dir));
                removed.map_err(refused)?;
            }
        }
        let (config, _) = self.config(member, &entered.controllers).map_err(refused)?;
        let mut request = FormatRequest::new(&config, &member.cluster_id);
        request.initial_controllers = match entered.is_founder {
            true => InitialControllers::Standalone,
            false => InitialControllers::None,
        };
        request.ignore_formatted = true;
        let users = self.start.scram_users.iter();
        match old {
            Some(_) => request.features = takeover::features(),
            None => request.scram = users.map(|user| user.reveal().to_owned()).collect(),
        }
        request.old = old;
        format(&self.disk, &request, prng, now.wall).map_err(refused)?;
        Ok(())
    }

    /// The configuration of the KRaft node that this member is.
    pub fn config(
        &self,
        member: &Member,
        controllers: &Addresses,
    ) -> Result<(NodeConfig, Vec<Warning>), ConfigError> {
        let place = Place {
            node: member.node,
            host: self.host.clone(),
            controller_port: self.own.controller_port,
            controllers: controllers.values().cloned().collect(),
        };
        NodeConfig::from_properties(&self.start.node_properties(&place))
    }
}
