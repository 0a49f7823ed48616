//! The credentials of an HTTP client, and its login at a broker.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_auth::oauth::UserToken;
use milena_base::Timestamp;
use milena_client::{ClientConfig, Error, Target, now_millis};

use super::topic;

/// The content of an `Authorization` header.
pub enum Credentials {
    Password {
        user: String,
        password: String,
    },
    /// A JSON Web Token.
    Token(String),
}

impl Credentials {
    pub(super) fn parse(header: &str) -> Option<Credentials> {
        let (scheme, value) = header.trim().split_once(' ')?;
        let value = value.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return UserToken::parse(value).map(|_| Credentials::Token(value.into()));
        }
        let text = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
        let (user, password) = text.split_once(':')?;
        let is_valid = !user.is_empty() && !password.is_empty() && !text.contains(char::is_control);
        (scheme.eq_ignore_ascii_case("basic") && is_valid).then(|| Credentials::Password {
            user: user.into(),
            password: password.into(),
        })
    }

    pub fn to_header(&self) -> String {
        match self {
            Credentials::Password { user, password } => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
            Credentials::Token(token) => format!("Bearer {token}"),
        }
    }
}

/// A user that a broker has accepted.
pub struct Login {
    /// How the user's clients connect.
    pub config: ClientConfig,
    /// `None` if the user is anonymous.
    pub user: Option<String>,
    /// Set for a login with an OAuth token.
    pub expires_at: Option<Timestamp>,
}

impl Login {
    pub fn anonymous(config: ClientConfig) -> Login {
        Login {
            config,
            user: None,
            expires_at: None,
        }
    }

    /// Makes one attempt to connect. `token` is the one in `config`, if it has one.
    pub async fn verify(
        config: ClientConfig,
        user: Option<&str>,
        token: Option<&str>,
    ) -> Result<Login, Error> {
        let expires_at = token.and_then(|it| UserToken::parse(it)?.expires_at());
        let mut client = topic::client(config.clone());
        let connected = client.connection(Target::Any).await;
        // Within its tolerance for clock skew, a broker accepts an expired token, but then no request.
        if has_expired(expires_at) {
            return Err(Login::rejection("the token has expired"));
        }
        connected?;
        Ok(Login {
            config,
            user: user.map(str::to_owned),
            expires_at,
        })
    }

    /// The error for credentials that no broker would serve.
    pub fn rejection(reason: &str) -> Error {
        Error::Login {
            peer: "broker".into(),
            reason: reason.into(),
        }
    }
}

/// Whether a [`Login::expires_at`] has passed.
pub fn has_expired(expires_at: Option<Timestamp>) -> bool {
    expires_at.is_some_and(|time| time.0 <= now_millis())
}
