//! Rules between the SASL keys. JAAS configurations are validated by the authentication code, not here.

use crate::java::split_list;
use crate::keys;
use crate::node::{NodeConfig, Problem, Warning, table};
use crate::typed_key::BrokerKey;

const INTER_BROKER: BrokerKey<String> = keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL;
const CONTROLLER: BrokerKey<String> = keys::SASL_MECHANISM_CONTROLLER_PROTOCOL;

/// The keys of Java authentication classes, each with the alternative to suggest.
const CLASSES: [(&str, &str); 5] = [
    (
        keys::PRINCIPAL_BUILDER_CLASS.name(),
        "the principal is the authenticated username, or the certificate's subject mapped by \
         ssl.principal.mapping.rules",
    ),
    (
        keys::SASL_CLIENT_CALLBACK_HANDLER_CLASS.name(),
        "set the username and password in the listener's sasl.jaas.config",
    ),
    (
        keys::SASL_LOGIN_CALLBACK_HANDLER_CLASS.name(),
        "to fetch tokens, set listener.name.NAME.oauthbearer.sasl.login.callback.handler.class to Kafka's \
         OAuthBearerLoginCallbackHandler",
    ),
    (keys::SASL_LOGIN_CLASS.name(), "remove it"),
    (
        keys::SASL_SERVER_CALLBACK_HANDLER_CLASS.name(),
        "set it for one mechanism, as listener.name.NAME.oauthbearer.sasl.server.callback.handler.class",
    ),
];

const KAFKAS_PACKAGE: &str = "org.apache.kafka.common.security.";
/// The classes that Kafka uses by default.
const DEFAULT_CLASSES: [&str; 11] = [
    "authenticator.DefaultLogin",
    "authenticator.SaslClientCallbackHandler",
    "authenticator.SaslServerCallbackHandler",
    "kerberos.KerberosClientCallbackHandler",
    "kerberos.KerberosLogin",
    "oauthbearer.internals.OAuthBearerRefreshingLogin",
    "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
];

/// Whether setting this class is equivalent to the default.
pub fn is_default_login_class(class: &str) -> bool {
    let name = class.trim().strip_prefix(KAFKAS_PACKAGE);
    class.trim().is_empty() || name.is_some_and(|name| DEFAULT_CLASSES.contains(&name))
}

/// The keys that set a custom class for one of this node's listeners. A mechanism's server callback handler is
/// validated by that mechanism, which can suggest an alternative.
fn foreign_at_listeners<'a>(config: &'a NodeConfig, key: &str) -> Vec<&'a str> {
    let is_at_listener = |full: &str| {
        config.listeners().iter().any(|listener| {
            let prefix = format!(
                "listener.name.{}.",
                listener.endpoint.listener.to_lowercase()
            );
            let mechanism = full
                .strip_prefix(&prefix)
                .and_then(|rest| rest.strip_suffix(key));
            mechanism
                .is_some_and(|mechanism| mechanism.is_empty() || !key.starts_with("sasl.server."))
        })
    };
    let is_foreign = |class: &str| !class.is_empty() && !class.starts_with(KAFKAS_PACKAGE);
    let set = config
        .originals()
        .iter()
        .filter(|(full, _)| full.ends_with(key));
    let set = set.filter(|(full, class)| is_foreign(class.trim()) && is_at_listener(full));
    set.map(|(full, _)| full.as_str()).collect()
}

pub(crate) fn check(config: &NodeConfig, warnings: &mut Vec<Warning>, problems: &mut Vec<Problem>) {
    for (key, alternative) in CLASSES {
        let default = table().get(key).and_then(|row| row.default.as_ref());
        let is_set = config.value(key) != default
            && !config.string_value(key).is_some_and(is_default_login_class);
        for key in is_set
            .then_some(key)
            .into_iter()
            .chain(foreign_at_listeners(config, key))
        {
            let message = format!("Java classes cannot be loaded; {alternative}");
            problems.push(config.problem(key, message));
        }
    }
    if config.is_set(keys::SASL_JAAS_CONFIG) {
        let key = "listener.name.NAME.MECHANISM.sasl.jaas.config";
        warnings.push(Warning(format!(
            "servers ignore sasl.jaas.config, as in Apache Kafka: set {key} for each listener"
        )));
    }
    problems.extend(between_nodes(config));
}

/// Checks that the mechanism used between nodes is enabled on their listener.
fn between_nodes(config: &NodeConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    let brokers = config.inter_broker_listener();
    let controllers = config.controller_listener_names().first();
    let controllers = controllers.filter(|_| config.is_controller());
    let listeners = [
        (INTER_BROKER, config.is_broker().then_some(brokers)),
        (CONTROLLER, controllers.map(String::as_str)),
    ];
    for (key, listener) in listeners {
        let Some(listener) = listener.filter(|name| config.uses_sasl(name)) else {
            continue;
        };
        let enabled = config.get_at_listener(listener, keys::SASL_ENABLED_MECHANISMS);
        let enabled = split_list(enabled.as_deref().unwrap_or_default());
        let mechanism = config.get(key);
        if !enabled.iter().any(|known| known == mechanism) {
            let enabled = enabled.join(",");
            let message =
                format!("must be among the sasl.enabled.mechanisms of {listener}: {enabled}");
            problems.push(config.problem(key, message));
        }
        if key.name() == CONTROLLER.name()
            && mechanism.starts_with("SCRAM-")
            && config.voters().len() > 1
        {
            let message = "controllers cannot authenticate to each other with SCRAM, because its credentials are stored in the \
             metadata log, which needs their quorum; use PLAIN";
            problems.push(config.problem(key, message.into()));
        }
    }
    problems
}

impl NodeConfig {
    /// Whether this listener uses SASL authentication.
    pub fn uses_sasl(&self, listener: &str) -> bool {
        let protocol = self.security_protocols().get(listener);
        protocol.is_some_and(|protocol| protocol.has_sasl())
    }
}
