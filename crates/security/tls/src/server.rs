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
    /// The listener's own certificates, if a client must have the subject of one.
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
            let is_same = |it: &Certificate| {
                it.subject == peer.subject && (!subject.is_empty() || it.names == peer.names)
            };
            if !own.iter().any(is_same) {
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
