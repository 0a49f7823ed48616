//! Certificate path building and validation (RFC 5280, section 6). Every chain goes through [`verify`], whatever its
//! versions and extensions, so a peer cannot choose which checks apply.
//!
//! The search runs from the trust anchors down to the leaf. It therefore verifies signatures only with keys that are
//! already authenticated, and a peer cannot make it spend time on keys that the peer made up.

mod checks;
mod constraints;
mod policy;

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{X509Certificate, X509Error};

use crate::certificate::{has_supported_signature, parse};
use crate::error::Rejection;
use crate::name::CanonicalName;

pub use checks::{check_issuer, check_leaf_usage};

/// The most certificates that a peer may send. This is Java's default for `jdk.tls.maxCertificateChainLength`.
pub const CHAIN_LENGTH_MAX: usize = 10;
/// Each step of the search verifies one signature, so this also bounds the number of paths.
const SIGNATURE_CHECKS_MAX: usize = 64;
const NAME_COMPARISONS_MAX: usize = 250_000;

/// The role in which a peer presents its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Server,
}

/// A certificate of the trust store.
pub struct Anchor {
    pub der: CertificateDer<'static>,
    pub subject: CanonicalName,
}

/// A parsed certificate with its names prepared for comparison.
struct Link<'a> {
    certificate: X509Certificate<'a>,
    subject: CanonicalName,
    issuer: CanonicalName,
}

impl<'a> Link<'a> {
    fn parse(der: &'a CertificateDer<'_>) -> Option<Link<'a>> {
        let certificate = parse(der).ok()?;
        Some(Link {
            subject: CanonicalName::from_x509(certificate.subject()),
            issuer: CanonicalName::from_x509(certificate.issuer()),
            certificate,
        })
    }

    /// A CA issues a certificate to its own name when it changes its key. Most constraints skip such certificates.
    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    fn is_same_authority(&self, other: &Link<'_>) -> bool {
        self.subject == other.subject
            && self.certificate.public_key().raw == other.certificate.public_key().raw
    }
}

/// The work that is left for one chain.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, amount: usize) -> Result<(), Rejection> {
        self.0 = self.0.checked_sub(amount).ok_or(Rejection::TooComplex)?;
        Ok(())
    }
}

/// Validates `leaf` at `now`, in seconds since 1970. `others` may be in any order and may include unrelated
/// certificates.
pub fn verify(
    anchors: &[Anchor],
    leaf: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
    now: i64,
    purpose: Purpose,
) -> Result<(), Rejection> {
    if others.len() >= CHAIN_LENGTH_MAX {
        return Err(Rejection::ChainTooLong);
    }
    let is_pinned = anchors.iter().any(|anchor| anchor.der == *leaf);
    let leaf = Link::parse(leaf).ok_or(Rejection::Malformed)?;
    let others: Vec<Link<'_>> = others.iter().filter_map(Link::parse).collect();
    let mut search = Search {
        leaf: &leaf,
        others: &others,
        now,
        purpose,
        signatures: Budget(SIGNATURE_CHECKS_MAX),
        comparisons: Budget(NAME_COMPARISONS_MAX),
        path_error: None,
        signature_error: None,
    };
    if is_pinned {
        return search.check_path(&[]);
    }
    let is_named = |anchor: &&Anchor| {
        others
            .iter()
            .chain([&leaf])
            .any(|link| link.issuer == anchor.subject)
    };
    for anchor in anchors.iter().filter(is_named) {
        let anchor = Link::parse(&anchor.der).ok_or(Rejection::Malformed)?;
        if search.extend(&[&anchor])? {
            return Ok(());
        }
    }
    let error = search.path_error.or(search.signature_error);
    Err(error.unwrap_or(Rejection::UnknownIssuer))
}

/// A depth-first search for a valid path.
struct Search<'a> {
    leaf: &'a Link<'a>,
    others: &'a [Link<'a>],
    now: i64,
    purpose: Purpose,
    signatures: Budget,
    comparisons: Budget,
    /// Why a complete path was invalid. This explains a failure better than `signature_error`.
    path_error: Option<Rejection>,
    signature_error: Option<Rejection>,
}

impl Search<'_> {
    /// Returns whether a valid path begins with `issuers`, whose first element is the trust anchor. Fails only if the
    /// budget for signatures is spent.
    fn extend(&mut self, issuers: &[&Link<'_>]) -> Result<bool, Rejection> {
        let last = issuers.last().expect("a path starts with an anchor");
        if self.has_issued(last, self.leaf)? {
            let Err(error) = self.check_path(issuers) else {
                return Ok(true);
            };
            // A chain may include the expired predecessor of a CA, which is rarely the cause of the failure.
            if matches!(self.path_error, None | Some(Rejection::Expired(_))) {
                self.path_error = Some(error);
            }
        }
        for next in self.others {
            let is_cycle = issuers.iter().any(|issuer| issuer.is_same_authority(next));
            if !is_cycle
                && self.has_issued(last, next)?
                && self.extend(&[issuers, &[next]].concat())?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_issued(&mut self, issuer: &Link<'_>, subject: &Link<'_>) -> Result<bool, Rejection> {
        if issuer.subject != subject.issuer {
            return Ok(false);
        }
        self.signatures.spend(1)?;
        let verified = verify_signature(&issuer.certificate, &subject.certificate);
        self.signature_error = self.signature_error.or(verified.err());
        Ok(verified.is_ok())
    }

    /// The list of checks for a path whose signatures are valid. `issuers` starts with the trust anchor, and is empty
    /// if the leaf itself is in the trust store.
    fn check_path(&mut self, issuers: &[&Link<'_>]) -> Result<(), Rejection> {
        let intermediates = issuers.get(1..).unwrap_or_default();
        for issuer in issuers {
            check_issuer(&issuer.certificate)?;
        }
        for intermediate in intermediates {
            checks::check_certificate(&intermediate.certificate, self.now)?;
            checks::check_intermediate(&intermediate.certificate, self.purpose)?;
        }
        checks::check_path_length(intermediates)?;
        checks::check_certificate(&self.leaf.certificate, self.now)?;
        constraints::check(issuers, self.leaf, &mut self.comparisons)?;
        policy::check(intermediates, self.leaf)?;
        check_leaf_usage(&self.leaf.certificate, self.purpose)
    }
}

/// Checks that the key of `issuer` signed `subject`.
pub fn verify_signature(
    issuer: &X509Certificate<'_>,
    subject: &X509Certificate<'_>,
) -> Result<(), Rejection> {
    let algorithm = &subject.signature_algorithm.algorithm;
    if *algorithm != subject.tbs_certificate.signature.algorithm {
        return Err(Rejection::BadSignature);
    }
    if !has_supported_signature(subject) {
        return Err(Rejection::UnsupportedSignature);
    }
    match subject.verify_signature(Some(issuer.public_key())) {
        Ok(()) => Ok(()),
        Err(X509Error::SignatureUnsupportedAlgorithm) => Err(Rejection::UnsupportedSignature),
        Err(_) => Err(Rejection::BadSignature),
    }
}
