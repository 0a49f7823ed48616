//! Where other nodes are, as far as it depends on who asks, or on what a ZooKeeper tells.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use milena_config::zookeeper::CONTAINERS;
use milena_metadata::Broker;
use milena_protocol::Str;
use tracing::warn;

use super::View;
use crate::events::caller::Caller;

/// Host and port of controllers, by their nodes' ids.
pub type Controllers = BTreeMap<i32, (String, u16)>;

#[derive(Default)]
pub(super) struct Addresses {
    controllers: ArcSwap<Controllers>,
    /// The log has said that a node without an address of its own is not alone any more.
    is_told: AtomicBool,
}

impl View {
    /// What a ZooKeeper tells of the controllers that run. Their addresses in the quorum's own records may be of yesterday, all at once.
    pub fn set_controllers(&self, controllers: Controllers) {
        self.addresses.controllers.store(Arc::new(controllers));
    }

    pub(crate) fn controllers(&self) -> Arc<Controllers> {
        self.addresses.controllers.load_full()
    }

    /// Whether this broker is the only one. Once it is not, clients of all of them need one address for it.
    fn is_alone(&self) -> bool {
        let is_alone = self.image().cluster.brokers.len() < 2;
        if !is_alone && !self.addresses.is_told.swap(true, Ordering::Relaxed) {
            warn!(
                "another broker has joined, and advertised.listeners is not set: clients are told this machine's name, {}. Set it: the next start is refused without it",
                self.settings.listeners[0].advertised_host
            );
        }
        is_alone
    }

    /// Where a client reaches a broker; `None` where the broker has no listener as the one that the client came in by.
    ///
    /// Containers often advertise an address of the machine outside, all the same one: it can only mean the node that the client
    /// speaks with. The others are told by the listener between containers. A client within this container reaches neither
    /// address from outside, so it is told where this node listens.
    pub(crate) fn endpoint(&self, broker: &Broker, caller: &Caller) -> Option<(Str, u16)> {
        let own = &self.settings.listeners[caller.listener];
        let endpoint = broker.listeners.get(own.name.as_str())?;
        if own.tells_arrival && self.is_alone() {
            return Some((caller.arrived_at.to_string().into(), own.bind_port));
        }
        let told = (endpoint.host.clone(), endpoint.port);
        let inner = broker.listeners.get(CONTAINERS);
        let Some(inner) = inner.filter(|_| self.settings.inter_broker_listener == CONTAINERS)
        else {
            return Some(told);
        };
        let is_here = caller.is_local;
        if broker.id == self.settings.node.0 {
            return Some(match is_here {
                true => ("localhost".into(), own.bind_port),
                false => told,
            });
        }
        let is_same = told.0 == *own.advertised_host && told.1 == own.advertised_port;
        Some(match is_here || is_same {
            true => (inner.host.clone(), inner.port),
            false => told,
        })
    }
}
