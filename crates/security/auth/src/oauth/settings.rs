//! Typed access to Kafka's `sasl.*` keys, for a client or for one mechanism of a listener.

use std::str::FromStr;
use std::time::Duration;

pub use milena_tls::{Keys, list, text};

use crate::SaslConfigError;

pub fn number<T: FromStr>(keys: Keys<'_>, key: &str, default: T) -> Result<T, SaslConfigError> {
    let Some(value) = text(keys, key) else {
        return Ok(default);
    };
    value
        .parse()
        .map_err(|_| SaslConfigError::invalid(key, &value, "is not a number in the valid range"))
}

pub fn millis(keys: Keys<'_>, key: &str, default: u64) -> Result<Duration, SaslConfigError> {
    number(keys, key, default).map(Duration::from_millis)
}

pub fn flag(keys: Keys<'_>, key: &str) -> Result<bool, SaslConfigError> {
    let value = text(keys, key).map(|value| value.to_ascii_lowercase());
    match value.as_deref() {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(other) => Err(SaslConfigError::invalid(
            key,
            other,
            "is neither true nor false",
        )),
    }
}
