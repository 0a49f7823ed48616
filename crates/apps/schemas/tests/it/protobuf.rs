//! Protobuf.

use std::assert_matches;

use milena_schemas::Format::Protobuf;
use milena_schemas::{Dependency, Error, Limit, Schema};

use super::{parse, reasons};

pub const ORDER: &str = r#"syntax = 'proto3'; // a comment
import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
package shop; option java_package = "com." "shop";
enum State { NEW = 0; PAID = 1 [deprecated = true]; }
message Order {
  message Line { optional int32 count = 1; }
  oneof payment { string card = 5; State state = 4; }
  map<string,Line> lines = 3;
  google.protobuf.Timestamp at = 0x2 [json_name = "when", (confluent.field_meta) = { tags: "a" tags: "b" }];
  reserved 9 to 11, 7;
}
message Other {}
service Shop { rpc Put(stream Order) returns (Other); }"#;

const STORED: &str = r#"syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.shop";

message Order {
  reserved 9 to 11, 7;

  map<string, Line> lines = 3;
  google.protobuf.Timestamp at = 2 [
    (confluent.field_meta) = {
      tags: [
        "a",
        "b"
      ]
    },
    json_name = "when"
  ];

  oneof payment {
    string card = 5;
    State state = 4;
  }

  message Line {
    optional int32 count = 1;
  }
}
message Other {}
enum State {
  NEW = 0;
  PAID = 1 [deprecated = true];
}

service Shop {
  rpc Put (stream Order) returns (Other);
}
"#;

#[test]
fn prints_in_confluents_layout() {
    assert_eq!(parse(Protobuf, ORDER).text(), STORED);
    assert_eq!(parse(Protobuf, STORED).text(), STORED);
}

#[test]
fn a_descriptor_normalizes_to_the_same_text_as_its_source() {
    let schema = parse(Protobuf, ORDER);
    let normalized = schema.normalized_text().unwrap();
    assert!(
        normalized
            .contains("  reserved 7;\n  reserved 9 to 11;\n\n  .google.protobuf.Timestamp at = 2")
    );
    assert!(normalized.contains("map<string, .shop.Order.Line> lines = 3;"));
    let lifted = parse(Protobuf, &schema.formatted("serialized").unwrap().unwrap());
    assert!(
        lifted
            .text()
            .contains("repeated .shop.Order.LinesEntry lines = 3;")
    );
    assert_eq!(lifted.normalized_text().unwrap(), normalized);
    assert_eq!(reasons(&lifted, &schema) + &reasons(&schema, &lifted), "");
}

#[test]
fn supports_proto2() {
    let text = r#"message M { required bytes b = 1 [default = "\001x"]; optional group G = 2 { optional int32 i = 3; }
        extensions 10 to max; } extend M { optional double d = 10 [default = -inf]; } option (undeclared).x = 1;"#;
    let schema = parse(Protobuf, text);
    assert_eq!(parse(Protobuf, schema.text()).text(), schema.text());
    assert_eq!(
        schema.encode(r#"{"b":"AQ==","g":{"i":1}}"#, None).unwrap(),
        [0, 10, 1, 1, 19, 24, 1, 20]
    );
    assert!(
        schema
            .encode("{}", None)
            .unwrap_err()
            .to_string()
            .contains("required field M.b")
    );
}

#[test]
fn imports_come_only_from_references() {
    let text = r#"syntax = "proto3"; import "Cargo.toml"; message M { D d = 1; }"#;
    assert!(
        Schema::parse(Protobuf, text, &[])
            .unwrap_err()
            .to_string()
            .contains("not among the references")
    );
    let with = |dependency| {
        Schema::parse(
            Protobuf,
            text,
            &[Dependency {
                name: "Cargo.toml",
                text: dependency,
            }],
        )
    };
    let (old, new) = (
        with("message D { optional int32 x = 1; }"),
        with("message D { optional string x = 1; }"),
    );
    assert_eq!(
        reasons(&new.unwrap(), &old.unwrap()),
        "FIELD_SCALAR_KIND_CHANGED #/D/1"
    );
    assert!(
        with(text)
            .unwrap_err()
            .to_string()
            .contains("imports itself")
    );
}

#[test]
fn rejects_invalid_files() {
    let bodies = [
        "X x = 1;",
        "int32 a = 1; int32 b = 1;",
        "int32 a = 0;",
        "required int32 a = 1;",
        "map<float, int32> m = 1;",
        "option map_entry = true;",
        "reserved 1; int32 a = 1;",
        "int32 a = 1",
    ];
    for body in bodies {
        let result = Schema::parse(
            Protobuf,
            &format!("syntax = \"proto3\"; message M {{ {body} }}"),
            &[],
        );
        assert_matches!(result, Err(Error::Invalid(_)), "{body}");
    }
}

#[test]
fn applies_confluents_rules() {
    let cases = [
        ("int32 a = 1;", "bool renamed = 1; string b = 2;", ""),
        (
            "int32 a = 1;",
            "sint32 a = 1;",
            "FIELD_SCALAR_KIND_CHANGED #/M/1",
        ),
        ("int32 a = 1;", "M a = 1;", "FIELD_KIND_CHANGED #/M/1"),
        (
            "optional int32 a = 1;",
            "repeated int32 a = 1;",
            "FIELD_NUMERIC_LABEL_CHANGED #/M/1",
        ),
        ("optional string a = 1;", "repeated bytes a = 1;", ""),
        ("message N {}", "", "MESSAGE_REMOVED #/M.N"),
        (
            "message N {} N a = 1;",
            "message N {} M a = 1;",
            "FIELD_NAMED_TYPE_CHANGED #/M/1",
        ),
        (
            "map<string, int32> a = 1;",
            "map<string, float> b = 1;",
            "FIELD_SCALAR_KIND_CHANGED #/M/1",
        ),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", ""),
        (
            "int32 a = 1; int32 b = 2;",
            "oneof o { int32 a = 1; int32 b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF #/M/o",
        ),
        (
            "oneof o { int32 a = 1; int32 b = 2; }",
            "oneof o { int32 a = 1; }",
            "ONEOF_FIELD_REMOVED #/M/o/2",
        ),
        ("oneof o { int32 a = 1; int32 b = 2; }", "", ""),
    ];
    let schema = |body| {
        parse(
            Protobuf,
            &format!("syntax = \"proto3\"; message M {{ {body} }}"),
        )
    };
    for (old, new, expected) in cases {
        assert_eq!(
            reasons(&schema(new), &schema(old)),
            expected,
            "{old} -> {new}"
        );
    }
}

#[test]
fn message_indexes_select_the_message() {
    let schema = parse(Protobuf, ORDER);
    let cases: [(_, _, &[u8]); 3] = [
        (
            None,
            r#"{"when":"1970-01-01T00:00:01Z"}"#,
            &[0, 18, 2, 8, 1],
        ),
        (Some("Other"), "{}", &[2, 2]),
        (Some("shop.Order.Line"), r#"{"count":3}"#, &[4, 0, 0, 8, 3]),
    ];
    for (message, json, bytes) in cases {
        assert_eq!(schema.encode(json, message).unwrap(), bytes);
        assert_eq!(schema.decode(bytes).unwrap(), json);
    }
    assert_matches!(schema.decode(&[2, 8]), Err(Error::Data(_)));
}

#[test]
fn nesting_is_limited() {
    for opening in [
        "message M {",
        "message M { optional group G = 1 {",
        "option a = {b {",
        "option a = [[",
    ] {
        let (first, repeated) = opening.split_at(
            opening
                .find(['[', 'b'])
                .or(opening.find("optional"))
                .unwrap_or(0),
        );
        let text = first.to_owned() + &repeated.repeat(50_000);
        assert_eq!(
            Schema::parse(Protobuf, &text, &[]).unwrap_err(),
            Error::Limit(Limit::DeclarationDepth),
            "{opening}"
        );
    }
    let schema = parse(
        Protobuf,
        r#"import "google/protobuf/any.proto"; message M { optional google.protobuf.Any a = 1; }"#,
    );
    let field = |tag: u8, bytes: &[u8]| {
        [
            &[tag, bytes.len() as u8 | 0x80, (bytes.len() >> 7) as u8],
            bytes,
        ]
        .concat()
    };
    let wrap = |inner: Vec<u8>, _| field(10, &[field(10, b"t/M"), field(18, &inner)].concat());
    let payload = |depth| [vec![0], (0..depth).fold(Vec::new(), wrap)].concat();
    assert!(schema.decode(&payload(49)).is_ok());
    assert_eq!(
        schema.decode(&payload(1000)),
        Err(Error::Limit(Limit::Depth))
    );
}

#[test]
fn a_schema_cannot_evade_the_limit_by_defining_its_own_any() {
    let text = "package google.protobuf; message Any { optional bytes url = 1; optional bytes value = 2; }";
    let field = |tag: u8, bytes: &[u8]| {
        [
            &[tag, bytes.len() as u8 | 0x80, (bytes.len() >> 7) as u8],
            bytes,
        ]
        .concat()
    };
    let wrap =
        |inner: Vec<u8>, _| [field(10, b"t/google.protobuf.Any"), field(18, &inner)].concat();
    let payload = [vec![0], (0..500).fold(Vec::new(), wrap)].concat();
    assert_eq!(
        parse(Protobuf, text).decode(&payload),
        Err(Error::Limit(Limit::Depth))
    );
}

#[test]
fn options_cannot_inflate_the_printed_text() {
    let limit = |text: String| Schema::parse(Protobuf, &text, &[]).unwrap_err();
    let values = format!("option (a) = [{}];", "1,".repeat(100_001));
    assert_eq!(limit(values), Error::Limit(Limit::Declarations));
    let ranges = format!(
        "message M {{ extensions {}1 [(a) = '{}']; }}",
        "1,".repeat(900),
        "x".repeat(9000)
    );
    assert_eq!(limit(ranges), Error::Limit(Limit::SchemaBytes));
}

#[test]
fn all_built_in_files_can_be_imported_together() {
    // The paths come from the table itself, so that a file that is added there is tested too.
    let literals = include_str!("../../src/protobuf/builtin.rs").split('"');
    let paths = literals.filter(|text| text.contains('/') && text.ends_with(".proto"));
    let imports: String = paths.flat_map(|path| ["import \"", path, "\";"]).collect();
    assert!(imports.matches("import").count() >= 20, "{imports}");
    let text = format!("{imports} message M {{ optional google.type.Money price = 1; }}");
    let schema = Schema::parse(Protobuf, &text, &[]).unwrap();
    assert_eq!(
        schema.encode(r#"{"price":{"units":"3"}}"#, None).unwrap(),
        [0, 10, 2, 16, 3]
    );
}
