//! Decides whether the console and the schema registry may serve users who have not logged in.
//!
//! Both connect to a listener of their node on behalf of their users. An anonymous listener beside one that
//! authenticates is usually private, and its principal is often a super user. Using it would bypass the authentication.

use crate::NodeConfig;
use crate::java::split_list;
use crate::keys;

/// Names the listener that both services use.
pub const LOGIN_LISTENER: &str = keys::CONSOLE_LOGIN_LISTENER.name();
/// The mechanisms that take a user name and a password.
pub const PASSWORD_MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

/// A listener authenticates its clients, but none accepts passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoLoginListener {
    authenticating: String,
}

impl NoLoginListener {
    pub const REMEDY: &str = "Add a listener with SCRAM or PLAIN, or set console.login.listener to a listener that \
                              every user of the console and the schema registry may use as User:ANONYMOUS.";

    /// `setting` returns the value of a key, or its value at a listener if one is given.
    pub fn find(setting: impl Fn(Option<&str>, &str) -> Option<String>) -> Option<NoLoginListener> {
        let list = |listener: Option<&str>, key: &str| -> Vec<String> {
            let value = setting(listener, key).unwrap_or_default().to_uppercase();
            split_list(&value)
        };
        if !list(None, LOGIN_LISTENER).is_empty() {
            return None;
        }
        let controllers = list(None, keys::CONTROLLER_LISTENER_NAMES.name());
        let protocols = list(None, keys::LISTENER_SECURITY_PROTOCOL_MAP.name());
        let mut authenticating = None;
        for endpoint in list(None, keys::LISTENERS.name()) {
            let name = endpoint.split(':').next().unwrap_or_default();
            let mut pairs = protocols.iter().filter_map(|pair| pair.split_once(':'));
            let protocol = pairs.find(|(listener, _)| listener.trim() == name);
            let authenticates = match protocol.map_or(name, |(_, protocol)| protocol.trim()) {
                _ if controllers.iter().any(|controller| controller == name) => false,
                "PLAINTEXT" => false,
                "SSL" => list(Some(name), keys::SSL_CLIENT_AUTH.name())
                    .iter()
                    .any(|mode| mode != "NONE"),
                _ => {
                    let enabled = list(Some(name), keys::SASL_ENABLED_MECHANISMS.name());
                    if enabled
                        .iter()
                        .any(|it| PASSWORD_MECHANISMS.contains(&it.as_str()))
                    {
                        return None;
                    }
                    true
                }
            };
            authenticating = authenticating.or(authenticates.then(|| name.to_owned()));
        }
        authenticating.map(|authenticating| NoLoginListener { authenticating })
    }

    /// The reason, as a clause.
    pub fn reason(&self) -> String {
        format!(
            "listener {} authenticates its clients, but no listener accepts passwords, so users would bypass that \
             authentication",
            self.authenticating
        )
    }
}

impl NodeConfig {
    /// The text of a key, at a listener if one is given. Returns `None` if the key is null or unknown.
    pub fn setting(&self, listener: Option<&str>, key: &str) -> Option<String> {
        match listener {
            Some(listener) => self.at_listener(listener, key),
            None => self.value(key).map(|value| value.to_text()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Properties;

    #[test]
    fn only_a_node_without_authentication_or_with_passwords_has_a_default_listener() {
        for (protocol, extra, is_refused) in [
            ("PLAINTEXT", "ssl.client.auth=required", false),
            ("SSL", "", false),
            ("SSL", "listener.name.c.ssl.client.auth=required", false),
            ("SSL", "ssl.client.auth=required", true),
            (
                "SSL",
                "listener.name.clients.ssl.client.auth=requested",
                true,
            ),
            (
                "SSL",
                "ssl.client.auth=required\nconsole.login.listener=nodes",
                false,
            ),
            ("SASL_SSL", "sasl.enabled.mechanisms=OAUTHBEARER", true),
            (
                "SASL_PLAINTEXT",
                "sasl.enabled.mechanisms=GSSAPI, SCRAM-SHA-256",
                false,
            ),
        ] {
            let text = format!(
                "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
                 controller.quorum.voters=1@a:3\nlisteners=NODES://:1,clients://:2,C://:3\n\
                 inter.broker.listener.name=NODES\n\
                 listener.security.protocol.map=NODES:PLAINTEXT,CLIENTS:{protocol},C:SSL\n{extra}"
            );
            let properties = Properties::parse(text.as_bytes()).unwrap();
            let (config, _) = NodeConfig::from_properties(&properties).unwrap();
            let found = NoLoginListener::find(|listener, key| config.setting(listener, key));
            let listener = found.map(|found| found.authenticating);
            assert_eq!(
                listener.as_deref(),
                is_refused.then_some("CLIENTS"),
                "{protocol} {extra}"
            );
        }
    }
}
