//! Errors in getting signing keys or a token.

use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Why a server or file did not provide signing keys or a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OAuthError {
    /// No HTTP response was received.
    #[error("{0}")]
    Transport(String),
    #[error("invalid ssl.* options of OAuthBearerLoginModule, or -Djavax.net.ssl.trustStore: {0}")]
    TlsConfig(String),
    /// `detail` is empty, or the server's explanation in parentheses.
    #[error("the server returned status {status}{detail}")]
    Status { status: u16, detail: String },
    #[error("cannot use {}: {reason}", .path.display())]
    File { path: PathBuf, reason: String },
    #[error("not a valid JSON Web Key Set: {0}")]
    InvalidKeySet(String),
    #[error("the key set has no public key that verifies signatures")]
    NoSigningKey,
    #[error("the response has no access_token")]
    NoAccessToken,
    #[error("the token is not a JSON Web Token with an exp claim")]
    NoExpiry,
    #[error("the token has already expired")]
    Expired,
}

impl OAuthError {
    pub(super) fn file(path: &Path, reason: impl Display) -> OAuthError {
        OAuthError::File {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }

    /// Whether an immediate retry may succeed. The status codes are those of Kafka's `HttpJwtRetriever`.
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            OAuthError::Transport(_) => true,
            OAuthError::Status { status, .. } => {
                !matches!(status, 400..=407 | 409..=415 | 501 | 505)
            }
            _ => false,
        }
    }
}

/// Why this process has no valid token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoToken {
    #[error("there is no OAuth token yet")]
    Pending,
    #[error("there is no OAuth token: {location}: {cause}")]
    Failed { location: String, cause: OAuthError },
}
