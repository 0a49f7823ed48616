//! The error of a page or a form.

use std::fmt;
use std::time::Duration;

use milena_admin::balance::Failure;
use milena_base::ErrorCode;
use milena_client::Error;

use crate::parts::format_duration;

/// The status if the brokers no longer accept the password of a session.
pub const LOGIN_REJECTED: u16 = 401;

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
        let status = match error.code() {
            Some(
                E::TopicAuthorizationFailed
                | E::GroupAuthorizationFailed
                | E::ClusterAuthorizationFailed
                | E::TransactionalIdAuthorizationFailed
                | E::DelegationTokenAuthorizationFailed,
            ) => 403,
            Some(E::UnknownTopicOrPartition | E::GroupIdNotFound | E::UnknownTopicId) => 404,
            // The cluster may have made the change.
            Some(E::RequestTimedOut | E::NotEnoughReplicasAfterAppend | E::UnknownServerError) => {
                502
            }
            Some(_) => 400,
            None if matches!(error, Error::Login { .. }) => LOGIN_REJECTED,
            None => 502,
        };
        PageError::new(status, explain(&error))
    }
}

impl From<Failure> for PageError {
    fn from(failure: Failure) -> PageError {
        match failure {
            Failure::Request(error) | Failure::Incomplete { error, .. } => error.into(),
            other => PageError::bad_request(other.to_string()),
        }
    }
}

/// A client's error as sentences for the user. Its own text imitates Kafka's tools.
pub fn explain(error: &Error) -> String {
    let seconds = |after: &Duration| format_duration(after.as_millis() as i64);
    let text = match error {
        Error::Login { reason, .. } => format!(
            "The cluster no longer accepts your login. Your password may have changed. The reason was: {reason}"
        ),
        Error::TimedOut { after, last, .. } => {
            let cause = last.as_deref().map(explain).unwrap_or_default();
            format!(
                "The cluster did not complete the request within {}. {cause}",
                seconds(after)
            )
        }
        Error::NoResponse { peer, after, .. } => {
            format!("The {peer} did not respond within {}", seconds(after))
        }
        Error::Refused { code, message } => {
            let message = message.as_deref().filter(|it| !it.trim().is_empty());
            let subject = match code {
                ErrorCode::GroupAuthorizationFailed => Some("this group"),
                ErrorCode::TopicAuthorizationFailed => Some("this topic"),
                ErrorCode::ClusterAuthorizationFailed => Some("the cluster"),
                _ => None,
            };
            let is_generic = message.is_none_or(|it| {
                it.to_lowercase().ends_with("authorization failed.")
                    || it.starts_with("Not authorized")
            });
            match subject {
                Some(subject) if is_generic => {
                    format!("You are not authorized: your ACLs on {subject} do not allow this")
                }
                _ => Error::refused(*code, message).to_string(),
            }
        }
        other => other.to_string(),
    };
    format!("{}.", text.trim_end().trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_become_sentences() {
        let last = Some(Box::new(Error::refused(
            ErrorCode::LeaderNotAvailable,
            Some(""),
        )));
        let error = Error::TimedOut {
            call: "listOffsets",
            after: Duration::from_secs(15),
            last,
        };
        assert_eq!(
            explain(&error),
            "The cluster did not complete the request within 15 seconds. There is currently no leader for this topic-partition."
        );
    }
}
