//! A password or token for a whole listener.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::{Request, Response};

/// A secret that is compared in constant time.
#[derive(Clone)]
pub struct Secret([u8; 32]);

impl Secret {
    pub fn new(text: &str) -> Secret {
        Secret(Sha256::digest(text).into())
    }

    pub fn matches(&self, guess: &str) -> bool {
        self.0.ct_eq(&Secret::new(guess).0).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Authenticates requests that present the secret with HTTP Basic or Bearer authorization.
#[derive(Clone, Debug)]
pub struct Login {
    user: Option<String>,
    secret: Secret,
}

impl Login {
    /// If `user` is `None`, any username is accepted.
    pub fn new(user: Option<&str>, secret: &str) -> Login {
        Login {
            user: user.map(str::to_owned),
            secret: Secret::new(secret),
        }
    }

    /// Checks the credentials, or returns a response that requests them. Browsers display `realm`.
    pub fn check(&self, request: &Request, realm: &str) -> Result<(), Response> {
        let credentials = request.header("authorization").unwrap_or_default();
        if self.accepts(credentials) {
            return Ok(());
        }
        let challenge = format!("Basic realm=\"{realm}\", charset=\"UTF-8\"");
        let rejection = Response::text(401, "This page requires a password or a token.");
        Err(rejection.with("www-authenticate", &challenge))
    }

    fn accepts(&self, authorization: &str) -> bool {
        let Some((scheme, credentials)) = authorization.trim().split_once(' ') else {
            return false;
        };
        let credentials = credentials.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return self.secret.matches(credentials);
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return false;
        }
        let plain = STANDARD.decode(credentials).ok();
        let plain = plain.and_then(|plain| String::from_utf8(plain).ok());
        let plain = plain.unwrap_or_default();
        let (user, password) = plain.split_once(':').unwrap_or_default();
        // Always compare both, so that timing does not reveal which one is wrong.
        let user_matches = self
            .user
            .as_deref()
            .is_none_or(|expected| Secret::new(expected).matches(user));
        self.secret.matches(password) & user_matches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_or_token_is_checked() {
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        let login = Login::new(Some("prometheus"), "s:3");
        assert!(login.accepts(&basic("prometheus:s:3")));
        assert!(login.accepts("bearer s:3"));
        for invalid in [
            &basic("grafana:s:3"),
            &basic("prometheus:s"),
            &basic("x"),
            "Basic !",
            "Bearer",
            "s:3",
            "Digest s:3",
            "",
        ] {
            assert!(!login.accepts(invalid), "{invalid}");
        }
        assert!(Login::new(None, "s").accepts(&basic("anybody:s")));
        assert!(!format!("{login:?}").contains("s:3"));
    }
}
