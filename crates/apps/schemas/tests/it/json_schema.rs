//! JSON Schema.

use milena_schemas::Format::Json;
use milena_schemas::{Budget, Dependency, Error, Limit, Schema};

use super::{parse, reasons};

pub const ORDER: &str = r##"{"type": "object", "$id": "https://example.com/s/order.json", "required": ["id"],
  "properties": {"id": {"type": "integer", "minimum": 1.50, "maximum": 1e3}, "next": {"$ref": "#"},
    "tags": {"type": "array", "items": {"$ref": "#/$defs/a~1b"}, "uniqueItems": true}},
  "$defs": {"a/b": {"oneOf": [{"enum": [1, "x"]}, {"type": "string", "pattern": "^y"}]}}}"##;

#[test]
fn keeps_order_and_prints_numbers_like_java() {
    let schema = parse(
        Json,
        r#"{ "z": [1.50, 1e3, 12.5e-1, 0.0000001, -0.0], "a": "\u0041\u001f\/\ud83d\ude00" }"#,
    );
    assert_eq!(
        schema.text(),
        r#"{"z":[1.50,1E+3,1.25,1E-7,0.0],"a":"A\u001F/😀"}"#
    );
    assert!(schema.normalized_text().unwrap().starts_with(r#"{"a":"#));
}

#[test]
fn validates_records() {
    let schema = parse(Json, ORDER);
    assert_eq!(
        schema
            .encode(r#"{"id": 2, "tags": [1.0, "yes"]}"#, None)
            .unwrap(),
        br#"{"id":2,"tags":[1.0,"yes"]}"#
    );
    let error = |json| schema.encode(json, None).unwrap_err().to_string();
    assert_eq!(
        error(r#"{"id": 2, "next": {}}"#),
        "next: id: the value violates \"required\""
    );
    assert_eq!(
        error(r#"{"id": 2, "tags": ["no"]}"#),
        "tags: 0: the value violates \"oneOf\""
    );
}

#[test]
fn a_record_with_too_many_values_hits_a_limit() {
    let record = format!("[{}0]", "0,".repeat(Limit::JsonValues.max()));
    let error = parse(Json, "true").decode(record.as_bytes()).err();
    assert_eq!(error, Some(Error::Limit(Limit::JsonValues)));
}

#[test]
fn a_ref_resolves_only_to_references() {
    for name in ["other.json", "https://example.com/s/other.json"] {
        let text =
            r#"{"$id": "https://example.com/s/main.json", "$ref": "other.json#/definitions/n"}"#;
        assert!(
            Schema::parse(Json, text, &[])
                .unwrap_err()
                .to_string()
                .contains("nor among its references")
        );
        let other = Dependency {
            name,
            text: r#"{"definitions": {"n": {"type": "null"}}}"#,
        };
        let schema = Schema::parse(Json, text, &[other]).unwrap();
        assert!(schema.encode("null", None).is_ok() && schema.encode("1", None).is_err());
    }
}

/// The old schema, the new schema, and why the new one cannot read the old one's data.
const CASES: &str = r##"
{"type":"integer"} | {"type":["number","null"]} |
{"type":"number"} | {"type":"integer"} | TYPE_NARROWED #/
{"type":"string"} | {"type":"string","maxLength":3} | MAX_LENGTH_ADDED #/maxLength
{"minimum":1} | {"minimum":2} | MINIMUM_INCREASED #/minimum
{"multipleOf":0.3} | {"multipleOf":0.1} |
{"type":"string","enum":["a"]} | {"type":"string","enum":["a","b"]} |
{"enum":[1,2]} | {"enum":[1]} | ENUM_ARRAY_NARROWED #/enum
{"type":["null","string"]} | {"type":["string"]} | SUM_TYPE_NARROWED #/
{"not":{"type":"integer"}} | {"not":{"type":"number"}} | NOT_TYPE_EXTENDED #/not
{"properties":{}} | {"properties":{"a":{"type":"null"}}} | OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a
{"additionalProperties":false} | {"properties":{"a":{"type":"null"}},"additionalProperties":false} |
{"properties":{"a":{}}} | {"properties":{}} |
{"properties":{"a":{}}} | {"properties":{"a":{}},"required":["a"]} | REQUIRED_ATTRIBUTE_ADDED #/required/a
{"type":"object"} | {"type":"object","additionalProperties":false} | ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties
{"items":[{}]} | {"items":[{},{"type":"null"}]} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/1
{"items":{"$ref":"#"}} | {"items":{"$ref":"#"},"title":"recursive"} |
"##;

#[test]
fn applies_confluents_rules() {
    for line in CASES.trim().lines() {
        let parts: Vec<&str> = line.split('|').map(str::trim).collect();
        assert_eq!(
            reasons(&parse(Json, parts[1]), &parse(Json, parts[0])),
            parts[2],
            "{line}"
        );
    }
}

#[test]
fn constants_and_uris_cannot_be_copied_without_limit() {
    let list =
        |count, item: &dyn Fn(usize) -> String| (0..count).map(item).collect::<Vec<_>>().join(",");
    let nested =
        r#"{"const":"#.repeat(100) + &format!("\"{}\"", "x".repeat(500_000)) + &"}".repeat(100);
    let pointers = list(100, &|it| {
        format!(r##"{{"$ref":"#/x{}"}}"##, "/const".repeat(it))
    });
    let base = format!("urn:{}", "b".repeat(1000));
    let children = |key| list(40_000, &|it| format!(r#"{{"{key}":"a{it}"}}"#));
    for text in [
        format!(r#"{{"x":{nested},"allOf":[{pointers}]}}"#),
        format!(r#"{{"$id":"{base}/","x":[{}]}}"#, children("$id")),
        format!(r#"{{"$id":"{base}/","x":[{}]}}"#, children("$anchor")),
    ] {
        let error = Schema::parse(Json, &text, &[]).err();
        assert_eq!(error, Some(Error::Limit(Limit::ExpandedBytes)));
    }
}

#[test]
fn cycles_and_large_comparisons_hit_a_limit() {
    assert_eq!(
        Schema::parse(Json, r##"{"$ref":"#"}"##, &[]).unwrap_err(),
        Error::Limit(Limit::ReferenceDepth)
    );
    let endless = parse(Json, r##"{"allOf":[{"$ref":"#"}]}"##);
    assert_eq!(endless.encode("1", None), Err(Error::Limit(Limit::Depth)));
    let check = |schema: Schema| schema.check_reads(&schema, &mut Budget::for_compatibility());
    let branches: Vec<String> = (0..2000).map(|it| format!(r#"{{"const":{it}}}"#)).collect();
    let wide = parse(Json, &format!(r#"{{"oneOf":[{}]}}"#, branches.join(",")));
    assert_eq!(check(wide), Err(Error::Limit(Limit::CompatibilitySteps)));
}

#[test]
fn a_long_chain_of_definitions_is_compared_to_its_end() {
    let chain = |count: usize, last: &str| {
        let definition = |it: usize| {
            let (kind, next) = (
                if it + 1 == count { last } else { "integer" },
                (it + 1) % count,
            );
            let next = format!(r##"{{"items":{{"$ref":"#/definitions/E{next}"}}}}"##);
            format!(r#""E{it}":{{"properties":{{"id":{{"type":"{kind}"}},"next":{next}}}}}"#)
        };
        let all: Vec<String> = (0..count).map(definition).collect();
        parse(
            Json,
            &format!(
                r##"{{"$ref":"#/definitions/E0","definitions":{{{}}}}}"##,
                all.join(",")
            ),
        )
    };
    for count in [60, 500] {
        let (narrow, wide) = (chain(count, "integer"), chain(count, "number"));
        assert_eq!(reasons(&wide, &narrow), "");
        assert!(reasons(&narrow, &wide).starts_with("TYPE_NARROWED #/properties/next/items"));
    }
}

#[test]
fn many_reasons_of_one_kind_do_not_hide_another_kind() {
    let added: String = (0..40)
        .map(|it| format!(r#""a{it}":{{"type":"null"}},"#))
        .collect();
    let new = parse(
        Json,
        &format!(r#"{{"properties":{{{added}"z":{{}}}},"minProperties":1}}"#),
    );
    assert!(reasons(&new, &parse(Json, r#"{"type":"object"}"#)).contains("MIN_PROPERTIES_ADDED"));
}
