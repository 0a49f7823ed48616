//! A listener with all mechanisms, its users, and a client that logs in like Milena's tools.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::{AuthResult, Handshake, Logins, SaslConfigError, ServerLogins, Session};
use milena_base::{Now, Prng, ScramMechanism, Timestamp};
use milena_config::{ConfigError, NodeConfig, Properties};
use milena_connection::LoginStep;
use milena_metadata::Security;
use milena_protocol::{DelegationTokenRecord, UserScramCredentialRecord};

use crate::kerberos::realm;

pub const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));
pub const TOKEN: &str = "a-token-of-carol";
const TOKEN_SECRET: &str = "shared by all nodes";
pub const SERVER: &str = "
process.roles=broker,controller
node.id=1
listeners=SASL_PLAINTEXT://n1:9092,CONTROLLER://n1:9093
listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=1@n1:9093
security.inter.broker.protocol=SASL_PLAINTEXT
sasl.mechanism.inter.broker.protocol=PLAIN
";
/// Enables all mechanisms, and limits the session lifetime for one of them.
pub const ALL: &str = "
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER,GSSAPI
listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice pw\" user_bob=\"bob-pw\";
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredValidatorRequiredScope=\"kafka\";
listener.name.sasl_plaintext.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab=\"/etc/kafka.keytab\" principal=\"kafka/n1@EXAMPLE.COM\";
listener.name.sasl_plaintext.scram-sha-256.connections.max.reauth.ms=60000
";

/// The logins of the listener, with more lines in the node's properties.
pub fn logins(extra: &str) -> Result<ServerLogins, SaslConfigError> {
    ServerLogins::new(&config(extra).unwrap(), "SASL_PLAINTEXT", [1; 32], &realm())
}

/// The error of such a listener, without the listener's name.
pub fn error(extra: &str) -> SaslConfigError {
    logins(extra).expect_err(extra).root().clone()
}

pub fn config(extra: &str) -> Result<NodeConfig, ConfigError> {
    let properties = Properties::parse(format!("{SERVER}{extra}").as_bytes()).unwrap();
    let config = NodeConfig::from_properties(&properties)?;
    Ok(config.0)
}

fn security() -> Security {
    let mut security = Security::default();
    for mechanism in ScramMechanism::ALL {
        let salt = b"salt";
        let salted = mechanism.salted_password(b"carol-pw", salt, 4096);
        let record = UserScramCredentialRecord {
            name: "carol".into(),
            mechanism: mechanism.id(),
            salt: salt[..].into(),
            stored_key: mechanism.stored_key(&salted).into(),
            server_key: mechanism.server_key(&salted).into(),
            iterations: 4096,
        };
        let key = (mechanism.id(), record.name.clone());
        security.scram.insert(key, Arc::new(record));
    }
    let token = DelegationTokenRecord {
        owner: "User:carol".into(),
        expiration_timestamp: 100_000,
        token_id: TOKEN.into(),
        ..DelegationTokenRecord::default()
    };
    security.tokens.insert(TOKEN.into(), Arc::new(token));
    security
}

/// A connection to the listener. The test controls its clock.
pub struct Host {
    logins: Arc<ServerLogins>,
    pub security: Security,
    pub session: Session,
    pub now: Now,
    random: Prng,
}

impl Host {
    pub fn new() -> Host {
        Host::with("")
    }

    /// With more lines in the node's properties.
    pub fn with(extra: &str) -> Host {
        let secret = format!("{ALL}delegation.token.secret.key={TOKEN_SECRET}\n{extra}");
        let logins = Arc::new(logins(&secret).unwrap());
        Host {
            session: Session::with_login(logins.clone(), PEER),
            logins,
            security: security(),
            now: Now::from_millis(0, 0),
            random: Prng::new(1),
        }
    }

    pub fn connect(&mut self) {
        self.session = Session::with_login(self.logins.clone(), PEER);
    }

    pub fn advance(&mut self, millis: u64) {
        self.now.mono += Duration::from_millis(millis);
        self.now.wall = Timestamp(self.now.wall.0 + millis as i64);
    }

    pub fn handshake(&self, mechanism: &str, version: i16) -> Handshake {
        self.session.handshake(mechanism, version, self.now.mono)
    }

    pub fn authenticate(&self, message: &[u8]) -> AuthResult {
        self.session.authenticate(message, &self.security, self.now)
    }

    /// Logs in with this value of `sasl.jaas.config`. On failure, returns the error that the client displays.
    pub fn log_in(&mut self, mechanism: &str, line: &str) -> Result<String, String> {
        let keys = |key: &str| match key {
            "security.protocol" => Some("SASL_PLAINTEXT".to_owned()),
            "sasl.mechanism" => Some(mechanism.to_owned()),
            "sasl.jaas.config" => Some(line.to_owned()),
            _ => None,
        };
        let mut random = [0; 32];
        self.random.fill(&mut random);
        let client = Logins::new(&keys, random, &realm()).unwrap().unwrap();
        let mut client = client.begin("n1", self.now);
        match self.handshake(mechanism, 1) {
            Handshake::Begun => {}
            refused => return Err(format!("{refused:?}")),
        }
        let (mut challenge, mut lifetime_ms) = (None, 0);
        loop {
            let mut step = client.step(challenge.as_deref(), self.now.mono)?;
            if let LoginStep::Wait(work) = step {
                step = work.run()?;
            }
            match step {
                LoginStep::Wait(_) => panic!("it has waited"),
                LoginStep::Done => break,
                LoginStep::Send(message) => match self.authenticate(&message) {
                    AuthResult::Next(response, lifetime) => {
                        (challenge, lifetime_ms) = (Some(response), lifetime);
                    }
                    refused => return Err(format!("{refused:?}")),
                },
            }
        }
        let principal = self.session.principal();
        let by_token = if principal.by_token { " by token" } else { "" };
        Ok(format!("{principal}{by_token}, {lifetime_ms} ms"))
    }
}

/// The password of the token.
pub fn token_password() -> String {
    use base64::Engine;
    let hmac = ScramMechanism::Sha512.hmac(TOKEN_SECRET.as_bytes(), &[TOKEN.as_bytes()]);
    base64::prelude::BASE64_STANDARD.encode(hmac)
}
