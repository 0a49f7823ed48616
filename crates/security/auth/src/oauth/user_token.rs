//! A token with which a user logs in at the console or the schema registry.

use milena_base::Timestamp;

use super::jwt::{self, Jwt};

/// Nothing in it can be trusted until a broker has accepted it.
pub struct UserToken<'a>(Jwt<'a>);

impl UserToken<'_> {
    /// Returns `None` if the text is not a JSON Web Token.
    pub fn parse(text: &str) -> Option<UserToken<'_>> {
        // Other characters could end the token early in the SASL message, so that the broker would read another one.
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte);
        Jwt::parse(text)
            .filter(|_| text.bytes().all(is_legal))
            .map(UserToken)
    }

    /// Any client can create a token without a signature. A listener that accepts those rejects all others.
    pub fn has_signature(&self) -> bool {
        !self.0.signature.is_empty()
    }

    pub fn expires_at(&self) -> Option<Timestamp> {
        let seconds = jwt::seconds(&self.0.claims(&["exp"])?, "exp")?;
        Some(Timestamp(seconds.saturating_mul(1000)))
    }

    pub fn text_claim(&self, name: &str) -> Option<String> {
        Some(
            self.0
                .claims(&[name])?
                .get(name)?
                .as_str()?
                .trim()
                .to_owned(),
        )
    }
}
