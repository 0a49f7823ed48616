//! The settings of this node's connections to other nodes.

use milena_config::keys;
use milena_connection::LinkOptions;

use super::View;
use crate::events::peers::PeerChannel;

impl View {
    pub fn link_options(&self, channel: PeerChannel) -> LinkOptions {
        let idle_ms = self.layers().current().get(keys::CONNECTIONS_MAX_IDLE_MS);
        channel.link_options(channel.client_id(self.node()), idle_ms)
    }
}
