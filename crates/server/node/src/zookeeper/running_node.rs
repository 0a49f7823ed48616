//! This node as `milena_zk_migration` sees it.

use std::sync::Arc;

use milena_base::BrokerId;
use milena_broker::Broker;
use milena_broker::settings::{ListenerKind, ListenerSettings};
use milena_metadata::Image;
use milena_zk_migration::{Addresses, NodeListener, RunningNode};

pub(super) struct LocalNode(pub Broker);

impl RunningNode for LocalNode {
    fn image(&self) -> Arc<Image> {
        self.0.view.image()
    }

    fn broker_epoch(&self) -> i64 {
        self.0.view.broker_epoch()
    }

    fn active_controller(&self) -> BrokerId {
        self.0.view.active_controller()
    }

    fn listeners(&self) -> Vec<NodeListener> {
        let describe = |listener: &ListenerSettings| NodeListener {
            name: listener.name.clone(),
            is_broker: listener.kind == ListenerKind::Broker,
            advertised_host: listener.advertised_host.clone(),
            advertised_port: listener.advertised_port,
        };
        self.0
            .view
            .settings
            .listeners
            .iter()
            .map(describe)
            .collect()
    }

    fn inter_broker_listener(&self) -> &str {
        &self.0.view.settings.inter_broker_listener
    }

    fn set_controllers(&self, controllers: Addresses) {
        self.0.peers.set_controllers(controllers);
    }
}
