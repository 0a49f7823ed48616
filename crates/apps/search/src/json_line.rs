//! Formats a result as a line of JSON. Escaping can make a record six times as large, so the line comes in pieces.

use std::borrow::Cow;
use std::iter::{from_fn, once};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_client::consumer::ConsumerRecord;
use milena_records::Header;
use serde_json::json;

use crate::Found;

/// A multiple of 3, so that only the last piece of Base64 has padding.
const PIECE_BYTES: usize = 48 * 1024;

type Pieces<'a> = Box<dyn Iterator<Item = Cow<'a, str>> + 'a>;

/// The part of a line that was not written yet.
pub struct JsonLine<'a>(Pieces<'a>);

impl<'a> JsonLine<'a> {
    pub fn new(found: &'a Found) -> JsonLine<'a> {
        let record = &found.record;
        let ConsumerRecord {
            partition,
            offset,
            timestamp,
            ..
        } = record;
        if let Some(bytes) = record.omitted_bytes {
            let fields =
                json!({ "partition": partition, "offset": offset, "omitted_bytes": bytes });
            return JsonLine(Box::new(once(format!("{fields}\n").into())));
        }

        let mut position =
            format!(r#","offset":{offset},"partition":{partition},"timestamp":{timestamp}"#);
        if let Some(outcome) = found.outcome {
            position += &format!(r#","transaction":"{}""#, outcome.name());
        }
        let pieces = once(r#"{"headers":["#.into())
            .chain(record.headers.iter().enumerate().flat_map(header))
            .chain([r#"],"key":"#.into()])
            .chain(bytes(record.key.as_deref()))
            .chain([position.into(), r#","value":"#.into()])
            .chain(bytes(record.value.as_deref()))
            .chain(["}\n".into()]);
        JsonLine(Box::new(pieces))
    }

    /// Appends to `buffer`. If that becomes full, its text is returned and the call must be repeated.
    pub fn write(&mut self, buffer: &mut String) -> Option<String> {
        while buffer.len() < PIECE_BYTES {
            buffer.push_str(&self.0.next()?);
        }
        Some(std::mem::take(buffer))
    }
}

fn header((index, header): (usize, &Header)) -> impl Iterator<Item = Cow<'_, str>> {
    once(if index == 0 { "[" } else { ",[" }.into())
        .chain(string(header.name()))
        .chain([",".into()])
        .chain(bytes(header.value.as_deref()))
        .chain(["]".into()])
}

fn string(text: Cow<'_, str>) -> Pieces<'_> {
    let mut start = 0;
    let escaped = from_fn(move || {
        let rest = Some(&text[start..]).filter(|rest| !rest.is_empty())?;
        let piece = &rest[..rest.floor_char_boundary(PIECE_BYTES)];
        start += piece.len();
        let quoted = serde_json::to_string(piece).expect("every string is valid JSON");
        Some(quoted[1..quoted.len() - 1].to_owned().into())
    });
    Box::new(once("\"".into()).chain(escaped).chain(["\"".into()]))
}

fn bytes(bytes: Option<&[u8]>) -> Pieces<'_> {
    let Some(bytes) = bytes else {
        return Box::new(once("null".into()));
    };
    if let Ok(text) = str::from_utf8(bytes) {
        return string(text.into());
    }
    let encoded = bytes
        .chunks(PIECE_BYTES)
        .map(|piece| STANDARD.encode(piece).into());
    Box::new(
        once(r#"{"base64":""#.into())
            .chain(encoded)
            .chain([r#""}"#.into()]),
    )
}
