//! Error responses. The common forms are generated from the schemas (see `emit/error_responses.rs` in `protocol-gen`).

use milena_base::ErrorCode;

use crate::Request;

/// A request whose refusal has one error code at the top, or one at each entry of the request's own list.
pub trait ErrorResponse: Request {
    /// Builds a response with this code in every error field, and otherwise only the fields that identify entries.
    fn error_response(&self, error: ErrorCode) -> Self::Response;
}

/// A response or response entry that can carry an error.
pub trait Failable: Sized {
    /// Replaces success with an error, keeping the fields that identify entries.
    #[must_use]
    fn failed(self, error: ErrorCode) -> Self;
}

impl<T> Failable for Result<T, ErrorCode> {
    fn failed(self, error: ErrorCode) -> Self {
        Err(error)
    }
}

/// Kafka's message for an authorization error. Clients show it to their users, so it must not be empty.
pub fn authorization_message(error: ErrorCode) -> Option<&'static str> {
    match error {
        ErrorCode::TopicAuthorizationFailed => Some("Topic authorization failed."),
        ErrorCode::GroupAuthorizationFailed => Some("Group authorization failed."),
        ErrorCode::ClusterAuthorizationFailed => Some("Cluster authorization failed."),
        ErrorCode::TransactionalIdAuthorizationFailed => {
            Some("Transactional Id authorization failed.")
        }
        _ => None,
    }
}
