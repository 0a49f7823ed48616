//! A listener on which clients log in by every mechanism.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use milena_auth::{Context, Identity, Kerberos, KerberosError, ServerLogins, Session};
use milena_base::{Now, ScramMechanism};
use milena_config::{NodeConfig, Properties, SystemProperties};
use milena_metadata::Security;
use milena_protocol::UserScramCredentialRecord;

pub const MECHANISMS: [&str; 5] = [
    "PLAIN",
    "SCRAM-SHA-256",
    "SCRAM-SHA-512",
    "OAUTHBEARER",
    "GSSAPI",
];
const NODE: &str = "
process.roles=broker,controller
node.id=1
listeners=SASL_PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=1@localhost:9093
security.inter.broker.protocol=SASL_PLAINTEXT
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER,GSSAPI
sasl.kerberos.service.name=kafka
listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=secret;
listener.name.sasl_plaintext.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true;
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
";

/// The listener's authentication setup, with these additional properties.
pub fn logins(extra_properties: &str, system: SystemProperties) -> Arc<ServerLogins> {
    let properties = Properties::parse(format!("{NODE}{extra_properties}").as_bytes());
    let config = NodeConfig::from_properties(&properties.expect("they are properties"));
    let config = config.expect("a node's").0.with_system_properties(system);
    let kerberos: Arc<dyn Kerberos> = Arc::new(StubKerberos);
    let logins = ServerLogins::new(&config, "SASL_PLAINTEXT", [1; 32], &kerberos);
    Arc::new(logins.expect("every mechanism has what it needs"))
}

/// An unauthenticated connection to the listener.
pub fn connect() -> Session {
    static LOGINS: OnceLock<Arc<ServerLogins>> = OnceLock::new();
    let logins = LOGINS.get_or_init(|| logins("", SystemProperties::default()));
    Session::with_login(logins.clone(), IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// The user `alice` of both kinds of SCRAM.
pub fn users() -> &'static Security {
    static USERS: OnceLock<Security> = OnceLock::new();
    USERS.get_or_init(|| {
        let mut users = Security::default();
        for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
            let record = UserScramCredentialRecord {
                name: "alice".into(),
                mechanism: mechanism.id(),
                salt: Bytes::from_static(b"salt"),
                stored_key: Bytes::from_static(&[1; 32]),
                server_key: Bytes::from_static(&[2; 32]),
                iterations: ScramMechanism::ITERATIONS_MIN,
            };
            let key = (mechanism.id(), record.name.clone());
            users.scram.insert(key, Arc::new(record));
        }
        users
    })
}

/// A time later than all previous ones, because state about unauthenticated clients expires after a few minutes.
pub fn now() -> Now {
    static SECONDS: AtomicU64 = AtomicU64::new(0);
    Now::from_millis(1000 * SECONDS.fetch_add(1, Ordering::Relaxed), 0)
}

/// A Kerberos stub that accepts everything, so that inputs reach more code than with a real one.
#[derive(Debug)]
pub struct StubKerberos;

struct StubContext {
    peer: String,
    steps_remaining: u8,
}

impl Kerberos for StubKerberos {
    fn check_available(&self) -> Result<(), KerberosError> {
        Ok(())
    }

    fn default_realm(&self) -> Result<String, KerberosError> {
        Ok("EXAMPLE.COM".into())
    }

    fn tickets(&self, _: &Identity, _: bool) -> Result<Duration, KerberosError> {
        Ok(Duration::MAX)
    }

    fn accept(&self, _: &Identity) -> Result<Box<dyn Context>, KerberosError> {
        let (peer, steps_remaining) = (String::new(), 1);
        Ok(Box::new(StubContext {
            peer,
            steps_remaining,
        }))
    }

    fn connect(
        &self,
        _: &Identity,
        _: &str,
        host: &str,
    ) -> Result<Box<dyn Context>, KerberosError> {
        let (peer, steps_remaining) = (host.to_owned(), 2);
        Ok(Box::new(StubContext {
            peer,
            steps_remaining,
        }))
    }
}

impl Context for StubContext {
    fn step(&mut self, token: &[u8]) -> Result<Bytes, KerberosError> {
        self.steps_remaining = self.steps_remaining.saturating_sub(1);
        let name = token.rsplit(|byte| *byte == b' ').next();
        self.peer = String::from_utf8_lossy(name.unwrap_or_default()).into_owned();
        Ok(Bytes::from_static(b"it is me"))
    }

    fn is_established(&self) -> bool {
        self.steps_remaining == 0
    }

    fn peer(&self) -> Result<String, KerberosError> {
        Ok(self.peer.clone())
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        Ok(Bytes::copy_from_slice(message))
    }

    fn unwrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        Ok(Bytes::copy_from_slice(message))
    }
}
