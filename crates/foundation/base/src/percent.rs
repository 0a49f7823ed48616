//! Percent-encoding (RFC 3986) of a single name or value.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Encodes everything except letters, digits, `.`, `-` and `_`, as Kafka's `Sanitizer` does.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Returns `None` if a `%` is not followed by two hexadecimal digits, or if the result is not UTF-8.
pub fn decode(text: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    text.split('%')
        .skip(1)
        .all(is_escape)
        .then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_text_is_decoded() {
        assert_eq!(encode("CN=ä b*~._-"), "CN%3D%C3%A4%20b%2A%7E._-");
        assert_eq!(decode("CN%3d%C3%A4%20+").as_deref(), Some("CN=ä +"));
        assert_eq!(
            ["%", "%2", "%zz", "%%20", "%ff"].map(decode),
            [const { None }; 5]
        );
    }
}
