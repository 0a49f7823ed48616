//! The certificates that an endpoint trusts.

use std::fmt;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::{Certificate, key_type, name_text, parse};
use crate::error::{Error, Rejection};
use crate::name::CanonicalName;
use crate::validation::{self, Anchor, Purpose};

/// A loaded trust store.
pub struct TrustStore {
    anchors: Vec<Anchor>,
    subjects: Vec<DistinguishedName>,
    certificates: Vec<Certificate>,
    unsupported: Vec<String>,
}

impl fmt::Debug for TrustStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TrustStore({} certificates)", self.anchors.len())
    }
}

impl TrustStore {
    /// Fails if a certificate is malformed, or if the store has CAs and all of them have unsupported key types.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<TrustStore, Error> {
        let mut store = TrustStore {
            anchors: Vec::new(),
            subjects: Vec::new(),
            certificates: Vec::new(),
            unsupported: Vec::new(),
        };
        let mut authorities = 0;
        for der in certificates {
            let certificate = parse(&der)?;
            if validation::check_issuer(&certificate).is_ok() {
                authorities += 1;
                if let (kind, false) = key_type(&certificate) {
                    let subject = name_text(certificate.subject());
                    store.unsupported.push(format!("{subject} ({kind})"));
                }
            }
            let subject = CanonicalName::from_x509(certificate.subject());
            store
                .subjects
                .push(certificate.subject().as_raw().to_vec().into());
            store
                .certificates
                .push(Certificate::from_x509(&certificate));
            store.anchors.push(Anchor { der, subject });
        }
        if authorities > 0 && store.unsupported.len() == authorities {
            return Err(Error::UnsupportedAuthorities(store.unsupported));
        }
        Ok(store)
    }

    /// Validates a peer's certificate, given the other certificates that the peer sent. This does not check the host
    /// name; see [`verify_host`](crate::verify_host).
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), Rejection> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        validation::verify(&self.anchors, leaf, others, now, purpose)
    }

    pub(crate) fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    /// The issuer names that a server sends when it requests a client certificate.
    pub(crate) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// The subjects and key types of the CAs whose signatures cannot be verified.
    pub(crate) fn unsupported_authorities(&self) -> &[String] {
        &self.unsupported
    }
}
