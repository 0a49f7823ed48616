//! Tokens that an issuer has signed: which let somebody in, and when the issuer is asked for its keys.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_auth::oauth::{Answer as Web, Errand, Exchange, Progress};
use milena_auth::{Answer, ServerLogins, Session};
use milena_base::Now;
use milena_config::{NodeConfig, Properties, SystemProperties};
use milena_image::Security;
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

fn logins(more: &str) -> Result<ServerLogins, String> {
    let properties = Properties::parse(format!("{SERVER}{CHECKS}{more}").as_bytes()).unwrap();
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|e| e.to_string())?;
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

/// Somebody who signs tokens.
struct Issuer(KeyPair);

impl Issuer {
    fn new() -> Issuer {
        Issuer(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap())
    }

    fn keys(&self, id: &str) -> Vec<u8> {
        let point = self.0.der_bytes();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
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
    let session = Session::closed(logins.clone(), PEER);
    session.handshake("OAUTHBEARER", 1, now.mono);
    let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
    match session.authenticate(message.as_bytes(), &Security::default(), now) {
        Answer::Next(told, ms) if told.is_empty() => {
            Ok(format!("{}, {ms} ms", session.principal()))
        }
        other => Err(format!("{other:?}")),
    }
}

fn no_file(_: &Path) -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::NotFound.into())
}

fn begin(errand: &dyn Errand, now: Now) -> Option<Exchange> {
    errand.begin(now, &no_file)
}

fn answer(errand: &dyn Errand, body: Vec<u8>, now: Now) {
    errand.end(Ok(Web { status: 200, body }), now);
}

#[test]
fn only_the_issuers_own_tokens_for_this_cluster_let_somebody_in() {
    let (issuer, stranger) = (Issuer::new(), Issuer::new());
    let logins = Arc::new(logins(KNOWN).unwrap());
    let now = Now::from_millis(0, 1_000_000);
    let header = json!({"alg": "ES256", "kid": "k1"});
    let good = json!({"sub": "alice", "iss": "https://issuer", "aud": ["x", "kafka"], "iat": 900, "exp": 1060});
    let token = issuer.sign(&header, &good);
    log_in(&logins, &token, now).expect_err("there are no keys yet");
    let errand = logins.errands().next().unwrap();
    begin(&*errand, now).expect("the keys are asked for at once");
    answer(&*errand, issuer.keys("k1"), now);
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
    for (token, what) in [
        (with("exp", 970.into()), "expired"),
        (with("iat", 2000.into()), "issued behind its end"),
        (with("iat", Value::Null), "without iat"),
        (with("nbf", 1031.into()), "not yet"),
        (with("iss", "https://other".into()), "another issuer"),
        (with("aud", "elsewhere".into()), "another audience"),
        (with("aud", Value::Null), "no audience"),
        (with("sub", " ".into()), "no name"),
        (with("scope", json!(["a", "a"])), "a scope twice"),
        (stranger.sign(&header, &good), "signed by somebody else"),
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
        log_in(&logins, &token, now).expect_err(what);
    }
}

#[test]
fn strangers_make_nobody_ask_more_than_once_a_minute() {
    let issuer = Issuer::new();
    let logins = Arc::new(logins(KNOWN).unwrap());
    let mut now = Now::from_millis(0, 1_000_000);
    let errand = logins.errands().next().unwrap();
    let claims =
        json!({"sub": "a", "iss": "https://issuer", "aud": "kafka", "iat": 900, "exp": 9999});
    let token = |id: &str| issuer.sign(&json!({"alg": "ES256", "kid": id}), &claims);
    assert!(begin(&*errand, now).is_some());
    assert!(begin(&*errand, now).is_none(), "it is asked once");
    errand.end(Err("no connection".into()), now);
    assert!(begin(&*errand, now).is_none(), "there is a pause");
    now.mono += Duration::from_millis(100);
    assert!(begin(&*errand, now).is_some());
    answer(&*errand, issuer.keys("k1"), now);
    let mut asked = 0;
    for second in 0..600 {
        log_in(&logins, &token(&format!("unknown{second}")), now).unwrap_err();
        if begin(&*errand, now).is_some() {
            asked += 1;
            errand.end(Err("no connection".into()), now);
        }
        log_in(&logins, &token("k1"), now).expect("the earlier keys stay");
        now.mono += Duration::from_secs(1);
    }
    assert_eq!(asked, 10);
    log_in(&logins, &token("k2"), now).unwrap_err();
    assert!(begin(&*errand, now).is_some());
    answer(&*errand, issuer.keys("k2"), now);
    log_in(&logins, &token("k2"), now).expect("a new key has come");
    log_in(&logins, &token("k1"), now).expect_err("the old one is gone");
}

#[test]
fn keys_name_the_claims_and_say_how_far_clocks_may_differ() {
    let issuer = Issuer::new();
    let more = "sasl.oauthbearer.clock.skew.seconds=5\n\
                sasl.oauthbearer.sub.claim.name=email\n\
                sasl.oauthbearer.scope.claim.name=roles\n";
    let logins = Arc::new(logins(&format!("{KNOWN}{more}")).unwrap());
    let now = Now::from_millis(0, 1_000_000);
    answer(&*logins.errands().next().unwrap(), issuer.keys("k1"), now);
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

#[test]
fn keys_say_how_often_the_issuer_is_asked() {
    let more = "sasl.oauthbearer.jwks.endpoint.refresh.ms=2000\n\
                sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=30\n\
                sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=100\n";
    let logins = logins(&format!("{KNOWN}{more}")).unwrap();
    let (errand, keys) = (logins.errands().next().unwrap(), Issuer::new().keys("k1"));
    let mut asked = Vec::new();
    for ms in 0..3000 {
        let now = Now::from_millis(ms, 0);
        if begin(&*errand, now).is_some() {
            asked.push(ms);
            match asked.len() {
                ..4 => errand.end(Err("no connection".into()), now),
                _ => answer(&*errand, keys.clone(), now),
            }
        }
    }
    assert_eq!(asked, [0, 30, 90, 190, 2190]);
}

#[test]
fn a_file_without_keys_refuses_the_start() {
    let logins = logins(&KNOWN.replace(URL, "file:///keys")).unwrap();
    let errand = logins.errands().next().unwrap();
    let check = |file: &[u8]| errand.check(&|_| Ok(file.to_vec()));
    assert_eq!(check(&Issuer::new().keys("k1")), Ok(()));
    for file in ["", "{}", r#"{"keys": []}"#] {
        let said = check(file.as_bytes()).expect_err(file);
        assert!(
            said.starts_with("listener SASL_PLAINTEXT: /keys: "),
            "{said}"
        );
    }
}

#[test]
fn keys_of_a_file_follow_the_file() {
    let issuer = Issuer::new();
    let more = KNOWN.replace(URL, "file:///keys");
    let logins = Arc::new(logins(&more).unwrap());
    let mut now = Now::from_millis(0, 1_000_000);
    let errand = logins.errands().next().unwrap();
    let claims =
        json!({"sub": "a", "iss": "https://issuer", "aud": "kafka", "iat": 900, "exp": 9999});
    let token = issuer.sign(&json!({"alg": "ES256"}), &claims);
    for (file, is_in) in [(&b""[..], false), (&issuer.keys("k1"), true), (b"{", true)] {
        let read = |path: &Path| {
            assert_eq!(path, Path::new("/keys"));
            Ok(file.to_vec())
        };
        assert!(errand.begin(now, &read).is_none());
        assert_eq!(log_in(&logins, &token, now).is_ok(), is_in);
        now.mono += Duration::from_secs(1);
    }
}

#[test]
fn a_listener_takes_foreign_tokens_only_where_a_key_says_so() {
    for (remove, more, why) in [
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            "",
            "jwks.endpoint.url is not set",
        ),
        (
            "sasl.oauthbearer.expected.issuer",
            "",
            "expected.issuer is not set",
        ),
        (
            "sasl.oauthbearer.expected.audience",
            "",
            "expected.audience is not set",
        ),
        (
            "",
            "sasl.oauthbearer.jwks.endpoint.url=https://issuer/other",
            "is not allowed",
        ),
        (
            "",
            "sasl.oauthbearer.jwt.validator.class=a.B",
            "can't be used here",
        ),
    ] {
        let kept = KNOWN
            .lines()
            .filter(|line| remove.is_empty() || !line.starts_with(remove));
        let kept = kept.collect::<Vec<_>>().join("\n");
        let said = logins(&format!("{kept}\n{more}\n"))
            .err()
            .unwrap_or_default();
        assert!(said.contains(why), "{more}: {said}");
    }
    let any = "sasl.oauthbearer.allow.unverified.issuer=true\n\
               sasl.oauthbearer.allow.unverified.audience=true\n";
    logins(&format!("sasl.oauthbearer.jwks.endpoint.url={URL}\n{any}")).unwrap();
}

#[test]
fn what_the_server_is_asked_has_the_form_of_http() {
    let logins = logins(KNOWN).unwrap();
    let errand = logins.errands().next().unwrap();
    let mut exchange = begin(&*errand, Now::default()).unwrap();
    let request = String::from_utf8(exchange.request()).unwrap();
    assert!(
        request.starts_with("GET /keys HTTP/1.1\r\nHost: issuer\r\n"),
        "{request}"
    );
    assert!(request.ends_with("\r\n\r\n"));
    assert_eq!((exchange.host(), exchange.port()), ("issuer", 443));
    assert!(
        exchange.tls(&no_file).is_err(),
        "nobody is trusted without a file"
    );
    let progress = exchange
        .receive(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
        .unwrap();
    let body = b"{}".to_vec();
    assert_eq!(progress, Progress::Done(Web { status: 200, body }));
}
