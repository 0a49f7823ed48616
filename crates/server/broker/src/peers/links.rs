//! The addresses, logins and limits of this node's connections to other nodes, which are called *links*.

use std::num::NonZeroU16;
use std::sync::Arc;

use milena_base::address::is_loopback;
use milena_base::{BrokerId, Instant, Now};
use milena_config::keys;
use milena_connection::{ExpectedPeer, LinkOptions, Login};

use super::refusals::Refusals;
use crate::events::peers::{PeerAddress, PeerChannel};
use crate::view::View;

/// The three kinds of lanes together may take a quarter of the connections of an address.
const CONNECTIONS_PER_LANE: usize = 3 * 4;

pub struct Links {
    view: Arc<View>,
    pub refusals: Refusals,
}

impl Links {
    pub(super) fn new(view: Arc<View>) -> Links {
        Links {
            refusals: Refusals::new(view.clone()),
            view,
        }
    }

    /// A peer's host and port according to the published metadata.
    pub fn resolve_peer(&self, peer: &PeerAddress) -> Option<(String, u16)> {
        match peer {
            PeerAddress::Endpoint { host, port, .. } => Some((host.clone(), *port)),
            PeerAddress::Broker(_) if !self.view.settings.peer_logins.can_reach_brokers => None,
            PeerAddress::Broker(id) => {
                let image = self.view.image();
                let listeners = &image.cluster.broker(*id)?.listeners;
                let endpoint = listeners.get(self.view.settings.inter_broker_listener.as_str())?;
                Some((endpoint.host.to_string(), endpoint.port))
            }
        }
    }

    /// The identity that a connection to this node must confirm.
    pub fn expected_peer(&self, node: Option<BrokerId>) -> ExpectedPeer {
        let cluster_id = self.view.settings.cluster_id.clone().into();
        ExpectedPeer { cluster_id, node }
    }

    /// The SASL login for connecting to a host in a lane, or `None` if none is required.
    pub fn login_for_peer(
        &self,
        host: &str,
        channel: PeerChannel,
        now: Now,
    ) -> Option<Box<dyn Login>> {
        let logins = &self.view.settings.peer_logins;
        let logins = if channel.is_to_controller() {
            logins.to_controllers()
        } else {
            logins.to_brokers()
        };
        Some(logins?.begin(host, now))
    }

    /// How many lanes of each kind may have a connection to a broker. `limit_of` returns this node's limit on the
    /// connections from a host, which the peer probably has too.
    pub fn lanes_max(
        &self,
        peer: BrokerId,
        limit_of: impl FnOnce(&str) -> usize,
        now: Instant,
    ) -> NonZeroU16 {
        if self.refusals.has_recently_refused(peer, now) {
            return NonZeroU16::MIN;
        }
        let name = self.view.settings.inter_broker_listener.as_str();
        let own = self
            .view
            .settings
            .listeners
            .iter()
            .find(|it| it.name == name);
        let host = own.map_or("", |it| it.advertised_host.as_str());
        let Ok(lanes) = u16::try_from(limit_of(host) / CONNECTIONS_PER_LANE) else {
            return NonZeroU16::MAX;
        };
        let image = self.view.image();
        let senders = image.cluster.brokers.values().filter(|it| it.id != peer);
        let hosts = senders.filter_map(|it| Some(it.listeners.get(name)?.host.as_str()));
        let sharing = hosts.filter(|it| *it == host || is_loopback(it)).count();
        NonZeroU16::new(lanes / (sharing as u16).max(1)).unwrap_or(NonZeroU16::MIN)
    }

    pub fn link_options(&self, channel: PeerChannel) -> LinkOptions {
        let idle_ms = self
            .view
            .layers()
            .current()
            .get(keys::CONNECTIONS_MAX_IDLE_MS);
        channel.link_options(channel.client_id(self.view.node()), idle_ms)
    }
}
