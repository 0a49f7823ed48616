//! How a node logs in to a ZooKeeper: by the section `Client` of its JAAS file.

use std::sync::Arc;

use milena_base::Instant;
use milena_net::{Login, LoginStep};
use milena_zookeeper::digest::prove;

use super::kerberos::{KerberosLogin, Ticket};
use crate::Secret;
use crate::jaas::parse_line;
use crate::kerberos::{Identity, Kerberos, MODULE};
use crate::nonces::Nonces;

/// ZooKeeper's own module, for names and passwords.
const DIGEST_MODULE: &str = "DigestLoginModule";

/// Makes a login for each connection to a ZooKeeper.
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
    /// Of a section, in the form of a line. `service` is the first part of ZooKeeper's principal, for Kerberos alone; `random` are
    /// bytes of the operating system that nobody else has.
    pub fn new(
        section: &str,
        service: &str,
        random: [u8; 32],
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<ZooKeeperLogins, String> {
        let entries = parse_line(section)?;
        let named = |module: &str| entries.iter().find(|entry| entry.short_module() == module);
        // ZooKeeper's client takes a name and a password from any module that provides them.
        let modules = [DIGEST_MODULE, "PlainLoginModule", "ScramLoginModule"];
        if let Some(entry) = modules.into_iter().find_map(named) {
            let user = entry.needed("username")?.reveal().to_owned();
            return Ok(ZooKeeperLogins(Kind::Password {
                user,
                password: entry.needed("password")?,
                nonces: Arc::new(Nonces::new(random)),
            }));
        }
        let missing = || {
            format!(
                "{} is neither {DIGEST_MODULE} nor {MODULE}",
                entries[0].module
            )
        };
        let entry = named(MODULE).ok_or_else(missing)?;
        kerberos.look()?;
        Ok(ZooKeeperLogins(Kind::Kerberos(Arc::new(Ticket {
            kerberos: kerberos.clone(),
            own: Identity::of(entry)?,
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
                nonce: nonces.draw(),
                awaited: None,
            }),
            Kind::Kerberos(ticket) => Box::new(KerberosLogin::new(ticket.clone(), host)),
        }
    }
}

struct DigestLogin {
    user: String,
    password: Secret,
    nonce: String,
    /// What the server says where it knows the password, too.
    awaited: Option<String>,
}

impl Login for DigestLogin {
    fn mechanism(&self) -> &str {
        "DIGEST-MD5"
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        let Some(challenge) = challenge else {
            // The server begins.
            return Ok(LoginStep::Send(bytes::Bytes::new()));
        };
        match self.awaited.take() {
            None => {
                let password = self.password.reveal();
                let proof = prove(challenge, &self.user, password, &self.nonce);
                let proof = proof.ok_or("its challenge can't be read")?;
                self.awaited = Some(proof.awaited);
                Ok(LoginStep::Send(proof.message.into()))
            }
            Some(awaited) if awaited.as_bytes() == challenge => Ok(LoginStep::Done),
            Some(_) => Err(
                "it does not know the password, so it is not the server that it has to be".into(),
            ),
        }
    }
}
