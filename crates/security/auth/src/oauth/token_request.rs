//! Requests a token from an OAuth server, with a client secret or an assertion. The forms are those of Kafka's clients.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_base::Now;
use milena_config::{SystemProperties, Url};
use serde_json::Value;

use super::assertion::{self, Assertion};
use super::json;
use super::settings::{Keys, flag, millis, text};
use super::{HttpRequest, HttpResponse, OAuthError, Read, Transport};
use crate::jaas::Entry;
use crate::{SaslConfigError, Secret};

const ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const CLIENT_ASSERTION: &str = "client_assertion_type=urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer&client_assertion=";
const JWT_BEARER: &str =
    "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=";

/// The settings from which each token request is built.
pub struct TokenRequest {
    url: Url,
    proof: Proof,
    scope: Option<String>,
    /// The sum of `sasl.login.connect.timeout.ms` and `sasl.login.read.timeout.ms`.
    timeout: Option<Duration>,
}

/// How the client authenticates to the server.
enum Proof {
    Secret(Credentials),
    Assertion(Assertion, Option<String>),
    /// The assertion itself is exchanged for a token.
    Grant(Assertion),
}

struct Credentials {
    id: String,
    secret: Secret,
    /// `sasl.oauthbearer.header.urlencode`.
    url_encodes: bool,
}

impl TokenRequest {
    /// With `is_jwt_bearer`, an assertion itself is exchanged for the token (RFC 7523, section 2.1).
    pub fn from_config(
        url: &Url,
        is_jwt_bearer: bool,
        keys: Keys<'_>,
        entry: &Entry,
        system: &SystemProperties,
        random: [u8; 32],
    ) -> Result<TokenRequest, SaslConfigError> {
        // Older configurations have these values in JAAS options.
        let value = |key: &str, option: &str| {
            text(keys, key).or_else(|| entry.text(option).map(str::to_owned))
        };
        let id = value(ID, "clientId");
        let secret = value(SECRET, "clientSecret");
        let uses_assertion = [assertion::FILE, assertion::ISSUER];
        let uses_assertion = uses_assertion.iter().any(|key| text(keys, key).is_some());
        let assertion = || Assertion::from_config(keys, &system.oauth_files, random);
        let proof = match (id, secret) {
            _ if is_jwt_bearer => Proof::Grant(assertion()?),
            (id, _) if uses_assertion => Proof::Assertion(assertion()?, id),
            (Some(id), Some(secret)) => Proof::Secret(Credentials {
                id,
                secret: secret.into(),
                url_encodes: flag(keys, "sasl.oauthbearer.header.urlencode")?,
            }),
            (id, _) => {
                let hint = format!(
                    "a token request needs a client id and secret, or {}",
                    assertion::FILE
                );
                return Err(SaslConfigError::missing(
                    if id.is_none() { ID } else { SECRET },
                    hint,
                ));
            }
        };
        let connect_timeout = millis(keys, "sasl.login.connect.timeout.ms", 0)?;
        let timeout = connect_timeout + millis(keys, "sasl.login.read.timeout.ms", 0)?;
        Ok(TokenRequest {
            url: url.clone(),
            proof,
            scope: value("sasl.oauthbearer.scope", "scope"),
            timeout: (!timeout.is_zero()).then_some(timeout),
        })
    }

    pub fn build(
        &self,
        transport: &Transport,
        now: Now,
        read: Read<'_>,
    ) -> Result<HttpRequest, OAuthError> {
        let scope = |url_encodes: bool| match &self.scope {
            Some(scope) if url_encodes => format!("&scope={}", form_encode(scope)),
            Some(scope) => format!("&scope={scope}"),
            None => String::new(),
        };
        let mut request = HttpRequest::new(&self.url, transport);
        let form = match &self.proof {
            Proof::Secret(credentials) => {
                let id = &credentials.id;
                let secret = credentials.secret.reveal();
                let pair = if credentials.url_encodes {
                    format!("{}:{}", form_encode(id), form_encode(secret))
                } else {
                    format!("{id}:{secret}")
                };
                request.authorization =
                    Some(format!("Basic {}", BASE64_STANDARD.encode(pair)).into());
                format!(
                    "grant_type=client_credentials{}",
                    scope(credentials.url_encodes)
                )
            }
            Proof::Assertion(assertion, id) => {
                let token = form_encode(&assertion.token(now, read)?);
                let id = id
                    .as_ref()
                    .map(|id| format!("&client_id={}", form_encode(id)));
                let id = id.unwrap_or_default();
                let scope = scope(true);
                format!("{CLIENT_ASSERTION}{token}&grant_type=client_credentials{id}{scope}")
            }
            Proof::Grant(assertion) => {
                let token = form_encode(&assertion.token(now, read)?);
                format!("{JWT_BEARER}{token}{}", scope(true))
            }
        };
        request.form = Some(form.into());
        request.timeout = self.timeout.unwrap_or(request.timeout);
        Ok(request)
    }
}

/// Encodes a form value. The result is the same as that of Java's `URLEncoder`.
fn form_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Extracts the token from a server's response.
pub fn extract_token(response: &HttpResponse) -> Result<String, OAuthError> {
    let names = ["access_token", "id_token", "error", "error_description"];
    let body = json::object(&response.body, &names).unwrap_or_default();
    let text = |name: &str| body.get(name).and_then(Value::as_str).map(str::trim);
    let status = response.status;
    if !matches!(status, 200 | 201) {
        let parts: Vec<&str> = ["error", "error_description"]
            .into_iter()
            .filter_map(text)
            .collect();
        let detail = if parts.is_empty() {
            String::new()
        } else {
            format!(" ({})", parts.join(", "))
        };
        return Err(OAuthError::Status { status, detail });
    }
    let mut tokens = ["access_token", "id_token"].into_iter().filter_map(text);
    let token = tokens.find(|token| !token.is_empty()).map(str::to_owned);
    token.ok_or(OAuthError::NoAccessToken)
}
