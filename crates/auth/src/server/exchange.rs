//! One login, message by message, whatever its mechanism.

use bytes::Bytes;
use milena_base::{Now, Timestamp};
use milena_image::Security;

use super::ServerLogins;
use crate::Principal;

/// What a mechanism decides with.
pub struct Known<'a> {
    pub logins: &'a ServerLogins,
    /// SCRAM users and delegation tokens.
    pub security: &'a Security,
    pub now: Now,
}

/// The server's side of a SASL mechanism.
pub trait Exchange: Send {
    /// Takes the client's next message.
    fn step(&mut self, message: &[u8], known: &Known<'_>) -> Result<Step, Failure>;
}

/// What follows a message.
pub enum Step {
    Send(Bytes),
    /// The same, and the login will fail for this reason. The client may leave before it does.
    Refusing(Bytes, String),
    /// The client is in; this is sent to it.
    Done(Bytes, Proven),
}

/// Who a client has proven to be.
pub struct Proven {
    pub principal: Principal,
    /// When the proof runs out.
    pub until: Option<Timestamp>,
}

/// Why a client is not let in.
#[derive(Debug)]
pub struct Failure {
    /// What the client is told, in Kafka's words. `None`: that its credentials are not valid.
    pub told: Option<String>,
    /// What is logged.
    pub reason: String,
}

impl Failure {
    /// The client is told no more than that its credentials are not valid: not whether the user is there.
    pub fn quiet(reason: impl Into<String>) -> Failure {
        Failure {
            told: None,
            reason: reason.into(),
        }
    }

    pub fn told(text: impl Into<String>) -> Failure {
        let text = text.into();
        Failure {
            told: Some(text.clone()),
            reason: text,
        }
    }
}

/// Kafka lets nobody act under another name.
pub fn check_authorization_id(asked: &str, name: &str) -> Result<(), Failure> {
    match asked.is_empty() || asked == name {
        true => Ok(()),
        false => Err(Failure::told(
            "Authentication failed: Client requested an authorization id that is different from username",
        )),
    }
}
