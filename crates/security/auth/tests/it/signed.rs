//! Signed tokens: which ones are accepted, and when the issuer's keys are fetched.

use std::assert_matches;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_auth::oauth::{HttpRequest, HttpResponse, OAuthError, Refresher};
use milena_auth::{AuthResult, SaslConfigError, ServerLogins, Session};
use milena_base::Now;
use milena_config::{NodeConfig, Properties, SystemProperties};
use milena_metadata::Security;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use serde_json::{Value, json};

use crate::host::{PEER, SERVER};
use crate::kerberos::realm;

const URL: &str = "https://issuer/keys";
const CHECKS: &str = "
sasl.enabled.mechanisms=OAUTHBEARER
sasl.mechanism.inter.broker.protocol=OAUTHBEARER
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
";
const KNOWN: &str = "
sasl.oauthbearer.jwks.endpoint.url=https://issuer/keys
sasl.oauthbearer.expected.issuer=https://issuer
sasl.oauthbearer.expected.audience=kafka,other
";

fn logins(extra: &str) -> Result<ServerLogins, SaslConfigError> {
    let properties = Properties::parse(format!("{SERVER}{CHECKS}{extra}").as_bytes()).unwrap();
    let (config, _) = NodeConfig::from_properties(&properties).unwrap();
    let system = SystemProperties {
        oauth_urls: vec![URL.into(), "file:///keys".into()],
        ..SystemProperties::default()
    };
    ServerLogins::new(
        &config.with_system_properties(system),
        "SASL_PLAINTEXT",
        [1; 32],
        &realm(),
    )
}

/// Signs tokens.
struct Issuer(KeyPair);

impl Issuer {
    fn new() -> Issuer {
        Issuer(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap())
    }

    fn keys(&self, id: &str) -> Vec<u8> {
        let (_point_format, coordinates) = self.0.der_bytes().split_first().unwrap();
        let (x, y) = coordinates.split_at(coordinates.len() / 2);
        let [x, y] = [x, y].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
        let key = json!({"kty": "EC", "crv": "P-256", "kid": id, "use": "sig", "x": x, "y": y});
        let shared = json!({"kty": "oct", "kid": "shared", "k": "c2VjcmV0"});
        json!({"keys": [shared, key]}).to_string().into_bytes()
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let part = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let pem = self.0.serialize_pem();
        let signature = milena_tls::sign("ES256", &pem, None, signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }
}

fn log_in(logins: &Arc<ServerLogins>, token: &str, now: Now) -> Result<String, String> {
    let session = Session::with_login(logins.clone(), PEER);
    session.handshake("OAUTHBEARER", 1, now.mono);
    let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
    match session.authenticate(message.as_bytes(), &Security::default(), now) {
        AuthResult::Next(message, ms) if message.is_empty() => {
            Ok(format!("{}, {ms} ms", session.principal()))
        }
        other => Err(format!("{other:?}")),
    }
}

fn no_file(_: &Path) -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::NotFound.into())
}

fn begin(refresher: &dyn Refresher, now: Now) -> Option<HttpRequest> {
    refresher.begin(now, &no_file)
}

fn respond(refresher: &dyn Refresher, body: Vec<u8>, now: Now) {
    refresher.end(Ok(HttpResponse { status: 200, body }), now);
}

// Sees: sasl.oauthbearer.expected.issuer, sasl.oauthbearer.expected.audience
#[test]
fn only_the_issuers_tokens_for_this_cluster_are_accepted() {
    let (issuer, other_issuer) = (Issuer::new(), Issuer::new());
    let logins = Arc::new(logins(KNOWN).unwrap());
    let now = Now::from_millis(0, 1_000_000);
    let header = json!({"alg": "ES256", "kid": "k1"});
    let good = json!({"sub": "alice", "iss": "https://issuer", "aud": ["x", "kafka"], "iat": 900, "exp": 1060});
    let token = issuer.sign(&header, &good);
    log_in(&logins, &token, now).expect_err("there are no keys yet");
    let refresher = logins.refreshers().next().unwrap();
    begin(&*refresher, now).expect("the keys are asked for at once");
    respond(&*refresher, issuer.keys("k1"), now);
    assert_eq!(
        log_in(&logins, &token, now).unwrap(),
        "User:alice, 60000 ms"
    );
    let with = |name: &str, value: Value| {
        let mut claims = good.clone();
        claims[name] = value;
        issuer.sign(&header, &claims)
    };
    log_in(&logins, &with("exp", 971.into()), now).expect("clocks may differ by 30 s");
    let signed = |header: Value| issuer.sign(&header, &good);
    let unsigned = signed(json!({"alg": "none"}));
    let unsigned = unsigned.rsplit_once('.').unwrap().0;
    for (token, case) in [
        (with("exp", 970.into()), "expired"),
        (with("iat", 2000.into()), "issued behind its end"),
        (with("iat", Value::Null), "without iat"),
        (with("nbf", 1031.into()), "not yet"),
        (with("iss", "https://other".into()), "another issuer"),
        (with("aud", "elsewhere".into()), "another audience"),
        (with("aud", Value::Null), "no audience"),
        (with("sub", " ".into()), "no name"),
        (with("scope", json!(["a", "a"])), "a scope twice"),
        (other_issuer.sign(&header, &good), "signed with another key"),
        (signed(json!({"alg": "none", "kid": "k1"})), "none"),
        (
            signed(json!({"alg": "HS256", "kid": "shared"})),
            "a shared secret",
        ),
        (
            signed(json!({"alg": "HS256", "kid": "k1"})),
            "the public key as a secret",
        ),
        (
            signed(json!({"alg": "RS256", "kid": "k1"})),
            "another kind of key",
        ),
        (signed(json!({"alg": "ES256", "kid": "k2"})), "another key"),
        (
            signed(json!({"alg": "ES256", "kid": "k1", "crit": ["x"]})),
            "critical",
        ),
        (format!("{unsigned}."), "without a signature"),
        (unsigned.to_owned(), "two parts"),
        ("..".into(), "nothing"),
    ] {
        log_in(&logins, &token, now).expect_err(case);
    }
}

#[test]
fn unknown_keys_trigger_at_most_one_fetch_a_minute() {
    let issuer = Issuer::new();
    let logins = Arc::new(logins(KNOWN).unwrap());
    let mut now = Now::from_millis(0, 1_000_000);
    let refresher = logins.refreshers().next().unwrap();
    let claims =
        json!({"sub": "a", "iss": "https://issuer", "aud": "kafka", "iat": 900, "exp": 9999});
    let token = |id: &str| issuer.sign(&json!({"alg": "ES256", "kid": id}), &claims);
    assert!(begin(&*refresher, now).is_some());
    assert!(begin(&*refresher, now).is_none(), "it is asked once");
    refresher.end(Err(OAuthError::Transport("no connection".into())), now);
    assert!(begin(&*refresher, now).is_none(), "there is a pause");
    now.mono += Duration::from_millis(100);
    assert!(begin(&*refresher, now).is_some());
    respond(&*refresher, issuer.keys("k1"), now);
    let mut fetches = 0;
    for second in 0..600 {
        log_in(&logins, &token(&format!("unknown{second}")), now).unwrap_err();
        if begin(&*refresher, now).is_some() {
            fetches += 1;
            refresher.end(Err(OAuthError::Transport("no connection".into())), now);
        }
        log_in(&logins, &token("k1"), now).expect("the earlier keys stay");
        now.mono += Duration::from_secs(1);
    }
    assert_eq!(fetches, 10);
    log_in(&logins, &token("k2"), now).unwrap_err();
    assert!(begin(&*refresher, now).is_some());
    respond(&*refresher, issuer.keys("k2"), now);
    log_in(&logins, &token("k2"), now).expect("a new key has come");
    log_in(&logins, &token("k1"), now).expect_err("the old one is gone");
}

// Sees: sasl.oauthbearer.clock.skew.seconds, sasl.oauthbearer.sub.claim.name, sasl.oauthbearer.scope.claim.name
#[test]
fn claim_names_and_clock_skew_are_configurable() {
    let issuer = Issuer::new();
    let extra = "sasl.oauthbearer.clock.skew.seconds=5\n\
                sasl.oauthbearer.sub.claim.name=email\n\
                sasl.oauthbearer.scope.claim.name=roles\n";
    let logins = Arc::new(logins(&format!("{KNOWN}{extra}")).unwrap());
    let now = Now::from_millis(0, 1_000_000);
    respond(
        &*logins.refreshers().next().unwrap(),
        issuer.keys("k1"),
        now,
    );
    let log_in = |exp: i64, roles: Value| {
        let claims = json!({"sub": "1", "email": "a@b", "iss": "https://issuer", "aud": "kafka", "iat": 900,
            "exp": exp, "roles": roles});
        log_in(
            &logins,
            &issuer.sign(&json!({"alg": "ES256"}), &claims),
            now,
        )
    };
    assert_eq!(log_in(1060, json!(["a"])).unwrap(), "User:a@b, 60000 ms");
    log_in(1060, json!(["a", "a"])).expect_err("a scope twice");
    log_in(996, json!(["a"])).expect("within the skew");
    log_in(995, json!(["a"])).expect_err("expired");
}

// Sees: sasl.oauthbearer.jwks.endpoint.refresh.ms, sasl.oauthbearer.jwks.endpoint.retry.backoff.ms
// Sees: sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms
#[test]
fn the_refresh_interval_and_backoff_are_configurable() {
    let extra = "sasl.oauthbearer.jwks.endpoint.refresh.ms=2000\n\
                sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=30\n\
                sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=100\n";
    let logins = logins(&format!("{KNOWN}{extra}")).unwrap();
    let (refresher, keys) = (
        logins.refreshers().next().unwrap(),
        Issuer::new().keys("k1"),
    );
    let mut fetches = Vec::new();
    for ms in 0..3000 {
        let now = Now::from_millis(ms, 0);
        if begin(&*refresher, now).is_some() {
            fetches.push(ms);
            match fetches.len() {
                ..4 => refresher.end(Err(OAuthError::Transport("no connection".into())), now),
                _ => respond(&*refresher, keys.clone(), now),
            }
        }
    }
    assert_eq!(fetches, [0, 30, 90, 190, 2190]);
}

#[test]
fn a_file_without_keys_refuses_the_start() {
    let logins = logins(&KNOWN.replace(URL, "file:///keys")).unwrap();
    let refresher = logins.refreshers().next().unwrap();
    let check = |file: &[u8]| refresher.check(&|_| Ok(file.to_vec()));
    assert_eq!(check(&Issuer::new().keys("k1")), Ok(()));
    for file in ["", "{}", r#"{"keys": []}"#] {
        let error = check(file.as_bytes()).expect_err(file);
        assert_matches!(
            error.root(),
            SaslConfigError::OAuth { location, .. } if location == "/keys",
            "{error}"
        );
    }
}

#[test]
fn keys_of_a_file_follow_the_file() {
    let issuer = Issuer::new();
    let extra = KNOWN.replace(URL, "file:///keys");
    let logins = Arc::new(logins(&extra).unwrap());
    let mut now = Now::from_millis(0, 1_000_000);
    let refresher = logins.refreshers().next().unwrap();
    let claims =
        json!({"sub": "a", "iss": "https://issuer", "aud": "kafka", "iat": 900, "exp": 9999});
    let token = issuer.sign(&json!({"alg": "ES256"}), &claims);
    for (file, is_accepted) in [(&b""[..], false), (&issuer.keys("k1"), true), (b"{", true)] {
        let read = |path: &Path| {
            assert_eq!(path, Path::new("/keys"));
            Ok(file.to_vec())
        };
        assert!(refresher.begin(now, &read).is_none());
        assert_eq!(log_in(&logins, &token, now).is_ok(), is_accepted);
        now.mono += Duration::from_secs(1);
    }
}

// Sees: sasl.oauthbearer.allow.unverified.issuer, sasl.oauthbearer.allow.unverified.audience
#[test]
fn accepting_any_issuer_or_audience_must_be_explicit() {
    for key in ["jwks.endpoint.url", "expected.issuer", "expected.audience"] {
        let key = format!("sasl.oauthbearer.{key}");
        let lines: Vec<&str> = KNOWN
            .lines()
            .filter(|line| !line.starts_with(&key))
            .collect();
        let error = logins(&lines.join("\n")).unwrap_err();
        assert_matches!(
            error.root(),
            SaslConfigError::Missing { key: missing, .. } if *missing == key,
            "{error}"
        );
    }
    let error = logins(&KNOWN.replace(URL, "https://issuer/other")).unwrap_err();
    assert_matches!(error.root(), SaslConfigError::NotAllowed { .. });
    let any = "sasl.oauthbearer.allow.unverified.issuer=true\n\
               sasl.oauthbearer.allow.unverified.audience=true\n";
    logins(&format!("sasl.oauthbearer.jwks.endpoint.url={URL}\n{any}")).unwrap();
}

#[test]
fn the_request_for_keys_may_be_redirected_only_to_allowed_urls() {
    let logins = logins(KNOWN).unwrap();
    let refresher = logins.refreshers().next().unwrap();
    let request = begin(&*refresher, Now::default()).unwrap();
    assert_eq!(request.url.as_str(), URL);
    assert!(request.form.is_none() && request.authorization.is_none());
    assert_eq!(*request.allowed_redirects, [URL, "file:///keys"]);
    let error = refresher
        .check(&no_file)
        .expect_err("there are no root certificates");
    assert_matches!(
        error.root(),
        SaslConfigError::OAuth {
            cause: OAuthError::TlsConfig(_),
            ..
        }
    );
}
