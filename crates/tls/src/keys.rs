//! The `ssl.*` keys that are no store: protocols, cipher suites, and Java classes that can't be run here.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{NamedGroup, SupportedProtocolVersion, version};

use crate::Keys;

/// A key's value without blanks around it; `None` where nothing is left.
pub fn text(keys: Keys<'_>, key: &str) -> Option<String> {
    let value = keys(key)?;
    let value = value.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// The parts of such a value between its commas, without empty ones.
pub fn list(keys: Keys<'_>, key: &str) -> Vec<String> {
    let text = text(keys, key).unwrap_or_default();
    let items = text.split(',').map(str::trim);
    items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Refuses what only a JVM could run.
pub fn refuse_classes(keys: Keys<'_>) -> Result<(), String> {
    const KEY: &str = "ssl.engine.factory.class";
    const DEFAULT: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";
    match text(keys, KEY).filter(|class| class != DEFAULT) {
        None => Ok(()),
        Some(class) => Err(format!(
            "{KEY}={class} is a Java class, which can't run here; give the certificate by ssl.keystore.location, or as PEM by \
             ssl.keystore.key and ssl.keystore.certificate.chain"
        )),
    }
}

/// `ssl.enabled.protocols`. Kafka's default of many years names old versions, too, which Java does not speak any more either: they are
/// passed over.
pub fn protocols(keys: Keys<'_>) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    const KEY: &str = "ssl.enabled.protocols";
    const OLD: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];
    let mut names = list(keys, KEY);
    if names.iter().any(|name| !OLD.contains(&name.as_str())) {
        names.retain(|name| !OLD.contains(&name.as_str()));
    }
    let version = |name: &String| match name.as_str() {
        "TLSv1.2" => Ok(&version::TLS12),
        "TLSv1.3" => Ok(&version::TLS13),
        other => Err(format!("{KEY} has {other}; there are TLSv1.2 and TLSv1.3")),
    };
    match names.is_empty() {
        true => Ok(vec![&version::TLS12, &version::TLS13]),
        false => names.iter().map(version).collect(),
    }
}

/// The cryptography that `ssl.cipher.suites` leaves.
pub fn provider(keys: Keys<'_>) -> Result<Arc<CryptoProvider>, String> {
    const KEY: &str = "ssl.cipher.suites";
    // It lacks what is safe from quantum computers, which its successor has, at many times the size and time to build.
    #[expect(deprecated)]
    let mut provider = ring::default_provider();
    let names = list(keys, KEY);
    if names.is_empty() {
        return Ok(Arc::new(provider));
    }
    let known = provider.cipher_suites;
    provider.cipher_suites = Vec::with_capacity(names.len());
    for name in names {
        let suite = known.iter().find(|suite| suite_name(suite) == name);
        let suite = suite.ok_or_else(|| {
            let known: Vec<String> = known.iter().map(suite_name).collect();
            format!("{KEY} has {name}; there are {}", known.join(", "))
        })?;
        provider.cipher_suites.push(*suite);
    }
    Ok(Arc::new(provider))
}

/// The same cryptography for clients that need no secp384r1.
pub fn without_slow_groups(provider: &CryptoProvider) -> Arc<CryptoProvider> {
    let mut quick = provider.clone();
    quick
        .kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    Arc::new(quick)
}

/// The name that Java and IANA have for it.
fn suite_name(suite: &rustls::SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replacen("TLS13_", "TLS_", 1)
}
