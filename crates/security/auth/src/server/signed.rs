//! Validates signed tokens in the same way as Kafka's validator.

use std::sync::Arc;
use std::time::Duration;

use milena_base::Now;
use milena_config::NodeConfig;
use serde_json::{Map, Value};

use super::at_mechanism;
use super::tokens::{Token, TokenRejection, Validator};
use crate::jaas::Entry;
use crate::oauth::jwt::{self, Jwt};
use crate::oauth::settings::{Keys, flag, list, millis, number, text};
use crate::oauth::{IssuerKeys, Location, RefreshSchedule, Refresher, Transport};
use crate::{Groups, OAUTHBEARER, SaslConfigError};

const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ANY_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";
const ANY_AUDIENCE: &str = "sasl.oauthbearer.allow.unverified.audience";
const CLASS: &str = "sasl.oauthbearer.jwt.validator.class";
/// Kafka's validator classes that verify signatures.
const CLASSES: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];

/// The validator for signed tokens.
pub struct Signed {
    keys: Arc<IssuerKeys>,
    /// `None` accepts any issuer.
    issuer: Option<String>,
    /// A token must have one of these. An empty list accepts any audience.
    audiences: Vec<String>,
    skew_seconds: i64,
    subject: String,
    scope: String,
}

/// Whether the listener's configuration asks for signature verification.
pub fn is_configured(config: &NodeConfig, listener: &str) -> bool {
    let keys: Keys<'_> = &|key| at_mechanism(config, listener, OAUTHBEARER, key);
    keys(KEYS).is_some() || text(keys, CLASS).is_some_and(|class| class != CLASSES[0])
}

impl Signed {
    /// Accepting any issuer or any audience must be configured explicitly.
    pub fn from_config(
        config: &NodeConfig,
        listener: &str,
        entry: &Entry,
    ) -> Result<Signed, SaslConfigError> {
        let keys: Keys<'_> = &|key| at_mechanism(config, listener, OAUTHBEARER, key);
        if let Some(class) = text(keys, CLASS).filter(|class| !CLASSES.contains(&&**class)) {
            return Err(SaslConfigError::class(
                CLASS,
                &class,
                format!("use {}, which verifies signatures", CLASSES[0]),
            ));
        }
        let url = text(keys, KEYS).ok_or_else(|| {
            SaslConfigError::missing(
                KEYS,
                "it is the source of the keys that verify token signatures",
            )
        })?;
        let issuer = text(keys, ISSUER);
        if issuer.is_none() && !flag(keys, ANY_ISSUER)? {
            return Err(SaslConfigError::missing(
                ISSUER,
                format!("set it, or accept any issuer with {ANY_ISSUER}=true"),
            ));
        }
        let audiences = list(keys, AUDIENCE);
        if audiences.is_empty() && !flag(keys, ANY_AUDIENCE)? {
            return Err(SaslConfigError::missing(
                AUDIENCE,
                format!("set it, or accept any audience with {ANY_AUDIENCE}=true"),
            ));
        }
        if issuer.is_none() || audiences.is_empty() {
            tracing::warn!(
                listener,
                "OAUTHBEARER accepts tokens that were issued for other services: set {ISSUER} and {AUDIENCE}"
            );
        }
        let allowed = &config.system_properties().oauth_urls;
        let schedule = RefreshSchedule {
            refresh: millis(keys, "sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?
                .max(Duration::from_secs(1)),
            backoff: millis(keys, "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", 100)?,
            backoff_max: millis(
                keys,
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
                10_000,
            )?,
        };
        let transport = Transport::new(entry, config.system_properties());
        let location = Location::parse(KEYS, &url, allowed)?;
        let claim = |key, default: &str| text(keys, key).unwrap_or_else(|| default.to_owned());
        Ok(Signed {
            keys: Arc::new(IssuerKeys::new(
                listener, location, transport, allowed, schedule,
            )),
            issuer,
            audiences,
            skew_seconds: number(keys, "sasl.oauthbearer.clock.skew.seconds", 30)?,
            subject: claim("sasl.oauthbearer.sub.claim.name", "sub"),
            scope: claim("sasl.oauthbearer.scope.claim.name", "scope"),
        })
    }

    fn check_claims(&self, claims: &Map<String, Value>, now: Now) -> Result<Token, TokenRejection> {
        let now_seconds = now.wall.0.div_euclid(1000);
        let required_time = |name| {
            let time = jwt::seconds(claims, name).filter(|seconds| *seconds >= 0);
            time.ok_or_else(|| {
                TokenRejection::new(format!("the token's {name} claim is not a valid time"))
            })
        };
        let until = required_time("exp")?;
        let issued = required_time("iat")?;
        if now_seconds.saturating_sub(self.skew_seconds) >= until {
            return Err(TokenRejection::new("the token has expired"));
        }
        if until < issued {
            return Err(TokenRejection::new(
                "the token's exp claim is before its iat claim",
            ));
        }
        if claims.contains_key("nbf") {
            let not_before = required_time("nbf")?;
            if now_seconds.saturating_add(self.skew_seconds) < not_before || until < not_before {
                return Err(TokenRejection::new(
                    "the token is not valid yet (nbf claim)",
                ));
            }
        }
        let issuer = claims.get("iss").and_then(Value::as_str);
        if self.issuer.is_some() && issuer != self.issuer.as_deref() {
            let issuer = issuer.unwrap_or_default().escape_debug();
            return Err(TokenRejection::new(format!(
                "the token's issuer \"{issuer}\" does not match {ISSUER}"
            )));
        }
        if !self.audiences.is_empty() && !self.matches_audience(claims.get("aud")) {
            return Err(TokenRejection::new(format!(
                "the token's aud claim does not match {AUDIENCE}"
            )));
        }
        check_scopes(claims.get(&self.scope)).ok_or_else(|| {
            TokenRejection::new(format!(
                "the token's {} claim has an empty or duplicate scope",
                self.scope
            ))
        })?;
        let subject = claims.get(&self.subject).and_then(Value::as_str);
        let subject = subject.map(str::trim).filter(|subject| !subject.is_empty());
        Ok(Token {
            subject: subject
                .ok_or_else(|| {
                    TokenRejection::new(format!(
                        "the token's {} claim is missing or empty",
                        self.subject
                    ))
                })?
                .to_owned(),
            until_ms: until.saturating_mul(1000),
            groups: Groups::NONE,
        })
    }

    fn matches_audience(&self, audience: Option<&Value>) -> bool {
        let is_expected = |audience: &Value| {
            let audience = audience.as_str();
            audience
                .is_some_and(|audience| self.audiences.iter().any(|expected| expected == audience))
        };
        match audience {
            Some(Value::Array(all)) => all.iter().any(is_expected),
            Some(single) => is_expected(single),
            None => false,
        }
    }
}

/// No particular scope is required, but Kafka rejects empty and duplicate scopes.
fn check_scopes(claim: Option<&Value>) -> Option<()> {
    let scopes = match claim {
        Some(Value::Array(scopes)) => scopes.as_slice(),
        Some(text @ Value::String(_)) => std::slice::from_ref(text),
        _ => &[],
    };
    for (at, scope) in scopes.iter().enumerate() {
        let is_blank = scope.as_str()?.trim().is_empty();
        if is_blank || scopes[..at].contains(scope) {
            return None;
        }
    }
    Some(())
}

impl Validator for Signed {
    fn check(&self, token: &str, now: Now) -> Result<Token, TokenRejection> {
        let token = Jwt::parse(token.trim());
        let token =
            token.ok_or_else(|| TokenRejection::new("the token is not a JSON Web Token"))?;
        if token.header.contains_key("crit") {
            return Err(TokenRejection::new(
                "the token has an unsupported critical header",
            ));
        }
        let verified = self.keys.verify(&token, now.mono);
        verified.map_err(|error| TokenRejection::new(error.to_string()))?;
        let names = [
            "exp",
            "iat",
            "nbf",
            "iss",
            "aud",
            &self.subject,
            &self.scope,
        ];
        let claims = token.claims(&names);
        let claims =
            claims.ok_or_else(|| TokenRejection::new("the token's claims are malformed"))?;
        self.check_claims(&claims, now)
    }

    fn refresher(&self) -> Option<Arc<dyn Refresher>> {
        Some(self.keys.clone())
    }
}
