//! The server's side of OAUTHBEARER. Rejecting a token takes two messages (RFC 7628): the reason as JSON, and the
//! failure once the client has acknowledged it.

use std::sync::Arc;

use bytes::Bytes;
use milena_base::Timestamp;
use serde_json::Value;

use super::exchange::{Authenticated, Exchange, ExchangeContext, Failure, Step};
use super::tokens::{TokenRejection, Validator};
use crate::{Principal, bearer};

pub struct BearerExchange {
    pub validator: Arc<dyn Validator>,
    /// The error that was sent to the client, and the reason for the log.
    pub rejection: Option<(String, String)>,
}

impl Exchange for BearerExchange {
    fn step(&mut self, message: &[u8], context: &ExchangeContext<'_>) -> Result<Step, Failure> {
        if let Some((error_json, reason)) = self.rejection.take() {
            return Err(Failure {
                client_message: (message == [bearer::END]).then_some(error_json),
                reason,
            });
        }
        let unreadable = || Failure::generic("the client's message is malformed");
        let message = bearer::Message::parse(message).ok_or_else(unreadable)?;
        let token = match self.validator.check(message.token, context.now) {
            Ok(token) => token,
            Err(TokenRejection { scope, reason }) => {
                let error_json = match scope {
                    Some(scope) => format!(
                        r#"{{"status":"insufficient_scope", "scope":{}}}"#,
                        Value::from(scope)
                    ),
                    None => r#"{"status":"invalid_token"}"#.into(),
                };
                self.rejection = Some((error_json.clone(), reason.clone()));
                return Ok(Step::Rejecting(error_json.into(), reason));
            }
        };
        let authorization_id = message.authorization_id;
        let name = &token.subject;
        if !authorization_id.is_empty() && authorization_id != *name {
            return Err(Failure::with_message(format!(
                "Authentication failed: Client requested an authorization id ({authorization_id}) that is different from the \
                 token's principal name ({name})"
            )));
        }
        let mut principal = Principal::user(name);
        principal.groups = token.groups;
        let identity = Authenticated {
            principal,
            expires_at: Some(Timestamp(token.until_ms)),
        };
        Ok(Step::Done(Bytes::new(), identity))
    }
}
