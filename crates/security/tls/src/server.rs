//! The server side of TLS.

use std::sync::Arc;

use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::{NamedGroup, ServerConfig};

use crate::certificate::{Certificate, name_text, parse};
use crate::error::Error;
use crate::mapping::Mapping;
use crate::stores::{Stores, is_enabled};
use crate::verifier::ClientVerifier;
use crate::{Keys, Read, keys as settings};

/// The configuration of a TLS listener.
pub struct ServerTls {
    config: Arc<ServerConfig>,
    /// The same configuration without slow key exchange groups.
    fast: Arc<ServerConfig>,
    /// `None` if the listener does not request client certificates.
    verifier: Option<Arc<ClientVerifier>>,
    mapping: Mapping,
    /// The listener's own certificates, if a client must have the identity of one.
    required_subjects: Option<Vec<Certificate>>,
    certificates: Vec<Certificate>,
    key_count: usize,
}

impl ServerTls {
    /// Reads the stores. Settings that would make every handshake fail are rejected here.
    pub fn new(keys: Keys<'_>, read: Read<'_>) -> Result<ServerTls, Error> {
        ServerTls::with_stores(keys, &Stores::new(keys, read)?, read)
    }

    /// Uses stores that are already loaded. `read` is called only for the system's roots.
    pub fn with_stores(
        keys: Keys<'_>,
        stores: &Stores,
        read: Read<'_>,
    ) -> Result<ServerTls, Error> {
        settings::reject_java_classes(keys)?;
        let provider = settings::provider(keys)?;
        let key_store = stores.key_store().ok_or(Error::NoKeyStore)?;
        let protocols = settings::protocols(keys)?;
        let verifier = match requires_client_certificate(keys)? {
            None => None,
            Some(is_required) => Some(Arc::new(ClientVerifier {
                trust: stores.trust_store(read)?,
                algorithms: provider.signature_verification_algorithms,
                is_required,
            })),
        };
        let client_auth: Arc<dyn ClientCertVerifier> = match &verifier {
            Some(verifier) => verifier.clone(),
            None => Arc::new(NoClientAuth),
        };
        // Each configuration has its own ticket key, so a session from before a trust store change cannot be resumed.
        let ticketer = Ticketer::new().map_err(Error::Crypto)?;
        let config = |provider| -> Result<Arc<ServerConfig>, Error> {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_protocol_versions(&protocols)
                .map_err(Error::NoUsableCipherSuite)?
                .with_client_cert_verifier(client_auth.clone())
                .with_cert_resolver(key_store.clone());
            config.ticketer = ticketer.clone();
            Ok(Arc::new(config))
        };
        let rules = settings::text(keys, "ssl.principal.mapping.rules").unwrap_or_default();
        Ok(ServerTls {
            fast: config(settings::without_slow_groups(&provider))?,
            config: config(provider)?,
            verifier,
            mapping: Mapping::parse(&rules)?,
            required_subjects: is_enabled(keys, "ssl.client.own.subject.only")
                .then(|| key_store.leaves().cloned().collect()),
            certificates: key_store.certificates(),
            key_count: key_store.leaves().count(),
        })
    }

    /// Returns the configuration for a client that supports these key exchange groups. rustls would choose secp384r1
    /// whenever it is offered, which costs ten times the CPU and an extra round trip if the client guessed X25519.
    pub fn config_for(&self, groups: Option<&[NamedGroup]>) -> Arc<ServerConfig> {
        let mut fast = self.fast.crypto_provider().kx_groups.iter();
        let is_fast =
            fast.any(|group| groups.is_some_and(|offered| offered.contains(&group.name())));
        if is_fast { &self.fast } else { &self.config }.clone()
    }

    /// Validates a client's certificate chain as a full handshake would.
    pub fn check_client(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let (leaf, others) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let verifier = self
            .verifier
            .as_ref()
            .ok_or(rustls::CertificateError::UnknownIssuer)?;
        verifier.verify_client_cert(leaf, others, now).map(|_| ())
    }

    /// Maps a validated chain to a principal name with `ssl.principal.mapping.rules`. An empty chain has no principal.
    pub fn principal(&self, chain: &[CertificateDer<'_>]) -> Result<Option<String>, Error> {
        let Some(leaf) = chain.first() else {
            return Ok(None);
        };
        let subject = name_text(parse(leaf)?.subject());
        if let Some(own) = &self.required_subjects {
            let peer = Certificate::read(leaf)?;
            if !own.iter().any(|it| is_same_identity(it, &peer)) {
                return Err(Error::OtherSubject(subject));
            }
        }
        self.mapping.name(&subject).map(Some)
    }

    /// The certificates that this listener can present, starting with a leaf.
    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    /// The number of private keys among which a handshake chooses.
    pub fn key_count(&self) -> usize {
        self.key_count
    }

    /// The CAs in the trust store whose signatures cannot be verified because their key types are unsupported.
    pub fn unsupported_authorities(&self) -> &[String] {
        self.verifier
            .as_ref()
            .map_or(&[], |verifier| verifier.trust.unsupported_authorities())
    }
}

/// Whether the peer has the same subject, and shares a DNS name if `own` has any. A renewal may add or remove names.
///
/// If there are wildcard names, only those are compared. The chart's releases in all namespaces share their subject and
/// the short name of their Service, but each has its own domain for its pods.
fn is_same_identity(own: &Certificate, peer: &Certificate) -> bool {
    if own.subject.is_empty() {
        return peer.subject.is_empty() && own.names == peer.names;
    }
    let is_shared = |prefix: &str| {
        let names = own.names.iter().filter(|it| it.starts_with(prefix));
        names.map(|it| peer.names.contains(it)).max()
    };
    own.subject == peer.subject && is_shared("DNS:*.").or(is_shared("DNS:")).unwrap_or(true)
}

/// Parses `ssl.client.auth`. Returns `None` if no certificate is requested.
fn requires_client_certificate(keys: Keys<'_>) -> Result<Option<bool>, Error> {
    const KEY: &str = "ssl.client.auth";
    match settings::text(keys, KEY).as_deref() {
        None | Some("none") => Ok(None),
        Some("requested") => Ok(Some(false)),
        Some("required") => Ok(Some(true)),
        Some(value) => Err(settings::invalid(KEY, value, "required, requested or none")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the subject and the names, separated by spaces.
    fn certificate(text: &str) -> Certificate {
        let mut words = text.split(' ').map(String::from);
        Certificate {
            subject: words.next().unwrap(),
            names: words.collect(),
            issuer: String::new(),
            not_before: 0,
            expires_at: 0,
            end_date: String::new(),
            has_supported_signature: true,
        }
    }

    #[test]
    fn a_peer_needs_the_subject_and_a_name_of_the_node() {
        for (own, peer, expected) in [
            ("CN=m DNS:*.a DNS:m", "CN=m DNS:*.a DNS:console", true),
            ("CN=m DNS:*.a DNS:m", "CN=m DNS:*.b DNS:m", false),
            ("CN=m DNS:*.a", "CN=other DNS:*.a", false),
            ("CN=m DNS:a DNS:b", "CN=m DNS:b", true),
            ("CN=m DNS:a", "CN=m", false),
            ("CN=m IP:10.0.0.1", "CN=m", true),
            (" DNS:a", " DNS:a", true),
            (" DNS:a", " DNS:a DNS:b", false),
        ] {
            let is_same = is_same_identity(&certificate(own), &certificate(peer));
            assert_eq!(is_same, expected, "{own} and {peer}");
        }
    }
}
