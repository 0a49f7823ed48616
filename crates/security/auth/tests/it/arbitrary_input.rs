//! Arbitrary input before a login uses little memory and causes no panic.

use milena_auth::jaas::{JaasFile, parse_line};
use milena_auth::{AuthResult, Handshake};
use milena_base::Prng;
use milena_testkit::{Arbitrary, for_each_seed, peak_memory};

use crate::host::Host;

/// Fragments of real messages, so that random ones pass the first checks.
const PIECES: [&str; 20] = [
    "n,",
    ",",
    "n,,",
    "a=bob",
    "n=carol",
    "r=abc",
    "tokenauth=true",
    "c=biws",
    "p=AAAA",
    "=",
    "=2C",
    "\0",
    "alice",
    "\x01",
    "auth=Bearer ",
    "\x01\x01",
    "eyJhbGciOiJub25lIn0",
    ".",
    "ä",
    "e30",
];
const PIECES_OF_JAAS: [&str; 14] = [
    "PlainLoginModule",
    " required ",
    "user_a",
    "=",
    "\"",
    "'",
    "\\",
    "\\377",
    ";",
    "{",
    "}",
    "/*",
    "//",
    "\n",
];

fn message(prng: &mut Prng, pieces: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..prng.below(12) {
        if prng.chance(1, 8) {
            bytes.extend(prng.bytes(200))
        } else {
            bytes.extend_from_slice(prng.pick(pieces).as_bytes())
        }
    }
    bytes
}

#[test]
fn messages_without_valid_credentials_never_authenticate() {
    let mut host = Host::new();
    for_each_seed(4000, |seed| {
        let mut prng = Prng::new(seed);
        host.connect();
        let mechanism = *prng.pick(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]);
        assert_eq!(host.handshake(mechanism, 1), Handshake::Begun);
        for _ in 0..3 {
            let message = message(&mut prng, &PIECES);
            let mut response = AuthResult::Illegal;
            let peak = peak_memory(|| response = host.authenticate(&message));
            assert!(peak.bytes < 16_384 + 20 * message.len() as u64, "{peak:?}");
            if !matches!(response, AuthResult::Next(..)) {
                break;
            }
        }
        assert_eq!(host.session.principal().as_str(), "User:ANONYMOUS");
    });
}

#[test]
fn jaas_configurations_of_any_form_are_read_or_refused() {
    for_each_seed(4000, |seed| {
        let text = message(&mut Prng::new(seed), &PIECES_OF_JAAS);
        let text = String::from_utf8_lossy(&text);
        let line = parse_line(&text).is_ok();
        let file = JaasFile::parse(&format!("KafkaServer {{ {text}\n }};")).is_ok();
        assert!(file || !line, "a line is a section, too: {text:?}");
    });
}
