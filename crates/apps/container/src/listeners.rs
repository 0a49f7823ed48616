//! Listeners as the keys describe them, and the container's own addresses.

use std::net::{Ipv4Addr, UdpSocket};

use milena_base::address::trim_brackets;
use milena_client::Address;
use milena_config::{Endpoint, NodeConfig, SecurityProtocol};

use crate::variables::{Keys, get};

/// A listener's name and security protocol, in upper case.
pub struct Listener {
    pub name: String,
    pub protocol: String,
}

impl Listener {
    pub fn has_tls(&self) -> bool {
        self.protocol.ends_with("SSL")
    }

    /// Returns `key` with this listener's prefix.
    pub fn key(&self, key: &str) -> String {
        format!("listener.name.{}.{key}", self.name).to_lowercase()
    }
}

/// Returns the items of a comma-separated value, in upper case.
pub fn list(keys: &Keys, key: &str) -> Vec<String> {
    let items = get(keys, key)
        .into_iter()
        .flat_map(|items| items.split(','));
    items.map(|item| item.trim().to_uppercase()).collect()
}

/// Returns the node's own listeners, and those of the controllers that it connects to.
pub fn all(keys: &Keys) -> Vec<Listener> {
    let protocols = list(keys, "listener.security.protocol.map");
    let all = [
        list(keys, "listeners"),
        list(keys, "controller.listener.names"),
    ]
    .concat();
    let listener = |text: &String| {
        let name = text.split(':').next().unwrap_or_default();
        let protocol = protocols
            .iter()
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix(':'));
        Listener {
            name: name.to_owned(),
            protocol: protocol.unwrap_or(name).to_owned(),
        }
    };
    all.iter().map(listener).collect()
}

/// Returns the port of `NAME://host:port` or `id@host:port`.
pub fn port(listener: &str) -> Option<u16> {
    listener.rsplit_once(':')?.1.trim().parse().ok()
}

/// Returns the address at which a process in the container reaches a listener.
pub fn local_address(endpoint: &Endpoint) -> String {
    let host = match endpoint.host.as_str() {
        "" | "0.0.0.0" | "::" => "localhost",
        host => host,
    };
    Address::new(host, endpoint.port).to_string()
}

/// Returns an address at which a tool needs neither a certificate nor a login. The inter-broker listener is preferred,
/// because the others may advertise an address that is valid only outside the container.
pub fn plaintext_address(config: &NodeConfig) -> Option<String> {
    let endpoints = config
        .listeners()
        .iter()
        .filter(|listener| !listener.controller);
    let plaintext = endpoints
        .map(|listener| &listener.endpoint)
        .filter(|endpoint| endpoint.protocol == SecurityProtocol::Plaintext && endpoint.port != 0);
    let preferred =
        plaintext.min_by_key(|endpoint| endpoint.listener != config.inter_broker_listener());
    preferred.map(local_address)
}

/// Whether the host of `host:port` is this container. Only a local address can be bound.
pub fn is_own_address(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    UdpSocket::bind((trim_brackets(host), 0)).is_ok()
}

/// Returns the network of the default route as `GATEWAY/PREFIX`. `routes` is the content of `/proc/net/route`.
pub fn container_network(routes: &str) -> Option<String> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let address = |index: usize| {
            u32::from_str_radix(fields.get(index)?, 16)
                .ok()
                .map(u32::from_be)
        };
        Some((address(1)?, address(2)?, address(7)?))
    };
    let routes: Vec<(u32, u32, u32)> = routes.lines().filter_map(route).collect();
    let (_, gateway, _) = routes.iter().find(|(_, _, mask)| *mask == 0)?;
    let (_, _, mask) = routes
        .iter()
        .find(|(network, _, mask)| *mask != 0 && gateway & mask == *network)?;
    Some(format!(
        "{}/{}",
        Ipv4Addr::from_bits(*gateway),
        mask.count_ones()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_container_network_is_that_of_the_default_route() {
        let header = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n";
        let routes = format!(
            "{header}eth0 00000000 010012AC 0003 0 0 0 00000000\neth0 000012AC 00000000 0001 0 0 0 0000FFFF"
        );
        assert_eq!(container_network(&routes).as_deref(), Some("172.18.0.1/16"));
        assert_eq!(container_network(header), None);
    }
}
