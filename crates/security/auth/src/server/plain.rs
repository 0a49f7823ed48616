//! The server's side of PLAIN. Each user is an option `user_NAME="password"` in the listener's JAAS line.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::ScramMechanism;

use super::exchange::{
    Authenticated, Exchange, ExchangeContext, Failure, Step, check_authorization_id,
};
use super::passwords::Fit;
use crate::Principal;
use crate::jaas::Entry;
use crate::secret::constant_time_eq;

/// The digests of the passwords, by user name. They all have one length, so the time of a comparison reveals neither a
/// password's length nor whether the user exists.
pub struct Users(BTreeMap<String, Vec<u8>>);

fn digest(password: &str) -> Vec<u8> {
    ScramMechanism::Sha256.hash(password.as_bytes())
}

impl Users {
    pub fn from_entry(entry: &Entry) -> Users {
        let users = entry.options_of("user_");
        Users(
            users
                .map(|(name, password)| (name.to_owned(), digest(password.reveal())))
                .collect(),
        )
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn fit(&self, user: &str, password: &str) -> Fit {
        let given = digest(password);
        let stored = self.0.get(user);
        let is_equal = constant_time_eq(stored.map_or(&[0; 32], Vec::as_slice), &given);
        Fit::from_check(stored.map(|_| is_equal))
    }
}

pub struct PlainExchange(pub std::sync::Arc<Users>);

impl Exchange for PlainExchange {
    fn step(&mut self, message: &[u8], _: &ExchangeContext<'_>) -> Result<Step, Failure> {
        let text = str::from_utf8(message)
            .map_err(|_| Failure::generic("the message is not valid UTF-8"))?;
        let parts: Vec<&str> = text.split('\0').collect();
        let [authorization_id, name, password] = parts[..] else {
            let count = parts.len();
            return Err(Failure::generic(format!(
                "the message has {count} parts instead of 3"
            )));
        };
        if name.is_empty() || password.is_empty() {
            return Err(Failure::generic("the message has no name or no password"));
        }
        let refusal = match self.0.fit(name, password) {
            Fit::Correct => None,
            Fit::WrongPassword => Some(format!("wrong password for {name:?}")),
            Fit::UnknownUser => Some(format!("there is no user {name:?}")),
        };
        if let Some(reason) = refusal {
            return Err(Failure {
                client_message: Some("Authentication failed: Invalid username or password".into()),
                reason,
            });
        }
        check_authorization_id(authorization_id, name)?;
        let principal = Principal::user(name);
        Ok(Step::Done(
            Bytes::new(),
            Authenticated {
                principal,
                expires_at: None,
            },
        ))
    }
}
