//! Tests the SASL session of one connection. Its transcripts are in `tests/transcripts/sessions`.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `connect` | Begins a new connection |
//! | `handshake MECHANISM [VERSION]` | Sends SaslHandshake |
//! | `say BYTES` | Sends one SASL message, and prints the response with the lifetime of the session |
//! | `login MECHANISM OPTIONS` | Performs a whole login with these JAAS options |
//! | `TOKEN`, `TOKEN_PASSWORD` | The id and the password of the test's delegation token |
//! | `pass 500` | Advances the clock by 500 ms |
//! | `takes API` | Prints whether the session accepts such a request now |
//! | `expects`, `who` | Prints the kind of frame that has to come next, or the principal |

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_auth::AuthResult;
use milena_base::{ScramMechanism, Timestamp};
use milena_connection::ExpectedFrame;
use milena_protocol::ApiKey;
use milena_testkit::check_each;

use crate::host::{Host, TOKEN, token_password};

/// `\0` and `\x01` stand for these bytes.
fn bytes(text: &str) -> Vec<u8> {
    let text = text.replace("\\0", "\0").replace("\\x01", "\x01");
    text.into_bytes()
}

fn execute(host: &mut Host, line: &str) -> String {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    match command {
        "connect" => {
            host.connect();
            String::new()
        }
        "pass" => {
            host.advance(rest.parse().unwrap());
            String::new()
        }
        "handshake" => {
            let (mechanism, version) = rest.split_once(' ').unwrap_or((rest, "1"));
            format!("{:?}", host.handshake(mechanism, version.parse().unwrap()))
        }
        "say" => match host.authenticate(&bytes(rest)) {
            AuthResult::Next(message, lifetime_ms) => {
                let message = String::from_utf8_lossy(&message).into_owned();
                format!("{message:?}, {lifetime_ms} ms")
            }
            other => format!("{other:?}"),
        },
        "login" => {
            let (mechanism, options) = rest.split_once(' ').unwrap();
            let options = options.replace("TOKEN_PASSWORD", &token_password());
            let options = options.replace("TOKEN", TOKEN);
            let module = match mechanism {
                "PLAIN" => "PlainLoginModule",
                "OAUTHBEARER" => "OAuthBearerLoginModule",
                _ => "ScramLoginModule",
            };
            let line = format!("{module} required {options};");
            host.log_in(mechanism, &line)
                .unwrap_or_else(|reason| reason)
        }
        "takes" => {
            let api = [
                ApiKey::Metadata,
                ApiKey::ApiVersions,
                ApiKey::SaslHandshake,
                ApiKey::SaslAuthenticate,
            ];
            let api = api.into_iter().find(|api| api.to_string() == rest);
            let now = host.now.mono;
            host.session.accepts(api.unwrap(), || now).to_string()
        }
        "expects" => format!("{:?}", host.session.expects()),
        "who" => host.session.principal().to_string(),
        other => panic!("no command {other}"),
    }
}

#[test]
fn transcripts_of_logins_hold() {
    check_each("sessions", || {
        let mut host = Host::new();
        move |line: &str| execute(&mut host, line)
    });
}

#[test]
fn a_deleted_user_and_a_removed_token_cannot_log_in() {
    let mut host = Host::new();
    let carol = "ScramLoginModule required username=carol password=carol-pw;";
    host.log_in("SCRAM-SHA-512", carol).unwrap();
    host.security.scram.clear();
    host.connect();
    host.log_in("SCRAM-SHA-512", carol).unwrap_err();
    let password = token_password();
    let token =
        format!("ScramLoginModule required username={TOKEN} password='{password}' tokenauth=true;");
    host.connect();
    host.log_in("SCRAM-SHA-512", &token).unwrap();
    host.now.wall = Timestamp(100_000);
    host.connect();
    host.log_in("SCRAM-SHA-512", &token).unwrap_err();
}

#[test]
fn scram_challenges_an_unknown_user_with_a_constant_salt() {
    let mut host = Host::new();
    let mut salt_and_iterations = |user: &str| {
        host.connect();
        host.handshake("SCRAM-SHA-512", 1);
        let first = format!("n,,n={user},r=abc");
        let AuthResult::Next(challenge, _) = host.authenticate(first.as_bytes()) else {
            panic!("no challenge");
        };
        let (_, rest) = str::from_utf8(&challenge).unwrap().split_once(',').unwrap();
        rest.to_owned()
    };
    let first = salt_and_iterations("nobody");
    assert!(first.ends_with(",i=4096"));
    assert_eq!(salt_and_iterations("nobody"), first);
    assert_ne!(salt_and_iterations("other"), first);
}

#[test]
fn scram_accepts_the_nonce_of_older_librdkafka_and_only_an_exact_proof() {
    let mechanism = ScramMechanism::from_name("SCRAM-SHA-512").unwrap();
    let salted = mechanism.salted_password(b"carol-pw", b"salt", 4096);
    for (prefix, extra_bytes, is_accepted) in [
        ("", 0, true),
        ("abc", 0, true),
        ("x", 0, false),
        ("abcabc", 0, false),
        ("", 1, false),
    ] {
        let host = Host::new();
        host.handshake("SCRAM-SHA-512", 1);
        let AuthResult::Next(challenge, _) = host.authenticate(b"n,,n=carol,r=abc") else {
            panic!("no challenge");
        };
        let challenge = str::from_utf8(&challenge).unwrap();
        let (nonce, _) = challenge[2..].split_once(',').unwrap();
        let without_proof = format!("c=biws,r={prefix}{nonce}");
        let signed = format!("n=carol,r=abc,{challenge},{without_proof}");
        let signature = mechanism.hmac(&mechanism.stored_key(&salted), &[signed.as_bytes()]);
        let key = mechanism.client_key(&salted);
        let mut proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        proof.extend(vec![0; extra_bytes]);
        let message = format!("{without_proof},p={}", STANDARD.encode(proof));
        let result = host.authenticate(message.as_bytes());
        assert_eq!(
            matches!(result, AuthResult::Next(..)),
            is_accepted,
            "{prefix}"
        );
    }
}

// Sees: connections.max.reauth.ms, sasl.server.max.receive.size, connection.failed.authentication.delay.ms
#[test]
fn keys_limit_a_login_and_its_session() {
    let mut host = Host::with(
        "connections.max.reauth.ms=7000\n\
         sasl.server.max.receive.size=900\n\
         connection.failed.authentication.delay.ms=250\n",
    );
    assert_eq!(
        host.session.expects(),
        ExpectedFrame::Login { bytes_max: 900 }
    );
    assert_eq!(host.session.delay(), Duration::from_millis(250));
    let bob = "PlainLoginModule required username=bob password=bob-pw;";
    assert_eq!(host.log_in("PLAIN", bob).unwrap(), "User:bob, 7000 ms");
    host.advance(7001);
    assert!(!host.session.accepts(ApiKey::Metadata, || host.now.mono));
}

#[test]
fn scram_keeps_no_huge_nonce_of_a_stranger() {
    for (bytes, is_accepted) in [(1000, true), (100_000, false)] {
        let mut host = Host::new();
        host.handshake("SCRAM-SHA-512", 1);
        let result = host.authenticate(format!("n,,n=carol,r={}", "x".repeat(bytes)).as_bytes());
        assert_eq!(matches!(result, AuthResult::Next(..)), is_accepted);

        host.connect();
        let carol = "ScramLoginModule required username=carol password=carol-pw;";
        assert_eq!(
            host.log_in("SCRAM-SHA-512", carol).unwrap(),
            "User:carol, 0 ms"
        );
    }
}
