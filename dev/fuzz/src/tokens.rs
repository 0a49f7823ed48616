//! Fuzzes signed tokens and the issuer's key set.
//!
//! A token input is a format byte, followed by either the token or its header, claims and signature separated by
//! [`NEXT`].

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_auth::oauth::{HttpResponse, Refresher};
use milena_auth::{ServerLogins, Session};
use milena_base::Now;
use milena_config::SystemProperties;
use milena_protocol::ApiKey;
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData, SigningKey};

use crate::listener::{logins, users};

const NEXT: u8 = 0xfe;
const URL: &str = "http://issuer/keys";
const CHECKS: &str = "
listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
sasl.oauthbearer.jwks.endpoint.url=http://issuer/keys
sasl.oauthbearer.expected.issuer=https://issuer
sasl.oauthbearer.expected.audience=kafka
";
const CLAIMS: &str = r#"{"sub":"alice","iss":"https://issuer","aud":["x","kafka"],"scope":"a","iat":900,"nbf":900,"exp":1060}"#;
const HEADERS: [&str; 3] = [
    r#"{"alg":"EdDSA","kid":"k1","typ":"JWT"}"#,
    r#"{"alg":"RS256"}"#,
    r#"{"alg":"ES256","kid":"k3"}"#,
];
/// The keys are refreshed after an hour.
const HOUR_MS: u64 = 3_600_000;

/// A listener that accepts signed tokens, and their only issuer.
struct Fixture {
    logins: Arc<ServerLogins>,
    refresher: Arc<dyn Refresher>,
    issuer: KeyPair,
    refreshes: AtomicU64,
}

impl Fixture {
    fn new() -> Fixture {
        let system = SystemProperties {
            oauth_urls: vec![URL.into()],
            ..SystemProperties::default()
        };
        let logins = logins(CHECKS, system);
        let refresher = logins.refreshers().next();
        let fixture = Fixture {
            refresher: refresher.expect("keys are to be asked for"),
            logins,
            issuer: KeyPair::generate_for(&PKCS_ED25519).expect("there is randomness"),
            refreshes: AtomicU64::new(0),
        };
        fixture.refresh_keys(fixture.keys().into_bytes());
        fixture
    }

    /// One key of each type. Only the first has its private key here.
    fn keys(&self) -> String {
        let public_key = encode(self.issuer.der_bytes());
        let [long, short] = [encode(&[0xc5; 256]), encode(&[0xc5; 32])];
        format!(
            r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"k1","use":"sig","x":"{public_key}"}},
            {{"kty":"RSA","alg":"RS256","n":"{long}","e":"AQAB"}},
            {{"kty":"EC","crv":"P-256","kid":"k3","x":"{short}","y":"{short}"}}]}}"#
        )
    }

    /// Refreshes the keys with this response from the issuer.
    fn refresh_keys(&self, body: Vec<u8>) {
        let hour = self.refreshes.fetch_add(1, Ordering::Relaxed);
        let now = Now::from_millis(2 * hour * HOUR_MS, 0);
        let no_file = |_: &std::path::Path| Err(std::io::ErrorKind::NotFound.into());
        self.refresher
            .begin(now, &no_file)
            .expect("a refresh is due");
        self.refresher
            .end(Ok(HttpResponse { status: 200, body }), now);
    }

    fn log_in(&self, token: &[u8]) -> bool {
        let now = Now::from_millis(0, 1_000_000);
        let session = Session::with_login(self.logins.clone(), IpAddr::V4(Ipv4Addr::LOCALHOST));
        session.handshake("OAUTHBEARER", 1, now.mono);
        let message = [b"n,,\x01auth=Bearer ", token, b"\x01\x01"].concat();
        session.authenticate(&message, users(), now);
        session.accepts(ApiKey::Metadata, || now.mono)
    }

    fn sign(&self, header: &[u8], claims: &[u8]) -> String {
        let signed = format!("{}.{}", encode(header), encode(claims));
        let signature = self.issuer.sign(signed.as_bytes());
        format!("{signed}.{}", encode(&signature.expect("it is signed")))
    }
}

fn encode(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// The keys of this one stay as they are.
fn fixture() -> &'static Fixture {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    FIXTURE.get_or_init(Fixture::new)
}

pub fn tokens() -> Vec<Vec<u8>> {
    let signed = fixture().sign(HEADERS[0].as_bytes(), CLAIMS.as_bytes());
    let mut seeds = vec![[b"\0", signed.as_bytes()].concat()];
    for header in HEADERS {
        let parts = [header.as_bytes(), CLAIMS.as_bytes(), &[7; 64]];
        for form in [1, 2] {
            seeds.push([&[form], &parts.join(&NEXT)[..]].concat());
        }
    }
    seeds
}

pub fn parse_token(input: &[u8]) -> bool {
    let Some((form, rest)) = input.split_first() else {
        return false;
    };
    let mut parts = rest.split(|byte| *byte == NEXT);
    let mut next = || parts.next().unwrap_or_default();
    let fixture = fixture();
    let token = match form % 3 {
        0 => return fixture.log_in(rest),
        1 => [next(), next(), next()].map(encode).join("."),
        _ => fixture.sign(next(), next()),
    };
    fixture.log_in(token.as_bytes())
}

/// Key sets, each after a byte that selects the header of the token that is checked against it.
pub fn keys() -> Vec<Vec<u8>> {
    let keys = fixture().keys();
    (0..3)
        .map(|form| [&[form], keys.as_bytes()].concat())
        .collect()
}

pub fn parse_keys(input: &[u8]) -> bool {
    static TOKENS: OnceLock<[String; 3]> = OnceLock::new();
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    let sign = |header: &str| fixture().sign(header.as_bytes(), CLAIMS.as_bytes());
    let tokens = TOKENS.get_or_init(|| HEADERS.map(sign));
    let fixture = FIXTURE.get_or_init(Fixture::new);

    let Some((form, rest)) = input.split_first() else {
        return false;
    };
    fixture.refresh_keys(rest.to_vec());
    fixture.log_in(tokens[usize::from(*form) % tokens.len()].as_bytes())
}
