//! Maintains a running node's state in ZooKeeper: its registration, the mirror for old tools, and the addresses of
//! other controllers. It is called periodically and tolerates ZooKeeper outages of any length.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::Now;
use milena_config::SecurityProtocol;
use milena_config::zookeeper::CONTAINERS;
use milena_metadata::Endpoint;
use milena_zookeeper::nodes::{self, Listener};
use milena_zookeeper::{Code, Mode, Request, Tree};

use tracing::info;

use super::entry::{Member, Trouble, read_running};
use super::mirror::{Mirror, put};
use super::used_ids;
use super::way_back::raise_epoch;
use crate::broker::Broker;
use crate::view::settings::ListenerKind;

/// When the next update is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visit {
    AtOnce,
    /// This broker is about to serve.
    Soon,
    Later,
}

/// A running node's registration in ZooKeeper.
pub struct Register {
    broker: Broker,
    member: Member,
    /// The ZooKeeper session in which the state below was written.
    session: i64,
    /// The last registration data that this broker wrote.
    told: Option<Vec<u8>>,
    /// The broker ids that this node has published in this session.
    published_ids: BTreeSet<i32>,
    /// On the active controller alone.
    mirror: Option<Mirror>,
    /// Whether the duplicate advertised address has been logged.
    is_said: bool,
}

impl Register {
    pub fn new(broker: Broker, member: Member) -> Register {
        Register {
            broker,
            member,
            session: 0,
            told: None,
            published_ids: BTreeSet::new(),
            mirror: None,
            is_said: false,
        }
    }

    /// Updates ZooKeeper, and refreshes the addresses of other nodes.
    ///
    /// # Errors
    ///
    /// [`Trouble::Refused`] if the tree belongs to another cluster, in which case this node must stop. All other errors
    /// are retriable.
    pub fn visit(&mut self, tree: &mut dyn Tree, now: Now) -> Result<Visit, Trouble> {
        let view = &self.broker.view;
        let has_changed = tree.has_changed();
        if self.session == 0 || self.session != tree.session() {
            (self.told, self.mirror) = (None, None);
            self.published_ids.clear();
            let controllers = self.member.appear(tree, now.wall.0)?;
            self.session = tree.session();
            view.set_controllers(controllers);
        } else if has_changed {
            view.set_controllers(read_running(tree)?);
        }
        self.publish_ids(tree)?;
        self.tell_broker(tree, now)?;
        self.say_if_same_address();
        match self.tell_cluster(tree, has_changed, now)? {
            Visit::Later if self.told.is_none() => Ok(Visit::Soon),
            visit => Ok(visit),
        }
    }

    /// Publishes the ids of all brokers. Metadata from before this process's registration may lack some of them.
    fn publish_ids(&mut self, tree: &mut dyn Tree) -> Result<(), Trouble> {
        let view = &self.broker.view;
        let image = view.image();
        let own = image.cluster.broker(self.member.node);
        let is_current = own.is_some_and(|own| own.epoch == view.broker_epoch());
        let mut registered = image.cluster.brokers.keys();
        if is_current && !registered.all(|id| self.published_ids.contains(id)) {
            let ids = used_ids::of(&image);
            used_ids::add(tree, &ids)?;
            self.published_ids = ids;
        }
        Ok(())
    }

    /// `/brokers/ids/N`, once this broker serves.
    fn tell_broker(&mut self, tree: &mut dyn Tree, now: Now) -> Result<(), Code> {
        let (image, settings) = (self.broker.view.image(), &self.broker.view.settings);
        let Some(own) = image.cluster.broker(self.member.node).filter(|b| !b.fenced) else {
            return Ok(());
        };
        let listeners = settings.listeners.iter();
        let listeners = listeners.filter(|l| l.kind == ListenerKind::Broker);
        let listeners = listeners.filter_map(|listener| {
            let endpoint = own.listeners.get(listener.name.as_str())?;
            let all = SecurityProtocol::ALL.into_iter();
            let protocol = { all }.find(|p| p.id() == endpoint.security_protocol)?;
            Some(Listener {
                name: listener.name.clone(),
                protocol: protocol.name(),
                host: endpoint.host.to_string(),
                port: endpoint.port,
            })
        });
        let listeners: Vec<Listener> = listeners.collect();
        let data = |time| nodes::broker(&listeners, own.rack.as_deref(), time);
        // Ignore the registration timestamp in the comparison.
        let timeless = data(0);
        if self.told.as_ref() == Some(&timeless) {
            return Ok(());
        }
        let path = format!("{}/{}", nodes::BROKER_IDS, self.member.node);
        let mut requests = Vec::new();
        if let Some((_, stat)) = tree.get(&path)? {
            // The znode is from an earlier session or has an earlier address.
            requests.push(Request::Delete {
                path: path.clone(),
                version: stat.version,
            });
        }
        requests.push(Request::Create {
            path,
            data: Some(data(now.wall.0)),
            mode: Mode::Ephemeral,
        });
        tree.ask(Request::Multi(requests))?;
        self.told = Some(timeless);
        Ok(())
    }

    /// Logs a duplicate address once. It looks like a mistake, but is normal between containers.
    fn say_if_same_address(&mut self) {
        let (image, settings) = (self.broker.view.image(), &self.broker.view.settings);
        if self.is_said || settings.inter_broker_listener != CONTAINERS {
            return;
        }
        let own = &settings.listeners[0];
        let is_same = |other: &&Arc<milena_metadata::Broker>| {
            let endpoint = other.listeners.get(own.name.as_str());
            let same =
                |e: &Endpoint| e.port == own.advertised_port && *e.host == own.advertised_host;
            other.id != self.member.node && endpoint.is_some_and(same)
        };
        if let Some(other) = image.cluster.brokers.values().find(is_same) {
            let (host, port) = (&own.advertised_host, own.advertised_port);
            info!(
                "broker {} advertises {host}:{port}, too: each broker returns that address for itself, and the \
                 container addresses for the other brokers",
                other.id
            );
            self.is_said = true;
        }
    }

    fn tell_cluster(
        &mut self,
        tree: &mut dyn Tree,
        has_changed: bool,
        now: Now,
    ) -> Result<Visit, Trouble> {
        let view = &self.broker.view;
        if view.active_controller() != self.member.node {
            self.mirror = None;
            return Ok(Visit::Later);
        }
        let image = view.image();
        if self.mirror.is_none() {
            // An old cluster's epoch may be higher, and it must never decrease.
            raise_epoch(tree, image.provenance.epoch.0)?;
            let controller = nodes::controller(self.member.node, now.wall.0);
            put(tree, nodes::CONTROLLER, &Some(controller))?;
        }
        let mirror = self.mirror.get_or_insert_default();
        match mirror.step(tree, &image, has_changed)? {
            true => Ok(Visit::AtOnce),
            false => Ok(Visit::Later),
        }
    }

    /// Handles a clean shutdown. If this was the only node, the cluster is marked as left so that a new one may use the
    /// tree. That does not happen while a rollback is possible, because the tree is the old brokers' only metadata.
    pub fn leave(&self, tree: &mut dyn Tree) -> Result<(), Trouble> {
        let image = self.broker.view.image();
        let mut brokers = image.cluster.brokers.keys();
        let is_alone = brokers.all(|id| *id == self.member.node);
        let is_left = is_alone && !image.configs.is_migration_unfinished();
        match is_left && self.session != 0 && self.session == tree.session() {
            true => self.member.leave(tree),
            false => Ok(()),
        }
    }
}
