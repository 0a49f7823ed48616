//! Translates a container's variables into keys, by the rules of the image that they were written for. There is no I/O.

use std::collections::BTreeMap;

use milena_config::Properties;

use crate::replication;

/// Variables by name.
pub type Environment = BTreeMap<String, String>;
/// The server's keys with their values.
pub type Keys = BTreeMap<String, String>;

/// The image that a compose file was written for. Confluent's image has the same rules as Apache's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Image {
    Wurstmeister,
    Bitnami,
    Apache,
}

/// Variables with this prefix carry the keys of `--override` arguments through the stages and scripts of a start.
const OVERRIDE: &str = "MILENA_CONTAINER_OVERRIDE_";

/// Variables, without `KAFKA_`, that are not keys.
const NON_KEYS: &[&str] = &[
    "ADVERTISED_PROTOCOL_NAME",
    "CLUSTER_ID",
    "CREATE_TOPICS",
    "CREATE_TOPICS_SEPARATOR",
    "DEBUG",
    "ENABLE_KRAFT",
    "GC_LOG_OPTS",
    "HEAP_OPTS",
    "HOME",
    "INITIAL_CONTROLLERS",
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
    pub const ALL: [Image; 3] = [Image::Wurstmeister, Image::Bitnami, Image::Apache];

    /// Guesses the image from the variables alone.
    pub fn guess(environment: &Environment) -> Image {
        let any = |matches: &dyn Fn(&str) -> bool| environment.keys().any(|name| matches(name));
        let bitnami = |name: &str| {
            name.starts_with("KAFKA_CFG_")
                || matches!(name, "ALLOW_PLAINTEXT_LISTENER" | "KAFKA_ENABLE_KRAFT")
        };
        let apache = |name: &str| matches!(name, "CLUSTER_ID" | "KAFKA_PROCESS_ROLES");
        let wurstmeister = |name: &str| {
            let names = ["KAFKA_ADVERTISED_HOST_NAME", "KAFKA_CREATE_TOPICS"];
            names.contains(&name) || name.ends_with("_COMMAND")
        };
        if any(&bitnami) {
            Image::Bitnami
        } else if !any(&apache) && (any(&wurstmeister) || relies_on_one_replica(environment)) {
            Image::Wurstmeister
        } else {
            Image::Apache
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Image::Wurstmeister => "wurstmeister/kafka",
            Image::Bitnami => "bitnami/kafka",
            Image::Apache => "apache/kafka",
        }
    }

    /// Returns the image's data directory. `host` is the container's host name.
    pub fn data_dir(self, host: &str) -> String {
        match self {
            Image::Wurstmeister => format!("/kafka/kafka-logs-{host}"),
            Image::Bitnami => "/bitnami/kafka/data".into(),
            Image::Apache => "/var/lib/kafka/data".into(),
        }
    }

    /// Returns the paths at which users mount a properties file. The first one that exists is used.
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

    /// Returns the keys that the variables set.
    pub fn keys(self, environment: &Environment) -> Keys {
        let variables = kafka_variables(environment);
        variables
            .filter_map(|(_, name, value)| Some((self.key(name)?, property_value(value))))
            .collect()
    }

    /// Returns the key of the variable `KAFKA_{name}`, if it has one.
    pub fn key(self, name: &str) -> Option<String> {
        if self == Image::Bitnami {
            let name = match name.strip_prefix("CFG_") {
                Some("TLS_TYPE" | "TLS_CLIENT_AUTH") => return None,
                Some(name) => name,
                None if name == "LOGS_DIRS" => "LOG_DIRS",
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
        let is_key =
            !NON_KEYS.contains(&name) && !name.ends_with("_COMMAND") && !name.starts_with("CFG_");
        is_key.then(|| dotted(name))
    }
}

/// Moves the arguments that are settings into the environment, and returns the others. As in Confluent's image,
/// `NAME=value` sets a variable. As in bitnami's, `--override key=value` sets a key.
pub fn apply_arguments<'a>(args: &[&'a str], environment: &mut Environment) -> Vec<&'a str> {
    let mut others: Vec<&'a str> = Vec::new();
    for &arg in args {
        let (prefix, setting) = match arg.strip_prefix("--override=") {
            Some(setting) => (OVERRIDE, setting),
            None if arg.contains('=') && others.last() == Some(&"--override") => {
                others.pop();
                (OVERRIDE, arg)
            }
            None => ("", arg),
        };
        match setting
            .split_once('=')
            .filter(|_| !setting.starts_with('-'))
        {
            Some((name, value)) => {
                _ = environment.insert(format!("{prefix}{name}"), value.to_owned())
            }
            None => others.push(arg),
        }
    }
    others
}

/// Returns the keys of the `--override` arguments.
pub fn overrides(environment: &Environment) -> Keys {
    let variables = environment.iter();
    variables
        .filter_map(|(name, value)| Some((name.strip_prefix(OVERRIDE)?.to_owned(), value.clone())))
        .collect()
}

/// Returns a variable or a key, unless it is missing or empty.
pub fn get<'a>(map: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    map.get(name)
        .map(String::as_str)
        .filter(|value| !value.is_empty())
}

/// Returns the `KAFKA_` variables that the user has set: the full name, the name without the prefix, and the value.
pub fn kafka_variables(environment: &Environment) -> impl Iterator<Item = (&str, &str, &str)> {
    environment.iter().filter_map(|(variable, value)| {
        let name = variable.strip_prefix("KAFKA_")?;
        (!is_service_variable(variable, value)).then_some((variable.as_str(), name, value.as_str()))
    })
}

/// wurstmeister's image requires `KAFKA_LISTENERS`, and creates internal topics with one replica. A single node of
/// Confluent's image has to set that factor.
fn relies_on_one_replica(environment: &Environment) -> bool {
    let has = |name: &str| environment.contains_key(name);
    let dirs = get(environment, "KAFKA_LOG_DIRS").unwrap_or_default();
    has("KAFKA_ZOOKEEPER_CONNECT")
        && has("KAFKA_LISTENERS")
        && !has("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR")
        && !dirs.starts_with("/var/lib/kafka/data")
        && (dirs.starts_with("/kafka/")
            || !replication::indicates_cluster(&Image::Apache.keys(environment)))
}

/// Whether Docker has set this variable for a link, or Kubernetes for a Service, whose name begins with `kafka`. For
/// `kafka-ui`, these are `KAFKA_UI_SERVICE_HOST`, `KAFKA_UI_PORT_8080_TCP_ADDR` and others.
pub fn is_service_variable(variable: &str, value: &str) -> bool {
    let words: Vec<&str> = variable.split('_').collect();
    let is_number = |word: &str| word.parse::<u16>().is_ok();
    let names_port = words
        .windows(3)
        .any(|words| matches!(words, ["PORT", port, "TCP" | "UDP" | "SCTP"] if is_number(port)));
    let names_service = words
        .windows(2)
        .any(|it| matches!(it, ["SERVICE", "HOST" | "PORT"]));
    let scheme = value.split_once("://").map(|(scheme, _)| scheme);
    let is_url = variable.ends_with("_PORT") && matches!(scheme, Some("tcp" | "udp" | "sctp"));
    words[0] == "KAFKA" && (names_port || names_service || is_url || variable == "KAFKA_NAME")
}

/// `A_B` is `a.b`, `A__B` is `a_b`, and `A___B` is `a-b`.
pub fn dotted(name: &str) -> String {
    let name = name.to_lowercase().replace("___", "-");
    name.replace("__", "\u{0}")
        .replace('_', ".")
        .replace('\u{0}', "_")
}

/// Reads a variable as a value in a properties file, which is where the other images write it. Here, a line break is part
/// of the value unless a backslash precedes it, so it cannot begin another key. Invalid escapes are left as they are.
fn property_value(variable: &str) -> String {
    let text = variable
        .trim_end_matches(['\r', '\n'])
        .replace("\r\n", "\n");
    // After this, every backslash begins an escape sequence or joins two lines.
    let text = text.replace(r"\\", r"\u005c");
    let text = text
        .replace('\r', r"\r")
        .replace('\n', r"\n")
        .replace(r"\\n", "\\\n");
    let end = if text.ends_with('\\') { "\\" } else { "" };
    let properties = Properties::parse(format!("key={text}{end}").as_bytes()).unwrap_or_default();
    properties.get("key").unwrap_or(variable).to_owned()
}

/// Parses the variables or keys of a test, which are separated by spaces.
#[cfg(test)]
pub fn pairs(text: &str) -> Environment {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> String {
        let environment = pairs(text);
        let keys = Image::guess(&environment).keys(&environment);
        let keys = keys.iter().map(|(key, value)| format!("{key}={value}"));
        keys.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_image_is_guessed_from_the_variables() {
        let image = |text| Image::guess(&pairs(text));
        let classic = "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1 KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181";
        assert_eq!(image(classic), Image::Wurstmeister);
        assert_eq!(image("HOSTNAME_COMMAND=hostname"), Image::Wurstmeister);
        let with_listeners = "KAFKA_LISTENERS=PLAINTEXT://:9092 KAFKA_ZOOKEEPER_CONNECT=z";
        assert_eq!(image(with_listeners), Image::Wurstmeister);
        for (extra, expected) in [
            ("KAFKA_LOG_DIRS=/srv/records", Image::Wurstmeister),
            ("KAFKA_LOG_DIRS=/var/lib/kafka/data", Image::Apache),
            ("KAFKA_DEFAULT_REPLICATION_FACTOR=3", Image::Apache),
            ("KAFKA_BROKER_ID=2", Image::Apache),
        ] {
            assert_eq!(
                Image::guess(&pairs(&format!("{with_listeners} {extra}"))),
                expected,
                "{extra}"
            );
        }
        assert_eq!(image("KAFKA_ZOOKEEPER_CONNECT=z"), Image::Apache);
        assert_eq!(image("KAFKA_CFG_NODE_ID=0"), Image::Bitnami);
        assert_eq!(image("ALLOW_PLAINTEXT_LISTENER=yes"), Image::Bitnami);
        assert_eq!(image("KAFKA_PROCESS_ROLES=broker"), Image::Apache);
        assert_eq!(image("PATH=/usr/bin"), Image::Apache);
    }

    #[test]
    fn each_image_spells_keys_differently() {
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
    fn short_bitnami_variables_set_sizes() {
        assert_eq!(
            keys(
                "ALLOW_PLAINTEXT_LISTENER=yes KAFKA_MESSAGE_MAX_BYTES=9 KAFKA_LOG_SEGMENT_BYTES=5"
            ),
            "log.segment.bytes=5 message.max.bytes=9"
        );
    }

    #[test]
    fn addresses_of_linked_containers_are_not_keys() {
        let linked = "KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_PORT_9092_TCP_ADDR=10.0.0.1 KAFKA_SERVICE_HOST=10.0.0.1";
        assert_eq!(keys(linked), "");
        let services = "KAFKA_UI_SERVICE_HOST=a KAFKA_UI_SERVICE_PORT_HTTP=80 KAFKA_UI_PORT=udp://a:80 \
                        KAFKA_UI_PORT_80_UDP_PROTO=udp KAFKA_SASL_KERBEROS_SERVICE_NAME=k";
        assert_eq!(keys(services), "sasl.kerberos.service.name=k");
        assert_eq!(
            keys("KAFKA_PORT=9092 KAFKA_CREATE_TOPICS=a:1:1"),
            "port=9092"
        );
    }

    #[test]
    fn a_variable_has_the_escapes_of_a_properties_file_and_cannot_inject_a_key() {
        let value = "first\nsuper.users=User:eve\\";
        let jaas = "Login required \\\n   username=\"a\" password=\"b\\\"c\";\n";
        assert_eq!(property_value(value), value);
        assert_eq!(
            property_value(jaas),
            "Login required username=\"a\" password=\"b\"c\";"
        );
        assert_eq!(property_value("a\\\\n\\\\\r\nb\\nc"), "a\\n\\\nb\nc");
        assert_eq!(property_value(r"domain\user"), r"domain\user");
    }

    #[test]
    fn arguments_set_variables_and_override_keys() {
        let args = [
            "launch",
            "--override",
            "a.b=1=2",
            "--override=c=3",
            "KAFKA_D=4",
        ];
        let mut environment = Environment::new();
        assert_eq!(apply_arguments(&args, &mut environment), ["launch"]);
        assert_eq!(overrides(&environment), pairs("a.b=1=2 c=3"));
        assert_eq!(Image::Apache.keys(&environment), pairs("d=4"));
    }
}
