//! The server's side of SCRAM. The users are stored in the metadata, as are delegation tokens, which also use SCRAM.
//!
//! An unknown name gets a challenge too, and fails at the proof, like a wrong password. One login thus does not reveal
//! which users exist. The salt is derived from no stored credential, because that would allow an offline attack on it.

use milena_base::{ScramMechanism, Timestamp};
use milena_protocol::Str;

use super::exchange::{
    Authenticated, Exchange, ExchangeContext, Failure, Step, check_authorization_id,
};
use crate::Principal;
use crate::scram::{self, TOKEN_AUTH};
use crate::secret::constant_time_eq;

pub struct ScramExchange {
    mechanism: ScramMechanism,
    sent: Option<First>,
}

/// The server's first message, and the state that is needed to verify the response.
struct First {
    client_bare: String,
    message: String,
    client_nonce: String,
    nonce: String,
    /// The failure is withheld until the client has sent its proof.
    credential: Result<Credential, Failure>,
}

impl First {
    /// librdkafka before 2.6.1 repeats its own nonce before the combined one. The proof covers the server's either way.
    fn is_repeated_by(&self, nonce: &str) -> bool {
        nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce)
    }
}

/// What the server stores for a user instead of the password.
struct Credential {
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
    iterations: i32,
    principal: Principal,
    until: Option<Timestamp>,
}

/// An exchange keeps several copies of the client's first message, for which a stranger needs only a user's name.
const FIRST_MESSAGE_BYTES_MAX: usize = 4096;

/// The client's first message.
struct ClientFirst<'a> {
    authorization_id: &'a str,
    bare: &'a str,
    name: String,
    nonce: &'a str,
    by_token: bool,
}

impl<'a> ClientFirst<'a> {
    /// Returns `None` if the message is malformed.
    fn parse(message: &'a str) -> Option<ClientFirst<'a>> {
        let (authorization_id, bare) = message.strip_prefix("n,")?.split_once(',')?;
        let authorization_id = match authorization_id {
            "" => "",
            id => id.strip_prefix("a=")?,
        };
        let attributes = scram::attributes(bare)?;
        // The RFC reserves an extension before the name, but no client uses it.
        let name = scram::value(&attributes, 0, "n").filter(|name| !name.is_empty())?;
        let nonce = scram::value(&attributes, 1, "r")?;
        let is_nonce = !nonce.is_empty() && nonce.bytes().all(|b| b.is_ascii_graphic());
        let extensions = attributes.get(2..).unwrap_or_default();
        let is_token = |(name, value): &(&str, &str)| {
            *name == TOKEN_AUTH && value.eq_ignore_ascii_case("true")
        };
        is_nonce.then_some(ClientFirst {
            authorization_id,
            bare,
            name: scram::unescape(name)?,
            nonce,
            by_token: extensions.iter().any(is_token),
        })
    }
}

impl ScramExchange {
    pub fn new(mechanism: ScramMechanism) -> ScramExchange {
        ScramExchange {
            mechanism,
            sent: None,
        }
    }

    fn challenge(&self, message: &str, context: &ExchangeContext<'_>) -> Result<First, Failure> {
        if message.len() > FIRST_MESSAGE_BYTES_MAX {
            return Err(Failure::generic("the client's first message is too long"));
        }
        let first = ClientFirst::parse(message);
        let first =
            first.ok_or_else(|| Failure::generic("the client's first message is malformed"))?;
        let credential = if first.by_token {
            self.token_credential(&first.name, context)
        } else {
            self.user_credential(&first.name, context)
        };
        check_authorization_id(first.authorization_id, &first.name)?;
        let nonces = &context.logins.nonces;
        let nonce = format!("{}{}", first.nonce, nonces.generate());
        let (salt, iterations) = match &credential {
            Ok(credential) => (scram::encode(&credential.salt), credential.iterations),
            Err(_) => {
                // A token has a new salt in each login, and a user always the same.
                let salt = if first.by_token {
                    nonces.generate()
                } else {
                    nonces.decoy_salt(self.mechanism, &first.name)
                };
                (
                    scram::encode(salt.as_bytes()),
                    ScramMechanism::ITERATIONS_MIN,
                )
            }
        };
        Ok(First {
            client_bare: first.bare.to_owned(),
            message: format!("r={nonce},s={salt},i={iterations}"),
            client_nonce: first.nonce.to_owned(),
            nonce,
            credential,
        })
    }

    fn user_credential(
        &self,
        name: &str,
        context: &ExchangeContext<'_>,
    ) -> Result<Credential, Failure> {
        let key = (self.mechanism.id(), Str::copy(name));
        let missing = || Failure::generic(format!("there is no user {name:?} for this mechanism"));
        let record = context.security.scram.get(&key).ok_or_else(missing)?;
        Ok(Credential {
            salt: record.salt.to_vec(),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
            iterations: record.iterations,
            principal: Principal::user(name),
            until: None,
        })
    }

    /// A token's password is derived from its id and the secret that all nodes share. An expired token is rejected even
    /// if it has not been removed yet.
    fn token_credential(
        &self,
        id: &str,
        context: &ExchangeContext<'_>,
    ) -> Result<Credential, Failure> {
        let missing = || Failure::generic(format!("there is no delegation token {id:?}"));
        let secret = context.logins.token_secret.as_ref().ok_or_else(missing)?;
        let token = context.security.tokens.get(id).ok_or_else(missing)?;
        let until = Timestamp(token.expiration_timestamp);
        if until <= context.now.wall {
            return Err(Failure::generic(format!(
                "the delegation token {id:?} has expired"
            )));
        }
        let mut principal = Principal::parse(&token.owner).ok_or_else(missing)?;
        principal.by_token = true;
        let password = scram::encode(&secret.hmac(id));
        let salt = context.logins.nonces.generate().into_bytes();
        let mechanism = self.mechanism;
        let iterations = ScramMechanism::ITERATIONS_MIN;
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        Ok(Credential {
            stored_key: mechanism.stored_key(&salted),
            server_key: mechanism.server_key(&salted),
            salt,
            iterations,
            principal,
            until: Some(until),
        })
    }

    /// Verifies the client's proof and returns the server's.
    fn prove(&self, first: First, message: &str) -> Result<Step, Failure> {
        let unreadable = || Failure::generic("the client's final message is malformed");
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or_else(unreadable)?;
        let attributes = scram::attributes(without_proof).ok_or_else(unreadable)?;
        let proof = scram::decode(proof).ok_or_else(unreadable)?;
        scram::value(&attributes, 0, "c").ok_or_else(unreadable)?;
        if !scram::value(&attributes, 1, "r").is_some_and(|nonce| first.is_repeated_by(nonce)) {
            return Err(Failure::generic(
                "the client's final message does not repeat the server's nonce",
            ));
        }
        let credential = first.credential?;
        let auth_message = format!("{},{},{without_proof}", first.client_bare, first.message);
        let sign = |key: &[u8]| self.mechanism.hmac(key, &[auth_message.as_bytes()]);
        if proof.len() != credential.stored_key.len() {
            return Err(unreadable());
        }
        let client_key = scram::xor(&proof, &sign(&credential.stored_key));
        if !constant_time_eq(&self.mechanism.hash(&client_key), &credential.stored_key) {
            let name = &credential.principal;
            return Err(Failure::generic(format!(
                "wrong password for {:?}",
                name.as_str()
            )));
        }
        let signature = scram::encode(&sign(&credential.server_key));
        let identity = Authenticated {
            principal: credential.principal,
            expires_at: credential.until,
        };
        Ok(Step::Done(format!("v={signature}").into(), identity))
    }
}

impl Exchange for ScramExchange {
    fn step(&mut self, message: &[u8], context: &ExchangeContext<'_>) -> Result<Step, Failure> {
        let ascii = message.is_ascii().then(|| str::from_utf8(message).ok());
        let message = ascii
            .flatten()
            .ok_or_else(|| Failure::generic("the client's message is not ASCII"))?;
        if let Some(first) = self.sent.take() {
            return self.prove(first, message);
        }
        let first = self.challenge(message, context)?;
        let response = first.message.clone().into();
        self.sent = Some(first);
        Ok(Step::Send(response))
    }
}
