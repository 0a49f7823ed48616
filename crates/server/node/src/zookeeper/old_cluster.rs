//! Offline inspection and takeover of ZooKeeper-based clusters for `kafka-storage`.

use std::sync::Arc;

use milena_base::{BrokerId, Prng};
use milena_config::NodeConfig;
use milena_disk::{Disk, OsDisk};
use milena_metadata::Image;
use milena_node_dirs::format::{Ensemble, FormatRequest, Formatted};
use milena_zk_migration::{
    AccessError, BrokerEndpoints, DirState, MembershipError, MigratedMetadata, MigrationPreview,
    OldCluster, Options, ZooKeeperStart, broker_endpoints, cluster_id, format_manually, preview,
    record_rollback, running_brokers, save_topic_ids, write_final_metadata,
};

use super::SYNC_INTERVAL;
use super::client::Client;
use super::join::{controller_port, join_cluster, parse_connect_string};
use crate::os::clock::Clock;
use crate::os::limits;

/// A cluster in the ZooKeeper that a properties file names.
struct ZooKeeperCluster {
    start: ZooKeeperStart,
    client: Client,
    clock: Clock,
    prng: Prng,
    disk: Arc<dyn Disk>,
}

/// Connects to the old cluster's ZooKeeper.
pub fn find_old_cluster(start: ZooKeeperStart) -> Result<Box<dyn OldCluster>, AccessError> {
    let seed = limits::seed().map_err(AccessError::Random)?;
    let clock = Clock::start();
    let mut prng = Prng::new(seed);
    let mut client = Client::new(
        parse_connect_string(&start)?,
        &start,
        clock,
        prng.next_u64(),
    );
    let connected = client.connect(start.connection_timeout, usize::MAX);
    connected.map_err(AccessError::Unreachable)?;
    Ok(Box::new(ZooKeeperCluster {
        start,
        client,
        clock,
        prng,
        disk: Arc::new(OsDisk),
    }))
}

impl OldCluster for ZooKeeperCluster {
    fn options(&self, config: &NodeConfig) -> Options {
        let secrets = self.start.password_secrets.clone();
        Options::new(config, secrets, self.clock.now().wall)
    }

    fn controller_port(&self) -> (u16, u16) {
        let port = controller_port(&self.start, None);
        let preferred = self.start.controller_ports();
        (port, preferred.first().copied().unwrap_or(port))
    }

    fn count_brokers(mut self: Box<Self>) -> Result<usize, AccessError> {
        let brokers = running_brokers(&mut self.client)
            .map_err(|code| self.client.error_with_address(code.into()));
        self.client.close();
        Ok(brokers?.len())
    }

    fn broker_endpoints(mut self: Box<Self>) -> Result<BrokerEndpoints, AccessError> {
        let endpoints = broker_endpoints(&mut self.client)
            .map_err(|code| self.client.error_with_address(code.into()));
        self.client.close();
        endpoints
    }

    fn preview(
        &mut self,
        request: &FormatRequest,
        options: &Options,
    ) -> Result<MigrationPreview, AccessError> {
        let tree = &mut self.client;
        let preview = cluster_id(tree, &*self.disk, request)
            .and_then(|id| preview(tree, &id, options))
            .and_then(|found| {
                let running = running_brokers(tree)?;
                Ok(MigrationPreview {
                    metadata: found,
                    running,
                })
            });
        preview.map_err(|error| self.client.error_with_address(error))
    }

    fn format(
        mut self: Box<Self>,
        request: FormatRequest,
        options: &Options,
    ) -> Result<(Arc<MigratedMetadata>, Formatted), AccessError> {
        let now = self.clock.now();
        let tree = &mut self.client;
        let prng = &mut self.prng;
        let formatted = format_manually(tree, &self.disk, request, options, prng, now);
        let formatted = formatted.map_err(|error| self.client.error_with_address(error))?;
        self.client.close();
        Ok(formatted)
    }

    fn write_final_metadata(
        &mut self,
        request: &FormatRequest,
        image: Option<&Image>,
        dirs: DirState,
        report: &dyn Fn(&str),
    ) -> Result<bool, AccessError> {
        let id = cluster_id(&mut self.client, &*self.disk, request);
        let id = id.map_err(|error| self.client.error_with_address(error))?;
        let started_at = self.clock.now().mono;
        let mut is_reported = false;
        loop {
            let result = write_final_metadata(&mut self.client, &id, image, dirs);
            let is_expired =
                self.clock.now().mono.since(started_at) > self.start.session_timeout * 2;
            match result {
                Err(MembershipError::Retriable(reason)) if !is_expired => {
                    if !std::mem::replace(&mut is_reported, true) {
                        report(&reason);
                    }
                    std::thread::sleep(SYNC_INTERVAL);
                    self.client.poll();
                }
                result => return result.map_err(|error| self.client.error_with_address(error)),
            }
        }
    }

    fn save_topic_ids(&mut self, ensemble: &Ensemble, node: BrokerId) -> Result<(), AccessError> {
        let saved = save_topic_ids(&mut self.client, &*self.disk, ensemble, node);
        saved.map_err(|error| self.client.error_with_address(error))
    }

    fn record_rollback(
        mut self: Box<Self>,
        node: BrokerId,
        is_last: bool,
    ) -> Result<Vec<BrokerId>, AccessError> {
        let remaining = record_rollback(&mut self.client, node, is_last);
        let remaining = remaining.map_err(|error| self.client.error_with_address(error))?;
        self.client.close();
        Ok(remaining)
    }

    fn enter_cluster(self: Box<Self>) -> Result<(), AccessError> {
        self.client.close();
        let (_, membership) = join_cluster(self.start)?;
        membership.client.close();
        Ok(())
    }
}
