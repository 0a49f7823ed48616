//! Names that Kafka's rules accept as dynamic configs, but that a node reads only from its properties file. Storing
//! such a value would report a change that never happens.

use crate::alter::{AlterError, ConfigValues};
use crate::key::Scope;
use crate::keys;
use crate::node::NodeConfig;

const PREFIXES: [&str; 5] = [
    "config.providers.",
    "listener.name.schema-registry.",
    "remote.storage.option.",
    "rlmm.config.",
    "rsm.config.",
];
/// The keys that replace the last two prefixes.
const PREFIX_KEYS: [&str; 2] = [
    keys::REMOTE_LOG_METADATA_MANAGER_IMPL_PREFIX.name(),
    keys::REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX.name(),
];
/// A listener keeps its OAUTHBEARER and GSSAPI validators until the node stops.
const VALIDATOR_KEYS: [&str; 9] = [
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.allow.unverified.",
    "sasl.oauthbearer.clock.skew.",
    "sasl.oauthbearer.expected.",
    "sasl.oauthbearer.jwks.",
    "sasl.oauthbearer.jwt.validator.",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.server.max.receive.size",
];
/// The keys that may differ between listeners.
const LISTENER_KEYS: [&str; 6] = [
    "connections.max.reauth.ms",
    "max.connection",
    "num.network.threads",
    "principal.builder.class",
    "sasl.",
    "ssl.",
];

/// Whether a dynamic value of `name` has no effect. `value` returns the node's value of a key in the table.
pub fn is_startup_only<'a>(name: &str, value: impl Fn(&str) -> Option<&'a str>) -> bool {
    let is_known = |name| keys(Scope::Broker).get(name).is_some();
    let custom = PREFIX_KEYS.into_iter().filter_map(value);
    let mut prefixes = custom.chain(PREFIXES).filter(|prefix| !prefix.is_empty());
    if !is_known(name) && prefixes.any(|prefix| name.starts_with(prefix)) {
        return true;
    }
    match split_listener(name) {
        Some((_, key)) if is_known(key) && !is_per_listener(key) => true,
        Some((_, key)) => VALIDATOR_KEYS.iter().any(|part| key.contains(part)),
        None => VALIDATOR_KEYS.iter().any(|part| name.starts_with(part)),
    }
}

fn split_listener(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

fn is_per_listener(key: &str) -> bool {
    LISTENER_KEYS.iter().any(|start| key.starts_with(start))
        && !key.starts_with("max.connections.per.ip")
}

impl NodeConfig {
    /// Like [`is_startup_only`], for this node's listeners.
    pub(crate) fn reads_only_at_startup(&self, name: &str) -> bool {
        is_startup_only(name, |key| self.string_value(key)) || self.is_validator_login(name)
    }

    /// These logins apply at run time only to the node's own connections to other nodes.
    fn is_validator_login(&self, name: &str) -> bool {
        let Some((listener, "gssapi.sasl.jaas.config" | "oauthbearer.sasl.jaas.config")) =
            split_listener(name)
        else {
            return false;
        };
        let listener = listener.to_uppercase();
        listener != self.inter_broker_listener
            && !self.controller_listener_names.contains(&listener)
    }
}

/// Whether a change stores a new value. A value that is already stored can be repeated or deleted.
pub(crate) fn is_new_value(current: &ConfigValues, name: &str, value: Option<&str>) -> bool {
    value.is_some() && value != current.get(name).map(String::as_str)
}

pub(crate) fn rejection(name: &str) -> AlterError {
    AlterError::request(format!(
        "{name} cannot be changed dynamically: set it in the properties file and restart the node"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alter::{self, Context, ResourceType};
    use crate::{Layers, Properties};

    const FILE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
        controller.quorum.voters=1@localhost:9094\nlisteners=A://:9092,B://:9093,C://:9094\n\
        listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT\ninter.broker.listener.name=A\n\
        remote.log.storage.manager.impl.prefix=remote.\n";
    const ENCRYPTION: &str = "rsm.config.encryption.enabled";

    fn config() -> NodeConfig {
        let properties = Properties::parse(FILE.as_bytes()).unwrap();
        NodeConfig::from_properties(&properties).unwrap().0
    }

    fn check(stored: &ConfigValues, name: &str, value: Option<&str>) -> Result<(), AlterError> {
        let changes = vec![(name.to_owned(), value.map(str::to_owned))];
        Layers::new(config()).check_broker_change(true, stored, &changes)
    }

    #[test]
    fn a_change_without_an_effect_is_rejected() {
        for name in [
            ENCRYPTION,
            "remote.chunk.size",
            "remote.storage.option.region",
            "rlmm.config.remote.log.metadata.topic.num.partitions",
            "config.providers.file.param.allowed.paths",
            "sasl.kerberos.principal.to.local.rules",
            "listener.name.b.sasl.oauthbearer.expected.audience",
            "listener.name.b.oauthbearer.sasl.oauthbearer.jwks.endpoint.url",
            "listener.name.b.gssapi.sasl.jaas.config",
            "listener.name.b.message.max.bytes",
            "listener.name.b.max.connections.per.ip",
            "listener.name.schema-registry.ssl.keystore.location",
        ] {
            assert_eq!(
                check(&ConfigValues::new(), name, Some("1")),
                Err(rejection(name))
            );
        }
        for name in [
            "remote.log.reader.threads",
            "listener.name.a.gssapi.sasl.jaas.config",
            "listener.name.b.plain.sasl.jaas.config",
            "listener.name.b.max.connections",
            "listener.name.console.ssl.keystore.location",
            "key.of.a.plugin",
        ] {
            assert_eq!(
                check(&ConfigValues::new(), name, Some("1")),
                Ok(()),
                "{name}"
            );
        }
    }

    #[test]
    fn a_stored_value_gives_a_warning_and_blocks_no_other_change() {
        let stored = ConfigValues::from([(ENCRYPTION.into(), "true".into())]);
        let (_, warnings) = Layers::new(config()).with_dynamic(&stored, &ConfigValues::new());
        assert!(warnings[0].0.contains(ENCRYPTION), "{warnings:?}");
        assert_eq!(check(&stored, "message.max.bytes", Some("9")), Ok(()));
        assert_eq!(check(&stored, ENCRYPTION, Some("true")), Ok(()));
        assert_eq!(check(&stored, ENCRYPTION, None), Ok(()));
        assert!(check(&stored, ENCRYPTION, Some("false")).is_err());
    }

    #[test]
    fn a_controller_rejects_what_no_broker_has_checked() {
        let context = Context {
            config: &config(),
            elr_enabled: false,
            cordoned_log_dirs_supported: true,
            forwarded: false,
        };
        for (name, is_accepted) in [
            (ENCRYPTION, false),
            ("remote.storage.url", false),
            ("listeners", false),
            ("message.max.bytes", true),
        ] {
            let changes = [(name.to_owned(), Some("1".to_owned()))];
            let stored = ConfigValues::new();
            let result = alter::check(&context, ResourceType::Broker, "", &stored, &changes);
            assert_eq!(result.is_ok(), is_accepted, "{name}");
        }
    }
}
