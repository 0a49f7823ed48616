//! The checks of validity periods, basic constraints, key usage and critical extensions.

use std::collections::BTreeSet;

use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Extension, X509Version};

use super::{Link, Purpose};
use crate::error::Rejection;

/// The last arcs of the extensions under 2.5.29 that restrict a certificate: key usage, subject alternative name, basic
/// constraints, name constraints, policy mappings, policy constraints, extended key usage and inhibit anyPolicy.
const RESTRICTING_EXTENSIONS: [u8; 8] = [15, 17, 19, 30, 33, 36, 37, 54];

fn require(condition: bool, otherwise: Rejection) -> Result<(), Rejection> {
    if condition { Ok(()) } else { Err(otherwise) }
}

/// The checks for every certificate below the trust anchor.
pub fn check_certificate(certificate: &X509Certificate<'_>, now: i64) -> Result<(), Rejection> {
    let extensions = certificate.extensions();
    require(
        certificate.version() == X509Version::V3 || extensions.is_empty(),
        Rejection::Malformed,
    )?;
    let mut seen = BTreeSet::new();
    for extension in extensions {
        require(seen.insert(extension.oid.as_bytes()), Rejection::Malformed)?;
        check_extension(extension)?;
    }
    let validity = certificate.validity();
    let start = validity.not_before.timestamp();
    let end = validity.not_after.timestamp();
    require(start <= now, Rejection::NotYetValid(start))?;
    require(now <= end, Rejection::Expired(end))
}

fn check_extension(extension: &X509Extension<'_>) -> Result<(), Rejection> {
    let is_restricting = matches!(extension.oid.as_bytes(), [0x55, 0x1d, arc] if RESTRICTING_EXTENSIONS.contains(arc));
    match extension.parsed_extension() {
        // Ignoring a restriction that cannot be parsed would lift it.
        ParsedExtension::ParseError { .. } if is_restricting => Err(Rejection::Malformed),
        ParsedExtension::CertificatePolicies(_) => Ok(()),
        _ => require(
            is_restricting || !extension.critical,
            Rejection::UnknownCriticalExtension,
        ),
    }
}

/// The checks for every issuer, including the trust anchor. Versions 1 and 2 have no way to mark a CA, so Java accepts
/// them as trust anchors.
pub fn check_issuer(issuer: &X509Certificate<'_>) -> Result<(), Rejection> {
    require(
        issuer.is_ca() || issuer.version() != X509Version::V3,
        Rejection::IssuerNotCa,
    )?;
    let usage = issuer.key_usage().map_err(|_| Rejection::Malformed)?;
    require(
        usage.is_none_or(|usage| usage.value.key_cert_sign()),
        Rejection::IssuerKeyUsage,
    )
}

/// The additional checks for an issuer that is not a trust anchor.
pub fn check_intermediate(issuer: &X509Certificate<'_>, purpose: Purpose) -> Result<(), Rejection> {
    require(issuer.is_ca(), Rejection::IssuerNotCa)?;
    require(allows_purpose(issuer, purpose), Rejection::IssuerPurpose)
}

/// Checks each intermediate CA's limit on the number of CAs below it.
pub fn check_path_length(intermediates: &[&Link<'_>]) -> Result<(), Rejection> {
    let mut below = 0;
    for link in intermediates.iter().rev() {
        let constraints = link
            .certificate
            .basic_constraints()
            .map_err(|_| Rejection::Malformed)?;
        let limit = constraints.and_then(|constraints| constraints.value.path_len_constraint);
        require(
            limit.is_none_or(|limit| below <= limit),
            Rejection::PathLength,
        )?;
        below += u32::from(!link.is_self_issued());
    }
    Ok(())
}

/// Checks that a leaf may be used in a handshake. All supported cipher suites authenticate with a signature.
pub fn check_leaf_usage(leaf: &X509Certificate<'_>, purpose: Purpose) -> Result<(), Rejection> {
    let usage = leaf.key_usage().map_err(|_| Rejection::Malformed)?;
    require(
        usage.is_none_or(|usage| usage.value.digital_signature()),
        Rejection::LeafKeyUsage,
    )?;
    let netscape_allows =
        |extension: &X509Extension<'_>| match (extension.parsed_extension(), purpose) {
            (ParsedExtension::NSCertType(kind), Purpose::Client) => kind.ssl_client(),
            (ParsedExtension::NSCertType(kind), Purpose::Server) => kind.ssl_server(),
            _ => true,
        };
    let is_allowed = allows_purpose(leaf, purpose) && leaf.extensions().iter().all(netscape_allows);
    require(is_allowed, Rejection::LeafPurpose)
}

fn allows_purpose(certificate: &X509Certificate<'_>, purpose: Purpose) -> bool {
    match (certificate.extended_key_usage(), purpose) {
        (Ok(None), _) => true,
        (Ok(Some(usage)), Purpose::Client) => usage.value.any || usage.value.client_auth,
        (Ok(Some(usage)), Purpose::Server) => usage.value.any || usage.value.server_auth,
        (Err(_), _) => false,
    }
}
