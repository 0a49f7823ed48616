//! Properties files of clusters with ZooKeeper: what a node is told by them, and the KRaft node that it becomes. Keys of that time
//! mean what they meant, or are named in a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use crate::node::{ConfigError, Problem, Warning};
use crate::properties::Properties;
use crate::value::Secret;
use crate::zookeeper_guard::{ZooKeeperGuard, refused};

/// The listener by which containers reach each other, where all advertise an address of the machine outside.
pub const CONTAINERS: &str = "CONTAINERS";
/// Names for the controllers' listener; the second one for files that use the first.
const CONTROLLER_LISTENERS: [&str; 2] = ["CONTROLLER", "QUORUM"];
const BROKER_PORT: u16 = 9092;
const DEFAULT_PROTOCOLS: &str =
    "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
/// Nodes add themselves to the voters while there are fewer.
const VOTERS_MAX: &str = "3";

/// An empty value counts as none, except for this key: there it turns the check of host names off.
const OFF_IF_EMPTY: &str = "ssl.endpoint.identification.algorithm";

/// Keys that have another name today, or several.
const RENAMED: &[(&str, &[&str])] = &[
    (
        "log.message.timestamp.difference.max.ms",
        &[
            "log.message.timestamp.after.max.ms",
            "log.message.timestamp.before.max.ms",
        ],
    ),
    (
        "delegation.token.master.key",
        &["delegation.token.secret.key"],
    ),
];
/// What old brokers encrypted their passwords in ZooKeeper with, and what before it.
const PASSWORD_SECRETS: [&str; 2] = ["password.encoder.secret", "password.encoder.old.secret"];
/// Keys that begin so have a value of `kafka-storage format --add-scram` each: a node that asks a ZooKeeper formats itself.
pub const ADD_SCRAM: &str = "zookeeper.add.scram.";
/// Keys without a meaning in a cluster that keeps its metadata itself. So is everything that begins with `zookeeper.` or
/// `password.encoder.`
const GONE: &[&str] = &[
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "inter.broker.protocol.version",
    "log.message.format.version",
    "offsets.commit.required.acks",
    "reserved.broker.max.id",
];
const OLD_AUTHORIZERS: &[&str] = &[
    "kafka.security.auth.SimpleAclAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
];
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A start with `zookeeper.connect` and without `process.roles`.
#[derive(Clone)]
pub struct ZooKeeperStart {
    /// `zookeeper.connect`.
    pub connect: String,
    /// `zookeeper.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `zookeeper.connection.timeout.ms`: how long a new node waits for ZooKeeper.
    pub connection_timeout: Duration,
    /// `broker.id`, unless ZooKeeper is to give one.
    pub node: Option<i32>,
    /// `reserved.broker.max.id`: ids that ZooKeeper gives are above.
    pub reserved_id_max: i32,
    /// `zookeeper.forget.cluster`: the id of a cluster whose disks are lost.
    pub forget: Option<String>,
    /// `password.encoder.secret` and `password.encoder.old.secret`.
    pub password_secrets: Vec<Secret>,
    /// The values of [`ADD_SCRAM`]: the first users of a new cluster.
    pub scram_users: Vec<Secret>,
    /// `zookeeper.ssl.*`, `zookeeper.set.acl`.
    pub guard: ZooKeeperGuard,
    /// `zookeeper.controller.port`, unless the node finds one.
    pub controller_port: Option<u16>,
    /// The ports of each other broker that is known on this machine.
    pub(crate) neighbours: BTreeSet<Vec<u16>>,
    keys: BTreeMap<String, String>,
}

/// Keys alone: values may be passwords.
impl std::fmt::Debug for ZooKeeperStart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.keys.keys()).finish()
    }
}

/// What a properties file of that time leaves open.
#[derive(Clone, Debug, Default)]
pub struct Place {
    pub node: i32,
    /// The address by which other nodes reach this one, unless its listeners name one.
    pub host: String,
    pub controller_port: u16,
    /// Controllers that are known.
    pub controllers: Vec<(String, u16)>,
}

fn problem(key: &str, value: &str, message: impl Into<String>) -> Problem {
    Problem {
        key: key.to_owned(),
        value: Some(value.to_owned()),
        message: message.into(),
    }
}

impl ZooKeeperStart {
    /// `None` where the file names no ZooKeeper, or is a KRaft node's all the same.
    ///
    /// # Errors
    /// What this version can't do with a ZooKeeper, and values that are none.
    pub fn read(
        properties: &Properties,
    ) -> Result<Option<(ZooKeeperStart, Vec<Warning>)>, ConfigError> {
        let roles = properties.get("process.roles");
        match roles.is_some_and(|roles| !roles.trim().is_empty()) {
            true => Ok(None),
            false => ZooKeeperStart::named(properties),
        }
    }

    /// The ZooKeeper that a file names, whatever node it is for.
    ///
    /// # Errors
    /// As [`ZooKeeperStart::read`].
    pub fn named(
        properties: &Properties,
    ) -> Result<Option<(ZooKeeperStart, Vec<Warning>)>, ConfigError> {
        let set = |key: &str| properties.get(key).filter(|value| !value.trim().is_empty());
        let Some(connect) = set("zookeeper.connect") else {
            return Ok(None);
        };
        let mut problems = refused(properties);
        let session = number(
            properties,
            "zookeeper.session.timeout.ms",
            18_000,
            &mut problems,
        );
        let connection = number(
            properties,
            "zookeeper.connection.timeout.ms",
            session,
            &mut problems,
        );
        let reserved_id_max = number(properties, "reserved.broker.max.id", 1000, &mut problems);
        let port = number(properties, "zookeeper.controller.port", 0, &mut problems);
        let key = match set("node.id") {
            Some(_) => "node.id",
            None => "broker.id",
        };
        let node: i32 = number(properties, key, -1, &mut problems);
        if node < 0 && set("broker.id.generation.enable") == Some("false") {
            let why = "without broker.id.generation.enable a broker needs an id of 0 or more";
            problems.push(problem(key, &node.to_string(), why));
        }
        if !problems.is_empty() {
            return Err(ConfigError { problems });
        }
        let mut keys = properties.as_map().clone();
        keys.retain(|key, value| !value.trim().is_empty() || key.ends_with(OFF_IF_EMPTY));
        listeners_of_old_keys(&mut keys);
        let warnings = drop_old_keys(&mut keys);
        let start = ZooKeeperStart {
            connect: connect.trim().to_owned(),
            session_timeout: Duration::from_millis(session),
            connection_timeout: Duration::from_millis(connection),
            node: (node >= 0).then_some(node),
            reserved_id_max,
            forget: set("zookeeper.forget.cluster").map(|id| id.trim().to_owned()),
            password_secrets: { PASSWORD_SECRETS.iter() }
                .filter_map(|key| set(key).map(|secret| Secret::new(secret.trim())))
                .collect(),
            scram_users: scram_users(properties),
            guard: ZooKeeperGuard::of(properties),
            controller_port: (port > 0).then_some(port),
            neighbours: BTreeSet::new(),
            keys,
        };
        Ok(Some((start, warnings)))
    }

    /// Name, host and port of the listeners, as the file has them.
    fn listeners(&self) -> String {
        let listeners = self.keys.get("listeners").cloned();
        listeners.unwrap_or_else(|| format!("PLAINTEXT://:{BROKER_PORT}"))
    }

    /// The ports that the brokers' listeners take.
    pub fn ports(&self) -> Vec<u16> {
        let listeners = self.listeners();
        let ports = listeners.split(',').filter_map(|l| Some(parts(l)?.2));
        ports.collect()
    }

    /// The address that the controller takes, where it does not take all: that of the listener between brokers.
    pub fn bind_host(&self) -> Option<String> {
        self.host_between_brokers(&self.listeners())
    }

    /// With TLS between brokers, the controller has to be found under the name in the broker's certificate: the one that it
    /// advertises, or else the machine's.
    pub fn certified_host(&self, of_machine: impl FnOnce() -> String) -> Option<String> {
        let (_, protocol) = between_brokers(&self.keys, self.protocols());
        protocol.to_uppercase().ends_with("SSL").then(|| {
            let told = self.keys.get("advertised.listeners").cloned();
            let told = told.unwrap_or_else(|| self.listeners());
            self.host_between_brokers(&told).unwrap_or_else(of_machine)
        })
    }

    /// The listener between containers has no host of its own: there the first listener's counts.
    fn host_between_brokers(&self, listeners: &str) -> Option<String> {
        let (between, _) = between_brokers(&self.keys, self.protocols());
        let is_it = |listener: &&str| named(listener, &between) && !named(listener, CONTAINERS);
        let listener = listeners.split(',').find(is_it);
        let (_, host, _) = parts(listener.or_else(|| listeners.split(',').next())?)?;
        (!is_every_address(host)).then(|| host.to_owned())
    }

    fn protocols(&self) -> &str {
        let protocols = self.keys.get("listener.security.protocol.map");
        protocols.map_or(DEFAULT_PROTOCOLS, String::as_str)
    }

    /// The properties of the KRaft node that this one is.
    pub fn node_properties(&self, place: &Place) -> Properties {
        let mut keys = self.keys.clone();
        let listeners = self.listeners();
        let takes = |name: &str| listeners.split(',').any(|l| named(l, name));
        let controller = match takes(CONTROLLER_LISTENERS[0]) {
            true => CONTROLLER_LISTENERS[1],
            false => CONTROLLER_LISTENERS[0],
        };
        let bind = self.bind_host().unwrap_or_default();
        let (bind, host) = (in_address(&bind), in_address(&place.host));
        let port = place.controller_port;
        let told = self.keys.get("advertised.listeners").unwrap_or(&listeners);
        let told = told.split(',').map(|listener| match parts(listener) {
            Some((name, at, port)) if is_every_address(at) => match name {
                CONTAINERS => format!("{name}://{host}:{port}"),
                _ => format!("{name}://:{port}"),
            },
            _ => listener.trim().to_owned(),
        });
        let told: Vec<String> = told.collect();
        let advertised = format!("{},{controller}://{host}:{port}", told.join(","));
        let protocols = self.protocols();
        let (between, protocol) = between_brokers(&keys, protocols);
        let protocols = format!("{protocols},{controller}:{protocol}");
        protect_alike(&mut keys, &between, controller);
        let known = place.controllers.iter();
        let known = known.map(|(host, port)| format!("{}:{port}", in_address(host)));
        let own = if host.is_empty() { "localhost" } else { &host };
        let mut known: Vec<String> = known.chain([format!("{own}:{port}")]).collect();
        known.sort();
        known.dedup();
        keys.remove("broker.id");
        for (key, value) in [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", place.node.to_string()),
            (
                "listeners",
                format!("{listeners},{controller}://{bind}:{port}"),
            ),
            ("advertised.listeners", advertised),
            ("listener.security.protocol.map", protocols),
            ("controller.listener.names", controller.to_owned()),
            ("controller.quorum.bootstrap.servers", known.join(",")),
            ("controller.quorum.auto.join.enable", "true".to_owned()),
            (
                "controller.quorum.auto.join.voters.max",
                VOTERS_MAX.to_owned(),
            ),
            ("controller.quorum.auto.join.voters.odd", "true".to_owned()),
        ] {
            keys.insert(key.to_owned(), value);
        }
        keys.into_iter().collect()
    }
}

fn scram_users(properties: &Properties) -> Vec<Secret> {
    let all = properties.as_map().iter();
    let users = all.filter(|(key, _)| key.starts_with(ADD_SCRAM));
    users.map(|(_, user)| Secret::new(user.trim())).collect()
}

/// The listener by which brokers reach each other, and its protocol.
fn between_brokers(keys: &BTreeMap<String, String>, protocols: &str) -> (String, String) {
    let named = [
        "inter.broker.listener.name",
        "security.inter.broker.protocol",
    ];
    let name = named.iter().find_map(|key| keys.get(*key));
    let name = name.map_or("PLAINTEXT", |name| name.trim());
    let mut pairs = protocols.split(',').filter_map(|pair| pair.split_once(':'));
    let protocol = pairs.find(|(own, _)| own.trim().eq_ignore_ascii_case(name));
    let protocol = protocol.map_or(name, |(_, protocol)| protocol.trim());
    (name.to_lowercase(), protocol.to_owned())
}

/// Controllers spoke by the brokers' listener: theirs of today is as safe, with the same certificates and logins.
fn protect_alike(keys: &mut BTreeMap<String, String>, between: &str, controller: &str) {
    let prefix = format!("listener.name.{between}.");
    let own = format!("listener.name.{}.", controller.to_lowercase());
    let alike = keys.iter().filter_map(|(key, value)| {
        let rest = key.strip_prefix(&prefix)?;
        Some((format!("{own}{rest}"), value.clone()))
    });
    let mut alike: Vec<(String, String)> = alike.collect();
    if let Some(mechanism) = keys.get("sasl.mechanism.inter.broker.protocol") {
        let key = "sasl.mechanism.controller.protocol".to_owned();
        alike.push((key, mechanism.clone()));
    }
    for (key, value) in alike {
        keys.entry(key).or_insert(value);
    }
}

fn number<T: FromStr + PartialOrd + Display + Copy>(
    properties: &Properties,
    key: &str,
    default: T,
    problems: &mut Vec<Problem>,
) -> T {
    let Some(text) = properties.get(key).filter(|text| !text.trim().is_empty()) else {
        return default;
    };
    text.trim().parse().unwrap_or_else(|_| {
        problems.push(problem(key, text, "is not a number in its bounds"));
        default
    })
}

fn drop_old_keys(keys: &mut BTreeMap<String, String>) -> Vec<Warning> {
    for (old, new) in RENAMED {
        if let Some(value) = keys.remove(*old) {
            for key in *new {
                let key = (*key).to_owned();
                keys.entry(key).or_insert_with(|| value.clone());
            }
        }
    }
    if let Some(class) = keys.get_mut("authorizer.class.name")
        && OLD_AUTHORIZERS.contains(&class.trim())
    {
        AUTHORIZER.clone_into(class);
    }
    let is_gone = |key: &str| {
        let old = ["zookeeper.", "password.encoder."];
        old.iter().any(|prefix| key.starts_with(prefix)) || GONE.contains(&key)
    };
    let gone = keys.extract_if(.., |key, _| is_gone(key));
    // These are followed.
    let followed = [
        "broker.id.generation.enable",
        "reserved.broker.max.id",
        "zookeeper.clientCnxnSocket",
        "zookeeper.connect",
        "zookeeper.connection.timeout.ms",
        "zookeeper.controller.port",
        "zookeeper.forget.cluster",
        "zookeeper.session.timeout.ms",
        "zookeeper.set.acl",
    ];
    let gone = gone.map(|(key, _)| key);
    let gone: Vec<String> = gone
        .filter(|key| {
            let passed_over = ["password.encoder.", "zookeeper.ssl.", ADD_SCRAM];
            !followed.contains(&&**key) && !passed_over.iter().any(|old| key.starts_with(old))
        })
        .collect();
    match gone.is_empty() {
        true => Vec::new(),
        false => vec![Warning(format!(
            "keys without a meaning today are passed over: {}",
            gone.join(", ")
        ))],
    }
}

/// `host.name`, `port` and their advertised forms were Kafka's keys until 2.8.
pub fn listeners_of_old_keys(keys: &mut BTreeMap<String, String>) {
    let mut take = |key: &str| keys.remove(key).filter(|value| !value.is_empty());
    let (host, port) = (take("host.name"), take("port"));
    let (told_host, told_port) = (take("advertised.host.name"), take("advertised.port"));
    let port = port.unwrap_or_else(|| BROKER_PORT.to_string());
    let plaintext = |host: &str, port: &str| format!("PLAINTEXT://{host}:{port}");
    let is_told =
        !keys.contains_key("advertised.listeners") && (told_host.is_some() || told_port.is_some());
    if is_told {
        let host = told_host.or_else(|| host.clone()).unwrap_or_default();
        let told = plaintext(&host, told_port.as_deref().unwrap_or(&port));
        keys.insert("advertised.listeners".into(), told);
    }
    if is_told || host.is_some() || port != BROKER_PORT.to_string() {
        let listener = plaintext(host.as_deref().unwrap_or_default(), &port);
        keys.entry("listeners".into()).or_insert(listener);
    }
}

/// Name, host and port of `NAME://host:port`. What is none of that is the server's to refuse.
fn parts(listener: &str) -> Option<(&str, &str, u16)> {
    let (name, at) = listener.trim().split_once("://")?;
    let (host, port) = at.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some((name, host, port.parse().ok()?))
}

fn named(listener: &str, name: &str) -> bool {
    parts(listener).is_some_and(|(own, _, _)| own.eq_ignore_ascii_case(name))
}

fn is_every_address(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0" | "::")
}

fn in_address(host: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]"),
        false => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeConfig;

    fn properties(text: &str) -> Properties {
        Properties::parse(text.replace(' ', "\n").as_bytes()).unwrap()
    }

    fn start(text: &str) -> (ZooKeeperStart, Vec<Warning>) {
        let read = ZooKeeperStart::read(&properties(text));
        read.unwrap().expect("it names a ZooKeeper")
    }

    fn place() -> Place {
        Place {
            node: 1001,
            host: "172.18.0.3".into(),
            controller_port: 9093,
            controllers: vec![("172.18.0.2".into(), 9093)],
        }
    }

    #[test]
    fn the_classic_file_makes_a_node_of_today() {
        let text = "zookeeper.connect=zookeeper:2181 broker.id=-1 port=9092 advertised.host.name=127.0.0.1 \
                    inter.broker.protocol.version=2.4 zookeeper.session.timeout.ms=6000";
        let (start, warnings) = start(text);
        assert_eq!(start.node, None);
        assert_eq!(start.connection_timeout, Duration::from_secs(6));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].0.ends_with(": inter.broker.protocol.version"));
        let (config, warnings) =
            NodeConfig::from_properties(&start.node_properties(&place())).unwrap();
        assert_eq!(warnings, []);
        let told = config.advertised_broker_listeners();
        assert_eq!(told[0].to_string(), "PLAINTEXT://127.0.0.1:9092");
        let told = config.advertised_controller_listeners();
        assert_eq!(told[0].to_string(), "CONTROLLER://172.18.0.3:9093");
        assert_eq!(config.bootstrap_servers().len(), 2);
        assert_eq!(config.node_id().0, 1001);
    }

    #[test]
    fn listeners_keep_their_addresses() {
        let text = "zookeeper.connect=z listeners=CONTROLLER://127.0.0.2:9092,CONTAINERS://:0 \
                    listener.security.protocol.map=CONTROLLER:PLAINTEXT,CONTAINERS:PLAINTEXT inter.broker.listener.name=CONTAINERS";
        let (start, _) = start(text);
        assert_eq!(start.bind_host().as_deref(), Some("127.0.0.2"));
        let (config, _) = NodeConfig::from_properties(&start.node_properties(&place())).unwrap();
        let told = config.advertised_broker_listeners();
        let told: Vec<String> = told.iter().map(ToString::to_string).collect();
        assert_eq!(
            told,
            ["CONTROLLER://127.0.0.2:9092", "CONTAINERS://172.18.0.3:0"]
        );
        assert_eq!(config.controller_listener_names(), ["QUORUM"]);
    }

    #[test]
    fn a_broker_listens_on_its_host_name_alone() {
        let (start, _) = start("zookeeper.connect=z host.name=10.0.0.1 advertised.host.name=kafka");
        assert_eq!(start.listeners(), "PLAINTEXT://10.0.0.1:9092");
        assert_eq!(start.certified_host(String::new), None);
    }

    #[test]
    fn a_controller_has_the_hosts_of_the_listener_between_brokers() {
        let text = "zookeeper.connect=z listeners=PLAINTEXT://127.0.0.1:1,SSL://10.0.0.1:2 security.inter.broker.protocol=SSL \
                    advertised.listeners=PLAINTEXT://localhost:1,SSL://kafka1:2 ssl.endpoint.identification.algorithm=";
        let (start, _) = start(text);
        assert_eq!(start.bind_host().as_deref(), Some("10.0.0.1"));
        assert_eq!(start.certified_host(String::new).as_deref(), Some("kafka1"));
        assert_eq!(start.node_properties(&place()).get(OFF_IF_EMPTY), Some(""));
    }

    #[test]
    fn controllers_are_as_safe_as_brokers() {
        let text = "zookeeper.connect=z listeners=IN://:9093,OUT://:9092 inter.broker.listener.name=IN \
                    listener.security.protocol.map=IN:SSL,OUT:PLAINTEXT listener.name.in.ssl.keystore.location=/k";
        let properties = start(text).0.node_properties(&place());
        let map = properties.get("listener.security.protocol.map");
        assert_eq!(map, Some("IN:SSL,OUT:PLAINTEXT,CONTROLLER:SSL"));
        let key = "listener.name.controller.ssl.keystore.location";
        assert_eq!(properties.get(key), Some("/k"));
    }

    #[test]
    fn what_is_not_built_or_no_number_is_refused() {
        for (text, word) in [
            ("zookeeper.ssl.crl.enable=true", "taken back"),
            ("zookeeper.session.timeout.ms=soon", "number"),
            ("broker.id=x", "number"),
            ("broker.id.generation.enable=false", "needs an id"),
        ] {
            let text = format!("zookeeper.connect=z:1 {text}");
            let refused = ZooKeeperStart::read(&properties(&text)).unwrap_err();
            assert!(refused.to_string().contains(word), "{refused}");
        }
        for text in ["log.dirs=/a", "zookeeper.connect=z process.roles=broker"] {
            let read = ZooKeeperStart::read(&properties(text)).unwrap();
            assert!(read.is_none(), "{text}");
        }
    }
}
