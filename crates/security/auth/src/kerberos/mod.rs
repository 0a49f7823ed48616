//! Kerberos, which SASL calls GSSAPI: the configured identities and the mapping of principals to user names. Keys,
//! tickets and the KDC are behind the [`Kerberos`] trait.

mod identity;
mod names;
mod renewer;
mod replays;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

pub use identity::Identity;
pub(crate) use names::ShortNames;
pub(crate) use renewer::TicketRenewer;
pub(crate) use replays::Replays;

/// Java's login module for Kerberos.
pub(crate) const MODULE: &str = "Krb5LoginModule";
/// The value in RFC 4752 for "no security layer". Kafka leaves signing and encryption to TLS.
const NO_LAYER: u8 = 1;

/// Why a Kerberos operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KerberosError {
    #[error("this build has no Kerberos (GSSAPI): it needs the cargo feature gssapi")]
    NotBuilt,
    /// The system's library is missing or too old.
    #[error("{0}")]
    Unavailable(String),
    /// The library's own message.
    #[error("{0}")]
    Failed(String),
    #[error("the tickets have reached their maximum renewable lifetime: run kinit again")]
    NotRenewable,
    #[error("the peer sent a message before the login began")]
    UnexpectedMessage,
    #[error("the peer requires a SASL security layer, which Kafka does not support; use TLS")]
    SecurityLayer,
}

/// The system's Kerberos library. Its calls may block, even on a listener, because keys are read from files.
pub trait Kerberos: fmt::Debug + Send + Sync {
    /// Fails if Kerberos is not available.
    fn check_available(&self) -> Result<(), KerberosError>;

    /// The default realm of this machine.
    fn default_realm(&self) -> Result<String, KerberosError>;

    /// Returns the remaining lifetime of the cached tickets. With `renew`, they are renewed first.
    fn tickets(&self, identity: &Identity, renew: bool) -> Result<Duration, KerberosError>;

    /// Creates the acceptor's context, with the keys of this identity.
    fn accept(&self, identity: &Identity) -> Result<Box<dyn Context>, KerberosError>;

    /// Creates the initiator's context for a service, such as `kafka`, on a host.
    fn connect(
        &self,
        identity: &Identity,
        service: &str,
        host: &str,
    ) -> Result<Box<dyn Context>, KerberosError>;
}

/// One side of a GSS-API security context (RFC 2743).
pub trait Context: Send {
    /// Processes the peer's token, which is empty in the first step, and returns the next token, which may be empty.
    fn step(&mut self, token: &[u8]) -> Result<Bytes, KerberosError>;

    /// Whether the context is established, so that no further token is expected.
    fn is_established(&self) -> bool;

    /// The peer's principal, for example `alice@EXAMPLE.COM`.
    fn peer(&self) -> Result<String, KerberosError>;

    /// Signs a message.
    fn wrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError>;

    /// Verifies a signed message and returns its contents.
    fn unwrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError>;
}

/// The implementation for builds without Kerberos. Every call fails.
#[derive(Debug)]
pub struct NoKerberos;

impl Kerberos for NoKerberos {
    fn check_available(&self) -> Result<(), KerberosError> {
        Err(KerberosError::NotBuilt)
    }

    fn default_realm(&self) -> Result<String, KerberosError> {
        Err(KerberosError::NotBuilt)
    }

    fn tickets(&self, _: &Identity, _: bool) -> Result<Duration, KerberosError> {
        Err(KerberosError::NotBuilt)
    }

    fn accept(&self, _: &Identity) -> Result<Box<dyn Context>, KerberosError> {
        Err(KerberosError::NotBuilt)
    }

    fn connect(&self, _: &Identity, _: &str, _: &str) -> Result<Box<dyn Context>, KerberosError> {
        Err(KerberosError::NotBuilt)
    }
}

/// The server's offer and the client's choice (RFC 4752, 3.1 and 3.2): no security layer, and so no buffer size.
pub(crate) const LAYERS: [u8; 4] = [NO_LAYER, 0, 0, 0];

/// Whether an offer or a choice includes "no security layer", the only option that Kafka supports.
pub(crate) fn has_no_layer(message: &[u8]) -> bool {
    message.len() >= LAYERS.len() && message[0] & NO_LAYER != 0
}
