//! The assertion with which a client authenticates to an OAuth server (RFC 7523). It is signed here or read from a
//! file.

use std::path::PathBuf;

use milena_base::Now;
use serde_json::{Map, Value, json};

use super::location::read_text;
use super::settings::{Keys, flag, number, text};
use super::{OAuthError, Read, jwt};
use crate::nonces::Nonces;
use crate::{SaslConfigError, Secret};

pub const FILE: &str = "sasl.oauthbearer.assertion.file";
pub const ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";
const KEY: &str = "sasl.oauthbearer.assertion.private.key.file";
const TEMPLATE: &str = "sasl.oauthbearer.assertion.template.file";
const ALLOWED_FILES: &str = "org.apache.kafka.sasl.oauthbearer.allowed.files";
const ALGORITHM: &str = "sasl.oauthbearer.assertion.algorithm";

pub enum Assertion {
    File(PathBuf),
    Signed(Box<AssertionSettings>),
}

/// The settings for creating an assertion.
pub struct AssertionSettings {
    algorithm: String,
    key: PathBuf,
    passphrase: Option<Secret>,
    /// A JSON file with additional headers and claims.
    template: Option<PathBuf>,
    claims: Map<String, Value>,
    /// How long the assertion is valid after and before its creation.
    seconds: i64,
    seconds_before: i64,
    has_id: bool,
    ids: Nonces,
}

impl Assertion {
    /// All files must be listed in `org.apache.kafka.sasl.oauthbearer.allowed.files`.
    pub fn from_config(
        keys: Keys<'_>,
        allowed: &[PathBuf],
        random: [u8; 32],
    ) -> Result<Assertion, SaslConfigError> {
        let file = |key: &str| {
            let Some(path) = text(keys, key).map(PathBuf::from) else {
                return Ok(None);
            };
            if !allowed.contains(&path) {
                return Err(SaslConfigError::NotAllowed {
                    key: key.to_owned(),
                    value: path.display().to_string(),
                    property: ALLOWED_FILES,
                });
            }
            Ok(Some(path))
        };
        if let Some(path) = file(FILE)? {
            return Ok(Assertion::File(path));
        }
        let algorithm = text(keys, ALGORITHM).unwrap_or_else(|| "RS256".into());
        let algorithm = algorithm.to_ascii_uppercase();
        if !["RS256", "ES256"].contains(&&*algorithm) {
            return Err(SaslConfigError::invalid(
                ALGORITHM,
                &algorithm,
                "is neither RS256 nor ES256",
            ));
        }
        let mut claims = Map::new();
        for claim in ["aud", "iss", "sub"] {
            if let Some(value) = text(keys, &format!("sasl.oauthbearer.assertion.claim.{claim}")) {
                claims.insert(claim.into(), value.into());
            }
        }
        Ok(Assertion::Signed(Box::new(AssertionSettings {
            algorithm,
            key: file(KEY)?
                .ok_or_else(|| SaslConfigError::missing(KEY, "this key signs the assertion"))?,
            passphrase: text(keys, "sasl.oauthbearer.assertion.private.key.passphrase")
                .map(Secret::from),
            template: file(TEMPLATE)?,
            claims,
            seconds: number(keys, "sasl.oauthbearer.assertion.claim.exp.seconds", 300)?,
            seconds_before: number(keys, "sasl.oauthbearer.assertion.claim.nbf.seconds", 60)?,
            has_id: flag(keys, "sasl.oauthbearer.assertion.claim.jti.include")?,
            ids: Nonces::new(random),
        })))
    }

    /// Returns an assertion that is valid now.
    pub fn token(&self, now: Now, read: Read<'_>) -> Result<String, OAuthError> {
        match self {
            Assertion::File(path) => Ok(read_text(path, read)?.trim().to_owned()),
            Assertion::Signed(settings) => settings.token(now, read),
        }
    }
}

impl AssertionSettings {
    fn token(&self, now: Now, read: Read<'_>) -> Result<String, OAuthError> {
        let mut header = Map::new();
        let mut claims = self.claims.clone();
        if let Some(path) = &self.template {
            let template: Value = serde_json::from_str(&read_text(path, read)?)
                .map_err(|error| OAuthError::file(path, error))?;
            for (name, target) in [("header", &mut header), ("payload", &mut claims)] {
                let extra = template.get(name).and_then(Value::as_object);
                target.extend(extra.cloned().unwrap_or_default());
            }
        }
        header.insert("alg".into(), self.algorithm.as_str().into());
        header.insert("typ".into(), "JWT".into());
        let seconds = now.wall.0.div_euclid(1000);
        let times = json!({"iat": seconds, "exp": seconds + self.seconds, "nbf": seconds - self.seconds_before});
        claims.extend(times.as_object().cloned().unwrap_or_default());
        if self.has_id {
            claims.insert("jti".into(), self.ids.generate().into());
        }
        let part = |part: Map<String, Value>| jwt::encode(Value::from(part).to_string().as_bytes());
        let signed = format!("{}.{}", part(header), part(claims));
        let pem = read_text(&self.key, read)?;
        let passphrase = self.passphrase.as_ref().map(Secret::reveal);
        let signature = milena_tls::sign(&self.algorithm, &pem, passphrase, signed.as_bytes())
            .map_err(|error| OAuthError::file(&self.key, error))?;
        Ok(format!("{signed}.{}", jwt::encode(&signature)))
    }
}
