//! Matches private keys with their certificate chains, and chooses the key to present in a handshake.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::certificate::{Certificate, key_type, parse};
use crate::der::with_public_key;
use crate::error::Error;
use crate::name::CanonicalName;
use crate::store::Store;
use crate::validation::{Purpose, check_leaf_usage, verify_signature};

/// A loaded key store. It has at least one key.
#[derive(Debug)]
pub struct KeyStore(Vec<Identity>);

/// A private key and its certificate chain, which starts with the leaf.
#[derive(Debug)]
struct Identity {
    key: Arc<CertifiedKey>,
    chain: Vec<Certificate>,
    /// The issuer of each certificate in the chain.
    issuers: Vec<CanonicalName>,
    /// The roles that the leaf's key usage allows.
    purposes: Vec<Purpose>,
}

impl KeyStore {
    /// Fails unless the store has a certificate for each of its keys.
    pub fn new(store: Store, provider: &CryptoProvider) -> Result<KeyStore, Error> {
        if store.keys.is_empty() {
            return Err(Error::NoPrivateKey);
        }
        let certificates: Vec<_> = store
            .certificates
            .iter()
            .map(parse)
            .collect::<Result<_, _>>()?;
        let identities = store
            .keys
            .iter()
            .map(|key| Identity::new(key, &certificates, provider));
        identities.collect::<Result<_, _>>().map(KeyStore)
    }

    /// The leaf certificate of each key.
    pub fn leaves(&self) -> impl Iterator<Item = &Certificate> {
        self.0.iter().filter_map(|identity| identity.chain.first())
    }

    /// The certificates of all chains.
    pub fn certificates(&self) -> Vec<Certificate> {
        self.0
            .iter()
            .flat_map(|identity| identity.chain.clone())
            .collect()
    }

    pub fn chains(&self) -> impl Iterator<Item = &[CertificateDer<'static>]> {
        self.0.iter().map(|identity| identity.key.cert.as_slice())
    }

    /// Among the keys whose signatures the peer supports, prefers one from an issuer that the peer named, and then one
    /// whose key usage allows the role. If no key qualifies, the first is presented so that the peer logs the reason.
    fn choose(
        &self,
        schemes: &[SignatureScheme],
        issuers: &[CanonicalName],
        purpose: Purpose,
    ) -> Option<Arc<CertifiedKey>> {
        let usable = self
            .0
            .iter()
            .filter(|identity| identity.key.key.choose_scheme(schemes).is_some());
        let best = usable.min_by_key(|identity| {
            let is_requested = identity
                .issuers
                .iter()
                .any(|issuer| issuers.contains(issuer));
            (!is_requested, !identity.purposes.contains(&purpose))
        });
        best.map(|identity| identity.key.clone())
    }
}

impl ResolvesServerCert for KeyStore {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.signature_schemes(), &[], Purpose::Server)
    }
}

impl ResolvesClientCert for KeyStore {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let issuers = issuers
            .iter()
            .filter_map(|der| X509Name::from_der(der).ok());
        let issuers: Vec<_> = issuers
            .map(|(_, name)| CanonicalName::from_x509(&name))
            .collect();
        self.choose(schemes, &issuers, Purpose::Client)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl Identity {
    fn new(
        key: &PrivateKeyDer<'static>,
        certificates: &[X509Certificate<'_>],
        provider: &CryptoProvider,
    ) -> Result<Identity, Error> {
        let key = load(key, certificates, provider)?;
        let public = key.public_key().ok_or(Error::KeyMismatch)?;
        let leaf = certificates
            .iter()
            .find(|certificate| certificate.public_key().raw == &*public);
        let leaf = leaf.ok_or(Error::KeyMismatch)?;
        let chain = chain(leaf, certificates);
        let encoded = chain
            .iter()
            .map(|certificate| certificate.as_raw().to_vec().into());
        let purposes = [Purpose::Client, Purpose::Server].into_iter();
        Ok(Identity {
            key: Arc::new(CertifiedKey::new(encoded.collect(), key)),
            chain: chain
                .iter()
                .map(|certificate| Certificate::from_x509(certificate))
                .collect(),
            issuers: chain
                .iter()
                .map(|certificate| CanonicalName::from_x509(certificate.issuer()))
                .collect(),
            purposes: purposes
                .filter(|purpose| check_leaf_usage(leaf, *purpose).is_ok())
                .collect(),
        })
    }
}

fn load(
    key: &PrivateKeyDer<'static>,
    certificates: &[X509Certificate<'_>],
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, Error> {
    let load = |key| provider.key_provider.load_private_key(key);
    let error = match load(key.clone_key()) {
        Ok(key) => return Ok(key),
        Err(error) => error,
    };
    // Java stores an elliptic-curve key without its public key, which is then only in the certificate.
    let completed = certificates.iter().find_map(|certificate| {
        let PrivateKeyDer::Pkcs8(key) = key else {
            return None;
        };
        load(with_public_key(key, &certificate.public_key().subject_public_key.data)?.into()).ok()
    });
    completed.ok_or_else(|| match certificates.first().map(key_type) {
        Some((kind, false)) => Error::UnsupportedKey(kind),
        _ => Error::InvalidKey(error),
    })
}

/// Returns the leaf and those of its issuers that are in the store. The root is omitted, because a peer that trusts it
/// already has it.
fn chain<'a, 'b>(
    leaf: &'a X509Certificate<'b>,
    certificates: &'a [X509Certificate<'b>],
) -> Vec<&'a X509Certificate<'b>> {
    let mut chain = vec![leaf];
    let mut last = leaf;
    loop {
        let name = CanonicalName::from_x509(last.issuer());
        let candidates = certificates.iter().filter(|candidate| {
            CanonicalName::from_x509(candidate.subject()) == name
                && CanonicalName::from_x509(candidate.issuer()) != name
                && chain.iter().all(|used| used.as_raw() != candidate.as_raw())
        });
        // A renewed CA can have the same name as its predecessor.
        let Some(issuer) = candidates.min_by_key(|issuer| verify_signature(issuer, last).is_err())
        else {
            return chain;
        };
        chain.push(issuer);
        last = issuer;
    }
}
