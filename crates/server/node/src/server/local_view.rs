//! What a service in this process can read from its node without a request.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use milena_base::BrokerId;
use milena_broker::View;
use milena_config::NodeConfig;

#[derive(Clone)]
pub struct LocalView(pub(crate) Arc<View>);

impl fmt::Debug for LocalView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalView")
    }
}

impl LocalView {
    pub fn is_active_controller(&self) -> bool {
        self.0.active_controller() == self.0.node()
    }

    pub fn memory_budget_bytes(&self) -> u64 {
        self.0.memory_budget().0
    }

    /// Reads the effective configuration, including its dynamic values.
    pub fn with_config<T>(&self, read: impl FnOnce(&NodeConfig) -> T) -> T {
        read(self.0.layers().current())
    }

    /// The epoch of each registered broker, or `None` if it is fenced or shutting down. A restart changes the epoch.
    pub fn broker_epochs(&self) -> BTreeMap<BrokerId, Option<i64>> {
        let image = self.0.image();
        let brokers = image.cluster.brokers.values();
        brokers
            .map(|b| {
                (
                    b.id,
                    (!b.fenced && !b.in_controlled_shutdown).then_some(b.epoch),
                )
            })
            .collect()
    }

    /// The host and port of a listener on each broker that is not fenced.
    pub fn broker_addresses(&self, listener: &str) -> Vec<(String, u16)> {
        let image = self.0.image();
        let live = image.cluster.brokers.values().filter(|b| !b.fenced);
        let endpoints = live.filter_map(|broker| broker.listeners.get(listener));
        endpoints
            .map(|endpoint| (endpoint.host.to_string(), endpoint.port))
            .collect()
    }
}
