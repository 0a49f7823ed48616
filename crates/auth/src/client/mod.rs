//! How this process logs in to a server: a client to a broker, or a node to another.

mod bearer;
mod kerberos;
mod plain;
mod scram;
mod unsecured;
mod zookeeper;

use std::sync::Arc;

use milena_base::{Now, ScramMechanism};
use milena_config::SystemProperties;
use milena_config::is_default_login_class;
use milena_net::Login;

use crate::jaas::{Entry, parse_line};
use crate::kerberos::{self as krb, Identity, KeptTickets, Kerberos};
use crate::nonces::Nonces;
use crate::oauth::{Errand, TokenSource};
use crate::scram::TOKEN_AUTH;
use crate::{GSSAPI, MECHANISMS, OAUTHBEARER, PLAIN, Secret};
use bearer::{BearerLogin, Tokens};
use kerberos::{KerberosLogin, Ticket};
use plain::PlainLogin;
use scram::ScramLogin;
use unsecured::Claims;
pub use zookeeper::ZooKeeperLogins;

/// Kafka's own handler that fetches tokens, under its names in 4.x and 3.x.
const FETCHES_TOKENS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
];

/// Makes a login for each connection, as Kafka's client keys ask for it.
pub struct Logins {
    kind: Kind,
    tickets: Option<Arc<KeptTickets>>,
    nonces: Arc<Nonces>,
}

enum Kind {
    Plain(String, Secret),
    Scram {
        mechanism: ScramMechanism,
        user: String,
        password: Secret,
        by_token: bool,
    },
    Bearer(Tokens, Arc<[(String, String)]>),
    Kerberos(Arc<Ticket>),
}

impl Logins {
    /// Reads `security.protocol`, `sasl.mechanism`, `sasl.jaas.config` and what belongs to them. `None` where nobody logs in.
    /// `random` are bytes of the operating system that nobody else has.
    pub fn new(
        keys: &dyn Fn(&str) -> Option<String>,
        random: [u8; 32],
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<Option<Logins>, String> {
        let protocol = keys("security.protocol").unwrap_or_default();
        match protocol.to_ascii_uppercase().as_str() {
            "" | "PLAINTEXT" | "SSL" => return Ok(None),
            "SASL_PLAINTEXT" | "SASL_SSL" => {}
            _ => {
                return Err(format!(
                    "security.protocol={protocol} is not one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
                ));
            }
        }
        refuse_classes(keys)?;
        let mechanism = keys("sasl.mechanism").unwrap_or_else(|| GSSAPI.into());
        if !MECHANISMS.contains(&mechanism.as_str()) {
            return Err(format!(
                "sasl.mechanism={mechanism} is not one of {}",
                MECHANISMS.join(", ")
            ));
        }
        let line = keys("sasl.jaas.config").ok_or_else(|| {
            let what = match mechanism.as_str() {
                GSSAPI => "Krb5LoginModule (GSSAPI is Kerberos, the default)",
                _ => "the name and password",
            };
            format!("sasl.mechanism={mechanism} needs sasl.jaas.config with {what}")
        })?;
        let within = |why: String| format!("sasl.jaas.config: {why}");
        let entries = parse_line(&line).map_err(within)?;
        let entry = module_for(&mechanism, &entries).map_err(within)?;
        let fetches = keys("sasl.login.callback.handler.class");
        let fetches = fetches.is_some_and(|class| !is_default_login_class(&class));
        let (kind, tickets) = match mechanism.as_str() {
            GSSAPI => {
                let ticket = ticket(keys, entry, kerberos)?;
                let tickets = KeptTickets::of(keys, &ticket.own, kerberos)?;
                (Kind::Kerberos(Arc::new(ticket)), tickets.map(Arc::new))
            }
            _ => (kind(&mechanism, entry, fetches).map_err(within)?, None),
        };
        Ok(Some(Logins {
            kind,
            tickets,
            nonces: Arc::new(Nonces::new(random)),
        }))
    }

    /// Where tokens have to be fetched: reads from the same keys where they come from. The errand is to be carried out from now on:
    /// until the first token is here nobody can log in.
    pub fn fetch_tokens(
        &mut self,
        keys: &dyn Fn(&str) -> Option<String>,
        system: &SystemProperties,
        random: [u8; 32],
    ) -> Result<(), String> {
        if let Kind::Bearer(tokens @ Tokens::Unknown, _) = &mut self.kind {
            *tokens = Tokens::Fetched(Arc::new(TokenSource::new(keys, system, random)?));
        }
        Ok(())
    }

    /// What has to be done from time to time, so that logins go on.
    pub fn errand(&self) -> Option<Arc<dyn Errand>> {
        let tickets = self.tickets.clone();
        let tickets = tickets.map(|tickets| tickets as Arc<dyn Errand>);
        let source = || Some(self.token_source()?.clone() as Arc<dyn Errand>);
        tickets.or_else(source)
    }

    pub fn token_source(&self) -> Option<&Arc<TokenSource>> {
        match &self.kind {
            Kind::Bearer(Tokens::Fetched(source), _) => Some(source),
            _ => None,
        }
    }

    /// The login of one connection to this host. It lasts as long as the connection.
    pub fn begin(&self, host: &str, now: Now) -> Box<dyn Login> {
        match &self.kind {
            Kind::Plain(user, password) => Box::new(PlainLogin {
                user: user.clone(),
                password: password.clone(),
            }),
            Kind::Scram {
                mechanism,
                user,
                password,
                by_token,
            } => Box::new(ScramLogin::new(
                *mechanism,
                user.clone(),
                password.clone(),
                *by_token,
                self.nonces.clone(),
            )),
            Kind::Bearer(tokens, extensions) => Box::new(BearerLogin {
                tokens: tokens.clone(),
                extensions: extensions.clone(),
                made: now,
            }),
            Kind::Kerberos(ticket) => Box::new(KerberosLogin::new(ticket.clone(), host)),
        }
    }
}

/// Refuses Java classes, since they can't be loaded.
fn refuse_classes(keys: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
    for key in [
        "sasl.client.callback.handler.class",
        "sasl.login.class",
        "sasl.login.callback.handler.class",
    ] {
        if let Some(class) = keys(key).filter(|class| !is_default_login_class(class))
            && !(key.contains("login.callback") && FETCHES_TOKENS.contains(&class.as_str()))
        {
            return Err(format!(
                "{key}={class} is a Java class, which can't be loaded here: give name and password in sasl.jaas.config, \
                 or let {} fetch tokens",
                FETCHES_TOKENS[0]
            ));
        }
    }
    Ok(())
}

/// Kafka's modules, and those for Kerberos of two makers of Java.
const PACKAGES: [&str; 3] = [
    "org.apache.kafka.common.security.",
    "com.sun.security.auth.module.",
    "com.ibm.security.auth.module.",
];
const MODULES: [&str; 4] = [
    "PlainLoginModule",
    "ScramLoginModule",
    "OAuthBearerLoginModule",
    krb::MODULE,
];

/// Refuses a login module that we don't know, by its name: it could do anything.
pub(crate) fn refuse_unknown(entries: &[Entry]) -> Result<(), String> {
    let is_known = |entry: &&Entry| {
        let is_kafkas = PACKAGES
            .iter()
            .any(|package| entry.module.starts_with(package));
        MODULES.contains(&entry.short_module()) && (is_kafkas || !entry.module.contains('.'))
    };
    match entries.iter().find(|entry| !is_known(entry)) {
        None => Ok(()),
        Some(other) => Err(format!(
            "{} is not one of Kafka's login modules: {}",
            other.module,
            MODULES.join(", ")
        )),
    }
}

/// The module that belongs to a mechanism.
fn module_for<'a>(mechanism: &str, entries: &'a [Entry]) -> Result<&'a Entry, String> {
    refuse_unknown(entries)?;
    // Either of the first two carries name and password.
    let fitting: &[&str] = match mechanism {
        OAUTHBEARER => &MODULES[2..3],
        GSSAPI => &[krb::MODULE],
        PLAIN => &MODULES[..2],
        _ => &["ScramLoginModule", "PlainLoginModule"],
    };
    let found = fitting
        .iter()
        .find_map(|module| entries.iter().find(|e| e.short_module() == *module));
    found.ok_or_else(|| format!("{mechanism} needs {}", fitting[0]))
}

fn ticket(
    keys: &dyn Fn(&str) -> Option<String>,
    entry: &Entry,
    kerberos: &Arc<dyn Kerberos>,
) -> Result<Ticket, String> {
    const SERVICE: &str = "sasl.kerberos.service.name";
    // Without one it says so now, and not with the first connection.
    kerberos.look()?;
    let in_line = entry.option("serviceName");
    let in_line = in_line.map(|name| name.reveal().to_owned());
    let in_key = keys(SERVICE).filter(|name| !name.is_empty());
    let service = match (in_line, in_key) {
        (Some(one), Some(other)) if one != other => {
            return Err(format!(
                "sasl.jaas.config has serviceName={one}, and {SERVICE} is {other}: set one of them"
            ));
        }
        (one, other) => one.or(other).ok_or_else(|| {
            format!(
                "GSSAPI needs {SERVICE}: the first part of the brokers' principal, such as kafka"
            )
        })?,
    };
    let own = Identity::of(entry).map_err(|why| format!("sasl.jaas.config: {why}"))?;
    Ok(Ticket {
        kerberos: kerberos.clone(),
        own,
        service,
    })
}

fn kind(mechanism: &str, entry: &Entry, fetches: bool) -> Result<Kind, String> {
    if mechanism == OAUTHBEARER {
        return bearer(entry, fetches);
    }
    let user = entry.needed("username")?.reveal().to_owned();
    let password = entry.needed("password")?;
    let by_token = entry
        .option(TOKEN_AUTH)
        .is_some_and(|value| value.reveal().eq_ignore_ascii_case("true"));
    Ok(match ScramMechanism::from_name(mechanism) {
        None => Kind::Plain(user, password),
        Some(mechanism) => Kind::Scram {
            mechanism,
            user,
            password,
            by_token,
        },
    })
}

fn bearer(entry: &Entry, fetches: bool) -> Result<Kind, String> {
    let prefix = match fetches {
        true => "extension_",
        false => "unsecuredLoginExtension_",
    };
    let extensions = entry.options_of(prefix);
    let extensions: Arc<[_]> = extensions
        .map(|(name, value)| (name.to_owned(), value.reveal().to_owned()))
        .collect();
    let is_letters = |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphabetic());
    let is_text = |value: &str| {
        value
            .bytes()
            .all(|b| (b' '..=b'~').contains(&b) || b"\t\r\n".contains(&b))
    };
    if let Some((name, _)) = extensions
        .iter()
        .find(|(name, value)| !is_letters(name) || name == "auth" || !is_text(value))
    {
        return Err(format!(
            "option {prefix}{name}: extensions have names of letters, not auth, and values in ASCII"
        ));
    }
    let tokens = match fetches {
        true => Tokens::Unknown,
        false => Tokens::Unsecured(Arc::new(Claims::of(entry)?.ok_or_else(|| {
            format!(
                "OAuthBearerLoginModule has no token: set sasl.login.callback.handler.class={} to fetch one, \
                 or for a trial the option unsecuredLoginStringClaim_sub",
                FETCHES_TOKENS[0]
            )
        })?)),
    };
    Ok(Kind::Bearer(tokens, extensions))
}

#[cfg(test)]
mod tests;
