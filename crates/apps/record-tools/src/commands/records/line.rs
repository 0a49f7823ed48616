//! A record as one line for people. Nothing in it can control a terminal.

use std::fmt::Write;

use milena_base::{Timestamp, one_line};
use milena_client::dead_letter::header_number;
use milena_search::display::{Format, hex, is_hex, readable};
use milena_search::times::format_utc;
use milena_search::{Found, TransactionOutcome};

/// Appends the time, `PARTITION:OFFSET`, the key, the value and the headers, separated by tabs.
pub fn write(found: &Found, out: &mut String) {
    let record = &found.record;
    let _ = write!(
        out,
        "{}\t{}:{}",
        utc(record.timestamp),
        record.partition,
        record.offset
    );
    if let Some(outcome) = found
        .outcome
        .filter(|it| *it != TransactionOutcome::Committed)
    {
        let _ = write!(out, " {}", outcome.name());
    }
    let _ = match record.omitted_bytes {
        Some(bytes) => write!(out, "\t({bytes} bytes, too large to print)"),
        None => write!(
            out,
            "\t{}\t{}",
            text(record.key.as_deref()),
            text(record.value.as_deref())
        ),
    };
    for header in &record.headers {
        let number = header_number(header).map(|number| number.to_string());
        let value = number.unwrap_or_else(|| text(header.value.as_deref()));
        let _ = write!(out, "\t{}: {value}", one_line(&header.name()));
    }
    out.push('\n');
}

fn text(content: Option<&[u8]>) -> String {
    match content {
        None => "null".into(),
        Some(bytes) if is_hex(bytes, Format::Auto) => hex(bytes),
        Some(bytes) => one_line(&readable(&String::from_utf8_lossy(bytes), Format::Auto)),
    }
}

pub fn utc(millis: i64) -> String {
    if Timestamp(millis) == Timestamp::NONE {
        return "no timestamp".into();
    }
    format_utc(millis)
}
