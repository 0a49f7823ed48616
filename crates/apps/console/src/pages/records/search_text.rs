//! Compares the text of a search with a part of a record, both as it is stored and as the page shows it.

use milena_client::dead_letter::header_number;
use milena_records::Header;
use milena_schemas::text::{contains_bytes, contains_text, unescaped, without_layout};

use super::render::{Format, TEXT_BYTES_MAX, is_hex, pretty_json_within};

/// An empty text matches everything.
#[derive(Clone, Debug, Default)]
pub struct SearchText {
    text: String,
    /// `None` if the text is a single word, which no layout changes.
    without_layout: Option<String>,
    /// The text with the page's indentation, if it is JSON.
    json: Option<String>,
    /// The bytes, if the text has the form `00 1f`.
    hex: Option<Vec<u8>>,
    format: Format,
}

impl SearchText {
    pub fn new(text: &str, format: Format) -> SearchText {
        let is_word = text
            .chars()
            .all(|it| it.is_alphanumeric() || "-_.".contains(it));
        let compact = without_layout(text.as_bytes());
        SearchText {
            text: text.to_owned(),
            without_layout: String::from_utf8(compact).ok().filter(|_| !is_word),
            json: shown_json(text.as_bytes()),
            hex: text.split(' ').map(hex_byte).collect(),
            format,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    pub fn is_in(&self, content: &[u8]) -> bool {
        self.is_in_text(content) || self.is_in_hex(content)
    }

    /// A header is searched as `name: value`, and without the colon, which the page does not show.
    pub fn is_in_header(&self, header: &Header) -> bool {
        let number = header_number(header).map(|number| number.to_string());
        let stored = header.value.as_deref().unwrap_or_default();
        let value = number.as_ref().map_or(stored, String::as_bytes);
        let matches_with =
            |separator: &[u8]| self.is_in_text(&[&header.key[..], separator, value].concat());
        matches_with(b": ") || matches_with(b" ") || self.is_in_hex(value)
    }

    /// Whether the text is the whole content, with the same case.
    pub fn equals(&self, content: &[u8]) -> bool {
        self.is_empty()
            || content == self.text.as_bytes()
            || self.hex.as_deref() == Some(content) && is_hex(content, self.format)
            || self.json.is_some() && self.json == shown_json(content)
            || content.starts_with(b"\"")
                && unescaped(&String::from_utf8_lossy(content)) == self.text
    }

    fn is_in_text(&self, content: &[u8]) -> bool {
        match &self.without_layout {
            Some(text) => contains_text(&without_layout(content), text),
            None => contains_text(content, &self.text),
        }
    }

    fn is_in_hex(&self, content: &[u8]) -> bool {
        let bytes = self.hex.as_deref();
        bytes.is_some_and(|bytes| contains_bytes(content, bytes) && is_hex(content, self.format))
    }
}

fn shown_json(content: &[u8]) -> Option<String> {
    pretty_json_within(content, TEXT_BYTES_MAX).map(|json| unescaped(&json))
}

fn hex_byte(digits: &str) -> Option<u8> {
    let is_byte = digits.len() == 2 && !digits.starts_with('+');
    u8::from_str_radix(digits, 16).ok().filter(|_| is_byte)
}
