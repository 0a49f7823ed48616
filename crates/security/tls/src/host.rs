//! Host name verification with Java's rules (`ssl.endpoint.identification.algorithm=https`).

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, IpAddr, ServerName};
use wildmatch::WildMatch;
use x509_parser::prelude::{GeneralName, X509Certificate};

use crate::certificate::{alternative_names, ip_address, parse, value_text};

/// Checks that a server's certificate is valid for `host`. An IP address must be a subject alternative name (SAN). A
/// host name must match a DNS SAN or, if the certificate has none, the common name.
pub fn verify_host(
    leaf: &CertificateDer<'_>,
    host: &ServerName<'_>,
) -> Result<(), CertificateError> {
    let leaf = parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let mut patterns = Vec::from_iter(fallback_common_name(&leaf));
    let mut addresses = Vec::new();
    for name in alternative_names(&leaf) {
        match name {
            GeneralName::DNSName(pattern) => patterns.push((*pattern).to_owned()),
            GeneralName::IPAddress(bytes) => addresses.extend(ip_address(bytes)),
            _ => {}
        }
    }
    let is_valid = match host {
        ServerName::DnsName(host) => patterns
            .iter()
            .any(|pattern| matches(pattern, host.as_ref())),
        ServerName::IpAddress(host) => addresses
            .iter()
            .any(|address| IpAddr::from(*address) == *host),
        _ => false,
    };
    if is_valid {
        return Ok(());
    }
    // This is the format in which rustls reports the names.
    let patterns = patterns
        .iter()
        .map(|pattern| format!("DnsName({pattern:?})"));
    let addresses = addresses
        .iter()
        .map(|address| format!("IpAddress({address})"));
    let presented: Vec<String> = patterns.chain(addresses).collect();
    if presented.is_empty() {
        return Err(CertificateError::NotValidForName);
    }
    Err(CertificateError::NotValidForNameContext {
        expected: host.to_owned(),
        presented,
    })
}

/// Returns the most specific common name if the certificate has no DNS SAN. Name constraints use the same function, so
/// they cover every name that host name verification accepts.
pub fn fallback_common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    if alternative_names(certificate).any(|name| matches!(name, GeneralName::DNSName(_))) {
        return None;
    }
    certificate
        .subject()
        .iter_common_name()
        .last()
        .and_then(value_text)
}

/// Whether a name in a certificate matches a host. Wildcards apply only within the first label, and only if another
/// label follows.
pub fn matches(pattern: &str, host: &str) -> bool {
    let (Some((first, domain)), Some((label, rest))) =
        (pattern.split_once('.'), host.split_once('.'))
    else {
        return pattern.eq_ignore_ascii_case(host);
    };
    !domain.is_empty()
        && domain.eq_ignore_ascii_case(rest)
        && star_matches(&first.to_ascii_lowercase(), &label.to_ascii_lowercase())
}

/// Whether the text matches a pattern in which only `*` is a wildcard. No host or cipher suite contains a `?`.
pub(crate) fn star_matches(pattern: &str, text: &str) -> bool {
    !pattern.contains('?') && WildMatch::new(pattern).matches(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_only_within_the_first_label() {
        for (pattern, host, expected) in [
            ("*.kafka-headless", "kafka-0.kafka-headless", true),
            ("kafka-*.example.com", "KAFKA-1.Example.com", true),
            ("k*-*a.example.com", "kafka-1a.example.com", true),
            ("kafka", "Kafka", true),
            ("kafka-*.example.com", "zk-1.example.com", false),
            ("ab*ba.example.com", "aba.example.com", false),
            ("kafka.example.com", "kafka1.example.com", false),
            ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false),
            ("a.*.com", "a.example.com", false),
            ("kafk?.example.com", "kafka.example.com", false),
            ("*", "kafka", false),
            ("*.", "kafka.", false),
            ("kafka*", "kafka1", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
