//! The server's side of PLAIN. Each user is an option `user_NAME="password"` in the listener's JAAS line.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::exchange::{
    Authenticated, Exchange, ExchangeContext, Failure, Step, check_authorization_id,
};
use super::passwords::Fit;
use crate::jaas::Entry;
use crate::{Principal, Secret};

/// The passwords, by user name.
pub struct Users(BTreeMap<String, Secret>);

impl Users {
    pub fn from_entry(entry: &Entry) -> Users {
        let users = entry.options_of("user_");
        Users(
            users
                .map(|(name, password)| (name.to_owned(), password.clone()))
                .collect(),
        )
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn fit(&self, user: &str, password: &str) -> Fit {
        Fit::from_check(
            self.0
                .get(user)
                .map(|stored| stored.matches(password.as_bytes())),
        )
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
        let stored = self.0.0.get(name);
        if !stored.is_some_and(|stored| stored.matches(password.as_bytes())) {
            let reason = match stored {
                Some(_) => format!("wrong password for {name:?}"),
                None => format!("there is no user {name:?}"),
            };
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
