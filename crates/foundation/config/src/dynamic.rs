//! Checks whether a value of a broker can change while the node is running, with Kafka's error codes and texts.

use crate::alter::{self, AlterError, AlterOp, ConfigChanges, ConfigValues, ResourceType};
use crate::describe::{Layers, listener_base};
use crate::dynamic_address::ADVERTISED;
use crate::dynamic_values::{IgnoredValue, Selection};
use crate::java;
use crate::key::{Key, Scope, Support, Type, Update};
use crate::keys;
use crate::node::NodeConfig;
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
        self.check_values(per_broker, &new)?;
        self.check_supported(changes)?;
        for (name, value) in changes {
            if is_new_value(current, name, value.as_deref())
                && self.fixed.reads_only_at_startup(name)
            {
                return Err(startup_only::rejection(name));
            }
        }
        let config = self.check_conflicts(per_broker, current, &new)?;
        if new.contains_key(ADVERTISED) {
            self.check_dynamic_address(&config)?;
        }
        self.check_steps(&config)
    }

    /// Checks a change that was sent to the controller, so that no broker has checked it. The controller's own file
    /// stands in for that of the brokers, except for the keys that describe a single broker.
    ///
    /// # Errors
    /// As for [`Layers::check_broker_change`].
    pub fn check_direct_change(
        &self,
        per_broker: bool,
        current: &ConfigValues,
        changes: &ConfigChanges,
    ) -> Result<(), AlterError> {
        let mut new = alter::apply(current, changes);
        let mut changed = new.clone();
        changed.retain(|name, value| is_new_value(current, name, Some(value)));
        self.check_values(per_broker, &changed)?;

        new.retain(|name, value| {
            !is_per_broker(name) && !is_read_only(self, name) && check_type(name, value).is_ok()
        });
        let config = self.check_conflicts(per_broker, current, &new)?;
        if changed.contains_key(keys::LOG_CLEANER_THREADS.name()) {
            require_cleaner_thread(config.get(keys::LOG_CLEANER_THREADS))?;
        }
        Ok(())
    }

    /// Checks that each value has its key's type, and may be set at this level.
    fn check_values(&self, per_broker: bool, values: &ConfigValues) -> Result<(), AlterError> {
        let names = || values.keys().map(String::as_str);
        reject_names(
            names().filter(|name| is_read_only(self, name)),
            "Cannot update these configs dynamically",
        )?;
        reject_names(
            names().filter(|name| is_security(name)),
            "These security configs can be dynamically updated only per-listener using the listener \
             prefix",
        )?;
        for (name, value) in values {
            check_type(name, value)?;
        }
        reject_names(
            names().filter(|name| !per_broker && is_per_broker(name)),
            "Cannot update these configs at default cluster level, broker id must be specified",
        )
    }

    /// Returns the configuration after one level has changed from `current` to `new`. A conflict that exists already
    /// does not prevent other changes, or two conflicts at different levels could never be corrected.
    fn check_conflicts(
        &self,
        per_broker: bool,
        current: &ConfigValues,
        new: &ConfigValues,
    ) -> Result<NodeConfig, AlterError> {
        let selection = if per_broker {
            Selection::new(&self.fixed, &self.dynamic_default, new)
        } else {
            Selection::new(&self.fixed, new, &self.dynamic_broker)
        };
        let is_known = |conflict: &IgnoredValue| {
            let name = &conflict.name;
            let is_changed =
                conflict.per_broker == per_broker && current.get(name) != new.get(name);
            let is_same =
                |it: &IgnoredValue| it.name == *name && it.per_broker == conflict.per_broker;
            !is_changed && self.ignored.iter().any(is_same)
        };
        let conflicts = selection.conflicts().filter(|it| !is_known(it));
        let reasons = Vec::from_iter(conflicts.map(|it| it.reason));
        if !reasons.is_empty() {
            return Err(AlterError::request(reasons.join("\n")));
        }
        Ok(selection.config)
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
        // A properties file may have 0, which must not prevent other changes or its own correction.
        if new == old {
            return Ok(());
        }
        require_cleaner_thread(new)?;
        match new {
            _ if new < old / 2 => Err(AlterError::request(format!(
                "Log cleaner threads cannot be reduced to less than half the current value {old}"
            ))),
            _ if i64::from(new) > i64::from(old.max(1)) * 2 => Err(AlterError::request(format!(
                "Log cleaner threads cannot be increased to more than double the current value {old}"
            ))),
            _ => Ok(()),
        }
    }
}

fn require_cleaner_thread(threads: i32) -> Result<(), AlterError> {
    if threads < 1 {
        return Err(AlterError::request(
            "Log cleaner threads should be at least 1",
        ));
    }
    Ok(())
}

fn reject_names<'a>(names: impl Iterator<Item = &'a str>, message: &str) -> Result<(), AlterError> {
    let names: Vec<&str> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(AlterError::request(format!(
        "{message}: {}",
        java::list_text(&names)
    )))
}

pub(crate) fn check_type(name: &str, value: &str) -> Result<(), AlterError> {
    let base = name
        .strip_prefix("listener.name.")
        .and_then(|rest| rest.split_once('.'));
    let key = keys(Scope::Broker).get(base.map_or(name, |(_, base)| base));
    if let Some(key) = key.filter(|key| key.is_dynamic()) {
        key.parse_strict(value)
            .map_err(|invalid| AlterError::request(invalid.0))?;
    }
    Ok(())
}

/// Whether only a properties file can set this key. A name that the table does not have is a custom key.
pub(crate) fn is_read_only(layers: &Layers, name: &str) -> bool {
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

pub(crate) fn is_per_broker(name: &str) -> bool {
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
