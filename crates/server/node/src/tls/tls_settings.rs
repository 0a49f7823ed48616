//! Snapshots of a listener's TLS settings and files. Comparing two snapshots shows which store must be reloaded.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use milena_config::{NodeConfig, Properties, SecurityProtocol, Sources, TLS_STORES};
use milena_tls::Stores;

use crate::tls::error::TlsConfigError;

/// The settings other than those of the stores that affect a TLS configuration.
const NON_STORE_KEYS: [&str; 7] = [
    "ssl.client.auth",
    "ssl.client.own.subject.only",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.principal.mapping.rules",
];

pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path)
}

/// The operator's properties before config providers were applied. A setting such as
/// `ssl.keystore.key=${dir:/certs:tls.key}` is resolved again for each snapshot, so it follows its file.
pub struct ProviderReferences {
    unresolved: Properties,
    /// The values at startup. A value that differs was set dynamically, and dynamic values are never resolved.
    startup_values: BTreeMap<String, String>,
}

impl ProviderReferences {
    pub fn new(unresolved: Properties, config: &NodeConfig) -> ProviderReferences {
        ProviderReferences {
            unresolved,
            startup_values: config.originals().clone(),
        }
    }

    /// Returns the current contents of the setting `name`, whose configured value is `value`.
    fn resolve_current(&self, name: &str, value: String) -> Result<String, TlsConfigError> {
        let reference = self.unresolved.get(name).filter(|text| text.contains("${"));
        let is_static = self.startup_values.get(name).map(|text| text.trim()) == Some(value.trim());
        let Some(reference) = reference.filter(|_| is_static) else {
            return Ok(value);
        };
        let mut setting = Properties::default();
        setting.set(name, reference);
        let sources = Sources {
            file: &read,
            variable: &|name| std::env::var(name).ok(),
            secret: &milena_http_client::kubernetes::secret,
        };
        setting
            .resolve_with(&self.unresolved, sources)
            .map_err(|error| TlsConfigError::UnresolvedReference(error.to_string()))?;
        // Kafka trims values, and a mounted secret usually ends in a newline.
        Ok(setting.get(name).unwrap_or_default().trim().to_owned())
    }
}

/// The current settings of one listener.
pub struct ListenerTlsSettings<'a> {
    pub config: &'a NodeConfig,
    pub references: &'a ProviderReferences,
    pub name: &'a str,
}

impl ListenerTlsSettings<'_> {
    fn prefixed_key(&self, key: &str) -> String {
        format!("listener.name.{}.{key}", self.name.to_lowercase())
    }

    pub fn value_of(&self, key: &str) -> Option<String> {
        let has_sasl =
            self.config.security_protocols().get(self.name) == Some(&SecurityProtocol::SaslSsl);
        if key == "ssl.client.auth" && has_sasl {
            // As in Kafka, a SASL listener requests certificates only if the setting has the listener's prefix.
            return self
                .config
                .originals()
                .get(&self.prefixed_key(key))
                .cloned();
        }
        self.config.at_listener(self.name, key)
    }

    pub fn is_inter_node(&self) -> bool {
        let mut controllers = self.config.controller_listener_names().iter();
        self.name == self.config.inter_broker_listener()
            || controllers.any(|name| name == self.name)
    }

    pub fn snapshot(&self) -> TlsSnapshot {
        let (trust_keys, key_store_keys): (Vec<_>, Vec<_>) = TLS_STORES
            .into_iter()
            .partition(|key| key.starts_with("ssl.truststore."));
        TlsSnapshot {
            key_store: self.store_snapshot(&key_store_keys, "ssl.keystore.location"),
            trust_store: self.store_snapshot(&trust_keys, "ssl.truststore.location"),
            non_store_settings: self.values(&NON_STORE_KEYS),
        }
    }

    fn values(&self, keys: &[&'static str]) -> SettingValues {
        keys.iter()
            .filter_map(|key| Some((*key, self.value_of(key)?)))
            .collect()
    }

    /// Returns the current contents of `key`, whose configured value is `value`.
    pub fn resolve_current(&self, key: &str, value: String) -> Result<String, TlsConfigError> {
        let prefixed = self.prefixed_key(key);
        let is_prefixed = self.config.originals().contains_key(&prefixed);
        let name = if is_prefixed { &prefixed } else { key };
        self.references.resolve_current(name, value)
    }

    fn store_snapshot(&self, keys: &[&'static str], location: &str) -> StoreSnapshot {
        let configured = self.values(keys);
        let refresh =
            |(key, value): (&'static str, String)| Ok((key, self.resolve_current(key, value)?));
        let current: Result<SettingValues, TlsConfigError> =
            configured.clone().into_iter().map(refresh).collect();
        let path = current
            .as_ref()
            .ok()
            .and_then(|values| values.get(location));
        let file = path.and_then(|path| fs::metadata(path.trim()).ok());
        StoreSnapshot {
            configured,
            current,
            // Unlike the modification time, the change time also reflects `chmod` and `chown`.
            file_identity: file
                .map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec())),
        }
    }
}

type SettingValues = BTreeMap<&'static str, String>;

/// Everything that a TLS configuration is built from. It contains passwords, so it must not be logged.
#[derive(Clone, PartialEq)]
pub struct TlsSnapshot {
    pub key_store: StoreSnapshot,
    pub trust_store: StoreSnapshot,
    pub non_store_settings: SettingValues,
}

#[derive(Clone, PartialEq)]
pub struct StoreSnapshot {
    configured: SettingValues,
    /// The same values after references were resolved again.
    current: Result<SettingValues, TlsConfigError>,
    file_identity: Option<(u64, u64, i64, i64)>,
}

impl TlsSnapshot {
    /// Whether the settings are the same, regardless of the files that they refer to.
    pub fn has_same_settings(&self, other: &TlsSnapshot) -> bool {
        self.key_store.configured == other.key_store.configured
            && self.trust_store.configured == other.trust_store.configured
            && self.non_store_settings == other.non_store_settings
    }

    /// Returns `stores` with the key store of this snapshot.
    pub fn load_key_store(&self, stores: &Stores) -> Result<Stores, TlsConfigError> {
        let values = self.key_store.current.as_ref().map_err(Clone::clone)?;
        Ok(stores.with_key_store(&|key| values.get(key).cloned(), &read)?)
    }

    /// Returns `stores` with the trust store of this snapshot.
    pub fn load_trust_store(&self, stores: &Stores) -> Result<Stores, TlsConfigError> {
        let values = self.trust_store.current.as_ref().map_err(Clone::clone)?;
        Ok(stores.with_trust_store(&|key| values.get(key).cloned(), &read))
    }
}
