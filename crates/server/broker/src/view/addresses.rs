//! Node addresses that depend on the requesting client.

use std::net::IpAddr;
use std::sync::atomic::Ordering;

use milena_base::address::{is_loopback, trim_brackets};
use milena_config::CONTAINERS;
use milena_metadata::Broker;
use milena_protocol::Str;
use tracing::warn;

use super::View;
use crate::events::caller::Caller;

pub(crate) fn depends_on_dns(host: &str) -> bool {
    !is_loopback(host) && trim_brackets(host).parse::<IpAddr>().is_err()
}

impl View {
    /// Whether other brokers have to resolve a host name in order to reach this one.
    pub(crate) fn is_reached_through_dns(&self) -> bool {
        let settings = &self.settings;
        let mut listeners = settings.listeners.iter();
        let own = listeners.find(|listener| listener.name == settings.inter_broker_listener);
        own.is_some_and(|listener| depends_on_dns(&listener.advertised_host))
    }

    /// Whether this broker is the only one. Otherwise it needs a single address that is valid for all clients.
    fn is_single_broker(&self) -> bool {
        let is_single_broker = self.image().cluster.brokers.len() < 2;
        if !is_single_broker && !self.has_warned_of_address.swap(true, Ordering::Relaxed) {
            warn!(
                "another broker has joined, and advertised.listeners is not set: this machine's name, {}, is \
                 advertised to clients. Set it, or the next start will fail",
                self.settings.listeners[0].advertised_host
            );
        }
        is_single_broker
    }

    /// The address at which a client reaches a broker, or `None` if that broker lacks the client's listener.
    ///
    /// Containers often all advertise the same host address, which can only mean the node that the client is connected
    /// to. For the other brokers, the inter-container listener is returned. A client inside this container can reach
    /// neither external address, so it gets the address that this node listens on.
    pub(crate) fn endpoint(&self, broker: &Broker, caller: &Caller) -> Option<(Str, u16)> {
        let listener = &self.settings.listeners[caller.listener];
        let endpoint = broker.listeners.get(listener.name.as_str())?;
        if broker.id == self.settings.node
            && let Some(dynamic_address) = self.layers.load().dynamic_address(&listener.name)
        {
            return Some((dynamic_address.host.into(), dynamic_address.port));
        }
        let is_in_container_network = broker.id == self.settings.node
            && !caller.is_local
            && listener
                .container_network
                .is_some_and(|network| network.is_neighbor(caller.host));
        if is_in_container_network || listener.advertises_local_address && self.is_single_broker() {
            return Some((caller.local_address.to_string().into(), listener.bind_port));
        }
        let advertised = (endpoint.host.clone(), endpoint.port);
        let internal = broker.listeners.get(CONTAINERS);
        let Some(internal) = internal.filter(|_| self.settings.inter_broker_listener == CONTAINERS)
        else {
            return Some(advertised);
        };
        let is_local = caller.is_local;
        if broker.id == self.settings.node {
            return Some(if is_local {
                ("localhost".into(), listener.bind_port)
            } else {
                advertised
            });
        }
        let has_same_address =
            advertised.0 == *listener.advertised_host && advertised.1 == listener.advertised_port;
        Some(if is_local || has_same_address {
            (internal.host.clone(), internal.port)
        } else {
            advertised
        })
    }
}
