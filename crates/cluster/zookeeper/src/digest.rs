//! The client side of SASL DIGEST-MD5 (RFC 2831), which ZooKeeper uses for password authentication.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

/// The Java client always sends this service and host, regardless of the server.
const URI: &str = "zookeeper/zk-sasl-md5";
/// The nonce count is always 1, because each exchange uses a new nonce.
const COUNT: &str = "00000001";

/// The client's response, and the server's expected reply.
#[derive(Debug, PartialEq, Eq)]
pub struct Proof {
    pub message: String,
    pub expected_reply: String,
}

/// Responds to the server's challenge. `nonce` must be unpredictable. Returns `None` if the challenge is malformed.
pub fn prove(challenge: &[u8], user: &str, password: &str, nonce: &str) -> Option<Proof> {
    let fields = fields(str::from_utf8(challenge).ok()?)?;
    let server_nonce = fields.get("nonce")?;
    let realm = fields.get("realm").map_or("", String::as_str);
    let is_known = |name: &str, value: &str| {
        let offered = fields.get(name);
        offered.is_none_or(|offered| offered.split(',').any(|option| option.trim() == value))
    };
    if !is_known("qop", "auth") || !is_known("algorithm", "md5-sess") {
        return None;
    }
    let secret = Md5::digest(
        [
            &latin1_or_utf8(user)[..],
            b":",
            &latin1_or_utf8(realm),
            b":",
            &latin1_or_utf8(password),
        ]
        .concat(),
    );
    let session = [&secret[..], format!(":{server_nonce}:{nonce}").as_bytes()].concat();
    let session = hex(&session);
    let sign = |request: &str| {
        let request = hex(format!("{request}:{URI}").as_bytes());
        hex(format!("{session}:{server_nonce}:{COUNT}:{nonce}:auth:{request}").as_bytes())
    };
    let user = quoted(user);
    let realm = quoted(realm);
    Some(Proof {
        message: format!(
            "charset=utf-8,username={user},realm={realm},nonce={},nc={COUNT},cnonce={},digest-uri=\"{URI}\",maxbuf=65536,response={},qop=auth",
            quoted(server_nonce),
            quoted(nonce),
            sign("AUTHENTICATE")
        ),
        expected_reply: format!("rspauth={}", sign("")),
    })
}

fn hex(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}

/// Text that is representable in ISO 8859-1 is hashed in that encoding.
fn latin1_or_utf8(text: &str) -> Vec<u8> {
    let bytes: Result<Vec<u8>, _> = text.chars().map(|c| u8::try_from(u32::from(c))).collect();
    bytes.unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{escaped}\"")
}

/// `name=value,name="value"`.
fn fields(text: &str) -> Option<BTreeMap<String, String>> {
    let mut fields = BTreeMap::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(after) => parse_quoted(after)?,
            None => {
                let end = after.find(',').unwrap_or(after.len());
                (after[..end].trim().to_owned(), &after[end..])
            }
        };
        fields.insert(name.trim().to_owned(), value);
        rest = after.trim_start_matches([',', ' ']);
    }
    Some(fields)
}

/// Splits the text at the closing quote into the value and the rest.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => value.push(chars.next()?.1),
            _ => value.push(c),
        }
    }
    None
}
