//! The settings of this node's connections to other nodes.

use std::num::NonZeroU16;

use milena_base::address::is_loopback;
use milena_base::{BrokerId, Instant};
use milena_config::keys;
use milena_connection::LinkOptions;

use super::View;
use crate::events::peers::PeerChannel;

/// The three kinds of lanes together may take a quarter of the connections of an address.
const CONNECTIONS_PER_LANE: usize = 3 * 4;

impl View {
    /// How many lanes of each kind may have a connection to a broker. `limit_of` returns this node's limit on the
    /// connections from a host, which the peer probably has too.
    pub fn lanes_max(
        &self,
        peer: BrokerId,
        limit_of: impl FnOnce(&str) -> usize,
        now: Instant,
    ) -> NonZeroU16 {
        if self.has_recently_refused(peer, now) {
            return NonZeroU16::MIN;
        }
        let name = self.settings.inter_broker_listener.as_str();
        let own = self.settings.listeners.iter().find(|it| it.name == name);
        let host = own.map_or("", |it| it.advertised_host.as_str());
        let Ok(lanes) = u16::try_from(limit_of(host) / CONNECTIONS_PER_LANE) else {
            return NonZeroU16::MAX;
        };
        let image = self.image();
        let senders = image.cluster.brokers.values().filter(|it| it.id != peer);
        let hosts = senders.filter_map(|it| Some(it.listeners.get(name)?.host.as_str()));
        let sharing = hosts.filter(|it| *it == host || is_loopback(it)).count();
        NonZeroU16::new(lanes / (sharing as u16).max(1)).unwrap_or(NonZeroU16::MIN)
    }

    pub fn link_options(&self, channel: PeerChannel) -> LinkOptions {
        let idle_ms = self.layers().current().get(keys::CONNECTIONS_MAX_IDLE_MS);
        channel.link_options(channel.client_id(self.node()), idle_ms)
    }
}
