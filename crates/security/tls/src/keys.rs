//! Parses the `ssl.*` settings other than stores: protocols, cipher suites and Java classes.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{NamedGroup, SupportedProtocolVersion, version};

use crate::Keys;
use crate::error::Error;

/// Returns a setting's trimmed value, or `None` if it is unset or empty.
pub fn text(keys: Keys<'_>, key: &str) -> Option<String> {
    let value = keys(key)?;
    let value = value.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// Returns the non-empty items of a comma-separated setting.
pub fn list(keys: Keys<'_>, key: &str) -> Vec<String> {
    let text = text(keys, key).unwrap_or_default();
    let items = text.split(',').map(str::trim);
    items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

pub fn invalid(key: &'static str, value: &str, expected: &str) -> Error {
    Error::InvalidValue {
        key,
        value: value.to_owned(),
        expected: expected.to_owned(),
    }
}

/// Rejects settings that require a JVM.
pub fn reject_java_classes(keys: Keys<'_>) -> Result<(), Error> {
    const KEY: &str = "ssl.engine.factory.class";
    const DEFAULT: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";
    match text(keys, KEY).filter(|class| class != DEFAULT) {
        None => Ok(()),
        Some(class) => Err(Error::JavaClass(class)),
    }
}

/// Parses `ssl.enabled.protocols`. Kafka's former default lists obsolete versions, which Java has disabled too. They
/// are ignored unless the list has no other version.
pub fn protocols(keys: Keys<'_>) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    const KEY: &str = "ssl.enabled.protocols";
    const OLD: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];
    let mut names = list(keys, KEY);
    if names.iter().any(|name| !OLD.contains(&name.as_str())) {
        names.retain(|name| !OLD.contains(&name.as_str()));
    }
    let version = |name: &String| match name.as_str() {
        "TLSv1.2" => Ok(&version::TLS12),
        "TLSv1.3" => Ok(&version::TLS13),
        other => Err(invalid(KEY, other, "TLSv1.2 or TLSv1.3")),
    };
    if names.is_empty() {
        Ok(vec![&version::TLS12, &version::TLS13])
    } else {
        names.iter().map(version).collect()
    }
}

/// Returns the crypto provider, restricted to `ssl.cipher.suites`.
pub fn provider(keys: Keys<'_>) -> Result<Arc<CryptoProvider>, Error> {
    const KEY: &str = "ssl.cipher.suites";
    // Unlike aws-lc-rs, ring has no post-quantum key exchange, but it is much smaller and faster to build.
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
            invalid(KEY, &name, &format!("one of {}", known.join(", ")))
        })?;
        provider.cipher_suites.push(*suite);
    }
    Ok(Arc::new(provider))
}

/// Returns the provider without secp384r1.
pub fn without_slow_groups(provider: &CryptoProvider) -> Arc<CryptoProvider> {
    let mut fast = provider.clone();
    fast.kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    Arc::new(fast)
}

/// The name of a cipher suite in Java and in the IANA registry.
pub fn suite_name(suite: &rustls::SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replacen("TLS13_", "TLS_", 1)
}
