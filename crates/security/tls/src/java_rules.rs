//! Compares Java's restrictions on TLS with what a listener accepts.
//!
//! An operator who has set such an option relies on it. None of them is applied here, so one that would reject more than
//! the listener does must prevent a start.

use crate::error::Error;
use crate::{Keys, keys as settings};

const GROUPS: [&str; 3] = ["x25519", "secp256r1", "secp384r1"];
const SIGNATURE_SCHEMES: [&str; 9] = [
    "ecdsa_secp256r1_sha256",
    "ecdsa_secp384r1_sha384",
    "ed25519",
    "rsa_pkcs1_sha256",
    "rsa_pkcs1_sha384",
    "rsa_pkcs1_sha512",
    "rsa_pss_rsae_sha256",
    "rsa_pss_rsae_sha384",
    "rsa_pss_rsae_sha512",
];
/// Java's names for the accepted signatures of certificates, and for their parts.
const CERTIFICATE_ALGORITHMS: [&str; 16] = [
    "EC",
    "ECDSA",
    "Ed25519",
    "EdDSA",
    "RSA",
    "RSASSA-PSS",
    "SHA256",
    "SHA384",
    "SHA512",
    "SHA256withECDSA",
    "SHA384withECDSA",
    "SHA256withRSA",
    "SHA384withRSA",
    "SHA512withRSA",
    "secp256r1",
    "secp384r1",
];
/// The smallest accepted keys, in bits.
const KEY_SIZES: [(&str, u32); 2] = [("RSA", 2048), ("EC", 256)];
const CHAIN_LENGTH_MAX: u32 = 10;

/// What a listener accepts.
pub struct Accepted {
    protocols: Vec<String>,
    suites: Vec<String>,
    /// Whether the node also connects with these settings.
    is_client: bool,
    verifies_certificates: bool,
}

impl Accepted {
    pub fn new(keys: Keys<'_>, is_client: bool) -> Result<Accepted, Error> {
        let name =
            |it: &&rustls::SupportedProtocolVersion| format!("{:?}", it.version).replace('_', ".");
        let client_auth = settings::text(keys, "ssl.client.auth");
        let protocols = settings::protocols(keys)?;
        Ok(Accepted {
            protocols: protocols.iter().map(name).collect(),
            suites: settings::provider(keys)?
                .cipher_suites
                .iter()
                .filter(|it| protocols.contains(&it.version()))
                .map(settings::suite_name)
                .collect(),
            is_client,
            verifies_certificates: is_client
                || client_auth.is_some_and(|it| !it.eq_ignore_ascii_case("none")),
        })
    }

    /// Names something that this system or security property rejects, and the listener accepts.
    pub fn conflict(&self, name: &str, value: &str) -> Option<String> {
        let items = || {
            value
                .trim_matches('"')
                .split(',')
                .map(str::trim)
                .filter(|it| !it.is_empty())
        };
        let unlisted = |own: &[&str]| {
            let is_listed = |own: &&&str| items().any(|it| it.eq_ignore_ascii_case(own));
            items()
                .next()
                .and(own.iter().find(|it| !is_listed(it)))
                .map(|it| it.to_string())
        };
        let for_role = name.strip_prefix("jdk.tls.server.");
        let for_role = for_role.or(name
            .strip_prefix("jdk.tls.client.")
            .filter(|_| self.is_client));
        match for_role.unwrap_or(name) {
            // Kafka sets its protocols explicitly, so Java's default for them has no effect.
            "protocols" => None,
            "cipherSuites" => unlisted(&Vec::from_iter(self.suites.iter().map(String::as_str))),
            "SignatureSchemes" => unlisted(&SIGNATURE_SCHEMES),
            "jdk.tls.namedGroups" => unlisted(&GROUPS),
            "jdk.tls.disabledAlgorithms" | "jdk.disabled.namedCurves" => items().find_map(|rule| {
                self.disabled_in_handshake(rule)
                    .or_else(|| disabled_in_certificate(rule))
            }),
            _ if !self.verifies_certificates => None,
            "jdk.certpath.disabledAlgorithms" => items().find_map(disabled_in_certificate),
            "com.sun.net.ssl.checkRevocation" => value
                .eq_ignore_ascii_case("true")
                .then(|| "a revoked certificate".into()),
            "jdk.tls.maxCertificateChainLength" | "maxInboundCertificateChainLength" => {
                let is_shorter = value.parse().is_ok_and(|it: u32| it < CHAIN_LENGTH_MAX);
                is_shorter.then(|| format!("a chain of {CHAIN_LENGTH_MAX} certificates"))
            }
            _ => None,
        }
    }

    /// A rule names a protocol, a group, a scheme, or a cipher suite or some of its words. `*` stands for any text.
    fn disabled_in_handshake(&self, rule: &str) -> Option<String> {
        let name = rule
            .split_whitespace()
            .next()
            .filter(|_| !rule.contains("keySize"))?
            .to_uppercase();
        let matches = |suite: &&String| {
            if name.contains('*') {
                crate::host::star_matches(&name, suite)
            } else {
                format!("_{suite}_").contains(&format!("_{}_", name.replace('-', "_")))
            }
        };
        let mut names = self
            .protocols
            .iter()
            .map(String::as_str)
            .chain(GROUPS)
            .chain(SIGNATURE_SCHEMES);
        let exact = names.find(|it| it.eq_ignore_ascii_case(&name));
        exact
            .map(String::from)
            .or_else(|| self.suites.iter().find(matches).cloned())
    }
}

fn disabled_in_certificate(rule: &str) -> Option<String> {
    let words = Vec::from_iter(rule.split_whitespace());
    if let [name, "keySize", operator, size, ..] = words[..] {
        let (name, smallest) = KEY_SIZES
            .into_iter()
            .find(|(it, _)| it.eq_ignore_ascii_case(name))?;
        let size: u32 = size.parse().ok()?;
        let is_satisfied = match operator {
            "<" => size <= smallest,
            "<=" | "==" => size < smallest,
            _ => false,
        };
        return (!is_satisfied).then(|| format!("{name} keys of {smallest} bits and more"));
    }
    let name = words.first()?.replace("SHA-", "SHA");
    let found = CERTIFICATE_ALGORITHMS
        .into_iter()
        .find(|it| it.eq_ignore_ascii_case(&name));
    found.map(|it| format!("certificates with {it}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conflict(setting: &str, option: &str) -> Option<String> {
        let keys = |key: &str| setting.strip_prefix(key).map(|value| value[1..].to_owned());
        let (name, value) = option.split_once('=').unwrap();
        Accepted::new(&keys, false).unwrap().conflict(name, value)
    }

    #[test]
    fn only_a_stricter_option_conflicts() {
        let defaults = "jdk.tls.disabledAlgorithms=SSLv3, TLSv1, TLSv1.1, RC4, DES, MD5withRSA, DH keySize < 1024, \
                        EC keySize < 224, anon, NULL, ECDH, TLS_RSA_*, rsa_pkcs1_sha1 usage HandshakeSignature, CBC, SHA1";
        let revocation = "com.sun.net.ssl.checkRevocation=true";
        let only_1_3 = "jdk.tls.disabledAlgorithms=TLSv1.2, TLS_ECDHE_*";
        for (setting, option, expected) in [
            ("", defaults, None),
            ("", revocation, None),
            (
                "ssl.client.auth=required",
                revocation,
                Some("a revoked certificate"),
            ),
            ("", only_1_3, Some("TLSv1.2")),
            ("ssl.enabled.protocols=TLSv1.3", only_1_3, None),
            ("", "jdk.tls.server.protocols=TLSv1.3", None),
            ("", "jdk.tls.disabledAlgorithms=TLS_*_CBC_*", None),
            (
                "",
                "jdk.tls.disabledAlgorithms=TLS_*_RSA_*_AES_128_*",
                Some("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
            ),
            (
                "",
                "jdk.tls.namedGroups=secp256r1,secp384r1",
                Some("x25519"),
            ),
            (
                "",
                "jdk.tls.disabledAlgorithms=AES_128_GCM",
                Some("TLS_AES_128_GCM_SHA256"),
            ),
            ("", "jdk.tls.disabledAlgorithms=RSA keySize < 2048", None),
            (
                "",
                "jdk.tls.disabledAlgorithms=RSA keySize < 3072",
                Some("RSA keys of 2048 bits and more"),
            ),
        ] {
            assert_eq!(conflict(setting, option).as_deref(), expected, "{option}");
        }
    }
}
