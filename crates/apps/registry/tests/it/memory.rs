//! The memory that a request needs, and the estimate by which it is admitted.

use milena_registry::rest::{MemoryLimit, Request, handle_within};
use milena_registry::rules::memory_to_parse;
use milena_schemas::Format;
use milena_schemas::json::Json;

use super::Registry;

/// Just above a power of two, at which vectors have the most unused capacity.
const ITEMS: usize = 2100;
/// What the allocator adds to a small allocation.
const ALLOCATION_OVERHEAD: u64 = 24;
const RECORD: &str = r#"{"type":"record","name":"R","fields":[ITEMS]}"#;
const FIELD: &str = r#"{"name":"f#","type":"int"},"#;

/// A request's body, whose schema is `outer` with many copies of `item`. `#` is the number of the copy.
fn body(format: Format, outer: &str, item: &str) -> String {
    let items: String = (1..=ITEMS)
        .map(|number| item.replace('#', &number.to_string()))
        .collect();
    let text = outer.replace("ITEMS", items.trim_end_matches(','));
    Json::object([
        ("schemaType", format.name().into()),
        ("schema", text.into()),
    ])
    .to_string()
}

#[test]
fn the_estimate_covers_dense_schemas() {
    let prose = "word ".repeat(20);
    let mut underestimated = Vec::new();
    for (format, outer, item) in [
        (Format::Avro, RECORD, FIELD),
        (
            Format::Avro,
            "[ITEMS]",
            r#"{"type":"fixed","name":"f#","size":1},"#,
        ),
        (
            Format::Avro,
            r#"{"type":"enum","name":"E","symbols":[ITEMS]}"#,
            r#""s#","#,
        ),
        (Format::Avro, r#"{"type":"int",ITEMS}"#, r#""p#":0,"#),
        (Format::Avro, r#"{"type":"int","note":"ITEMS"}"#, &prose),
        (
            Format::Json,
            r#"{"properties":{ITEMS}}"#,
            r#""p#":{"type":"object"},"#,
        ),
        (
            Format::Json,
            r#"{"properties":{ITEMS}}"#,
            r#""p#":{"type":["object","array","number"]},"#,
        ),
        (Format::Json, r#"{"anyOf":[ITEMS]}"#, "{},"),
        (Format::Json, r#"{"enum":[ITEMS]}"#, "#,"),
        (
            Format::Protobuf,
            "message M { ITEMS }",
            "optional M f# = #;",
        ),
        (
            Format::Protobuf,
            "message M { ITEMS }",
            "map<int32, M> f# = #;",
        ),
        (
            Format::Protobuf,
            "ITEMS",
            "message M# { optional int32 f = 1; }",
        ),
    ] {
        let body = body(format, outer, item);
        let request = format!("POST /subjects/s/versions?normalize=true {body}");
        let allocated = allocation_counter::measure(|| {
            let response = Registry::default().call(&request);
            assert!(
                response.starts_with(r#"{"version":1,"#),
                "{item}: {response}"
            );
        });

        let used = allocated.bytes_max + allocated.count_max * ALLOCATION_OVERHEAD;
        let estimate = memory_to_parse(format, body.as_bytes()) as u64;
        if used > estimate {
            underestimated.push((item, used, estimate));
        }
    }
    assert!(underestimated.is_empty(), "{underestimated:?}");
}

#[test]
fn descriptors_and_escapes_are_not_underestimated() {
    let plain = body(
        Format::Protobuf,
        "message M { ITEMS }",
        "optional M f# = #;",
    );
    let mut registry = Registry::default();
    registry.call(&format!("POST /subjects/s/versions {plain}"));
    let descriptor = registry.call("GET /schemas/ids/1?format=serialized");

    for body in [descriptor, plain.replace(';', "\\u003b")] {
        let request = Request {
            method: "POST",
            path: "/subjects/new/versions",
            query: "",
            body: body.as_bytes(),
        };
        let status_within = |bytes: usize| {
            let limit = MemoryLimit::new(bytes);
            let outcome = handle_within(&registry.state, &request, &|_, _| true, &limit);
            outcome.response.status
        };

        let allocated = allocation_counter::measure(|| assert_eq!(status_within(usize::MAX), 200));
        assert_eq!(
            status_within(allocated.bytes_max as usize),
            422,
            "{body:.200}"
        );
    }
}

#[test]
fn an_option_without_separators_counts_more_than_prose() {
    let option = body(Format::Protobuf, "option (x) = { ITEMS };", "a:1 ");
    // This is the growth of a node's resident memory during a compatibility check.
    let measured_bytes_per_byte = 59;
    assert!(
        memory_to_parse(Format::Protobuf, option.as_bytes())
            > option.len() * measured_bytes_per_byte
    );
}

#[test]
fn stored_and_referenced_schemas_count_for_a_small_request() {
    let large = body(Format::Avro, RECORD, FIELD);
    let mut registry = Registry::default();
    registry.call(&format!("POST /subjects/large/versions {large}"));

    let small = r#"{"schema":"\"int\""}"#;
    let referring =
        r#"{"schema":"\"R\"","references":[{"name":"R","subject":"large","version":1}]}"#;
    for (method, target, body, is_refused) in [
        ("POST", "/subjects/new/versions", small, false),
        ("GET", "/schemas/ids/1", "", false),
        ("POST", "/subjects/new/versions", &large, true),
        ("PUT", "/config", &large, true),
        ("POST", "/subjects/new/versions", referring, true),
        (
            "POST",
            "/compatibility/subjects/large/versions",
            small,
            true,
        ),
        ("GET", "/schemas/ids/1?format=resolved", "", true),
    ] {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request {
            method,
            path,
            query,
            body: body.as_bytes(),
        };
        let limit = MemoryLimit::new(1 << 20);
        let response = handle_within(&registry.state, &request, &|_, _| true, &limit).response;
        assert_eq!(limit.is_exceeded(), is_refused, "{target}");
        assert_eq!(
            response.status,
            if is_refused { 422 } else { 200 },
            "{target}"
        );
    }
}
