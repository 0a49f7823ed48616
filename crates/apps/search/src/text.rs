//! Compares the text of a search with a part of a record, both as it is stored and as it is displayed.
//!
//! The exact comparison ignores case, layout and JSON's escapes, which is slow. None of these changes the text's ASCII
//! words except for their case, so a fast search for the words rejects most records first.

use bytes::Bytes;
use memchr::memmem::{self, Finder};
use milena_client::dead_letter::header_number;
use milena_records::Header;
use milena_schemas::text::{contains_text, unescaped, without_layout};

use crate::display::{Format, TEXT_BYTES_MAX, is_hex, pretty_json_within};

/// An empty text matches everything.
#[derive(Clone, Debug, Default)]
pub struct SearchText {
    text: String,
    /// In lower case.
    words: Vec<Finder<'static>>,
    /// `None` if the text is a single ASCII word, which needs no further comparison.
    without_layout: Option<String>,
    /// The text with the page's indentation, if it is JSON.
    json: Option<String>,
    /// The bytes, if the text has the form `00 1f`.
    hex: Option<Vec<u8>>,
    format: Format,
}

impl SearchText {
    pub fn new(text: &str, format: Format) -> SearchText {
        let ends_word = |it: char| !it.is_ascii_graphic() || "{}[],:".contains(it);
        let lower = text.to_ascii_lowercase();
        let words = lower.split(ends_word).filter(|word| !word.is_empty());
        let compact = String::from_utf8(without_layout(text.as_bytes()));
        SearchText {
            text: text.to_owned(),
            words: words.map(|word| Finder::new(word).into_owned()).collect(),
            without_layout: compact.ok().filter(|_| text.contains(ends_word)),
            json: shown_json(text.as_bytes()),
            hex: text.split(' ').map(hex_byte).collect(),
            format,
        }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// The bytes that a producer has probably written for this text.
    pub(crate) fn stored_forms(&self) -> Vec<Vec<u8>> {
        let mut forms = vec![self.text.clone().into_bytes()];
        forms.extend(self.hex.clone().filter(|bytes| is_hex(bytes, self.format)));
        forms.extend(
            self.json
                .as_ref()
                .map(|json| without_layout(json.as_bytes())),
        );
        forms
    }

    pub(crate) fn is_in(&self, content: &[u8], buffer: &mut Vec<u8>) -> bool {
        self.is_in_text(&[content], buffer) || self.is_in_hex(content)
    }

    /// A header is searched as `name: value`, and without the colon, which the page does not show.
    pub(crate) fn is_in_header(
        &self,
        name: &[u8],
        value: Option<&[u8]>,
        buffer: &mut Vec<u8>,
    ) -> bool {
        let stored = value.unwrap_or_default();
        let number = shown_number(name, stored);
        let value = number.as_ref().map_or(stored, String::as_bytes);
        self.is_in_text(&[name, b": ", value], buffer)
            || self.without_layout.is_some() && self.is_in_text(&[name, b" ", value], buffer)
            || self.is_in_hex(value)
    }

    /// Whether the text is the whole content, with the same case.
    pub(crate) fn equals(&self, content: &[u8]) -> bool {
        content == self.text.as_bytes()
            || self.hex.as_deref() == Some(content) && is_hex(content, self.format)
            || self.json.is_some() && self.json == shown_json(content)
            || self.text.starts_with('"')
                && unescaped(&String::from_utf8_lossy(content)) == self.text
    }

    /// The content is the concatenation of `pieces`.
    fn is_in_text(&self, pieces: &[&[u8]], lower: &mut Vec<u8>) -> bool {
        lower.clear();
        for piece in pieces {
            lower.extend(piece.iter().map(u8::to_ascii_lowercase));
        }
        if !self.words.iter().all(|word| word.find(lower).is_some()) {
            return false;
        }
        let Some(text) = &self.without_layout else {
            return true;
        };
        let may_have_other_characters =
            || !lower.is_ascii() || memmem::find(lower, b"\\u").is_some();
        (text.is_ascii() || may_have_other_characters())
            && contains_text(&without_layout(&pieces.concat()), text)
    }

    fn is_in_hex(&self, content: &[u8]) -> bool {
        let bytes = self.hex.as_deref();
        bytes.is_some_and(|bytes| {
            memmem::find(content, bytes).is_some() && is_hex(content, self.format)
        })
    }
}

/// The digits of a dead letter's header that holds a binary number. Ordinary headers are rejected without a copy.
fn shown_number(name: &[u8], value: &[u8]) -> Option<String> {
    if value.len() > size_of::<i64>() || value.iter().all(u8::is_ascii_graphic) {
        return None;
    }
    let header = Header {
        key: Bytes::copy_from_slice(name),
        value: Some(Bytes::copy_from_slice(value)),
    };
    header_number(&header).map(|number| number.to_string())
}

fn shown_json(content: &[u8]) -> Option<String> {
    pretty_json_within(content, TEXT_BYTES_MAX).map(|json| unescaped(&json))
}

fn hex_byte(digits: &str) -> Option<u8> {
    let is_byte = digits.len() == 2 && !digits.starts_with('+');
    u8::from_str_radix(digits, 16).ok().filter(|_| is_byte)
}

#[cfg(test)]
mod tests {
    use milena_base::Prng;

    use super::*;

    #[test]
    fn the_search_for_words_rejects_no_match() {
        let pieces = [
            "a", "B", "b", " ", "\n ", ":", "{", "\"", "ü", "Ü", "\\u00fc", "-",
        ];
        let prng = &mut Prng::new(1);
        let mut random_text = |length_max| -> String {
            let length = 1 + prng.below(length_max);
            (0..length)
                .map(|_| pieces[prng.below(12) as usize])
                .collect()
        };
        let mut matches = 0;
        for _ in 0..20_000 {
            let text = random_text(3);
            let content = random_text(12);
            let compact = String::from_utf8(without_layout(text.as_bytes())).unwrap();
            let expected = contains_text(&without_layout(content.as_bytes()), &compact);
            let search = SearchText::new(&text, Format::Text);
            let is_found = search.is_in(content.as_bytes(), &mut Vec::new());
            assert_eq!(is_found, expected, "{text:?} in {content:?}");
            matches += usize::from(expected);
        }
        assert!(matches > 1000);
    }
}
