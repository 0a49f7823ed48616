//! Avro's logical types in both notations.

use milena_schemas::Format::Avro;
use milena_schemas::Notation::Readable;
use milena_schemas::Schema;

use super::parse;

const PRICE: &str = r#"{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}"#;

/// `name` is an underlying type and a logical type, or a kind of decimal.
fn schema(name: &str) -> Schema {
    let fixed = r#""type":"fixed","name":"F","size""#;
    let text = match name.split_once(' ') {
        None if name == "price" => PRICE.into(),
        None if name == "optional" => format!(r#"[{PRICE},"null"]"#),
        None => PRICE.replace(r#""type":"bytes""#, &format!("{fixed}:5")),
        Some(("fixed", logical)) => format!(r#"{{{fixed}:16,"logicalType":"{logical}"}}"#),
        Some((kind, logical)) => format!(r#"{{"type":"{kind}","logicalType":"{logical}"}}"#),
    };
    parse(Avro, &text)
}

/// The type, the input, the value in the standard notation, and the output if it differs from the input.
const VALUES: &str = r#"
price | "19.99" | "\u0007Ï" |
price | 19.99 | "\u0007Ï" | "19.99"
price | "-0.05" | "û" |
price | "1.280" | "\u0000\u0080" | "1.28"
price | 1e2 | "'\u0010" | "100.00"
optional | "19.99" | {"bytes":"\u0007Ï"} |
fixed-price | "-0.01" | "ÿÿÿÿÿ" |
bytes big-decimal | "1.5" | "\u0002\u000F\u0002" |
int date | "2024-02-29" | 19782 |
int date | -1 | -1 | "1969-12-31"
int date | 2147483647 | 2147483647 |
int time-millis | "14:30" | 52200000 | "14:30:00"
long time-micros | "00:00:01.000250" | 1000250 |
long timestamp-millis | "1969-12-31T23:59:59.999Z" | -1 |
long timestamp-micros | "1970-01-01 02:00:00.5+02:00" | 500000 | "1970-01-01T00:00:00.500000Z"
long timestamp-nanos | "2262-04-11T23:47:16.854775807Z" | 9223372036854775807 |
long local-timestamp-millis | "2024-03-01T14:30:00" | 1709303400000 |
fixed uuid | "41414141-4242-4343-4444-454545454545" | "AAAABBCCDDEEEEEE" |
string date | "no logical type" | "no logical type" |
"#;

#[test]
fn both_notations_produce_the_same_bytes() {
    for line in VALUES.trim().lines() {
        let parts: Vec<&str> = line.split('|').map(str::trim).collect();
        let schema = schema(parts[0]);
        let bytes = schema.encode_as(parts[1], None, Readable).expect(line);
        assert_eq!(schema.encode(parts[2], None).as_ref(), Ok(&bytes), "{line}");
        let output = if parts[3].is_empty() {
            parts[1]
        } else {
            parts[3]
        };
        assert_eq!(schema.decode_as(&bytes, Readable).expect(line), output);
    }
}

#[test]
fn a_value_is_never_rounded_or_guessed() {
    for (name, value, reason) in [
        ("price", "19.999", "more than 2 decimal places"),
        ("optional", "100000000", "precision of 10 digits"),
        ("price", "1e999999999", "expected a decimal"),
        ("price", "1_0", "expected a decimal"),
        ("price", "", "expected a decimal"),
        ("int date", "2023-02-29", "expected a date"),
        ("int time-millis", "24:00", "expected a time"),
        ("int time-millis", "10:00:00.0001", "3 decimal places"),
        (
            "long timestamp-millis",
            "2024-03-01T14:30:00",
            "with a zone",
        ),
        ("long timestamp-nanos", "2300-01-01T00:00Z", "timestamp"),
        (
            "long local-timestamp-millis",
            "2024-03-01T14:30Z",
            "without",
        ),
        ("string uuid", "41414141", "expected a UUID"),
    ] {
        let result = schema(name).encode_as(&format!("\"{value}\""), None, Readable);
        let error = result.expect_err(value).to_string();
        assert!(error.contains(reason), "{value}: {error}");
    }
}

#[test]
fn the_standard_notation_rejects_a_decimal_beyond_its_precision() {
    for name in ["price", "optional", "fixed-price"] {
        let error = schema(name).encode(r#""19.99""#, None).unwrap_err();
        assert!(error.to_string().contains("precision of 10"), "{error}");
    }
}

#[test]
fn the_standard_notation_needs_an_escape_for_text_that_looks_like_a_number() {
    let schema = schema("price");
    for (text, escaped) in [
        (r#""$9.9""#, r#""\u00249.9""#),
        (r#""9.9\n""#, r#""\u0039.9\n""#),
        (r#""9\"""#, r#""\u0039\"""#),
        (r#""NaN""#, r#""\u004eaN""#),
        (r#""null""#, r#""\u006eull""#),
    ] {
        let error = schema.encode(text, None).unwrap_err().to_string();
        assert!(error.contains(escaped), "{error}");
        let bytes = schema.encode(escaped, None).unwrap();
        assert_eq!(schema.decode(&bytes).unwrap(), escaped);
    }
}

#[test]
fn a_default_is_always_in_the_standard_notation() {
    let fields =
        format!(r#"{{"name":"a","type":{PRICE},"default":"1"}},{{"name":"b","type":{PRICE}}}"#);
    let text = format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#);
    let bytes = parse(Avro, &text).encode_as(r#"{"b":"1"}"#, None, Readable);
    assert_eq!(bytes.unwrap(), [2, b'1', 2, 100]);
}
