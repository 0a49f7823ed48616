//! Renders a record as text, JSON or hex. Its content is always escaped.

use std::fmt::Write;

use maud::{Html, html};
use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter;
use milena_schemas::text::unescaped;
use milena_web::{Pairs, path};

use super::transactions::TransactionOutcome;
use crate::parts::{colored_json, foldable_json, format_bytes, pluralize, time_element};

pub const FORMATS: [(&str, &str); 4] = [
    ("", "auto"),
    ("text", "text"),
    ("json", "JSON"),
    ("hex", "hex"),
];
/// Longer values are truncated, and can be downloaded in full.
pub const TEXT_BYTES_MAX: usize = 8 * 1024;
const HEX_BYTES_MAX: usize = 1024;
/// More than this does not fit on a line.
const PREVIEW_BYTES_MAX: usize = 400;
const PREVIEW_HEX_BYTES_MAX: usize = 48;
const HEADERS_MAX: usize = 1000;

/// How much of a record's text is shown.
#[derive(Clone, Copy)]
pub struct Limits {
    key_or_value_bytes: usize,
    /// For all headers together.
    header_bytes: usize,
}

const ROW_LIMITS: Limits = Limits {
    key_or_value_bytes: TEXT_BYTES_MAX,
    header_bytes: 64 << 10,
};
pub const PAGE_LIMITS: Limits = Limits {
    key_or_value_bytes: 64 << 10,
    header_bytes: 1 << 20,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Detected from the content.
    #[default]
    Auto,
    Text,
    Json,
    Hex,
}

impl Format {
    pub fn from_name(name: &str) -> Format {
        match name {
            "text" => Format::Text,
            "json" => Format::Json,
            "hex" => Format::Hex,
            _ => Format::Auto,
        }
    }
}

/// A row of the table of records. It has one line, which expands to the whole record.
pub fn row(record: &ConsumerRecord, outcome: Option<TransactionOutcome>, format: Format) -> Html {
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    let page = record_path(&record.topic, record.partition, record.offset);
    html! {
        tr.aborted[outcome == Some(TransactionOutcome::Aborted)] {
            td.number data-label="Partition" { (record.partition) }
            td.number data-label="Offset" { a href=(page) { (record.offset) } }
            td { (time_element(record.timestamp)) }
            @if let Some(bytes) = record.omitted_bytes {
                td.value colspan="2" { (too_large(bytes)) }
            } @else {
                td.key data-label="Key" { (preview(key, format)) }
                td.value { details.record {
                    summary {
                        (outcome.map(outcome_badge).unwrap_or_default())
                        @if !record.headers.is_empty() { span.badge { (pluralize(record.headers.len(), "header")) } " " }
                        (preview(value, format))
                    }
                    div.opened {
                        a.button href=(page) { "Open or send again" }
                        (contents(record, outcome, format, ROW_LIMITS))
                    }
                } }
            }
        }
    }
}

pub fn record_path(topic: &str, partition: i32, offset: i64) -> String {
    path(&[
        "topics",
        topic,
        "records",
        &partition.to_string(),
        &offset.to_string(),
    ])
}

pub fn position(topic: &str, partition: i32, offset: i64) -> String {
    format!("{topic}, partition {partition}, offset {offset}")
}

fn too_large(bytes: u32) -> Html {
    html! { "The record has " (bytes) " bytes after decompression, which is too large for the console." }
}

/// The key, the value and the headers, and the origin of a dead letter.
pub fn contents(
    record: &ConsumerRecord,
    outcome: Option<TransactionOutcome>,
    format: Format,
    limits: Limits,
) -> Html {
    if let Some(bytes) = record.omitted_bytes {
        return too_large(bytes);
    }
    let block =
        |name, content| part_block(record, name, content, format, limits.key_or_value_bytes);
    html! {
        dl.contents {
            @if let Some(dead_letter::Origin { topic, partition, offset }) = dead_letter::origin(record) {
                dt { "Original record" }
                dd { a href=(record_path(topic, partition, offset)) { (position(topic, partition, offset)) } }
            }
            @if let Some(outcome) = outcome { dt { "Transaction" } dd { (outcome.name()) } }
            @if record.key.is_some() { dt { "Key" } dd { (block("key", record.key.as_deref())) } }
            dt { "Value" } dd { (block("value", record.value.as_deref())) }
            (header_entries(record, limits.header_bytes))
        }
    }
}

fn header_entries(record: &ConsumerRecord, mut remaining_bytes: usize) -> Html {
    let mut entries = Vec::new();
    for (index, header) in record.headers.iter().enumerate().take(HEADERS_MAX) {
        let number = dead_letter::header_number(header).map(|number| number.to_string());
        let value = number
            .as_ref()
            .map(String::as_bytes)
            .or(header.value.as_deref());
        let is_error = dead_letter::is_error_text(header);
        let format = if is_error { Format::Text } else { Format::Auto };
        let bytes_max = remaining_bytes.max(PREVIEW_BYTES_MAX);
        let length = value.map_or(0, <[u8]>::len);
        remaining_bytes = remaining_bytes.saturating_sub(length);
        entries.push(html! {
            dt { code { (header.name()) } }
            dd.trace[is_error && length > PREVIEW_BYTES_MAX] { (part_block(record, &format!("header-{index}"), value, format, bytes_max)) }
        });
    }
    let omitted = record.headers.len() - entries.len();
    html! {
        @for entry in entries { (entry) }
        @if omitted > 0 { dt { "…" } dd { "The download of the list has " (pluralize(omitted, "more header")) "." } }
    }
}

fn outcome_badge(outcome: TransactionOutcome) -> Html {
    html! {
        @match outcome {
            TransactionOutcome::Committed => {},
            TransactionOutcome::Aborted => { span.badge.bad title="Read-committed consumers skip this record" { "aborted" } " " },
            TransactionOutcome::Undecided => { span.badge.warn title="This transaction or an earlier one was open" { "undecided" } " " },
            TransactionOutcome::Unknown => { span.badge.warn title="The transaction may have been aborted" { "unknown" } " " },
        }
    }
}

fn null_marker() -> Html {
    html! { span.soft { "null" } }
}

/// The beginning of a key or value. The style sheet keeps it on one line.
fn preview(content: Option<&[u8]>, format: Format) -> Html {
    let Some(content) = content else {
        return null_marker();
    };
    if is_hex(content, format) {
        let start = content.iter().take(PREVIEW_HEX_BYTES_MAX);
        let bytes: Vec<String> = start.map(|byte| format!("{byte:02x}")).collect();
        return html! { code.soft { (bytes.join(" ")) @if content.len() > PREVIEW_HEX_BYTES_MAX { " …" } } };
    }
    let start = String::from_utf8_lossy(&content[..content.len().min(PREVIEW_BYTES_MAX)]);
    let text = unescape_if_json(&start, format);
    html! {
        code {
            @if format != Format::Text && starts_like_json(&text) { (colored_json(&text)) } @else { (text) }
            @if content.len() > PREVIEW_BYTES_MAX { " …" }
        }
    }
}

/// A log line such as `[INFO] started` does not.
fn starts_like_json(text: &str) -> bool {
    let rest = text.trim_start_matches(['{', '[', ' ', '\t', '\r', '\n']);
    text.trim_start().starts_with(['{', '[']) && rest.starts_with('"')
}

/// The lines of a hex dump must not wrap.
fn content_block(content: &[u8], format: Format, bytes_max: usize) -> Html {
    if is_hex(content, format) {
        return html! { pre.hex { (hex_dump(content)) } };
    }
    if format != Format::Text
        && let Some(json) = pretty_json_within(content, bytes_max.min(TEXT_BYTES_MAX))
    {
        return foldable_json(&unescaped(&json));
    }
    let text = String::from_utf8_lossy(&content[..content.len().min(bytes_max)]);
    let text = unescape_if_json(&text, format);
    let is_long_json =
        content.len() > TEXT_BYTES_MAX && format != Format::Text && starts_like_json(&text);
    html! { pre { @if is_long_json { (colored_json(&text)) } @else { (text) } } }
}

/// A key, value or header, with a download link if it is truncated.
fn part_block(
    record: &ConsumerRecord,
    name: &str,
    content: Option<&[u8]>,
    format: Format,
    bytes_max: usize,
) -> Html {
    let Some(content) = content else {
        return null_marker();
    };
    let is_truncated = content.len()
        > if is_hex(content, format) {
            HEX_BYTES_MAX
        } else {
            bytes_max
        };
    html! {
        (content_block(content, format, bytes_max))
        @if is_truncated {
            @let query = Pairs(vec![
                ("partition".into(), record.partition.to_string()),
                ("offset".into(), record.offset.to_string()),
                ("part".into(), name.into()),
            ]);
            span.soft { "… truncated. " }
            a href={ (path(&["topics", &record.topic, "records.jsonl"])) "?" (query.encode()) } download { "Download " (format_bytes(content.len() as i64)) }
        }
    }
}

/// Unescapes text that starts like JSON, which may be truncated. The format `text` shows it as it is stored.
fn unescape_if_json(text: &str, format: Format) -> String {
    if format != Format::Text && text.trim_start().starts_with(['{', '[', '"']) {
        unescaped(text)
    } else {
        text.to_owned()
    }
}

pub fn is_hex(content: &[u8], format: Format) -> bool {
    let prefix = &content[..content.len().min(TEXT_BYTES_MAX)];
    format == Format::Hex
        || format == Format::Auto && !is_text(prefix, content.len() > prefix.len())
}

/// Whether it is UTF-8 without control characters. Truncation may have split the last character.
fn is_text(content: &[u8], is_truncated: bool) -> bool {
    let valid = match std::str::from_utf8(content) {
        Ok(text) => text,
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(&content[..error.valid_up_to()]).unwrap_or_default()
        }
        Err(_) => return false,
    };
    !valid.contains(|c: char| c.is_control() && !"\n\r\t".contains(c))
}

/// Pretty-prints a JSON object or array. Only whitespace changes, so numbers keep their precision.
pub fn pretty_json_within(content: &[u8], bytes_max: usize) -> Option<String> {
    if content.len() > bytes_max || !matches!(content.trim_ascii_start().first(), Some(b'{' | b'['))
    {
        return None;
    }
    serde_json::from_slice::<serde_json::Value>(content).ok()?;
    let mut text = String::new();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let start_new_line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.extend(std::iter::repeat_n("  ", depth));
    };
    let mut characters = std::str::from_utf8(content).ok()?.chars().peekable();
    while let Some(character) = characters.next() {
        if is_quoted {
            text.push(character);
            is_quoted = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
            continue;
        }
        match character {
            '{' | '[' => {
                text.push(character);
                while characters.next_if(|next| next.is_whitespace()).is_some() {}
                if characters.peek().is_some_and(|next| !"}]".contains(*next)) {
                    depth += 1;
                    start_new_line(&mut text, depth);
                } else {
                    text.extend(characters.next());
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                start_new_line(&mut text, depth);
                text.push(character);
            }
            ',' => {
                text.push(character);
                start_new_line(&mut text, depth);
            }
            ':' => text += ": ",
            space if space.is_whitespace() => {}
            other => {
                is_quoted = other == '"';
                text.push(other);
            }
        }
    }
    Some(text)
}

/// The format of `hexdump -C`.
fn hex_dump(content: &[u8]) -> String {
    let mut text = String::new();
    for (index, line) in content[..content.len().min(HEX_BYTES_MAX)]
        .chunks(16)
        .enumerate()
    {
        let bytes: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        let plain = line.iter().map(|byte| {
            if (32..127).contains(byte) {
                char::from(*byte)
            } else {
                '.'
            }
        });
        let _ = writeln!(
            text,
            "{:08x}  {:<47}  |{}|",
            index * 16,
            bytes.join(" "),
            plain.collect::<String>()
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_detected_from_the_content() {
        let auto_format =
            |content: &[u8]| content_block(content, Format::Auto, TEXT_BYTES_MAX).into_string();
        assert_eq!(auto_format(b"a\tb"), "<pre>a\tb</pre>");
        let json = br#"{"a" : [1.10,{ },[ ]] , "b\"{,":12345678901234567890123}"#;
        let lines = "{\n  \"a\": [\n    1.10,\n    {},\n    []\n  ],\n  \"b\\\"{,\": 12345678901234567890123\n}";
        assert_eq!(auto_format(json), foldable_json(lines).into_string());
        let as_text = content_block(json, Format::Text, TEXT_BYTES_MAX).into_string();
        assert_eq!(
            as_text.replace("&quot;", "\"").as_bytes(),
            [b"<pre>", &json[..], b"</pre>"].concat()
        );
        assert_eq!(auto_format(b"{no json}"), "<pre>{no json}</pre>");
        assert_eq!(
            auto_format(b"\0A"),
            format!(
                "<pre class=\"hex\">00000000  00 41{}  |.A|\n</pre>",
                " ".repeat(42)
            )
        );
        let long = "é".repeat(TEXT_BYTES_MAX);
        assert!(auto_format(&[b"a", long.as_bytes()].concat()).starts_with("<pre>aé"));
    }
}
