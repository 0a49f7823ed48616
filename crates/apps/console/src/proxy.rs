//! Reverse proxies: the names under which they publish the console, and which browser a request comes from.

use std::net::{IpAddr, SocketAddr};

use milena_config::{NodeConfig, keys};
use milena_web::{Request, TrustedProxies};

use crate::page_error::PageError;

/// `console.hosts` and `console.proxies`.
pub struct Proxies {
    pub hosts: Vec<String>,
    pub trusted: TrustedProxies,
    /// Passwords arrive without TLS, so other machines must come through a proxy.
    pub is_proxy_required: bool,
}

impl Proxies {
    pub fn from_config(config: &NodeConfig) -> Result<Proxies, String> {
        Proxies::new(
            config.get(keys::CONSOLE_HOSTS),
            config.get(keys::CONSOLE_PROXIES),
        )
    }

    fn new(hosts: &[String], proxies: &[String]) -> Result<Proxies, String> {
        if let Some(host) = hosts.iter().find(|host| host.contains(['/', '*', ' '])) {
            return Err(format!("console.hosts: {host:?} is not a host name"));
        }
        let trusted = TrustedProxies::parse(proxies.iter().map(String::as_str));
        Ok(Proxies {
            hosts: hosts.to_vec(),
            trusted: trusted.map_err(|reason| format!("console.proxies: {reason}"))?,
            is_proxy_required: false,
        })
    }

    /// Whether the configuration says that a proxy publishes the console.
    pub fn is_behind_proxy(&self) -> bool {
        !self.hosts.is_empty() || !self.trusted.is_empty()
    }

    /// Returns the address of the browser.
    pub fn browser_ip(&self, request: &Request) -> Result<IpAddr, PageError> {
        let lines = request.headers("x-forwarded-for");
        let lines: Vec<_> = lines.map(String::from_utf8_lossy).collect();
        self.resolve_client_ip(request.peer(), &lines.join(","))
    }

    /// Each proxy appends the address of its peer. The first untrusted address from the right is therefore the
    /// browser's, and everything before it is the browser's own text.
    fn resolve_client_ip(&self, peer: IpAddr, forwarded_for: &str) -> Result<IpAddr, PageError> {
        if self.is_proxy_required && !self.trusted.admits(peer) {
            let reason =
                format!("Open the console through its proxy: {peer} is not in console.proxies.");
            return Err(PageError::new(403, reason));
        }
        let mut client = peer;
        let hops = forwarded_for.rsplit(',').map(str::trim);
        for hop in hops.filter(|hop| !hop.is_empty()) {
            if !self.trusted.contains(client) {
                break;
            }
            let invalid = || PageError::new(400, "X-Forwarded-For contains an invalid address.");
            client = parse_address(hop).ok_or_else(invalid)?;
        }
        Ok(client)
    }
}

/// Some proxies include the port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    let address = text.parse().ok().or_else(with_port);
    address.map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies() -> Proxies {
        Proxies::new(&[], &["10.0.0.0/24".into(), "2001:db8::1".into()]).expect("they are valid")
    }

    fn browser(proxies: &Proxies, peer: &str, header: &str) -> Result<String, u16> {
        let found = proxies.resolve_client_ip(peer.parse().expect("an address"), header);
        found.map(|ip| ip.to_string()).map_err(|error| error.status)
    }

    #[test]
    fn only_what_trusted_proxies_appended_is_used() {
        for (peer, header, expected) in [
            ("192.0.2.1", "192.0.2.9", "192.0.2.1"),
            ("127.0.0.1", "192.0.2.9", "127.0.0.1"),
            ("10.0.0.1", "", "10.0.0.1"),
            ("10.0.0.1", "192.0.2.9, 192.0.2.1", "192.0.2.1"),
            ("10.0.0.1", "junk, 192.0.2.1:4711, 10.0.0.2", "192.0.2.1"),
            ("2001:db8::1", "::ffff:192.0.2.1", "192.0.2.1"),
        ] {
            assert_eq!(browser(&proxies(), peer, header), Ok(expected.into()));
        }
        assert_eq!(browser(&proxies(), "10.0.0.1", "unknown"), Err(400));
    }

    #[test]
    fn a_required_proxy_cannot_be_bypassed() {
        let mut proxies = proxies();
        proxies.is_proxy_required = true;
        assert_eq!(browser(&proxies, "192.0.2.1", "10.0.0.1"), Err(403));
        assert!(browser(&proxies, "10.0.0.1", "192.0.2.1").is_ok());
    }

    #[test]
    fn invalid_settings_are_rejected() {
        assert!(Proxies::new(&["https://ui.example.com".into()], &[]).is_err());
        for proxy in ["*", "nginx", "10.0.0.0/33"] {
            assert!(Proxies::new(&[], &[proxy.into()]).is_err(), "{proxy}");
        }
    }
}
