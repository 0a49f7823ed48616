//! The listeners of brokers, from their configs, and their certificates.

use std::collections::BTreeMap;

use milena_base::BrokerId;
use milena_base::address::split_port;
use milena_client::{Address, Client, Error};
use milena_config::{Endpoint, NodeConfig, SecurityProtocol};
use milena_metadata::ConfigResource;
use milena_tls::{Certificate, ServerTls};

use crate::shared::config_resources;

/// A listener of a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    pub name: String,
    pub address: Address,
    pub has_tls: bool,
}

/// The listeners of every broker in the cluster.
pub async fn from_cluster(client: &mut Client) -> Result<Vec<(BrokerId, Vec<Listener>)>, Error> {
    client.metadata("metadata", Some(&[])).await?;
    let nodes = client.nodes().clone();
    let mut all = Vec::new();
    for node in nodes.into_values() {
        let name = node.id.to_string();
        let configs = config_resources::describe(client, ConfigResource::BROKER, &name).await?;
        let value = |key: &str| {
            let found = configs.iter().find(|config| config.name.as_str() == key);
            found
                .and_then(|config| config.value.as_deref())
                .unwrap_or_default()
        };
        let listeners = listeners(
            &node.address.host,
            value("listeners"),
            value("advertised.listeners"),
            value("listener.security.protocol.map"),
        );
        all.push((node.id, listeners));
    }
    Ok(all)
}

/// A listener that is not advertised is reached at the broker's host.
pub fn listeners(host: &str, bound: &str, advertised: &str, protocols: &str) -> Vec<Listener> {
    let protocols = protocols
        .split(',')
        .filter_map(|entry| entry.split_once(':'));
    let protocols: BTreeMap<String, &str> = protocols
        .map(|(name, protocol)| (name.trim().to_uppercase(), protocol.trim()))
        .collect();
    let mut found: BTreeMap<String, Listener> = BTreeMap::new();
    for text in bound.split(',').chain(advertised.split(',')) {
        let Some((name, address)) = text.trim().split_once("://") else {
            continue;
        };
        let name = name.to_uppercase();
        let wildcards = ["", "0.0.0.0", "[::]"];
        let address = match split_port(address) {
            Some((bound_host, port)) if wildcards.contains(&bound_host) => {
                Some(Address::new(host, port))
            }
            _ => Address::parse(address),
        };
        if let Some(address) = address {
            let protocol = protocols.get(&name).copied().unwrap_or(&name);
            let has_tls = protocol.to_uppercase().ends_with("SSL");
            let listener = Listener {
                name: name.clone(),
                address,
                has_tls,
            };
            found.insert(name, listener);
        }
    }
    found.into_values().collect()
}

/// The certificates of each listener with TLS, or why they can't be read.
pub(crate) fn certificates_from_config(
    config: &NodeConfig,
) -> Vec<(&Endpoint, Result<Vec<Certificate>, String>)> {
    let endpoints = config.listeners().iter().map(|listener| &listener.endpoint);
    let secured = endpoints.filter(|endpoint| {
        matches!(
            endpoint.protocol,
            SecurityProtocol::Ssl | SecurityProtocol::SaslSsl
        )
    });
    let found = secured.map(|endpoint| {
        let keys = |key: &str| config.at_listener(&endpoint.listener, key);
        let tls = ServerTls::new(&keys, &|path| std::fs::read(path));
        (
            endpoint,
            tls.map_err(String::from)
                .map(|tls| tls.certificates().to_vec()),
        )
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_reached_at_their_advertised_address() {
        let found = listeners(
            "k1",
            "SSL://:9092,C://0.0.0.0:9093,PLAINTEXT://10.0.0.1:1",
            "SSL://public:19092",
            "SSL:SSL,c:SASL_SSL,PLAINTEXT:PLAINTEXT",
        );
        let shown = |l: &Listener| format!("{} {} {}", l.name, l.address, l.has_tls);
        let shown: Vec<String> = found.iter().map(shown).collect();
        assert_eq!(
            shown,
            [
                "C k1:9093 true",
                "PLAINTEXT 10.0.0.1:1 false",
                "SSL public:19092 true"
            ]
        );
    }
}
