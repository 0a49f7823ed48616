//! Supplies the [`PeerWait`] of each role with the peers that have not reached this node.
//!
//! A broker learns them from the controller, which collects the heartbeats of the brokers that probe. Under Strimzi, a node
//! counts the probes that arrive instead, so that it also waits for Apache Kafka's nodes, and under their controller.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_base::{BrokerId, Instant};
use milena_health::{NotReady, PeerWait, WaitChange};
use tracing::{info, warn};

use crate::events::peers::controller_probe_sender;
use crate::view::View;
use crate::view::settings::ListenerKind;

/// A request may name any node id.
const PEERS_MAX: usize = 10_000;

pub struct PeerWaits {
    view: Arc<View>,
    /// The nodes whose probes have arrived at this process: at its controller listener, if it has one.
    probing_peers: Mutex<BTreeSet<BrokerId>>,
}

impl PeerWaits {
    pub(super) fn new(view: Arc<View>) -> PeerWaits {
        PeerWaits {
            view,
            probing_peers: Mutex::default(),
        }
    }

    fn probing_peers(&self) -> MutexGuard<'_, BTreeSet<BrokerId>> {
        self.probing_peers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// On a combined node, the controller's wait covers the brokers that send no probes.
    fn counts_broker_probes(&self) -> bool {
        self.view.runs_under_strimzi() && !self.view.layers().fixed().is_controller()
    }

    /// A controller's time runs even without a quorum, because the operator does not restart the next pod before this one
    /// is ready, and that restart may be what restores the quorum.
    pub(crate) fn begin_peer_waits(&self, now: Instant) {
        let layers = self.view.layers();
        if layers.fixed().is_broker() && self.view.is_reached_through_dns() {
            self.view
                .status
                .update(|it| it.broker_wait = PeerWait::NotStarted);
        }
        if layers.fixed().is_controller() && self.view.runs_under_strimzi() {
            self.view
                .status
                .update(|it| it.controller_wait = PeerWait::starting_at(now));
        }
    }

    /// Handles the awaited peers in a heartbeat response that shows this broker as unfenced.
    pub(crate) fn review_broker_wait(&self, awaited_peers: &[i32], now: Instant) {
        let missing = if self.counts_broker_probes() {
            self.peers_without_probe()
        } else {
            awaited_peers.to_vec()
        };
        let change = self
            .view
            .status
            .update(|it| it.broker_wait.review(&missing, now));
        self.log_wait("broker", change, &missing);
    }

    /// The limit also applies while no controller responds.
    pub(crate) fn expire_broker_wait(&self, now: Instant) {
        if let Some(missing) = self.view.status.update(|it| it.broker_wait.expire(now)) {
            self.log_wait("broker", Some(WaitChange::Expired), &missing);
        }
    }

    /// Fails with the reason while this node's controller waits for its peers.
    pub fn review_controller_wait(&self, now: Instant) -> Result<(), String> {
        let has_time_left = || {
            self.view
                .status
                .read(|it| it.controller_wait.has_time_left(now))
        };
        if self.view.published_offset().0 < 0 && has_time_left() {
            return Err(NotReady::NoMetadata.to_string());
        }
        let missing = self.peers_without_probe();
        let change = self
            .view
            .status
            .update(|it| it.controller_wait.review(&missing, now));
        self.log_wait("controller", change, &missing);
        if has_time_left() {
            return Err(format!(
                "nodes {missing:?} have not confirmed that they reach it"
            ));
        }
        Ok(())
    }

    fn log_wait(&self, role: &str, change: Option<WaitChange>, missing: &[i32]) {
        match change {
            Some(WaitChange::Missing) => info!(
                "waiting up to a minute for nodes {missing:?} to reach this {role} by its host name"
            ),
            Some(WaitChange::Reached { has_waited })
                if has_waited || self.view.runs_under_strimzi() =>
            {
                info!("all other nodes reach this {role}");
            }
            Some(WaitChange::Expired) => warn!(
                "this {role} is reported as ready after a minute, although nodes {missing:?} have not confirmed that \
                 they reach it: unless they run Apache Kafka, check that they resolve its host name to its address"
            ),
            Some(WaitChange::Reached { .. }) | None => {}
        }
    }

    /// Records the sender of an ApiVersions request, if that is a peer's probe.
    pub(crate) fn record_probe(&self, listener: usize, client_id: &str) {
        let Some(sender) = self.probe_sender(listener, client_id) else {
            return;
        };
        let mut peers = self.probing_peers();
        if peers.len() < PEERS_MAX {
            peers.insert(sender);
        }
    }

    fn probe_sender(&self, listener: usize, client_id: &str) -> Option<BrokerId> {
        if self.view.listener_kind(listener) == ListenerKind::Controller {
            return controller_probe_sender(client_id);
        }
        // Each broker probes a new address, with its node id as the client id. Health probes come only from neighbors.
        let sender = BrokerId(client_id.parse().ok()?);
        let is_awaited = self.view.listener_name(listener)
            == self.view.settings.inter_broker_listener
            && self.counts_broker_probes();
        is_awaited.then_some(sender)
    }

    /// The unfenced brokers that have not reached this node since it started, and for a controller also the other voters.
    fn peers_without_probe(&self) -> Vec<i32> {
        let layers = self.view.layers();
        let image = self.view.image();
        let unfenced = image.cluster.brokers.values().filter(|it| !it.fenced);
        let mut peers: BTreeSet<BrokerId> = unfenced.map(|it| it.id).collect();
        if layers.fixed().is_controller() {
            peers.extend(layers.fixed().voters().iter().map(|it| it.id));
        }
        peers.remove(&self.view.node());
        let probing = self.probing_peers();
        peers.difference(&probing).map(|id| id.0).collect()
    }
}
