//! The TLS and ACL settings for connections to ZooKeeper. Credentials are in the JAAS file.

use std::collections::BTreeMap;
use std::fmt;

use crate::node::Problem;
use crate::properties::Properties;

const PREFIX: &str = "zookeeper.";
const NO_REVOCATION: &str =
    "ZooKeeper's certificate is not checked for revocation: remove the key if that is acceptable";
/// The error if a properties file or ZooKeeper shows that Kafka's own migration is in progress.
pub const KAFKA_MIGRATION_ERROR: &str = "the cluster is in the middle of Apache Kafka's own migration to KRaft. Nothing was changed. Finish it with Apache \
 Kafka 3.9: restart each broker with process.roles=broker and without zookeeper.connect, then each controller \
 without zookeeper.metadata.migration.enable, and then switch to Milena. Or roll it back: stop the KRaft \
 controllers, delete two znodes with 'zookeeper-shell.sh ZOOKEEPER delete /controller' and 'zookeeper-shell.sh \
 ZOOKEEPER delete /migration', and remove zookeeper.metadata.migration.enable from the brokers' properties files";
/// Unsupported settings, which are rejected.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("zookeeper.ssl.crl.enable", NO_REVOCATION),
    ("zookeeper.ssl.ocsp.enable", NO_REVOCATION),
    ("zookeeper.metadata.migration.enable", KAFKA_MIGRATION_ERROR),
];
/// ZooKeeper system properties whose Kafka keys have different names. Before 2.5, they were the only way to enable TLS.
const OPTIONS: &[(&str, &str)] = &[
    ("client.secure", "ssl.client.enable"),
    ("ssl.keyStore.location", "ssl.keystore.location"),
    ("ssl.keyStore.password", "ssl.keystore.password"),
    ("ssl.trustStore.location", "ssl.truststore.location"),
    ("ssl.trustStore.password", "ssl.truststore.password"),
    ("ssl.ciphersuites", "ssl.cipher.suites"),
    ("ssl.enabledProtocols", "ssl.enabled.protocols"),
];

/// Keys of `zookeeper.`, without that beginning: `ssl.keystore.location`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ZooKeeperSecurity(BTreeMap<String, String>);

/// Hides the values, which include passwords.
impl fmt::Debug for ZooKeeperSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl ZooKeeperSecurity {
    /// Reads the settings from a properties file.
    pub fn from_properties(properties: &Properties) -> ZooKeeperSecurity {
        let keys = properties.as_map().iter();
        let keys = keys.filter_map(|(key, value)| {
            let key = key.strip_prefix(PREFIX)?.to_owned();
            Some((key, value.trim().to_owned()))
        });
        ZooKeeperSecurity(keys.collect())
    }

    /// Sets a Java system property, such as `zookeeper.ssl.keyStore.location`.
    pub(crate) fn set_option(&mut self, name: &str, value: &str) {
        if let Some(name) = name.strip_prefix(PREFIX) {
            let known = OPTIONS.iter().find(|(option, _)| *option == name);
            let name = known.map_or(name, |(_, key)| key);
            self.0.insert(name.to_owned(), value.to_owned());
        }
    }

    /// Falls back to `KAFKA_OPTS` for keys that the file does not set.
    #[must_use]
    pub fn or(mut self, options: &ZooKeeperSecurity) -> ZooKeeperSecurity {
        for (key, value) in &options.0 {
            self.0.entry(key.clone()).or_insert_with(|| value.clone());
        }
        self
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub fn is_on(&self, key: &str) -> bool {
        self.get(key)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// `zookeeper.ssl.client.enable`. Java needs `zookeeper.clientCnxnSocket` beside it.
    pub fn has_tls(&self) -> bool {
        self.is_on("ssl.client.enable")
    }

    /// `zookeeper.set.acl`: whether new znodes get an ACL that makes their creator the owner.
    pub fn sets_acls(&self) -> bool {
        self.is_on("set.acl")
    }
}

/// The errors for unsupported settings in a file.
pub fn refused(properties: &Properties) -> Vec<Problem> {
    let problems = UNSUPPORTED.iter().filter_map(|(key, reason)| {
        let value = properties.get(key)?;
        let is_enabled = value.trim().eq_ignore_ascii_case("true");
        is_enabled.then(|| Problem {
            key: (*key).to_owned(),
            value: Some(value.to_owned()),
            message: (*reason).to_owned(),
        })
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_overrides_system_properties_and_values_are_hidden() {
        let file = Properties::from_iter([
            ("zookeeper.ssl.client.enable", "true"),
            ("zookeeper.ssl.keystore.password", "secret"),
        ]);
        let mut options = ZooKeeperSecurity::default();
        options.set_option("zookeeper.ssl.keyStore.password", "other");
        options.set_option("zookeeper.ssl.trustStore.location", "/t");
        let security = ZooKeeperSecurity::from_properties(&file).or(&options);
        assert!(security.has_tls() && !security.sets_acls());
        assert_eq!(security.get("ssl.keystore.password"), Some("secret"));
        assert_eq!(security.get("ssl.truststore.location"), Some("/t"));
        assert!(!format!("{security:?}").contains("secret"));
    }
}
