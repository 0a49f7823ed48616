//! Listeners, endpoints and voters, in the notation of `listeners`, `advertised.listeners` and `controller.quorum.*`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use milena_base::address::{split_port, strip_brackets};
use milena_base::{BrokerId, Uuid};

/// The listener by which containers reach each other, where all advertise an address of the machine outside.
pub const CONTAINERS: &str = "CONTAINERS";

/// The security protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i16)]
pub enum SecurityProtocol {
    Plaintext = 0,
    Ssl = 1,
    SaslPlaintext = 2,
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// Every protocol.
    pub const ALL: [SecurityProtocol; 4] = [
        SecurityProtocol::Plaintext,
        SecurityProtocol::Ssl,
        SecurityProtocol::SaslPlaintext,
        SecurityProtocol::SaslSsl,
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether clients log in by SASL.
    pub fn has_sasl(self) -> bool {
        matches!(
            self,
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl
        )
    }

    /// The number in registrations.
    pub fn id(self) -> i16 {
        self as i16
    }

    /// The protocol with this name, in upper or lower case.
    pub fn from_name(name: &str) -> Option<SecurityProtocol> {
        SecurityProtocol::ALL
            .into_iter()
            .find(|p| p.name().eq_ignore_ascii_case(name))
    }
}

/// A listener with its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// In upper case.
    pub listener: String,
    pub protocol: SecurityProtocol,
    /// Empty for all addresses of the machine.
    pub host: String,
    /// 0 for any free port.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint {
            listener,
            host,
            port,
            ..
        } = self;
        if host.contains(':') {
            write!(f, "{listener}://[{host}]:{port}")
        } else {
            write!(f, "{listener}://{host}:{port}")
        }
    }
}

/// A listener of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub endpoint: Endpoint,
    /// Whether `controller.listener.names` has this listener.
    pub controller: bool,
}

/// A voter from `controller.quorum.voters`, or from `--initial-controllers`, which also has a directory id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub id: BrokerId,
    pub host: String,
    pub port: u16,
    pub directory: Option<Uuid>,
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.id.0, self.host, self.port)
    }
}

/// An error in a list of listeners or voters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EndpointError {
    #[error("{0} is not of the form NAME://host:port")]
    Malformed(String),
    #[error("listener {0} has no security protocol in listener.security.protocol.map")]
    NoProtocol(String),
    #[error("each listener must have a unique name, but {0} is used twice")]
    DuplicateName(String),
    #[error(
        "each listener must have a unique port, but {0} is used twice; only one IPv4 and one IPv6 address may share \
         a port"
    )]
    DuplicatePort(u16),
    /// The text is Kafka's.
    #[error("Invalid value {item} for configuration controller.quorum.voters: {reason}")]
    Voter { item: String, reason: &'static str },
}

/// Parses `NAME://host:port`. The host can be empty, or an IPv6 address in brackets.
pub(crate) fn parse_endpoint(
    text: &str,
    protocols: &BTreeMap<String, SecurityProtocol>,
) -> Result<Endpoint, EndpointError> {
    let malformed = || EndpointError::Malformed(text.to_owned());
    let (name, address) = text.rsplit_once("://").ok_or_else(malformed)?;
    let (host, port) = split_address(address).ok_or_else(malformed)?;
    let listener = name.to_uppercase();
    let protocol = protocols
        .get(&listener)
        .copied()
        .or(SecurityProtocol::from_name(&listener).filter(|_| protocols.is_empty()));
    let protocol = protocol.ok_or_else(|| EndpointError::NoProtocol(listener.clone()))?;
    Ok(Endpoint {
        listener,
        protocol,
        host,
        port,
    })
}

/// Splits `host:port` or `[ipv6]:port`. The host can be empty.
pub(crate) fn split_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = split_port(text)?;
    let bare = strip_brackets(host).unwrap_or(host);
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-%._:".contains(c);
    // Rust accepts a plus sign before a number, but Kafka does not accept it before a port.
    (bare.chars().all(is_valid) && !text.contains('+')).then(|| (bare.to_owned(), port))
}

/// Parses `id@host:port` entries. The error texts are Kafka's.
pub(crate) fn parse_voters(items: &[String]) -> Result<Vec<Voter>, EndpointError> {
    items.iter().map(|item| parse_voter(item)).collect()
}

fn parse_voter(item: &str) -> Result<Voter, EndpointError> {
    let invalid = |reason| EndpointError::Voter {
        item: item.to_owned(),
        reason,
    };
    let (id, address) = item
        .split_once('@')
        .ok_or_else(|| invalid("Each voter should be of the form {id}@{host}:{port}."))?;
    let id = id.trim().parse().ok().filter(|id| *id >= 0);
    let id = id.ok_or_else(|| invalid("Failed to parse voter ID as a non-negative integer."))?;
    let (host, port) = split_address(address.trim())
        .filter(|(host, _)| !host.is_empty())
        .ok_or_else(|| invalid("Failed to parse host and port."))?;
    Ok(Voter {
        id: BrokerId(id),
        host,
        port,
        directory: None,
    })
}

/// Whether the text is `host:port` and has a host.
pub(crate) fn is_bootstrap_server(text: &str) -> bool {
    split_address(text).is_some_and(|(host, _)| !host.is_empty())
}

/// The version of an IP address; `None` for a host name.
fn ip_version(host: &str) -> Option<u8> {
    let bare = host.split('%').next().unwrap_or(host);
    if host.parse::<Ipv4Addr>().is_ok() {
        Some(4)
    } else if bare.parse::<Ipv6Addr>().is_ok() {
        Some(6)
    } else {
        None
    }
}

/// Checks that all names are different. With `ports`, all ports have to be different, too, except for an IPv4 and an
/// IPv6 address.
pub(crate) fn check_distinct(endpoints: &[Endpoint], ports: bool) -> Result<(), EndpointError> {
    for (index, endpoint) in endpoints.iter().enumerate() {
        for other in &endpoints[index + 1..] {
            if endpoint.listener == other.listener {
                return Err(EndpointError::DuplicateName(endpoint.listener.clone()));
            }
            let versions = (ip_version(&endpoint.host), ip_version(&other.host));
            let is_dual_stack = matches!(versions, (Some(4), Some(6)) | (Some(6), Some(4)));
            if ports && endpoint.port != 0 && endpoint.port == other.port && !is_dual_stack {
                return Err(EndpointError::DuplicatePort(endpoint.port));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protocols() -> BTreeMap<String, SecurityProtocol> {
        SecurityProtocol::ALL
            .into_iter()
            .map(|p| (p.name().to_owned(), p))
            .collect()
    }

    #[test]
    fn valid_endpoints_are_parsed_and_others_refused() {
        for (text, expected) in [
            ("PLAINTEXT://:9092", "PLAINTEXT://:9092"),
            ("plaintext://localhost:0", "PLAINTEXT://localhost:0"),
            ("SSL://[::1]:9093", "SSL://[::1]:9093"),
        ] {
            assert_eq!(
                parse_endpoint(text, &protocols()).unwrap().to_string(),
                expected
            );
        }
        for text in [
            "",
            "PLAINTEXT",
            "PLAINTEXT:9092",
            "PLAINTEXT://h",
            "PLAINTEXT://h:99999",
            "PLAINTEXT://a b:1",
            "NOPE://h:1",
        ] {
            assert!(parse_endpoint(text, &protocols()).is_err(), "{text}");
        }
    }

    #[test]
    fn listeners_need_different_names_and_ports() {
        let check = |texts: &[&str]| {
            let all: Vec<_> = texts
                .iter()
                .map(|t| parse_endpoint(t, &protocols()).unwrap())
                .collect();
            check_distinct(&all, true).is_ok()
        };
        assert!(check(&["PLAINTEXT://a:1", "SSL://a:2"]));
        assert!(check(&["PLAINTEXT://a:0", "SSL://a:0"]));
        assert!(check(&["PLAINTEXT://127.0.0.1:1", "SSL://[::1]:1"]));
        assert!(!check(&["PLAINTEXT://a:1", "SSL://b:1"]));
        assert!(!check(&["PLAINTEXT://127.0.0.1:1", "SSL://127.0.0.2:1"]));
        assert!(!check(&["PLAINTEXT://a:1", "PLAINTEXT://b:2"]));
    }

    #[test]
    fn valid_voters_are_parsed_and_others_refused() {
        let voters = parse_voters(&["1@h:9093".into(), "2@[::1]:1".into()]).unwrap();
        assert_eq!(voters[0].to_string(), "1@h:9093");
        assert_eq!(voters[1].host, "::1");
        for text in ["1", "x@h:1", "-1@h:1", "1@h", "1@:1"] {
            assert!(parse_voters(&[text.into()]).is_err(), "{text}");
        }
    }
}
