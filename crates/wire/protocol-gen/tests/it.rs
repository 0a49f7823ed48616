//! Integration tests of the schema compiler: parsing, errors, and the generated code of one message.

use std::path::Path;

use milena_protocol_gen::{Default, Kind, Listener, Type, Versions, camel, emit, parse, snake};

fn golden(name: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name)
}

fn small() -> String {
    std::fs::read_to_string(golden("small.txt")).unwrap()
}

#[test]
fn a_text_is_read_as_it_is_written() {
    let messages = parse(&small(), "api").unwrap();
    let [request, response] = &messages[..] else {
        panic!("two messages: {messages:?}")
    };
    assert_eq!(
        (request.kind, response.kind),
        (Kind::Request, Kind::Response)
    );
    assert_eq!((request.key, request.group.as_str()), (Some(7), "api"));
    assert_eq!(request.listeners, [Listener::Broker, Listener::Controller]);
    assert_eq!(request.flexible, Versions { low: 3, high: 4 });
    let names: Vec<_> = request.structs.iter().map(|s| s.name.as_str()).collect();
    assert_eq!(names, ["SmallRequest", "Item", "Cursor"]);
    let fields = &request.structs[0].fields;
    assert!(
        fields.iter().all(|field| field.name != "Old"),
        "no version has it"
    );
    let [name, count, items, label, secret] = &fields[..] else {
        panic!("five fields: {fields:?}")
    };
    assert_eq!(name.nullable, Versions { low: 2, high: 4 });
    assert!(name.ignorable && name.key && name.default == Default::Null);
    assert_eq!((count.versions.low, count.versions.high), (2, 3));
    assert_eq!(count.default, Default::Int(-1));
    assert_eq!(items.ty, Type::Array(Box::new(Type::Struct("Item".into()))));
    assert_eq!(
        (label.tag, label.tagged.low, label.default),
        (Some(1), 4, Default::Zero)
    );
    assert!(secret.secret && secret.tag == Some(0));
    assert_eq!(request.structs[2].fields[0].default, Default::Int(127));
}

/// The formatted output is a golden file that is reviewed in diffs. `UPDATE=1` rewrites it.
#[test]
fn generated_code_matches_the_golden_file() {
    let code = emit(&parse(&small(), "api").unwrap());
    let path = golden("small.rs.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &code).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap();
    assert!(
        code == expected,
        "the emitted code changed: UPDATE=1, then read the diff"
    );
}

#[test]
fn invalid_syntax_is_an_error_with_its_line() {
    let head = "X = data | versions 0-1 | flexible none\n";
    for (text, line, reason) in [
        ("X = thing | versions 0", 1, "unknown kind"),
        ("X = data | versions 0+", 1, "closed range"),
        ("X = data | versions 2-1", 1, "versions"),
        ("X = data | versions 0 | colour red", 1, "unknown attribute"),
        ("X", 1, "a header is"),
        ("  A: int8 | 0+\n", 1, "a header is"),
        (&format!("{head}  A: int9 | 0+"), 2, "type"),
        (&format!("{head}  A: int8"), 2, "versions are missing"),
        (&format!("{head}  A: int8 | 0+ | shiny"), 2, "shiny"),
        (&format!("{head}  A: int8 | 0+ | default x"), 2, "default x"),
        (&format!("{head}  A: bool | 0+ | default 1"), 2, "default 1"),
        (&format!("{head}   A: int8 | 0+"), 2, "two blanks"),
        (
            &format!("{head}    A: int8 | 0+"),
            2,
            "an indentation level is skipped",
        ),
        (
            &format!("{head}  A: int8 | 0+\n    B: int8 | 0+"),
            2,
            "under a scalar",
        ),
        (
            &format!("{head}  A: Nowhere | 0+"),
            1,
            "no structure Nowhere",
        ),
        (
            &format!("{head}  A: T | 0+\n    B: int8 | 0+\n  C: T | 0+\n    B: int16 | 0+"),
            4,
            "two different structures T",
        ),
        (
            &format!("{head}  A: int8 | 0+ | tag 3 in 0+\n  B: int8 | 0+ | tag 3 in 0+"),
            1,
            "tag 3 twice",
        ),
    ] {
        let error = parse(text, "test").expect_err(text);
        assert_eq!(error.line, line, "{text}: {error}");
        assert!(error.reason.contains(reason), "{text}: {error}");
    }
}

#[test]
fn words_begin_at_capitals() {
    for (name, expected) in [
        ("TopicId", "topic_id"),
        ("KRaftVersion", "kraft_version"),
        ("V3AndBelowTopics", "v3_and_below_topics"),
        ("protocolType", "protocol_type"),
        ("LastKnownELRSet", "last_known_elr_set"),
    ] {
        assert_eq!(snake(name), expected);
    }
    let with_keyword = parse(
        "X = data | versions 0 | flexible none\n  Type: int8 | 0+",
        "test",
    );
    assert!(emit(&with_keyword.unwrap()).contains("pub r#type: i8"));
    assert_eq!(camel("KRaftVersion"), "kRaftVersion");
}
