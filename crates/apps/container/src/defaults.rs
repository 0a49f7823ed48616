//! Keys that compose files omit, because their image had them in its own file or got them from ZooKeeper.

use std::fs;

use milena_base::address::{is_loopback, split_host_port};
use milena_config::CONTAINERS;
use milena_zk_migration::listeners_of_old_keys;

use crate::listeners::{self, list, port};
use crate::replication;
use crate::variables::{Image, Keys, get};

const CONTROLLER: &str = "CONTROLLER";
const BROKER_PORT: u16 = 9092;
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const DEFAULT_PROTOCOLS: &str =
    "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// Sets a key unless the user has set it.
pub fn set(keys: &mut Keys, key: impl Into<String>, value: &str) {
    keys.entry(key.into()).or_insert_with(|| value.into());
}

/// Adds the missing keys. Invalid values are left for the server to report.
pub fn complete(keys: &mut Keys, image: Image, warnings: &mut Vec<String>) {
    warn_of_overridden_keys(keys, warnings);
    listeners_of_old_keys(keys);
    let roles = list(keys, "process.roles");
    if get(keys, "listeners").is_none()
        && roles != [CONTROLLER]
        && let Some(advertised) = keys.get("advertised.listeners")
    {
        keys.insert("listeners".into(), on_all_addresses(advertised));
    }
    let mut is_standalone = false;
    if roles.is_empty() && get(keys, "zookeeper.connect").is_some() {
        add_inter_container_listener(keys);
    } else if roles.is_empty() {
        is_standalone = list(keys, VOTERS).len() < 2 && list(keys, BOOTSTRAP_SERVERS).len() < 2;
        make_combined(keys, image, warnings);
    } else if image == Image::Bitnami && roles.len() == 2 {
        set_default_listener(keys);
        add_controller(keys);
    }
    if is_standalone || image != Image::Apache {
        // As in Kafka's sample files, the first member of a group does not wait for others.
        set(keys, "group.initial.rebalance.delay.ms", "0");
    }
    warnings.extend(replication::set_factors(keys, image, is_standalone));
}

fn warn_of_overridden_keys(keys: &Keys, warnings: &mut Vec<String>) {
    for (old, new) in [
        ("advertised.host.name", "advertised.listeners"),
        ("advertised.port", "advertised.listeners"),
        ("host.name", "listeners"),
        ("port", "listeners"),
    ] {
        if get(keys, old).is_some() && get(keys, new).is_some() {
            warnings.push(format!("{old} is ignored, because {new} is set"));
        }
    }
}

/// Returns whether the default was needed.
fn set_default_listener(keys: &mut Keys) -> bool {
    let is_missing = get(keys, "listeners").is_none();
    if is_missing {
        keys.insert("listeners".into(), format!("PLAINTEXT://:{BROKER_PORT}"));
    }
    is_missing
}

/// Makes a node without roles both broker and controller.
fn make_combined(keys: &mut Keys, image: Image, warnings: &mut Vec<String>) {
    let broker_id = keys.remove("broker.id").filter(|id| id != "-1");
    set(keys, "node.id", broker_id.as_deref().unwrap_or("1"));
    if broker_id.is_some_and(|id| id != keys["node.id"]) {
        warnings.push("broker.id is ignored, because node.id is set".into());
    }
    if set_default_listener(keys) {
        // This is the address of a client on the host that publishes the port.
        set(
            keys,
            "advertised.listeners",
            &format!("PLAINTEXT://localhost:{BROKER_PORT}"),
        );
        let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
        // bitnami's image advertises its host name, so its files expect other containers to connect.
        if let Some(network) =
            listeners::container_network(&routes).filter(|_| image == Image::Bitnami)
        {
            set(keys, "advertised.container.network", &network);
        }
    }
    keys.insert("process.roles".into(), "broker,controller".into());
    add_controller(keys);
}

/// Adds what is missing of a controller's listener, its protocol and its quorum. Without a quorum, a new listener is
/// private.
fn add_controller(keys: &mut Keys) {
    let name = list(keys, "controller.listener.names").into_iter().next();
    let name = name.unwrap_or_else(|| CONTROLLER.to_owned());
    set(keys, "controller.listener.names", &name);
    let prefix = format!("{name}:");
    let listeners = list(keys, "listeners");
    let port_of =
        |items: &[String], prefix: &str| port(items.iter().find(|item| item.starts_with(prefix))?);
    let listener_port = port_of(&listeners, &prefix);
    let id = get(keys, "node.id")
        .or(get(keys, "broker.id"))
        .unwrap_or_default();
    let is_free = |candidate: &u16| {
        listeners
            .iter()
            .all(|listener| port(listener) != Some(*candidate))
    };
    let controller_port = listener_port
        .or_else(|| port_of(&list(keys, VOTERS), &format!("{id}@")))
        .or_else(|| (BROKER_PORT + 1..u16::MAX).find(is_free))
        .unwrap_or_default();
    let has_quorum = get(keys, VOTERS).or(get(keys, BOOTSTRAP_SERVERS)).is_some();
    if listener_port.is_none() {
        let host = if has_quorum { "" } else { "localhost" };
        append(
            keys,
            "listeners",
            &format!("{name}://{host}:{controller_port}"),
        );
    }
    // If the user wrote both the listener and the map, a missing entry is an error, not a request for PLAINTEXT.
    let may_extend_map = listener_port.is_none() || !keys.contains_key(PROTOCOL_MAP);
    set(keys, PROTOCOL_MAP, DEFAULT_PROTOCOLS);
    if may_extend_map
        && !list(keys, PROTOCOL_MAP)
            .iter()
            .any(|pair| pair.starts_with(&prefix))
    {
        append(keys, PROTOCOL_MAP, &format!("{name}:PLAINTEXT"));
    }
    if !has_quorum {
        keys.insert(
            BOOTSTRAP_SERVERS.into(),
            format!("localhost:{controller_port}"),
        );
    }
}

fn append(keys: &mut Keys, key: &str, item: &str) {
    if let Some(list) = keys.get_mut(key) {
        *list = format!("{list},{item}");
    }
}

/// Returns the same listeners, bound to every address of the container.
fn on_all_addresses(advertised: &str) -> String {
    let all = advertised.split(',').map(|listener| {
        match listener.split_once("://").zip(port(listener)) {
            Some(((name, _), port)) => format!("{name}://0.0.0.0:{port}"),
            None => listener.to_owned(),
        }
    });
    all.collect::<Vec<_>>().join(",")
}

/// If there is only one listener, brokers get a second one, because the advertised address is often valid only on the
/// host.
fn add_inter_container_listener(keys: &mut Keys) {
    let is_single = match &list(keys, "listeners")[..] {
        [] => true,
        [listener] => listener.starts_with("PLAINTEXT://") && !has_loopback_host(listener),
        _ => false,
    };
    // The new listener accepts every client, so it is added only if the user's listener does too.
    let is_secured = |protocol: &str| protocol.trim() != "PLAINTEXT";
    let requires_login = list(keys, PROTOCOL_MAP)
        .iter()
        .any(|pair| pair.strip_prefix("PLAINTEXT:").is_some_and(is_secured))
        || list(keys, "security.inter.broker.protocol")
            .iter()
            .any(|protocol| is_secured(protocol));
    if !is_single || requires_login || keys.contains_key("inter.broker.listener.name") {
        return;
    }
    set_default_listener(keys);
    for key in ["listeners", "advertised.listeners"] {
        append(keys, key, &format!("{CONTAINERS}://:0"));
    }
    keys.remove("security.inter.broker.protocol");
    keys.insert("inter.broker.listener.name".into(), CONTAINERS.into());
    set(keys, PROTOCOL_MAP, "PLAINTEXT:PLAINTEXT");
    append(keys, PROTOCOL_MAP, &format!("{CONTAINERS}:PLAINTEXT"));
}

fn has_loopback_host(listener: &str) -> bool {
    let address = listener
        .split_once("://")
        .and_then(|(_, rest)| split_host_port(rest));
    address.is_some_and(|(host, _)| is_loopback(host))
}

#[cfg(test)]
mod tests {
    use milena_config::NodeConfig;

    use super::*;
    use crate::variables::pairs;

    fn completed(text: &str, image: Image) -> Keys {
        let mut keys = pairs(text);
        complete(&mut keys, image, &mut Vec::new());
        keys
    }

    #[test]
    fn a_node_without_roles_is_a_cluster_of_its_own() {
        let keys = completed(
            "broker.id=-1 listeners=PLAINTEXT://:9093",
            Image::Wurstmeister,
        );
        assert_eq!(keys["process.roles"], "broker,controller");
        assert_eq!(keys["node.id"], "1");
        assert_eq!(
            keys["listeners"],
            "PLAINTEXT://:9093,CONTROLLER://localhost:9094"
        );
        assert_eq!(keys["offsets.topic.replication.factor"], "1");
    }

    #[test]
    fn bitnami_files_may_omit_parts_of_the_controller() {
        for text in [
            "listeners=PLAINTEXT://:9092,CONTROLLER://:9093",
            "listeners=A://:9092,CONTROLLER://:9095 inter.broker.listener.name=A \
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,A:PLAINTEXT",
            "broker.id=4 controller.quorum.voters=4@kafka:9099",
            "node.id=0 process.roles=controller,broker",
        ] {
            let properties = completed(text, Image::Bitnami).into_iter().collect();
            let (config, _) = NodeConfig::from_properties(&properties).expect(text);
            assert!(
                config.is_controller() && config.listeners().len() == 2,
                "{text}"
            );
        }
    }

    #[test]
    fn host_name_and_port_keys_become_listeners() {
        let text = "advertised.host.name=127.0.0.1 port=9092 advertised.port=32768";
        let keys = completed(text, Image::Wurstmeister);
        assert_eq!(keys["advertised.listeners"], "PLAINTEXT://127.0.0.1:32768");
        assert_eq!(
            keys["listeners"],
            "PLAINTEXT://:9092,CONTROLLER://localhost:9093"
        );
        assert!(!keys.contains_key("port"));
    }

    #[test]
    fn listeners_follow_the_advertised_ones() {
        let text = "process.roles=broker advertised.listeners=INSIDE://kafka:29092,OUTSIDE://localhost:9092";
        let keys = completed(text, Image::Apache);
        assert_eq!(
            keys["listeners"],
            "INSIDE://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092"
        );
        assert!(!keys.contains_key("node.id"));
    }

    #[test]
    fn containers_with_a_zookeeper_reach_each_other() {
        let text = "zookeeper.connect=z:2181 advertised.host.name=127.0.0.1 port=9092";
        let keys = completed(text, Image::Wurstmeister);
        assert_eq!(
            keys["advertised.listeners"],
            "PLAINTEXT://127.0.0.1:9092,CONTAINERS://:0"
        );
        assert_eq!(keys["listeners"], "PLAINTEXT://:9092,CONTAINERS://:0");
        assert_eq!(keys["inter.broker.listener.name"], CONTAINERS);
        // A file with its own inter-broker listener is not changed.
        let text =
            "zookeeper.connect=z:2181 inter.broker.listener.name=IN listeners=IN://:1,OUT://:2";
        let keys = completed(text, Image::Apache);
        assert_eq!(keys["listeners"], "IN://:1,OUT://:2");
        assert!(!keys.contains_key("process.roles"));
    }

    #[test]
    fn a_restricted_node_gets_no_open_listener() {
        for text in [
            "listeners=PLAINTEXT://:9092 listener.security.protocol.map=PLAINTEXT:SASL_SSL",
            "listeners=PLAINTEXT://:9092 security.inter.broker.protocol=SSL",
            "listeners=PLAINTEXT://127.0.0.1:9092",
            "listeners=PLAINTEXT://localhost:9092",
        ] {
            let keys = completed(&format!("zookeeper.connect=z {text}"), Image::Wurstmeister);
            assert!(!keys["listeners"].contains(CONTAINERS), "{text}");
        }
    }

    #[test]
    fn a_node_with_several_bootstrap_servers_keeps_three_replicas() {
        let keys = completed(&format!("{BOOTSTRAP_SERVERS}=a:1,b:1,c:1"), Image::Bitnami);
        assert!(!keys.contains_key("offsets.topic.replication.factor"));
    }
}
