//! Dynamic changes to a listener's PLAIN users and enabled mechanisms. Existing sessions are not affected.

use milena_base::ScramMechanism;
use milena_config::NodeConfig;

use super::{Kind, Mechanism, ServerLogins, enabled, reject_handler, session_max, users};
use crate::{PLAIN, SaslConfigError};

impl ServerLogins {
    /// Returns the listener's logins for a changed configuration. The settings of OAUTHBEARER and GSSAPI stay as they
    /// are until a restart.
    pub fn renewed(&self, config: &NodeConfig) -> Result<ServerLogins, SaslConfigError> {
        let listener = &self.listener;
        let at_listener = |error: SaslConfigError| error.at_listener(listener);
        let mechanism = |name: String| {
            let kind = match ScramMechanism::from_name(&name) {
                Some(scram) => Kind::Scram(scram),
                None if name == PLAIN => Kind::Plain(users(config, listener)?.into()),
                None => match self.mechanism(&name) {
                    Some(earlier) => earlier.kind.clone(),
                    None => return Err(SaslConfigError::RestartRequired { mechanism: name }),
                },
            };
            if !matches!(kind, Kind::Bearer(_)) {
                reject_handler(config, listener, &name)?;
            }
            Ok(Mechanism {
                session_max: session_max(config, listener, &name)?,
                name,
                kind,
            })
        };
        let mechanisms = enabled(config, listener)
            .map_err(at_listener)?
            .into_iter()
            .map(mechanism);
        let mechanisms = mechanisms.collect::<Result<_, _>>();
        Ok(ServerLogins {
            listener: listener.clone(),
            mechanisms: mechanisms.map_err(at_listener)?,
            message_bytes_max: self.message_bytes_max,
            delay: self.delay,
            token_secret: self.token_secret.clone(),
            nonces: self.nonces.clone(),
            failures: self.failures.clone(),
        })
    }

    /// Whether two configurations have the same SASL settings for a listener.
    pub fn is_same_at(listener: &str, old: &NodeConfig, new: &NodeConfig) -> bool {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        let applies = |key: &str| {
            let rest = key.strip_prefix(&prefix).unwrap_or(key);
            let is_other_listener = rest.starts_with("listener.name.");
            !is_other_listener
                && (rest.contains("sasl.") || rest.contains("connections.max.reauth.ms"))
        };
        let sasl_settings = |config: &NodeConfig| -> Vec<(String, String)> {
            let prefix = config.originals().iter().filter(|(key, _)| applies(key));
            prefix
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect()
        };
        sasl_settings(old) == sasl_settings(new)
    }
}
