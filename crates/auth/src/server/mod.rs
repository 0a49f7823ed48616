//! What a listener asks of those who connect: which mechanisms it takes, and who is let in by each.

mod bearer;
mod exchange;
mod failures;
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
use milena_config::{NodeConfig, is_default_login_class};

use crate::jaas::{Entry, parse_line, refuse_disallowed};
use crate::kerberos::{self as krb, Identity, Kerberos, Replays, ShortNames};
use crate::nonces::Nonces;
use crate::oauth::Errand;
use crate::oauth::settings::{Keys, list};
use crate::{GSSAPI, OAUTHBEARER, PLAIN};
use bearer::BearerExchange;
pub(crate) use exchange::{Exchange, Failure, Known, Proven, Step};
use failures::Failures;
use kerberos::{KerberosExchange, Tickets};
use plain::{PlainExchange, Users};
use scram::ScramExchange;
use signed::Signed;
use tokens::{Unsecured, Validator};

const HANDLER: &str = "sasl.server.callback.handler.class";
/// Kafka's own handler that checks signatures of tokens, under its names in 4.x and 3.x.
const CHECKS_SIGNATURES: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];

/// See the module's words. Sessions of the listener share it.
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
    /// `connections.max.reauth.ms`, where it is set.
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
    /// Of a listener with SASL. Whatever would leave it open to everybody, or closed to all, is an error.
    ///
    /// `random` are bytes of the operating system that nobody else has.
    pub fn new(
        config: &NodeConfig,
        listener: &str,
        random: [u8; 32],
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<ServerLogins, String> {
        let names = enabled(config, listener)?;
        let mechanisms = names.iter();
        let mechanisms = mechanisms.map(|name| mechanism(config, listener, name, kerberos));
        let mechanisms = mechanisms.collect::<Result<Vec<_>, _>>();
        let mechanisms = mechanisms.map_err(|why| format!("listener {listener}: {why}"))?;
        let delay = config.long("connection.failed.authentication.delay.ms");
        Ok(ServerLogins {
            listener: listener.to_owned(),
            mechanisms,
            message_bytes_max: message_bytes_max(config, listener)?,
            delay: Duration::from_millis(delay.max(0) as u64),
            token_secret: config.token_secret(),
            nonces: Arc::new(Nonces::new(random)),
            failures: Arc::default(),
        })
    }

    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// The mechanisms that are taken, in the order of `sasl.enabled.mechanisms`.
    pub fn mechanisms(&self) -> impl Iterator<Item = &str> {
        self.mechanisms
            .iter()
            .map(|mechanism| mechanism.name.as_str())
    }

    /// A login by this mechanism; `None` where it is not taken.
    pub(crate) fn begin(&self, name: &str) -> Option<Box<dyn Exchange>> {
        Some(match &self.mechanism(name)?.kind {
            Kind::Plain(users) => Box::new(PlainExchange(users.clone())),
            Kind::Scram(mechanism) => Box::new(ScramExchange::new(*mechanism)),
            Kind::Bearer(validator) => Box::new(BearerExchange {
                validator: validator.clone(),
                refused: None,
            }),
            Kind::Kerberos(tickets) => Box::new(KerberosExchange::new(tickets.clone())),
        })
    }

    /// What has to be asked outside for these logins.
    pub fn errands(&self) -> impl Iterator<Item = Arc<dyn Errand>> {
        self.mechanisms
            .iter()
            .filter_map(|mechanism| match &mechanism.kind {
                Kind::Bearer(validator) => validator.errand(),
                _ => None,
            })
    }

    /// How long a session may last at most.
    pub(crate) fn session_max(&self, name: &str) -> Option<Duration> {
        self.mechanism(name)?.session_max
    }

    fn mechanism(&self, name: &str) -> Option<&Mechanism> {
        self.mechanisms
            .iter()
            .find(|mechanism| mechanism.name == name)
    }
}

fn message_bytes_max(config: &NodeConfig, listener: &str) -> Result<usize, String> {
    const KEY: &str = "sasl.server.max.receive.size";
    let text = config.at_listener(listener, KEY).unwrap_or_default();
    let bytes = text.trim().parse().map(|bytes: i32| bytes.max(0) as usize);
    bytes.map_err(|_| format!("listener {listener}: {KEY}={text} is no whole number"))
}

/// `sasl.enabled.mechanisms` of a listener.
fn enabled(config: &NodeConfig, listener: &str) -> Result<Vec<String>, String> {
    let keys: Keys<'_> = &|key| config.at_listener(listener, key);
    match list(keys, "sasl.enabled.mechanisms") {
        none if none.is_empty() => Err(format!(
            "listener {listener}: sasl.enabled.mechanisms is empty, so nobody could log in"
        )),
        names => Ok(names),
    }
}

/// The key of one mechanism on one listener.
pub fn listener_key(listener: &str, mechanism: &str, key: &str) -> String {
    let (listener, mechanism) = (listener.to_lowercase(), mechanism.to_lowercase());
    format!("listener.name.{listener}.{mechanism}.{key}")
}

fn mechanism(
    config: &NodeConfig,
    listener: &str,
    name: &str,
    kerberos: &Arc<dyn Kerberos>,
) -> Result<Mechanism, String> {
    let kind = match ScramMechanism::from_name(name) {
        Some(scram) => {
            refuse_handler(config, listener, name)?;
            module(config, listener, name, "ScramLoginModule")?;
            Kind::Scram(scram)
        }
        None if name == PLAIN => {
            refuse_handler(config, listener, name)?;
            Kind::Plain(Arc::new(users(config, listener)?))
        }
        None if name == OAUTHBEARER => Kind::Bearer(validator(config, listener)?),
        None if name == GSSAPI => {
            refuse_handler(config, listener, name)?;
            Kind::Kerberos(Arc::new(tickets(config, listener, kerberos)?))
        }
        None => {
            return Err(format!(
                "sasl.enabled.mechanisms has {name}, which is not one of {}",
                crate::MECHANISMS.join(", ")
            ));
        }
    };
    Ok(Mechanism {
        name: name.to_owned(),
        kind,
        session_max: session_max(config, listener, name)?,
    })
}

/// A key of one mechanism on one listener: with the mechanism before it, without, or that of all listeners.
fn at_mechanism(config: &NodeConfig, listener: &str, name: &str, key: &str) -> Option<String> {
    let own = listener_key(listener, name, key);
    let own = config.originals().get(&own).cloned();
    own.or_else(|| config.at_listener(listener, key))
}

fn session_max(
    config: &NodeConfig,
    listener: &str,
    name: &str,
) -> Result<Option<Duration>, String> {
    const KEY: &str = "connections.max.reauth.ms";
    let text = at_mechanism(config, listener, name, KEY).unwrap_or_default();
    let millis: i64 = text.trim().parse().map_err(|_| {
        let key = listener_key(listener, name, KEY);
        format!("{key}={text} is no whole number")
    })?;
    let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0);
    Ok(millis.map(Duration::from_millis))
}

/// The module of a listener's JAAS line for this mechanism, and the line's key.
fn module(
    config: &NodeConfig,
    listener: &str,
    mechanism: &str,
    module: &str,
) -> Result<(Option<Entry>, String), String> {
    let key = listener_key(listener, mechanism, "sasl.jaas.config");
    let Some(line) = config.originals().get(&key) else {
        return Ok((None, key));
    };
    let within = |why: String| format!("{key}: {why}");
    let entries = parse_line(line).map_err(within)?;
    crate::client::refuse_unknown(&entries).map_err(within)?;
    refuse_disallowed(line, config.system_properties()).map_err(within)?;
    let found = entries
        .into_iter()
        .find(|entry| entry.short_module() == module);
    Ok((found, key))
}

fn users(config: &NodeConfig, listener: &str) -> Result<Users, String> {
    let (entry, key) = module(config, listener, PLAIN, "PlainLoginModule")?;
    let users = entry.map(|entry| Users::of(&entry));
    users.filter(|users| !users.is_empty()).ok_or_else(|| {
        format!(
            "PLAIN has no user: set {key}=org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_NAME=\"password\";"
        )
    })
}

/// Looks whether there are keys, so that a missing one is said at the start.
fn tickets(
    config: &NodeConfig,
    listener: &str,
    kerberos: &Arc<dyn Kerberos>,
) -> Result<Tickets, String> {
    let (entry, key) = module(config, listener, GSSAPI, krb::MODULE)?;
    let missing = || {
        format!(
            "sasl.enabled.mechanisms has GSSAPI (Kerberos, the default): set {key}=com.sun.security.auth.module.Krb5LoginModule \
             required useKeyTab=true storeKey=true keyTab=\"…\" principal=\"kafka/HOST@REALM\"; or another mechanism"
        )
    };
    let own = Identity::of_server(&entry.ok_or_else(missing)?);
    let own = own.map_err(|why| format!("{key}: {why}"))?;
    let wrong = |why| format!("GSSAPI (Kerberos): {why}");
    kerberos.accept(&own).map_err(wrong)?;
    let keys: Keys<'_> = &|key| config.at_listener(listener, key);
    let rules = &list(keys, "sasl.kerberos.principal.to.local.rules");
    Ok(Tickets {
        names: ShortNames::parse(rules, kerberos.default_realm()).map_err(wrong)?,
        replays: Replays::default(),
        kerberos: kerberos.clone(),
        own,
    })
}

fn validator(config: &NodeConfig, listener: &str) -> Result<Arc<dyn Validator>, String> {
    let handler = listener_key(listener, OAUTHBEARER, HANDLER);
    let handler = config.originals().get(&handler);
    let checks = handler.is_some_and(|class| CHECKS_SIGNATURES.contains(&class.as_str()));
    if !checks {
        refuse_handler(config, listener, OAUTHBEARER)?;
    }
    let (entry, key) = module(config, listener, OAUTHBEARER, "OAuthBearerLoginModule")?;
    let entry =
        entry.ok_or_else(|| format!("OAUTHBEARER needs OAuthBearerLoginModule in {key}"))?;
    // Who names keys does not want tokens without a signature.
    if checks || signed::is_wanted(config, listener) {
        return Ok(Arc::new(Signed::of(config, listener, &entry)?));
    }
    let unsecured = Unsecured::of(&entry).map_err(|why| format!("{key}: {why}"))?;
    tracing::warn!(
        listener,
        "OAUTHBEARER takes tokens that nobody has signed: whoever reaches this listener can be anybody"
    );
    Ok(Arc::new(unsecured))
}

/// Refuses a Java class that would check the logins, since it can't be loaded.
fn refuse_handler(config: &NodeConfig, listener: &str, mechanism: &str) -> Result<(), String> {
    let key = listener_key(listener, mechanism, HANDLER);
    let class = config.originals().get(&key);
    let Some(class) = class.filter(|class| !is_default_login_class(class)) else {
        return Ok(());
    };
    let instead = match mechanism {
        PLAIN => "name the users in the listener's sasl.jaas.config, or let them log in by SCRAM",
        OAUTHBEARER => "Kafka's OAuthBearerValidatorCallbackHandler checks signatures",
        _ => "keep the users in the cluster, by kafka-configs",
    };
    Err(format!(
        "{key}={class} is a Java class, which can't be loaded here: {instead}"
    ))
}
