//! Tokens that an issuer has signed, checked as Kafka's own validator does.

use std::sync::Arc;
use std::time::Duration;

use milena_base::Now;
use milena_config::NodeConfig;
use serde_json::{Map, Value};

use super::at_mechanism;
use super::tokens::{Refused, Token, Validator};
use crate::OAUTHBEARER;
use crate::jaas::Entry;
use crate::oauth::jwt::{self, Jwt};
use crate::oauth::settings::{Keys, flag, list, millis, number, text};
use crate::oauth::{Errand, IssuerKeys, Looks, Place};

const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ANY_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";
const ANY_AUDIENCE: &str = "sasl.oauthbearer.allow.unverified.audience";
const CLASS: &str = "sasl.oauthbearer.jwt.validator.class";
/// Kafka's classes that look at the signature.
const CLASSES: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];

/// See the module's words.
pub struct Signed {
    keys: Arc<IssuerKeys>,
    /// `None`: any.
    issuer: Option<String>,
    /// One of them is enough; none: any.
    audiences: Vec<String>,
    skew_seconds: i64,
    subject: String,
    scope: String,
}

/// Whether somebody wants signatures to be checked on a listener.
pub fn is_wanted(config: &NodeConfig, listener: &str) -> bool {
    let keys: Keys<'_> = &|key| at_mechanism(config, listener, OAUTHBEARER, key);
    keys(KEYS).is_some() || text(keys, CLASS).is_some_and(|class| class != CLASSES[0])
}

impl Signed {
    /// Whoever would let in the tokens of any issuer, or those for anybody, has to say so.
    pub fn of(config: &NodeConfig, listener: &str, entry: &Entry) -> Result<Signed, String> {
        let keys: Keys<'_> = &|key| at_mechanism(config, listener, OAUTHBEARER, key);
        if let Some(class) = text(keys, CLASS).filter(|class| !CLASSES.contains(&&**class)) {
            return Err(format!(
                "{CLASS}={class} can't be used here: {} checks signatures",
                CLASSES[0]
            ));
        }
        let url = text(keys, KEYS).ok_or_else(|| {
            format!(
                "{KEYS} is not set: it names the keys by which signatures of tokens are checked"
            )
        })?;
        let issuer = text(keys, ISSUER);
        if issuer.is_none() && !flag(keys, ANY_ISSUER)? {
            return Err(format!(
                "{ISSUER} is not set: name who makes the tokens, or take any with {ANY_ISSUER}=true"
            ));
        }
        let audiences = list(keys, AUDIENCE);
        if audiences.is_empty() && !flag(keys, ANY_AUDIENCE)? {
            return Err(format!(
                "{AUDIENCE} is not set: name what tokens for this cluster have as aud, or take any with {ANY_AUDIENCE}=true"
            ));
        }
        if issuer.is_none() || audiences.is_empty() {
            tracing::warn!(
                listener,
                "OAUTHBEARER takes tokens that were made for others: set {ISSUER} and {AUDIENCE}"
            );
        }
        let allowed = &config.system_properties().oauth_urls;
        let looks = Looks {
            refresh: millis(keys, "sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?
                .max(Duration::from_secs(1)),
            backoff: millis(keys, "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", 100)?,
            backoff_max: millis(
                keys,
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
                10_000,
            )?,
        };
        let place = Place::of(KEYS, &url, allowed)?;
        let (tls, claim) = (entry.tls_options(), |key, default: &str| {
            text(keys, key).unwrap_or_else(|| default.to_owned())
        });
        Ok(Signed {
            keys: Arc::new(IssuerKeys::new(listener, place, tls, allowed, looks)),
            issuer,
            audiences,
            skew_seconds: number(keys, "sasl.oauthbearer.clock.skew.seconds", 30)?,
            subject: claim("sasl.oauthbearer.sub.claim.name", "sub"),
            scope: claim("sasl.oauthbearer.scope.claim.name", "scope"),
        })
    }

    fn check_claims(&self, claims: &Map<String, Value>, now: Now) -> Result<Token, String> {
        let now_seconds = now.wall.0.div_euclid(1000);
        let needed = |name| {
            let time = jwt::seconds(claims, name).filter(|seconds| *seconds >= 0);
            time.ok_or_else(|| format!("its claim {name} is no time"))
        };
        let (until, issued) = (needed("exp")?, needed("iat")?);
        if now_seconds.saturating_sub(self.skew_seconds) >= until {
            return Err("it has expired".into());
        }
        if until < issued {
            return Err("its claim exp is before iat".into());
        }
        if claims.contains_key("nbf") {
            let begins = needed("nbf")?;
            if now_seconds.saturating_add(self.skew_seconds) < begins || until < begins {
                return Err("its claim nbf is too late".into());
            }
        }
        let issuer = claims.get("iss").and_then(Value::as_str);
        if self.issuer.is_some() && issuer != self.issuer.as_deref() {
            let issuer = issuer.unwrap_or_default().escape_debug();
            return Err(format!(
                "its issuer is \"{issuer}\", and not the one of {ISSUER}"
            ));
        }
        if !self.audiences.is_empty() && !self.is_for_us(claims.get("aud")) {
            return Err(format!("its claim aud has nothing of {AUDIENCE}"));
        }
        check_scopes(claims.get(&self.scope))
            .ok_or_else(|| format!("its claim {} has an empty scope, or one twice", self.scope))?;
        let subject = claims.get(&self.subject).and_then(Value::as_str);
        let subject = subject.map(str::trim).filter(|subject| !subject.is_empty());
        Ok(Token {
            subject: subject
                .ok_or_else(|| format!("its claim {} is no text", self.subject))?
                .to_owned(),
            until_ms: until.saturating_mul(1000),
        })
    }

    fn is_for_us(&self, audience: Option<&Value>) -> bool {
        let is_ours = |audience: &Value| {
            let audience = audience.as_str();
            audience.is_some_and(|audience| self.audiences.iter().any(|ours| ours == audience))
        };
        match audience {
            Some(Value::Array(all)) => all.iter().any(is_ours),
            Some(one) => is_ours(one),
            None => false,
        }
    }
}

/// Nobody asks for a scope, but Kafka wants each to be there and to be there once.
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
    fn check(&self, token: &str, now: Now) -> Result<Token, Refused> {
        let token = Jwt::parse(token.trim());
        let token = token.ok_or_else(|| Refused::new("it is no JSON Web Token"))?;
        if token.header.contains_key("crit") {
            return Err(Refused::new(
                "it has a header that has to be understood, and is not",
            ));
        }
        self.keys.check(&token, now.mono).map_err(Refused::new)?;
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
        let claims = claims.ok_or_else(|| Refused::new("its claims can't be read"))?;
        self.check_claims(&claims, now).map_err(Refused::new)
    }

    fn errand(&self) -> Option<Arc<dyn Errand>> {
        Some(self.keys.clone())
    }
}
