//! Prometheus' text format.

use std::io::{self, Write};

use crate::{Family, Kind, Label, Sink};

/// Output is written in chunks of about this size, so that a large page is never fully in memory.
const CHUNK_BYTES: usize = 32 * 1024;

/// A metrics page that is written as it is generated.
pub struct Text<W> {
    out: W,
    chunk: Vec<u8>,
    /// The name of the current family.
    family: String,
    /// The start of the family's header until its first series. The header of an empty family is omitted.
    head: Option<usize>,
    /// The first failure; nothing is written after it.
    failed: Option<io::Error>,
}

impl<W: Write> Text<W> {
    pub fn new(out: W) -> Text<W> {
        Text {
            out,
            chunk: Vec::with_capacity(CHUNK_BYTES + 1024),
            family: String::new(),
            head: None,
            failed: None,
        }
    }

    /// Writes the remaining output. Fails if any chunk could not be written.
    pub fn end(mut self) -> io::Result<()> {
        self.drop_empty_head();
        self.write_chunk();
        match self.failed {
            Some(error) => Err(error),
            None => self.out.flush(),
        }
    }

    fn drop_empty_head(&mut self) {
        if let Some(at) = self.head.take() {
            self.chunk.truncate(at);
        }
    }

    fn write_chunk(&mut self) {
        if self.failed.is_none() {
            self.failed = self.out.write_all(&self.chunk).err();
        }
        self.chunk.clear();
    }

    fn write_labels(&mut self, labels: &[(&str, Label<'_>)]) {
        for (at, (name, value)) in labels.iter().enumerate() {
            self.chunk.push(if at == 0 { b'{' } else { b',' });
            self.chunk.extend_from_slice(name.as_bytes());
            self.chunk.extend_from_slice(b"=\"");
            match value {
                Label::Text(text) => escape(text, &mut self.chunk),
                Label::Number(number) => write_integer(&mut self.chunk, *number),
            }
            self.chunk.push(b'"');
        }
        if !labels.is_empty() {
            self.chunk.push(b'}');
        }
    }
}

impl<W: Write> Sink for Text<W> {
    fn family(&mut self, family: &Family<'_>) -> bool {
        self.drop_empty_head();
        self.head = Some(self.chunk.len());
        family.name.clone_into(&mut self.family);
        let kind = match family.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        let name = family.name;
        let help = family.help;
        let head = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        self.chunk.extend_from_slice(head.as_bytes());
        self.failed.is_none()
    }

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64) {
        self.head = None;
        self.chunk.extend_from_slice(self.family.as_bytes());
        self.write_labels(labels);
        self.chunk.push(b' ');
        write_number(&mut self.chunk, value);
        self.chunk.push(b'\n');
        if self.chunk.len() >= CHUNK_BYTES {
            self.write_chunk();
        }
    }
}

/// Rust writes `inf`, which Prometheus accepts. Integers have no decimal point.
fn write_number(out: &mut Vec<u8>, value: f64) {
    let integer = value as i64;
    if integer as f64 == value && integer != i64::MAX {
        write_integer(out, integer)
    } else {
        write!(out, "{value}").expect("memory can be written to")
    }
}

fn write_integer(out: &mut Vec<u8>, value: i64) {
    write!(out, "{value}").expect("memory can be written to");
}

/// Line breaks, quotes and backslashes must be escaped in a label value.
fn escape(text: &str, out: &mut Vec<u8>) {
    for byte in text.bytes() {
        match byte {
            b'\n' => out.extend_from_slice(b"\\n"),
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            _ => out.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static SIZE: Family = Family {
        name: "kafka_log_log_size",
        kind: Kind::Gauge,
        help: "Bytes of a partition's log.",
        bean: None,
    };

    static EMPTY: Family<'static> =
        Family::without_bean(Kind::Gauge, "kafka_nothing", "Has no series.");

    #[test]
    fn a_page_names_a_family_once_and_escapes_labels() {
        let mut page = Vec::new();
        let mut text = Text::new(&mut page);
        assert!(text.family(&SIZE));
        text.series(
            &[("topic", "a\"\\\n".into()), ("partition", 3.into())],
            12.0,
        );
        text.series(&[], 0.5);
        assert!(text.family(&EMPTY));
        text.end().unwrap();
        let expected = "# HELP kafka_log_log_size Bytes of a partition's log.\n# TYPE kafka_log_log_size gauge\n\
             kafka_log_log_size{topic=\"a\\\"\\\\\\n\",partition=\"3\"} 12\nkafka_log_log_size 0.5\n";
        assert_eq!(String::from_utf8(page).unwrap(), expected);
    }
}
