//! Keeps ZooKeeper up to date for a running node: maintains its registration, mirrors metadata for old tools, and reads
//! the addresses of the other controllers. It is called periodically and tolerates ZooKeeper outages of any length.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{BrokerId, Now};
use milena_config::{CONTAINERS, SecurityProtocol};
use milena_metadata::{Endpoint, Image};
use milena_zookeeper::nodes::{self, Listener};
use milena_zookeeper::{Code, Mode, Request, Tree};
use tracing::info;

use super::entry::{Addresses, Member, MembershipError, read_running};
use super::mirror::{Mirror, put};
use super::rollback::raise_epoch;
use super::used_ids;

/// The node that a [`Registration`] keeps in ZooKeeper.
pub trait RunningNode: Send {
    /// The published metadata.
    fn image(&self) -> Arc<Image>;
    fn broker_epoch(&self) -> i64;
    fn active_controller(&self) -> BrokerId;
    /// All listeners, in the order of `listeners`.
    fn listeners(&self) -> Vec<NodeListener>;
    fn inter_broker_listener(&self) -> &str;
    /// Gives the node the addresses of the running controllers.
    fn set_controllers(&self, controllers: Addresses);
}

/// A listener of a [`RunningNode`].
#[derive(Clone, Debug)]
pub struct NodeListener {
    pub name: String,
    /// False for a controller listener.
    pub is_broker: bool,
    pub advertised_host: String,
    pub advertised_port: u16,
}

/// When [`Registration::sync`] should be called next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextSync {
    Immediately,
    /// This broker is about to serve.
    Soon,
    Later,
}

/// The ZooKeeper registration of a running node.
pub struct Registration {
    node: Box<dyn RunningNode>,
    member: Member,
    /// The addresses that the node advertises to clients, if they identify it.
    advertised: Option<String>,
    /// Whether the node was last recorded as the only one; `None` if that must be written again.
    is_only_node: Option<bool>,
    /// The ZooKeeper session in which the state below was written.
    session: i64,
    /// The broker registration that was last written.
    written_broker: Option<Vec<u8>>,
    /// The broker ids that this node has published in this session.
    published_ids: BTreeSet<BrokerId>,
    /// Set only on the active controller.
    mirror: Option<Mirror>,
    /// Whether it was logged that another broker advertises the same address.
    has_logged_duplicate: bool,
}

impl Registration {
    pub fn new(
        node: Box<dyn RunningNode>,
        member: Member,
        advertised: Option<String>,
    ) -> Registration {
        Registration {
            node,
            member,
            advertised,
            is_only_node: None,
            session: 0,
            written_broker: None,
            published_ids: BTreeSet::new(),
            mirror: None,
            has_logged_duplicate: false,
        }
    }

    /// Updates ZooKeeper and refreshes the addresses of the other controllers.
    ///
    /// # Errors
    ///
    /// [`MembershipError::Rejected`] if the tree belongs to another cluster, in which case this node must stop. All
    /// other errors are retriable.
    pub fn sync(&mut self, tree: &mut dyn Tree, now: Now) -> Result<NextSync, MembershipError> {
        let node = &self.node;
        let has_changed = tree.has_changed();
        if self.session == 0 || self.session != tree.session() {
            self.written_broker = None;
            self.mirror = None;
            self.is_only_node = None;
            self.published_ids.clear();
            let controllers = self.member.register(tree, now.wall.0)?;
            self.session = tree.session();
            node.set_controllers(controllers);
        } else if has_changed {
            self.is_only_node = None;
            node.set_controllers(read_running(tree)?);
        }
        self.publish_ids(tree)?;
        self.record_only_node(tree)?;
        self.write_broker(tree, now)?;
        self.log_duplicate_address();
        match self.mirror_metadata(tree, has_changed, now)? {
            NextSync::Later if self.written_broker.is_none() => Ok(NextSync::Soon),
            next => Ok(next),
        }
    }

    /// The published metadata, once it has this process's registration. Before that it may be empty or outdated.
    fn current_image(&self) -> Option<Arc<Image>> {
        let image = self.node.image();
        let broker = image.cluster.broker(self.member.node);
        let is_current = broker.is_some_and(|broker| broker.epoch == self.node.broker_epoch());
        is_current.then_some(image)
    }

    /// Whether a new cluster may replace this one when the node is gone. It may not while a rollback is possible,
    /// because the tree is the old brokers' only metadata.
    fn is_replaceable(&self, image: &Image) -> bool {
        let mut brokers = image.cluster.brokers.keys();
        brokers.all(|id| *id == self.member.node) && !image.configs.is_migration_unfinished()
    }

    fn record_only_node(&mut self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        let Some(image) = self.current_image() else {
            return Ok(());
        };
        let is_only_node = self.is_replaceable(&image);
        if self.is_only_node != Some(is_only_node) {
            let advertised = self.advertised.as_deref().filter(|_| is_only_node);
            self.member.set_only_node(tree, advertised)?;
            self.is_only_node = Some(is_only_node);
        }
        Ok(())
    }

    /// Publishes the ids of all brokers.
    fn publish_ids(&mut self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        let Some(image) = self.current_image() else {
            return Ok(());
        };
        let mut registered = image.cluster.brokers.keys();
        if !registered.all(|id| self.published_ids.contains(id)) {
            let ids = used_ids::from_image(&image);
            used_ids::add(tree, &ids)?;
            self.published_ids = ids;
        }
        Ok(())
    }

    /// Writes `/brokers/ids/N` once this broker is serving.
    fn write_broker(&mut self, tree: &mut dyn Tree, now: Now) -> Result<(), Code> {
        let image = self.node.image();
        let Some(broker) = image.cluster.broker(self.member.node).filter(|b| !b.fenced) else {
            return Ok(());
        };
        let listeners = self.node.listeners().into_iter();
        let listeners = listeners.filter(|l| l.is_broker);
        let listeners = listeners.filter_map(|listener| {
            let endpoint = broker.listeners.get(listener.name.as_str())?;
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
        let data = |time| nodes::broker(&listeners, broker.rack.as_deref(), time);
        // Ignore the registration timestamp in the comparison.
        let without_timestamp = data(0);
        if self.written_broker.as_ref() == Some(&without_timestamp) {
            return Ok(());
        }
        let path = format!("{}/{}", nodes::BROKER_IDS, self.member.node);
        let mut requests = Vec::new();
        if let Some((_, stat)) = tree.get(&path)? {
            // The znode is from a previous session or has an outdated address.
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
        tree.call(Request::Multi(requests))?;
        self.written_broker = Some(without_timestamp);
        Ok(())
    }

    /// Logs a duplicate advertised address once. It looks like a mistake but is valid between containers.
    fn log_duplicate_address(&mut self) {
        let image = self.node.image();
        if self.has_logged_duplicate || self.node.inter_broker_listener() != CONTAINERS {
            return;
        }
        let listener = &self.node.listeners()[0];
        let is_same = |other: &&Arc<milena_metadata::Broker>| {
            let endpoint = other.listeners.get(listener.name.as_str());
            let same = |e: &Endpoint| {
                e.port == listener.advertised_port && *e.host == listener.advertised_host
            };
            other.id != self.member.node && endpoint.is_some_and(same)
        };
        if let Some(other) = image.cluster.brokers.values().find(is_same) {
            let host = &listener.advertised_host;
            let port = listener.advertised_port;
            info!(
                "broker {} advertises {host}:{port}, too: each broker returns that address for itself, and the \
                 container addresses for the other brokers",
                other.id
            );
            self.has_logged_duplicate = true;
        }
    }

    fn mirror_metadata(
        &mut self,
        tree: &mut dyn Tree,
        has_changed: bool,
        now: Now,
    ) -> Result<NextSync, MembershipError> {
        let node = &self.node;
        if node.active_controller() != self.member.node {
            self.mirror = None;
            return Ok(NextSync::Later);
        }
        // A node can lead the quorum before it has published any metadata, and the mirror removes unknown topics.
        let Some(image) = self.current_image() else {
            return Ok(NextSync::Soon);
        };
        if self.mirror.is_none() {
            // A migrated cluster may have a higher epoch in ZooKeeper, and the epoch must never decrease.
            raise_epoch(tree, image.provenance.epoch.0)?;
            let controller = nodes::controller(self.member.node, now.wall.0);
            put(tree, nodes::CONTROLLER, &Some(controller))?;
        }
        let mirror = self.mirror.get_or_insert_default();
        if mirror.step(tree, &image, has_changed)? {
            Ok(NextSync::Immediately)
        } else {
            Ok(NextSync::Later)
        }
    }

    /// Handles a clean shutdown. If this was the only node, the cluster is marked as left, and a new one may claim the
    /// tree.
    pub fn leave(&self, tree: &mut dyn Tree) -> Result<(), MembershipError> {
        let image = self.current_image();
        let marks_left = image.is_some_and(|image| self.is_replaceable(&image));
        if marks_left && self.session != 0 && self.session == tree.session() {
            self.member.leave(tree)
        } else {
            Ok(())
        }
    }
}
