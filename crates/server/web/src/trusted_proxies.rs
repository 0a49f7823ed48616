//! The reverse proxies that terminate TLS for a listener. Without TLS, passwords may only come from them.

use std::net::IpAddr;

use milena_base::acl::AclHost;

/// Addresses and CIDR ranges.
#[derive(Clone, Debug)]
pub struct TrustedProxies(Vec<AclHost>);

impl TrustedProxies {
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<TrustedProxies, String> {
        let hosts = texts.into_iter().map(|text| match AclHost::parse(text) {
            AclHost::Any | AclHost::Invalid => Err(format!(
                "{text:?} is neither an IP address nor a CIDR range"
            )),
            host => Ok(host),
        });
        hosts.collect::<Result<_, _>>().map(TrustedProxies)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|proxy| proxy.matches(address))
    }

    /// Whether this peer may send a password without TLS.
    pub fn admits(&self, peer: IpAddr) -> bool {
        peer.is_loopback() || self.contains(peer)
    }

    /// Fails if a public listener without TLS has no proxy. `key` is the setting that names them.
    pub fn require(&self, key: &str) -> Result<(), String> {
        if self.is_empty() {
            return Err(format!(
                "passwords would cross the network in plain text: use https:// or a loopback address, or set {key} to a \
                 proxy that terminates TLS"
            ));
        }
        Ok(())
    }
}
