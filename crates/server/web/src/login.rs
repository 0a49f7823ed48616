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

    pub fn is(&self, guess: &str) -> bool {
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
        let shown = request.header("authorization").unwrap_or_default();
        if self.is_shown_by(shown) {
            return Ok(());
        }
        let challenge = format!("Basic realm=\"{realm}\", charset=\"UTF-8\"");
        let refused = Response::text(401, "This page requires a password or a token.");
        Err(refused.with("www-authenticate", &challenge))
    }

    fn is_shown_by(&self, authorization: &str) -> bool {
        let Some((scheme, shown)) = authorization.trim().split_once(' ') else {
            return false;
        };
        let shown = shown.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return self.secret.is(shown);
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return false;
        }
        let plain = STANDARD.decode(shown).ok();
        let plain = plain.and_then(|plain| String::from_utf8(plain).ok());
        let plain = plain.unwrap_or_default();
        let (user, password) = plain.split_once(':').unwrap_or_default();
        // Always compare both, so that timing does not reveal which one is wrong.
        let user_fits = self
            .user
            .as_deref()
            .is_none_or(|own| Secret::new(own).is(user));
        self.secret.is(password) & user_fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_or_token_is_checked() {
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        let login = Login::new(Some("prometheus"), "s:3");
        assert!(login.is_shown_by(&basic("prometheus:s:3")));
        assert!(login.is_shown_by("bearer s:3"));
        for wrong in [
            &basic("grafana:s:3"),
            &basic("prometheus:s"),
            &basic("x"),
            "Basic !",
            "Bearer",
            "s:3",
            "Digest s:3",
            "",
        ] {
            assert!(!login.is_shown_by(wrong), "{wrong}");
        }
        assert!(Login::new(None, "s").is_shown_by(&basic("anybody:s")));
        assert!(!format!("{login:?}").contains("s:3"));
    }
}
