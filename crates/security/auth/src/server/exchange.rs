//! The message exchange of one login, independent of the mechanism.

use bytes::Bytes;
use milena_base::{Now, Timestamp};
use milena_metadata::Security;

use super::ServerLogins;
use crate::Principal;

/// The inputs of a mechanism's decision.
pub struct ExchangeContext<'a> {
    pub logins: &'a ServerLogins,
    /// SCRAM users and delegation tokens.
    pub security: &'a Security,
    pub now: Now,
}

/// The server's side of a SASL mechanism.
pub trait Exchange: Send {
    /// Processes the client's next message.
    fn step(&mut self, message: &[u8], context: &ExchangeContext<'_>) -> Result<Step, Failure>;
}

/// The result of processing a message.
pub enum Step {
    Send(Bytes),
    /// Sends a message, after which the login will fail for this reason. The client may disconnect before that.
    Rejecting(Bytes, String),
    /// The client is authenticated. These bytes are the last message.
    Done(Bytes, Authenticated),
}

/// The identity that a client has proven.
pub struct Authenticated {
    pub principal: Principal,
    /// When the credential expires.
    pub expires_at: Option<Timestamp>,
}

/// Why a login failed.
#[derive(Debug)]
pub struct Failure {
    /// The message for the client, in Kafka's words. `None` means the generic message about invalid credentials.
    pub client_message: Option<String>,
    /// The reason for the log.
    pub reason: String,
}

impl Failure {
    /// The client learns only that its credentials are invalid, not whether the user exists.
    pub fn generic(reason: impl Into<String>) -> Failure {
        Failure {
            client_message: None,
            reason: reason.into(),
        }
    }

    pub fn with_message(text: impl Into<String>) -> Failure {
        let text = text.into();
        Failure {
            client_message: Some(text.clone()),
            reason: text,
        }
    }
}

/// Kafka does not allow a client to act as another user.
pub fn check_authorization_id(authorization_id: &str, name: &str) -> Result<(), Failure> {
    if authorization_id.is_empty() || authorization_id == name {
        Ok(())
    } else {
        Err(Failure::with_message(
            "Authentication failed: Client requested an authorization id that is different from username",
        ))
    }
}
