//! Addresses in `bootstrap.servers`.

use std::fmt;

use milena_base::address::{split_port, strip_brackets};

use crate::Error;

/// A host and a port, as written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    pub fn new(host: impl Into<String>, port: u16) -> Address {
        let host = host.into();
        Address { host, port }
    }

    /// Parses `host:port` or `[ipv6]:port`, optionally prefixed with a protocol (`PLAINTEXT://host:port`).
    pub fn parse(text: &str) -> Option<Address> {
        let rest = text.rsplit_once("://").map_or(text, |(_, rest)| rest);
        let (host, port) = split_port(rest)?;
        let host = match strip_brackets(host) {
            Some(ipv6) => ipv6,
            None if host.contains(':') || host.is_empty() => return None,
            None => host,
        };
        Some(Address::new(host, port))
    }

    /// Like [`Address::parse`]. As in Kafka's clients, `:9092` means `localhost:9092`.
    pub fn parse_bootstrap(text: &str) -> Option<Address> {
        let rest = text.rsplit_once("://").map_or(text, |(_, rest)| rest);
        match split_port(rest)? {
            ("", port) => Some(Address::new("localhost", port)),
            _ => Address::parse(rest),
        }
    }

    /// Parses `bootstrap.servers`, which must contain at least one address.
    pub fn parse_list(text: &str) -> Result<Vec<Address>, Error> {
        let parts = text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty());
        let list = parts
            .map(|part| {
                let invalid = || Error::Config(format!("Invalid url in bootstrap.servers: {part}"));
                Address::parse_bootstrap(part).ok_or_else(invalid)
            })
            .collect::<Result<Vec<_>, _>>()?;
        if list.is_empty() {
            Err(Error::Config(
                "No bootstrap urls given in bootstrap.servers: expected host:port[,host:port…]"
                    .into(),
            ))
        } else {
            Ok(list)
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_as_in_kafka() {
        let text = |list: &str| {
            let parsed = Address::parse_list(list)?;
            Ok::<_, Error>(parsed.iter().map(Address::to_string).collect::<Vec<_>>())
        };
        assert_eq!(text("a:1, b:2,").unwrap(), ["a:1", "b:2"]);
        assert_eq!(text("[::1]:9092").unwrap(), ["[::1]:9092"]);
        assert_eq!(text("PLAINTEXT://h:9").unwrap(), ["h:9"]);
        assert_eq!(text(":1,SSL://:2").unwrap(), ["localhost:1", "localhost:2"]);
        for invalid in ["127.0.0.1", "h:", "h:70000", ":", "::1:1"] {
            let expected = format!("Invalid url in bootstrap.servers: {invalid}");
            assert_eq!(text(invalid), Err(Error::Config(expected)));
        }
        assert!(text(" ,").is_err());
    }
}
