//! Reads and writes Java properties files. They are parsed as `java.util.Properties` does: Latin-1 text, `\uXXXX`, and
//! lines that continue. In addition, a file can begin with the byte-order mark of UTF-8 or UTF-16.

use std::collections::{BTreeMap, BTreeSet};

use encoding_rs::Encoding;
use encoding_rs::mem::decode_latin1;

use crate::text::{EncodingError, settings_text};

/// An error in a properties file, or in an override on the command line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesError {
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The first line is 1.
    #[error("line {line}: expected four hexadecimal digits after \\u")]
    UnicodeEscape { line: usize },
    /// UTF-32, or UTF-16 without a mark, puts these into every key, which would then be ignored.
    #[error("the file has a zero byte; save it as UTF-8")]
    ZeroCharacter,
    #[error("--override {0}: expected key=value")]
    Override(String),
}

/// Keys and values of a properties file. If a key occurs twice, the later line counts.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties {
    values: BTreeMap<String, String>,
    /// The keys whose values came from a Kubernetes Secret. Such a value is hidden, whatever the type of its key.
    pub(crate) secret_keys: BTreeSet<String>,
}

/// Prints only the keys, because values may be passwords.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl Properties {
    /// Parses the bytes of a file. A key without a separator has an empty value, as in Java.
    pub fn parse(bytes: &[u8]) -> Result<Properties, PropertiesError> {
        let text = match Encoding::for_bom(bytes) {
            Some(_) => settings_text(bytes)?.into(),
            None => decode_latin1(bytes),
        };
        if text.contains('\0') {
            return Err(PropertiesError::ZeroCharacter);
        }
        Properties::parse_text(&text)
    }

    /// Parses text that is decoded already.
    pub fn parse_text(text: &str) -> Result<Properties, PropertiesError> {
        let mut properties = Properties::default();
        let mut lines = natural_lines(text).into_iter().enumerate();
        while let Some((at, first)) = lines.next() {
            let first = first.trim_start_matches(is_blank);
            if matches!(first, "" | "\\") || first.starts_with(['#', '!']) {
                continue;
            }
            let mut logical = first.to_owned();
            while ends_in_odd_backslashes(&logical) {
                logical.pop();
                match lines.next() {
                    Some((_, continuation)) => {
                        logical.push_str(continuation.trim_start_matches(is_blank))
                    }
                    None => break,
                }
            }
            let (key, value) =
                split_line(&logical).ok_or(PropertiesError::UnicodeEscape { line: at + 1 })?;
            properties.set(key, value);
        }
        Ok(properties)
    }

    /// The text of a file, ordered by key.
    pub fn to_text(&self) -> String {
        self.iter()
            .map(|(key, value)| Properties::line(key, value))
            .collect()
    }

    /// One line of a file, with its line end.
    pub fn line(key: &str, value: &str) -> String {
        format!("{}={}\n", escape(key, " =:#!"), Properties::escape(value))
    }

    /// A value as it is written after `key=`. Unlike Java, this leaves `:` and `=` readable, which a value allows.
    pub fn escape(value: &str) -> String {
        let prefix = if value.starts_with(' ') { "\\" } else { "" };
        prefix.to_owned() + &escape(value, "")
    }

    /// Applies one `--override key=value`.
    pub fn set_override(&mut self, argument: &str) -> Result<(), PropertiesError> {
        match argument.split_once('=') {
            Some((key, value)) => {
                self.values.insert(key.to_owned(), value.to_owned());
                Ok(())
            }
            None => Err(PropertiesError::Override(argument.to_owned())),
        }
    }

    /// Sets one key.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.values.insert(key.into(), value.into());
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Every key with its value, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The map itself.
    pub fn as_map(&self) -> &BTreeMap<String, String> {
        &self.values
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Properties {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Properties {
        let pairs = pairs.into_iter();
        Properties {
            values: pairs
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
            secret_keys: BTreeSet::new(),
        }
    }
}

/// The key and value of a logical line, or `None` if it has an invalid Unicode escape.
fn split_line(line: &str) -> Option<(String, String)> {
    let (key, rest) = line.split_at(key_end(line));
    let rest = rest.trim_start_matches(is_blank);
    let value = rest
        .strip_prefix(['=', ':'])
        .map_or(rest, |v| v.trim_start_matches(is_blank));
    Some((unescape(key)?, unescape(value)?))
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

fn ends_in_odd_backslashes(line: &str) -> bool {
    line.bytes().rev().take_while(|&byte| byte == b'\\').count() % 2 == 1
}

/// The end of the key: the first blank, `=` or `:` that is not escaped.
fn key_end(line: &str) -> usize {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if !escaped && (is_blank(c) || c == '=' || c == ':') {
            return at;
        }
        escaped = c == '\\' && !escaped;
    }
    line.len()
}

/// Natural lines, ended by `\n`, `\r` or both together.
fn natural_lines(text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(['\n', '\r']) {
        lines.push(&rest[..at]);
        let width = if rest[at..].starts_with("\r\n") { 2 } else { 1 };
        rest = &rest[at + width..];
    }
    lines.push(rest);
    lines
}

/// The result is printable ASCII, so it means the same in Latin-1 and in UTF-8.
fn escape(text: &str, separators: &str) -> String {
    let escape_unit = |unit: u16| match u8::try_from(unit).map(char::from) {
        Ok('\n') => "\\n".to_owned(),
        Ok(c) if c == '\\' || separators.contains(c) => format!("\\{c}"),
        Ok(c @ ' '..='~') => c.to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape_unit).collect()
}

/// Replaces `\t`, `\n`, `\r`, `\f` and `\uXXXX`. Any other escaped character stands for itself.
fn unescape(text: &str) -> Option<String> {
    if !text.contains('\\') {
        return Some(text.to_owned());
    }
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let plain = match c {
            '\\' => match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    units.push(unicode_escape(&mut chars)?);
                    continue;
                }
                Some(other) => other,
                None => break,
            },
            _ => c,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

fn unicode_escape(chars: &mut std::str::Chars<'_>) -> Option<u16> {
    let digits: String = chars.take(4).collect();
    u16::from_str_radix(&digits, 16)
        .ok()
        .filter(|_| digits.len() == 4 && !digits.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wide_encoding_without_its_mark_is_refused() {
        for file in [&b"a\0=\0"[..], b"\xff\xfe\0\0a\0\0\0"] {
            assert_eq!(Properties::parse(file), Err(PropertiesError::ZeroCharacter));
        }
    }

    fn parse(text: &str) -> Vec<(String, String)> {
        let properties = Properties::parse(text.as_bytes()).unwrap();
        properties
            .iter()
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }

    fn single(text: &str) -> (String, String) {
        let mut all = parse(text);
        assert_eq!(all.len(), 1, "{all:?}");
        all.remove(0)
    }

    #[test]
    fn separators_blanks_and_escapes_are_parsed_as_in_java() {
        for text in ["a=b", "a:b", "a b", "  a = b", "a\t:\u{c}b", "\\a=\\b"] {
            assert_eq!(single(text), ("a".into(), "b".into()), "{text}");
        }
        assert_eq!(single("a=b "), ("a".into(), "b ".into()));
        assert_eq!(single("a==b"), ("a".into(), "=b".into()));
        assert_eq!(single("a\\ b=c"), ("a b".into(), "c".into()));
        assert_eq!(single("a"), ("a".into(), String::new()));
        assert_eq!(
            single("a=\\t\\u00e9\\uD83D\\uDE00\\\\"),
            ("a".into(), "\té😀\\".into())
        );
    }

    #[test]
    fn comments_are_skipped_and_continued_lines_joined() {
        assert_eq!(parse("# a=b\n! c=d\n\n   \n").len(), 0);
        assert_eq!(
            single("a=b,\\\r\n   c,\\\n\td"),
            ("a".into(), "b,c,d".into())
        );
        assert_eq!(single("a=b\\\\\n#x"), ("a".into(), "b\\".into()));
        assert_eq!(
            parse("a=1\ra=2\r\nb=3"),
            [("a".into(), "2".into()), ("b".into(), "3".into())]
        );
    }

    #[test]
    fn a_properties_file_without_a_mark_is_latin_1() {
        let properties = Properties::parse(b"a=\xe9").unwrap();
        assert_eq!(properties.get("a"), Some("é"));
    }

    /// Some editors save files like this.
    #[test]
    fn a_byte_order_mark_does_not_belong_to_the_first_key() {
        let properties = Properties::parse("\u{feff}a=é".as_bytes()).unwrap();
        assert_eq!(properties.get("a"), Some("é"));
        let utf_16 = "\u{feff}a=é".encode_utf16().flat_map(u16::to_le_bytes);
        let properties = Properties::parse(&utf_16.collect::<Vec<u8>>()).unwrap();
        assert_eq!(properties.get("a"), Some("é"));
    }

    #[test]
    fn any_key_and_value_is_read_back() {
        let parts = [
            "", " ", "\t", "\u{c}", "\r", "\n", "\\", "=", ":", "#", "!", "u", "é", "😀",
            "\u{feff}",
        ];
        for text in parts.iter().flat_map(|a| parts.map(|b| format!("{a}{b}"))) {
            let written = Properties::from_iter([(&*text, &*text), ("z", "1")]);
            let read = Properties::parse(written.to_text().as_bytes()).unwrap();
            assert_eq!(read.as_map(), written.as_map());
        }
    }

    #[test]
    fn errors_in_a_properties_file_name_the_line() {
        let error = Properties::parse(b"a=1\nb=\\u12x4\n").unwrap_err();
        assert_eq!(error, PropertiesError::UnicodeEscape { line: 2 });
    }

    #[test]
    fn overrides_replace_values_of_the_properties_file() {
        let mut properties = Properties::parse(b"a=1").unwrap();
        properties.set_override("a=2=3").unwrap();
        properties.set_override("b=").unwrap();
        assert_eq!(
            (properties.get("a"), properties.get("b")),
            (Some("2=3"), Some(""))
        );
        assert!(properties.set_override("a").is_err());
    }
}
