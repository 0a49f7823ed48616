//! The error of a page or a form.

use std::fmt;

use milena_base::ErrorCode;
use milena_client::Error;

/// One sentence for the user, and its HTTP status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageError {
    pub status: u16,
    pub message: String,
}

impl PageError {
    pub fn new(status: u16, message: impl Into<String>) -> PageError {
        let message = message.into();
        PageError { status, message }
    }

    /// Invalid input.
    pub fn bad_request(message: impl Into<String>) -> PageError {
        PageError::new(400, message)
    }

    pub fn not_found(message: impl Into<String>) -> PageError {
        PageError::new(404, message)
    }
}

impl fmt::Display for PageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Error> for PageError {
    fn from(error: Error) -> PageError {
        use ErrorCode as E;
        if let Error::Login { peer, reason } = &error {
            return PageError::new(
                502,
                format!("The {peer} rejected your login: {reason}. Log out, and log in again."),
            );
        }
        let status = match error.code() {
            Some(
                E::TopicAuthorizationFailed
                | E::GroupAuthorizationFailed
                | E::ClusterAuthorizationFailed
                | E::TransactionalIdAuthorizationFailed
                | E::DelegationTokenAuthorizationFailed,
            ) => 403,
            Some(E::UnknownTopicOrPartition | E::GroupIdNotFound | E::UnknownTopicId) => 404,
            Some(_) => 400,
            None => 502,
        };
        let last_error = match &error {
            Error::TimedOut {
                last: Some(last_error),
                ..
            } => format!(" The last error was: {last_error}"),
            _ => String::new(),
        };
        PageError::new(status, format!("{error}{last_error}"))
    }
}
