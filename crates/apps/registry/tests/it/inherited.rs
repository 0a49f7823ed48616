//! Versions that another registry or an earlier release stored, and `validateFields`.

use milena_schemas::json::Json;
use milena_schemas::{Format, Schema};

use super::Registry;

fn body(kind: &str, text: &str) -> Json {
    Json::object([("schemaType", kind.into()), ("schema", text.into())])
}

impl Registry {
    fn inherit(&mut self, subject: &str, id: i32, kind: &str, text: &str) {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{id}}}"#);
        let value = format!(r#"{{"id":{id},{}"#, &body(kind, text).to_string()[1..]);
        self.state
            .replay(0, key.as_bytes(), Some(value.as_bytes()))
            .unwrap();
    }

    /// Returns the id in the response, or the error.
    fn id(&mut self, target: &str, kind: &str, text: &str) -> String {
        let response = self.call(&format!("POST /subjects/{target} {}", body(kind, text)));
        Json::parse(&response).map_or(response, |it| it.get("id").unwrap().to_string())
    }

    fn assert_finds(&mut self, subject: &str, kind: &str, text: &str, id: &str) {
        for target in [subject.to_owned(), format!("{subject}/versions")] {
            assert_eq!(self.id(&target, kind, text), id, "{target}: {text}");
        }
    }
}

#[test]
fn an_unparsable_version_is_found_and_listed_but_never_compatible() {
    for (kind, stored, valid) in [
        ("AVRO", r#""Missing""#, r#""int""#),
        ("JSON", r#"{"$ref":"https://example.com/a"}"#, "{}"),
        ("PROTOBUF", "edition = \"2023\";", "message M {}"),
        ("PROTOBUF", "message M { Missing m = 1; }", "message M {}"),
    ] {
        let mut registry = Registry::default();
        registry.inherit("s", 7, kind, stored);
        registry.assert_finds("s", kind, stored, "7");
        assert_eq!(registry.id("s?normalize=true", kind, stored), "7");
        assert_eq!(registry.id("other/versions", kind, stored), "error 42201");
        let listed: Vec<i32> = registry
            .state
            .unparsable()
            .map(|it| it.0.schema.id)
            .collect();
        assert_eq!(listed, [7]);
        let check = registry.call(&format!(
            "POST /compatibility/subjects/s/versions?verbose=true {}",
            body(kind, valid)
        ));
        assert!(
            check.starts_with(r#"{"is_compatible":false"#)
                && check.contains("OLD_SCHEMA_UNPARSABLE"),
            "{check}"
        );
        assert_eq!(registry.id("s/versions", kind, valid), "error 40901");
        assert_eq!(registry.id("s/versions?force=true", kind, valid), "8");
    }
}

#[test]
fn an_import_stores_an_unparsable_text_as_it_is() {
    for (kind, text) in [
        ("AVRO", r#" "Missing""#),
        ("JSON", r#"{ "$ref": "x" }"#),
        ("JSON", "{"),
        ("JSON", &"[".repeat(300)),
        ("PROTOBUF", "edition = \"2023\";"),
    ] {
        let mut registry = Registry::default();
        let import = format!(
            r#"POST /subjects/s/versions {{"id":4,{}"#,
            &body(kind, text).to_string()[1..]
        );
        registry.check(r#"PUT /mode {"mode":"IMPORT"} => .."#);
        for _ in 0..2 {
            registry.check(&format!(r#"{import} => {{"version":1,"id":4,.."#));
        }
        assert_eq!(registry.call("GET /schemas/ids/4/schema"), text);

        registry.check(r#"PUT /mode {"mode":"READWRITE"} => .."#);
        registry.assert_finds("s", kind, text, "4");
        assert_eq!(registry.id("s/versions?normalize=true", kind, text), "4");
    }
}

#[test]
fn an_import_keeps_the_printed_text_that_its_id_already_has() {
    Registry::default().check(
        r#"
        PUT /mode {"mode":"IMPORT"} => ..
        POST /subjects/s/versions {"id":4,"schemaType":"JSON","schema":"{\"$ref\":\"x\"}"} => {"version":1,"id":4,..
        POST /subjects/s {"schemaType":"JSON","schema":"{ \"$ref\": \"x\" }"} => .."id":4..
        POST /subjects/t/versions {"id":4,"schemaType":"JSON","schema":"{ \"$ref\": \"x\" }"} => {"version":1,"id":4,..
        "#,
    );
}

#[test]
fn registering_a_stored_text_with_normalize_adds_the_normalized_version() {
    for (kind, text) in [
        ("JSON", r#"{"type":"object","title":"T"}"#),
        (
            "PROTOBUF",
            "message M { optional int32 b = 2; optional int32 a = 1; }",
        ),
    ] {
        let mut registry = Registry::default();
        assert_eq!(registry.id("s/versions", kind, text), "1");
        let stored = registry.call("GET /schemas/ids/1/schema");
        assert_eq!(registry.id("s?normalize=true", kind, &stored), "1");

        for target in [
            "s/versions?normalize=true",
            "s/versions?normalize=true",
            "s?normalize=true",
        ] {
            assert_eq!(registry.id(target, kind, &stored), "2", "{target}");
        }
        registry.assert_finds("s", kind, &stored, "1");
    }
}

#[test]
fn propagating_tags_fails_only_if_there_are_any() {
    let message = |option: &str| {
        format!(
            "import \"confluent/meta.proto\"; message M {{ optional int32 tags = 1 [{option}]; }}"
        )
    };
    let documented = message(r#"(confluent.field_meta) = { doc: "d" }"#);
    for (kind, plain, tagged) in [
        (
            "AVRO",
            r#""int""#,
            r#"{"type":"int","confluent:tags":["PII"]}"#,
        ),
        ("JSON", "{}", r#"{"confluent:tags":["PII"]}"#),
        (
            "PROTOBUF",
            &documented,
            &message(r#"(confluent.field_meta).tags = "PII""#),
        ),
        (
            "PROTOBUF",
            &documented,
            &message(r#"(confluent.field_meta)={tags:["PII"]}"#),
        ),
    ] {
        let mut registry = Registry::default();
        for (text, response) in [
            (plain, r#"{"version":1,.."#),
            (tagged, r#"{"version":2,.."#),
            (tagged, r#"{"version":2,.."#),
            (plain, "error 42205"),
        ] {
            let members = &body(kind, text).to_string()[1..];
            registry.check(&format!(
                r#"POST /subjects/s/versions {{"propagateSchemaTags":true,{members} => {response}"#
            ));
        }
    }
}

#[test]
fn the_order_of_avros_properties_does_not_matter() {
    let first = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    let second = r#"{"type":"bytes","scale":2,"precision":9,"logicalType":"decimal"}"#;
    let mut registry = Registry::default();
    registry.inherit("s", 1, "AVRO", first);
    registry.assert_finds("s", "AVRO", second, "1");
    assert_eq!(
        registry.id("s", "AVRO", &second.replace('2', "3")),
        "error 40403"
    );
    // The first release stored both orders, and each keeps its id.
    registry.inherit("s", 2, "AVRO", second);
    registry.assert_finds("s", "AVRO", first, "1");
    registry.assert_finds("s", "AVRO", second, "2");
}

#[test]
fn a_descriptor_finds_its_text_with_or_without_custom_options() {
    let text = |option| {
        format!(
            "syntax = \"proto3\"; import \"google/protobuf/descriptor.proto\"; message M {{ string a = 1 {option}; }}
            extend .google.protobuf.FieldOptions {{ bool pii = 5000; }}"
        )
    };
    let (plain, detailed) = (text(""), text("[(pii) = true]"));
    let schema = Schema::parse(Format::Protobuf, &detailed, &[]).unwrap();
    let descriptor = schema.formatted("serialized").unwrap().unwrap();
    let mut registry = Registry::default();
    registry.inherit("s", 1, "PROTOBUF", &plain);
    registry.assert_finds("s", "PROTOBUF", &descriptor, "1");
    assert_eq!(registry.id("s", "PROTOBUF", &detailed), "error 40403");
    // The first release kept the options.
    registry.inherit("s", 2, "PROTOBUF", schema.text());
    registry.assert_finds("s", "PROTOBUF", &descriptor, "2");
    assert_eq!(registry.id("other/versions", "PROTOBUF", &descriptor), "2");
}

#[test]
fn validate_fields_protects_reserved_fields() {
    let script = r#"
        PUT /config {"validateFields":true,"compatibility":"NONE"} => ..
        POST /subjects/s/versions {$default,RESERVE"a, b"}}} => error 40901
        POST /subjects/s/versions {$empty,RESERVE"a, b"}}} => {"version":1,..
        POST /subjects/s/versions {$default} => error 40901
        POST /compatibility/subjects/s/versions?verbose=true {$int,RESERVE"a"}}} => ..false..RESERVED_FIELD_REMOVED..'true'..
        POST /compatibility/subjects/s/versions {$int} => {"is_compatible":true..
        POST /subjects/p/versions {$proto,"schemaType":"PROTOBUF",RESERVE"b"}}} => error 40901
        POST /subjects/j/versions {"schemaType":"JSON","schema":"{\"properties\":{\"$$a\":{}}}"} => error 42201
        PUT /config/s {"validateFields":false} => ..
        POST /subjects/s/versions {$default} => {"version":2,..
    "#;
    Registry::default().check(&script.replace(
        "RESERVE\"",
        r#""metadata":{"properties":{"confluent:reserved":""#,
    ));
}

#[test]
fn a_byte_order_mark_is_ignored() {
    let mut registry = Registry::default();
    registry.check("POST /subjects/s/versions \u{feff}{$int} => {\"version\":1,\"id\":1,..");
    registry.assert_finds("s", "AVRO", "\u{feff}\"int\"", "1");
}
