//! The address of an HTTP proxy, and the hosts that are reached without it.

use std::net::IpAddr;

use milena_base::address::{is_loopback, trim_brackets};

/// An HTTP proxy that opens tunnels with `CONNECT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    pub host: String,
    pub port: u16,
    /// Hosts that are reached directly. As in Java's `http.nonProxyHosts`, a pattern may begin or end with `*`.
    pub excluded_hosts: Vec<String>,
}

impl Proxy {
    /// Whether connections to `host` go through this proxy. Connections to the loopback interface never do.
    pub fn applies_to(&self, host: &str) -> bool {
        let host = trim_brackets(host).trim_end_matches('.');
        let host = host.to_ascii_lowercase();
        let is_excluded = |pattern: &String| matches(&pattern.to_ascii_lowercase(), &host);
        !is_local(&host) && !self.excluded_hosts.iter().any(is_excluded)
    }
}

/// A connection to a wildcard address, or to a name under `localhost` (RFC 6761), also stays on this machine.
fn is_local(host: &str) -> bool {
    let is_wildcard = host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    is_loopback(host) || is_wildcard || host.ends_with(".localhost")
}

fn matches(pattern: &str, host: &str) -> bool {
    let fixed = pattern.trim_matches(['*', '[', ']']);
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => host.contains(fixed),
        (true, false) => host.ends_with(fixed),
        (false, true) => host.starts_with(fixed),
        (false, false) => host == fixed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_excluded_hosts_are_not_proxied() {
        let excluded = ["*.Corp.example", "10.*", "idp", "[fd00::1]"];
        let proxy = Proxy {
            host: "proxy".into(),
            port: 3128,
            excluded_hosts: excluded.map(str::to_owned).to_vec(),
        };
        let loopback = [
            "LOCALHOST.",
            "a.localhost",
            "127.3.0.1",
            "[::1]",
            "::ffff:127.0.0.1",
            "0.0.0.0",
        ];
        for host in loopback
            .iter()
            .chain(&["a.corp.example", "10.1.2.3", "IDP", "fd00::1"])
        {
            assert!(!proxy.applies_to(host), "{host}");
        }
        for host in [
            "corp.example",
            "110.1.2.3",
            "idp2",
            "localhost.example",
            "127.example",
        ] {
            assert!(proxy.applies_to(host), "{host}");
        }
    }
}
