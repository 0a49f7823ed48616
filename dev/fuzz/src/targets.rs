//! All parsers of untrusted input.

use crate::{certificates, connection, login, responses, tokens};

/// A parser, and inputs that it accepts.
pub struct Target {
    pub name: &'static str,
    pub examples: fn() -> Vec<Vec<u8>>,
    pub parse: fn(&[u8]),
}

const fn target(name: &'static str, examples: fn() -> Vec<Vec<u8>>, parse: fn(&[u8])) -> Target {
    Target {
        name,
        examples,
        parse,
    }
}

pub const TARGETS: &[Target] = &[
    target("connection", connection::examples, connection::serve),
    target("login", login::examples, login::log_in),
    target(
        "certificate",
        certificates::examples,
        certificates::verify_chain,
    ),
    target("signed-token", tokens::tokens, tokens::parse_token),
    target("issuer-keys", tokens::keys, tokens::parse_keys),
    target("answers", responses::examples, responses::receive_responses),
    target(
        "zookeeper",
        responses::zookeeper_examples,
        responses::receive_zookeeper,
    ),
];
