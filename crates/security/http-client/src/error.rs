//! Why a request failed. An error never contains a header value, because those may be credentials.

use std::io;
use std::time::Duration;

use milena_config::UrlError;
use rustls::CertificateError;

/// Why there is no complete response. A response with an error status is not an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("invalid request: {0}")]
    InvalidRequest(String),
    #[error("{message}")]
    Connect {
        kind: io::ErrorKind,
        message: String,
    },
    #[error("proxy {proxy}: {cause}")]
    Proxy { proxy: String, cause: Box<Error> },
    /// The `ssl.*` keys, or the files that they name, cannot be used.
    #[error("{0}")]
    TlsConfig(String),
    #[error("the server's certificate is not signed by a trusted CA")]
    UntrustedCertificate,
    #[error("the server does not use TLS; use an http:// URL")]
    NotTls,
    #[error("the TLS handshake failed: {0}")]
    Tls(String),
    #[error("timed out after {} s", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("the response is larger than {0} bytes")]
    TooLarge(u64),
    #[error("the server redirects to {}, {cause}", .location.escape_debug())]
    Redirect {
        location: String,
        cause: RedirectError,
    },
    #[error("the connection was closed before the response was complete")]
    Closed,
    /// The response is not valid HTTP, or the request's body could not be read or sent.
    #[error("{0}")]
    Transfer(String),
}

/// Why a redirect is not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectError {
    #[error("which {0}")]
    InvalidUrl(UrlError),
    #[error("which is not allowed")]
    NotAllowed,
    #[error("which does not use https")]
    Downgrade,
    #[error("after too many redirects")]
    TooMany,
}

impl Error {
    pub(crate) fn connect(error: io::Error) -> Error {
        Error::Connect {
            kind: error.kind(),
            message: error.to_string(),
        }
    }

    pub(crate) fn handshake(error: io::Error) -> Error {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                Error::UntrustedCertificate
            }
            Some(rustls::Error::InvalidMessage(_)) => Error::NotTls,
            _ => Error::Tls(error.to_string()),
        }
    }

    /// Classifies an error of hyper by its chain of sources, which includes the errors of our connector.
    pub(crate) fn transfer(error: &(dyn std::error::Error + 'static)) -> Error {
        let mut messages = Vec::new();
        for cause in std::iter::successors(Some(error), |error| error.source()) {
            if let Some(client_error) = cause.downcast_ref::<Error>() {
                return client_error.clone();
            }
            if is_closed(cause) {
                return Error::Closed;
            }
            // Its message only names the stage that failed.
            if !cause.is::<hyper_util::client::legacy::Error>() || cause.source().is_none() {
                messages.push(cause.to_string());
            }
        }
        Error::Transfer(messages.join(": "))
    }
}

fn is_closed(error: &(dyn std::error::Error + 'static)) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    if let Some(error) = error.downcast_ref::<hyper::Error>() {
        return error.is_incomplete_message() || error.is_canceled();
    }
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(kind, Some(BrokenPipe | ConnectionReset | UnexpectedEof))
}
