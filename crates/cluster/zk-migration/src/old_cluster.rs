//! The interface through which `kafka-storage` accesses a ZooKeeper-mode cluster. `node` implements it, because the
//! tools do not depend on `node`.

use std::sync::Arc;

use milena_base::BrokerId;
use milena_config::NodeConfig;
use milena_metadata::Image;
use milena_node_dirs::format::{Ensemble, FormatRequest, Formatted};

use crate::convert::{MigratedMetadata, Options};
use crate::error::AccessError;
use crate::membership::{BrokerEndpoints, DirState};
use crate::properties::ZooKeeperStart;

/// Connects to the ZooKeeper in a properties file.
pub type FindOldCluster = fn(ZooKeeperStart) -> Result<Box<dyn OldCluster>, AccessError>;

/// A preview of the migration.
pub struct MigrationPreview {
    pub metadata: MigratedMetadata,
    /// The ids and addresses of the old brokers that are running.
    pub running: Vec<(String, String)>,
}

/// A cluster in ZooKeeper, accessed while the local node is stopped.
pub trait OldCluster {
    /// The migration options from the node's configuration.
    fn options(&self, config: &NodeConfig) -> Options;

    /// This node's controller port, and the port that it would use if all were free.
    fn controller_port(&self) -> (u16, u16);

    /// The number of brokers registered in ZooKeeper, whether old brokers or Milena nodes.
    fn count_brokers(self: Box<Self>) -> Result<usize, AccessError>;

    /// The listeners of those brokers.
    fn broker_endpoints(self: Box<Self>) -> Result<BrokerEndpoints, AccessError>;

    /// Previews the migration without changing anything.
    fn preview(
        &mut self,
        request: &FormatRequest,
        options: &Options,
    ) -> Result<MigrationPreview, AccessError>;

    /// Formats the directories of a node that starts without ZooKeeper.
    fn format(
        self: Box<Self>,
        request: FormatRequest,
        options: &Options,
    ) -> Result<(Arc<MigratedMetadata>, Formatted), AccessError>;

    /// Writes a stopped node's metadata to ZooKeeper. A killed node appears to run until its session expires; `report`
    /// reports that wait. Returns `false` if ZooKeeper already belongs to the old brokers.
    fn write_final_metadata(
        &mut self,
        request: &FormatRequest,
        image: Option<&Image>,
        dirs: DirState,
        report: &dyn Fn(&str),
    ) -> Result<bool, AccessError>;

    /// Keeps the topic ids of a node's logs in ZooKeeper until the rollback is complete.
    fn save_topic_ids(&mut self, ensemble: &Ensemble, node: BrokerId) -> Result<(), AccessError>;

    /// Records that a node was rolled back. Returns the ids of the brokers that have not been rolled back yet.
    fn record_rollback(
        self: Box<Self>,
        node: BrokerId,
        is_last: bool,
    ) -> Result<Vec<BrokerId>, AccessError>;

    /// Does what the node's first start would do, up to the point where it serves.
    fn enter_cluster(self: Box<Self>) -> Result<(), AccessError>;
}
