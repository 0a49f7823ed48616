//! Errors in the SASL configuration of a listener or a client.

use crate::jaas::JaasError;
use crate::kerberos::KerberosError;
use crate::oauth::OAuthError;

/// Why a SASL configuration cannot be used. A message never contains a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslConfigError {
    #[error("{key} is not set: {hint}")]
    Missing { key: String, hint: String },
    /// `problem` continues the sentence: "is not a number".
    #[error("{key}={value} {problem}")]
    InvalidValue {
        key: String,
        value: String,
        problem: String,
    },
    #[error("{key}={class} is a Java class, which cannot be loaded: {hint}")]
    UnsupportedClass {
        key: String,
        class: String,
        hint: String,
    },
    /// A URL or file that is missing from the allow list in a system property.
    #[error("{key}={value} is not allowed: add it to -D{property} in KAFKA_OPTS")]
    NotAllowed {
        key: String,
        value: String,
        property: &'static str,
    },
    #[error("{key}: {cause}")]
    Jaas { key: String, cause: JaasError },
    #[error(
        "PLAIN has no users: set {key}=org.apache.kafka.common.security.plain.PlainLoginModule required \
         user_NAME=\"password\";"
    )]
    NoPlainUsers { key: String },
    #[error("enabling {mechanism} requires a restart")]
    RestartRequired { mechanism: String },
    #[error("{location}: {cause}")]
    OAuth { location: String, cause: OAuthError },
    #[error("GSSAPI (Kerberos): {0}")]
    Kerberos(#[from] KerberosError),
    #[error("listener {listener}: {cause}")]
    Listener {
        listener: String,
        cause: Box<SaslConfigError>,
    },
}

impl SaslConfigError {
    /// The error without the listener that it belongs to.
    pub fn root(&self) -> &SaslConfigError {
        match self {
            SaslConfigError::Listener { cause, .. } => cause.root(),
            other => other,
        }
    }

    pub(crate) fn missing(key: &str, hint: impl Into<String>) -> SaslConfigError {
        SaslConfigError::Missing {
            key: key.to_owned(),
            hint: hint.into(),
        }
    }

    pub(crate) fn invalid(key: &str, value: &str, problem: impl Into<String>) -> SaslConfigError {
        SaslConfigError::InvalidValue {
            key: key.to_owned(),
            value: value.to_owned(),
            problem: problem.into(),
        }
    }

    pub(crate) fn class(key: &str, class: &str, hint: impl Into<String>) -> SaslConfigError {
        SaslConfigError::UnsupportedClass {
            key: key.to_owned(),
            class: class.to_owned(),
            hint: hint.into(),
        }
    }

    pub(crate) fn jaas(key: &str, cause: JaasError) -> SaslConfigError {
        SaslConfigError::Jaas {
            key: key.to_owned(),
            cause,
        }
    }

    pub(crate) fn at_listener(self, listener: &str) -> SaslConfigError {
        SaslConfigError::Listener {
            listener: listener.to_owned(),
            cause: Box::new(self),
        }
    }
}
