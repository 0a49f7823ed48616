//! Renders a record as text, JSON or hex. Its content is always escaped.

use std::fmt::Write;

use maud::{Html, html};
use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter;
use milena_schemas::text::unescaped;
use milena_search::display::{
    Format, TEXT_BYTES_MAX, hex, indented, is_hex, is_json, pretty_json_within, readable,
};
use milena_search::{Found, TransactionOutcome, ValueSchema};
use milena_web::{Pairs, path};

use super::file::DECODED_VALUE;
use crate::parts::{colored_json, foldable_json, format_bytes, pluralize, time_element};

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
    /// A row has the button on its first line instead.
    has_copy_button: bool,
}

const ROW_LIMITS: Limits = Limits {
    key_or_value_bytes: TEXT_BYTES_MAX,
    header_bytes: 64 << 10,
    has_copy_button: false,
};
pub const PAGE_LIMITS: Limits = Limits {
    key_or_value_bytes: 64 << 10,
    header_bytes: 1 << 20,
    has_copy_button: true,
};

/// A row of the table of records. It has one line, which expands to the whole record. `schema` describes
/// the value's schema.
pub fn row(found: &Found, schema: Option<&Html>, format: Format) -> Html {
    let record = &found.record;
    let outcome = found.outcome;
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
                        (found.schema.as_ref().map(schema_badge).unwrap_or_default())
                        (preview(value, format))
                    }
                    div.opened {
                        a.button href=(page) { "Open or send again" }
                        (contents(found, schema, format, ROW_LIMITS))
                    }
                } (copy_button(found, format)) }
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
pub fn contents(found: &Found, schema: Option<&Html>, format: Format, limits: Limits) -> Html {
    let record = &found.record;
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
            @if let Some(outcome) = found.outcome { dt { "Transaction" } dd { (outcome.name()) } }
            @if record.key.is_some() { dt { "Key" } dd { (block("key", record.key.as_deref())) } }
            @if let Some(schema) = schema { dt { "Schema" } dd { (schema) } }
            dt { "Value" }
            dd.value { (block("value", record.value.as_deref())) @if limits.has_copy_button { (copy_button(found, format)) } }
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
        }
    }
}

fn schema_badge(schema: &ValueSchema) -> Html {
    html! {
        @match schema.explain_failure() {
            Some(failure) => span.badge.warn title=(failure) { "not decoded" },
            None => span.badge { (schema.name()) },
        }
        " "
    }
}

/// The script copies the whole value, however it is shown. The clipboard takes only text.
fn copy_button(found: &Found, format: Format) -> Html {
    let record = &found.record;
    let is_text = record
        .value
        .as_deref()
        .is_some_and(|value| !is_hex(value, format));
    let part = if found.schema.is_some() {
        DECODED_VALUE
    } else {
        "value"
    };
    html! {
        @if is_text { button.second.copy-value type="button" data-value=(part_path(record, part)) title="Copy the value" { "Copy" } }
    }
}

fn part_path(record: &ConsumerRecord, part: &str) -> String {
    let query = Pairs(vec![
        ("partition".into(), record.partition.to_string()),
        ("offset".into(), record.offset.to_string()),
        ("part".into(), part.into()),
    ]);
    format!(
        "{}?{}",
        path(&["topics", &record.topic, "records.jsonl"]),
        query.encode()
    )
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
        let start = &content[..content.len().min(PREVIEW_HEX_BYTES_MAX)];
        return html! { code.soft { (hex(start)) @if content.len() > PREVIEW_HEX_BYTES_MAX { " …" } } };
    }
    let start = String::from_utf8_lossy(&content[..content.len().min(PREVIEW_BYTES_MAX)]);
    let text = readable(&start, format);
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
    let text = readable(&text, format);
    let is_long_json = format != Format::Text && is_json(content);
    html! { pre { @if is_long_json { (colored_json(&indented(&text))) } @else { (text) } } }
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
            span.soft { "… truncated. " }
            a href=(part_path(record, name)) download { "Download " (format_bytes(content.len() as i64)) }
        }
    }
}

/// The format of `hexdump -C`.
fn hex_dump(content: &[u8]) -> String {
    let mut text = String::new();
    for (index, line) in content[..content.len().min(HEX_BYTES_MAX)]
        .chunks(16)
        .enumerate()
    {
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
            hex(line),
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
        let large = format!(r#"{{"a":[1],"b":"{}"}}"#, "x".repeat(TEXT_BYTES_MAX));
        assert!(
            auto_format(large.as_bytes()).contains("[\n    <span class=\"literal\">1</span>\n  ],")
        );
        let long = "é".repeat(TEXT_BYTES_MAX);
        assert!(auto_format(&[b"a", long.as_bytes()].concat()).starts_with("<pre>aé"));
    }
}
