//! GSSAPI logins with a fake Kerberos: a ticket is its owner's name, and a signature is one letter before the message.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use milena_auth::jaas::JaasError;
use milena_auth::{
    AuthResult, Context, Identity, Kerberos, KerberosError, Logins, SaslConfigError,
};
use milena_base::Now;

use crate::host::{ALL, Host, error, logins};

#[derive(Debug)]
pub struct Realm;

/// The lifetime of new tickets in seconds, and how often they were renewed.
#[derive(Debug)]
struct Kinit {
    seconds: u64,
    /// Their remaining lifetime.
    remaining: AtomicU64,
    renewed: AtomicU64,
}

fn failed(message: &str) -> KerberosError {
    KerberosError::Failed(message.to_owned())
}

impl Kerberos for Kinit {
    fn check_available(&self) -> Result<(), KerberosError> {
        Ok(())
    }

    fn default_realm(&self) -> Result<String, KerberosError> {
        Realm.default_realm()
    }

    fn tickets(&self, _: &Identity, renew: bool) -> Result<Duration, KerberosError> {
        if renew {
            self.renewed.fetch_add(1, Relaxed);
            self.remaining.store(self.seconds, Relaxed);
        }
        Ok(Duration::from_secs(self.remaining.load(Relaxed)))
    }

    fn accept(&self, identity: &Identity) -> Result<Box<dyn Context>, KerberosError> {
        Realm.accept(identity)
    }

    fn connect(&self, _: &Identity, _: &str, _: &str) -> Result<Box<dyn Context>, KerberosError> {
        Err(failed("no logins"))
    }
}

struct SecurityContext {
    /// This side's principal, or the principal of the ticket that it has received.
    name: String,
    /// The number of messages that are still expected from the peer.
    pending_messages: usize,
    accepts: bool,
}

impl Kerberos for Realm {
    fn check_available(&self) -> Result<(), KerberosError> {
        Ok(())
    }

    fn default_realm(&self) -> Result<String, KerberosError> {
        Ok("EXAMPLE.COM".into())
    }

    fn tickets(&self, _: &Identity, _: bool) -> Result<Duration, KerberosError> {
        Err(failed("no ticket cache"))
    }

    fn accept(&self, identity: &Identity) -> Result<Box<dyn Context>, KerberosError> {
        match identity.keytab.as_deref() {
            Some("/etc/kafka.keytab") => Ok(Box::new(SecurityContext {
                name: String::new(),
                pending_messages: 1,
                accepts: true,
            })),
            _ => Err(failed("no key")),
        }
    }

    fn connect(
        &self,
        identity: &Identity,
        service: &str,
        host: &str,
    ) -> Result<Box<dyn Context>, KerberosError> {
        assert_eq!((service, host), ("kafka", "n1"));
        Ok(Box::new(SecurityContext {
            name: identity.principal.clone().ok_or(failed("no principal"))?,
            pending_messages: 2,
            accepts: false,
        }))
    }
}

/// An AP-REQ that contains only its authenticator, in GSS-API framing.
fn token(name: &str) -> Vec<u8> {
    let der = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let authenticator = format!("{name}, who had a ticket");
    let encrypted = der(0x30, &der(0xa2, &der(4, authenticator.as_bytes())));
    let request = der(0x6e, &der(0x30, &der(0xa4, &encrypted)));
    der(0x60, &[&der(6, &[42]), &[1, 0][..], &request].concat())
}

impl Context for SecurityContext {
    fn step(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        self.pending_messages -= 1;
        if !self.accepts {
            return Ok(if message.is_empty() {
                token(&self.name).into()
            } else {
                Bytes::new()
            });
        }
        let text = String::from_utf8_lossy(message);
        let name = text
            .split("\u{4}")
            .last()
            .and_then(|rest| rest.split(',').next());
        self.name = name
            .unwrap_or_default()
            .get(1..)
            .unwrap_or_default()
            .to_owned();
        Ok("it is me".into())
    }

    fn is_established(&self) -> bool {
        self.pending_messages == 0
    }

    fn peer(&self) -> Result<String, KerberosError> {
        Ok(self.name.clone())
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        Ok([b"S", message].concat().into())
    }

    fn unwrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        let bare = message.strip_prefix(b"S").ok_or(failed("not signed"))?;
        Ok(Bytes::copy_from_slice(bare))
    }
}

pub fn realm() -> Arc<dyn Kerberos> {
    Arc::new(Realm)
}

fn line(principal: &str) -> String {
    format!(
        "Krb5LoginModule required useTicketCache=true principal=\"{principal}\" serviceName=kafka;"
    )
}

// Sees: sasl.kerberos.principal.to.local.rules
#[test]
fn a_ticket_authenticates_its_owner_under_a_short_name() {
    let mut host = Host::new();
    let result = host.log_in("GSSAPI", &line("alice@EXAMPLE.COM"));
    assert_eq!(result.as_deref(), Ok("User:alice, 0 ms"));
    host.connect();
    let refused = host.log_in("GSSAPI", &line("alice@ELSEWHERE.COM"));
    assert!(refused.is_err(), "no rule fits");
    let rule =
        "sasl.kerberos.principal.to.local.rules=RULE:[1:$1@$0](.*@ELSEWHERE.COM)s/@.*/-guest/";
    let result = Host::with(rule).log_in("GSSAPI", &line("alice@ELSEWHERE.COM"));
    assert_eq!(result.as_deref(), Ok("User:alice-guest, 0 ms"));
}

#[test]
fn a_replayed_ticket_and_an_unsupported_layer_are_rejected() {
    let mut host = Host::new();
    host.handshake("GSSAPI", 1);
    let first = token("bob@EXAMPLE.COM");
    assert_matches!(host.authenticate(&first), AuthResult::Next(..));
    assert_matches!(
        host.authenticate(b""),
        AuthResult::Next(offer, _) if *offer == *b"S\x01\0\0\0"
    );
    let unsupported_layer = host.authenticate(b"S\x04\0\0\0");
    assert_matches!(unsupported_layer, AuthResult::Refused(_));
    host.connect();
    host.handshake("GSSAPI", 1);
    assert_matches!(
        host.authenticate(&first),
        AuthResult::Refused(_),
        "the second time"
    );
}

#[test]
fn startup_fails_without_a_key_for_tickets() {
    let key = "listener.name.sasl_plaintext.gssapi.sasl.jaas.config";
    let only = "sasl.enabled.mechanisms=GSSAPI\nsasl.mechanism.inter.broker.protocol=GSSAPI\n";
    assert_matches!(error(only), SaslConfigError::Missing { key: missing, .. } if missing == key);
    let with = |options: &str| {
        error(&format!(
            "{only}{key}=Krb5LoginModule required {options};\n"
        ))
    };
    assert_matches!(
        with("useTicketCache=true"),
        SaslConfigError::Jaas {
            cause: JaasError::NoKeytab,
            ..
        }
    );
    assert_eq!(
        with("useKeyTab=true keyTab=\"/x\""),
        SaslConfigError::Kerberos(failed("no key"))
    );
    assert!(logins(ALL).is_ok());
}

#[test]
fn tickets_of_kinit_are_renewed_before_they_expire() {
    let kinit = Arc::new(Kinit {
        seconds: 1000,
        remaining: 500.into(),
        renewed: 0.into(),
    });
    let logins = |options: &str| {
        let line = format!("Krb5LoginModule required useTicketCache=true {options};");
        let keys = |key: &str| {
            Some(match key {
                "security.protocol" => "SASL_PLAINTEXT".to_owned(),
                "sasl.kerberos.service.name" => "kafka".into(),
                "sasl.jaas.config" => line.clone(),
                _ => return None,
            })
        };
        let kerberos: Arc<dyn Kerberos> = kinit.clone();
        let logins = Logins::new(&keys, [0; 32], &kerberos).expect("whole");
        logins.expect("a login is configured").refresher()
    };
    assert!(logins("useKeyTab=true").is_none(), "a keytab has its own");
    let refresher = logins("").expect("there is something to keep");
    let poll = |second: u64, remaining: u64| {
        kinit.remaining.store(remaining, Relaxed);
        let work = refresher.clone().work(Now::from_millis(1000 * second, 0));
        let had_work = work.is_some();
        work.into_iter().for_each(|work| work());
        (had_work, kinit.renewed.load(Relaxed))
    };
    assert_eq!(poll(0, 500), (true, 0), "how long do they count?");
    assert_eq!(poll(399, 101), (false, 0));
    assert_eq!(poll(400, 100), (true, 1), "four fifths are over");
    assert_eq!(poll(1199, 201), (false, 1));
    assert_eq!(poll(1200, 900), (true, 1), "kinit was run externally");
    assert_eq!(poll(1920, 180), (true, 2));
}

// Sees: sasl.kerberos.ticket.renew.window.factor, sasl.kerberos.min.time.before.relogin
#[test]
fn ticket_renewal_and_retry_times_are_configurable() {
    let keys = |key: &str| {
        let value = match key {
            "security.protocol" => "SASL_PLAINTEXT",
            "sasl.kerberos.service.name" => "kafka",
            "sasl.jaas.config" => "Krb5LoginModule required useTicketCache=true;",
            "sasl.kerberos.ticket.renew.window.factor" => "0.5",
            "sasl.kerberos.min.time.before.relogin" => "7000",
            _ => return None,
        };
        Some(value.to_owned())
    };
    let poll_times = |kerberos: Arc<dyn Kerberos>| {
        let logins = Logins::new(&keys, [0; 32], &kerberos).expect("whole");
        let refresher = logins
            .and_then(|logins| logins.refresher())
            .expect("tickets");
        let has_work = |second: &u64| {
            let work = refresher.clone().work(Now::from_millis(1000 * second, 0));
            work.map(|work| work()).is_some()
        };
        (0..1000).filter(has_work).take(2).collect::<Vec<u64>>()
    };
    let kinit = Kinit {
        seconds: 1000,
        remaining: 500.into(),
        renewed: 0.into(),
    };
    assert_eq!(poll_times(Arc::new(kinit)), [0, 250]);
    assert_eq!(poll_times(realm()), [0, 7], "there are no tickets");
}
