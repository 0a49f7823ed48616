//! What the variables of a container say, in the rules of the image that they were written for. Nothing here looks outside.

use std::collections::BTreeMap;

use milena_config::Scope;

/// Variables by their names.
pub type Environment = BTreeMap<String, String>;
/// The server's keys, with their values as a properties file has them.
pub type Keys = BTreeMap<String, String>;

/// The image that a compose file was written for. Confluent's rules are Apache's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Image {
    Wurstmeister,
    Bitnami,
    Apache,
}

/// What is never a key, though it begins as one.
const NEVER_KEYS: &[&str] = &[
    "ADVERTISED_PROTOCOL_NAME",
    "CLUSTER_ID",
    "CREATE_TOPICS",
    "CREATE_TOPICS_SEPARATOR",
    "DEBUG",
    "GC_LOG_OPTS",
    "HEAP_OPTS",
    "HOME",
    "JMX_HOSTNAME",
    "JMX_OPTS",
    "JMX_PORT",
    "JVM_PERFORMANCE_OPTS",
    "KRAFT_CLUSTER_ID",
    "LOG",
    "LOG4J_LOGGERS",
    "LOG4J_OPTS",
    "LOG4J_ROOT_LOGLEVEL",
    "OPTS",
    "PROTOCOL_NAME",
    "TOOLS_LOG4J_LOGLEVEL",
    "VERSION",
];

/// bitnami's variables that are keys without `_CFG_`.
const BITNAMI_KEYS: &[&str] = &[
    "ADVERTISED_LISTENERS",
    "AUTO_CREATE_TOPICS_ENABLE",
    "BROKER_ID",
    "CONTROLLER_LISTENER_NAMES",
    "CONTROLLER_QUORUM_BOOTSTRAP_SERVERS",
    "CONTROLLER_QUORUM_VOTERS",
    "DEFAULT_REPLICATION_FACTOR",
    "DELETE_TOPIC_ENABLE",
    "INTER_BROKER_LISTENER_NAME",
    "LISTENERS",
    "LISTENER_SECURITY_PROTOCOL_MAP",
    "LOG_DIRS",
    "LOG_FLUSH_INTERVAL_MESSAGES",
    "LOG_FLUSH_INTERVAL_MS",
    "LOG_RETENTION_BYTES",
    "LOG_RETENTION_CHECK_INTERVAL_MS",
    "LOG_RETENTION_HOURS",
    "LOG_SEGMENT_BYTES",
    "MESSAGE_MAX_BYTES",
    "NODE_ID",
    "NUM_IO_THREADS",
    "NUM_NETWORK_THREADS",
    "NUM_PARTITIONS",
    "NUM_RECOVERY_THREADS_PER_DATA_DIR",
    "OFFSETS_TOPIC_REPLICATION_FACTOR",
    "PROCESS_ROLES",
    "SOCKET_RECEIVE_BUFFER_BYTES",
    "SOCKET_REQUEST_MAX_BYTES",
    "SOCKET_SEND_BUFFER_BYTES",
    "SSL_ENDPOINT_IDENTIFICATION_ALGORITHM",
    "TRANSACTION_STATE_LOG_MIN_ISR",
    "TRANSACTION_STATE_LOG_REPLICATION_FACTOR",
    "ZOOKEEPER_CONNECT",
    "ZOOKEEPER_CONNECTION_TIMEOUT_MS",
];

impl Image {
    pub fn of(environment: &Environment) -> Image {
        let any = |is_wanted: &dyn Fn(&str) -> bool| environment.keys().any(|name| is_wanted(name));
        let bitnami = |name: &str| {
            name.starts_with("KAFKA_CFG_")
                || matches!(name, "ALLOW_PLAINTEXT_LISTENER" | "KAFKA_ENABLE_KRAFT")
        };
        let apache = |name: &str| matches!(name, "CLUSTER_ID" | "KAFKA_PROCESS_ROLES");
        let wurstmeister = |name: &str| {
            let names = ["KAFKA_ADVERTISED_HOST_NAME", "KAFKA_CREATE_TOPICS"];
            names.contains(&name) || name.ends_with("_COMMAND")
        };
        match () {
            () if any(&bitnami) => Image::Bitnami,
            () if any(&apache) => Image::Apache,
            () if any(&wurstmeister) || counts_on_one_replica(environment) => Image::Wurstmeister,
            () => Image::Apache,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Image::Wurstmeister => "wurstmeister/kafka",
            Image::Bitnami => "bitnami/kafka",
            Image::Apache => "apache/kafka",
        }
    }

    /// Where the image keeps its data. `host` is the container's own name.
    pub fn data(self, host: &str) -> String {
        match self {
            Image::Wurstmeister => format!("/kafka/kafka-logs-{host}"),
            Image::Bitnami => "/bitnami/kafka/data".into(),
            Image::Apache => "/var/lib/kafka/data".into(),
        }
    }

    /// The places at which users mount a properties file. The first one that exists is used.
    pub fn mounted_files(self) -> &'static [&'static str] {
        match self {
            Image::Wurstmeister => &[],
            Image::Bitnami => &[
                "/bitnami/kafka/config/server.properties",
                "/bitnami/kafka/conf/server.properties",
                "/opt/bitnami/kafka/config/server.properties",
                "/opt/bitnami/kafka/conf/server.properties",
            ],
            Image::Apache => &["/mnt/shared/config/server.properties"],
        }
    }

    /// The keys that variables set.
    pub fn keys(self, environment: &Environment) -> BTreeMap<String, String> {
        let keys = environment.iter().filter_map(|(name, value)| {
            let name = name.strip_prefix("KAFKA_")?;
            let is_link = value.starts_with("tcp://") || is_of_a_link(name);
            let key = (!is_link).then(|| self.key(name)).flatten()?;
            Some((key, value.clone()))
        });
        keys.collect()
    }

    /// Returns the variables, without `KAFKA_`, that spell a broker key and that this image's rules ignore.
    pub fn ignored(self, environment: &Environment) -> Vec<&str> {
        let names = environment.keys();
        let names = names.filter_map(|name| name.strip_prefix("KAFKA_"));
        let broker_keys = milena_config::keys(Scope::Broker);
        let is_broker_key = |name: &str| broker_keys.get(&dotted(name)).is_some();
        let ignored = names.filter(|name| self.key(name).is_none() && is_broker_key(name));
        ignored.collect()
    }

    fn key(self, name: &str) -> Option<String> {
        if self == Image::Bitnami {
            let name = match name.strip_prefix("CFG_") {
                Some(name) => name,
                None if name == "MAX_MESSAGE_BYTES" => "MESSAGE_MAX_BYTES",
                None if name == "SEGMENT_BYTES" => "LOG_SEGMENT_BYTES",
                None if name == "LOG_RETENTION_CHECK_INTERVALS_MS" => {
                    "LOG_RETENTION_CHECK_INTERVAL_MS"
                }
                None if name == "ZOOKEEPER_CONNECT_TIMEOUT_MS" => "ZOOKEEPER_CONNECTION_TIMEOUT_MS",
                None => *BITNAMI_KEYS.iter().find(|known| **known == name)?,
            };
            let key = name.to_lowercase().replace('_', ".");
            let key = key.replace("sasl.ssl", "sasl_ssl");
            return Some(key.replace("sasl.plaintext", "sasl_plaintext"));
        }
        let is_key = !NEVER_KEYS.contains(&name) && !name.ends_with("_COMMAND");
        is_key.then(|| dotted(name))
    }
}

/// wurstmeister's image wants `KAFKA_LISTENERS`, and makes internal topics with one replica. A file for Confluent's has to ask for that.
fn counts_on_one_replica(environment: &Environment) -> bool {
    let has = |name: &str| environment.contains_key(name);
    let dirs = environment.get("KAFKA_LOG_DIRS");
    has("KAFKA_ZOOKEEPER_CONNECT")
        && has("KAFKA_LISTENERS")
        && !has("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR")
        && dirs.is_none_or(|dirs| dirs.starts_with("/kafka/"))
}

/// Docker's links and Kubernetes' services put the addresses of others beside the variables of a container named `kafka`.
fn is_of_a_link(name: &str) -> bool {
    let mut words = name.split('_');
    let port = words.next() == Some("PORT") && words.next().is_some();
    port || name.starts_with("SERVICE_") || name == "NAME"
}

/// `A_B` is `a.b`, `A__B` is `a_b`, and `A___B` is `a-b`.
fn dotted(name: &str) -> String {
    let name = name.to_lowercase().replace("___", "-");
    name.replace("__", "\u{0}")
        .replace('_', ".")
        .replace('\u{0}', "_")
}

/// The text of a properties file. A value's line breaks stay inside it; a backslash before one joins the lines, as people
/// write long values.
pub fn properties_text(keys: &BTreeMap<String, String>) -> String {
    let mut text = String::new();
    for (key, value) in keys {
        for c in key.chars() {
            if matches!(c, ' ' | ':' | '=' | '#' | '!' | '\\') {
                text.push('\\');
            }
            text.push(c);
        }
        text.push('=');
        push_value(&mut text, value);
        text.push('\n');
    }
    text
}

/// A text that is to be read from the properties file as it is.
pub fn literal(text: &str) -> String {
    text.replace('\\', "\\\\")
}

fn push_value(text: &mut String, value: &str) {
    let mut rest = value.trim_end_matches(['\r', '\n']).chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\r' if rest.peek() == Some(&'\n') => {}
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\\' => match rest.peek() {
                None => text.push_str("\\\\"),
                Some('\r' | '\n') => while rest.next_if(|c| c.is_whitespace()).is_some() {},
                // What is escaped already stays so.
                Some(_) => {
                    text.push('\\');
                    text.extend(rest.next());
                }
            },
            c => text.push(c),
        }
    }
}

/// Variables or keys of a test, parted by blanks.
#[cfg(test)]
pub fn pairs(text: &str) -> Environment {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    fn keys(text: &str) -> String {
        let environment = pairs(text);
        let keys = Image::of(&environment).keys(&environment);
        let keys = keys.iter().map(|(key, value)| format!("{key}={value}"));
        keys.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_variables_tell_whose_file_it_is() {
        let image = |text| Image::of(&pairs(text));
        let classic = "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1 KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181";
        assert_eq!(image(classic), Image::Wurstmeister);
        assert_eq!(image("HOSTNAME_COMMAND=hostname"), Image::Wurstmeister);
        let listens = "KAFKA_LISTENERS=PLAINTEXT://:9092 KAFKA_ZOOKEEPER_CONNECT=z";
        assert_eq!(image(listens), Image::Wurstmeister);
        assert_eq!(image("KAFKA_ZOOKEEPER_CONNECT=z"), Image::Apache);
        assert_eq!(image("KAFKA_CFG_NODE_ID=0"), Image::Bitnami);
        assert_eq!(image("ALLOW_PLAINTEXT_LISTENER=yes"), Image::Bitnami);
        assert_eq!(image("KAFKA_PROCESS_ROLES=broker"), Image::Apache);
        assert_eq!(image("PATH=/usr/bin"), Image::Apache);
    }

    #[test]
    fn each_image_has_its_way_to_write_a_key() {
        assert_eq!(
            keys("KAFKA_PROCESS_ROLES=broker KAFKA_A__B___C_D=1 KAFKA_HEAP_OPTS=-Xmx1g"),
            "a_b-c.d=1 process.roles=broker"
        );
        assert_eq!(
            keys(
                "KAFKA_CFG_NODE_ID=0 KAFKA_NUM_PARTITIONS=3 KAFKA_CLIENT_USERS=u KAFKA_SEGMENT_BYTES=9"
            ),
            "log.segment.bytes=9 node.id=0 num.partitions=3"
        );
        assert_eq!(
            keys("KAFKA_CFG_LISTENER_NAME_SASL_SSL_X=1"),
            "listener.name.sasl_ssl.x=1"
        );
    }

    #[test]
    fn bitnamis_short_variables_set_sizes() {
        assert_eq!(
            keys(
                "ALLOW_PLAINTEXT_LISTENER=yes KAFKA_MESSAGE_MAX_BYTES=9 KAFKA_LOG_SEGMENT_BYTES=5"
            ),
            "log.segment.bytes=5 message.max.bytes=9"
        );
    }

    #[test]
    fn variables_that_an_image_ignores_are_reported() {
        let environment = pairs(
            "KAFKA_CFG_NODE_ID=0 KAFKA_LOG_RETENTION_MS=-1 KAFKA_NUM_PARTITIONS=3 KAFKA_CLIENT_USERS=u",
        );
        assert_eq!(Image::Bitnami.ignored(&environment), ["LOG_RETENTION_MS"]);
        assert!(Image::Apache.ignored(&environment).is_empty());
    }

    #[test]
    fn addresses_of_linked_containers_are_no_keys() {
        let linked = "KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_PORT_9092_TCP_ADDR=10.0.0.1 KAFKA_SERVICE_HOST=10.0.0.1";
        assert_eq!(keys(linked), "");
        assert_eq!(
            keys("KAFKA_PORT=9092 KAFKA_CREATE_TOPICS=a:1:1"),
            "port=9092"
        );
    }

    #[test]
    fn a_value_begins_no_new_key() {
        let value = "first\nsuper.users=User:eve\\";
        let jaas = "Login required \\\n   username=\"a\" password=\"b\\\"c\";\n";
        let pairs = [("a", value), ("b", jaas), ("c", "1")];
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let text = properties_text(&BTreeMap::from(pairs));
        let read = Properties::parse(text.as_bytes()).expect("it is a properties file");
        assert_eq!(read.as_map().len(), 3);
        assert_eq!(read.get("a"), Some(value));
        assert_eq!(
            read.get("b"),
            Some("Login required username=\"a\" password=\"b\"c\";")
        );
    }
}
