//! `advertised.container.network`: the network that a node shares with other containers.

use std::net::{IpAddr, Ipv4Addr};

use crate::NodeConfig;
use crate::keys;

/// An IPv4 network and its gateway, written as `GATEWAY/PREFIX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContainerNetwork {
    gateway: Ipv4Addr,
    mask: u32,
}

impl ContainerNetwork {
    pub(crate) fn parse(text: &str) -> Option<ContainerNetwork> {
        let (gateway, prefix) = text.split_once('/')?;
        let prefix: u32 = prefix.parse().ok().filter(|bits| (1..=32).contains(bits))?;
        Some(ContainerNetwork {
            gateway: gateway.parse().ok()?,
            mask: u32::MAX << (32 - prefix),
        })
    }

    /// Whether `client` is another container. Connections to a published port come from the gateway or from outside.
    pub fn is_neighbor(&self, client: IpAddr) -> bool {
        let IpAddr::V4(client) = client.to_canonical() else {
            return false;
        };
        client != self.gateway && (client.to_bits() ^ self.gateway.to_bits()) & self.mask == 0
    }
}

impl NodeConfig {
    /// Returns `advertised.container.network`, if it is set.
    pub fn container_network(&self) -> Option<ContainerNetwork> {
        ContainerNetwork::parse(self.get(keys::ADVERTISED_CONTAINER_NETWORK)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_hosts_of_the_network_are_neighbors() {
        let network = ContainerNetwork::parse("172.18.0.1/16").unwrap();
        let is_neighbor = |client: &str| network.is_neighbor(client.parse().unwrap());
        assert!(is_neighbor("172.18.3.4") && is_neighbor("::ffff:172.18.0.2"));
        for client in ["172.18.0.1", "192.168.65.1", "127.0.0.1", "::1"] {
            assert!(!is_neighbor(client), "{client}");
        }
        for text in ["172.18.0.1", "172.18.0.1/0", "172.18.0.1/33", "host/16"] {
            assert_eq!(ContainerNetwork::parse(text), None, "{text}");
        }
    }
}
