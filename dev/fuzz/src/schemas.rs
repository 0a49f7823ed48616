//! Fuzzes Avro, JSON Schema and Protobuf: parsing, printing, compatibility, and the conversion of records.
//!
//! The input has four parts: a schema, a record as JSON, an encoded record, and a second schema. If the first schema is
//! not valid alone, the second is its dependency.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_schemas::json::Json;
use milena_schemas::{Budget, Dependency, Error, Format, Notation, Schema};

use crate::parts;

/// A schema that begins with this byte is converted to Base64, which is how clients send a Protobuf descriptor.
const DESCRIPTOR: u8 = 0;

/// Avro's logical types, each followed by a value. The tests assemble these schemas at run time.
const LOGICAL_TYPES: &str = r#"{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}
"19.99"
{"type":"fixed","name":"F","size":5,"logicalType":"decimal","precision":9}
1e2
{"type":"bytes","logicalType":"big-decimal"}
"1.5"
{"type":"int","logicalType":"date"}
"2024-02-29"
{"type":"long","logicalType":"time-micros"}
"00:00:01.000250"
{"type":"long","logicalType":"timestamp-micros"}
"1970-01-01 02:00:00.5+02:00""#;

macro_rules! test_sources {
    ($($name:literal),*) => {
        &[$(include_str!(concat!("../../../crates/apps/schemas/tests/it/", $name, ".rs"))),*]
    };
}

/// The raw string literals in the tests of a format, and the cells of those that are tables.
fn test_texts(format: Format) -> Vec<&'static str> {
    let sources: &[&str] = match format {
        Format::Avro => test_sources!("avro", "logical_types", "evolution", "mutations"),
        Format::Json => test_sources!("json_schema", "drafts", "evolution", "mutations"),
        Format::Protobuf => test_sources!(
            "protobuf",
            "protobuf_tolerance",
            "normalization",
            "evolution",
            "mutations"
        ),
    };

    let mut texts = Vec::new();
    if format == Format::Avro {
        texts.extend(LOGICAL_TYPES.lines());
    }
    for (opening, closing) in [("r#\"", "\"#"), ("r##\"", "\"##")] {
        let tails = sources
            .iter()
            .flat_map(|source| source.split(opening).skip(1));
        for (literal, _) in tails.filter_map(|tail| tail.split_once(closing)) {
            let rows = literal.lines().filter(|line| line.contains(" | "));
            texts.push(literal);
            texts.extend(rows.flat_map(|row| row.split(" | ")));
        }
    }
    texts
}

/// Each schema of the tests, with the next text that is a valid record for it.
pub fn seeds(format: Format) -> Vec<Vec<u8>> {
    let texts = test_texts(format);
    let mut seeds = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let text = match format {
            Format::Protobuf if !text.contains("syntax") => format!("syntax = 'proto3'; {text}"),
            _ => text.to_string(),
        };
        let Ok(schema) = Schema::parse(format, &text, &[]) else {
            seeds.push(text.into_bytes());
            continue;
        };

        let (json, payload) = texts[index + 1..]
            .iter()
            .find_map(|json| {
                Some((
                    *json,
                    schema.encode_as(json, None, Notation::Readable).ok()?,
                ))
            })
            .unwrap_or_default();
        let seed =
            |first: &[u8]| parts::join(&[first, json.as_bytes(), &payload[..], text.as_bytes()]);
        seeds.push(seed(text.as_bytes()));
        if let Ok(Some(serialized)) = schema.formatted("serialized") {
            let descriptor = BASE64_STANDARD.decode(serialized).expect("it is Base64");
            seeds.push(seed(&[vec![DESCRIPTOR], descriptor].concat()));
        }
    }
    seeds
}

pub fn parse(format: Format, input: &[u8]) -> bool {
    let [text, json, payload, other] = parts::split(input);
    let text = match text {
        [DESCRIPTOR, descriptor @ ..] => BASE64_STANDARD.encode(descriptor),
        _ => String::from_utf8_lossy(text).into_owned(),
    };
    let other = String::from_utf8_lossy(other);

    let parsed = Schema::parse(format, &text, &[]).inspect(assert_loads_after_restart);
    let dependencies = [Dependency {
        name: "a",
        text: &other,
    }];
    let Ok(schema) = parsed.or_else(|_| Schema::parse_stored(format, &text, &dependencies)) else {
        return false;
    };

    let _ = schema.normalized_text();
    for style in ["resolved", "serialized", "ignore_extensions"] {
        let _ = schema.formatted(style);
    }
    convert(&schema, &String::from_utf8_lossy(json), payload);
    if let Ok(other) = Schema::parse_stored(format, &other, &[]) {
        let _ = schema.check_reads(&other, &mut Budget::for_compatibility());
        let _ = other.check_reads(&schema, &mut Budget::for_compatibility());
    }
    true
}

/// The registry stores the printed text of an accepted schema, so that text must be valid too.
fn assert_loads_after_restart(schema: &Schema) {
    if let Err(error) = Schema::parse_stored(schema.format(), schema.text(), &[]) {
        panic!("the stored text is invalid: {error}\n{}", schema.text());
    }
}

fn convert(schema: &Schema, json: &str, payload: &[u8]) {
    for notation in [Notation::Standard, Notation::Readable] {
        let _ = schema.encode_as(json, None, notation);
        if let Ok(decoded) = schema.decode_as(payload, notation)
            && let Err(Error::Invalid(reason)) = Json::parse(&decoded)
        {
            panic!("a decoded record is not JSON: {reason}\n{decoded}");
        }
    }
}
