//! Parses certificates and formats their fields as Kafka does.

use std::collections::BTreeSet;
use std::net::IpAddr;

use data_encoding::HEXLOWER;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{
    AttributeTypeAndValue, FromDer, GeneralName, ParsedExtension, X509Certificate, X509Name,
};
use x509_parser::public_key::PublicKey;

use crate::error::Error;

/// What `x509-parser` verifies, except for SHA-1: RSA-PSS, RSA with SHA-256, SHA-384 or SHA-512, ECDSA with SHA-256 or
/// SHA-384, and Ed25519.
const SIGNATURE_ALGORITHMS: [&str; 7] = [
    "1.2.840.113549.1.1.10",
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.3.101.112",
];

/// The fields of a certificate that logs, metrics and tools report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// In the format of a principal name: `CN=alice,OU=dev,O=Example,C=DE`.
    pub subject: String,
    pub issuer: String,
    /// The subject alternative names that identify hosts, for example `DNS:kafka.example.com` or `IP:10.0.0.1`.
    pub names: BTreeSet<String>,
    /// The start of the validity period, in seconds since 1970.
    pub not_before: i64,
    /// The end of the validity period, in seconds since 1970.
    pub expires_at: i64,
    /// The date of `expires_at`, for example `2026-12-31`.
    pub end_date: String,
    /// Whether Milena accepts the algorithm with which the issuer has signed it.
    pub has_supported_signature: bool,
}

impl Certificate {
    pub fn read(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
        Ok(Certificate::from_x509(&parse(der)?))
    }

    pub(crate) fn from_x509(certificate: &X509Certificate<'_>) -> Certificate {
        let validity = certificate.validity();
        Certificate {
            subject: name_text(certificate.subject()),
            issuer: name_text(certificate.issuer()),
            names: alternative_names(certificate)
                .filter_map(host_text)
                .collect(),
            not_before: validity.not_before.timestamp(),
            expires_at: validity.not_after.timestamp(),
            end_date: validity.not_after.to_datetime().date().to_string(),
            has_supported_signature: has_supported_signature(certificate),
        }
    }
}

pub fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err(Error::MalformedCertificate("it has trailing bytes".into())),
        Err(error) => Err(Error::MalformedCertificate(error.to_string())),
    }
}

pub fn has_supported_signature(certificate: &X509Certificate<'_>) -> bool {
    let algorithm = certificate.signature_algorithm.algorithm.to_id_string();
    SIGNATURE_ALGORITHMS.contains(&algorithm.as_str())
}

/// Returns the type of a certificate's key, and whether signatures by that key can be verified.
pub fn key_type(certificate: &X509Certificate<'_>) -> (String, bool) {
    let key = certificate.public_key();
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        let bits = rsa.key_size();
        return (
            format!("RSA with {bits} bits"),
            (2048..=8192).contains(&bits),
        );
    }
    let algorithm = &key.algorithm;
    let curve = algorithm.parameters.as_ref().and_then(|p| p.as_oid().ok());
    let oid = curve.map_or_else(|| algorithm.algorithm.to_id_string(), |c| c.to_id_string());
    let (name, is_supported) = match oid.as_str() {
        "1.2.840.10045.3.1.7" => ("P-256", true),
        "1.3.132.0.34" => ("P-384", true),
        "1.3.101.112" => ("Ed25519", true),
        "1.3.132.0.35" => ("P-521", false),
        "1.3.101.113" => ("Ed448", false),
        "1.2.840.10040.4.1" => ("DSA", false),
        other => (other, false),
    };
    (name.to_owned(), is_supported)
}

/// The certificate's subject alternative names.
pub fn alternative_names<'a>(
    certificate: &'a X509Certificate<'_>,
) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let extensions = certificate.extensions().iter();
    let found = extensions.filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
        _ => None,
    });
    found.flatten()
}

fn host_text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(host) => Some(format!("DNS:{host}")),
        GeneralName::IPAddress(bytes) => Some(format!("IP:{}", ip_address(bytes)?)),
        _ => None,
    }
}

pub fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Formats a name according to RFC 2253 exactly as Java does, because ACLs and mapping rules depend on the text. The
/// last component comes first, and attributes without a keyword are written as OIDs.
pub fn name_text(name: &X509Name<'_>) -> String {
    let parts: Vec<&_> = name.iter().collect();
    let part = |part: &&x509_parser::x509::RelativeDistinguishedName<'_>| {
        let attributes: Vec<String> = part.iter().map(attribute_text).collect();
        attributes.join("+")
    };
    let texts: Vec<String> = parts.iter().rev().map(part).collect();
    texts.join(",")
}

fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = match oid.as_str() {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => "",
    };
    match value_text(attribute) {
        Some(value) if !keyword.is_empty() => format!("{keyword}={}", escape(&value)),
        _ => {
            let value = attribute.attr_value();
            let length = length_text(value.data.len());
            format!(
                "{oid}=#{:02x}{length}{}",
                value.tag().0,
                HEXLOWER.encode(value.data)
            )
        }
    }
}

/// The DER encoding of a length, in hexadecimal.
fn length_text(length: usize) -> String {
    match length {
        ..0x80 => format!("{length:02x}"),
        0x80..0x100 => format!("81{length:02x}"),
        _ => format!("82{length:04x}"),
    }
}

/// Returns the attribute's value if it is a string.
pub fn value_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    const TELETEX: u32 = 20;
    const BMP: u32 = 30;
    let value = attribute.attr_value();
    match value.tag().0 {
        TELETEX => Some(value.data.iter().map(|byte| char::from(*byte)).collect()),
        BMP => {
            let (units, _) = value.data.as_chunks::<2>();
            let units: Vec<u16> = units.iter().map(|unit| u16::from_be_bytes(*unit)).collect();
            Some(String::from_utf16_lossy(&units))
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

fn escape(value: &str) -> String {
    let is_space = |c: char| c == ' ' || c == '\r';
    let first = value.find(|c| !is_space(c)).unwrap_or(value.len());
    let end = value.trim_end_matches(is_space).len();
    let mut text = String::with_capacity(value.len());
    for (at, c) in value.char_indices() {
        match c {
            '\0' => {
                text.push_str("\\00");
                continue;
            }
            _ if ",=+<>#;\"\\".contains(c) || at < first || at >= end => text.push('\\'),
            _ => {}
        }
        text.push(c);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected strings come from `X500Principal.getName()` in Java 17.
    #[test]
    fn names_are_formatted_as_in_java() {
        for (hex, text) in [
            (
                "303d310b30090603550406130244453110300e060355040a13074578616d706c65310c300a060355040b1303646576310e300c060355\
                 04031305616c696365",
                "CN=alice,OU=dev,O=Example,C=DE",
            ),
            (
                "3082010a310a3008060355042e130171310b3009060355042c13026732310a3008060355042b130169310a3008060355042a13016731\
                 0a300806035504041301783114301206092a864886f70d01090116056140622e63310a30080603550405130135310e300c060355040c\
                 13057469746c653111300f060a0992268993f22c64010113017531133011060a0992268993f22c6401191603636f6d31173015060a09\
                 92268993f22c64011916076578616d706c65310b3009060355040913027374310a3008060355040713014c310a300806035504081301\
                 5331193017060355040a1310206c65616420616e6420747261696c203118301606035504030c0f612c622b633d643b3c653e23225c66",
                r#"CN=a\,b\+c\=d\;\<e\>\#\"\\f,O=\ lead and trail\ ,ST=S,L=L,STREET=st,DC=example,DC=com,UID=u,"#,
            ),
            (
                "3032310c300a060355040b0c036123623122302006035504030c194ac3bc7267656e20c39c6e616c2f782728293f3a2d2e2a5f40",
                r"CN=Jürgen Ünal/x'()?:-.*_@,OU=a\#b",
            ),
        ] {
            let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
            let der = HEXLOWER.decode(&digits).unwrap();
            let (_, name) = X509Name::from_der(&der).expect("a name");
            let written = name_text(&name);
            assert!(written.starts_with(text), "{written}\n{text}");
            if let Some(rest) = written.strip_prefix(text).filter(|rest| !rest.is_empty()) {
                assert_eq!(
                    rest,
                    "2.5.4.12=#13057469746c65,2.5.4.5=#130135,1.2.840.113549.1.9.1=#16056140622e63,2.5.4.4=#130178,\
                     2.5.4.42=#130167,2.5.4.43=#130169,2.5.4.44=#13026732,2.5.4.46=#130171"
                );
            }
        }
    }
}
