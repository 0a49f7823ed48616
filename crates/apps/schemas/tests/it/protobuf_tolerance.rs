//! Unusual Protobuf files that protoc or Confluent's registry accepts.

use milena_schemas::Format::Protobuf;
use milena_schemas::{Dependency, Schema};

use super::{parse, reasons};

fn proto3(declarations: &str) -> String {
    format!("syntax = \"proto3\"; package a.b; {declarations}")
}

fn with_references(declarations: &str, references: &[(&str, &str)]) -> Schema {
    let references: Vec<_> = references
        .iter()
        .map(|(name, text)| Dependency { name, text })
        .collect();
    Schema::parse(Protobuf, &proto3(declarations), &references).expect(declarations)
}

fn assert_round_trip(schema: &Schema, json: &str) {
    assert_eq!(
        schema
            .decode(&schema.encode(json, None).expect(json))
            .unwrap(),
        json
    );
}

/// Declarations, a record, and whether `validateFields` accepts the file.
const CASES: &str = r#"
message M { a.b /* */ .M .N n = 1; a. b . M m = 2; message N {} } | {"n":{},"m":{}} | valid
message M { string id = 1; string _id = 2; } | {"id":"a","Id":"b"} | valid
message M { string user_name = 1; string username = 2; } | {"userName":"a","username":"b"} | valid
message M { int32 a_b = 1; int32 aB = 2; } | {"a_b":1,"aB":2} | valid
import "unused.proto"; message M { option (x).y.(z.z) = < [t.com/p.Q] { a: 1 } >; } | {} | valid
message M { google.protobuf.Timestamp t = 1; google.type.Date d = 2; } | {"t":"1970-01-01T00:00:01Z","d":{}} | invalid
message M { E e = 1; } enum E { OPEN = 1; } | {"e":"OPEN"} | invalid
message M { repeated E e = 1; } enum E { A = 1; Z = 0; B = 1; } | {"e":["Z"]} | invalid
message M { E e = 1; } enum E { NONE = 0; A = 1; } enum F { NONE = 0; } | {"e":"A"} | invalid
"#;

#[test]
fn they_are_accepted_and_convert_records() {
    for line in CASES.trim().lines() {
        let parts: Vec<&str> = line.split('|').map(str::trim).collect();
        let schema = parse(Protobuf, &proto3(parts[0]));
        assert_round_trip(&schema, parts[1]);
        assert_eq!(
            schema.validate_fields().is_ok(),
            parts[2] == "valid",
            "{line}"
        );
        assert_eq!(parse(Protobuf, schema.text()).text(), schema.text());
        let descriptor = parse(Protobuf, &schema.formatted("serialized").unwrap().unwrap());
        assert!(!descriptor.text().contains('#') && !descriptor.text().contains("json_name"));
        assert_eq!(reasons(&descriptor, &schema), "");
    }
}

#[test]
fn a_field_with_a_similar_name_keeps_its_name() {
    let [old, new] = ["string", "int32"].map(|it| {
        parse(
            Protobuf,
            &proto3(&format!("message M {{ {it} id = 1; string _id = 2; }}")),
        )
    });
    assert_eq!(
        old.encode(r#"{"_id":"b"}"#, None).unwrap(),
        [0, 18, 1, b'b']
    );
    assert_eq!(reasons(&new, &old), "FIELD_SCALAR_KIND_CHANGED #/M/1");
    assert_eq!(Vec::from_iter(old.fields()), ["_id", "id"]);
}

#[test]
fn a_reference_can_have_another_name_than_its_import() {
    let [old, new] = ["int32", "string"].map(|kind| {
        let text = proto3(&format!("message D {{ {kind} x = 1; }}"));
        with_references(
            r#"import "d.proto"; message M { D d = 1; }"#,
            &[("D", &text), ("copy", &text)],
        )
    });
    assert_round_trip(&old, r#"{"d":{"x":1}}"#);
    assert_eq!(reasons(&new, &old), "FIELD_SCALAR_KIND_CHANGED #/D/1");
}

#[test]
fn a_file_with_only_a_public_import_stands_for_that_file() {
    let [old, new] = ["int32", "string"].map(|kind| {
        let text =
            format!("package c; message First {{ optional {kind} x = 1; }} message Second {{}}");
        with_references(r#"import public "c.proto";"#, &[("c.proto", &text)])
    });
    assert_eq!(old.decode(&[0, 8, 5]).unwrap(), r#"{"x":5}"#);
    assert_eq!(old.encode("{}", Some("Second")).unwrap(), [2, 2]);
    assert_eq!(reasons(&new, &old), "FIELD_SCALAR_KIND_CHANGED #/First/1");
}

#[test]
fn a_carriage_return_ends_a_comment() {
    let expected = "message M {}\n";
    for text in [
        "// a\rmessage M {}\r",
        "\u{feff}// a\r\nmessage M {}\r\n",
        "// a\rb\nmessage M {}",
    ] {
        assert_eq!(parse(Protobuf, text).text().trim_start(), expected);
    }
    assert!(Schema::parse(Protobuf, "// only a comment", &[]).is_err());
}

#[test]
fn only_a_stored_file_can_use_a_reserved_number() {
    let text = proto3("message M { reserved 1; int32 a = 1; }");
    assert!(Schema::parse(Protobuf, &text, &[]).is_err());
    assert_round_trip(
        &Schema::parse_stored(Protobuf, &text, &[]).unwrap(),
        r#"{"a":1}"#,
    );
}

#[test]
fn a_descriptor_is_stored_as_confluents_registry_stores_it() {
    let text = proto3(
        r#"import "google/protobuf/descriptor.proto"; import "confluent/meta.proto";
        extend google.protobuf.FieldOptions { bool pii = 5000; }
        message M { M m = 1 [(pii) = true, lazy = true, deprecated = true,
          (confluent.field_meta) = { params: { key: "scale" value: "2" } }]; }"#,
    );
    let descriptor = parse(Protobuf, &text)
        .formatted("serialized")
        .unwrap()
        .unwrap();
    let options = |text: &String| -> String {
        let rest = text.split_once("m = 1").unwrap().1;
        rest.split(';').next().unwrap().split_whitespace().collect()
    };
    let schema = parse(Protobuf, &descriptor);
    let texts = schema.known_texts(false).unwrap();
    assert_eq!(texts[1], schema.text());
    assert_eq!(
        options(&texts[1]),
        r#"[deprecated=true,(confluent.field_meta)={params:[{value:"2",key:"scale"}]}]"#
    );
    assert!(options(&texts[0]).starts_with("[lazy=true,") && texts[0].contains("(a.b.pii) = true"));
}

#[test]
fn a_package_can_have_hyphens_and_leading_digits() {
    for package in ["my-db.public.t", "db.2024", "1st.db"] {
        let text = format!(
            "syntax = \"proto3\"; package {package}; message M {{ N n = 1; }} message N {{}}"
        );
        let schema = parse(Protobuf, &text);
        assert_round_trip(&schema, r#"{"n":{}}"#);

        // These forms also have the package in the names of types.
        let normalized = schema.normalized_text().unwrap();
        assert!(
            normalized.contains(&format!(".{package}.N n = 1;")),
            "{normalized}"
        );
        for form in [normalized, schema.formatted("serialized").unwrap().unwrap()] {
            assert_eq!(reasons(&parse(Protobuf, &form), &schema), "");
        }
    }
    for invalid in [
        "package a..b;",
        "package a+b;",
        "package ;",
        "message my-message {}",
    ] {
        assert!(Schema::parse(Protobuf, invalid, &[]).is_err(), "{invalid}");
    }
}

#[test]
fn an_empty_any_is_an_empty_object() {
    let declarations =
        "import \"google/protobuf/any.proto\"; message M { google.protobuf.Any one = 1;
        repeated google.protobuf.Any list = 2; map<string, google.protobuf.Any> named = 3; }";
    let schema = parse(Protobuf, &proto3(declarations));
    for (payload, json) in [
        (&b"\0\x0a\0"[..], r#"{"one":{}}"#),
        (b"\0\x12\0\x12\0", r#"{"list":[{},{}]}"#),
        (b"\0\x1a\x03\x0a\x01k", r#"{"named":{"k":{}}}"#),
        (
            b"\0\x0a\x0d\x0a\x07t/a.b.M\x12\x02\x0a\0",
            r#"{"one":{"@type":"t/a.b.M","one":{}}}"#,
        ),
    ] {
        assert_eq!(schema.decode(payload).unwrap(), json);
    }
    // Content without a type must not disappear.
    assert!(schema.decode(b"\0\x0a\x03\x12\x01x").is_err());
}
