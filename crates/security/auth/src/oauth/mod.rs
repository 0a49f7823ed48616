//! The external inputs of OAuth: an issuer's signing keys, and this process's own tokens. This module decides which
//! requests are sent and what their responses mean. The caller, which has sockets and files, sends them.

mod assertion;
mod error;
mod http;
mod issuer_keys;
pub(crate) mod json;
pub(crate) mod jwt;
mod key_set;
mod location;
pub(crate) mod settings;
mod token_request;
mod token_source;
mod user_token;

use std::sync::Arc;

use milena_base::Now;

use crate::SaslConfigError;
pub use error::{NoToken, OAuthError};
pub use http::{HttpRequest, HttpResponse, Transport};
pub(crate) use issuer_keys::{IssuerKeys, RefreshSchedule};
pub(crate) use location::Location;
pub use milena_tls::Read;
pub use token_source::{TokenSource, TokenStatus};
pub use user_token::UserToken;

/// A job that may block for a long time.
pub type Work = Box<dyn FnOnce() + Send>;

/// Keeps keys, a token or tickets up to date. It is polled regularly, and returns the I/O that is due.
pub trait Refresher: Send + Sync {
    /// Checks the local files that it needs, so that a node can refuse to start.
    fn check(&self, read: Read<'_>) -> Result<(), SaslConfigError>;
    /// Returns the blocking job that is due, if any.
    fn work(self: Arc<Self>, _now: Now) -> Option<Work> {
        None
    }
    /// Returns the request that is due, if any. There is no further request until [`Refresher::end`] is called.
    fn begin(&self, now: Now, read: Read<'_>) -> Option<HttpRequest>;
    /// Handles the result of that request.
    fn end(&self, response: Result<HttpResponse, OAuthError>, now: Now);
}
