//! The address of an HTTP listener, parsed from a configuration value.

use std::fmt;
use std::io;
use std::str::FromStr;

use milena_base::address::{split_port, strip_brackets};

use crate::Sockets;

/// `[http://|https://]host:port`. An empty host means all local addresses, and port 0 selects a free port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    pub port: u16,
    /// Whether it begins with `https://`.
    pub tls: bool,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        let text = text.trim();
        let (tls, rest) = match text.split_once("://") {
            None => (false, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme, _)) => {
                return Err(format!("{scheme}:// is neither http:// nor https://"));
            }
        };
        let invalid =
            || format!("{text:?} is not host:port, http://host:port or https://host:port");
        let (host, port) = split_port(rest.trim_end_matches('/')).ok_or_else(invalid)?;
        let bare = strip_brackets(host);
        if bare.is_none() && host.contains([':', '/', '@', '[', ']', ' ']) {
            return Err(invalid());
        }
        let host = bare.unwrap_or(host).to_owned();
        Ok(Address { host, port, tls })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        if self.host.contains(':') {
            write!(f, "{scheme}://[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{scheme}://{}:{}", self.host, self.port)
        }
    }
}

impl Address {
    /// Binds the port.
    pub fn bind(&self) -> io::Result<Sockets> {
        Sockets::bind(&self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        for (text, expected) in [
            ("localhost:9404", "http://localhost:9404"),
            (":9080", "http://:9080"),
            ("https://0.0.0.0:9080/", "https://0.0.0.0:9080"),
            ("HTTP://[::1]:1", "http://[::1]:1"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), expected);
        }
        for invalid in ["", "9404", "a:b", "a:70000", "ftp://a:1", "::1:80", "u@h:1"] {
            assert!(invalid.parse::<Address>().is_err(), "{invalid}");
        }
    }
}
