//! Avro. The interop part `avro` compares many more schemas with Java.

use std::assert_matches;

use milena_schemas::Format::Avro;
use milena_schemas::{Budget, Dependency, Error, Limit, Schema};

use super::{parse, reasons};

pub const ORDER: &str = r#"{"fields": [ /* a comment */
    {"type": {"type": "long"}, "name": "id", "z": 1, "a": 1e2},
    {"name": "state", "type": {"type": "enum", "name": "shop.State", "symbols": ["NEW", "PAID"]}},
    {"name": "tags", "type": {"type": "map", "values": {"type": "array", "items": "bytes"}}, "default": {}},
    {"name": "next", "type": ["null", "shop.Order"], "default": null}
], "name": "shop.Order", "type": "record"}"#;

#[test]
fn prints_like_java() {
    let schema = parse(Avro, ORDER);
    let expected = concat!(
        r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long","z":1,"a":100.0},"#,
        r#"{"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"]}},{"name":"tags","type":"#,
        r#"{"type":"map","values":{"type":"array","items":"bytes"}},"default":{}},"#,
        r#"{"name":"next","type":["null","Order"],"default":null}]}"#
    );
    assert_eq!(schema.text(), expected);
    assert_eq!(
        schema.normalized_text().unwrap(),
        expected.replace(r#""z":1,"a":100.0"#, r#""a":100.0,"z":1"#)
    );
}

#[test]
fn references_stay_names_unless_resolved() {
    let text = r#"{"type":"fixed","name":"Id","namespace":"a","size":1}"#;
    let schema = Schema::parse(
        Avro,
        r#"["null", "a.Id"]"#,
        &[Dependency { name: "a.Id", text }],
    )
    .unwrap();
    assert_eq!(schema.text(), r#"["null","a.Id"]"#);
    assert_eq!(
        schema.formatted("resolved").unwrap(),
        Some(format!(r#"["null",{text}]"#))
    );
    assert!(Schema::parse(Avro, schema.text(), &[]).is_err());
}

#[test]
fn only_new_schemas_need_valid_names_and_defaults() {
    for field in [
        r#""name":"a-b","type":"int""#,
        r#""name":"a","type":"int","default":"x""#,
    ] {
        let text = format!(r#"{{"type":"record","name":"R","fields":[{{{field}}}]}}"#);
        assert!(Schema::parse(Avro, &text, &[]).is_err());
        assert!(Schema::parse_stored(Avro, &text, &[]).is_ok());
    }
}

#[test]
fn an_incompatibility_names_the_field() {
    let (old, new) = (
        parse(Avro, ORDER),
        parse(Avro, &ORDER.replace("long", "int")),
    );
    assert_eq!(reasons(&old, &new), "");
    let found = new
        .check_reads(&old, &mut Budget::for_compatibility())
        .unwrap();
    assert_eq!(
        (found[0].kind.as_str(), found[0].path.as_str()),
        ("TYPE_MISMATCH", "/fields/0/type")
    );
    assert!(found[0].reason.contains("field 'id'"));
}

#[test]
fn converts_records() {
    let schema = parse(Avro, ORDER);
    let bytes = schema
        .encode(
            r#"{"id":-1,"state":"PAID","tags":{"k":["ÿ"]},"next":{"id":1,"state":"NEW"}}"#,
            None,
        )
        .unwrap();
    assert_eq!(bytes, [1, 2, 2, 2, b'k', 2, 2, 255, 0, 0, 2, 2, 0, 0, 0]);
    let json = schema.decode(&bytes).unwrap();
    assert!(
        json.ends_with(r#""next":{"shop.Order":{"id":1,"state":"NEW","tags":{},"next":null}}}"#)
    );
    assert_eq!(schema.encode(&json, None).unwrap(), bytes);
    let error = schema
        .encode(r#"{"id":1,"state":"LOST"}"#, None)
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "state: expected a value of type shop.State"
    );
}

#[test]
fn hostile_records_hit_a_limit() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    let nulls = parse(Avro, r#"{"type":"array","items":"null"}"#);
    assert_eq!(
        nulls.decode(&huge),
        Err(Error::Limit(Limit::ConversionSteps))
    );
    assert_matches!(
        parse(Avro, r#""string""#).decode(&huge),
        Err(Error::Data(_))
    );
    let endless = parse(
        Avro,
        r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R"}]}"#,
    );
    assert_eq!(endless.decode(&[]), Err(Error::Limit(Limit::Depth)));
}

#[test]
fn deep_schemas_hit_a_limit() {
    let nested =
        |depth: usize| r#"{"type":"array","items":"#.repeat(depth) + "\"int\"" + &"}".repeat(depth);
    assert_eq!(
        Schema::parse(Avro, &nested(50_000), &[]).unwrap_err(),
        Error::Limit(Limit::JsonDepth)
    );
    let deep = parse(Avro, &nested(198));
    assert_eq!(
        deep.check_reads(&deep, &mut Budget::for_compatibility()),
        Err(Error::Limit(Limit::Depth))
    );
    // Forward references nest the types deeply in a flat text.
    let link = |it: u32| {
        format!(
            r#"{{"type":"record","name":"R{it}","fields":[{{"name":"f","type":"R{}"}}]}}"#,
            (it + 1) % 2000
        )
    };
    let chain = format!("[{}]", (0..2000).map(link).collect::<Vec<_>>().join(","));
    assert_eq!(
        Schema::parse(Avro, &chain, &[]).unwrap_err(),
        Error::Limit(Limit::JsonDepth)
    );
}

#[test]
fn a_long_namespace_cannot_be_copied_without_limit() {
    let names: Vec<String> = (0..20_000).map(|it| format!("\"a{it}\"")).collect();
    let (names, space) = (names.join(","), "n".repeat(1000));
    for members in [
        format!(r#""fields":[],"aliases":[{names}]"#),
        format!(r#""fields":[{{"name":"f","type":[{names}]}}]"#),
    ] {
        let text = format!(r#"{{"type":"record","name":"{space}.R",{members}}}"#);
        let error = Schema::parse_stored(Avro, &text, &[]).err();
        assert_eq!(error, Some(Error::Limit(Limit::ExpandedBytes)));
    }
}

#[test]
fn a_type_can_be_defined_again_only_identically() {
    let fixed = |size: u32| format!(r#"{{"type":"fixed","name":"Id","size":{size}}}"#);
    let text = fixed(1);
    let shared = ["first", "second"].map(|name| Dependency { name, text: &text });
    assert_eq!(
        Schema::parse(Avro, &fixed(1), &shared).unwrap().text(),
        r#""Id""#
    );
    assert!(Schema::parse(Avro, &fixed(2), &shared).is_err());
}

#[test]
fn the_type_of_an_object_can_be_a_name() {
    let text = |kind| {
        format!(
            r#"{{"type":"record","name":"a.R","fields":[{{"name":"f","type":["null",{kind}]}}]}}"#
        )
    };
    assert_eq!(
        parse(Avro, &text(r#"{"type":"R"}"#)).text(),
        parse(Avro, &text(r#""R""#)).text()
    );
    assert!(Schema::parse(Avro, &text(r#"{"type":"Other"}"#), &[]).is_err());
}
