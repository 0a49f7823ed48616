//! Decodes the text of a settings file. It is UTF-8, unless it begins with the byte-order mark of UTF-16. The mark is not
//! part of the text, because the first key would otherwise have a wrong name.

use std::io;

use encoding_rs::UTF_8;

/// The bytes of a settings file are not valid in its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid {encoding}; save the file as UTF-8")]
pub struct EncodingError {
    line: usize,
    encoding: &'static str,
}

pub fn settings_text(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if !is_malformed {
        return Ok(text.into_owned());
    }
    let before = text
        .chars()
        .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
    Err(EncodingError {
        line: 1 + before.filter(|c| *c == '\n').count(),
        encoding: encoding.name(),
    })
}

/// Like [`settings_text`], for the result of reading a file.
pub fn file_text(bytes: Vec<u8>) -> io::Result<String> {
    settings_text(&bytes).map_err(io::Error::other)
}

/// Like [`settings_text`], but invalid bytes become U+FFFD, as with a `Reader` in Java.
pub fn lossy_text(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_sets_the_encoding_and_is_not_part_of_the_text() {
        for file in [
            &b"a\xc3\xa9"[..],
            b"\xef\xbb\xbfa\xc3\xa9",
            b"\xff\xfea\0\xe9\0",
            b"\xfe\xff\0a\0\xe9",
        ] {
            assert_eq!(settings_text(file).as_deref(), Ok("aé"), "{file:?}");
        }
    }

    #[test]
    fn invalid_bytes_are_reported_with_their_line() {
        let error = |bytes: &[u8]| settings_text(bytes).unwrap_err().to_string();
        assert!(error(b"a\nb\xe9\n").starts_with("line 2 is not valid UTF-8;"));
        assert!(error(b"\xff\xfea\0b").starts_with("line 1 is not valid UTF-16LE;"));
    }
}
