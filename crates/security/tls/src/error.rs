//! The errors of this crate. No message contains a password or a private key.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};

use crate::validation::CHAIN_LENGTH_MAX;

const KEY_TYPES: &str = "supported keys are RSA with 2048 to 4096 bits, P-256, P-384 and Ed25519";

/// Why settings, stores or keys cannot be used. `store` is a file name or the name of a setting.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    #[error("{key}={value} is invalid: expected {expected}")]
    InvalidValue {
        key: &'static str,
        value: String,
        expected: String,
    },
    #[error("{key} requires {missing}")]
    MissingSetting {
        key: &'static str,
        missing: &'static str,
    },
    #[error("{0} and {1} cannot both be set")]
    ConflictingSettings(&'static str, &'static str),
    #[error(
        "ssl.engine.factory.class={0} is a Java class, which Milena cannot run; set ssl.keystore.location, or \
         ssl.keystore.key and ssl.keystore.certificate.chain"
    )]
    JavaClass(String),
    #[error("ssl.enabled.protocols and ssl.cipher.suites are incompatible: {0}")]
    NoUsableCipherSuite(rustls::Error),

    #[error("{key}={path} cannot be read: {reason}")]
    Unreadable {
        key: &'static str,
        path: String,
        kind: io::ErrorKind,
        reason: String,
    },
    #[error("{key} is not set, but {store} requires it")]
    MissingPassword { key: &'static str, store: String },
    #[error("{key} is incorrect for {store}")]
    WrongPassword { key: &'static str, store: String },
    #[error("{store} cannot be used: {cause}")]
    InvalidStore { store: String, cause: FormatError },
    #[error("a certificate is malformed: {0}")]
    MalformedCertificate(String),

    #[error(
        "a TLS listener requires a key and a certificate: set ssl.keystore.location, or ssl.keystore.key and \
         ssl.keystore.certificate.chain"
    )]
    NoKeyStore,
    #[error("the key store contains no private key")]
    NoPrivateKey,
    #[error("the private key does not match any certificate in the key store")]
    KeyMismatch,
    #[error("the private key has the unsupported type {0}; {KEY_TYPES}")]
    UnsupportedKey(String),
    #[error("the private key cannot be used: {0}; {KEY_TYPES}")]
    InvalidKey(rustls::Error),

    #[error("ssl.truststore.location is not set, and the system has no root certificates")]
    NoSystemRoots,
    #[error("{store} contains no trusted certificate")]
    EmptyTrustStore { store: String },
    #[error("every CA in the trust store has an unsupported key type: {}", .0.join(", "))]
    UnsupportedAuthorities(Vec<String>),

    #[error(
        "ssl.principal.mapping.rules: expected DEFAULT or RULE:pattern/replacement/[LU] at {0:?}"
    )]
    InvalidRule(String),
    #[error("ssl.principal.mapping.rules: expected a comma before {0:?}")]
    MissingComma(String),
    #[error(
        "ssl.principal.mapping.rules: the pattern {pattern:?} is invalid or unsupported: {reason}"
    )]
    InvalidPattern { pattern: String, reason: String },
    #[error(
        "ssl.client.own.subject.only rejects the subject or the DNS names of the certificate {0:?}"
    )]
    OtherSubject(String),
    #[error("no rule in ssl.principal.mapping.rules matches the certificate subject {0}")]
    NoMatchingRule(String),

    #[error(
        "the new certificate has the subject {new} instead of {old}; set ssl.allow.dn.changes=true to allow this"
    )]
    SubjectChanged { old: String, new: String },
    #[error("the new certificate lacks {}; set ssl.allow.san.changes=true to allow this", .0.join(", "))]
    NamesRemoved(Vec<String>),
    #[error("the new certificate expired on {0}")]
    NewCertificateExpired(String),
    #[error(
        "other nodes would refuse the new certificate ({0}): add its issuer to all trust stores first"
    )]
    NewCertificateUntrusted(Rejection),
    #[error(
        "the new trust store would refuse this node's certificate ({0}): replace the nodes' certificates first"
    )]
    NewTrustStoreRejectsNode(Rejection),

    #[error("{0:?} is not a valid host name or IP address")]
    InvalidHost(String),
    #[error("the signature algorithm {0} is not supported: expected RS256 or ES256")]
    UnsupportedAlgorithm(String),
    #[error("the private key cannot create {0} signatures")]
    WrongKeyType(String),
    #[error("a cryptographic operation failed: {0}")]
    Crypto(rustls::Error),
}

/// Lets callers that only report errors use `?`.
impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}

/// Why the bytes of a store cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("it is not in PKCS12, JKS, JCEKS or PEM format")]
    UnknownFormat,
    #[error("the JKS store is truncated or corrupt")]
    CorruptJks,
    #[error("the PKCS12 store cannot be decoded: {0}")]
    CorruptPkcs12(String),
    #[error("its private key uses an unsupported encryption scheme")]
    UnsupportedEncryption,
    #[error("a PEM block is incomplete")]
    IncompletePem,
    #[error("the PEM block {0} is not valid Base64")]
    InvalidBase64(String),
    #[error(
        "the PEM block {0} uses OpenSSL's legacy encryption; convert it with `openssl pkcs8 -topk8`"
    )]
    LegacyEncryption(String),
}

/// Why a peer's certificate chain is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the chain has more than {CHAIN_LENGTH_MAX} certificates")]
    ChainTooLong,
    #[error("validating the chain takes too many signature checks or name comparisons")]
    TooComplex,
    #[error("a certificate in the chain is malformed")]
    Malformed,
    #[error("the chain does not lead to a CA in the trust store")]
    UnknownIssuer,
    #[error("a signature in the chain is invalid")]
    BadSignature,
    #[error("a certificate in the chain uses an unsupported signature algorithm")]
    UnsupportedSignature,
    /// Holds the end of the validity period, in seconds since 1970.
    #[error("a certificate in the chain has expired")]
    Expired(i64),
    /// Holds the start of the validity period, in seconds since 1970.
    #[error("a certificate in the chain is not yet valid")]
    NotYetValid(i64),
    #[error("a certificate in the chain has an unsupported critical extension")]
    UnknownCriticalExtension,
    #[error("an issuer in the chain is not a CA")]
    IssuerNotCa,
    #[error("the key usage of an issuer lacks keyCertSign")]
    IssuerKeyUsage,
    #[error("the extended key usage of an issuer does not allow this use")]
    IssuerPurpose,
    #[error("the chain exceeds the path length constraint of a CA")]
    PathLength,
    #[error("a name in the chain violates the name constraints of a CA")]
    NameConstraints,
    #[error("the chain violates the policy constraints of a CA")]
    Policy,
    #[error("the key usage of the certificate lacks digitalSignature")]
    LeafKeyUsage,
    #[error("the extended key usage or Netscape type of the certificate does not allow this use")]
    LeafPurpose,
}

impl Rejection {
    /// Converts to the rustls error, which selects the TLS alert. Causes that rustls has no variant for are wrapped in
    /// [`CertificateError::Other`].
    pub(crate) fn into_rustls(self, time: UnixTime) -> rustls::Error {
        let at = |seconds: i64| {
            UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
        };
        rustls::Error::InvalidCertificate(match self {
            Rejection::Malformed => CertificateError::BadEncoding,
            Rejection::UnknownIssuer => CertificateError::UnknownIssuer,
            Rejection::BadSignature => CertificateError::BadSignature,
            Rejection::Expired(end) => CertificateError::ExpiredContext {
                time,
                not_after: at(end),
            },
            Rejection::NotYetValid(start) => CertificateError::NotValidYetContext {
                time,
                not_before: at(start),
            },
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })
    }
}
