//! The differences between the drafts of JSON Schema.

use milena_schemas::Format::Json;
use milena_schemas::Schema;

use super::{parse, reasons};

fn text(draft: &str, members: &str) -> String {
    match draft {
        "none" => format!("{{{members}}}"),
        "04" | "06" | "07" => {
            format!(r#"{{"$schema":"http://json-schema.org/draft-{draft}/schema#",{members}}}"#)
        }
        _ => format!(r#"{{"$schema":"https://json-schema.org/draft/{draft}/schema",{members}}}"#),
    }
}

/// The drafts, the members of a schema, a valid value and an invalid value.
const CASES: &str = r##"
2019-09 2020-12 | "$ref":"#/$defs/n","maximum":5,"$defs":{"n":{"type":"integer"}} | 5 | 6
none 04 07 | "$ref":"#/definitions/n","maximum":5,"definitions":{"n":{"type":"integer"}} | 6 | "a"
none 07 2020-12 | "items":{"id":"x","items":{"$ref":"#/$defs/n"},"$defs":{"n":false}},"$defs":{"n":{"const":1}} | [[1]] | [[2]]
04 | "items":{"id":"x","items":{"$ref":"#/n"},"n":{"enum":[2]}},"n":{"enum":[1]} | [[2]] | [[1]]
none | "items":{"$ref":"x"},"definitions":{"n":{"id":"x","enum":[1]}} | [1] | [2]
07 | "$ref":"#/$defs/n","definitions":{"n":{"const":1}} | 1 | 2
07 2019-09 | "prefixItems":[false],"maxItems":1 | [1] | [1,2]
none 2020-12 | "prefixItems":[{"const":1}],"items":false | [1] | [1,1]
04 | "const":1,"type":"integer" | 2 | "a"
2019-09 2020-12 | "allOf":[{"properties":{"a":true}}],"unevaluatedProperties":false | {"a":1} | {"b":1}
2020-12 | "anyOf":[{"contains":{"const":1}},true],"unevaluatedItems":{"const":2} | [1,2] | [1,3]
2019-09 | "$recursiveAnchor":true,"maxItems":1,"$ref":"t","$defs":{"t":{"$id":"t","$recursiveAnchor":true,"items":{"$recursiveRef":"#"}}} | [[1]] | [[1,2]]
none 07 2020-12 | "$ref":"http://json-schema.org/draft-07/schema#" | {"type":"null"} | {"type":7}
07 2020-12 | "$ref":"https://json-schema.org/draft/2020-12/schema" | {"not":{}} | {"not":{"minItems":-1}}
2019-09 | "$ref":"https://json-schema.org/draft/2019-09/schema" | {"not":{}} | {"not":{"minItems":-1}}
"##;

#[test]
fn validation_follows_the_draft() {
    for line in CASES.trim().lines() {
        let parts: Vec<&str> = line.split('|').map(str::trim).collect();
        for draft in parts[0].split(' ') {
            let schema = parse(Json, &text(draft, parts[1]));
            let results = [parts[2], parts[3]].map(|it| schema.encode(it, None).is_ok());
            assert_eq!(results, [true, false], "{draft}: {line}");
            assert_eq!(reasons(&schema, &schema), "", "{draft}: {line}");
        }
    }
}

#[test]
fn a_change_beside_a_ref_counts_from_draft_2019_09() {
    for (draft, is_compatible) in [("07", true), ("2019-09", false), ("2020-12", false)] {
        let [old, new] = ["number", "integer"].map(|kind| {
            let members = format!(
                r##""$ref":"#/x","x":{{"type":"object"}},"properties":{{"a":{{"type":"{kind}"}}}}"##
            );
            parse(Json, &text(draft, &members))
        });
        assert_eq!(reasons(&new, &old).is_empty(), is_compatible, "{draft}");
        assert_eq!(reasons(&old, &new), "", "{draft}");
    }
}

#[test]
fn keywords_beside_a_ref_apply_to_the_properties_of_its_target() {
    let schema = |keyword: &str, properties: &str| {
        let members = format!(r##""$ref":"#/x",{keyword},"x":{{"properties":{{{properties}}}}}"##);
        parse(Json, &text("2020-12", &members))
    };
    let (one, both) = (r#""a":true"#, r#""a":true,"b":true"#);
    let closed = r#""unevaluatedProperties":false"#;
    let required = [r#""required":["a"]"#, r#""required":["a","b"]"#];
    let changes = [
        (required.map(|it| schema(it, both)), r#"{"a":1}"#),
        ([both, one].map(|it| schema(closed, it)), r#"{"b":1}"#),
    ];
    for ([old, new], value) in changes {
        assert!(old.encode(value, None).is_ok() && new.encode(value, None).is_err());
        assert_ne!(reasons(&new, &old), "", "{value}");
        assert_eq!(reasons(&old, &new), "", "{value}");
        assert_eq!(reasons(&new, &new), "", "{value}");
    }
}

#[test]
fn a_change_of_a_dynamic_target_is_compared() {
    let list =
        r##""l":{"$id":"l","items":{"$dynamicRef":"#i"},"$defs":{"i":{"$dynamicAnchor":"i"}}}"##;
    let [old, new] = ["number", "integer"].map(|kind| {
        let members = format!(
            r#""$ref":"l","$defs":{{{list},"i":{{"$dynamicAnchor":"i","type":"{kind}"}}}}"#
        );
        parse(Json, &text("2020-12", &members))
    });
    assert!(old.encode("[1.5]", None).is_ok() && new.encode("[1.5]", None).is_err());
    assert_eq!(reasons(&new, &old), "TYPE_NARROWED #i");
    assert_eq!(reasons(&old, &new), "");
}

#[test]
fn a_stored_schema_can_use_the_identifiers_of_another_draft() {
    let text = text(
        "07",
        r#""items":{"$ref":"x"},"definitions":{"n":{"id":"x"}}"#,
    );
    assert!(Schema::parse(Json, &text, &[]).is_err());
    assert!(Schema::parse_stored(Json, &text, &[]).is_ok());
}
