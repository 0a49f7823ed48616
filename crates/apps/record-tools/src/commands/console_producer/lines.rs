//! Converts a line to a record, like Kafka's `LineMessageReader`. Keys and values keep their bytes, even if they are
//! not UTF-8.

use bytes::Bytes;
use milena_cli::connect::Properties;
use milena_client::producer::Record;
use milena_protocol::Str;

use crate::shared::separators::{split, split_once};

/// Parses lines.
#[derive(Clone, Debug)]
pub struct LineReader {
    topic: Str,
    parse_key: bool,
    parse_headers: bool,
    ignore_error: bool,
    key_separator: String,
    headers_delimiter: String,
    headers_separator: String,
    headers_key_separator: String,
    null_marker: Option<String>,
    line: u64,
}

impl LineReader {
    pub fn new(topic: &str, properties: &Properties) -> Result<LineReader, String> {
        let flag = |key: &str| {
            let value = properties.get(key).map(|value| value.trim());
            value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        };
        let text = |key: &str, default: &str| {
            properties
                .get(key)
                .cloned()
                .unwrap_or_else(|| default.to_string())
        };
        let reader = LineReader {
            topic: Str::copy(topic),
            parse_key: flag("parse.key"),
            parse_headers: flag("parse.headers"),
            ignore_error: flag("ignore.error"),
            key_separator: text("key.separator", "\t"),
            headers_delimiter: text("headers.delimiter", "\t"),
            headers_separator: text("headers.separator", ","),
            headers_key_separator: text("headers.key.separator", ":"),
            null_marker: properties.get("null.marker").cloned(),
            line: 0,
        };
        reader.check()?;
        Ok(reader)
    }

    /// The separators and the null marker have to differ.
    fn check(&self) -> Result<(), String> {
        let separators = [
            ("headers.delimiter", &self.headers_delimiter),
            ("headers.separator", &self.headers_separator),
            ("headers.key.separator", &self.headers_key_separator),
        ];
        for (i, (name, text)) in separators.iter().enumerate() {
            for (other, other_text) in &separators[i + 1..] {
                if self.parse_headers && text == other_text {
                    return Err(format!("{name} and {other} may not be equal"));
                }
            }
        }
        let key = ("key.separator", &self.key_separator);
        for (name, text) in [key].into_iter().chain(separators) {
            if self.null_marker.as_ref() == Some(text) {
                return Err(format!("null.marker and {name} may not be equal"));
            }
        }
        Ok(())
    }

    /// Skips a line of white space, unless it can stand for null. Returns whether it did.
    pub fn skip_blank(&mut self, line: &[u8]) -> bool {
        let is_blank = |text: &[u8]| text.trim_ascii().is_empty();
        let has_blank_marker = self
            .null_marker
            .as_ref()
            .is_some_and(|it| is_blank(it.as_bytes()));
        let is_skipped = is_blank(line) && !has_blank_marker;
        self.line += u64::from(is_skipped);
        is_skipped
    }

    /// The record of the next line.
    pub fn read(&mut self, line: &[u8]) -> Result<Record, String> {
        self.line += 1;
        let mut rest = line;
        let headers = if self.parse_headers {
            self.take_until(
                &mut rest,
                line,
                &self.headers_delimiter,
                "headers delimiter",
            )?
        } else {
            None
        };
        let key = if self.parse_key {
            self.take_until(&mut rest, line, &self.key_separator, "key separator")?
        } else {
            None
        };
        let headers = match headers.filter(|text| !self.is_null(text)) {
            Some(text) => self.headers(text)?,
            None => Vec::new(),
        };
        Ok(Record {
            tag: 0,
            topic: self.topic.clone(),
            partition: None,
            timestamp: None,
            key: key.and_then(|key| self.field(key)),
            value: self.field(rest),
            headers,
        })
    }

    /// The text before the separator. `rest` becomes the text after it.
    fn take_until<'a>(
        &self,
        rest: &mut &'a [u8],
        line: &[u8],
        separator: &str,
        separator_name: &str,
    ) -> Result<Option<&'a [u8]>, String> {
        match split_once(rest, separator) {
            Some((before, after)) => {
                *rest = after;
                Ok(Some(before))
            }
            None if self.ignore_error => Ok(None),
            None => Err(format!(
                "No {separator_name} found on line number {}: '{}'",
                self.line,
                String::from_utf8_lossy(line)
            )),
        }
    }

    fn is_null(&self, text: &[u8]) -> bool {
        self.null_marker.as_deref().map(str::as_bytes) == Some(text)
    }

    fn field(&self, text: &[u8]) -> Option<Bytes> {
        (!self.is_null(text)).then(|| Bytes::copy_from_slice(text))
    }

    fn headers(&self, text: &[u8]) -> Result<Vec<(Str, Option<Bytes>)>, String> {
        let mut pairs = split(text, &self.headers_separator);
        // As in Java's `split`, empty parts at the end are dropped.
        while pairs.len() > 1 && pairs.last().is_some_and(|pair| pair.is_empty()) {
            pairs.pop();
        }
        pairs.into_iter().map(|pair| self.header(pair)).collect()
    }

    fn header(&self, pair: &[u8]) -> Result<(Str, Option<Bytes>), String> {
        // A header's name is always text.
        let text = |bytes| String::from_utf8_lossy(bytes);
        let Some((name, value)) = split_once(pair, &self.headers_key_separator) else {
            return if self.ignore_error {
                Ok((Str::copy(&text(pair)), None))
            } else {
                Err(format!(
                    "No header key separator found in pair '{}' on line number {}",
                    text(pair),
                    self.line
                ))
            };
        };
        if self.is_null(name) {
            Err(format!(
                "Header keys should not be equal to the null marker '{}' as they can't be null",
                text(name)
            ))
        } else {
            Ok((Str::copy(&text(name)), self.field(value)))
        }
    }
}

/// Splits bytes into lines at `\n`, `\r` or both, like Java's `BufferedReader`.
#[derive(Debug, Default)]
pub struct LineSplitter {
    pending: Vec<u8>,
    after_return: bool,
}

impl LineSplitter {
    /// The lines that end in these bytes.
    pub fn feed(&mut self, bytes: &[u8], mut line: impl FnMut(Vec<u8>)) {
        for &byte in bytes {
            let skipped = byte == b'\n' && std::mem::take(&mut self.after_return);
            self.after_return = byte == b'\r';
            match byte {
                _ if skipped => {}
                b'\n' | b'\r' => line(self.take()),
                byte => self.pending.push(byte),
            }
        }
    }

    /// The text after the last line break.
    pub fn finish(&mut self) -> Option<Vec<u8>> {
        (!self.pending.is_empty()).then(|| self.take())
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_preserves_the_bytes_of_its_line() {
        let properties = [("parse.key".to_owned(), "true".to_owned())].into();
        let mut reader = LineReader::new("t", &properties).expect("good");
        let mut splitter = LineSplitter::default();
        let mut records = Vec::new();
        splitter.feed(b"\xff\xfek\t\xef\xbb\xbfv\xe9\n", |line| {
            records.push(reader.read(&line).expect("it has a key"));
        });
        let record = &records[0];
        assert_eq!(record.key.as_deref(), Some(&b"\xff\xfek"[..]));
        assert_eq!(record.value.as_deref(), Some(&b"\xef\xbb\xbfv\xe9"[..]));
    }
}
