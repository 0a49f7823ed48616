//! How a node logs in to ZooKeeper: with the `Client` section of its JAAS file.

use std::sync::Arc;

use milena_base::Instant;
use milena_connection::{Login, LoginStep};
use milena_zookeeper::digest::prove;

use super::kerberos::{KerberosLogin, Ticket};
use crate::Secret;
use crate::jaas::{JaasError, parse_line};
use crate::kerberos::{Identity, Kerberos, KerberosError, MODULE};
use crate::nonces::Nonces;

/// ZooKeeper's login module for user names and passwords.
const DIGEST_MODULE: &str = "DigestLoginModule";

/// Why a JAAS section cannot be used to log in to ZooKeeper.
#[derive(Debug, thiserror::Error)]
pub enum ZooKeeperLoginError {
    #[error("{0} is neither {DIGEST_MODULE} nor {MODULE}")]
    UnsupportedModule(String),
    #[error(transparent)]
    Jaas(#[from] JaasError),
    #[error(transparent)]
    Kerberos(#[from] KerberosError),
}

/// Creates the login of each connection to ZooKeeper.
pub struct ZooKeeperLogins(Kind);

enum Kind {
    Password {
        user: String,
        password: Secret,
        nonces: Arc<Nonces>,
    },
    Kerberos(Arc<Ticket>),
}

impl ZooKeeperLogins {
    /// Reads the contents of a JAAS section. `service` is the first part of ZooKeeper's Kerberos principal. `random`
    /// must be secret random bytes from the operating system.
    pub fn new(
        section: &str,
        service: &str,
        random: [u8; 32],
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<ZooKeeperLogins, ZooKeeperLoginError> {
        let entries = parse_line(section)?;
        let named = |module: &str| entries.iter().find(|entry| entry.short_module() == module);
        // ZooKeeper's client takes a name and a password from any module that provides them.
        let modules = [DIGEST_MODULE, "PlainLoginModule", "ScramLoginModule"];
        if let Some(entry) = modules.into_iter().find_map(named) {
            let user = entry.required("username")?.reveal().to_owned();
            return Ok(ZooKeeperLogins(Kind::Password {
                user,
                password: entry.required("password")?,
                nonces: Arc::new(Nonces::new(random)),
            }));
        }
        let missing = || ZooKeeperLoginError::UnsupportedModule(entries[0].module.clone());
        let entry = named(MODULE).ok_or_else(missing)?;
        kerberos.check_available()?;
        Ok(ZooKeeperLogins(Kind::Kerberos(Arc::new(Ticket {
            kerberos: kerberos.clone(),
            identity: Identity::from_entry(entry)?,
            service: service.to_owned(),
        }))))
    }

    pub fn begin(&self, host: &str) -> Box<dyn Login> {
        match &self.0 {
            Kind::Password {
                user,
                password,
                nonces,
            } => Box::new(DigestLogin {
                user: user.clone(),
                password: password.clone(),
                nonce: nonces.generate(),
                expected: None,
            }),
            Kind::Kerberos(ticket) => Box::new(KerberosLogin::new(ticket.clone(), host)),
        }
    }
}

struct DigestLogin {
    user: String,
    password: Secret,
    nonce: String,
    /// The response that proves that the server also knows the password.
    expected: Option<String>,
}

impl Login for DigestLogin {
    fn mechanism(&self) -> &str {
        "DIGEST-MD5"
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        let Some(challenge) = challenge else {
            // The server sends the first challenge.
            return Ok(LoginStep::Send(bytes::Bytes::new()));
        };
        match self.expected.take() {
            None => {
                let password = self.password.reveal();
                let proof = prove(challenge, &self.user, password, &self.nonce);
                let proof = proof.ok_or("the server's challenge is malformed")?;
                self.expected = Some(proof.expected_reply);
                Ok(LoginStep::Send(proof.message.into()))
            }
            Some(expected) if expected.as_bytes() == challenge => Ok(LoginStep::Done),
            Some(_) => Err("the server failed to prove that it knows the password".into()),
        }
    }
}
