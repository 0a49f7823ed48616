//! Answers that say why there is no better one. The common forms are generated from the schemas (see `schema`'s
//! `emit/refusals.rs`).

use milena_base::ErrorCode;

use crate::Request;

/// A request whose refusal has one error code at the top, or one at each entry of the request's own list.
pub trait Refuse: Request {
    /// The answer that has this code in every place, and beside it only what names an entry.
    fn refusal(&self, error: ErrorCode) -> Self::Response;
}

/// An answer, or an entry of one, that can say that it failed.
pub trait Answer: Sized {
    /// The same answer with an error in place of success. What names its entries stays.
    #[must_use]
    fn failed(self, error: ErrorCode) -> Self;
}

impl<T> Answer for Result<T, ErrorCode> {
    fn failed(self, error: ErrorCode) -> Self {
        Err(error)
    }
}

/// Kafka's message beside a code that denies a right. Clients show it to their users: an empty one would tell them nothing.
pub fn denial(error: ErrorCode) -> Option<&'static str> {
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
