//! Offline inspection and takeover of ZooKeeper-based clusters for `kafka-storage`.

use std::sync::Arc;

use milena_base::Prng;
use milena_config::NodeConfig;
use milena_disk::{Disk, OsDisk};
use milena_metadata::Image;
use milena_node_dirs::format::{FormatRequest, Formatted};
use milena_zk_migration::{
    MembershipError, MigratedMetadata, MigrationPreview, OldCluster, Options, ZooKeeperStart,
    cluster_id, format_by_hand, look, note_returned, running, write_final_metadata,
};

use super::SYNC_INTERVAL;
use super::client::Client;
use super::entrance::{address, controller_port, enter};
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
///
/// # Errors
///
/// Fails if ZooKeeper is unreachable.
pub fn find_old_cluster(start: ZooKeeperStart) -> Result<Box<dyn OldCluster>, String> {
    let seed = limits::seed().map_err(|error| format!("cannot generate random bytes: {error}"))?;
    let (clock, mut prng) = (Clock::start(), Prng::new(seed));
    let mut client = Client::new(address(&start)?, &start, clock, prng.next_u64());
    let connected = client.connect(start.connection_timeout, usize::MAX);
    connected.map_err(|reason| format!("no ZooKeeper: {reason}"))?;
    Ok(Box::new(ZooKeeperCluster {
        start,
        client,
        clock,
        prng,
        disk: Arc::new(OsDisk),
    }))
}

impl ZooKeeperCluster {
    fn at_zookeeper(&self, reason: &dyn std::fmt::Display) -> String {
        format!("ZooKeeper at {}: {reason}", self.client.address())
    }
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

    fn count_brokers(mut self: Box<Self>) -> Result<usize, String> {
        let brokers = running(&mut self.client).map_err(|reason| self.at_zookeeper(&reason));
        self.client.close();
        Ok(brokers?.len())
    }

    fn look(
        &mut self,
        request: &FormatRequest,
        options: &Options,
    ) -> Result<MigrationPreview, String> {
        let tree = &mut self.client;
        let looked = cluster_id(tree, &*self.disk, request)
            .and_then(|id| look(tree, &id, options))
            .and_then(|found| {
                let running = running(tree)?;
                Ok(MigrationPreview { found, running })
            });
        looked.map_err(|reason| self.at_zookeeper(&reason))
    }

    fn format(
        mut self: Box<Self>,
        request: FormatRequest,
        options: &Options,
    ) -> Result<(Arc<MigratedMetadata>, Formatted), String> {
        let now = self.clock.now();
        let (tree, prng) = (&mut self.client, &mut self.prng);
        let formatted = format_by_hand(tree, &self.disk, request, options, prng, now);
        let formatted = formatted.map_err(|reason| self.at_zookeeper(&reason))?;
        self.client.close();
        Ok(formatted)
    }

    fn write_final_metadata(
        &mut self,
        request: &FormatRequest,
        image: Option<&Image>,
        report: &dyn Fn(&str),
    ) -> Result<(), String> {
        let id = cluster_id(&mut self.client, &*self.disk, request);
        let id = id.map_err(|reason| self.at_zookeeper(&reason))?;
        let begun = self.clock.now().mono;
        let mut is_reported = false;
        loop {
            let result = write_final_metadata(&mut self.client, &id, image);
            let is_over = self.clock.now().mono.since(begun) > self.start.session_timeout * 2;
            match result {
                Err(MembershipError::Retriable(reason)) if !is_over => {
                    if !std::mem::replace(&mut is_reported, true) {
                        report(&reason);
                    }
                    std::thread::sleep(SYNC_INTERVAL);
                    self.client.look();
                }
                result => return result.map_err(|reason| self.at_zookeeper(&reason)),
            }
        }
    }

    fn note_returned(mut self: Box<Self>, node: i32, is_last: bool) -> Result<Vec<i32>, String> {
        let left = note_returned(&mut self.client, node, is_last);
        let left = left.map_err(|reason| self.at_zookeeper(&reason))?;
        self.client.close();
        Ok(left)
    }

    fn enter(self: Box<Self>) -> Result<(), String> {
        self.client.close();
        let (_, membership) = enter(self.start)?;
        membership.client.close();
        Ok(())
    }
}
