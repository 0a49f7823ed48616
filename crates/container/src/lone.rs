//! Keys that compose files leave out, since their image had them in a file of its own or asked ZooKeeper.

use milena_config::zookeeper::{CONTAINERS, listeners_of_old_keys};

use super::variables::{Image, Keys};

/// Kafka's own example files have these, and so do the images: a single node can't copy its internal topics, and the first member of
/// a group is not to wait for others.
const FOR_ONE: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];
const CONTROLLER: &str = "CONTROLLER";
const BROKER_PORT: u16 = 9092;

/// Completes what variables say; whether the node is a cluster of its own. What is wrong in a value is the server's to tell.
pub fn complete(keys: &mut Keys, image: Image) -> bool {
    let has = |keys: &Keys, key: &str| keys.get(key).is_some_and(|value| !value.is_empty());
    listeners_of_old_keys(keys);
    if !has(keys, "listeners")
        && keys.get("process.roles").map(String::as_str) != Some("controller")
        && let Some(advertised) = keys.get("advertised.listeners")
    {
        let listeners = on_all_addresses(advertised);
        keys.insert("listeners".into(), listeners);
    }
    if has(keys, "process.roles") {
        if image != Image::Apache {
            for_one(keys);
        }
        return false;
    }
    if has(keys, "zookeeper.connect") {
        // The server finds the others there, or founds a cluster.
        if image != Image::Apache {
            for_one(keys);
        }
        between_containers(keys);
        return false;
    }
    for_one(keys);
    alone(keys);
    true
}

fn for_one(keys: &mut Keys) {
    for (key, value) in FOR_ONE {
        keys.entry((*key).into()).or_insert_with(|| (*value).into());
    }
}

/// Broker and controller in one, whose controller nobody else reaches.
fn alone(keys: &mut Keys) {
    let id = keys.remove("broker.id").filter(|id| id != "-1");
    keys.entry("node.id".into())
        .or_insert_with(|| id.unwrap_or_else(|| "1".into()));
    let listeners = keys.entry("listeners".into()).or_default();
    let is_default = listeners.is_empty();
    if is_default {
        *listeners = format!("PLAINTEXT://:{BROKER_PORT}");
    }
    let taken: Vec<u16> = listeners.split(',').filter_map(port).collect();
    let port = (BROKER_PORT + 1..).find(|port| !taken.contains(port));
    let port = port.expect("ports are not all taken");
    *listeners += &format!(",{CONTROLLER}://localhost:{port}");
    if is_default {
        // Who publishes the port on a machine reaches it there.
        keys.entry("advertised.listeners".into())
            .or_insert_with(|| format!("PLAINTEXT://localhost:{BROKER_PORT}"));
    }
    let map = keys
        .entry("listener.security.protocol.map".into())
        .or_insert_with(|| {
            "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL".into()
        });
    *map += &format!(",{CONTROLLER}:PLAINTEXT");
    for (key, value) in [
        ("process.roles", "broker,controller".to_owned()),
        ("controller.listener.names", CONTROLLER.to_owned()),
        (
            "controller.quorum.bootstrap.servers",
            format!("localhost:{port}"),
        ),
    ] {
        keys.insert(key.into(), value);
    }
}

/// The port of `NAME://host:port`.
fn port(listener: &str) -> Option<u16> {
    listener.rsplit_once(':')?.1.trim().parse().ok()
}

/// The same listeners, which take every address of the container.
fn on_all_addresses(advertised: &str) -> String {
    let all = advertised.split(',').map(|listener| {
        let parts = listener
            .split_once("://")
            .and_then(|(name, at)| Some((name, at.rsplit_once(':')?.1)));
        match parts {
            Some((name, port)) => format!("{name}://0.0.0.0:{port}"),
            None => listener.to_owned(),
        }
    });
    all.collect::<Vec<_>>().join(",")
}

/// Where the file has one listener, containers get another one of their own: what is advertised is often good outside alone.
fn between_containers(keys: &mut Keys) {
    let listeners = keys.get("listeners").cloned();
    let listeners = listeners.unwrap_or_else(|| format!("PLAINTEXT://:{BROKER_PORT}"));
    let is_one = !listeners.contains(',') && listeners.trim().starts_with("PLAINTEXT://");
    if !is_one || keys.contains_key("inter.broker.listener.name") {
        return;
    }
    let more = |list: &str| format!("{list},{CONTAINERS}://:0");
    if let Some(advertised) = keys.get_mut("advertised.listeners") {
        *advertised = more(advertised);
    }
    keys.insert("listeners".into(), more(&listeners));
    keys.remove("security.inter.broker.protocol");
    keys.insert("inter.broker.listener.name".into(), CONTAINERS.into());
    let map = keys.entry("listener.security.protocol.map".into());
    *map.or_insert_with(|| "PLAINTEXT:PLAINTEXT".into()) += &format!(",{CONTAINERS}:PLAINTEXT");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(text: &str, image: Image) -> Keys {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let mut keys: Keys = pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        complete(&mut keys, image);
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
        let listeners = "PLAINTEXT://:9093,CONTROLLER://localhost:9094";
        assert_eq!(keys["listeners"], listeners);
        assert_eq!(keys["offsets.topic.replication.factor"], "1");
    }

    #[test]
    fn the_classic_keys_mean_what_they_meant() {
        let text = "advertised.host.name=127.0.0.1 port=9092 advertised.port=32768";
        let keys = completed(text, Image::Wurstmeister);
        assert_eq!(keys["advertised.listeners"], "PLAINTEXT://127.0.0.1:32768");
        let listeners = "PLAINTEXT://:9092,CONTROLLER://localhost:9093";
        assert_eq!(keys["listeners"], listeners);
        assert!(!keys.contains_key("port"));
    }

    #[test]
    fn listeners_follow_the_advertised_ones() {
        let told = "INSIDE://kafka:29092,OUTSIDE://localhost:9092";
        let text = format!("process.roles=broker advertised.listeners={told}");
        let keys = completed(&text, Image::Apache);
        let listeners = "INSIDE://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092";
        assert_eq!(keys["listeners"], listeners);
        assert!(!keys.contains_key("node.id"), "a cluster's file says all");
    }

    #[test]
    fn containers_with_a_zookeeper_reach_each_other() {
        let text = "zookeeper.connect=z:2181 advertised.host.name=127.0.0.1 port=9092";
        let keys = completed(text, Image::Wurstmeister);
        let told = "PLAINTEXT://127.0.0.1:9092,CONTAINERS://:0";
        assert_eq!(keys["advertised.listeners"], told);
        assert_eq!(keys["listeners"], "PLAINTEXT://:9092,CONTAINERS://:0");
        assert_eq!(keys["inter.broker.listener.name"], CONTAINERS);
        // Whoever has thought of it is left alone.
        let text =
            "zookeeper.connect=z:2181 inter.broker.listener.name=IN listeners=IN://:1,OUT://:2";
        let keys = completed(text, Image::Apache);
        assert_eq!(keys["listeners"], "IN://:1,OUT://:2");
        assert!(!keys.contains_key("process.roles"));
    }
}
