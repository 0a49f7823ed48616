//! The client's side of SCRAM: each side proves that it knows the password without sending it.

use std::sync::Arc;

use milena_base::{Instant, ScramMechanism, one_line};
use milena_connection::{Login, LoginStep};

use crate::nonces::Nonces;
use crate::scram::{self, NO_BINDING, TOKEN_AUTH};
use crate::secret::{Secret, constant_time_eq};

/// Limits the CPU time that a server can make the client spend.
const ITERATIONS_ACCEPTED_MAX: i32 = 1_000_000;

pub struct ScramLogin {
    mechanism: ScramMechanism,
    user: String,
    password: Secret,
    by_token: bool,
    nonces: Arc<Nonces>,
    state: State,
}

/// The last message that was sent.
enum State {
    Nothing,
    First { bare: String, nonce: String },
    Final { server_signature: Vec<u8> },
}

impl ScramLogin {
    pub fn new(
        mechanism: ScramMechanism,
        user: String,
        password: Secret,
        by_token: bool,
        nonces: Arc<Nonces>,
    ) -> ScramLogin {
        ScramLogin {
            mechanism,
            user,
            password,
            by_token,
            nonces,
            state: State::Nothing,
        }
    }

    fn begin(&mut self) -> String {
        let nonce = self.nonces.generate();
        let mut bare = format!("n={},r={nonce}", scram::escape(&self.user));
        if self.by_token {
            bare += &format!(",{TOKEN_AUTH}=true");
        }
        let message = format!("{NO_BINDING}{bare}");
        self.state = State::First { bare, nonce };
        message
    }

    /// Responds to the server's first message with the client's proof.
    fn prove(&mut self, bare: &str, nonce: &str, message: &str) -> Result<String, String> {
        let unreadable = || "the server's first SCRAM message is malformed".to_owned();
        let attributes = scram::attributes(message).ok_or_else(unreadable)?;
        let value = |index, name| scram::value(&attributes, index, name).ok_or_else(unreadable);
        let server_nonce = value(0, "r")?;
        if !server_nonce.starts_with(nonce) || server_nonce.len() == nonce.len() {
            return Err("the server's nonce does not extend the client's".into());
        }
        let salt = scram::decode(value(1, "s")?).ok_or_else(unreadable)?;
        let iterations = value(2, "i")?.parse().map_err(|_| unreadable())?;
        if !(ScramMechanism::ITERATIONS_MIN..=ITERATIONS_ACCEPTED_MAX).contains(&iterations) {
            let min = ScramMechanism::ITERATIONS_MIN;
            return Err(format!(
                "the server requests {iterations} iterations, but only {min} to {ITERATIONS_ACCEPTED_MAX} are accepted"
            ));
        }
        let mechanism = self.mechanism;
        let password = self.password.reveal().as_bytes();
        let salted = mechanism.salted_password(password, &salt, iterations);
        let without_proof = format!(
            "c={},r={server_nonce}",
            scram::encode(NO_BINDING.as_bytes())
        );
        let auth_message = format!("{bare},{message},{without_proof}");
        let sign = |key: &[u8]| mechanism.hmac(key, &[auth_message.as_bytes()]);
        let signature = sign(&mechanism.stored_key(&salted));
        let proof = scram::xor(&mechanism.client_key(&salted), &signature);
        let server_signature = sign(&mechanism.server_key(&salted));
        self.state = State::Final { server_signature };
        Ok(format!("{without_proof},p={}", scram::encode(&proof)))
    }
}

/// Verifies that the server also knows the password.
fn check(message: &str, server_signature: &[u8]) -> Result<(), String> {
    if let Some(reason) = message.strip_prefix("e=") {
        return Err(format!(
            "the server rejected the login: {}",
            one_line(reason)
        ));
    }
    let value = message.strip_prefix("v=").and_then(scram::decode);
    if value.is_some_and(|value| constant_time_eq(&value, server_signature)) {
        Ok(())
    } else {
        Err("the server failed to prove that it knows the password".into())
    }
}

impl Login for ScramLogin {
    fn mechanism(&self) -> &str {
        self.mechanism.name()
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        let Some(challenge) = challenge else {
            return Ok(LoginStep::Send(self.begin().into()));
        };
        let message = str::from_utf8(challenge);
        let message =
            message.map_err(|_| "the server's SCRAM message is not valid UTF-8".to_owned())?;
        match std::mem::replace(&mut self.state, State::Nothing) {
            State::First { bare, nonce } => {
                let proof = self.prove(&bare, &nonce, message)?;
                Ok(LoginStep::Send(proof.into()))
            }
            State::Final { server_signature } => {
                check(message, &server_signature)?;
                Ok(LoginStep::Done)
            }
            State::Nothing => Err("it sent an unexpected SCRAM message".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677() {
        let nonces = Arc::new(Nonces::new([0; 32]));
        let password = Secret::from("pencil".to_owned());
        let user = "user".to_owned();
        let mut login = ScramLogin::new(ScramMechanism::Sha256, user, password, false, nonces);
        let nonce = "rOprNGfwEbeRWgbNEkqO".to_owned();
        let bare = format!("n=user,r={nonce}");
        let mut step = |state: Option<State>, challenge: &str| {
            login.state = state.unwrap_or(State::Nothing);
            login.step(Some(challenge.as_bytes()), Instant::ZERO)
        };
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let first = State::First { bare, nonce };
        let Ok(LoginStep::Send(proof)) = step(Some(first), challenge) else {
            panic!("there is a proof");
        };
        let expected = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(proof, expected);
        let State::Final { server_signature } = std::mem::replace(&mut login.state, State::Nothing)
        else {
            panic!("the server's proof is awaited");
        };
        check(
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
            &server_signature,
        )
        .unwrap();
        check(
            "v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
            &server_signature,
        )
        .unwrap_err();
    }
}
