//! The values of single broker keys. Code that knows its key passes a constant from [`mod@crate::keys`]. The methods
//! that take a name are for keys that arrive at run time.

use std::time::Duration;

use crate::describe::listener_base;
use crate::keys;
use crate::node::{NodeConfig, table};
use crate::typed_key::{BrokerKey, Millis, ValueType};
use crate::value::Value;

/// Resolves the value of `remote.storage.deletion.delay.ms`, whose default depends on whether backups are enabled.
pub fn deletion_delay_ms(configured_ms: i64, backup_interval_ms: i64) -> i64 {
    const DAY_MS: i64 = 86_400_000;
    match configured_ms {
        ..0 if backup_interval_ms >= 0 => DAY_MS,
        _ => configured_ms.max(0),
    }
}

impl NodeConfig {
    /// How long deleted records stay in remote storage.
    pub fn deletion_delay_ms(&self) -> i64 {
        let interval_ms = self.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS);
        deletion_delay_ms(
            self.get(keys::REMOTE_STORAGE_DELETION_DELAY_MS),
            interval_ms,
        )
    }

    /// The effective value of a key.
    pub fn get<T: ValueType>(&self, key: BrokerKey<T>) -> T::Borrowed<'_> {
        key.read(self.values[key.index].as_ref())
    }

    /// The duration in a key. It is at least 1 ms, so that a periodic task never spins.
    pub fn millis<T: Millis>(&self, key: BrokerKey<T>) -> Duration {
        let millis: i64 = self.get(key).into();
        Duration::from_millis(millis.max(1) as u64)
    }

    /// Whether the properties set this key, even to its default.
    pub fn is_set<T>(&self, key: BrokerKey<T>) -> bool {
        self.originals.contains_key(key.name())
    }

    /// Whether a key has its default value, even if the properties file sets it.
    pub fn has_default<T>(&self, key: BrokerKey<T>) -> bool {
        let row = table().get(key.name());
        row.is_some_and(|row| self.values[key.index] == row.default)
    }

    /// Whether `sasl.oauthbearer.groups.claim.name` is set, for all listeners or for one.
    pub fn reads_token_groups(&self) -> bool {
        let name = crate::keys::SASL_OAUTHBEARER_GROUPS_CLAIM_NAME.name();
        let mut originals = self.originals.iter();
        originals.any(|(key, value)| key.ends_with(name) && !value.trim().is_empty())
    }

    /// Like [`NodeConfig::at_listener`]. The result is text, because values with a listener's prefix are not parsed.
    pub fn get_at_listener<T>(&self, listener: &str, key: BrokerKey<T>) -> Option<String> {
        self.at_listener(listener, key.name())
    }

    /// The effective value of the key with this name, or `None` if it is null or unknown.
    pub fn value(&self, name: &str) -> Option<&Value> {
        self.values[table().index(name)?].as_ref()
    }

    /// Like [`NodeConfig::value`], but also `None` unless the key is a STRING or CLASS.
    pub(crate) fn string_value(&self, name: &str) -> Option<&str> {
        String::from_value(self.value(name))
    }

    /// A key's text at one listener: `listener.name.<name>.<key>` if that is set, and otherwise the key itself. Returns
    /// `None` if it is null or unknown. Keys of a SASL mechanism start with its name in lower case:
    /// `plain.sasl.jaas.config`. A listener without a trust store gets the one of `-Djavax.net.ssl.trustStore`.
    pub fn at_listener(&self, listener: &str, key: &str) -> Option<String> {
        let configured = |key: &str| self.configured_at_listener(listener, key);
        self.system_properties.tls_value(&configured, key)
    }

    fn configured_at_listener(&self, listener: &str, key: &str) -> Option<String> {
        let prefixed = format!("listener.name.{}.{key}", listener.to_lowercase());
        let base = listener_base(&prefixed).expect("it has the prefix");
        let set = self.originals.get(&prefixed).or(self.originals.get(base));
        set.cloned()
            .or_else(|| self.value(base).map(Value::to_text))
    }
}
