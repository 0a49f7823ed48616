//! The configuration of a client, from properties (`--command-config`, `--command-property`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::exponential_backoff;
use milena_protocol::Str;
use tokio::net::TcpStream;

use crate::connect::connect;
use crate::security::Security;
use crate::{Address, Error};

/// Returns a signed claim that the client acts for a user at another address. Claims expire, so each connection gets
/// a new one.
#[derive(Clone)]
pub struct Forwarding(pub Arc<dyn Fn() -> Bytes + Send + Sync>);

impl fmt::Debug for Forwarding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarding")
    }
}

/// The settings common to all clients.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    pub bootstrap: Vec<Address>,
    /// Whether the addresses are those of controllers (`bootstrap.controllers`).
    pub controllers: bool,
    pub client_id: Option<Str>,
    /// `request.timeout.ms`, for one request.
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`, for a request with all retries.
    pub api_timeout: Duration,
    /// `retry.backoff.ms` and `retry.backoff.max.ms`.
    pub retry_backoff: Duration,
    pub retry_backoff_max: Duration,
    /// `socket.connection.setup.timeout.ms`, capped by `socket.connection.setup.timeout.max.ms`. It applies to each
    /// address.
    pub connect_timeout: Duration,
    /// `metadata.max.age.ms`.
    pub metadata_age_max: Duration,
    /// Addresses to connect to in place of others, for example inside a container with a published port. Certificates
    /// are still verified against the original address.
    pub address_overrides: BTreeMap<Address, Address>,
    /// Whether a connection to a node must reach that node (KIP-1242). A long-lived client would otherwise stay connected
    /// to another node that has taken over the address.
    pub verifies_nodes: bool,
    /// Set by the console only.
    pub forwarding: Option<Forwarding>,
    /// `security.protocol`, `ssl.*` and `sasl.*`.
    pub(crate) security: Security,
}

impl ClientConfig {
    /// Reads properties with Kafka's keys, and the files that they name. An invalid value is an error. Keys of other kinds of clients are
    /// ignored.
    pub fn new(properties: &BTreeMap<String, String>) -> Result<ClientConfig, Error> {
        let read = Properties(properties);
        let controllers = properties.get("bootstrap.controllers");
        let servers = controllers.or(properties.get("bootstrap.servers"));
        let servers = servers.map(String::as_str).unwrap_or_default();
        let client_id = read.text("client.id").filter(|id| !id.is_empty());
        Ok(ClientConfig {
            bootstrap: Address::parse_list(servers)?,
            controllers: controllers.is_some(),
            client_id: client_id.map(Str::copy),
            request_timeout: read.millis("request.timeout.ms", 30_000)?,
            api_timeout: read.millis("default.api.timeout.ms", 60_000)?,
            retry_backoff: read.millis("retry.backoff.ms", 100)?,
            retry_backoff_max: read.millis("retry.backoff.max.ms", 1_000)?,
            connect_timeout: read
                .millis("socket.connection.setup.timeout.ms", 10_000)?
                .min(read.millis("socket.connection.setup.timeout.max.ms", 30_000)?),
            metadata_age_max: read.millis("metadata.max.age.ms", 300_000)?,
            address_overrides: BTreeMap::new(),
            verifies_nodes: false,
            forwarding: None,
            security: Security::new(properties)?,
        })
    }

    /// Reads the `ssl.*` keys and their files again for each new connection, so that renewed certificates take effect.
    pub fn reload_tls(
        &mut self,
        properties: impl Fn() -> Result<BTreeMap<String, String>, String> + Send + Sync + 'static,
    ) {
        let load = move || crate::client_tls(&properties()?);
        self.security.current_tls = Some(std::sync::Arc::new(load));
    }

    /// Connects to an address, or to its replacement in `address_overrides`.
    pub(crate) async fn connect(&self, address: &Address) -> Result<TcpStream, String> {
        let target = self.address_overrides.get(address).unwrap_or(address);
        connect(&target.host, target.port, self.connect_timeout).await
    }

    /// The backoff before a retry, with `attempt` starting at 0. As in Kafka, it doubles up to `retry.backoff.max.ms`.
    pub fn backoff(&self, attempt: u32) -> Duration {
        exponential_backoff(
            self.retry_backoff,
            attempt,
            self.retry_backoff_max.max(self.retry_backoff),
        )
    }
}

/// Reads properties as numbers, durations and so on. The message for an invalid value is Kafka's.
pub(crate) struct Properties<'a>(pub &'a BTreeMap<String, String>);

impl Properties<'_> {
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim())
    }

    pub(crate) fn long(&self, key: &str, default: i64, min: i64, max: i64) -> Result<i64, Error> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let kind = if max == i64::MAX { "LONG" } else { "INT" };
        let parsed = text
            .parse::<i64>()
            .map_err(|_| invalid(key, text, &format!("Not a number of type {kind}")))?;
        if parsed < min {
            return Err(invalid(key, text, &format!("Value must be at least {min}")));
        }
        if parsed <= max {
            Ok(parsed)
        } else {
            Err(invalid(key, text, &format!("Not a number of type {kind}")))
        }
    }

    pub(crate) fn millis(&self, key: &str, default: i64) -> Result<Duration, Error> {
        let millis = self.long(key, default, 0, i64::MAX)?;
        Ok(Duration::from_millis(millis as u64))
    }

    pub(crate) fn flag(&self, key: &str, default: bool) -> Result<bool, Error> {
        match self.text(key).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(default),
            Some("true") => Ok(true),
            Some("false") => Ok(false),
            Some(other) => Err(invalid(
                key,
                other,
                "Expected value to be either true or false",
            )),
        }
    }

    /// One of the allowed values.
    pub(crate) fn choice(
        &self,
        key: &str,
        default: &'static str,
        allowed: &[&'static str],
    ) -> Result<&'static str, Error> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let found = allowed.iter().find(|word| **word == text);
        found.copied().ok_or_else(|| {
            let reason = format!("String must be one of: {}", allowed.join(", "));
            invalid(key, text, &reason)
        })
    }
}

pub(crate) fn invalid(key: &str, value: &str, reason: &str) -> Error {
    Error::Config(format!(
        "Invalid value {value} for configuration {key}: {reason}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(pairs: &[(&str, &str)]) -> Result<ClientConfig, Error> {
        let mut properties = BTreeMap::from([("bootstrap.servers".into(), "h:1".into())]);
        let pairs = pairs.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        properties.extend(pairs);
        ClientConfig::new(&properties)
    }

    #[test]
    fn invalid_values_are_reported() {
        let error_of = |key, value| config(&[(key, value)]).unwrap_err().to_string();
        assert_eq!(
            error_of("request.timeout.ms", "soon"),
            "Invalid value soon for configuration request.timeout.ms: Not a number of type LONG"
        );
        assert!(error_of("retry.backoff.ms", "-1").ends_with("Value must be at least 0"));
        assert!(error_of("security.protocol", "TLS").contains("must be one of: PLAINTEXT, SSL"));
    }

    #[test]
    fn the_backoff_doubles_up_to_its_maximum() {
        let config = config(&[]).unwrap();
        let backoffs: Vec<u128> = (0..6).map(|n| config.backoff(n).as_millis()).collect();
        assert_eq!(backoffs, [100, 200, 400, 800, 1000, 1000]);
    }
}
