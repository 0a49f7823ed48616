//! What a node under Strimzi's operator knows about the peers that have reached it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use milena_base::BrokerId;

use super::View;
use super::settings::ListenerKind;
use crate::events::peers::controller_probe_sender;

/// A request may name any node id.
const PEERS_MAX: usize = 10_000;

/// The nodes whose probes have arrived at this process: at its controller listener, if it has one.
#[derive(Default)]
pub(super) struct ProbingPeers(Mutex<BTreeSet<BrokerId>>);

impl ProbingPeers {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<BrokerId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl View {
    pub(crate) fn runs_under_strimzi(&self) -> bool {
        let layers = self.layers();
        layers.fixed().system_properties().strimzi_agent.is_some()
    }

    /// Records the sender of an ApiVersions request, if that is a peer's probe.
    pub(crate) fn record_probe(&self, listener: usize, client_id: &str) {
        let Some(sender) = self.probe_sender(listener, client_id) else {
            return;
        };
        let mut peers = self.probing_peers.lock();
        if peers.len() < PEERS_MAX {
            peers.insert(sender);
        }
    }

    fn probe_sender(&self, listener: usize, client_id: &str) -> Option<BrokerId> {
        if self.listener_kind(listener) == ListenerKind::Controller {
            return controller_probe_sender(client_id);
        }
        // Each broker probes a new address, with its node id as the client id. Health probes come only from neighbors.
        let sender = BrokerId(client_id.parse().ok()?);
        let is_awaited = self.listener_name(listener) == self.settings.inter_broker_listener
            && self.runs_under_strimzi()
            && !self.layers().fixed().is_controller();
        is_awaited.then_some(sender)
    }

    /// The unfenced brokers that have not reached this node since it started, and for a controller also the other voters.
    pub fn peers_without_contact(&self) -> BTreeSet<BrokerId> {
        let layers = self.layers();
        let is_controller = layers.fixed().is_controller();
        if !is_controller && !self.is_reached_through_dns() {
            // Its peers do not probe it, because its address cannot be stale.
            return BTreeSet::new();
        }
        let image = self.image();
        let unfenced = image.cluster.brokers.values().filter(|it| !it.fenced);
        let mut peers: BTreeSet<BrokerId> = unfenced.map(|it| it.id).collect();
        if is_controller {
            peers.extend(layers.fixed().voters().iter().map(|it| it.id));
        }
        peers.remove(&self.node());
        &peers - &*self.probing_peers.lock()
    }
}
