//! How and when this process requests its own tokens.

use std::assert_matches;
use std::io;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_auth::SaslConfigError::{self, InvalidValue, Missing, NotAllowed};
use milena_auth::oauth::{HttpResponse, NoToken, OAuthError, Refresher, TokenSource, TokenStatus};
use milena_base::{Now, Timestamp};
use milena_config::SystemProperties;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Value, json};

const MODULE: &str = "OAuthBearerLoginModule required";

fn source(keys: &[(&str, &str)]) -> Result<TokenSource, SaslConfigError> {
    source_with_jitter(keys, 0)
}

/// `jitter` scales the jitter.
fn source_with_jitter(keys: &[(&str, &str)], jitter: u8) -> Result<TokenSource, SaslConfigError> {
    let extra = [
        ("sasl.jaas.config", "OAuthBearerLoginModule required;"),
        (
            "sasl.oauthbearer.token.endpoint.url",
            "http://issuer:81/token",
        ),
    ];
    let get = |key: &str| {
        let found = keys.iter().chain(&extra).find(|(name, _)| *name == key);
        found.map(|(_, value)| (*value).to_owned())
    };
    let system = SystemProperties {
        oauth_urls: vec!["http://issuer:81/token".into(), "file:///token".into()],
        oauth_files: vec!["/key".into(), "/template".into()],
        ..SystemProperties::default()
    };
    TokenSource::new(&get, &system, [jitter; 32])
}

fn token(issued: i64, until: i64) -> String {
    let part = |part: Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    format!(
        "{}.{}.AAAA",
        part(json!({"alg": "RS256"})),
        part(json!({"iat": issued, "exp": until}))
    )
}

fn response(body: Value) -> Result<HttpResponse, OAuthError> {
    let body = body.to_string().into_bytes();
    Ok(HttpResponse { status: 200, body })
}

fn no_file(_: &Path) -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::NotFound.into())
}

/// The `Authorization` header and the body of the request.
fn request(source: &TokenSource, read: &dyn Fn(&Path) -> io::Result<Vec<u8>>) -> (String, String) {
    let request = source.begin(Now::from_millis(0, 1_000_000), read).unwrap();
    assert_eq!(request.url.as_str(), "http://issuer:81/token");
    assert!(request.allowed_redirects.is_empty());
    let authorization = request.authorization.map(|value| value.reveal().to_owned());
    (
        authorization.unwrap_or_default(),
        request.form.unwrap().reveal().to_owned(),
    )
}

// Sees: sasl.oauthbearer.client.credentials.client.id, sasl.oauthbearer.client.credentials.client.secret
// Sees: sasl.oauthbearer.jwt.retriever.class, sasl.oauthbearer.assertion.private.key.file
// Sees: sasl.oauthbearer.assertion.template.file, sasl.oauthbearer.assertion.algorithm
// Sees: sasl.oauthbearer.assertion.claim.iss
#[test]
fn a_token_is_requested_with_a_secret_or_an_assertion() {
    let line = format!("{MODULE} clientId=bob clientSecret=\"a b\" scope=\"x y\";");
    let by_options = source(&[("sasl.jaas.config", &line)]).unwrap();
    let (head, body) = request(&by_options, &no_file);
    assert_eq!(head, "Basic Ym9iOmEgYg==");
    assert_eq!(body, "grant_type=client_credentials&scope=x y");
    let secret = ("sasl.oauthbearer.client.credentials.client.secret", "a+b");
    let id = ("sasl.oauthbearer.client.credentials.client.id", "carol");
    let encoded = ("sasl.oauthbearer.header.urlencode", "true");
    let by_keys = source(&[("sasl.jaas.config", &line), secret, id, encoded]).unwrap();
    let (head, body) = request(&by_keys, &no_file);
    assert_eq!(head, "Basic Y2Fyb2w6YSUyQmI=");
    assert_eq!(body, "grant_type=client_credentials&scope=x+y");

    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let read = |path: &Path| match path.to_str() {
        Some("/key") => Ok(key.serialize_pem().into_bytes()),
        Some("/template") => {
            Ok(br#"{"header": {"kid": "k"}, "payload": {"team": "red"}}"#.to_vec())
        }
        _ => no_file(path),
    };
    let class = "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
    let assertion = [
        ("sasl.oauthbearer.jwt.retriever.class", class),
        ("sasl.oauthbearer.assertion.private.key.file", "/key"),
        ("sasl.oauthbearer.assertion.template.file", "/template"),
        ("sasl.oauthbearer.assertion.algorithm", "ES256"),
        ("sasl.oauthbearer.assertion.claim.iss", "dora"),
    ];
    let (_, body) = request(&source(&assertion).unwrap(), &read);
    let start = "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=";
    let parts: Vec<&str> = body.strip_prefix(start).unwrap().split('.').collect();
    let part = |at: usize| -> Value {
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(parts[at]).unwrap()).unwrap()
    };
    assert_eq!(part(0), json!({"alg": "ES256", "typ": "JWT", "kid": "k"}));
    let claims = json!({"iss": "dora", "team": "red", "iat": 1000, "exp": 1300, "nbf": 940});
    assert_eq!(part(1), claims);
}

#[test]
fn a_token_is_refreshed_before_it_expires() {
    let line = format!("{MODULE} clientId=bob clientSecret=b;");
    let source = source(&[("sasl.jaas.config", &line)]).unwrap();
    let mut now = Now::from_millis(0, 1_000_000);
    let mut advance = |seconds: u64| {
        now.mono += Duration::from_secs(seconds);
        now.wall = Timestamp(now.wall.0 + 1000 * seconds as i64);
        now
    };
    assert!(source.begin(advance(0), &no_file).is_some());
    source
        .token(advance(0).wall)
        .expect_err("there is none yet");
    source.end(
        response(json!({"access_token": token(1000, 4600)})),
        advance(0),
    );
    assert_eq!(source.status(advance(0)), TokenStatus::Ready);
    // 80 % of an hour.
    assert!(source.begin(advance(2879), &no_file).is_none());
    assert!(source.begin(advance(1), &no_file).is_some());
    source.end(
        Err(OAuthError::Transport("no connection".into())),
        advance(0),
    );
    assert_eq!(
        source.token(advance(0).wall).unwrap(),
        token(1000, 4600),
        "the old one still counts"
    );
    assert!(
        source.begin(advance(1), &no_file).is_some(),
        "it is tried again soon"
    );
    source.end(response(json!({"id_token": token(3881, 3941)})), advance(0));
    assert_eq!(source.token(advance(0).wall).unwrap(), token(3881, 3941));
    // A short one is renewed at 80 % of what is left.
    assert!(source.begin(advance(47), &no_file).is_none());
    assert!(source.begin(advance(1), &no_file).is_some());
    let refused = json!({"error": "invalid_client"}).to_string().into_bytes();
    source.end(
        Ok(HttpResponse {
            status: 401,
            body: refused,
        }),
        advance(0),
    );
    assert_eq!(source.status(advance(0)), TokenStatus::Ready);
    let failed = NoToken::Failed {
        location: "http://issuer:81/token".into(),
        cause: OAuthError::Status {
            status: 401,
            detail: " (invalid_client)".into(),
        },
    };
    assert_eq!(source.status(advance(12)), TokenStatus::Failed(failed));
}

const SECRET: (&str, &str) = (
    "sasl.jaas.config",
    "OAuthBearerLoginModule required clientId=bob clientSecret=b;",
);

/// How many milliseconds after `since` the next token is requested.
fn next_request(source: &TokenSource, since: u64, step: usize) -> u64 {
    let mut times = (since..since + 4_000_000).step_by(step);
    let at = |ms: u64| Now::from_millis(ms, 1_000_000 + ms as i64);
    let requested_at = times.find(|ms| source.begin(at(*ms), &no_file).is_some());
    requested_at.expect("it is asked for") - since
}

// Sees: sasl.login.refresh.window.factor, sasl.login.refresh.window.jitter, sasl.login.refresh.buffer.seconds
// Sees: sasl.login.refresh.min.period.seconds
#[test]
fn the_refresh_time_is_configurable() {
    for (key, value, seconds) in [
        ("sasl.login.refresh.window.factor", "0.5", 1980),
        ("sasl.login.refresh.window.jitter", "0.1", 3240),
        ("sasl.login.refresh.window.jitter", "0", 2880),
        ("sasl.login.refresh.buffer.seconds", "1000", 2600),
        ("sasl.login.refresh.min.period.seconds", "3100", 3100),
    ] {
        let source = source_with_jitter(&[SECRET, (key, value)], u8::MAX).unwrap();
        assert_eq!(next_request(&source, 0, 1000), 0);
        let token = response(json!({"access_token": token(1000, 4600)}));
        source.end(token, Now::from_millis(0, 1_000_000));
        assert_eq!(next_request(&source, 0, 1000), seconds * 1000, "{key}");
    }
}

// Sees: sasl.login.connect.timeout.ms, sasl.login.read.timeout.ms, sasl.login.retry.backoff.ms
// Sees: sasl.login.retry.backoff.max.ms
#[test]
fn the_timeout_and_backoff_are_configurable() {
    let source = source(&[
        SECRET,
        ("sasl.login.connect.timeout.ms", "700"),
        ("sasl.login.read.timeout.ms", "50"),
        ("sasl.login.retry.backoff.ms", "30"),
        ("sasl.login.retry.backoff.max.ms", "100"),
    ]);
    let source = source.unwrap();
    let request = source.begin(Now::default(), &no_file).unwrap();
    assert_eq!(request.timeout, Duration::from_millis(750));
    let mut now = 0;
    for pause in [30, 60, 100, 100] {
        source.end(
            Err(OAuthError::Transport("no connection".into())),
            Now::from_millis(now, 0),
        );
        assert_eq!(next_request(&source, now, 1), pause);
        now += pause;
    }
}

// Sees: sasl.oauthbearer.assertion.private.key.passphrase, sasl.oauthbearer.assertion.claim.aud
// Sees: sasl.oauthbearer.assertion.claim.sub, sasl.oauthbearer.assertion.claim.exp.seconds
// Sees: sasl.oauthbearer.assertion.claim.nbf.seconds, sasl.oauthbearer.assertion.claim.jti.include
#[test]
fn an_assertion_uses_the_configured_claims_and_passphrase() {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/tests/stores");
    let read = |_: &Path| std::fs::read(stores.join("server-encrypted-new.pem"));
    let class = "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
    let keys = [
        (
            "sasl.oauthbearer.assertion.private.key.passphrase",
            "secret\n",
        ),
        ("sasl.oauthbearer.jwt.retriever.class", class),
        ("sasl.oauthbearer.assertion.private.key.file", "/key"),
        ("sasl.oauthbearer.assertion.claim.aud", "issuer"),
        ("sasl.oauthbearer.assertion.claim.sub", "dora"),
        ("sasl.oauthbearer.assertion.claim.exp.seconds", "7"),
        ("sasl.oauthbearer.assertion.claim.nbf.seconds", "3"),
        ("sasl.oauthbearer.assertion.claim.jti.include", "true"),
    ];
    let (_, body) = request(&source(&keys).unwrap(), &read);
    let claims = BASE64_URL_SAFE_NO_PAD.decode(body.split('.').nth(1).unwrap());
    let mut claims: Value = serde_json::from_slice(&claims.unwrap()).unwrap();
    assert!(claims["jti"].take().is_string());
    let expected =
        json!({"aud": "issuer", "sub": "dora", "iat": 1000, "exp": 1007, "nbf": 997, "jti": null});
    assert_eq!(claims, expected);
    let without_passphrase = source(&keys[1..]).unwrap();
    assert!(without_passphrase.begin(Now::default(), &read).is_none());
}

// Sees: sasl.oauthbearer.token.endpoint.url
#[test]
fn a_token_can_be_read_from_a_file() {
    let address = ("sasl.oauthbearer.token.endpoint.url", "file:///token");
    let source = source(&[address]).unwrap();
    let read = |_: &Path| Ok(format!("{}\n", token(900, 2000)).into_bytes());
    let now = Now::from_millis(0, 1_000_000);
    assert!(source.begin(now, &read).is_none());
    assert_eq!(source.token(now.wall).unwrap(), token(900, 2000));
}

#[test]
fn errors_name_the_missing_or_disallowed_key() {
    let url = "sasl.oauthbearer.token.endpoint.url";
    let class = "sasl.oauthbearer.jwt.retriever.class";
    let file = "sasl.oauthbearer.assertion.file";
    let error = |key, value| source(&[(key, value)]).err().expect(value);
    assert_matches!(error(url, " "), Missing { key, .. } if key == url);
    for (key, value) in [
        (url, "http://other/token"),
        (url, "file:///other"),
        (file, "/other"),
    ] {
        assert_matches!(error(key, value), NotAllowed { key: named, .. } if named == key);
    }
    assert_matches!(error(class, "a.B"), InvalidValue { key, .. } if key == class);
    let id = "sasl.oauthbearer.client.credentials.client.id";
    assert_matches!(error("sasl.oauthbearer.scope", "x"), Missing { key, .. } if key == id);
}
