//! What `kafka-storage` asks of an old cluster. `node` has the connection to its ZooKeeper, and the tools are built without `node`.

use std::sync::Arc;

use milena_config::NodeConfig;
use milena_config::zookeeper::ZooKeeperStart;
use milena_metadata::Image;

use crate::format::{FormatRequest, Formatted};
use crate::takeover::{Options, TakenOver};

/// Connects to the ZooKeeper that a properties file names, or says why it does not answer.
pub type FindOldCluster = fn(ZooKeeperStart) -> Result<Box<dyn OldCluster>, String>;

/// What would be taken over.
pub struct Look {
    pub found: TakenOver,
    /// Old brokers that run, by their ids and addresses.
    pub running: Vec<(String, String)>,
}

/// A cluster in a ZooKeeper, while no node runs here. An error is one sentence for the operator.
pub trait OldCluster {
    /// What the node's configuration says about the old cluster.
    fn options(&self, config: &NodeConfig) -> Options;

    /// The port at which other nodes have to reach this one's controller, and the one that it would take if all were free.
    fn controller_port(&self) -> (u16, u16);

    /// How many brokers are registered there, old ones or Milena's.
    fn count_brokers(self: Box<Self>) -> Result<usize, String>;

    /// Changes nothing.
    fn look(&mut self, request: &FormatRequest, options: &Options) -> Result<Look, String>;

    /// Formats the directories of a node that starts without ZooKeeper.
    fn format(
        self: Box<Self>,
        request: FormatRequest,
        options: &Options,
    ) -> Result<(Arc<TakenOver>, Formatted), String>;

    /// Makes the tree say what the metadata of a stopped node does. A node that was killed seems to run until its session ends: `say`
    /// tells that it is waited for.
    fn tell_last(
        &mut self,
        request: &FormatRequest,
        image: Option<&Image>,
        say: &dyn Fn(&str),
    ) -> Result<(), String>;

    /// Notes that a node's directories are its old broker's again. Gives the ids of the brokers that have yet to go.
    fn note_returned(self: Box<Self>, node: i32, is_last: bool) -> Result<Vec<i32>, String>;

    /// Does what the node's first start would do, up to the point where it serves.
    fn enter(self: Box<Self>) -> Result<(), String>;
}
