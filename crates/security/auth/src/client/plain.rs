//! The client's side of PLAIN (RFC 4616): the user name and password in one message.

use milena_base::Instant;
use milena_connection::{Login, LoginStep};

use crate::Secret;

pub struct PlainLogin {
    pub user: String,
    pub password: Secret,
}

impl Login for PlainLogin {
    fn mechanism(&self) -> &str {
        crate::PLAIN
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        Ok(match challenge {
            None => {
                let message = format!("\0{}\0{}", self.user, self.password.reveal());
                LoginStep::Send(message.into())
            }
            Some(_) => LoginStep::Done,
        })
    }
}
