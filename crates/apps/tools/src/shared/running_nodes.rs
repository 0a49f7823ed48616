//! Finds the nodes of a cluster that are running, from the addresses in a stopped node's metadata and configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::{Address, ClientConfig, Connection, connect};
use milena_config::NodeConfig;
use milena_node_dirs::recovery::LogContents;
use milena_protocol::{ApiKey, DescribeClusterRequest};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

const TIMEOUT: Duration = Duration::from_secs(3);
const BROKER_ENDPOINTS: i8 = 1;
const CONTROLLER_ENDPOINTS: i8 = 2;

/// The cluster id of the broker or controller at the other end.
pub async fn cluster_id(connection: &Connection, deadline: Instant) -> Option<String> {
    let is_broker = connection.version(ApiKey::Metadata).is_some();
    let request = DescribeClusterRequest {
        endpoint_type: if is_broker {
            BROKER_ENDPOINTS
        } else {
            CONTROLLER_ENDPOINTS
        },
        ..Default::default()
    };
    let response = timeout_at(deadline, connection.call(&request)).await;
    let response = response.ok()?.ok()?;
    // Milena's controller names its cluster even if it cannot list the controllers.
    (!response.cluster_id.is_empty()).then(|| response.cluster_id.to_string())
}

/// Describes each known node that accepts connections, unless it shows that it belongs to another cluster. A node that
/// requires TLS or a login, or that is paused, cannot show that.
pub async fn find(contents: &LogContents, config: &NodeConfig, id: &str) -> BTreeSet<String> {
    let mut probes = JoinSet::new();
    for ((host, port), name) in known_addresses(contents, config) {
        let id = id.to_owned();
        probes.spawn(async move {
            drop(connect(&host, port, TIMEOUT).await.ok()?);
            let address = Address::new(host, port);
            let other = identify(&address).await.filter(|found| *found != id);
            other.is_none().then(|| format!("{name} at {address}"))
        });
    }
    probes.join_all().await.into_iter().flatten().collect()
}

async fn identify(address: &Address) -> Option<String> {
    let deadline = Instant::now() + TIMEOUT;
    let properties = [("bootstrap.servers".to_owned(), address.to_string())];
    let config = ClientConfig::new(&properties.into()).ok()?;
    let opening = Connection::open(address, ("node", false), &config);
    let connection = timeout_at(deadline, opening).await.ok()?.ok()?;
    cluster_id(&connection, deadline).await
}

fn known_addresses(contents: &LogContents, config: &NodeConfig) -> BTreeMap<(String, u16), String> {
    let mut known = BTreeMap::new();
    let mut add = |host: &str, port: u16, name: String| {
        if !host.is_empty() && port != 0 {
            known.insert((host.to_owned(), port), name);
        }
    };
    for (host, port) in config.bootstrap_servers() {
        add(host, *port, "a controller".into());
    }
    for voter in contents.voters.iter().flat_map(|voters| voters.iter()) {
        for endpoint in &voter.endpoints {
            add(
                &endpoint.host,
                endpoint.port,
                format!("controller {}", voter.key.id),
            );
        }
    }
    let cluster = &contents.image.cluster;
    for controller in cluster.controllers.values() {
        for endpoint in controller.listeners.values() {
            add(
                &endpoint.host,
                endpoint.port,
                format!("controller {}", controller.id),
            );
        }
    }
    for broker in cluster.brokers.values() {
        for endpoint in broker.listeners.values() {
            add(
                &endpoint.host,
                endpoint.port,
                format!("broker {}", broker.id),
            );
        }
    }
    known
}
