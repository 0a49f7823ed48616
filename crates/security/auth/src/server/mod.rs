//! The SASL configuration of a listener: the enabled mechanisms, and the credentials that each one accepts.

mod bearer;
mod exchange;
mod failures;
mod groups_claim;
mod kerberos;
mod passwords;
mod plain;
mod renewal;
mod scram;
mod signed;
mod tokens;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{ScramMechanism, TokenSecret};
use milena_config::{NodeConfig, is_default_login_class, keys};

use crate::jaas::{Entry, JaasError, parse_line, reject_disallowed};
use crate::kerberos::{self as krb, Identity, Kerberos, Replays, ShortNames};
use crate::nonces::Nonces;
use crate::oauth::Refresher;
use crate::oauth::settings::{Keys, list};
use crate::{GSSAPI, OAUTHBEARER, PLAIN, SaslConfigError};
use bearer::BearerExchange;
pub(crate) use exchange::{Authenticated, Exchange, ExchangeContext, Failure, Step};
use failures::Failures;
use groups_claim::WithGroups;
use kerberos::{KerberosExchange, Tickets};
use plain::{PlainExchange, Users};
use scram::ScramExchange;
use signed::Signed;
use tokens::{Unsecured, Validator};

const HANDLER: &str = "sasl.server.callback.handler.class";
/// Kafka's callback handler that verifies token signatures, under its 4.x and 3.x names.
const CHECKS_SIGNATURES: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];

/// The SASL mechanisms of one listener. All of its sessions share them.
pub struct ServerLogins {
    pub(crate) listener: String,
    mechanisms: Vec<Mechanism>,
    /// `sasl.server.max.receive.size`.
    pub(crate) message_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub(crate) delay: Duration,
    /// `delegation.token.secret.key`.
    token_secret: Option<TokenSecret>,
    nonces: Arc<Nonces>,
    pub(crate) failures: Arc<Failures>,
}

struct Mechanism {
    name: String,
    kind: Kind,
    /// `connections.max.reauth.ms`, if it is set.
    session_max: Option<Duration>,
}

#[derive(Clone)]
enum Kind {
    Plain(Arc<Users>),
    Scram(ScramMechanism),
    Bearer(Arc<dyn Validator>),
    Kerberos(Arc<Tickets>),
}

impl fmt::Debug for ServerLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerLogins").field(&self.listener).finish()
    }
}

impl ServerLogins {
    /// Reads the configuration of a SASL listener. A mistake that would accept all clients, or none, is an error.
    ///
    /// `random` must be secret random bytes from the operating system.
    pub fn new(
        config: &NodeConfig,
        listener: &str,
        random: [u8; 32],
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<ServerLogins, SaslConfigError> {
        let at_listener = |error: SaslConfigError| error.at_listener(listener);
        let names = enabled(config, listener).map_err(at_listener)?;
        let mechanisms = names.iter();
        let mechanisms = mechanisms.map(|name| mechanism(config, listener, name, kerberos));
        let mechanisms = mechanisms.collect::<Result<Vec<_>, _>>();
        let mechanisms = mechanisms.map_err(at_listener)?;
        let delay = i64::from(config.get(keys::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS));
        Ok(ServerLogins {
            listener: listener.to_owned(),
            mechanisms,
            message_bytes_max: message_bytes_max(config, listener).map_err(at_listener)?,
            delay: Duration::from_millis(delay.max(0) as u64),
            token_secret: config.token_secret(),
            nonces: Arc::new(Nonces::new(random)),
            failures: Arc::default(),
        })
    }

    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// The enabled mechanisms, in the order of `sasl.enabled.mechanisms`.
    pub fn mechanisms(&self) -> impl Iterator<Item = &str> {
        self.mechanisms
            .iter()
            .map(|mechanism| mechanism.name.as_str())
    }

    /// Starts a login with this mechanism. Returns `None` if it is not enabled.
    pub(crate) fn begin(&self, name: &str) -> Option<Box<dyn Exchange>> {
        Some(match &self.mechanism(name)?.kind {
            Kind::Plain(users) => Box::new(PlainExchange(users.clone())),
            Kind::Scram(mechanism) => Box::new(ScramExchange::new(*mechanism)),
            Kind::Bearer(validator) => Box::new(BearerExchange {
                validator: validator.clone(),
                rejection: None,
            }),
            Kind::Kerberos(tickets) => Box::new(KerberosExchange::new(tickets.clone())),
        })
    }

    /// The refreshers that fetch the signing keys for this listener.
    pub fn refreshers(&self) -> impl Iterator<Item = Arc<dyn Refresher>> {
        self.mechanisms
            .iter()
            .filter_map(|mechanism| match &mechanism.kind {
                Kind::Bearer(validator) => validator.refresher(),
                _ => None,
            })
    }

    /// The maximum lifetime of a session.
    pub(crate) fn session_max(&self, name: &str) -> Option<Duration> {
        self.mechanism(name)?.session_max
    }

    fn mechanism(&self, name: &str) -> Option<&Mechanism> {
        self.mechanisms
            .iter()
            .find(|mechanism| mechanism.name == name)
    }
}

fn message_bytes_max(config: &NodeConfig, listener: &str) -> Result<usize, SaslConfigError> {
    let key = keys::SASL_SERVER_MAX_RECEIVE_SIZE;
    let text = config.get_at_listener(listener, key).unwrap_or_default();
    let bytes = text.trim().parse().map(|bytes: i32| bytes.max(0) as usize);
    bytes.map_err(|_| SaslConfigError::invalid(key.name(), &text, "is not an integer"))
}

/// `sasl.enabled.mechanisms` of a listener.
fn enabled(config: &NodeConfig, listener: &str) -> Result<Vec<String>, SaslConfigError> {
    let keys: Keys<'_> = &|key| config.at_listener(listener, key);
    match list(keys, "sasl.enabled.mechanisms") {
        none if none.is_empty() => Err(SaslConfigError::missing(
            "sasl.enabled.mechanisms",
            "no client could log in",
        )),
        names => Ok(names),
    }
}

/// The full name of a key for one mechanism on one listener.
pub fn listener_key(listener: &str, mechanism: &str, key: &str) -> String {
    let listener = listener.to_lowercase();
    let mechanism = mechanism.to_lowercase();
    format!("listener.name.{listener}.{mechanism}.{key}")
}

fn mechanism(
    config: &NodeConfig,
    listener: &str,
    name: &str,
    kerberos: &Arc<dyn Kerberos>,
) -> Result<Mechanism, SaslConfigError> {
    let kind = match ScramMechanism::from_name(name) {
        Some(scram) => {
            reject_handler(config, listener, name)?;
            module(config, listener, name, "ScramLoginModule")?;
            Kind::Scram(scram)
        }
        None if name == PLAIN => {
            reject_handler(config, listener, name)?;
            Kind::Plain(Arc::new(users(config, listener)?))
        }
        None if name == OAUTHBEARER => {
            Kind::Bearer(with_groups(config, listener, validator(config, listener)?))
        }
        None if name == GSSAPI => {
            reject_handler(config, listener, name)?;
            Kind::Kerberos(Arc::new(tickets(config, listener, kerberos)?))
        }
        None => {
            return Err(SaslConfigError::invalid(
                "sasl.enabled.mechanisms",
                name,
                format!("is not one of {}", crate::MECHANISMS.join(", ")),
            ));
        }
    };
    Ok(Mechanism {
        name: name.to_owned(),
        kind,
        session_max: session_max(config, listener, name)?,
    })
}

/// Looks up a key with the listener's and the mechanism's prefix, then with the listener's prefix, then without a
/// prefix.
fn at_mechanism(config: &NodeConfig, listener: &str, name: &str, key: &str) -> Option<String> {
    let prefixed = listener_key(listener, name, key);
    let prefixed = config.originals().get(&prefixed).cloned();
    prefixed.or_else(|| config.at_listener(listener, key))
}

fn session_max(
    config: &NodeConfig,
    listener: &str,
    name: &str,
) -> Result<Option<Duration>, SaslConfigError> {
    const KEY: &str = keys::CONNECTIONS_MAX_REAUTH_MS.name();
    let text = at_mechanism(config, listener, name, KEY).unwrap_or_default();
    let millis: i64 = text.trim().parse().map_err(|_| {
        let key = listener_key(listener, name, KEY);
        SaslConfigError::invalid(&key, &text, "is not an integer")
    })?;
    let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0);
    Ok(millis.map(Duration::from_millis))
}

/// Returns the module from the listener's JAAS line for this mechanism, and the key of that line.
fn module(
    config: &NodeConfig,
    listener: &str,
    mechanism: &str,
    module: &str,
) -> Result<(Option<Entry>, String), SaslConfigError> {
    let key = listener_key(listener, mechanism, "sasl.jaas.config");
    let Some(line) = config.originals().get(&key) else {
        return Ok((None, key));
    };
    let jaas_error = |cause| SaslConfigError::jaas(&key, cause);
    let entries = parse_line(line).map_err(jaas_error)?;
    crate::client::reject_unknown(&entries).map_err(jaas_error)?;
    reject_disallowed(line, config.system_properties()).map_err(jaas_error)?;
    let found = entries
        .into_iter()
        .find(|entry| entry.short_module() == module);
    Ok((found, key))
}

fn users(config: &NodeConfig, listener: &str) -> Result<Users, SaslConfigError> {
    let (entry, key) = module(config, listener, PLAIN, "PlainLoginModule")?;
    let users = entry.map(|entry| Users::from_entry(&entry));
    users
        .filter(|users| !users.is_empty())
        .ok_or(SaslConfigError::NoPlainUsers { key })
}

/// Also opens the keytab, so that a missing key is reported at startup.
fn tickets(
    config: &NodeConfig,
    listener: &str,
    kerberos: &Arc<dyn Kerberos>,
) -> Result<Tickets, SaslConfigError> {
    let (entry, key) = module(config, listener, GSSAPI, krb::MODULE)?;
    let missing = || {
        let hint = "sasl.enabled.mechanisms has GSSAPI (Kerberos, the default). Enable another mechanism, or set this key to \
                    com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"…\" \
                    principal=\"kafka/HOST@REALM\";";
        SaslConfigError::missing(&key, hint)
    };
    let identity = Identity::for_server(&entry.ok_or_else(missing)?);
    let identity = identity.map_err(|cause| SaslConfigError::jaas(&key, cause))?;
    kerberos.accept(&identity)?;
    let keys: Keys<'_> = &|key| config.at_listener(listener, key);
    let rules = &list(keys, "sasl.kerberos.principal.to.local.rules");
    Ok(Tickets {
        names: ShortNames::parse(rules, kerberos.default_realm())?,
        replays: Replays::default(),
        kerberos: kerberos.clone(),
        identity,
    })
}

fn with_groups(
    config: &NodeConfig,
    listener: &str,
    validator: Arc<dyn Validator>,
) -> Arc<dyn Validator> {
    let key = keys::SASL_OAUTHBEARER_GROUPS_CLAIM_NAME.name();
    let claim = at_mechanism(config, listener, OAUTHBEARER, key).unwrap_or_default();
    match claim.trim().to_owned() {
        claim if claim.is_empty() => validator,
        claim => Arc::new(WithGroups::new(validator, claim)),
    }
}

fn validator(config: &NodeConfig, listener: &str) -> Result<Arc<dyn Validator>, SaslConfigError> {
    let handler = listener_key(listener, OAUTHBEARER, HANDLER);
    let handler = config.originals().get(&handler);
    let checks_signatures =
        handler.is_some_and(|class| CHECKS_SIGNATURES.contains(&class.as_str()));
    if !checks_signatures {
        reject_handler(config, listener, OAUTHBEARER)?;
    }
    let (entry, key) = module(config, listener, OAUTHBEARER, "OAuthBearerLoginModule")?;
    let entry = entry.ok_or_else(|| {
        SaslConfigError::jaas(
            &key,
            JaasError::MissingModule {
                mechanism: OAUTHBEARER.into(),
                module: "OAuthBearerLoginModule",
            },
        )
    })?;
    // If signing keys are configured, unsigned tokens must not be accepted, even without the callback handler.
    if checks_signatures || signed::is_configured(config, listener) {
        return Ok(Arc::new(Signed::from_config(config, listener, &entry)?));
    }
    let unsecured =
        Unsecured::from_entry(&entry).map_err(|cause| SaslConfigError::jaas(&key, cause))?;
    tracing::warn!(
        listener,
        "OAUTHBEARER accepts unsigned tokens: any client that reaches this listener can log in as any user"
    );
    Ok(Arc::new(unsecured))
}

/// Rejects a custom callback handler, because Java classes cannot be loaded.
fn reject_handler(
    config: &NodeConfig,
    listener: &str,
    mechanism: &str,
) -> Result<(), SaslConfigError> {
    let key = listener_key(listener, mechanism, HANDLER);
    let class = config.originals().get(&key);
    let Some(class) = class.filter(|class| !is_default_login_class(class)) else {
        return Ok(());
    };
    let alternative = match mechanism {
        PLAIN => "list the users in the listener's sasl.jaas.config, or use SCRAM",
        OAUTHBEARER => "use Kafka's OAuthBearerValidatorCallbackHandler, which verifies signatures",
        _ => "store the users in the cluster with kafka-configs",
    };
    Err(SaslConfigError::class(&key, class, alternative))
}
