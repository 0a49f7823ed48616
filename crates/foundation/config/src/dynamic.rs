//! Dynamic configuration of a broker: applies the values from the metadata, and checks whether a value can change while
//! the node is running, with Kafka's error codes and texts.

use std::collections::BTreeMap;

use crate::alter::{self, AlterError, AlterOp, ConfigChanges, ConfigValues, ResourceType};
use crate::describe::{Layers, listener_base, synonym_names};
use crate::dynamic_address::ADVERTISED;
use crate::java;
use crate::key::{Key, Scope, Support, Type, Update};
use crate::keys;
use crate::node::{ConfigError, NodeConfig, Warning};
use crate::properties::Properties;
use crate::startup_only::{self, is_new_value};
use crate::topic_policy;
use crate::typed_key::BrokerKey;
use crate::value::Value;

/// Keys that Kafka can change while it is running, and this node cannot. For the listeners it would have to open and close
/// them. Config providers read this machine's files: that is only for values of the properties file.
pub const FIXED_WHILE_RUNNING: [&str; 3] = [
    "config.providers",
    "listeners",
    "listener.security.protocol.map",
];

/// Sizes of thread pools. Kafka changes them by at most a factor of two at a time.
const THREAD_POOLS: [BrokerKey<i32>; 5] = [
    keys::NUM_IO_THREADS,
    keys::NUM_NETWORK_THREADS,
    keys::NUM_REPLICA_FETCHERS,
    keys::NUM_RECOVERY_THREADS_PER_DATA_DIR,
    keys::BACKGROUND_THREADS,
];

impl Layers {
    /// The configuration with the current dynamic values from the metadata. Invalid values are ignored, with a warning.
    pub fn with_dynamic(
        &self,
        default: &ConfigValues,
        broker: &ConfigValues,
    ) -> (Layers, Vec<Warning>) {
        let mut warnings = Vec::new();
        let dynamic_default = usable(self, default, false, &mut warnings);
        let dynamic_broker = usable(self, broker, true, &mut warnings);
        let mut layers = Layers {
            fixed: self.fixed.clone(),
            current: self.current.clone(),
            dynamic_default,
            dynamic_broker,
        };
        match overlay(
            &layers.fixed,
            &[&layers.dynamic_default, &layers.dynamic_broker],
        ) {
            Ok(config) => layers.current = config,
            Err(error) => {
                for problem in error.problems {
                    warnings.push(Warning(format!("dynamic config ignored: {problem}")));
                }
            }
        }
        (layers, warnings)
    }

    /// Checks whether this broker can take changes of its own dynamic values (`per_broker`), or of those for all
    /// brokers. The broker that gets the request calls this before it forwards the request.
    ///
    /// # Errors
    /// `INVALID_REQUEST`. If Kafka refuses the change, too, the text is the same.
    pub fn check_broker_change(
        &self,
        per_broker: bool,
        current: &ConfigValues,
        changes: &ConfigChanges,
    ) -> Result<(), AlterError> {
        let new = alter::apply(current, changes);
        topic_policy::check_change(per_broker, &new, changes)?;
        let bare: BTreeMap<&str, &String> = new
            .iter()
            .map(|(name, value)| (name.as_str(), value))
            .collect();
        reject_names(
            bare.keys().filter(|name| is_read_only(self, name)),
            "Cannot update these configs dynamically",
        )?;
        reject_names(
            bare.keys().filter(|name| is_security(name)),
            "These security configs can be dynamically updated only per-listener using the listener \
             prefix",
        )?;
        check_types(&new)?;
        if !per_broker {
            reject_names(
                bare.keys().filter(|name| is_per_broker(name)),
                "Cannot update these configs at default cluster level, broker id must be specified",
            )?;
        }
        self.check_supported(changes)?;
        for (name, value) in changes {
            if is_new_value(current, name, value.as_deref())
                && self.fixed.reads_only_at_startup(name)
            {
                return Err(startup_only::rejection(name));
            }
        }
        let layers: [&ConfigValues; 2] = if per_broker {
            [&self.dynamic_default, &new]
        } else {
            [&new, &self.dynamic_broker]
        };
        let config = overlay(&self.fixed, &layers)
            .map_err(|error| AlterError::request(error.to_string()))?;
        if new.contains_key(ADVERTISED) {
            self.check_dynamic_address(&config)?;
        }
        self.check_steps(&config)
    }

    /// The changes of an IncrementalAlterConfigs request for a broker, after the same checks as in
    /// [`Layers::check_broker_change`].
    ///
    /// # Errors
    /// As there, and `INVALID_CONFIG` for an append or subtraction on a key that is not a list.
    pub fn check_broker_ops(
        &self,
        per_broker: bool,
        current: &ConfigValues,
        ops: &[(String, AlterOp, Option<String>)],
    ) -> Result<ConfigChanges, AlterError> {
        for (name, op, _) in ops {
            let operation = match op {
                AlterOp::Append => "append",
                AlterOp::Subtract => "subtract",
                AlterOp::Set | AlterOp::Delete => continue,
            };
            match keys(Scope::Broker).get(name) {
                None => return Err(AlterError::config(format!("Unknown config name: {name}"))),
                Some(key) if key.kind == Type::List => {}
                Some(_) => {
                    return Err(AlterError::config(format!(
                        "Config value {operation} is not allowed for config key: {name}"
                    )));
                }
            }
        }
        let changes = alter::incremental(ResourceType::Broker, current, ops)?;
        self.check_broker_change(per_broker, current, &changes)?;
        Ok(changes)
    }

    /// Refuses keys that have no effect on this node yet.
    fn check_supported(&self, changes: &ConfigChanges) -> Result<(), AlterError> {
        for (name, value) in changes {
            let Some(value) = value else { continue };
            let base = listener_base(name).unwrap_or(name);
            let Some(key) = keys(Scope::Broker).get(base) else {
                continue;
            };
            let is_supported =
                key.support != Support::NotYet && !FIXED_WHILE_RUNNING.contains(&base);
            let same = self.current.value(base).map(Value::to_text) == Some(value.clone());
            if !is_supported && !same {
                return Err(AlterError::request(format!(
                    "{name} cannot be changed while this node is running: not supported yet"
                )));
            }
        }
        Ok(())
    }

    /// Thread pools and cleaner threads cannot change too much at a time.
    fn check_steps(&self, new: &NodeConfig) -> Result<(), AlterError> {
        for key in THREAD_POOLS {
            let old = self.current.get(key);
            let new = new.get(key);
            let reject = |reason: String| {
                Err(AlterError::request(format!(
                    "Dynamic thread count update validation failed for {key}={new}: {reason}"
                )))
            };
            if new < old / 2 {
                return reject(format!(
                    "value should be at least half the current value {old}"
                ));
            }
            if i64::from(new) > i64::from(old) * 2 {
                return reject(format!(
                    "value should not be greater than double the current value {old}"
                ));
            }
        }
        let old = self.current.get(keys::LOG_CLEANER_THREADS);
        let new = new.get(keys::LOG_CLEANER_THREADS);
        match new {
            _ if new < 1 => Err(AlterError::request(
                "Log cleaner threads should be at least 1",
            )),
            _ if new < old / 2 => Err(AlterError::request(format!(
                "Log cleaner threads cannot be reduced to less than half the current value {old}"
            ))),
            _ if i64::from(new) > i64::from(old) * 2 => Err(AlterError::request(format!(
                "Log cleaner threads cannot be increased to more than double the current value {old}"
            ))),
            _ => Ok(()),
        }
    }
}

/// Replaces values of a configuration by dynamic ones, the weakest first. A dynamic value also replaces the synonyms of
/// its key.
fn overlay(fixed: &NodeConfig, layers: &[&ConfigValues]) -> Result<NodeConfig, ConfigError> {
    let mut values = fixed.originals.clone();
    for layer in layers {
        for (name, value) in *layer {
            // A per-listener value does not affect the other listeners.
            if listener_base(name).is_none() {
                for synonym in synonym_names(name) {
                    values.remove(synonym);
                }
            }
            values.insert(name.clone(), value.clone());
        }
    }
    let properties: Properties = values.into_iter().collect();
    let config = NodeConfig::with_dynamic_values(&properties)?;
    Ok(config.with_system_properties(fixed.system_properties.clone()))
}

/// The dynamic values that are valid and allowed at this level.
fn usable(
    layers: &Layers,
    configs: &ConfigValues,
    per_broker: bool,
    warnings: &mut Vec<Warning>,
) -> ConfigValues {
    let mut usable = ConfigValues::new();
    for (name, value) in configs {
        let single = ConfigValues::from([(name.clone(), value.clone())]);
        let reason = if is_read_only(layers, name) {
            Some("it is not a dynamic config".to_owned())
        } else if !per_broker && is_per_broker(name) {
            Some("it must be set per broker".to_owned())
        } else {
            check_types(&single).err().map(|error| error.message)
        };
        // The value is still described, because `kafka-configs` deletes only what it can see.
        if reason.is_none() && layers.fixed.reads_only_at_startup(name) {
            warnings.push(Warning(format!(
                "dynamic config {name} has no effect: set it in the properties file, and delete it with kafka-configs"
            )));
        }
        match reason {
            None => drop(usable.insert(name.clone(), value.clone())),
            Some(reason) => {
                warnings.push(Warning(format!("dynamic config {name} ignored: {reason}")))
            }
        }
    }
    usable
}

fn reject_names<'a>(
    names: impl Iterator<Item = &'a &'a str>,
    message: &str,
) -> Result<(), AlterError> {
    let names: Vec<&str> = names.copied().collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(AlterError::request(format!(
        "{message}: {}",
        java::list_text(&names)
    )))
}

fn check_types(configs: &ConfigValues) -> Result<(), AlterError> {
    for (name, value) in configs {
        let base = name
            .strip_prefix("listener.name.")
            .and_then(|rest| rest.split_once('.'));
        let key = keys(Scope::Broker).get(base.map_or(name, |(_, base)| base));
        if let Some(key) = key.filter(|key| key.is_dynamic()) {
            key.parse_strict(value)
                .map_err(|invalid| AlterError::request(invalid.0))?;
        }
    }
    Ok(())
}

/// Whether only a properties file can set this key. A name that the table does not have is a custom key.
fn is_read_only(layers: &Layers, name: &str) -> bool {
    let key = keys(Scope::Broker).get(name);
    key.is_some_and(|key| !key.is_dynamic()) && !layers.is_dynamic_address(name)
}

/// Whether no broker applies a dynamic value of this name. `config` is the controller's.
pub(crate) fn is_never_applied(config: &NodeConfig, name: &str) -> bool {
    let is_read_only = keys(Scope::Broker)
        .get(name)
        .is_some_and(|key| !key.is_dynamic());
    let is_dynamic_address = name == ADVERTISED && config.get(keys::ADVERTISED_LISTENERS_DYNAMIC);
    (is_read_only && !is_dynamic_address)
        || FIXED_WHILE_RUNNING.contains(&name)
        || startup_only::is_startup_only(name, |key| config.string_value(key))
}

/// The keys of a TLS listener's stores.
pub const TLS_STORES: [&str; 10] = [
    "ssl.keystore.type",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.password",
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
];

/// Whether this is a key of a TLS store, which has to name its listener.
fn is_security(name: &str) -> bool {
    TLS_STORES.contains(&name)
}

fn is_per_broker(name: &str) -> bool {
    let is_per_broker_key = |key: &Key| key.update == Update::PerBroker;
    const CLUSTER_LEVEL: [&str; 3] = [
        "max.connections",
        "max.connection.creation.rate",
        "num.network.threads",
    ];
    match name
        .strip_prefix("listener.name.")
        .and_then(|rest| rest.split_once('.'))
    {
        Some((_, base)) => !CLUSTER_LEVEL.contains(&base),
        None => name == ADVERTISED || keys(Scope::Broker).get(name).is_some_and(is_per_broker_key),
    }
}
