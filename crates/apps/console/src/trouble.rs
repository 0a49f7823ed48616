//! The error of a page or a form.

use std::fmt;

use milena_base::ErrorCode;
use milena_client::Error;

/// One sentence for the user, and its HTTP status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub status: u16,
    pub message: String,
}

impl Trouble {
    pub fn new(status: u16, message: impl Into<String>) -> Trouble {
        let message = message.into();
        Trouble { status, message }
    }

    /// Invalid input.
    pub fn wrong(message: impl Into<String>) -> Trouble {
        Trouble::new(400, message)
    }

    pub fn not_there(message: impl Into<String>) -> Trouble {
        Trouble::new(404, message)
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Trouble {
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
            Some(_) => 400,
            None => 502,
        };
        let last = match &error {
            Error::TimedOut {
                last: Some(last), ..
            } => format!(" The last error was: {last}"),
            _ => String::new(),
        };
        Trouble::new(status, format!("{error}{last}"))
    }
}
