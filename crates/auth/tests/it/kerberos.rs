//! Logins by GSSAPI, with a Kerberos that every test can make: a ticket is its owner's name, and a signature a letter before the text.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use milena_auth::{Answer, Context, Identity, Kerberos, Logins};
use milena_base::Now;

use crate::host::{ALL, Host, logins};

#[derive(Debug)]
pub struct Realm;

/// How many seconds tickets count when they are new, and how often they were renewed.
#[derive(Debug)]
struct Kinit {
    seconds: u64,
    /// What is left of them now.
    left: AtomicU64,
    renewed: AtomicU64,
}

impl Kerberos for Kinit {
    fn look(&self) -> Result<(), String> {
        Ok(())
    }

    fn default_realm(&self) -> Result<String, String> {
        Realm.default_realm()
    }

    fn tickets(&self, _: &Identity, renews: bool) -> Result<Duration, String> {
        if renews {
            self.renewed.fetch_add(1, Relaxed);
            self.left.store(self.seconds, Relaxed);
        }
        Ok(Duration::from_secs(self.left.load(Relaxed)))
    }

    fn accept(&self, own: &Identity) -> Result<Box<dyn Context>, String> {
        Realm.accept(own)
    }

    fn connect(&self, _: &Identity, _: &str, _: &str) -> Result<Box<dyn Context>, String> {
        Err("nobody logs in".into())
    }
}

struct Ends {
    /// Whom this end is, or whose ticket it has got.
    name: String,
    /// Answers that are still to come from the other end.
    awaits: usize,
    accepts: bool,
}

impl Kerberos for Realm {
    fn look(&self) -> Result<(), String> {
        Ok(())
    }

    fn default_realm(&self) -> Result<String, String> {
        Ok("EXAMPLE.COM".into())
    }

    fn tickets(&self, _: &Identity, _: bool) -> Result<Duration, String> {
        Err("nobody has called kinit".into())
    }

    fn accept(&self, own: &Identity) -> Result<Box<dyn Context>, String> {
        match own.keytab.as_deref() {
            Some("/etc/kafka.keytab") => Ok(Box::new(Ends {
                name: String::new(),
                awaits: 1,
                accepts: true,
            })),
            other => Err(format!("no key in {other:?}")),
        }
    }

    fn connect(
        &self,
        own: &Identity,
        service: &str,
        host: &str,
    ) -> Result<Box<dyn Context>, String> {
        assert_eq!((service, host), ("kafka", "n1"));
        Ok(Box::new(Ends {
            name: own.principal.clone().ok_or("whose ticket?")?,
            awaits: 2,
            accepts: false,
        }))
    }
}

/// An AP-REQ with nothing but its authenticator, in the frame of GSS-API.
fn token(name: &str) -> Vec<u8> {
    let der = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let authenticator = format!("{name}, who had a ticket");
    let encrypted = der(0x30, &der(0xa2, &der(4, authenticator.as_bytes())));
    let request = der(0x6e, &der(0x30, &der(0xa4, &encrypted)));
    der(0x60, &[&der(6, &[42]), &[1, 0][..], &request].concat())
}

impl Context for Ends {
    fn step(&mut self, message: &[u8]) -> Result<Bytes, String> {
        self.awaits -= 1;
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
        self.awaits == 0
    }

    fn peer(&self) -> Result<String, String> {
        Ok(self.name.clone())
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Bytes, String> {
        Ok([b"S", message].concat().into())
    }

    fn unwrap(&mut self, message: &[u8]) -> Result<Bytes, String> {
        let bare = message.strip_prefix(b"S").ok_or("it is not signed")?;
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

#[test]
fn a_ticket_lets_its_owner_in_under_a_short_name() {
    let mut host = Host::new();
    let said = host.log_in("GSSAPI", &line("alice@EXAMPLE.COM"));
    assert_eq!(said.as_deref(), Ok("User:alice, 0 ms"));
    host.connect();
    let refused = host.log_in("GSSAPI", &line("alice@ELSEWHERE.COM"));
    assert!(refused.is_err(), "no rule fits");
    let rule =
        "sasl.kerberos.principal.to.local.rules=RULE:[1:$1@$0](.*@ELSEWHERE.COM)s/@.*/-guest/";
    let said = Host::with(rule).log_in("GSSAPI", &line("alice@ELSEWHERE.COM"));
    assert_eq!(said.as_deref(), Ok("User:alice-guest, 0 ms"));
}

#[test]
fn a_ticket_that_came_before_and_a_layer_that_nobody_has_are_refused() {
    let mut host = Host::new();
    host.handshake("GSSAPI", 1);
    let first = token("bob@EXAMPLE.COM");
    assert!(matches!(host.say(&first), Answer::Next(..)));
    assert!(matches!(host.say(b""), Answer::Next(offer, _) if *offer == *b"S\x01\0\0\0"));
    let asks_for_more = host.say(b"S\x04\0\0\0");
    assert!(
        matches!(asks_for_more, Answer::Refused(_)),
        "{asks_for_more:?}"
    );
    host.connect();
    host.handshake("GSSAPI", 1);
    assert!(
        matches!(host.say(&first), Answer::Refused(_)),
        "the second time"
    );
}

#[test]
fn without_a_key_for_tickets_nobody_starts() {
    let key = "listener.name.sasl_plaintext.gssapi.sasl.jaas.config";
    let only = "sasl.enabled.mechanisms=GSSAPI\nsasl.mechanism.inter.broker.protocol=GSSAPI\n";
    for (line, why) in [
        (
            "",
            "set listener.name.sasl_plaintext.gssapi.sasl.jaas.config=com.sun",
        ),
        (
            "Krb5LoginModule required useTicketCache=true;",
            "needs useKeyTab=true",
        ),
        (
            "Krb5LoginModule required useKeyTab=true keyTab=\"/x\";",
            "no key in Some(\"/x\")",
        ),
    ] {
        let line = if line.is_empty() {
            String::new()
        } else {
            format!("{key}={line}\n")
        };
        let said = logins(&format!("{only}{line}")).err().unwrap_or_default();
        assert!(said.contains(why), "{said}");
    }
    assert!(logins(ALL).is_ok());
}

#[test]
fn tickets_of_kinit_are_renewed_before_they_end() {
    let kinit = Arc::new(Kinit {
        seconds: 1000,
        left: 500.into(),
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
        logins.expect("somebody logs in").errand()
    };
    assert!(logins("useKeyTab=true").is_none(), "a keytab has its own");
    let errand = logins("").expect("there is something to keep");
    let look = |second: u64, left: u64| {
        kinit.left.store(left, Relaxed);
        let work = errand.clone().work(Now::from_millis(1000 * second, 0));
        let had_work = work.is_some();
        work.into_iter().for_each(|work| work());
        (had_work, kinit.renewed.load(Relaxed))
    };
    assert_eq!(look(0, 500), (true, 0), "how long do they count?");
    assert_eq!(look(399, 101), (false, 0));
    assert_eq!(look(400, 100), (true, 1), "four fifths are over");
    assert_eq!(look(1199, 201), (false, 1));
    assert_eq!(look(1200, 900), (true, 1), "somebody has called kinit");
    assert_eq!(look(1920, 180), (true, 2));
}

#[test]
fn keys_say_when_tickets_are_renewed_and_when_that_is_tried_again() {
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
    let looks = |kerberos: Arc<dyn Kerberos>| {
        let logins = Logins::new(&keys, [0; 32], &kerberos).expect("whole");
        let errand = logins.and_then(|logins| logins.errand()).expect("tickets");
        let works = |second: &u64| {
            let work = errand.clone().work(Now::from_millis(1000 * second, 0));
            work.map(|work| work()).is_some()
        };
        (0..1000).filter(works).take(2).collect::<Vec<u64>>()
    };
    let kinit = Kinit {
        seconds: 1000,
        left: 500.into(),
        renewed: 0.into(),
    };
    assert_eq!(looks(Arc::new(kinit)), [0, 250]);
    assert_eq!(looks(realm()), [0, 7], "there are no tickets");
}
