//! The way from a certificate to one that is trusted, for those that webpki does not take though Java does: certificates of
//! version 1, as OpenSSL 3.0 signs requests without further options; certificates that are marked as an authority, as
//! `openssl req -x509` makes them; and chains with critical policies or with any use, as companies' authorities issue them.
//! Only these marks and the version are let go: dates, signatures, uses and every issuer are checked.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{
    ASN1Time, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

use crate::certificate::parse;

/// More issuers than this stand in nobody's chain.
const ISSUERS_MAX: u32 = 8;

const SHA1_SIGNATURES: [&str; 3] = ["1.2.840.113549.1.1.5", "1.3.14.3.2.29", "1.2.840.10045.4.1"];

/// What a certificate is shown for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    Client,
    Server,
}

/// Whether webpki takes a certificate of this version and with this mark.
pub fn is_ordinary(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V3 && !certificate.is_ca()
}

/// Whether webpki refuses an extension of this certificate, or of one that was shown together with it.
pub fn has_unusual_chain(certificate: &X509Certificate<'_>, others: &[CertificateDer<'_>]) -> bool {
    let mut others = others.iter().filter_map(|der| parse(der).ok());
    has_unusual_extension(certificate) || others.any(|issuer| has_unusual_extension(&issuer))
}

fn has_unusual_extension(certificate: &X509Certificate<'_>) -> bool {
    let mut extensions = certificate.extensions().iter();
    extensions.any(|extension| match extension.parsed_extension() {
        ParsedExtension::CertificatePolicies(_) => extension.critical,
        ParsedExtension::ExtendedKeyUsage(uses) => {
            uses.any && !(uses.client_auth && uses.server_auth)
        }
        _ => false,
    })
}

/// Whether a trusted certificate may have signed others: as in Java, an authority's, or one from before there was such a mark.
pub fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() || certificate.version() != X509Version::V3
}

/// Checks a certificate that is trusted itself, or whose issuer is looked for with [`find_issuers`].
pub fn check_alone(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
    shown_for: Use,
) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).ok();
    let now = now.and_then(|now| ASN1Time::from_timestamp(now).ok());
    let now = now.ok_or(CertificateError::BadEncoding)?;
    let validity = certificate.validity();
    if now < validity.not_before {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after {
        return Err(CertificateError::Expired);
    }
    match certificate
        .extensions()
        .iter()
        .all(|e| allows(e, shown_for))
    {
        true => Ok(()),
        false => Err(CertificateError::InvalidPurpose),
    }
}

/// Whether an extension is understood, and speaks not against this use.
fn allows(extension: &X509Extension<'_>, shown_for: Use) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(uses) => {
            uses.any
                || match shown_for {
                    Use::Client => uses.client_auth,
                    Use::Server => uses.server_auth,
                }
        }
        // No policy is asked for, so each will do.
        ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => true,
        ParsedExtension::NameConstraints(_) => false,
        _ => !extension.critical,
    }
}

/// Follows the issuers of a certificate to one that is trusted.
pub fn find_issuers(
    own: &X509Certificate<'_>,
    others: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
    now: UnixTime,
    shown_for: Use,
) -> Result<(), CertificateError> {
    let others: Vec<_> = others.iter().filter_map(|der| parse(der).ok()).collect();
    let mut last = own;
    for below in 0..ISSUERS_MAX {
        let mut anchors = trusted.iter().filter_map(|der| parse(der).ok());
        if anchors.any(|anchor| may_issue(&anchor) && has_signed(&anchor, last)) {
            return Ok(());
        }
        let mut issuers = others.iter();
        let issuer = issuers.find(|issuer| is_authority(issuer, below) && has_signed(issuer, last));
        last = issuer.ok_or(CertificateError::UnknownIssuer)?;
        check_alone(last, now, shown_for)?;
    }
    Err(CertificateError::UnknownIssuer)
}

/// Whether this is an authority that may have `below` others between itself and the end.
fn is_authority(certificate: &X509Certificate<'_>, below: u32) -> bool {
    let constraints = certificate.basic_constraints().ok().flatten();
    let is_authority = constraints.is_some_and(|constraints| {
        let longest = constraints.value.path_len_constraint.unwrap_or(ISSUERS_MAX);
        constraints.value.ca && below <= longest
    });
    let signs = match certificate.key_usage() {
        Ok(usage) => usage.is_none_or(|usage| usage.value.key_cert_sign()),
        Err(_) => false,
    };
    is_authority && signs && certificate.version() == X509Version::V3
}

fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let algorithm = certificate.signature_algorithm.algorithm.to_id_string();
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && !SHA1_SIGNATURES.contains(&algorithm.as_str())
        && certificate
            .verify_signature(Some(issuer.public_key()))
            .is_ok()
}
