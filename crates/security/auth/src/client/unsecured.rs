//! Unsigned tokens, for testing. As in Kafka, their claims come from the options of the login module.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Map, Value, json};

use crate::jaas::{Entry, JaasError};

const LIFETIME_SECONDS: i64 = 3600;

/// The claims of an unsigned token, apart from its times.
pub struct Claims {
    claims: Map<String, Value>,
    lifetime_seconds: i64,
}

impl Claims {
    /// Reads the `unsecuredLogin…` options. Returns `None` if they contain no claim.
    pub fn from_entry(entry: &Entry) -> Result<Option<Claims>, JaasError> {
        let option = |name| entry.option(name).map(|value| value.reveal());
        let mut claims = Map::new();
        for (name, value) in entry.options_of("unsecuredLoginStringClaim_") {
            claims.insert(name.into(), value.reveal().into());
        }
        for (name, value) in entry.options_of("unsecuredLoginNumberClaim_") {
            let number: f64 = value
                .reveal()
                .parse()
                .map_err(|_| JaasError::InvalidOption {
                    option: format!("unsecuredLoginNumberClaim_{name}"),
                    expected: "a number",
                })?;
            claims.insert(name.into(), json!(number));
        }
        for (name, value) in entry.options_of("unsecuredLoginListClaim_") {
            claims.insert(name.into(), list(value.reveal()));
        }
        if claims.is_empty() {
            return Ok(None);
        }
        let principal = option("unsecuredLoginPrincipalClaimName").unwrap_or("sub");
        if !claims.contains_key(principal) {
            return Err(JaasError::MissingOption {
                module: entry.short_module().to_owned(),
                option: format!("unsecuredLoginStringClaim_{principal}"),
            });
        }
        let lifetime = option("unsecuredLoginLifetimeSeconds");
        let lifetime_seconds = lifetime.map_or(Ok(LIFETIME_SECONDS), str::parse);
        Ok(Some(Claims {
            claims,
            lifetime_seconds: lifetime_seconds.map_err(|_| JaasError::InvalidOption {
                option: "unsecuredLoginLifetimeSeconds".into(),
                expected: "an integer",
            })?,
        }))
    }

    /// Creates a token that is valid from now on.
    pub fn token(&self, now_ms: i64) -> String {
        let seconds = now_ms / 1000;
        let mut claims = self.claims.clone();
        claims.entry("iat").or_insert(seconds.into());
        let expires_at = seconds.saturating_add(self.lifetime_seconds);
        claims.entry("exp").or_insert(expires_at.into());
        let part = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
        format!("{}.{}.", part(json!({"alg": "none"})), part(claims.into()))
    }
}

/// The first character is the delimiter: `|a|b`.
fn list(text: &str) -> Value {
    let mut letters = text.chars();
    let Some(delimiter) = letters.next() else {
        return Value::Array(Vec::new());
    };
    letters.as_str().split(delimiter).collect()
}
