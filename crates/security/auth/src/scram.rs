//! The messages of SCRAM (RFC 5802) as Kafka uses them: comma-separated attributes with one-letter names.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// The GS2 header of a client's first message: no channel binding and no authorization id.
pub const NO_BINDING: &str = "n,,";
/// Kafka's extension for logging in with a delegation token.
pub const TOKEN_AUTH: &str = "tokenauth";

/// Splits a message into its attributes. Returns `None` if it is malformed.
pub fn attributes(message: &str) -> Option<Vec<(&str, &str)>> {
    message
        .split(',')
        .map(|part| part.split_once('='))
        .collect()
}

/// The value of the attribute at this position, if it has this name.
pub fn value<'a>(attributes: &[(&'a str, &'a str)], index: usize, name: &str) -> Option<&'a str> {
    let found = attributes.get(index).filter(|(found, _)| *found == name);
    found.map(|(_, value)| *value)
}

pub fn encode(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

pub fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

/// Returns a warning if a user with this name can be created but can never log in. As in Kafka, the name in a SCRAM
/// message must be ASCII.
pub fn scram_name_warning(name: &str) -> Option<String> {
    (!name.is_ascii()).then(|| {
        format!("The user {name:?} will not be able to log in: SCRAM user names must be ASCII.")
    })
}

/// Escapes `,` and `=` in a user name.
pub fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Both arguments must have the same length.
pub fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}
/// The inverse of [`escape`]. Returns `None` for an invalid escape sequence.
pub fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = match part.strip_prefix("3D") {
            Some(rest) => ('=', rest),
            None => (',', part.strip_prefix("2C")?),
        };
        text.push(sign);
        text.push_str(rest);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_are_not_ascii_get_a_warning() {
        assert!(scram_name_warning("Zoë").is_some());
        assert_eq!(scram_name_warning("a=b, c"), None);
    }

    #[test]
    fn escaping_a_name_is_reversible() {
        for name in ["", "alice", "a=b,c", "=3D", ",,="] {
            assert_eq!(unescape(&escape(name)).as_deref(), Some(name));
        }
        assert_eq!(unescape("a=2D"), None);
        assert_eq!(unescape("a="), None);
    }
}
