//! The configuration of a node: its properties, all broker keys as typed values, and the parsed form of listeners,
//! voters and log directories.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use milena_base::BrokerId;

use crate::describe::listener_base;
use crate::endpoint::{
    Endpoint, Listener, SecurityProtocol, Voter, check_distinct, parse_endpoint, parse_voters,
    split_address,
};
use crate::key::{Key, Keys, Scope, Support, Update};
use crate::keys;
use crate::properties::Properties;
use crate::rules;
use crate::system_properties::SystemProperties;
use crate::typed_key::BrokerKey;
use crate::value::Value;

/// A role of a process in the cluster (`process.roles`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Broker,
    Controller,
}

/// An error in a configuration: the key, its value, and what is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub key: String,
    /// The given value; `None` if the key was not set.
    pub value: Option<String>,
    /// The text without the key and the value.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{}={}: {}", self.key, value, self.message),
            None => write!(f, "{}: {}", self.key, self.message),
        }
    }
}

/// Why a node cannot start. It has all errors, one on each line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            let end = if index == 0 { "" } else { "\n" };
            write!(f, "{end}{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    fn without_secrets(mut self, properties: &Properties) -> ConfigError {
        for problem in &mut self.problems {
            if properties.secret_keys.contains(&problem.key) {
                problem.value = Some("[hidden]".into());
            } else if let Some(value) = &mut problem.value {
                // The file may have set the key by another name.
                *value = properties.hide_secrets(value);
            }
            problem.message = properties.hide_secrets(&problem.message);
        }
        self
    }
}

/// A problem that does not prevent the start. It is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning(pub String);

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The checked configuration of a node.
#[derive(Clone)]
pub struct NodeConfig {
    /// The trimmed values from the properties file and the command line. `node.id` and `broker.id` replace each other.
    pub(crate) originals: BTreeMap<String, String>,
    /// A value for each row of the table, in the same order.
    pub(crate) values: Vec<Option<Value>>,
    pub(crate) roles: BTreeSet<Role>,
    pub(crate) protocols: BTreeMap<String, SecurityProtocol>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) advertised: Option<Vec<Endpoint>>,
    pub(crate) controller_listener_names: Vec<String>,
    pub(crate) inter_broker_listener: String,
    pub(crate) voters: Vec<Voter>,
    pub(crate) bootstrap_servers: Vec<(String, u16)>,
    pub(crate) log_dirs: Vec<PathBuf>,
    pub(crate) metadata_log_dir: PathBuf,
    pub(crate) system_properties: SystemProperties,
    /// The keys whose values came from a Kubernetes Secret.
    pub(crate) secret_keys: BTreeSet<String>,
}

/// Prints only the keys, because values may be passwords.
impl std::fmt::Debug for NodeConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.originals.keys()).finish()
    }
}

pub(crate) fn table() -> &'static Keys {
    keys(Scope::Broker)
}

impl NodeConfig {
    /// Parses and checks the values of a properties file and of the command line.
    ///
    /// # Errors
    /// All invalid values, all broken rules between keys, and all keys without support that are not set to their
    /// default.
    pub fn from_properties(
        properties: &Properties,
    ) -> Result<(NodeConfig, Vec<Warning>), ConfigError> {
        let configured = rename_demotion_mode(properties.as_map().clone());
        let originals = normalize(&configured);
        let mut problems = Vec::new();
        let values = parse_values(&configured, &originals, &mut problems);
        check_support(&originals, &values, &mut problems);
        let warnings = unknown_keys(&originals);
        let checked = NodeConfig::checked(originals, values, warnings, problems);
        let (mut config, warnings) = checked.map_err(|error| error.without_secrets(properties))?;
        config.secret_keys.clone_from(&properties.secret_keys);
        let hide = |warning: Warning| Warning(properties.hide_secrets(&warning.0));
        Ok((config, warnings.into_iter().map(hide).collect()))
    }

    /// Like [`NodeConfig::from_properties`], but with dynamic values. These may include keys that a properties file
    /// cannot set, and their support was checked when they were set.
    pub(crate) fn with_dynamic_values(properties: &Properties) -> Result<NodeConfig, ConfigError> {
        let originals = normalize(properties.as_map());
        let mut problems = Vec::new();
        let values = parse_values(properties.as_map(), &originals, &mut problems);
        NodeConfig::checked(originals, values, Vec::new(), problems).map(|(config, _)| config)
    }

    /// Applies the rules that span several keys, unless single keys already have problems.
    fn checked(
        originals: BTreeMap<String, String>,
        values: Vec<Option<Value>>,
        mut warnings: Vec<Warning>,
        mut problems: Vec<Problem>,
    ) -> Result<(NodeConfig, Vec<Warning>), ConfigError> {
        if !problems.is_empty() {
            return Err(ConfigError { problems });
        }
        let mut config = NodeConfig::bare(originals, values);
        config.parse_parts().map_err(|problem| ConfigError {
            problems: vec![problem],
        })?;
        rules::check(&config, &mut warnings, &mut problems);
        if problems.is_empty() {
            Ok((config, warnings))
        } else {
            Err(ConfigError { problems })
        }
    }

    fn bare(originals: BTreeMap<String, String>, values: Vec<Option<Value>>) -> NodeConfig {
        NodeConfig {
            originals,
            values,
            roles: BTreeSet::new(),
            protocols: BTreeMap::new(),
            listeners: Vec::new(),
            advertised: None,
            controller_listener_names: Vec::new(),
            inter_broker_listener: String::new(),
            voters: Vec::new(),
            bootstrap_servers: Vec::new(),
            log_dirs: Vec::new(),
            metadata_log_dir: PathBuf::new(),
            system_properties: SystemProperties::default(),
            secret_keys: BTreeSet::new(),
        }
    }

    /// Parses the listeners, voters and directories, in the order of their dependencies.
    fn parse_parts(&mut self) -> Result<(), Problem> {
        let role = |name: &String| match name.as_str() {
            "broker" => Role::Broker,
            _ => Role::Controller,
        };
        self.roles = self.get(keys::PROCESS_ROLES).iter().map(role).collect();
        let names = self.get(keys::CONTROLLER_LISTENER_NAMES);
        self.controller_listener_names = names.iter().map(|name| name.to_uppercase()).collect();
        self.protocols = self.parse_protocols()?;
        self.listeners = self
            .parse_endpoints(keys::LISTENERS.name(), self.get(keys::LISTENERS), true)?
            .into_iter()
            .map(|endpoint| Listener {
                controller: self.controller_listener_names.contains(&endpoint.listener),
                endpoint,
            })
            .collect();
        if let Some(advertised) = self.get(keys::ADVERTISED_LISTENERS) {
            let key = keys::ADVERTISED_LISTENERS.name();
            self.advertised = Some(self.parse_endpoints(key, advertised, false)?);
        }
        self.inter_broker_listener = self.parse_inter_broker_listener()?;
        self.voters = parse_voters(self.get(keys::CONTROLLER_QUORUM_VOTERS))
            .map_err(|error| self.problem(keys::CONTROLLER_QUORUM_VOTERS, error.to_string()))?;
        let servers = self.get(keys::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS);
        self.bootstrap_servers = servers
            .iter()
            .filter_map(|text| split_address(text))
            .collect();
        let dirs = self.get(keys::LOG_DIRS).unwrap_or(self.get(keys::LOG_DIR));
        self.log_dirs = dirs.iter().map(PathBuf::from).collect();
        self.metadata_log_dir = match self.get(keys::METADATA_LOG_DIR) {
            Some(dir) => PathBuf::from(dir),
            None => self.log_dirs.first().cloned().unwrap_or_default(),
        };
        Ok(())
    }

    /// The protocol of each listener. Without an explicit map, the controller listeners use PLAINTEXT, except if
    /// another protocol is in use.
    fn parse_protocols(&self) -> Result<BTreeMap<String, SecurityProtocol>, Problem> {
        const KEY: BrokerKey<String> = keys::LISTENER_SECURITY_PROTOCOL_MAP;
        let mut map = BTreeMap::new();
        for entry in crate::java::split_map(self.get(KEY)) {
            let (name, protocol) = entry.split_once(':').ok_or_else(|| {
                self.problem(KEY, "expected NAME:PROTOCOL, separated by commas".into())
            })?;
            let protocol = SecurityProtocol::from_name(protocol.trim()).ok_or_else(|| {
                let all = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
                self.problem(
                    KEY,
                    format!("unknown security protocol {protocol}; valid values are {all}"),
                )
            })?;
            if map.insert(name.trim().to_uppercase(), protocol).is_some() {
                return Err(self.problem(KEY, format!("listener {name} is mapped twice")));
            }
        }
        if !self.is_set(KEY) && !self.names_secure_listener() {
            for name in &self.controller_listener_names {
                map.entry(name.clone())
                    .or_insert(SecurityProtocol::Plaintext);
            }
        }
        Ok(map)
    }

    /// Whether a listener has the name of a protocol other than PLAINTEXT.
    fn names_secure_listener(&self) -> bool {
        let listeners = self
            .get(keys::LISTENERS)
            .iter()
            .filter_map(|text| text.split(':').next());
        let controllers = self.controller_listener_names.iter().map(String::as_str);
        listeners
            .chain(controllers)
            .filter_map(SecurityProtocol::from_name)
            .any(|protocol| protocol != SecurityProtocol::Plaintext)
    }

    fn parse_endpoints(
        &self,
        key: &str,
        texts: &[String],
        ports: bool,
    ) -> Result<Vec<Endpoint>, Problem> {
        let parse = |text: &String| parse_endpoint(text, &self.protocols);
        let endpoints: Result<Vec<Endpoint>, _> = texts.iter().map(parse).collect();
        let endpoints = endpoints.map_err(|error| self.problem(key, error.to_string()))?;
        check_distinct(&endpoints, ports).map_err(|error| self.problem(key, error.to_string()))?;
        Ok(endpoints)
    }

    fn parse_inter_broker_listener(&self) -> Result<String, Problem> {
        const NAME: BrokerKey<Option<String>> = keys::INTER_BROKER_LISTENER_NAME;
        let Some(name) = self.get(NAME) else {
            return Ok(self.get(keys::SECURITY_INTER_BROKER_PROTOCOL).into());
        };
        if self.is_set(keys::SECURITY_INTER_BROKER_PROTOCOL) {
            let reason = "set either this or security.inter.broker.protocol, not both";
            return Err(self.problem(NAME, reason.into()));
        }
        let name = name.to_uppercase();
        if !self.protocols.contains_key(&name) {
            let known: Vec<&str> = self.protocols.keys().map(String::as_str).collect();
            let known = known.join(", ");
            let reason = format!("not in listener.security.protocol.map, which has {known}");
            return Err(self.problem(NAME, reason));
        }
        Ok(name)
    }

    /// An error for this key, with its current value.
    pub(crate) fn problem(&self, key: impl AsRef<str>, message: String) -> Problem {
        let key = key.as_ref();
        let value = match self.originals.get(key) {
            Some(_) if table().get(key).is_some_and(Key::is_sensitive) => Some("[hidden]".into()),
            Some(text) => Some(text.clone()),
            None => self.value(key).map(Value::to_text),
        };
        Problem {
            key: key.into(),
            value,
            message,
        }
    }

    /// The values of the properties file, without dynamic ones. `node.id` and `broker.id` replace each other.
    pub fn originals(&self) -> &BTreeMap<String, String> {
        &self.originals
    }

    /// Adds the system properties from `KAFKA_OPTS`.
    #[must_use]
    pub fn with_system_properties(mut self, system_properties: SystemProperties) -> NodeConfig {
        self.system_properties = system_properties;
        self
    }

    /// Java's system properties that Kafka's security reads.
    pub fn system_properties(&self) -> &SystemProperties {
        &self.system_properties
    }

    /// The roles of this process.
    pub fn roles(&self) -> &BTreeSet<Role> {
        &self.roles
    }

    /// Whether tiered storage is enabled, by Kafka's key or by `remote.storage.url`.
    pub fn has_remote_storage(&self) -> bool {
        self.get(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE)
            || self.get(keys::REMOTE_STORAGE_URL).is_some()
    }

    pub fn is_broker(&self) -> bool {
        self.roles.contains(&Role::Broker)
    }

    pub fn is_controller(&self) -> bool {
        self.roles.contains(&Role::Controller)
    }

    /// `node.id`.
    pub fn node_id(&self) -> BrokerId {
        BrokerId(self.get(keys::NODE_ID))
    }

    /// The listeners of this node.
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// The names of the controller listeners in upper case. Brokers and voters use the first one.
    pub fn controller_listener_names(&self) -> &[String] {
        &self.controller_listener_names
    }

    /// The name of the listener between brokers, in upper case.
    pub fn inter_broker_listener(&self) -> &str {
        &self.inter_broker_listener
    }

    /// The protocol of each listener name.
    pub fn security_protocols(&self) -> &BTreeMap<String, SecurityProtocol> {
        &self.protocols
    }

    /// The addresses that clients and other brokers use. If a host is empty, the caller inserts the name of the
    /// machine. If a port is 0, the caller inserts the actual port.
    pub fn advertised_broker_listeners(&self) -> Vec<Endpoint> {
        let all: Vec<Endpoint> = match &self.advertised {
            Some(advertised) => advertised.clone(),
            None => self
                .listeners
                .iter()
                .map(|listener| listener.endpoint.clone())
                .collect(),
        };
        let is_controller = |e: &Endpoint| self.controller_listener_names.contains(&e.listener);
        all.into_iter()
            .filter(|endpoint| !is_controller(endpoint))
            .collect()
    }

    /// Whether the node may advertise the address that a client connected to. This requires a single-node cluster,
    /// since other nodes would have to know the address, and no TLS, since certificates are issued for host names.
    pub(crate) fn advertises_local_address(&self, endpoint: &Endpoint) -> bool {
        let has_tls = matches!(
            endpoint.protocol,
            SecurityProtocol::Ssl | SecurityProtocol::SaslSsl
        );
        self.is_single_node() && !has_tls && self.advertised.is_none()
    }

    /// Whether this is the configuration of a single-node cluster.
    pub(crate) fn is_single_node(&self) -> bool {
        self.is_broker()
            && self.is_controller()
            && self.voters.len() < 2
            && self.bootstrap_servers.len() < 2
    }

    /// The addresses of this controller for other nodes, in the order of `controller.listener.names`. If the first
    /// listener has no address of its own, it takes the one in `controller.quorum.voters`.
    pub fn advertised_controller_listeners(&self) -> Vec<Endpoint> {
        let mut found = Vec::new();
        for (index, name) in self.controller_listener_names.iter().enumerate() {
            let advertised = self
                .advertised
                .iter()
                .flatten()
                .find(|e| e.listener == *name);
            if let Some(endpoint) = advertised {
                found.push(endpoint.clone());
                continue;
            }
            let bound = self.listeners.iter().find(|l| l.endpoint.listener == *name);
            let Some(mut endpoint) = bound.map(|listener| listener.endpoint.clone()) else {
                continue;
            };
            let local_voter = self.voters.iter().find(|voter| voter.id == self.node_id());
            let unroutable = endpoint.host.is_empty() || endpoint.host == "0.0.0.0";
            match local_voter.filter(|_| index == 0 && unroutable) {
                Some(voter) => endpoint.host = voter.host.clone(),
                None if index == 0 && unroutable => endpoint.host = String::new(),
                None => {}
            }
            found.push(endpoint);
        }
        found
    }

    /// The static voters (`controller.quorum.voters`); empty in a dynamic quorum.
    pub fn voters(&self) -> &[Voter] {
        &self.voters
    }

    /// `controller.quorum.bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> &[(String, u16)] {
        &self.bootstrap_servers
    }

    /// `log.dirs`, or `log.dir`.
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.log_dirs
    }

    /// The directory of the metadata log: `metadata.log.dir`, or the first log directory.
    pub fn metadata_log_dir(&self) -> &Path {
        &self.metadata_log_dir
    }
}

/// Whether an entry of `cordoned.log.dirs` names a directory of `log.dirs`. DescribeLogDirs returns the absolute path
/// of a relative directory, so that is accepted too (KAFKA-20901).
pub fn names_log_dir(entry: &str, dir: &Path) -> bool {
    let is_absolute_form = || std::path::absolute(dir).is_ok_and(|it| it.as_os_str() == entry);
    dir.as_os_str() == entry || (dir.is_relative() && is_absolute_form())
}

/// Trims all values, as Kafka's `ConfigDef` does. Keys with a listener's prefix are read as text, so they would otherwise
/// keep a trailing space or the newline of a password file. If only one of `node.id` and `broker.id` is set, the other
/// one gets the same value.
fn normalize(configured: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let trimmed = configured
        .iter()
        .map(|(key, value)| (key.clone(), crate::java::trim(value).to_owned()));
    let mut all: BTreeMap<String, String> = trimmed.collect();
    match (all.get("broker.id").cloned(), all.get("node.id").cloned()) {
        (None, Some(id)) => all.insert("broker.id".into(), id),
        (Some(id), None) => all.insert("node.id".into(), id),
        _ => None,
    };
    all
}

/// Accepts `demotion.mode` for `broker.demotion.mode`, because Strimzi drops keys that begin with `broker.`. If both
/// are set, the short one remains, and is reported as unknown.
fn rename_demotion_mode(mut configured: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let name = keys::BROKER_DEMOTION_MODE.name();
    if !configured.contains_key(name)
        && let Some(mode) = configured.remove("demotion.mode")
    {
        configured.insert(name.to_owned(), mode);
    }
    configured
}

/// Parses the values of all broker keys. An invalid value is an error, and the key keeps its default.
fn parse_values(
    configured: &BTreeMap<String, String>,
    originals: &BTreeMap<String, String>,
    problems: &mut Vec<Problem>,
) -> Vec<Option<Value>> {
    let mut values = Vec::with_capacity(table().iter().len());
    for key in table().iter() {
        let value = match originals.get(key.name) {
            Some(text) => match key.parse(text) {
                Ok(value) => Some(value),
                Err(_) => {
                    if configured.contains_key(key.name) {
                        problems.push(bad_value(key, text));
                    }
                    key.default.clone()
                }
            },
            None if key.required => {
                let message = format!("is required: {}", key.expectation());
                problems.push(Problem {
                    key: key.name.into(),
                    value: None,
                    message,
                });
                None
            }
            None => key.default.clone(),
        };
        values.push(value);
    }
    values
}

fn bad_value(key: &Key, text: &str) -> Problem {
    let value = if key.is_sensitive() { "[hidden]" } else { text };
    let message = format!("expected {}", key.expectation());
    Problem {
        key: key.name.into(),
        value: Some(value.into()),
        message,
    }
}

/// The alternative to suggest for each Java class key.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("alter.config.policy.class.name", POLICY_ALTERNATIVE),
    (
        "client.quota.callback.class",
        "remove it, and use kafka-configs to set quotas for users, client ids and their defaults",
    ),
    ("create.topic.policy.class.name", POLICY_ALTERNATIVE),
];
const POLICY_ALTERNATIVE: &str =
    "remove it, and use kafka-configs to set the cluster-wide topic.policy.* keys";

/// Refuses keys without support, unless they are set to their default.
fn check_support(
    originals: &BTreeMap<String, String>,
    values: &[Option<Value>],
    problems: &mut Vec<Problem>,
) {
    for (index, key) in table().iter().enumerate() {
        let Some(text) = originals.get(key.name) else {
            continue;
        };
        let value = if key.is_sensitive() {
            "[hidden]".into()
        } else {
            text.clone()
        };
        if key.support == Support::NotYet && !is_default(key, values[index].as_ref()) {
            let message = match key.default_text() {
                Some(default) => {
                    format!("not supported yet: only the default, {default:?}, is allowed")
                }
                None => match ALTERNATIVES.iter().find(|(name, _)| *name == key.name) {
                    Some((_, alternative)) => {
                        format!("Java classes cannot be loaded: {alternative}")
                    }
                    None => "not supported yet: remove it".into(),
                },
            };
            problems.push(Problem {
                key: key.name.into(),
                value: Some(value),
                message,
            });
        } else if key.update == Update::DynamicOnly {
            let message = "can only be set dynamically, not in a properties file".into();
            problems.push(Problem {
                key: key.name.into(),
                value: Some(value),
                message,
            });
        }
    }
}

/// Whether a value has the same effect as leaving out the key. An empty text counts as null if the default is null. An
/// empty list always counts, since it needs no feature.
fn is_default(key: &Key, value: Option<&Value>) -> bool {
    match (value, &key.default) {
        (Some(Value::String(text) | Value::Class(text)), None) => text.is_empty(),
        (Some(Value::List(items)), _) if items.is_empty() => true,
        (value, default) => value == default.as_ref(),
    }
}

/// Whether this is a known key with the prefix of a listener.
fn is_listener_key(name: &str) -> bool {
    listener_base(name).is_some_and(|base| table().get(base).is_some())
}

/// Warns about unknown keys, except those of config providers and tiered storage.
fn unknown_keys(originals: &BTreeMap<String, String>) -> Vec<Warning> {
    let prefix = |key: &str, default| originals.get(key).map_or(default, String::as_str);
    // The component that owns a prefix checks the keys below it.
    let prefixes = [
        "config.providers.",
        "remote.storage.option.",
        prefix("remote.log.storage.manager.impl.prefix", "rsm.config."),
        prefix("remote.log.metadata.manager.impl.prefix", "rlmm.config."),
    ];
    let is_known = |name: &str| {
        let has_prefix = prefixes.iter().any(|prefix| name.starts_with(prefix));
        table().get(name).is_some() || is_listener_key(name) || has_prefix
    };
    originals
        .keys()
        .filter(|name| !is_known(name))
        .map(|name| {
            Warning(format!(
                "{name} is not a known configuration key and is ignored"
            ))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_log_dir_has_two_names() {
        let dir = Path::new("data/1");
        let absolute = std::env::current_dir().unwrap().join(dir);
        assert!(names_log_dir("data/1", dir));
        assert!(names_log_dir(absolute.to_str().unwrap(), dir));
        assert!(!names_log_dir("/elsewhere/data/1", dir));
    }
}
