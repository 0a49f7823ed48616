//! Why a page can't be shown, or a button did not do what it says.

use std::fmt;

use milena_base::ErrorCode;
use milena_client::Error;

/// One sentence for the user, with the HTTP status that fits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub status: u16,
    pub why: String,
}

impl Trouble {
    pub fn new(status: u16, why: impl Into<String>) -> Trouble {
        let why = why.into();
        Trouble { status, why }
    }

    /// What the user has typed can't be meant.
    pub fn wrong(why: impl Into<String>) -> Trouble {
        Trouble::new(400, why)
    }

    pub fn not_there(why: impl Into<String>) -> Trouble {
        Trouble::new(404, why)
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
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
