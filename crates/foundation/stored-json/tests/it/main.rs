//! How missing, repeated, unknown and malformed fields are read.

use milena_stored_json::{Integer, OrDefault, list_or_empty, or_default, parse, to_text};
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
struct Example {
    id: Integer,
    #[serde(default, deserialize_with = "or_default")]
    lenient: Vec<OrDefault<u8>>,
    #[serde(default, deserialize_with = "list_or_empty")]
    strict: Vec<u8>,
}

fn rewritten(text: &str) -> Option<String> {
    let example: Example = parse(text.as_bytes()).ok()?;
    Some(to_text(&example))
}

#[test]
fn optional_fields_fall_back_to_their_defaults() {
    for text in [
        r#"{"id":1}"#,
        r#"{"id":2,"id":1,"new":3}"#,
        r#"{"id":1,"lenient":7,"strict":7}"#,
    ] {
        assert_eq!(
            rewritten(text).unwrap(),
            r#"{"id":1,"lenient":[],"strict":[]}"#,
            "{text}"
        );
    }
    assert_eq!(
        rewritten(r#"{"id":"1","lenient":[5,256],"strict":[5]}"#).unwrap(),
        r#"{"id":"1","lenient":[5,0],"strict":[5]}"#
    );
}

#[test]
fn required_fields_and_the_items_of_a_strict_list_must_be_valid() {
    for text in [
        "",
        "{}",
        "[1]",
        r#"{"id":1.5}"#,
        r#"{"id":1,"strict":[5,256]}"#,
    ] {
        assert_eq!(rewritten(text), None, "{text}");
    }
}
