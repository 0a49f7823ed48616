//! Mutates schemas, descriptors and records. Nothing may panic, and the text of an accepted schema must be stable.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_base::Prng;
use milena_schemas::json::Json;
use milena_schemas::{Error, Format, Schema};

use super::{avro, json_schema, parse, protobuf, reasons};

const SAMPLES: [(Format, &str, &str); 3] = [
    (
        Format::Avro,
        avro::ORDER,
        r#"{"id":1,"state":"NEW","tags":{"k":["v"]},"next":{"id":2,"state":"PAID"}}"#,
    ),
    (
        Format::Json,
        json_schema::ORDER,
        r#"{"id":2,"next":{"id":3.0e0},"tags":["y\u00e9\n",1]}"#,
    ),
    (
        Format::Protobuf,
        protobuf::ORDER,
        r#"{"when":"2020-01-01T00:00:00Z","lines":{"k":{"count":1}},"card":"c"}"#,
    ),
];

fn mutate(original: &[u8], prng: &mut Prng) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for _ in 0..=prng.below(2) {
        let [at, from] = [0, 1].map(|_| prng.below(bytes.len() as u64) as usize);
        let piece = from..(from + 1 + prng.below(12) as usize).min(bytes.len());
        match prng.below(5) {
            0 => bytes[at] = prng.next_u64() as u8,
            1 => bytes[at] = bytes[from],
            2 => bytes[at] ^= 1 << prng.below(4),
            3 if piece.len() < bytes.len() => drop(bytes.drain(piece)),
            _ => drop(bytes.splice(at..at, bytes[piece].to_vec())),
        }
    }
    bytes
}

/// Returns whether the text is a valid schema.
fn exercise(original: &Schema, text: &str, payload: &[u8]) -> bool {
    let Ok(schema) = Schema::parse(original.format(), text, &[]) else {
        return false;
    };
    let again = parse(schema.format(), schema.text());
    assert_eq!(again.text(), schema.text());
    assert_eq!(reasons(&again, &schema), "", "{text}");
    let normalized = schema.normalized_text().unwrap();
    assert_eq!(parse(schema.format(), &normalized).text(), normalized);
    schema.formatted("serialized").unwrap();
    reasons(&schema, original);
    decode(&schema, payload);
    true
}

fn decode(schema: &Schema, payload: &[u8]) {
    match schema.decode(payload) {
        Ok(json) => assert!(Json::parse(&json).is_ok(), "{json}"),
        Err(error) => assert!(!matches!(error, Error::Invalid(_)), "{error}"),
    }
}

#[test]
fn mutated_schemas() {
    let prng = &mut Prng::new(1);
    for (format, text, record) in SAMPLES {
        let original = parse(format, text);
        let payload = original.encode(record, None).unwrap();
        let texts =
            (0..1200).map(|_| String::from_utf8_lossy(&mutate(text.as_bytes(), prng)).into_owned());
        assert!(
            texts
                .filter(|text| exercise(&original, text, &payload))
                .count()
                > 10
        );
    }
}

#[test]
fn mutated_descriptors() {
    let prng = &mut Prng::new(2);
    let original = parse(Format::Protobuf, protobuf::ORDER);
    let payload = original.encode(SAMPLES[2].2, None).unwrap();
    let descriptor = STANDARD
        .decode(original.formatted("serialized").unwrap().unwrap())
        .unwrap();
    let texts = (0..600).map(|_| STANDARD.encode(mutate(&descriptor, prng)));
    assert!(
        texts
            .filter(|text| exercise(&original, text, &payload))
            .count()
            > 10
    );
}

#[test]
fn mutated_records() {
    let prng = &mut Prng::new(3);
    for (format, text, record) in SAMPLES {
        let schema = parse(format, text);
        let payload = schema.encode(record, None).unwrap();
        for _ in 0..5000 {
            decode(&schema, &mutate(&payload, prng));
            let json = String::from_utf8_lossy(&mutate(record.as_bytes(), prng)).into_owned();
            assert_eq!(
                Json::parse(&json).is_ok(),
                serde_json::from_str::<serde_json::Value>(&json).is_ok(),
                "{json}"
            );
            if let Ok(payload) = schema.encode(&json, None) {
                assert!(schema.decode(&payload).is_ok(), "{json}");
            }
        }
    }
}
