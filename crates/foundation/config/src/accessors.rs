//! Typed values of single keys. A wrong name or type is a bug in the caller, and panics. A test reads all names in the code.

use std::time::Duration;

use crate::describe::listener_base;
use crate::node::{NodeConfig, table};
use crate::value::Value;

impl NodeConfig {
    /// The effective value of a key, `None` where it is null.
    ///
    /// # Panics
    /// If the table has no such broker key.
    pub fn value(&self, key: &str) -> Option<&Value> {
        let index = table()
            .index(key)
            .unwrap_or_else(|| panic!("no broker key {key}"));
        self.values[index].as_ref()
    }

    /// Whether a key has its default value, even if the properties file sets it.
    ///
    /// # Panics
    /// If the table has no such broker key.
    pub fn has_default(&self, key: &str) -> bool {
        let row = table().get(key);
        let row = row.unwrap_or_else(|| panic!("no broker key {key}"));
        self.value(key) == row.default.as_ref()
    }

    /// A BOOLEAN key's value.
    pub fn boolean(&self, key: &str) -> bool {
        match self.value(key) {
            Some(Value::Boolean(value)) => *value,
            other => panic!("{key} is not a BOOLEAN: {other:?}"),
        }
    }

    /// An INT or SHORT key's value.
    pub fn int(&self, key: &str) -> i32 {
        match self.value(key) {
            Some(Value::Int(value)) => *value,
            Some(Value::Short(value)) => i32::from(*value),
            other => panic!("{key} is not an INT: {other:?}"),
        }
    }

    /// An INT, SHORT or LONG key's value.
    pub fn long(&self, key: &str) -> i64 {
        let value = self.value(key);
        value
            .and_then(Value::integer)
            .unwrap_or_else(|| panic!("{key} is not a LONG: {value:?}"))
    }

    /// The duration in an INT or LONG key. It is at least 1 ms, so that a periodic task never spins.
    pub fn millis(&self, key: &str) -> Duration {
        Duration::from_millis(self.long(key).max(1) as u64)
    }

    /// An INT, SHORT or LONG key's value where the default may be null.
    pub fn long_option(&self, key: &str) -> Option<i64> {
        self.value(key)?;
        Some(self.long(key))
    }

    /// A DOUBLE key's value.
    pub fn double(&self, key: &str) -> f64 {
        match self.value(key) {
            Some(Value::Double(value)) => *value,
            other => panic!("{key} is not a DOUBLE: {other:?}"),
        }
    }

    /// A key as one listener has it, as text: `listener.name.<name>.<key>` where that is set, else the key itself. `None` where
    /// it is null. Keys of a SASL mechanism have its name, in lower case, before them: `plain.sasl.jaas.config`.
    /// A listener without a trust store gets the one of `-Djavax.net.ssl.trustStore`.
    ///
    /// # Panics
    /// If the table has no such broker key.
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

    /// A STRING or CLASS key's value.
    pub fn text(&self, key: &str) -> Option<&str> {
        match self.value(key)? {
            Value::String(text) | Value::Class(text) => Some(text),
            other => panic!("{key} is not a STRING: {other:?}"),
        }
    }

    /// A LIST key's value; empty if it is null.
    pub fn list(&self, key: &str) -> &[String] {
        match self.value(key) {
            Some(Value::List(items)) => items,
            None => &[],
            other => panic!("{key} is not a LIST: {other:?}"),
        }
    }
}
